//! A client for the health port of a service.

use anyhow::Context as _;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::Cluster;

impl Cluster {
    /// Where the health port of the service `name` is.
    pub fn health_address(&self, name: &str) -> anyhow::Result<String> {
        let log = self.log(name)?;
        let mut lines = log.lines();
        let line = lines.rfind(|line| line.contains("health port listening"));
        let line: Value = serde_json::from_str(line.context("it has no health port yet")?)?;
        let address = line["address"].as_str().context("it says where")?;
        Ok(address.to_owned())
    }

    /// What it answers at `path`: status and text.
    pub async fn ask_health(&self, name: &str, path: &str) -> anyhow::Result<(u16, String)> {
        get(&self.health_address(name)?, path).await
    }

    /// The sum of the series of `metric` in the service `name` that have all `labels`, such as `class="bulk"`. `None`
    /// if there is no such series.
    pub async fn metric(
        &self,
        name: &str,
        metric: &str,
        labels: &[&str],
    ) -> anyhow::Result<Option<f64>> {
        let (_, text) = self.ask_health(name, "/metrics").await?;
        let series = text.lines().filter_map(|line| line.strip_prefix(metric));
        let series = series.filter(|rest| {
            rest.starts_with(['{', ' ']) && labels.iter().all(|label| rest.contains(label))
        });
        let values = series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
        Ok(values.reduce(|sum, value| sum + value))
    }
}

/// What an HTTP server answers at `path`: status and text.
pub async fn get(address: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    // HTTP/1.0, so that the answer is not chunked and ends the connection.
    let request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let status = answer.split(' ').nth(1).context("no status")?.parse()?;
    let body = answer.split_once("\r\n\r\n").context("no body")?.1;
    Ok((status, body.to_owned()))
}

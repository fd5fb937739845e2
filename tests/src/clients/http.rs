//! A client of the HTTP API.

use anyhow::{Context as _, ensure};
use reqwest::header::HeaderMap;
use reqwest::{Client, RequestBuilder};
use serde_json::Value;

use crate::PATIENCE;

/// One caller of one ingest service; cheap to clone.
#[derive(Clone)]
pub struct Http {
    client: Client,
    url: String,
    key: String,
}

/// An answer whose body is one JSON value.
#[derive(Debug)]
pub struct HttpAnswer {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub json: Value,
}

impl Http {
    /// A caller with `key`, for the server at `url`.
    pub fn new(url: &str, key: &str) -> anyhow::Result<Self> {
        let client = Client::builder().no_proxy().tls_certs_only([]);
        Ok(Self {
            client: client.timeout(PATIENCE).build()?,
            url: url.to_owned(),
            key: key.to_owned(),
        })
    }

    /// Begins a request for a route such as "GET /v1/keys".
    pub fn request(&self, route: &str) -> anyhow::Result<RequestBuilder> {
        let (method, path) = route.split_once(' ').context("a route has a method")?;
        let request = self.client.request(method.parse()?, format!("{}{path}", self.url));
        Ok(request.bearer_auth(&self.key))
    }

    /// Makes a call that must succeed. `Value::Null` sends no body.
    pub async fn call(&self, route: &str, body: &Value) -> anyhow::Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = HttpAnswer::to(self.request(route)?.body(body)).await?;
        ensure!(answer.status == 200, "{route}: {}", answer.json);
        Ok(answer.json)
    }
}

impl HttpAnswer {
    /// Sends `request`, and reads the answer.
    pub async fn to(request: RequestBuilder) -> anyhow::Result<Self> {
        let response = request.send().await?;
        Ok(Self {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            json: serde_json::from_slice(&response.bytes().await?).context("read the answer")?,
        })
    }
}

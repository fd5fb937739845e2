//! Only one `postrider all --embedded` runs on a directory. A forced exit leaves no server running.

use std::path::Path;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tests::{Api, PATIENCE, Setup, Verbs, letter};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr};
use tokio::time::timeout;

use super::embedded_mode_survives_restarts::STARTING;
use crate::PROGRAM;

struct Running {
    process: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl Running {
    /// On free ports, with its data in `dir`.
    fn start(verbs: &Verbs, dir: &Path) -> anyhow::Result<Self> {
        let dir = dir.to_string_lossy();
        let mut process = verbs
            .command(&["all", "--embedded", "--mailsim", "--data-dir", &dir])
            .env("POSTRIDER__HEALTH__LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__INGEST__LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__MAILSIM__DNS_LISTEN", "127.0.0.1:0")
            .env("POSTRIDER__MAILSIM__MX_PORT", "0")
            .env("POSTRIDER__LOG__FILTER", "info,smtp=trace")
            .spawn()
            .context("start it")?;
        let log = process.stderr.take().context("read its log")?;
        let log = BufReader::new(log).lines();
        Ok(Self { process, log })
    }

    /// The first line of its log that holds `text`.
    async fn says(&mut self, text: &str) -> anyhow::Result<String> {
        let reading = async {
            while let Some(line) = self.log.next_line().await? {
                if line.contains(text) {
                    return Ok(line);
                }
            }
            anyhow::bail!("it ended without {text:?}")
        };
        timeout(PATIENCE, reading).await.context(text.to_owned())?
    }

    fn interrupt(&self) -> anyhow::Result<()> {
        let pid = self.process.id().context("it has ended")?;
        let pid = Pid::from_raw(i32::try_from(pid)?).context("a process has an id")?;
        kill_process(pid, Signal::INT).context("interrupt it")
    }
}

#[tokio::test]
async fn a_second_interrupt_leaves_no_server_behind() -> anyhow::Result<()> {
    let _starting = STARTING.lock().await;
    let cluster = Setup::new(PROGRAM).start().await?;
    let verbs = cluster.verbs()?;
    let dir = cluster.file("all");
    std::fs::create_dir(&dir)?;
    let mut first = Running::start(&verbs, &dir)?;
    let listening = first.says("ingest listening").await?;
    let mut beside = Running::start(&verbs, &dir)?;
    beside.says("is still running").await?;
    assert_eq!(beside.process.wait().await?.code(), Some(1));

    // It would wait for the answer to this for ten minutes.
    let listening: serde_json::Value = serde_json::from_str(&listening)?;
    let address = listening["address"].as_str().context("no address")?;
    let api = Api::anonymous(&format!("http://{address}"))?;
    let api = api.with_key(std::fs::read_to_string(dir.join("api-key"))?.trim())?;
    api.submit(letter("hang@gmail.example")).await?;
    first.says("\"code\":354").await?;
    first.interrupt()?;
    first.says("draining").await?;
    first.interrupt()?;
    let ended = timeout(PATIENCE, first.process.wait()).await;
    assert_eq!(ended.context("it goes on")??.code(), Some(130));

    let mut second = Running::start(&verbs, &dir)?;
    second.says("ingest listening").await?;
    second.interrupt()?;
    second.says("draining").await?;
    second.interrupt()?;
    second.process.wait().await?;
    cluster.finish().await
}

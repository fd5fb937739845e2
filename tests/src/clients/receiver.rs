//! An application that receives webhooks: a small HTTP server that keeps every request.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::{Clock as _, SystemClock, Timestamp};
use parking_lot::Mutex;
use runtime::{Shutdown, Tasks};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::{PATIENCE, eventually};

/// The answer to a path that has no other.
const ACCEPTED: &str = "200 OK";

/// One request.
#[derive(Debug, Clone)]
pub struct Hook {
    /// Its header fields, by their names in lower case.
    pub headers: HashMap<String, String>,
    /// Its body.
    pub body: String,
    /// When it arrived.
    pub at: Timestamp,
    /// Whether the answer was 200.
    pub is_accepted: bool,
}

impl Hook {
    /// The JSON objects in the body: one, an array, or one on each line.
    pub fn objects(&self) -> Vec<Value> {
        let lines = self.body.lines().filter_map(|line| serde_json::from_str(line).ok());
        let objects = lines.flat_map(|line| match line {
            Value::Array(objects) => objects,
            object => vec![object],
        });
        objects.collect()
    }

    /// Whether one of its signatures was made with `secret`.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let key = STANDARD.decode(secret.trim().trim_start_matches("whsec_"));
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key.unwrap_or_default());
        let id = &self.headers["webhook-id"];
        let time = &self.headers["webhook-timestamp"];
        let mac = hmac::sign(&key, format!("{id}.{time}.{}", self.body).as_bytes());
        let expected = format!("v1,{}", STANDARD.encode(mac));
        self.headers["webhook-signature"].split(' ').any(|one| one == expected)
    }
}

#[derive(Default)]
struct State {
    hooks: HashMap<String, Vec<Hook>>,
    answers: HashMap<String, Option<String>>,
    max_bytes: Option<usize>,
}

/// The server. It ends when it is dropped.
pub struct Receiver {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    tasks: Tasks,
}

impl Receiver {
    /// Listens on a free port of loopback.
    pub async fn start() -> anyhow::Result<Self> {
        let mut receiver = Self {
            address: postrider::local::free_port()?,
            state: Arc::default(),
            tasks: Tasks::new(Shutdown::default()),
        };
        receiver.restart().await?;
        Ok(receiver)
    }

    /// Closes the port and all connections, whatever they are doing, and listens again.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.tasks.shutdown().request();
        self.tasks.finish(PATIENCE).await?;
        self.tasks = Tasks::new(Shutdown::default());
        let listener = TcpListener::bind(self.address).await.context("listen for webhooks")?;
        let tasks = self.tasks.clone();
        let state = Arc::clone(&self.state);
        let until = self.tasks.shutdown().token();
        let accepting = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let until = tasks.shutdown().token();
                tasks.spawn(
                    "receive",
                    until.run_until_cancelled_owned(serve(stream, Arc::clone(&state))),
                );
            }
        };
        self.tasks.spawn("accept", until.run_until_cancelled_owned(accepting));
        Ok(())
    }

    /// The URL of `/<path>`.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    /// Sets the answer for `path`: a status, perhaps with more header lines. `None`: it never answers.
    pub fn answer(&self, path: &str, answer: Option<&str>) {
        self.state.lock().answers.insert(path.to_owned(), answer.map(str::to_owned));
    }

    /// Answers 413 to every larger body.
    pub fn limit(&self, max_bytes: usize) {
        self.state.lock().max_bytes = Some(max_bytes);
    }

    /// Removes the requests to `path` that have arrived, and returns them.
    pub fn take(&self, path: &str) -> Vec<Hook> {
        self.state.lock().hooks.remove(path).unwrap_or_default()
    }

    /// Takes requests to `path` until they have at least `events` objects.
    pub async fn receive(&self, path: &str, events: usize) -> anyhow::Result<Vec<Hook>> {
        let mut hooks = Vec::new();
        let mut count = 0;
        eventually(&format!("{events} events at /{path}"), PATIENCE, async || {
            let new = self.take(path);
            count += new.iter().map(|hook| hook.objects().len()).sum::<usize>();
            hooks.extend(new);
            Ok((count >= events).then_some(()))
        })
        .await?;
        Ok(hooks)
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.tasks.shutdown().request();
    }
}

/// Answers the requests of one connection.
async fn serve(stream: TcpStream, state: Arc<Mutex<State>>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let path = line(&mut stream).await?.split(' ').nth(1)?.trim_start_matches('/').to_owned();
        let mut headers = HashMap::new();
        while let Some((name, value)) = line(&mut stream).await?.split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let mut body =
            vec![0; headers.get("content-length").map_or(Ok(0), |length| length.parse()).ok()?];
        stream.read_exact(&mut body).await.ok()?;
        let answer = state.lock().answers.get(&path).cloned();
        let answer = match state.lock().max_bytes {
            Some(max_bytes) if body.len() > max_bytes => Some("413 Too Large".to_owned()),
            _ => answer.unwrap_or_else(|| Some(ACCEPTED.to_owned())),
        };
        let hook = Hook {
            headers,
            body: String::from_utf8(body).ok()?,
            at: SystemClock.now(),
            is_accepted: answer.as_deref() == Some(ACCEPTED),
        };
        state.lock().hooks.entry(path).or_default().push(hook);
        if answer.is_none() {
            tokio::time::sleep(Duration::from_secs(3600)).await;
        }
        let answer = format!("HTTP/1.1 {}\r\ncontent-length: 6\r\n\r\nthanks", answer?);
        stream.write_all(answer.as_bytes()).await.ok()?;
    }
}

async fn line(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    (stream.read_line(&mut line).await.ok()? > 0).then_some(line)
}

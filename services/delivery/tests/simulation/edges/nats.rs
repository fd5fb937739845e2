//! A nats-server in memory: the client protocol, and the part of JetStream that a worker uses.
//!
//! `contract.rs` compares it with the real one.

mod consumer;
mod jetstream;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

use self::jetstream::JetStream;

const INFO: &str = r#"INFO {"server_id":"simulated","version":"2.15.1","proto":1,"headers":true,"max_payload":1048576,"jetstream":true}"#;
/// The time of a round trip, which includes the sync.
const LATENCY: Duration = Duration::from_millis(1);
/// The precision of the server's timers.
const TICK: Duration = Duration::from_millis(250);

/// A message of the client protocol.
#[derive(Debug, Clone, Default)]
struct Message {
    subject: String,
    reply: String,
    /// A code and its text, such as "408 Request Timeout".
    status: &'static str,
    headers: Vec<(String, String)>,
    payload: Bytes,
}

impl Message {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    fn status(status: &'static str) -> Self {
        Self { status, ..Self::default() }
    }

    /// Empty if it has neither a status nor headers.
    fn header_block(&self) -> String {
        if self.status.is_empty() && self.headers.is_empty() {
            return String::new();
        }
        let first = format!("NATS/1.0 {}", self.status);
        let lines = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        format!("{}\r\n{}\r\n", first.trim_end(), lines.collect::<String>())
    }
}

/// Whether `subject` matches `filter`, which may have the wildcards `*` and `>`.
fn matches(filter: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for wanted in filter.split('.') {
        match tokens.next() {
            Some(_) if wanted == ">" => return true,
            Some(token) if wanted == "*" || wanted == token => {}
            Some(_) | None => return false,
        }
    }
    tokens.next().is_none()
}

type Outbox = mpsc::UnboundedSender<Vec<u8>>;

/// The filter and the connection of each subscription, by the number of the client and its own id.
#[derive(Default)]
struct Subscriptions(BTreeMap<(usize, String), (String, Outbox)>);

impl Subscriptions {
    /// Passes `message` to the subscribers of `to`. Returns whether there is one.
    fn send(&self, to: &str, message: &Message) -> bool {
        let subject = if message.subject.is_empty() { to } else { &message.subject };
        let headers = message.header_block();
        let size = headers.len() + message.payload.len();
        let reply = &message.reply;
        let mut is_sent = false;
        for ((_, id), (_, outbox)) in self.0.iter().filter(|(_, (filter, _))| matches(filter, to)) {
            let line = match headers.len() {
                0 => format!("MSG {subject} {id} {reply} {size}\r\n"),
                length => format!("HMSG {subject} {id} {reply} {length} {size}\r\n{headers}"),
            };
            is_sent |= outbox.send([line.as_bytes(), &message.payload, b"\r\n"].concat()).is_ok();
        }
        is_sent
    }
}

/// The server. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Server(Arc<Mutex<(Subscriptions, JetStream)>>);

impl Server {
    /// Serves the clients of `listener`, as long as the runtime lives.
    pub(crate) fn start(listener: TcpListener) -> Self {
        let server = Self::default();
        tokio::spawn(server.clone().accept(listener));
        tokio::spawn(server.clone().sync_clock());
        server
    }

    /// The number of stored messages whose subjects match `filter`.
    pub(crate) fn messages(&self, filter: &str) -> usize {
        self.0.lock().1.messages(filter)
    }

    /// The most ready jobs in one stream.
    pub(crate) fn most_unpulled_jobs(&self) -> usize {
        self.0.lock().1.most_unpulled_jobs()
    }

    async fn sync_clock(self) {
        loop {
            tokio::time::sleep(TICK).await;
            let (subscriptions, jetstream) = &mut *self.0.lock();
            jetstream.tick(subscriptions);
        }
    }

    async fn accept(self, listener: TcpListener) -> anyhow::Result<()> {
        for client in 0.. {
            let (reader, writer) = listener.accept().await?.0.into_split();
            let (outbox, frames) = mpsc::unbounded_channel();
            outbox.send(format!("{INFO}\r\n").into())?;
            tokio::spawn(write(writer, frames));
            tokio::spawn(self.clone().read(client, BufReader::new(reader), outbox));
        }
        Ok(())
    }

    async fn read(
        self,
        client: usize,
        mut reader: BufReader<OwnedReadHalf>,
        outbox: Outbox,
    ) -> anyhow::Result<()> {
        let mut line = String::new();
        while reader.read_line(&mut line).await? > 0 {
            match &line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["PING"] => outbox.send(b"PONG\r\n".into())?,
                ["SUB", filter, .., id] => {
                    let subscription = ((*filter).to_owned(), outbox.clone());
                    self.0.lock().0.0.insert((client, (*id).to_owned()), subscription);
                }
                ["UNSUB", id] => drop(self.0.lock().0.0.remove(&(client, (*id).to_owned()))),
                ["PUB", to @ .., size] => self.route(receive(&mut reader, to, "0", size).await?),
                ["HPUB", to @ .., head, size] => {
                    self.route(receive(&mut reader, to, head, size).await?);
                }
                _ => {}
            }
            line.clear();
        }
        Ok(())
    }

    fn route(&self, message: Message) {
        let (subscriptions, jetstream) = &mut *self.0.lock();
        let is_taken = jetstream.take(&message, subscriptions)
            || subscriptions.send(&message.subject, &message);
        if !is_taken {
            subscriptions.send(&message.reply, &Message::status("503"));
        }
    }
}

/// Reads a message for the subject and the reply subject in `to`.
async fn receive(
    reader: &mut BufReader<OwnedReadHalf>,
    to: &[&str],
    header_size: &str,
    size: &str,
) -> anyhow::Result<Message> {
    let size: usize = size.parse()?;
    let mut bytes = vec![0; size + 2];
    reader.read_exact(&mut bytes).await?;
    let mut payload = Bytes::from(bytes).slice(..size);
    let headers = payload.split_to(header_size.parse()?);
    let headers = str::from_utf8(&headers)?.lines().filter_map(|line| line.split_once(": "));
    Ok(Message {
        subject: to[0].to_owned(),
        reply: to.get(1).copied().unwrap_or_default().to_owned(),
        status: "",
        headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        payload,
    })
}

async fn write(
    mut writer: OwnedWriteHalf,
    mut frames: mpsc::UnboundedReceiver<Vec<u8>>,
) -> std::io::Result<()> {
    while let Some(mut bytes) = frames.recv().await {
        tokio::time::sleep(LATENCY).await;
        while let Ok(frame) = frames.try_recv() {
            bytes.extend_from_slice(&frame);
        }
        writer.write_all(&bytes).await?;
    }
    Ok(())
}

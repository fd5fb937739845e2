//! gRPC clients that try to exhaust a server's memory. Each call is cheap for the client.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt as _, stream};
use http_body_util::StreamBody;
use tokio::net::TcpStream;
use tokio::runtime::{self, Runtime};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service as _, http};
use tonic::transport::{Channel, Endpoint};

use super::{assault_by_http, assault_by_smtp};

/// Calls that one connection makes at once.
const CALLS: usize = 64;
/// The number of idle connections, which exceeds the server's limit.
const SILENT: usize = 600;
/// How long an unanswered call is held open.
const KEPT_OPEN: Duration = Duration::from_secs(5);
/// The lowest scheduling priority.
const LOWEST_PRIORITY: i32 = 19;
const MIB: usize = 1 << 20;

/// One hostile request.
#[derive(Clone)]
struct Attack {
    path: &'static str,
    has_key: bool,
    headers: Vec<(&'static str, String)>,
    /// The declared length of the frame. Only `payload` is sent.
    claimed: usize,
    payload: Bytes,
    is_compressed: bool,
}

impl Attack {
    fn new(path: &'static str, payload: impl Into<Bytes>) -> Self {
        let payload = payload.into();
        Self {
            path,
            has_key: true,
            headers: Vec::new(),
            claimed: payload.len(),
            payload,
            is_compressed: false,
        }
    }

    fn request(&self, key: &str) -> anyhow::Result<http::Request<Body>> {
        let mut request = http::Request::post(self.path)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if self.has_key {
            request = request.header("authorization", format!("Bearer {key}"));
        }
        if self.is_compressed {
            request = request.header("grpc-encoding", "gzip");
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let mut header = vec![u8::from(self.is_compressed)];
        header.extend(u32::try_from(self.claimed)?.to_be_bytes());
        let frames = [Bytes::from(header), self.payload.clone()];
        let frames =
            stream::iter(frames.map(|data| Ok::<_, Status>(hyper::body::Frame::data(data))));
        let is_whole = self.claimed == self.payload.len();
        let body = if is_whole {
            Body::new(StreamBody::new(frames))
        } else {
            Body::new(StreamBody::new(frames.chain(stream::pending())))
        };
        request.body(body).context("make a request")
    }
}

/// All attacks. Each uses its own connections.
fn attacks() -> anyhow::Result<Vec<Attack>> {
    const SUBMIT: &str = "/postrider.v1.Submission/Submit";
    const BATCH: &str = "/postrider.v1.Submission/SubmitBatch";
    const STREAM: &str = "/postrider.v1.Submission/SubmitStream";
    const WATCH: &str = "/postrider.v1.Messages/Watch";
    const HEALTH: &str = "/grpc.health.v1.Health/Check";
    const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let half = |attack: Attack| Attack { claimed: attack.payload.len() + 1, ..attack };
    let stranger = |attack: Attack| Attack { has_key: false, ..attack };
    let bomb = |path| -> anyhow::Result<Attack> {
        let mut packed = GzEncoder::new(Vec::new(), Compression::best());
        packed.write_all(&field(4, vec![0; 30 * MIB]))?;
        Ok(Attack { is_compressed: true, ..Attack::new(path, packed.finish()?) })
    };
    let metadata = (0..100).map(|_| ("x-filler", "x".repeat(100)));
    Ok(vec![
        Attack::new(BATCH, b"\x0a\x00".repeat(12 * MIB)),
        Attack::new(SUBMIT, field(5, b"\x42\x00".repeat(12 * MIB))),
        Attack::new(SUBMIT, b"\x1a\x00".repeat(9999)),
        Attack::new(SUBMIT, field(4, vec![b'x'; 24 * MIB])),
        half(Attack::new(SUBMIT, vec![0; 24 * MIB])),
        half(Attack::new(STREAM, vec![0; 24 * MIB])),
        half(stranger(Attack::new(SUBMIT, vec![0; 24 * MIB]))),
        half(stranger(Attack::new(HEALTH, vec![0; 3 * MIB]))),
        half(stranger(Attack::new(REFLECTION, vec![0; 3 * MIB]))),
        Attack { headers: metadata.collect(), ..stranger(Attack::new(HEALTH, Bytes::new())) },
        Attack::new(WATCH, field(2, vec![1; 3 * MIB])),
        Attack::new(WATCH, b"\x22\x00".to_vec()),
        bomb(SUBMIT)?,
        bomb(STREAM)?,
        Attack::new(SUBMIT, Bytes::new()),
        Attack::new(
            "/postrider.v1.Messages/Get",
            field(1, b"0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0f".to_vec()),
        ),
    ])
}

/// Attacks with long lists in requests and responses.
fn lists() -> Vec<Attack> {
    const IMPORT: &str = "/postrider.v1.Suppressions/Import";
    // Thousands of addresses, and the beginning of another message that never comes.
    let address = field(3, field(2, format!("{}@b.example", "a".repeat(60)).into_bytes()));
    let addresses = address.repeat(4000);
    vec![
        Attack::new(IMPORT, b"\x1a\x00".repeat(3 * MIB / 2)),
        Attack {
            claimed: addresses.len(),
            ..Attack::new(IMPORT, [&addresses[..], &[0, 0, 0, 0, 9]].concat())
        },
        Attack::new("/postrider.v1.Admin/ListKeys", Bytes::new()),
    ]
}

/// Encodes a length-delimited protobuf field.
fn field(number: u8, mut content: Vec<u8>) -> Vec<u8> {
    let mut length = content.len();
    let mut field = vec![number << 3 | 2];
    while length > 127 {
        field.push((length & 127) as u8 | 128);
        length >>= 7;
    }
    field.push(length as u8);
    field.append(&mut content);
    field
}

/// An attack that runs until it is dropped. It has its own threads, so that it does not delay the
/// measuring code.
pub struct Assault(Option<Runtime>);

impl Drop for Assault {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Assault {
    /// Attacks the server at `url` with `key`, over `connections` for each kind of call, and with
    /// many idle connections.
    pub fn begin(url: &str, key: &str, connections: usize) -> anyhow::Result<Self> {
        let runtime = background()?;
        let address = url.trim_start_matches("http://").to_owned();
        runtime.spawn(async move {
            loop {
                let connecting = stream::iter(0..SILENT).then(|_| TcpStream::connect(&address));
                let silent: Vec<_> = connecting.collect().await;
                tokio::time::sleep(KEPT_OPEN).await;
                drop(silent);
            }
        });
        strike_with(&runtime, attacks()?, url, key, connections)?;
        Ok(Self(Some(runtime)))
    }

    /// Attacks it over HTTP/1.1.
    pub fn begin_by_http(url: &str, key: &str) -> anyhow::Result<Self> {
        let runtime = background()?;
        let address = url.trim_start_matches("http://").to_owned();
        runtime.spawn(assault_by_http::strike(address, key.to_owned(), KEPT_OPEN));
        Ok(Self(Some(runtime)))
    }

    /// Attacks it with long lists, and at `smtp`, where clients need no password.
    pub fn begin_with_lists(
        url: &str,
        key: &str,
        connections: usize,
        smtp: SocketAddr,
    ) -> anyhow::Result<Self> {
        let runtime = background()?;
        runtime.spawn(assault_by_smtp::strike(smtp, KEPT_OPEN));
        strike_with(&runtime, lists(), url, key, connections)?;
        Ok(Self(Some(runtime)))
    }
}

/// Low-priority threads that act like other machines: they do not compete with the server for CPU.
fn background() -> anyhow::Result<Runtime> {
    let runtime = runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .on_thread_start(|| {
            let _ = rustix::process::nice(LOWEST_PRIORITY);
        })
        .enable_all()
        .build()?;
    Ok(runtime)
}

fn strike_with(
    runtime: &Runtime,
    attacks: Vec<Attack>,
    url: &str,
    key: &str,
    connections: usize,
) -> anyhow::Result<()> {
    for attack in attacks {
        for _ in 0..connections {
            let endpoint = Endpoint::from_shared(url.to_owned())?;
            let attack = attack.clone();
            let key = key.to_owned();
            runtime.spawn(async move { strike(endpoint, &attack, &key).await });
        }
    }
    Ok(())
}

/// Makes the same call over one connection, many at a time, for ever.
async fn strike(endpoint: Endpoint, attack: &Attack, key: &str) -> anyhow::Result<()> {
    let channel = endpoint.connect_lazy();
    let calls = stream::repeat(()).map(|()| once(channel.clone(), attack, key));
    let mut calls = std::pin::pin!(calls.buffer_unordered(CALLS));
    while let Some(made) = calls.next().await {
        made?;
    }
    Ok(())
}

/// The answer, if any, is held and never read.
async fn once(mut channel: Channel, attack: &Attack, key: &str) -> anyhow::Result<()> {
    let request = attack.request(key)?;
    let called = async {
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        let answer = channel.call(request).await?;
        let is_refused = answer.headers().contains_key("grpc-status");
        if !is_refused {
            tokio::time::sleep(KEPT_OPEN).await;
        }
        Ok::<_, tonic::transport::Error>(())
    };
    // The result does not matter.
    let _ = tokio::time::timeout(KEPT_OPEN, called).await;
    tokio::task::yield_now().await;
    Ok(())
}

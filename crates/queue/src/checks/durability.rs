//! Checks that the NATS servers fsync before they acknowledge (ADR 2, ADR 28), how full they are,
//! and whether they can write.
//!
//! One server that does not fsync makes the whole queue unsafe. An unreachable server does not,
//! because the others may still have a quorum. It is checked again later.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use crate::{Settings, SetupError, SyncPolicy};

/// From this version of nats-server on, replicas survive a power cut only on disks that keep the
/// order of writes (ADR 28). Version 2.15.3 still needs such disks.
const ORDERED_DISKS: [u32; 2] = [2, 15];
/// The first version that reports an error if a stream with one replica stores only part of a
/// batch.
const WHOLE_BATCHES: [u32; 2] = [2, 15];
/// The size limit of a monitoring endpoint's response, in bytes.
const ANSWER_LIMIT: usize = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(5);
/// Short, because after a reconnect ingest accepts no mail until it has tried every server,
/// including dead ones. The kernel accepts connections, so even a busy server connects in time.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The relevant fields of `/jsz`.
#[derive(Debug, Deserialize)]
struct Jsz {
    server_id: String,
    /// JetStream is off, as while the server starts or after its disk was full. `config` is then empty.
    #[serde(default)]
    disabled: bool,
    /// Bytes of file storage in use.
    storage: u64,
    config: JszConfig,
    meta_cluster: Option<MetaCluster>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JszConfig {
    sync_always: bool,
    max_storage: u64,
}

/// The relevant fields of `/varz`.
#[derive(Debug, Deserialize)]
struct Varz {
    server_name: String,
    version: String,
}

/// The relevant fields of `/healthz`.
#[derive(Debug, Deserialize)]
struct Healthz {
    error: Option<String>,
}

impl Healthz {
    /// The error, if a write has failed because the disk is full or broken. The server keeps
    /// running, but acknowledges nothing more for that stream. It reports this only as text.
    fn write_error(self) -> Option<String> {
        self.error.filter(|error| error.contains("write error"))
    }
}

#[derive(Debug, Deserialize)]
struct MetaCluster {
    cluster_size: usize,
}

/// The state of the servers.
#[derive(Debug, Default)]
pub struct ClusterStatus {
    /// How much of its file storage the fullest server uses, from 0 to 1.
    pub fullness: f64,
    /// The file storage of the smallest server, in bytes. `None`: no server was asked.
    pub smallest_storage: Option<u64>,
    /// Why no server can write. `None`: at least one can.
    pub write_error: Option<String>,
    /// The servers that cannot write, by name, each with its error.
    pub write_errors: BTreeMap<String, String>,
    /// Why a server of the cluster was not reached. `None`: all were reached.
    pub unreachable: Option<SetupError>,
    /// The id of each server that answered, by its name. A server gets a new id at each start.
    pub server_ids: BTreeMap<String, String>,
}

impl ClusterStatus {
    /// Records why a server was not reached. A write error takes priority over other errors.
    fn record_unreachable(&mut self, error: SetupError) {
        if !matches!(self.unreachable, Some(SetupError::CannotWrite { .. })) {
            self.unreachable = Some(error);
        }
    }
}

/// Queries every server. Fails if a server could lose acknowledged mail, or if none responds.
pub(crate) async fn check(settings: &Settings) -> Result<ClusterStatus, SetupError> {
    if settings.sync == SyncPolicy::AllowLazy {
        return Ok(ClusterStatus::default());
    }
    let mut collector = Collector::default();
    for monitor in &settings.monitors {
        for answer in query_all(monitor).await {
            match answer {
                Ok(answer) => {
                    answer.check_durable(monitor, settings)?;
                    collector.add(answer);
                }
                Err(error) => collector.status.record_unreachable(error),
            }
        }
    }
    collector.into_status()
}

/// Why the server at `monitor` cannot write. `None` if it can, or if it does not respond.
pub async fn write_error(monitor: &str) -> Option<String> {
    let address = addresses(monitor).await.ok()?.into_iter().next()?;
    let health = answer_of(monitor, get(address, "/healthz")).await.ok()?;
    parse::<Healthz>(monitor, &health).ok()?.write_error()
}

/// Collects the servers' responses.
#[derive(Debug, Default)]
struct Collector {
    status: ClusterStatus,
    /// The ids of the servers that answered.
    servers: BTreeSet<String>,
    /// The largest cluster size that a server reports.
    cluster_size: usize,
}

impl Collector {
    fn add(&mut self, answer: Answer) {
        let Answer { jsz, varz, health } = answer;
        let storage = jsz.config.max_storage;
        let status = &mut self.status;
        let smallest = status.smallest_storage.unwrap_or(u64::MAX);
        status.smallest_storage = Some(smallest.min(storage));
        let fullness = jsz.storage as f64 / storage.max(1) as f64;
        status.fullness = status.fullness.max(fullness);
        if let Some(error) = health.write_error() {
            status.write_errors.insert(varz.server_name.clone(), error);
        }
        if let Some(cluster) = jsz.meta_cluster {
            self.cluster_size = self.cluster_size.max(cluster.cluster_size);
        }
        status.server_ids.insert(varz.server_name, jsz.server_id.clone());
        self.servers.insert(jsz.server_id);
    }

    /// The status of the cluster, or an error if no server answered.
    fn into_status(self) -> Result<ClusterStatus, SetupError> {
        let Self { mut status, servers, cluster_size } = self;
        if status.write_errors.len() == status.server_ids.len() {
            status.write_error = status.write_errors.values().next().cloned();
        }
        let asked = servers.len();
        let size = cluster_size.max(1);
        match status.unreachable.take() {
            Some(error) if asked == 0 => return Err(error),
            Some(error) => status.unreachable = Some(error),
            None if asked < size => {
                status.unreachable = Some(SetupError::ServersNotAsked { asked, size });
            }
            None => {}
        }
        Ok(status)
    }
}

/// The monitoring data of one server.
struct Answer {
    jsz: Jsz,
    varz: Varz,
    health: Healthz,
}

impl Answer {
    /// Fails if this server could lose acknowledged data.
    fn check_durable(&self, monitor: &str, settings: &Settings) -> Result<(), SetupError> {
        let monitor = monitor.to_owned();
        let version = &self.varz.version;
        if !self.jsz.config.sync_always {
            return Err(SetupError::LazySync { monitor });
        }
        let needs_rule = settings.replicas > 1 && !is_older(version, ORDERED_DISKS);
        if needs_rule && !settings.ordered_disks {
            return Err(SetupError::UnorderedDisks { monitor, version: version.clone() });
        }
        if settings.replicas == 1 && is_older(version, WHOLE_BATCHES) {
            let version = version.clone();
            return Err(SetupError::PartialBatches { monitor, version });
        }
        Ok(())
    }
}

/// Whether `version`, such as "2.14.6", comes before `first`.
fn is_older(version: &str, first: [u32; 2]) -> bool {
    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.take(2).lt(first)
}

/// The answer of every server behind one endpoint.
async fn query_all(monitor: &str) -> Vec<Result<Answer, SetupError>> {
    let addresses = match addresses(monitor).await {
        Ok(addresses) => addresses,
        Err(error) => return vec![Err(error)],
    };
    let asking = addresses.into_iter().map(|address| ask(monitor, address));
    futures_util::future::join_all(asking).await
}

/// Resolves an endpoint. The name of a headless service has an address for each server.
async fn addresses(monitor: &str) -> Result<Vec<SocketAddr>, SetupError> {
    let problem = |problem: String| SetupError::Monitor { monitor: monitor.to_owned(), problem };
    let authority = monitor
        .strip_prefix("http://")
        .ok_or_else(|| problem("write it as http://host:port".to_owned()))?
        .trim_end_matches('/');
    let found =
        tokio::net::lookup_host(authority).await.map_err(|error| problem(error.to_string()))?;
    Ok(found.collect())
}

/// Queries one server. After a write error it may answer only `/healthz`, because the failed write
/// can keep a lock.
async fn ask(monitor: &str, address: SocketAddr) -> Result<Answer, SetupError> {
    let status = async { tokio::try_join!(get(address, "/jsz"), get(address, "/varz")) };
    let (status, health) =
        tokio::join!(answer_of(monitor, status), answer_of(monitor, get(address, "/healthz")));
    let health: Healthz = parse(monitor, &health?)?;
    match status {
        Ok((jsz, varz)) => {
            let jsz: Jsz = parse(monitor, &jsz)?;
            if jsz.disabled {
                let problem =
                    "JetStream is not configured, still starting, or stopped by a full disk"
                        .to_owned();
                return Err(SetupError::CannotWrite { monitor: monitor.to_owned(), problem });
            }
            Ok(Answer { jsz, varz: parse(monitor, &varz)?, health })
        }
        Err(silent) => Err(health.write_error().map_or(silent, |problem| {
            let monitor = monitor.to_owned();
            SetupError::CannotWrite { monitor, problem }
        })),
    }
}

/// Awaits the request `asked` for at most [`DEADLINE`]. Errors name `monitor`.
async fn answer_of<T>(
    monitor: &str,
    asked: impl Future<Output = Result<T, Box<dyn std::error::Error + Send + Sync>>>,
) -> Result<T, SetupError> {
    let problem = match tokio::time::timeout(DEADLINE, asked).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", DEADLINE.as_secs()),
    };
    let monitor = monitor.to_owned();
    Err(SetupError::Monitor { monitor, problem })
}

fn parse<T: DeserializeOwned>(monitor: &str, answer: &[u8]) -> Result<T, SetupError> {
    serde_json::from_slice(answer).map_err(|error| SetupError::Monitor {
        monitor: monitor.to_owned(),
        problem: format!("not a nats-server's response: {error}"),
    })
}

/// `GET path` over a connection of its own.
async fn get(
    address: SocketAddr,
    path: &str,
) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.map_err(|_| "the connection timed out")??;
    let (mut requests, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request =
        hyper::Request::get(path).header("host", address.to_string()).body(Empty::<Bytes>::new())?;
    let answer = async {
        let response = requests.send_request(request).await?;
        Ok(Limited::new(response.into_body(), ANSWER_LIMIT).collect().await?.to_bytes())
    };
    tokio::select! {
        answer = answer => answer,
        ended = connection => Err(ended.err().map_or_else(|| "connection closed".into(), Into::into)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const FULL: &str = r#"{"status":"unavailable","error":"JetStream stream '$G > EVENTS' write error: no space left on device"}"#;

    /// Queries an endpoint that answers the paths that start with `prefix` with `json`, and ignores others.
    async fn ask_endpoint(prefix: &str, json: &str) -> SetupError {
        let endpoint = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = endpoint.local_addr().unwrap();
        let monitor = format!("http://{address}");
        tokio::select! {
            () = serve(endpoint, prefix, json) => unreachable!(),
            refused = ask(&monitor, address) => refused.map(drop).unwrap_err(),
        }
    }

    async fn serve(endpoint: TcpListener, prefix: &str, json: &str) {
        let mut silent = Vec::new();
        loop {
            let (mut stream, _) = endpoint.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            if request[..length].starts_with(format!("GET {prefix}").as_bytes()) {
                let head = "HTTP/1.1 503 Service Unavailable\r\ncontent-length:";
                let answer = format!("{head} {}\r\n\r\n{json}", json.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            silent.push(stream);
        }
    }

    #[tokio::test]
    async fn a_write_error_in_healthz_is_reported() {
        let refused = ask_endpoint("/healthz", FULL).await;
        let SetupError::CannotWrite { problem, .. } = refused else {
            panic!("{refused}");
        };
        assert!(problem.contains("no space left"), "{problem}");
    }

    #[tokio::test]
    async fn a_server_without_jetstream_cannot_write_but_is_not_unsafe() {
        let json = r#"{"server_id":"N1","server_name":"n1","version":"2.15.1",
            "storage":0,"disabled":true,"config":{"max_memory":0,"max_storage":0}}"#;
        let refused = ask_endpoint("/", json).await;
        assert!(matches!(&refused, SetupError::CannotWrite { .. }), "{refused}");
    }

    #[test]
    fn a_write_error_takes_priority_over_timeouts() {
        let silent = || SetupError::Monitor {
            monitor: "http://a".to_owned(),
            problem: "no answer".to_owned(),
        };
        let cannot_write =
            || SetupError::CannotWrite { monitor: "http://b".to_owned(), problem: FULL.to_owned() };
        for missed in [[silent(), cannot_write(), silent()], [cannot_write(), silent(), silent()]] {
            let mut status = ClusterStatus::default();
            missed.into_iter().for_each(|error| status.record_unreachable(error));
            let reported = status.unreachable;
            assert!(matches!(reported, Some(SetupError::CannotWrite { .. })), "{reported:?}");
        }
    }

    #[test]
    fn versions_are_compared_by_number() {
        let older = ["1.99.0", "2.9.1", "2.14.6"];
        let newer = ["2.15.0-RC.1", "2.15.1", "2.100.0", "3.0.0"];
        assert!(older.iter().all(|version| is_older(version, WHOLE_BATCHES)));
        assert!(!newer.iter().any(|version| is_older(version, WHOLE_BATCHES)));
    }

    #[tokio::test]
    async fn a_timeout_without_a_write_error_is_a_monitor_error() {
        let refused = ask_endpoint("/healthz", r#"{"status":"ok"}"#).await;
        assert!(matches!(&refused, SetupError::Monitor { .. }), "{refused}");
    }
}

//! The health port: serves liveness (`/livez`), readiness (`/readyz`) and metrics (`/metrics`) over HTTP.
//!
//! Exposes no secrets, and changes nothing. Liveness never depends on NATS or Redis: their outage would otherwise get
//! every process restarted.

use std::fmt::Write as _;
use std::net::SocketAddr;

use anyhow::Context as _;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use runtime::{Health, Listener, Ports, Readiness, Tasks, serve_http};
use telemetry::{Kind, Metric, Metrics, Telemetry, Traces, Unit};

use super::machine::DISK_FREE;
use crate::config::HealthPort;

/// The maximum number of clients that are served at once.
const CALLERS: usize = 32;

const PATHS: &str = "/livez    whether the process lives\n\
                     /readyz   whether its services can do their work, and if not, why\n\
                     /metrics  what it measures, for Prometheus\n";

/// The metrics that every process has beside its services'.
pub const METRICS: &[&Metric] = &[&READY, &DISK_FREE];

/// Whether services can do their work.
pub const READY: Metric = Metric {
    name: "postrider.service.ready",
    kind: Kind::Gauge,
    unit: Unit::Things("service"),
    labels: &["service"],
    about: "1 while the service can do its work, otherwise 0; `/readyz` says why.",
    question: "Is everything running?",
};

/// What can be observed of this process; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ProcessStatus {
    pub(crate) health: Health,
    pub(crate) ports: Ports,
    pub(crate) metrics: Metrics,
    pub(crate) traces: Traces,
    /// The address of the health port, if it is open.
    pub(crate) health_address: Option<SocketAddr>,
}

impl ProcessStatus {
    /// Creates the state, with no service ready yet.
    pub(crate) fn of(telemetry: &Telemetry) -> Self {
        let health = Health::default();
        let told = health.clone();
        telemetry.metrics.observe(&READY, move |ready| {
            for (service, said) in told.services() {
                let is_ready = said == Readiness::Ready;
                ready.set(f64::from(u8::from(is_ready)), &[service]);
            }
        });
        Self {
            health,
            ports: Ports::default(),
            metrics: telemetry.metrics.clone(),
            traces: telemetry.traces.clone(),
            health_address: None,
        }
    }
}

/// Serves `health.listen` until `tasks` shut down. If another process holds the port, such as one that is still
/// draining, this process continues and binds the port once it is free. Returns the address if it is already bound.
pub(crate) async fn start(
    config: &HealthPort,
    observed: ProcessStatus,
    tasks: &Tasks,
) -> anyhow::Result<Option<SocketAddr>> {
    let Some(address) = config.listen else {
        return Ok(None);
    };
    let listener = Listener::bind(address).await;
    let listener = listener.with_context(|| format!("listen on health.listen {address}"))?;
    let address = listener.local_addr().context("read the health port's address")?;
    let is_bound = listener.is_bound();
    if is_bound {
        tracing::info!(%address, "health port listening");
    } else {
        tracing::info!(
            %address,
            "health port is used by another process, waiting until it is free: if both are to stay, give each its own \
             health.listen"
        );
    }
    tasks.spawn_until_shutdown(
        "health port",
        serve_http(listener, CALLERS, tasks.clone(), router(observed)),
    );
    Ok(is_bound.then_some(address))
}

fn router(observed: ProcessStatus) -> Router {
    Router::new()
        .route("/", get(PATHS))
        .route("/livez", get("alive\n"))
        .route("/readyz", get(readiness).with_state(observed.health))
        .route("/metrics", get(metrics).with_state(observed.metrics))
        .fallback((StatusCode::NOT_FOUND, format!("not found; try\n{PATHS}")))
}

/// The metrics in the text format of Prometheus.
async fn metrics(State(metrics): State<Metrics>) -> Response {
    let format = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    match metrics.text() {
        Ok(text) => (format, text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}\n")).into_response(),
    }
}

/// A line for each service. The status is 200 only if all are ready.
async fn readiness(State(health): State<Health>) -> (StatusCode, String) {
    let services = health.services();
    let is_ready = services.values().all(|said| *said == Readiness::Ready);
    let status = if is_ready && !services.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let mut text = if services.is_empty() { "starting\n".to_owned() } else { String::new() };
    for (service, said) in services {
        let _ = match said {
            Readiness::Ready => writeln!(text, "{service}: ready"),
            Readiness::NotReady(reason) => writeln!(text, "{service}: not ready, {reason}"),
        };
    }
    (status, text)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn observed() -> ProcessStatus {
        ProcessStatus::of(&Telemetry::start(telemetry::Settings::default()).unwrap())
    }

    async fn get(path: &str, observed: &ProcessStatus) -> (u16, String) {
        let listen = "127.0.0.1:0".parse().ok();
        let tasks = Tasks::new(runtime::Shutdown::default());
        let address =
            start(&HealthPort { listen, disks: Vec::new() }, observed.clone(), &tasks).await;
        let stream = tokio::net::TcpStream::connect(address.unwrap().unwrap());
        let mut stream = stream.await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        tasks.shutdown().request();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    #[tokio::test]
    async fn readiness_tells_who_is_not_ready_and_why() {
        let observed = observed();
        let ingest = observed.health.of("ingest");
        observed.health.of("delivery").ready();
        ingest.not_ready("no nats-server is connected");
        let (status, text) = get("/readyz", &observed).await;
        assert_eq!(status, 503);
        assert_eq!(text, "delivery: ready\ningest: not ready, no nats-server is connected\n");
        assert_eq!(get("/livez", &observed).await.0, 200);
        assert_eq!(get("/config", &observed).await.0, 404);
        ingest.ready();
        assert_eq!(get("/readyz", &observed).await.0, 200);
    }

    /// As when a process starts while the one before it still drains.
    #[tokio::test]
    async fn a_port_that_another_process_has_does_not_fail_the_start() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let config = HealthPort { listen: Some(address), disks: Vec::new() };
        let tasks = Tasks::new(runtime::Shutdown::default());
        let started = start(&config, observed(), &tasks).await.unwrap();
        assert_eq!(started, None);
        tasks.shutdown().request();
    }

    #[tokio::test]
    async fn metrics_are_told_under_the_names_that_the_catalogue_has() {
        let (status, text) = get("/metrics", &observed()).await;
        assert_eq!(status, 200);
        for metric in telemetry::process::METRICS {
            let name = metric.prometheus_name();
            assert!(text.contains(&format!("\n{name} ")), "{name} in {text}");
        }
    }
}

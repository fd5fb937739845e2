//! Sends telemetry to a collector over OTLP. Uses its own threads, so that a slow or unreachable
//! collector delays no mail. Drops data when its bounded queues are full.

use std::time::Duration;

use anyhow::Context as _;
use opentelemetry::KeyValue;
use opentelemetry_otlp::tonic_types::transport::ClientTlsConfig;
use opentelemetry_otlp::{
    LogExporter, MetricExporter, SpanExporter, WithExportConfig, WithTonicConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::SdkLoggerProvider;
use opentelemetry_sdk::metrics::{PeriodicReader, SdkMeterProvider};
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::export_status::MonitoredExporter;

/// How long shutdown waits for the last telemetry to be sent. The docs promise two seconds in
/// total.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The destination of telemetry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Collector {
    /// Nowhere.
    #[default]
    None,
    /// To this URL. Over HTTP, each signal appends its path, such as `/v1/metrics`.
    At(String),
    /// To the endpoint in the `OTEL_EXPORTER_OTLP_*` variables.
    FromEnvironment,
}

/// A kind of telemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Measurements, once a minute.
    Metrics,
    /// Traces of individual messages.
    Traces,
    /// The lines of the log.
    Logs,
}

impl Signal {
    /// Its name in the configuration and in URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Traces => "traces",
            Self::Logs => "logs",
        }
    }
}

/// How a signal is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// OTLP/gRPC, usually to port 4317.
    Grpc,
    /// OTLP/HTTP with protobuf, usually to port 4318.
    Http,
}

/// Describes this process to the collector. `OTEL_RESOURCE_ATTRIBUTES` adds attributes.
pub(crate) fn resource(service: &str, instance: &str) -> Resource {
    let own = [
        KeyValue::new("service.name", service.to_owned()),
        KeyValue::new("service.instance.id", instance.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    let resource = Resource::builder_empty().with_attributes(own);
    let from_environment = Box::new(EnvResourceDetector::new());
    resource.with_detector(from_environment).build()
}

/// Creates exporters. Their connections use a small runtime of their own, because with one
/// processor the service's runtime would deadlock at shutdown.
#[derive(Debug)]
pub(crate) struct Exporters {
    collector: Collector,
    runtime: Option<Runtime>,
}

impl Exporters {
    pub(crate) fn new(collector: Collector) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("telemetry")
            .enable_all()
            .build()
            .context("start the runtime for telemetry")?;
        Ok(Self { collector, runtime: Some(runtime) })
    }

    /// Builds a gRPC exporter with TLS settings, because by default the library trusts no CA. The
    /// default remains for a machine without a CA bundle, and for a Unix socket: both reject the
    /// TLS settings, even if the address needs no TLS.
    fn over_grpc<B: WithExportConfig + WithTonicConfig, T, E>(
        &self,
        builder: impl Fn() -> B,
        build: impl Fn(B) -> Result<T, E>,
    ) -> Result<T, E> {
        let addressed = || match &self.collector {
            Collector::At(url) => builder().with_endpoint(url),
            Collector::FromEnvironment | Collector::None => builder(),
        };
        let tls = ClientTlsConfig::new().with_enabled_roots();
        build(addressed().with_tls_config(tls)).or_else(|_| build(addressed()))
    }

    /// The library appends the signal's path only to an address from the environment.
    fn over_http<B: WithExportConfig>(&self, builder: B, signal: Signal) -> B {
        let builder = builder.with_protocol(opentelemetry_otlp::Protocol::HttpBinary);
        match &self.collector {
            Collector::At(url) => {
                builder.with_endpoint(format!("{}/v1/{}", url.trim_end_matches('/'), signal.name()))
            }
            Collector::FromEnvironment | Collector::None => builder,
        }
    }

    /// Runs `build` inside the exporters' runtime.
    fn build<T, E>(
        &self,
        signal: Signal,
        build: impl FnOnce() -> Result<T, E>,
    ) -> anyhow::Result<MonitoredExporter<T>>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let _entered = self.runtime.as_ref().map(Runtime::enter);
        let exporter = build().context("prepare sending telemetry to the collector")?;
        Ok(MonitoredExporter::new(exporter, signal))
    }

    pub(crate) fn metrics(
        &self,
        protocol: Protocol,
    ) -> anyhow::Result<PeriodicReader<MonitoredExporter<MetricExporter>>> {
        let builder = MetricExporter::builder;
        let exporter = self.build(Signal::Metrics, || match protocol {
            Protocol::Grpc => self.over_grpc(|| builder().with_tonic(), |grpc| grpc.build()),
            Protocol::Http => self.over_http(builder().with_http(), Signal::Metrics).build(),
        })?;
        Ok(PeriodicReader::builder(exporter).build())
    }

    pub(crate) fn traces(
        &self,
        protocol: Protocol,
        resource: Resource,
    ) -> anyhow::Result<SdkTracerProvider> {
        let builder = SpanExporter::builder;
        let exporter = self.build(Signal::Traces, || match protocol {
            Protocol::Grpc => self.over_grpc(|| builder().with_tonic(), |grpc| grpc.build()),
            Protocol::Http => self.over_http(builder().with_http(), Signal::Traces).build(),
        })?;
        let provider = SdkTracerProvider::builder().with_resource(resource);
        Ok(provider.with_batch_exporter(exporter).build())
    }

    pub(crate) fn logs(
        &self,
        protocol: Protocol,
        resource: Resource,
    ) -> anyhow::Result<SdkLoggerProvider> {
        let builder = LogExporter::builder;
        let exporter = self.build(Signal::Logs, || match protocol {
            Protocol::Grpc => self.over_grpc(|| builder().with_tonic(), |grpc| grpc.build()),
            Protocol::Http => self.over_http(builder().with_http(), Signal::Logs).build(),
        })?;
        let provider = SdkLoggerProvider::builder().with_resource(resource);
        Ok(provider.with_batch_exporter(exporter).build())
    }
}

impl Drop for Exporters {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Flushes the remaining telemetry with a short timeout, so that an unresponsive collector does not
/// delay exit.
pub(crate) async fn flush(
    traces: Option<SdkTracerProvider>,
    logs: Option<SdkLoggerProvider>,
    metrics: SdkMeterProvider,
) {
    let (done, is_done) = oneshot::channel();
    // These calls block. The process would wait for a runtime thread at exit, but not for this one.
    let flushing = move || {
        let traces = traces.map(|traces| traces.shutdown_with_timeout(FLUSH_TIMEOUT));
        let logs = logs.map(|logs| logs.shutdown_with_timeout(FLUSH_TIMEOUT));
        let metrics = metrics.shutdown_with_timeout(FLUSH_TIMEOUT);
        let _ = done.send((traces, logs, metrics));
    };
    let thread = std::thread::Builder::new().name("last telemetry".into());
    if thread.spawn(flushing).is_ok() && tokio::time::timeout(FLUSH_TIMEOUT, is_done).await.is_err()
    {
        tracing::warn!("collector does not respond, exiting without sending the last telemetry");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::time::Instant;

    use super::*;
    use crate::{Settings, Telemetry};

    /// Time is paused, so the result does not depend on the machine's load.
    #[tokio::test(start_paused = true)]
    async fn a_collector_that_hangs_delays_the_end_by_two_seconds_at_most() {
        // The kernel accepts connections, but nothing answers.
        let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let telemetry = Telemetry::start(Settings {
            collector: Collector::At(format!("http://{}", hanging.local_addr().unwrap())),
            signals: vec![
                (Signal::Metrics, Protocol::Grpc),
                (Signal::Traces, Protocol::Http),
                (Signal::Logs, Protocol::Grpc),
            ],
            traced_share: 1.0,
            ..Settings::default()
        });
        let telemetry = telemetry.unwrap();
        drop(telemetry.traces.begin("submit", None));
        let begun = Instant::now();
        telemetry.end().await;
        assert!(begun.elapsed() < Duration::from_secs(2));
    }

    #[test]
    fn what_a_collector_that_hangs_does_not_take_is_dropped() {
        const SPANS: usize = 100_000;
        /// The minimum bytes per span, and the maximum for all together.
        const SIZE: usize = 1000;
        const MAX_GROWTH: usize = SPANS * SIZE / 4;
        let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let telemetry = Telemetry::start(Settings {
            collector: Collector::At(format!("http://{}", hanging.local_addr().unwrap())),
            signals: vec![(Signal::Traces, Protocol::Grpc)],
            traced_share: 1.0,
            ..Settings::default()
        });
        let telemetry = telemetry.unwrap();
        let before = resident();
        for _ in 0..SPANS {
            let span = telemetry.traces.begin("submit", None).unwrap();
            span.set("filling", "x".repeat(SIZE));
        }
        let grown = resident().saturating_sub(before);
        assert!(grown < MAX_GROWTH, "{grown} octets for {SPANS} spans");
    }

    #[tokio::test]
    async fn over_http_a_signal_has_its_own_path() {
        let collector = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let telemetry = Telemetry::start(Settings {
            collector: Collector::At(format!("http://{}/otlp/", collector.local_addr().unwrap())),
            signals: vec![(Signal::Metrics, Protocol::Http)],
            ..Settings::default()
        });
        telemetry.unwrap().end().await;
        let (mut exporter, _) = collector.accept().await.unwrap();
        let mut request = *b"POST /otlp/v1/metrics ";
        exporter.read_exact(&mut request).await.unwrap();
        assert_eq!(&request, b"POST /otlp/v1/metrics ");
    }

    /// The resident memory of this process, in bytes.
    fn resident() -> usize {
        const PAGE: usize = 4096;
        let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
        let pages: usize = pages.split(' ').nth(1).unwrap().parse().unwrap();
        pages * PAGE
    }
}

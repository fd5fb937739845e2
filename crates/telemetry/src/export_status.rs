//! Logs once when the collector stops accepting a signal, and once when it accepts it again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, LogExporter};
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};

use crate::Signal;

/// An exporter whose failures are logged. Each signal has its own state, because a collector may
/// accept one signal and reject another.
#[derive(Debug)]
pub(crate) struct MonitoredExporter<E> {
    exporter: E,
    signal: Signal,
    is_failing: AtomicBool,
}

impl<E> MonitoredExporter<E> {
    pub(crate) fn new(exporter: E, signal: Signal) -> Self {
        Self { exporter, signal, is_failing: AtomicBool::new(false) }
    }

    fn log_change(&self, sent: OTelSdkResult) -> OTelSdkResult {
        let signal = self.signal.name();
        let was_failing = self.is_failing.swap(sent.is_err(), Ordering::Relaxed);
        match &sent {
            Err(error) if !was_failing => {
                tracing::warn!(signal, %error, "collector does not accept telemetry, dropping it");
            }
            Ok(()) if was_failing => tracing::info!(signal, "collector accepts telemetry again"),
            Ok(()) | Err(_) => {}
        }
        sent
    }
}

impl<E: SpanExporter> SpanExporter for MonitoredExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.log_change(self.exporter.export(batch).await)
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: LogExporter> LogExporter for MonitoredExporter<E> {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        self.log_change(self.exporter.export(batch).await)
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: PushMetricExporter> PushMetricExporter for MonitoredExporter<E> {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        self.log_change(self.exporter.export(metrics).await)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn temporality(&self) -> Temporality {
        self.exporter.temporality()
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_sdk::error::OTelSdkError;

    use super::*;

    #[test]
    fn a_collector_that_accepts_only_traces_causes_one_warning() {
        let traces = MonitoredExporter::new((), Signal::Traces);
        let metrics = MonitoredExporter::new((), Signal::Metrics);
        let (reader, writer) = std::io::pipe().unwrap();
        let log = tracing_subscriber::fmt().json().with_writer(move || writer.try_clone().unwrap());
        tracing::subscriber::with_default(log.finish(), || {
            for _ in 0..3 {
                let rejected = OTelSdkError::InternalFailure("unimplemented".into());
                metrics.log_change(Err(rejected)).unwrap_err();
                traces.log_change(Ok(())).unwrap();
            }
        });
        let lines = std::io::read_to_string(reader).unwrap();
        assert_eq!(lines.lines().count(), 1, "{lines}");
        assert!(lines.contains(r#""signal":"metrics""#), "{lines}");
    }
}

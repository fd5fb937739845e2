//! The section `[telemetry]`.

use runtime::{ConfigError, Faults, environment};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use telemetry::{Collector, Settings, Signal};

use crate::serve::deps::process_name;

/// The section as it is written.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawTelemetry {
    /// The address of the telemetry collector (OTLP over gRPC): "http://collector:4317". Empty: the value of
    /// `OTEL_EXPORTER_OTLP_ENDPOINT`. If both are empty, nothing is sent. `/metrics` always works.
    pub otlp_endpoint: String,
    /// The signals to send: "metrics", "traces", "logs".
    pub otlp_signals: Vec<String>,
    /// The fraction of messages that are traced from the call to the last reply, from 0 to 1.
    pub traced_share: f64,
    /// The additional messages per second that each ingest process traces because the client's own
    /// trace is sampled (`traceparent`).
    pub traced_for_clients: u32,
}

impl Default for RawTelemetry {
    fn default() -> Self {
        Self {
            otlp_endpoint: String::new(),
            otlp_signals: ["metrics", "traces"].map(String::from).into(),
            traced_share: 0.01,
            traced_for_clients: 10,
        }
    }
}

/// The validated telemetry settings.
#[derive(Debug, Clone)]
pub struct Telemetry {
    /// The destination of telemetry.
    pub collector: Collector,
    /// The signals to send.
    pub signals: Vec<Signal>,
    /// The share of messages that are traced.
    pub traced_share: f64,
    /// The additional messages per second that are traced at a client's request.
    pub traced_for_clients: u32,
}

impl TryFrom<RawTelemetry> for Telemetry {
    type Error = ConfigError;

    fn try_from(raw: RawTelemetry) -> Result<Self, ConfigError> {
        let mut faults = Faults::new("telemetry");
        let is_url = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        if !raw.otlp_endpoint.is_empty() && !is_url(&raw.otlp_endpoint) {
            let right = "must begin with http:// or https://, such as \"http://collector:4317\"";
            faults.add("otlp_endpoint", right);
        }
        let mut signals = Vec::new();
        for (index, name) in raw.otlp_signals.iter().enumerate() {
            match name.as_str() {
                "metrics" => signals.push(Signal::Metrics),
                "traces" => signals.push(Signal::Traces),
                "logs" => signals.push(Signal::Logs),
                other => faults.add(
                    &format!("otlp_signals[{index}]"),
                    format!("{other:?} is not one of \"metrics\", \"traces\" and \"logs\""),
                ),
            }
        }
        let right = "must be from 0 to 1: 0.01 is one message in a hundred";
        let traced_share = faults.within("traced_share", Some(raw.traced_share), 0.0..=1.0, right);
        faults.finish(traced_share.map(|traced_share| Self {
            collector: collector(raw.otlp_endpoint),
            signals,
            traced_share,
            traced_for_clients: raw.traced_for_clients,
        }))
    }
}

impl Telemetry {
    /// The telemetry settings for `service`. `OTEL_SERVICE_NAME` overrides the name.
    pub fn settings(&self, service: &str) -> Settings {
        let named = environment("OTEL_SERVICE_NAME");
        Settings {
            service: named.unwrap_or_else(|| service.to_owned()),
            instance: process_name(),
            collector: self.collector.clone(),
            signals: self.signals.clone(),
            traced_share: self.traced_share,
            traced_for_clients: self.traced_for_clients,
        }
    }
}

/// Chooses the collector. The configuration overrides the environment.
fn collector(configured: String) -> Collector {
    let is_set = |name| environment(name).is_some();
    let disabled = environment("OTEL_SDK_DISABLED");
    if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Collector::None;
    }
    match configured.is_empty() {
        false => Collector::At(configured),
        true if is_set("OTEL_EXPORTER_OTLP_ENDPOINT") => Collector::FromEnvironment,
        true => Collector::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_value_is_named() {
        let raw = RawTelemetry {
            otlp_endpoint: "collector:4317".into(),
            otlp_signals: vec!["metrics".into(), "spans".into()],
            traced_share: 1.5,
            ..RawTelemetry::default()
        };
        let faults = Telemetry::try_from(raw).unwrap_err().to_string();
        for key in ["otlp_endpoint", "otlp_signals[1]", "traced_share"] {
            assert!(faults.contains(&format!("telemetry.{key}: ")), "{faults}");
        }
    }
}

//! Starts the log, and the support for tokio-console.
//!
//! Log lines have a constant message and structured fields. They go to standard error, as JSON for programs or as
//! text for people. Never logs the content of a message, a password or an API key.

use std::io::IsTerminal as _;

use anyhow::Context as _;
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_sdk::logs::SdkLoggerProvider;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::{EnvFilter, FilterFn, LevelFilter};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry};

use crate::log_escaping::{EscapedFields, EscapedJson};

/// Libraries that log passwords, API keys or mail below the level INFO, or might do so after an update.
const SENSITIVE_TARGETS: [&str; 10] = [
    "async_nats",
    "fast_socks5",
    "h2",
    "hyper",
    "hyper_util",
    "redis",
    "reqwest",
    "tokio_postgres",
    "tonic",
    "tower",
];

/// The DNS client logs the names of queries even in warnings, and the name of a blocklist can contain a paid key.
const SILENCED_TARGETS: [&str; 3] = ["hickory_net", "hickory_proto", "hickory_resolver"];

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// For a person at a terminal.
    Text,
    /// For the journal of systemd: text without the time, and with a priority that `journalctl -p` selects.
    Journal,
}

/// Begins each line with the priority of its level (sd-daemon(3)).
struct WithPriority<F>(F);

impl<S, N, F> FormatEvent<S, N> for WithPriority<F>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    N: for<'writer> FormatFields<'writer> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        line.write_str(match *event.metadata().level() {
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        })?;
        self.0.format_event(context, line, event)
    }
}

/// Checks that `filter` is a directive list. A single word must be a level: the library would treat
/// any other as a module name, and log nothing else.
pub fn check_filter(filter: &str) -> Result<(), String> {
    let alone = |directive: &&str| !directive.contains(['=', '[']) && !directive.is_empty();
    let mut words = filter.split(',').filter(alone);
    if let Some(word) = words.find(|word| word.parse::<LevelFilter>().is_err()) {
        return Err(format!(
            "{word:?} is not a log level; write off, error, warn, info, debug or trace, or a module with its level such as \
             \"delivery=debug\""
        ));
    }
    EnvFilter::try_new(filter).map(drop).map_err(|error| format!("{filter:?}: {error}"))
}

/// Starts the log of this process; `filter` is a directive list such as "info,delivery=debug".
/// Every line also goes to `sender`.
pub(crate) fn start(
    format: LogFormat,
    filter: &str,
    sender: Option<&SdkLoggerProvider>,
) -> anyhow::Result<()> {
    let filter =
        EnvFilter::try_new(filter).with_context(|| format!("read log filter {filter:?}"))?;
    let mut lines = vec![lines(format, std::io::stderr)];
    lines.extend(sender.map(sent));
    let started = watched(lines.boxed(), filter).try_init();
    started.map_err(|error| anyhow::anyhow!(error).context("start the log"))
}

/// The layer that writes lines to `out`.
fn lines<S, W>(
    format: LogFormat,
    out: impl Fn() -> W + Send + Sync + 'static,
) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    W: std::io::Write + 'static,
{
    let mut lines = tracing_subscriber::fmt::layer();
    // On a terminal the library has colours, unless NO_COLOR is set.
    if !std::io::stderr().is_terminal() {
        lines = lines.with_ansi(false);
    }
    let lines = match format {
        LogFormat::Json => lines
            .with_writer(move || EscapedJson(out()))
            .json()
            .flatten_event(true)
            .with_current_span(true)
            .boxed(),
        LogFormat::Text => lines.with_writer(out).compact().fmt_fields(EscapedFields).boxed(),
        LogFormat::Journal => {
            let text =
                tracing_subscriber::fmt::format().compact().without_time().with_target(false);
            lines
                .with_writer(out)
                .fmt_fields(EscapedFields)
                .event_format(WithPriority(text))
                .boxed()
        }
    };
    lines.with_filter(FilterFn::new(is_safe_to_log)).boxed()
}

/// The layer that sends lines to a collector. It skips the exporter's own libraries, whose lines
/// would cause a loop.
fn sent<S>(sender: &SdkLoggerProvider) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let is_ours =
        |line: &Metadata<'_>| is_safe_to_log(line) && !SENSITIVE_TARGETS.contains(&library(line));
    OpenTelemetryTracingBridge::new(sender).with_filter(FilterFn::new(is_ours)).boxed()
}

/// Whether a line is certain to hold no secret, whatever `log.filter` allows.
fn is_safe_to_log(line: &Metadata<'_>) -> bool {
    let is_safe = *line.level() <= Level::INFO || !SENSITIVE_TARGETS.contains(&library(line));
    is_safe && !SILENCED_TARGETS.contains(&library(line))
}

fn library<'a>(line: &Metadata<'a>) -> &'a str {
    line.target().split("::").next().unwrap_or_default()
}

/// A subscriber for the lines that pass `filter`.
#[cfg(not(feature = "tokio-console"))]
fn watched(
    lines: Box<dyn Layer<tracing_subscriber::layer::Layered<EnvFilter, Registry>> + Send + Sync>,
    filter: EnvFilter,
) -> impl Subscriber {
    Registry::default().with(filter).with(lines)
}

/// A subscriber for the lines that pass `filter`, and for tokio-console, which is not filtered. The
/// console listens on loopback port 6669, or at `TOKIO_CONSOLE_BIND`.
#[cfg(feature = "tokio-console")]
fn watched(lines: Box<dyn Layer<Registry> + Send + Sync>, filter: EnvFilter) -> impl Subscriber {
    let tasks = console_subscriber::ConsoleLayer::builder().with_default_env().spawn();
    Registry::default().with(lines.with_filter(filter)).with(tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_would_log_nothing_by_mistake_is_refused() {
        for filter in ["info", "INFO,delivery=debug", "warn,hickory_server=off", ""] {
            assert_eq!(check_filter(filter), Ok(()), "{filter}");
        }
        for filter in ["warning", "info,delivery", "info,delivery=verbose"] {
            assert!(check_filter(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn no_field_controls_the_terminal_or_forges_a_line() {
        let hostile = "a\x1b[2J\r\nforged\u{9b}\u{202e}";
        for format in [LogFormat::Text, LogFormat::Journal, LogFormat::Json] {
            let (reader, writer) = std::io::pipe().unwrap();
            let log = Registry::default().with(lines(format, move || writer.try_clone().unwrap()));
            tracing::subscriber::with_default(log, || {
                let _span = tracing::info_span!("session", helo = %hostile).entered();
                tracing::warn!(reply = %hostile, by = hostile, "refused: {hostile}");
            });
            let mut line = String::new();
            std::io::BufRead::read_line(&mut std::io::BufReader::new(reader), &mut line).unwrap();
            assert!(line.matches("forged").count() >= 4, "{line:?}");
            for raw in ["\x1b[2J", "\r", "\u{9b}", "\u{202e}"] {
                assert!(!line.contains(raw), "{line:?}");
            }
        }
    }
}

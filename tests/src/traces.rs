//! An in-process trace collector. It shows the received spans as a tree.

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::SubmitRequest;
use api::v1::submit_request::Content;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::{
    MetricsService, MetricsServiceServer,
};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use parking_lot::Mutex;
use runtime::{Shutdown, Tasks};
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::codec::CompressionEncoding;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::{Cluster, PATIENCE, Setup, eventually, letter, letter_to};

/// The trace of the client that calls.
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
/// The server span of its call.
const CALL: &str = "postrider.v1.Submission/Submit";

/// The spans below the client's call, for a message that was greylisted once. The second attempt
/// may or may not reconnect, so that span is left out.
const GREYLISTED_ONCE: &str = "\
submit
  publish
    attempt
      queue
      wait to send
      connect
      smtp
    attempt
      queue
      wait to send
      smtp
";

/// A collector that keeps the spans it is sent, and forgets metrics; cheap to clone.
#[derive(Clone, Default)]
pub struct Collector {
    spans: Arc<Mutex<Vec<Span>>>,
    /// The delay of each response.
    pause: Duration,
}

impl Collector {
    /// Starts a collector, and returns it with its URL.
    pub async fn start() -> anyhow::Result<(Self, String)> {
        Self::start_slow(Duration::ZERO).await
    }

    /// Starts a collector that delays each response by `pause`.
    pub async fn start_slow(pause: Duration) -> anyhow::Result<(Self, String)> {
        let collector = Self { pause, ..Self::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.context("listen for spans")?;
        let url = format!("http://{}", listener.local_addr()?);
        let server = Server::builder()
            .add_service(
                TraceServiceServer::new(collector.clone())
                    .accept_compressed(CompressionEncoding::Gzip),
            )
            .add_service(
                MetricsServiceServer::new(collector.clone())
                    .accept_compressed(CompressionEncoding::Gzip),
            );
        let serving = server.serve_with_incoming(TcpListenerStream::new(listener));
        Tasks::new(Shutdown::default()).spawn("collector", serving);
        Ok((collector, url))
    }

    /// The spans received so far, by start time.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans = self.spans.lock().clone();
        spans.sort_by_key(|span| (span.start_time_unix_nano, Reverse(span.end_time_unix_nano)));
        spans
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        sleep(self.pause).await;
        let sent = request.into_inner().resource_spans.into_iter();
        let sent = sent.flat_map(|resource| resource.scope_spans);
        self.spans.lock().extend(sent.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for Collector {
    async fn export(
        &self,
        _request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        sleep(self.pause).await;
        Ok(Response::new(ExportMetricsServiceResponse::default()))
    }
}

/// Sends spans to `url`, only for messages that their clients trace.
pub fn traced(setup: Setup, url: &str) -> Setup {
    setup.configured(|config| {
        config.telemetry.otlp_endpoint = url.to_owned();
        config.telemetry.otlp_signals = vec!["traces".into()];
        config.telemetry.traced_share = 0.0;
    })
}

/// Submits `letter` in a traced call. Returns the message's id.
pub async fn submit_traced(cluster: &Cluster, letter: SubmitRequest) -> anyhow::Result<String> {
    let mut call = Request::new(letter);
    let traceparent = format!("00-{TRACE}-00f067aa0ba902b7-01");
    call.metadata_mut().insert("traceparent", traceparent.parse()?);
    let answer = cluster.api(0)?.submission().submit(call).await?;
    Ok(answer.into_inner().message_id)
}

/// Whether `span` belongs to another trace, and links to a span of the client's.
pub fn is_linked(span: &Span) -> bool {
    let mut links = span.links.iter();
    hex(&span.trace_id) != TRACE && links.any(|link| hex(&link.trace_id) == TRACE)
}

/// Sends a message that is greylisted once through a [`traced`] cluster. `collector` must get
/// exactly one trace, from the call to the last reply.
pub async fn greylisted_once(cluster: &Cluster, collector: &Collector) -> anyhow::Result<()> {
    // This message is not traced. It goes to another provider, so that the traced one needs its own
    // connection.
    let api = cluster.api(0)?;
    api.submit(letter("success@yahoo.example")).await?;
    // The recipient is only in To, as in most requests by HTTP.
    let mut request = letter_to(&[]);
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.to = vec!["greylist@gmail.example".into()];
    }
    submit_traced(cluster, request).await?;
    let spans = eventually("the last reply is traced", PATIENCE, async || {
        let spans = collector.spans();
        Ok(is_whole(&spans).then_some(spans))
    })
    .await?;
    for span in &spans {
        ensure!(hex(&span.trace_id) == TRACE, "of another trace: {span:?}");
    }
    let root = spans.iter().find(|span| span.name == CALL);
    let told = tree(&spans, &root.context("no call")?.span_id, 0);
    let told = without_second_connection(&told);
    ensure!(told == GREYLISTED_ONCE, "{told}instead of\n{GREYLISTED_ONCE}");
    let submit = spans.iter().find(|span| span.name == "submit").context("no submit")?;
    ensure!(attribute(submit, "postrider.recipients") == Some(&Value::IntValue(1)), "{submit:?}");
    let operations = spans.iter().filter_map(|span| attribute(span, "messaging.operation.type"));
    let count = |name: &str| {
        operations.clone().filter(|value| **value == Value::StringValue(name.into())).count()
    };
    ensure!((count("send"), count("process")) == (1, 2), "{spans:?}");
    let mut attempts = spans.iter().filter(|span| span.name == "attempt");
    let first = attempts.next();
    let second = attempts.next();
    let (first, second) = first.zip(second).context("two attempts")?;
    ensure!(
        first.end_time_unix_nano <= second.start_time_unix_nano && has_failed(first),
        "{first:?} {second:?}"
    );
    let replies = spans.iter().filter(|span| span.name == "smtp").map(has_failed);
    ensure!(replies.eq([true, false]), "only the refused transaction is an error: {spans:?}");
    Ok(())
}

/// Whether the spans of the call and of the accepting SMTP transaction have arrived.
fn is_whole(spans: &[Span]) -> bool {
    let mut attempts = spans.iter().filter(|span| span.name == "attempt");
    let delivered = attempts.find(|attempt| !has_failed(attempt));
    let is_said = |attempt: &Span| {
        let mut parts = spans.iter();
        parts.any(|part| part.name == "smtp" && part.parent_span_id == attempt.span_id)
    };
    delivered.is_some_and(is_said) && spans.iter().any(|span| span.name == CALL)
}

fn attribute<'a>(span: &'a Span, key: &str) -> Option<&'a Value> {
    span.attributes.iter().find(|it| it.key == key)?.value.as_ref()?.value.as_ref()
}

fn has_failed(span: &Span) -> bool {
    let status = span.status.as_ref();
    status.is_some_and(|status| status.code() == StatusCode::Error)
}

/// The spans below `parent`, in order.
fn tree(spans: &[Span], parent: &[u8], depth: usize) -> String {
    let within = spans.iter().filter(|span| span.parent_span_id == parent);
    let line = |span: &Span| {
        let within = tree(spans, &span.span_id, depth + 1);
        format!("{}{}\n{within}", "  ".repeat(depth), span.name)
    };
    within.map(line).collect()
}

fn without_second_connection(tree: &str) -> String {
    let connection = "      connect\n";
    match tree.match_indices(connection).nth(1) {
        Some((at, _)) => [&tree[..at], &tree[at + connection.len()..]].concat(),
        None => tree.to_owned(),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

//! Serves tracked links and the tracking pixel (ADR 59).
//!
//! Invariants: a response never waits for another server; the [`recorder`] works afterwards. Only a link with a valid
//! MAC redirects, and not on the tracking host of another tenant.

mod recorder;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_TYPE, HOST, LOCATION, REFERRER_POLICY, USER_AGENT,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use model::DirectoryRecord;
use records::Directory;
use runtime::{Ports, Tasks, serve_http};
use telemetry::{Counter, Metrics};
use tracking::{BaseUrl, CHECK_ANSWER, CHECK_PATH, LINK_ROUTE, Link, LinkKeys, Mail};

pub(crate) use self::recorder::Recorder;
use self::recorder::Request;
use crate::config::Config;
use crate::metrics::TRACKING_REQUESTS;
use crate::service::{MAX_WEB_CONNECTIONS, bind_web};
use crate::tenants::Tenants;

/// How long a starting process waits for the queue before it serves links without it.
const QUEUE_PATIENCE: Duration = Duration::from_secs(5);
const MAX_USER_AGENT_BYTES: usize = 256;
/// A transparent GIF of one pixel.
const PIXEL: &[u8] = b"GIF89a\x01\0\x01\0\x80\0\0\0\0\0\xff\xff\xff!\xf9\x04\x01\0\0\0\0,\0\0\0\0\x01\0\x01\0\0\x02\x02D\x01\0;";
const HEADERS: [(HeaderName, &str); 3] = [
    (CACHE_CONTROL, "no-store"),
    (REFERRER_POLICY, "no-referrer"),
    (HeaderName::from_static("x-robots-tag"), "noindex"),
];

/// The state that the handlers share.
struct LinkState {
    keys: LinkKeys,
    requests: Counter,
    /// `None` while the process has not reached the queue.
    connected: Option<ConnectedState>,
}

/// What the handlers have once the process has reached the queue.
pub(crate) struct ConnectedState {
    /// The installation's own address, which all tenants may use.
    pub(crate) base: BaseUrl,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) recorder: Arc<Recorder>,
}

impl ConnectedState {
    /// Whether the request is for a host that the tenant of `mail` may not use. The MAC does not cover the host, so a
    /// tenant could otherwise send people anywhere through another tenant's domain.
    fn is_foreign(&self, headers: &HeaderMap, mail: &Mail) -> bool {
        let host = host(headers);
        host != self.base.host() && self.tenants.is_others_tracking_host(&host, &mail.tenant)
    }
}

/// The routes of links and pixels. Without `connected`, every valid link redirects, and nothing is recorded.
pub(crate) fn router(
    keys: LinkKeys,
    metrics: &Metrics,
    connected: Option<ConnectedState>,
) -> Router {
    let requests = metrics.counter(&TRACKING_REQUESTS);
    for outcome in ["redirected", "pixel", "invalid", "disabled"] {
        requests.add(0, &[outcome]);
    }
    Router::new()
        .route(LINK_ROUTE, get(answer))
        .route(CHECK_PATH, get(async || (HEADERS, CHECK_ANSWER)))
        .with_state(Arc::new(LinkState { keys, requests, connected }))
}

/// Serves links while the process waits for the queue at its start, until this future is dropped or `tasks` shut down.
/// So a restart during an outage breaks no link. Fails if the port cannot be opened.
pub async fn redirect_without_queue(
    config: &Config,
    keys: LinkKeys,
    metrics: &Metrics,
    tasks: Tasks,
) -> anyhow::Result<()> {
    tokio::time::sleep(QUEUE_PATIENCE).await;
    let listener = bind_web(config, &Ports::default()).await?;
    tracing::warn!(
        "queue is unreachable: links redirect, even blocked ones, and clicks are not recorded"
    );
    let later = async || (StatusCode::SERVICE_UNAVAILABLE, "Please try again in a minute.\n");
    let router = router(keys, metrics, None).fallback(later);
    serve_http(listener, MAX_WEB_CONNECTIONS, tasks, router).await;
    Ok(())
}

async fn answer(
    State(site): State<Arc<LinkState>>,
    Path((token, link)): Path<(String, String)>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let connected = site.connected.as_ref();
    let link = Link::read(&link, &site.keys);
    let link = link.filter(|link| !connected.is_some_and(|it| it.is_foreign(&headers, &link.mail)));
    let Some(link) = link else {
        site.requests.add(1, &["invalid"]);
        let text = "This link is not valid. If you have copied it, check that it is complete.\n";
        return (StatusCode::NOT_FOUND, HEADERS, text).into_response();
    };
    if connected.is_some_and(|it| is_disabled(&link.mail, it.tenants.directory())) {
        site.requests.add(1, &["disabled"]);
        return (StatusCode::GONE, HEADERS, "This link has been disabled.\n").into_response();
    }
    let (outcome, response) = match &link.target {
        Some(target) => (
            "redirected",
            (StatusCode::FOUND, HEADERS, [(LOCATION, target.as_str())]).into_response(),
        ),
        None => ("pixel", (HEADERS, [(CONTENT_TYPE, "image/gif")], PIXEL).into_response()),
    };
    site.requests.add(1, &[outcome]);
    if let Some(ConnectedState { recorder, .. }) = connected {
        let request =
            Request { link, is_head: method == Method::HEAD, user_agent: user_agent(&headers) };
        recorder.start(&token, request);
    }
    response
}

/// Whether the tenant of `mail` has been removed or blocked, by the last known directory.
fn is_disabled(mail: &Mail, directory: &Directory<DirectoryRecord>) -> bool {
    directory.tenant(&mail.tenant, |tenant| api::tenant_settings(tenant).links_are_blocked)
        == Some(true)
        || directory.was_removed_since(&mail.tenant, mail.due_at)
}

/// The name in the Host field: in lower case, and without its port and a final dot.
fn host(headers: &HeaderMap) -> String {
    let value = headers.get(HOST).and_then(|value| value.to_str().ok());
    let name = value.and_then(|value| value.split(':').next());
    let name = name.unwrap_or_default().trim_end_matches('.');
    name.to_ascii_lowercase()
}

fn user_agent(headers: &HeaderMap) -> String {
    let value = headers.get(USER_AGENT).map(|value| value.as_bytes());
    let text = String::from_utf8_lossy(value.unwrap_or_default());
    text[..text.floor_char_boundary(MAX_USER_AGENT_BYTES)].replace(char::is_control, " ")
}

//! Logs in and out.

use std::net::SocketAddr;
use std::sync::Arc;

use api::v1::{LogInRequest, LogOutRequest, WhoAmIRequest};
use askama::Template;
use axum::extract::{Extension, Form, Path, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use runtime::client_behind;
use serde::Deserialize;
use tonic::{Code, Status};

use crate::client::Client;
use crate::session::Cookie;
use crate::view::{Url, sentence};
use crate::visit::App;

/// The longest URL that a login leads back to. A stranger chooses it, and the answer repeats it several times as long.
const MAX_NEXT_BYTES: usize = 2 << 10;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fields {
    key: String,
    /// The page that the browser has asked for.
    next: String,
}

#[derive(Template)]
#[template(path = "login.html")]
struct Login<'a> {
    next: &'a str,
    problem: &'a str,
}

pub(crate) async fn form(Query(fields): Query<Fields>) -> Response {
    show(StatusCode::OK, &fields.next, "")
}

pub(crate) async fn with_key(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<SocketAddr>,
    headers: HeaderMap,
    Form(fields): Form<Fields>,
) -> Response {
    log_in(&app, peer, &headers, &fields).await
}

pub(crate) async fn with_link(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<SocketAddr>,
    Path(token): Path<String>,
    headers: HeaderMap,
) -> Response {
    match app.sessions.accept(&token) {
        Some(key) => {
            let next = String::new();
            log_in(&app, peer, &headers, &Fields { key, next }).await
        }
        None if app.sessions.read(Cookie::Session, &headers).is_some() => {
            Redirect::to("/").into_response()
        }
        None => {
            let problem = "This link works only once. Log in with a key, or restart Postrider to get a new link.";
            show(StatusCode::FORBIDDEN, "", problem)
        }
    }
}

pub(crate) async fn log_out(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    match end_session(&app, peer, &headers).await {
        Err(status) if status.code() != Code::Unauthenticated => {
            tracing::debug!(%status, "session not ended");
            let problem = "This browser is logged out, but the API has not ended the session. If its cookie may have been copied, revoke the key.";
            let cookie = [(header::SET_COOKIE, Cookie::Session.removal())];
            (cookie, show(StatusCode::SERVICE_UNAVAILABLE, "", problem)).into_response()
        }
        Ok(()) | Err(_) => ask_for_key(""),
    }
}

/// Removes the cookie, and leads to the login page. After the login, the browser goes on to `next`.
pub(crate) fn ask_for_key(next: &str) -> Response {
    let login = Url::new("/login").with_some("next", if_short(next));
    let cookie = [(header::SET_COOKIE, Cookie::Session.removal())];
    (cookie, Redirect::to(login.as_ref())).into_response()
}

async fn log_in(app: &App, peer: SocketAddr, headers: &HeaderMap, fields: &Fields) -> Response {
    match begin_session(app, peer, headers, fields.key.trim()).await {
        Ok(cookie) => {
            let next = Redirect::to(Url::own(&fields.next).as_ref());
            ([(header::SET_COOKIE, cookie)], next).into_response()
        }
        Err(refused) if refused.code() == Code::Unauthenticated => {
            let problem = sentence(refused.message().trim_start_matches("authorization: "));
            show(StatusCode::FORBIDDEN, &fields.next, &problem)
        }
        Err(refused) if refused.code() == Code::ResourceExhausted => {
            let problem = sentence(refused.message());
            show(StatusCode::TOO_MANY_REQUESTS, &fields.next, &problem)
        }
        Err(status) => {
            tracing::debug!(%status, "key not checked");
            let problem = "The API does not answer. Check that the ingest service runs, and that console.api_url is right.";
            show(StatusCode::SERVICE_UNAVAILABLE, &fields.next, problem)
        }
    }
}

async fn begin_session(
    app: &App,
    peer: SocketAddr,
    headers: &HeaderMap,
    key: &str,
) -> Result<HeaderValue, Status> {
    let browser = client_behind(peer.ip(), headers, &app.trusted_proxies);
    let _permit = app.logins.admit(model::client_network(browser))?;
    let client = Client::new(&app.login_channel, key, browser)?;
    let caller = client.identity().log_in(LogInRequest {}).await?;
    let text = format!("{} {key}", caller.get_ref().session);
    app.sessions.write(Cookie::Session, &text, headers)
}

async fn end_session(app: &App, peer: SocketAddr, headers: &HeaderMap) -> Result<(), Status> {
    let Some((session, key)) = app.sessions.current(headers) else {
        return Ok(());
    };
    let browser = client_behind(peer.ip(), headers, &app.trusted_proxies);
    let mut identity = Client::new(&app.channel, &key, browser)?.identity();
    // Otherwise a copy of an ended session could use up the tenant's budget of audited calls.
    let asked = WhoAmIRequest { session: session.clone() };
    identity.who_am_i(asked).await?;
    identity.log_out(LogOutRequest { session }).await.map(drop)
}

fn show(status: StatusCode, next: &str, problem: &str) -> Response {
    let page = Login { next: if_short(next), problem }.to_string();
    (status, axum::response::Html(page)).into_response()
}

fn if_short(next: &str) -> &str {
    if next.len() <= MAX_NEXT_BYTES { next } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_url_is_not_repeated() {
        let location = |next: &str| ask_for_key(next).headers()[header::LOCATION].len();
        assert!(location("/messages") > "/login".len());
        assert_eq!(location(&"/".repeat(MAX_NEXT_BYTES + 1)), "/login".len());
    }
}

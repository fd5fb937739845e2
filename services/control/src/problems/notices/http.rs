//! Calls the URLs in the configuration. The operator has chosen them, so they may be in a private network.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use api::internal::Notice;
use model::Problem;
use records::problems::kinds::NOTICE_URL_FAILS;
use records::problems::words::sentence;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use url::Url;

use super::text;

const TIMEOUT: Duration = Duration::from_secs(10);
const POSTING: &str = "post to notices.slack_url";

/// A URL that is a credential: anybody who knows it can write to the service. Logs and errors never show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl(Url);

impl FromStr for SecretUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        url.map(Self).ok_or("is not a URL that begins with https:// or http://")
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SecretUrl(..)")
    }
}

impl SecretUrl {
    /// The URL, for a configuration file.
    pub fn expose(&self) -> &str {
        self.0.as_str()
    }

    /// Calls are minutes apart, so each has its own client.
    fn request(&self, method: Method) -> anyhow::Result<RequestBuilder> {
        let tls =
            rustls::ClientConfig::builder().with_root_certificates(runtime::root_certificates());
        // A redirect turns a POST into a GET without the notice. Slack redirects an invalid URL to a page that returns 200.
        let redirects = if method == Method::GET { Policy::default() } else { Policy::none() };
        let client = Client::builder()
            .tls_backend_preconfigured(tls.with_no_client_auth())
            .redirect(redirects)
            .timeout(TIMEOUT)
            .user_agent(concat!("Postrider/", env!("CARGO_PKG_VERSION")))
            .build()?;
        Ok(client.request(method, self.0.clone()))
    }
}

/// The final result of posting a notice.
pub(super) enum PostResult {
    Accepted,
    Refused(StatusCode),
}

/// The problem that the URL in the setting `key` has a `fault`.
pub(super) fn problem(key: &str, fault: &str) -> Problem {
    NOTICE_URL_FAILS.about(key, sentence(&format!("The call of notices.{key} has failed: {fault}")))
}

/// Fails unless `url` answers a GET with success.
pub(super) async fn get(url: &SecretUrl) -> anyhow::Result<()> {
    let answer = url.request(Method::GET)?.send().await;
    answer.and_then(reqwest::Response::error_for_status).map_err(reqwest::Error::without_url)?;
    Ok(())
}

/// Posts `notice` in Slack's format, if there is a `url`. Drops it if the server will never take it.
pub(super) async fn post(url: Option<&SecretUrl>, notice: &Notice) -> anyhow::Result<PostResult> {
    let Some(url) = url else {
        return Ok(PostResult::Accepted);
    };
    match post_text(url, &text::slack(notice)).await.context(POSTING)? {
        status if status.is_success() => tracing::info!("notice posted"),
        status if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS => {
            tracing::error!(%status, "notice refused, dropping it; check notices.slack_url");
            return Ok(PostResult::Refused(status));
        }
        status => return Err(anyhow!("it answers {status}").context(POSTING)),
    }
    Ok(PostResult::Accepted)
}

/// Posts `text` in Slack's format, and returns the status of the response.
pub(super) async fn post_text(url: &SecretUrl, text: &str) -> anyhow::Result<StatusCode> {
    let body = serde_json::json!({ "text": text }).to_string();
    let request = url.request(Method::POST)?.header(CONTENT_TYPE, "application/json").body(body);
    Ok(request.send().await.map_err(reqwest::Error::without_url)?.status())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_post_follows_no_redirect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let url: SecretUrl = format!("http://{address}/hook").parse().unwrap();
        let server = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            drop(listener);
            // The request ends with its JSON body.
            while stream.read_u8().await.unwrap() != b'}' {}
            let response = "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n";
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let (status, ()) = tokio::join!(post_text(&url, "Test"), server);
        assert_eq!(status.unwrap(), StatusCode::FOUND);
    }
}

//! Checks the settings of a webhook. Errors never quote a URL, a secret or the value of a header field.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use access::refusal::Refusal;
use access::refusal::violations::{Violations, quoted};
use api::v1::{EventKind, Webhook, WebhookFormat, WebhookSettings};
use axum::http::{HeaderName, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dialects::event::has_kind;
use percent_encoding::percent_decode_str;
use routing::Dialable;
use url::{Host, Url};

const MAX_URL_BYTES: usize = 2048;
const MAX_BATCH_SIZE: u32 = 500;
const MAX_HEADERS: usize = 10;
/// The maximum bytes of one header field, name and value.
const MAX_HEADER_BYTES: usize = 2048;
/// The beginnings of names of header fields that Postrider sets.
const OWN_PREFIXES: [&str; 5] = ["content-", "webhook-", "svix-", "x-amz-sns-", "x-twilio-email-"];
/// The other header fields that it sets.
const OWN_HEADERS: [&str; 8] =
    ["connection", "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];
const LISTMONK_KINDS: [EventKind; 4] =
    [EventKind::Bounced, EventKind::Expired, EventKind::Complained, EventKind::Suppressed];
const SECRET_PREFIX: &str = "whsec_";

/// Valid settings.
pub(super) struct CheckedSettings<'a> {
    given: &'a WebhookSettings,
    /// Without user and password.
    url: Url,
    /// By their names in lower case. Includes the URL's user and password.
    headers: HashMap<String, String>,
    /// The caller's own signing key.
    pub(super) key: Option<Bytes>,
}

impl<'a> CheckedSettings<'a> {
    /// The error names every invalid field.
    pub(super) fn of(given: &'a WebhookSettings, dialable: &Dialable) -> Result<Self, Refusal> {
        let mut violations = Violations::default();
        let mut url = violations.check("settings.url", url(&given.url, dialable));
        let mut headers = headers(&given.headers, &mut violations);
        if let Some(basic) = url.as_mut().and_then(take_credentials)
            && headers.insert("authorization".to_owned(), basic).is_some()
        {
            violations.add(
                "settings.headers",
                "has Authorization, and the URL has a user; keep one of them",
            );
        }
        check_events(given, &mut violations);
        let key = (!given.secret.is_empty()).then(|| parse_secret(&given.secret));
        let key = violations.check("settings.secret", key.transpose()).flatten();
        violations.finish(url.map(|url| Self { given, url, headers, key }))
    }

    /// Copies the settings into `webhook`, except for the header fields, which it returns.
    pub(super) fn apply(self, webhook: &mut Webhook) -> HashMap<String, String> {
        webhook.url = self.url.into();
        webhook.kinds.clone_from(&self.given.kinds);
        webhook.kinds.sort_unstable();
        webhook.kinds.dedup();
        webhook.format = self.given.format.max(WebhookFormat::Standard.into());
        webhook.batch_size = self.given.batch_size.max(1);
        webhook.header_names = self.headers.keys().cloned().collect();
        webhook.header_names.sort();
        webhook.settings_sha256 = api::webhook_digest(&webhook.id, self.given);
        self.headers
    }
}

/// A random signing key.
pub(super) fn new_key() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 32]>())
}

fn parse_secret(secret: &str) -> Result<Bytes, &'static str> {
    let key = secret.strip_prefix(SECRET_PREFIX).and_then(|text| STANDARD.decode(text).ok());
    let key = key.filter(|key| (24..=64).contains(&key.len())).map(Bytes::from);
    key.ok_or("must be whsec_ and 24 to 64 bytes in base64; create one with: echo whsec_$(openssl rand -base64 32)")
}

/// Rejects private addresses early. Names can point anywhere, so the events service checks each connection too.
fn url(text: &str, dialable: &Dialable) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("must be an http or https URL, such as https://shop.example/hooks/mail")?;
    if url.as_str().len() > MAX_URL_BYTES {
        return Err(format!("is longer than {MAX_URL_BYTES} bytes; shorten it"));
    }
    let address = match url.host() {
        Some(Host::Ipv4(address)) => IpAddr::V4(address),
        Some(Host::Ipv6(address)) => IpAddr::V6(address),
        Some(Host::Domain("localhost")) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        Some(Host::Domain(_)) | None => return Ok(url),
    };
    let remedy =
        "use a public address, or ask the operator to allow it in events.webhooks.allowed_networks";
    dialable.check(address).map(|()| url).map_err(|refused| format!("{refused}; {remedy}"))
}

/// Removes user and password from `url`, and returns them as the value of Authorization (RFC 7617).
fn take_credentials(url: &mut Url) -> Option<String> {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    url.set_username("").and_then(|()| url.set_password(None)).ok()?;
    let decoded: Vec<u8> = percent_decode_str(&pair).collect();
    (pair != ":").then(|| format!("Basic {}", STANDARD.encode(decoded)))
}

fn headers(
    given: &HashMap<String, String>,
    violations: &mut Violations,
) -> HashMap<String, String> {
    if given.len() > MAX_HEADERS {
        violations
            .add("settings.headers", format!("has more than {MAX_HEADERS} fields; remove some"));
    }
    let mut headers = HashMap::new();
    for (name, value) in given {
        let lower = name.to_ascii_lowercase();
        let problem = if HeaderName::try_from(name).is_err()
            || HeaderValue::try_from(value).is_err()
        {
            "is not a valid header field; use a name such as X-Token, and a value without control characters"
        } else if OWN_HEADERS.contains(&lower.as_str())
            || OWN_PREFIXES.iter().any(|prefix| lower.starts_with(prefix))
        {
            "is set by Postrider; remove it"
        } else if name.len() + value.len() > MAX_HEADER_BYTES {
            "is longer than 2048 bytes; shorten it"
        } else if headers.insert(lower, value.clone()).is_some() {
            "is there twice; keep one"
        } else {
            continue;
        };
        violations.add("settings.headers", format!("{} {problem}", quoted(name)));
    }
    headers
}

/// Checks the kinds, the format and the batch size.
fn check_events(given: &WebhookSettings, violations: &mut Violations) {
    use WebhookFormat::{Listmonk, Mailgun, Resend, Sendgrid, Ses};
    let format = given.format();
    if WebhookFormat::try_from(given.format).is_err() {
        violations.add(
            "settings.format",
            "is not a format; use standard, ndjson, listmonk, resend, mailgun, sendgrid or ses",
        );
    }
    if matches!(format, Listmonk | Resend | Mailgun | Ses) && given.batch_size > 1 {
        violations
            .add("settings.batch_size", "this format has one event in each request; leave it out");
    } else if given.batch_size > MAX_BATCH_SIZE {
        violations.add("settings.batch_size", format!("is too large; give 1 to {MAX_BATCH_SIZE}"));
    }
    for (index, number) in given.kinds.iter().enumerate() {
        let problem = match EventKind::try_from(*number).unwrap_or_default() {
            EventKind::Unspecified => "is not a kind of event; remove it",
            EventKind::WarmUpChanged => "belongs to no tenant, so no webhook gets it; remove it",
            kind if format == Listmonk && !LISTMONK_KINDS.contains(&kind) => {
                "listmonk takes only bounced, expired, complained and suppressed; remove it"
            }
            kind if matches!(format, Resend | Mailgun | Sendgrid | Ses)
                && !has_kind(format, kind) =>
            {
                "has no name in this format; remove it, and get it by a webhook in the format standard"
            }
            _ => continue,
        };
        violations.add(format!("settings.kinds[{index}]"), problem);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str) -> WebhookSettings {
        WebhookSettings { url: url.into(), ..WebhookSettings::default() }
    }

    #[test]
    fn a_password_in_the_url_becomes_a_header_field() {
        let given = settings("https://api:p%40ss@lists.example/webhooks/bounce");
        let mut webhook = Webhook::default();
        let headers =
            CheckedSettings::of(&given, &Dialable::default()).unwrap().apply(&mut webhook);
        assert_eq!(webhook.url, "https://lists.example/webhooks/bounce");
        assert_eq!(headers["authorization"], "Basic YXBpOnBAc3M=");
    }

    #[test]
    fn invalid_settings_are_named_without_their_secrets() {
        let valid = || settings("https://shop.example/");
        let header = |name: &str, value: &str| WebhookSettings {
            headers: [(name.into(), value.into())].into(),
            ..valid()
        };
        let listmonk = || WebhookSettings { format: WebhookFormat::Listmonk.into(), ..valid() };
        let resend = || WebhookSettings { format: WebhookFormat::Resend.into(), ..valid() };
        for (given, named) in [
            (WebhookSettings { batch_size: 2, ..resend() }, "settings.batch_size"),
            (
                WebhookSettings { kinds: vec![EventKind::GuardPaused.into()], ..resend() },
                "settings.kinds[0]",
            ),
            (settings("ftp://u:hunter2@shop.example"), "settings.url: must be"),
            (header("X-Token", "hunter2\r\nHost: x"), "not a valid header field"),
            (header("Webhook-Id", "hunter2"), "is set by Postrider"),
            (WebhookSettings { secret: "hunter2".into(), ..valid() }, "settings.secret"),
            (WebhookSettings { batch_size: 501, ..valid() }, "settings.batch_size"),
            (WebhookSettings { batch_size: 2, ..listmonk() }, "settings.batch_size"),
            (
                WebhookSettings { kinds: vec![EventKind::Delivered.into()], ..listmonk() },
                "settings.kinds[0]",
            ),
        ] {
            let refused = CheckedSettings::of(&given, &Dialable::default()).err().unwrap();
            let text = tonic::Status::from(refused).message().to_owned();
            assert!(text.contains(named) && !text.contains("hunter2"), "{text}");
        }
    }
}

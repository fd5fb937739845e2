//! A cluster that tracks, and a reader who opens its mail.

use std::net::SocketAddr;

use anyhow::Context as _;
use api::v1::SubmitRequest;
use api::v1::submit_request::Content;
use mail_parser::MessageParser;
use postrider::local::free_port;
use reqwest::header::{LOCATION, USER_AGENT};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Response};
use tempfile::TempDir;
use tests::{PATIENCE, Setup, eventually, letter_to};

pub(crate) const BROWSER: &str =
    "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";
pub(crate) const TARGET: &str = "https://shop.example/sale?id=7&copy=2#top";
/// Three links that are tracked, and two that are not.
pub(crate) const HTML: &str = r#"<body><a href="https://shop.example/sale?id=7&amp;copy=2#top">Sale</a>
    <a href="https://shop.example/b">B</a> <a href="https://shop.example/c">C</a>
    <a href="https://app.example/open">App</a> <a href="https://shop.example/bye">Unsubscribe</a></body>"#;

/// A message with [`HTML`].
pub(crate) fn newsletter(subject: &str, recipients: &[&str]) -> SubmitRequest {
    let mut request = letter_to(recipients);
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.subject = subject.into();
        parts.html = HTML.into();
    }
    request
}

/// Reads the mail that the simulator has received, and follows its links.
pub(crate) struct Reader {
    inbox: TempDir,
    /// Where feedback answers links.
    pub(crate) web: SocketAddr,
    client: Client,
}

/// The URLs in a delivered message.
#[derive(Debug)]
pub(crate) struct Urls {
    pub(crate) links: Vec<String>,
    pub(crate) pixels: Vec<String>,
}

impl Reader {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let web = free_port()?;
        let client = Client::builder().no_proxy().tls_certs_only([]).redirect(Policy::none());
        Ok(Self {
            inbox: tempfile::tempdir()?,
            web,
            client: client
                .resolve("links.acme.example", web)
                .resolve("links.acme.example.", web)
                .timeout(PATIENCE)
                .build()?,
        })
    }

    /// An administered cluster whose links and mail reach this reader.
    pub(crate) fn setup(&self) -> Setup {
        let setup = Setup::new(crate::PROGRAM).administered().configured(|config| {
            config.feedback.tracking_url = format!("http://localhost:{}", self.web.port());
            config.feedback.unsubscribe_listen = self.web.to_string();
            config.mailsim.record = Some(self.inbox.path().to_owned());
        });
        // Feedback may be slow to start on a busy machine.
        setup.allowing(
            "queue is unreachable: links redirect, even blocked ones, and clicks are not recorded",
        )
    }

    /// The messages that have arrived so far.
    pub(crate) fn received(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut messages = Vec::new();
        for file in std::fs::read_dir(self.inbox.path())? {
            let file = file?.path();
            if file.extension().is_some_and(|extension| extension == "eml") {
                messages.push(std::fs::read(file)?);
            }
        }
        Ok(messages)
    }

    /// Waits for the message with this subject and recipient.
    pub(crate) async fn open(&self, subject: &str, recipient: &str) -> anyhow::Result<Urls> {
        let html = eventually(&format!("{subject} reaches {recipient}"), PATIENCE, async || {
            for bytes in self.received()? {
                // A file is empty until the simulator has written it.
                let Some(mail) = MessageParser::default().parse(&bytes) else {
                    continue;
                };
                let to = mail.to().and_then(|to| to.first()?.address());
                let html = mail.body_html(0).filter(|html| html.contains("</body>"));
                if mail.subject() == Some(subject) && to == Some(recipient) && html.is_some() {
                    return Ok(html.map(String::from));
                }
            }
            Ok(None)
        })
        .await?;
        let values = |name: &str| {
            let values = html.split(name).skip(1);
            values.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
        };
        Ok(Urls { links: values("href=\""), pixels: values("src=\"") })
    }

    pub(crate) async fn ask(
        &self,
        method: Method,
        url: &str,
        user_agent: &str,
    ) -> anyhow::Result<Response> {
        let request = self.client.request(method, url).header(USER_AGENT, user_agent);
        request.send().await.with_context(|| format!("ask {url}"))
    }

    /// Gets `url` as a browser. Returns the status, and the target after it: "302 https://...".
    pub(crate) async fn follow(&self, url: &str) -> anyhow::Result<String> {
        let answer = self.ask(Method::GET, url, BROWSER).await?;
        let status = answer.status().as_u16();
        Ok(match answer.headers().get(LOCATION) {
            Some(target) => format!("{status} {}", target.to_str()?),
            None => status.to_string(),
        })
    }

    /// Follows `url` until the answer is `expected`.
    pub(crate) async fn gets(&self, url: &str, expected: &str) -> anyhow::Result<()> {
        eventually(&format!("{url} answers {expected}"), PATIENCE, async || {
            let answer = self.follow(url).await;
            Ok(answer.is_ok_and(|answer| answer == expected).then_some(()))
        })
        .await
    }
}

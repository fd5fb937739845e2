//! Sends a receipt for each line "ORDER RECIPIENT" of the standard input. See sdk/grpc/README.md.
//!
//! `make build` builds it, and must select an example: see `SHARED_BUILD` in the Makefile.

#![allow(clippy::disallowed_methods, reason = "a client reads its own environment")]

use std::env;
use std::time::Duration;

use anyhow::Context as _;
use api::v1::submission_client::SubmissionClient;
use api::v1::submit_request::Content;
use api::v1::{MessageParts, SubmitRequest, SubmitResponse};
use tokio::time::{Instant, sleep};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Uri};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

const DEADLINE: Duration = Duration::from_secs(60);
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Postrider remembers an idempotency key for 24 hours.
const RETRY_FOR: Duration = Duration::from_secs(3600);
/// tonic reports a timeout as `Cancelled`, and some lost connections as `Unknown`.
const TEMPORARY: [Code; 5] =
    [Code::Unavailable, Code::DeadlineExceeded, Code::Internal, Code::Cancelled, Code::Unknown];
/// The codes of a recipient that a retry does not change: malformed, suppressed.
const FINAL: [Code; 2] = [Code::InvalidArgument, Code::FailedPrecondition];

struct Client {
    server: Uri,
    authorization: AsciiMetadataValue,
    channel: Channel,
}

/// Balances calls over all addresses of `server`. tonic does not look them up by itself.
async fn connect(server: &Uri) -> anyhow::Result<Channel> {
    let scheme = server.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"));
    let scheme = scheme.context("POSTRIDER_SERVER needs http:// or https://")?;
    let host = server.host().context("POSTRIDER_SERVER needs a host")?;
    let tls = ClientTlsConfig::new().domain_name(host);
    let tls = match env::var_os("POSTRIDER_CA_FILE") {
        Some(file) => tls.ca_certificate(Certificate::from_pem(std::fs::read(file)?)),
        None => tls.with_enabled_roots(),
    };
    let mut endpoints = Vec::new();
    for address in tokio::net::lookup_host((host, server.port_u16().unwrap_or(443))).await? {
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .origin(server.clone())
            .connect_timeout(KEEPALIVE)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE);
        endpoints.push(if scheme == "http" {
            endpoint
        } else {
            endpoint.tls_config(tls.clone())?
        });
    }
    Ok(Channel::balance_list(endpoints.into_iter()))
}

impl Client {
    /// Retries until the result is final. The message must have an idempotency key.
    async fn submit(&mut self, message: SubmitRequest) -> Result<SubmitResponse, Status> {
        let end = Instant::now() + RETRY_FOR;
        let mut backoff = Duration::from_millis(250);
        loop {
            let mut request = Request::new(message.clone());
            request.set_timeout(DEADLINE);
            request.metadata_mut().insert("authorization", self.authorization.clone());
            let result = SubmissionClient::new(self.channel.clone()).submit(request).await;
            let result = result.map(tonic::Response::into_inner);
            let pause = retry_delay(&result).map(|delay| delay.max(backoff));
            let Some(pause) = pause.filter(|pause| Instant::now() + *pause < end) else {
                return result;
            };
            let cause = match &result {
                Ok(_) => "a recipient has a temporary error".to_owned(),
                Err(status) => describe(status),
            };
            eprintln!("retrying {}: {cause}", message.idempotency_key);
            sleep(pause.mul_f64(rand::random_range(1.0..1.5))).await;
            backoff = (2 * backoff).min(Duration::from_secs(30));
            // The addresses may have changed.
            if result.is_err_and(|status| TEMPORARY.contains(&status.code()))
                && let Ok(channel) = connect(&self.server).await
            {
                self.channel = channel;
            }
        }
    }
}

/// The minimum delay before a retry. `None`: the result is final.
fn retry_delay(result: &Result<SubmitResponse, Status>) -> Option<Duration> {
    match result {
        Ok(response) => {
            let errors = response.recipients.iter().filter_map(|one| one.error.as_ref());
            errors
                .filter(|error| !FINAL.contains(&error.code.into()))
                .map(|error| error.retry_after.and_then(|delay| Duration::try_from(delay).ok()))
                .map(Option::unwrap_or_default)
                .max()
        }
        Err(status) => {
            let delay = status.get_details_retry_info().and_then(|info| info.retry_delay);
            delay.or(TEMPORARY.contains(&status.code()).then_some(Duration::ZERO))
        }
    }
}

fn describe(status: &Status) -> String {
    let info = status.get_details_error_info();
    let reason = info.map_or_else(|| format!("{:?}", status.code()), |info| info.reason);
    let violations =
        status.get_details_bad_request().into_iter().flat_map(|it| it.field_violations);
    let fields: Vec<String> = violations.map(|violation| violation.field).collect();
    format!("{reason} {fields:?}: {}", status.message())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let server = env::var("POSTRIDER_SERVER").unwrap_or("http://127.0.0.1:50051".into()).parse()?;
    let key = env::var("POSTRIDER_API_KEY").context("set POSTRIDER_API_KEY")?;
    let channel = connect(&server).await?;
    let mut client = Client { server, authorization: format!("Bearer {key}").parse()?, channel };

    for line in std::io::stdin().lines() {
        let line = line?;
        let (order, recipient) = line.split_once(' ').context("write ORDER RECIPIENT")?;
        let message = SubmitRequest {
            idempotency_key: format!("receipt/{order}"),
            recipients: vec![recipient.into()],
            content: Some(Content::Parts(MessageParts {
                from: "Shop <orders@shop.example>".into(),
                subject: "Your receipt".into(),
                text: "Thank you for your order.".into(),
                ..MessageParts::default()
            })),
            ..SubmitRequest::default()
        };
        match client.submit(message).await {
            Err(status) => println!("{order} failed: {}", describe(&status)),
            Ok(response) => match &response.recipients[0].error {
                Some(error) => println!("{order} refused: {}", error.reason),
                None if response.replayed => println!("{order} replayed {}", response.message_id),
                None => println!("{order} accepted {}", response.message_id),
            },
        }
    }
    Ok(())
}

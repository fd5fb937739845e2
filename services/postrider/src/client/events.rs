//! `postrider events`: shows events as they happen.

use std::io::{ErrorKind, Write as _};
use std::process::ExitCode;

use anyhow::Context as _;
use api::json::to_json;
use api::v1::watch_request::Start;
use api::v1::{EventKind, WatchRequest, WatchResponse};
use clap::Args;
use jiff::tz::TimeZone;
use model::escape_line;

use super::api_client::{ApiClient, report};
use super::args::time::time_or_age;
use super::args::{Output, ServerArgs};
use crate::print::event::event_line;

/// Flags of `events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Only events of this message or job.
    #[arg(long)]
    id: Option<String>,

    /// Only events of this kind: accepted, deferred, delivered, bounced, expired, quarantined, cancelled, suppressed,
    /// complained, unsubscribed, domain_verified, domain_degraded or webhook_disabled. Repeat it for more kinds.
    /// With the admin key: warm_up_changed.
    #[arg(long, value_name = "KIND", value_parser = kind)]
    kind: Vec<EventKind>,

    /// Start at this time, or this long ago, instead of now: 2026-01-31T12:00:00Z, 10m.
    #[arg(long, value_name = "TIME", value_parser = time_or_age, conflicts_with = "after")]
    since: Option<jiff::Timestamp>,

    /// Start after this cursor, which JSON output shows.
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Parses the name of a kind of event.
pub(super) fn kind(text: &str) -> Result<EventKind, String> {
    let known = EventKind::from_str_name(&format!("EVENT_KIND_{}", text.to_ascii_uppercase()));
    known.ok_or_else(|| {
        "use accepted, deferred, delivered, bounced, expired, quarantined, cancelled, suppressed, complained, unsubscribed, domain_verified, \
         domain_degraded, webhook_disabled or warm_up_changed".to_owned()
    })
}

/// Prints events until it is interrupted or the server ends the call.
pub async fn run(args: &EventsArgs) -> anyhow::Result<ExitCode> {
    let start = match (&args.after, args.since) {
        (Some(cursor), _) => Some(Start::AfterCursor(cursor.clone())),
        (None, Some(time)) => Some(Start::Since(api::timestamp_to_wire(time))),
        (None, None) => None,
    };
    let request = WatchRequest {
        id: args.id.clone().unwrap_or_default(),
        kinds: args.kind.iter().map(|kind| (*kind).into()).collect(),
        start,
        until_now: false,
    };
    let client = ApiClient::new(&args.server)?;
    let watched = client.messages().watch(request).await;
    let mut events = match watched {
        Ok(response) => response.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    let zone = TimeZone::system();
    loop {
        match events.message().await {
            Ok(Some(response)) => match print(&response, args.output, &zone) {
                // The reader has closed the pipe.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    return Ok(ExitCode::SUCCESS);
                }
                printed => printed.context("print an event")?,
            },
            Ok(None) => return Ok(ExitCode::SUCCESS),
            Err(status) => return Ok(report(&args.server.server, &status)),
        }
    }
}

fn print(response: &WatchResponse, output: Output, zone: &TimeZone) -> std::io::Result<()> {
    let Some(event) = &response.event else {
        return Ok(());
    };
    let line = match output {
        Output::Text => {
            let about = match (event.kind(), &event.hop) {
                (EventKind::WarmUpChanged, Some(hop)) => {
                    format!("{} at {}", hop.source, hop.provider)
                }
                // Only one of them is set.
                _ => format!("{}{}{}", event.recipient, event.domain, event.webhook),
            };
            format!("{about:<40} {}", event_line(event, zone))
        }
        Output::Json => {
            let mut value = to_json(event).map_err(std::io::Error::other)?;
            value["cursor"] = response.cursor.clone().into();
            value.to_string()
        }
    };
    writeln!(std::io::stdout(), "{}", escape_line(&line))
}

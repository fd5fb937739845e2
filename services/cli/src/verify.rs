//! `postrider verify`: compares accepted messages with their outcomes, for any number of messages.

pub mod reconcile;
mod sorted;

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use api::v1::WatchRequest;
use api::v1::watch_request::Start;
use clap::Args;
use model::{Clock as _, SystemClock, parse_nonzero_duration};

use self::reconcile::{Findings, Reconciler, Reconciliation};
use crate::client::{ApiClient, Output, ServerArgs, refuse_flags, report, time_or_age};
use crate::print::print;

/// The maximum delay before an event is recorded.
const MAX_EVENT_LAG: Duration = Duration::from_secs(2);

/// Flags of `verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Read events from this time on, given as a time or an age: 2026-01-31T12:00:00Z, 1h.
    /// `nats.event_age` and `nats.event_bytes` limit how long events are kept.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    since: jiff::Timestamp,

    /// The receiver's ledger, as the simulator writes it. It must be complete from `--since` on, and contain only
    /// this tenant's mail, without mail that had its own Message-ID.
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,

    /// Report a job as a fault if it was due this long ago and has no outcome: 1h. Without this option, such jobs are
    /// only listed as waiting.
    #[arg(long, value_name = "DURATION", value_parser = parse_nonzero_duration)]
    overdue: Option<Duration>,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Prints the totals and the first faults. Exit codes: 0 if all records match, 1 if not, 2 for
/// invalid flags.
pub async fn run(args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    if let Some(ledger) = &args.ledger
        && let Err(error) = File::open(ledger)
    {
        let problem = format!("open the ledger {}", ledger.display());
        return Ok(refuse_flags(&anyhow::Error::new(error).context(problem)));
    }
    let client = ApiClient::new(&args.server)?;
    let now = SystemClock.now();
    let known = args.since..=now;
    tokio::time::sleep(MAX_EVENT_LAG).await;
    let start = Some(Start::Since(api::timestamp_to_wire(args.since)));
    let watched = client
        .messages()
        .watch(WatchRequest {
            start,
            until_now: true,
            tenant: args.tenant.clone(),
            ..WatchRequest::default()
        })
        .await;
    let mut events = match watched {
        Ok(response) => response.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    let overdue_before = args.overdue.and_then(|age| now.checked_sub(age).ok());
    let mut reconciler = Reconciler::with_overdue_cutoff(overdue_before);
    loop {
        match events.message().await {
            Ok(Some(response)) => {
                if let Some(event) = response.event {
                    reconciler.happened(&event)?;
                }
            }
            Ok(None) => break,
            Err(status) => return Ok(report(&args.server.server, &status)),
        }
    }
    if let Some(ledger) = &args.ledger {
        reconciler.received(ledger, known)?;
    }
    let reconciliation = reconciler.finish()?;
    print(match args.output {
        Output::Text => to_text(&reconciliation),
        Output::Json => serde_json::to_string(&reconciliation)?,
    })?;
    Ok(if reconciliation.faults.count == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn to_text(reconciliation: &Reconciliation) -> String {
    let Reconciliation { accepted, ended, waiting, duplicates, faults } = reconciliation;
    let mut lines = vec![
        format!("accepted  {accepted}"),
        format!("ended     {ended}"),
        format!("waiting   {}", waiting.count),
    ];
    lines.extend(examples(waiting));
    lines.push(format!("received more than once  {duplicates}"));
    lines.push(format!("faults    {}", faults.count));
    lines.extend(examples(faults));
    lines.join("\n")
}

/// The first findings, and the number of further ones.
fn examples(findings: &Findings) -> Vec<String> {
    let shown = findings.examples.iter();
    let mut lines: Vec<String> = shown.map(|example| format!("  {example}")).collect();
    let more = findings.count - findings.examples.len();
    if more > 0 {
        lines.push(format!("  and {more} more"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_listed_is_counted() {
        let mut findings = Findings::default();
        for job in 0..225 {
            findings.add(job.to_string());
        }
        let lines = examples(&findings);
        assert_eq!(lines.len(), 11);
        assert_eq!(lines.last().unwrap(), "  and 215 more");
        assert!(examples(&Findings::default()).is_empty());
    }
}

//! `postrider status`: shows what happened to a message.

use std::process::ExitCode;

use api::json::short;
use api::v1::{GetRequest, GetResponse, JobState};
use clap::Args;
use jiff::tz::TimeZone;
use tonic::Status;

use crate::client::{ApiClient, CommonArgs};
use crate::print::event::{event_details, event_kind};
use crate::print::{Cell, Column, Page, Table, Tone, time_in};

/// Flags of `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Message id or job id, as `send` printed it.
    id: String,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    #[command(flatten)]
    common: CommonArgs,
}

/// Prints every recipient's state and history. Exit codes: 0 found, 2 unknown.
pub(crate) async fn run(args: &StatusArgs) -> anyhow::Result<ExitCode> {
    let call = async |client: &ApiClient| all_pages(client, args).await;
    let text = |response: &GetResponse| to_text(response, &TimeZone::system()).print();
    args.common.run(call, |response, output| output.message(&response, text)).await
}

/// Reads all pages into one response.
async fn all_pages(client: &ApiClient, args: &StatusArgs) -> Result<GetResponse, Status> {
    let mut whole = GetResponse::default();
    loop {
        let request = GetRequest {
            id: args.id.clone(),
            tenant: args.tenant.clone(),
            page_token: whole.next_page_token,
        };
        let page = client.messages().get(request).await?.into_inner();
        whole.message_id = page.message_id;
        whole.jobs.extend(page.jobs);
        whole.next_page_token = page.next_page_token;
        if whole.next_page_token.is_empty() {
            return Ok(whole);
        }
    }
}

fn to_text(response: &GetResponse, zone: &TimeZone) -> Page {
    use Column::{Prose, Text};
    let mut page = Page::new();
    page.text(&format!("message {}", response.message_id));
    for job in &response.jobs {
        let mut table = Table::new([Text("TIME"), Text("EVENT"), Prose("DETAILS")]);
        for event in &job.events {
            table.row([
                Cell::new(time_in(event.occurred_at.as_ref(), zone).unwrap_or_default()),
                Cell::state(&event_kind(event)),
                Cell::new(event_details(event, zone)),
            ]);
        }
        let recipient = &job.recipient;
        let state = state(job.state);
        let id = &job.job_id;
        let title = format!("{recipient}  {state}  (job {id})");
        page.text("").toned(Tone::of(&state), &title).table(&table);
    }
    page
}

fn state(number: i32) -> String {
    short(JobState::try_from(number).unwrap_or_default().as_str_name(), "JOB_STATE_")
}

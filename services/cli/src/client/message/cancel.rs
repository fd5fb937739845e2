//! `postrider cancel`: cancels mail that is not sent yet.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{CancelRequest, CancelSelectedRequest};
use clap::Args;

use crate::client::api_client::{ApiClient, report};
use crate::client::args::selection::SelectionArgs;
use crate::client::args::{Output, ServerArgs};
use crate::print::{plural, print};

/// Flags of `cancel`.
#[derive(Debug, Args)]
pub struct CancelArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Message id or job id, as `send` printed it.
    #[arg(
        required_unless_present_any = ["campaign", "tenant", "domain", "class"],
        conflicts_with_all = ["campaign", "tenant", "domain", "class"]
    )]
    id: Option<String>,

    #[command(flatten)]
    selection: SelectionArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Requests the cancellation. Exit codes: 0 requested, 2 unknown, 75 try again later.
pub async fn run(args: &CancelArgs) -> anyhow::Result<ExitCode> {
    let client = ApiClient::new(&args.server)?;
    match &args.id {
        Some(id) => one(&client, args, id).await,
        None => selected(&client, args).await,
    }
}

async fn one(client: &ApiClient, args: &CancelArgs, id: &str) -> anyhow::Result<ExitCode> {
    let request = CancelRequest { id: id.to_owned() };
    let response = match client.messages().cancel(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    match args.output {
        Output::Json => print(to_json(&response)?)?,
        Output::Text => {
            let cancelling = response.cancelling_job_ids.iter();
            let cancelling = cancelling.map(|job| format!("cancelling {job}"));
            let ended = response.ended_job_ids.iter();
            let ended = ended.map(|job| format!("already finished {job}"));
            let lines: Vec<String> = cancelling.chain(ended).collect();
            print(lines.join("\n"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn selected(client: &ApiClient, args: &CancelArgs) -> anyhow::Result<ExitCode> {
    let request = CancelSelectedRequest {
        selection: Some(args.selection.selection("")),
        ..CancelSelectedRequest::default()
    };
    let response = match client.operations().cancel_selected(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    print(match args.output {
        Output::Json => to_json(&response)?.to_string(),
        Output::Text => to_text(response.cancelling),
    })?;
    Ok(ExitCode::SUCCESS)
}

fn to_text(cancelling: u64) -> String {
    match cancelling {
        0 => "no waiting mail matches; check the names".to_owned(),
        _ => format!(
            "cancelling {}; each gets an event within seconds.\nMail that is being sent right now may still arrive.",
            plural(cancelling, "message")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_selection_is_not_called_cancelled() {
        assert!(to_text(0).ends_with("check the names"));
        assert!(to_text(5).starts_with("cancelling 5 messages;"));
    }
}

//! `postrider suspend`, `resume` and `retry`: hold mail back, release it, and make it due.

use std::process::ExitCode;
use std::time::Duration;

use api::json::to_json;
use api::v1::{
    ListSuspensionsRequest, ResumeRequest, ResumeResponse, RetryRequest, SuspendRequest,
};
use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;

use crate::client::api_client::{ApiClient, report};
use crate::client::args::selection::{SelectionArgs, suspension_line};
use crate::client::args::{Output, ServerArgs};
use crate::print::{Page, plural, print, print_stderr};

/// Flags of `suspend`.
#[derive(Debug, Args)]
pub struct SuspendArgs {
    /// Show what is suspended, and change nothing.
    #[arg(value_enum)]
    list: Option<List>,

    #[command(flatten)]
    server: ServerArgs,

    /// Mail for this provider. `postrider top` shows the names.
    #[arg(long, default_value = "", value_name = "NAME")]
    provider: String,

    #[command(flatten)]
    selection: SelectionArgs,

    /// For how long: 2h, 3d.
    #[arg(long = "for", value_name = "TIME", value_parser = model::parse_nonzero_duration, required_unless_present = "list")]
    time: Option<Duration>,

    /// The reason, which other operators will see.
    #[arg(long, value_name = "TEXT", required_unless_present = "list")]
    reason: Option<String>,

    /// Your name, which other operators will see.
    #[arg(long, env = "USER", value_name = "NAME", default_value = "an operator")]
    by: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum List {
    /// List the suspensions.
    List,
}

/// Flags of `resume`.
#[derive(Debug, Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    mail: MailArgs,

    /// Send all of it: the guard does not pause this campaign again. Needs the admin key.
    #[arg(long)]
    for_good: bool,
}

/// Flags that `resume` and `retry` share.
#[derive(Debug, Args)]
pub struct MailArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Mail for this provider.
    #[arg(long, default_value = "", value_name = "NAME")]
    provider: String,

    #[command(flatten)]
    selection: SelectionArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Holds mail back, or lists what is held back. Exit codes: 0 done, 2 refused, 75 try again later.
pub async fn suspend(args: &SuspendArgs) -> anyhow::Result<ExitCode> {
    let client = ApiClient::new(&args.server)?;
    if let Some(List::List) = args.list {
        return list(&client, args).await;
    }
    let request = SuspendRequest {
        selection: Some(args.selection.selection(&args.provider)),
        duration: args.time.and_then(|time| time.try_into().ok()),
        by: args.by.clone(),
        reason: args.reason.clone().unwrap_or_default(),
    };
    let suspension = match client.operations().suspend(request).await {
        Ok(suspension) => suspension.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    if !suspension.warning.is_empty() {
        print_stderr(format!("warning: {}", suspension.warning));
    }
    match args.output {
        Output::Json => print(to_json(&suspension)?)?,
        Output::Text => {
            let line = suspension_line(&suspension, &TimeZone::system());
            Page::new().text(&line).print()?;
            print("The mail stays in the queue, unless it expires in the meantime.")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &ApiClient, args: &SuspendArgs) -> anyhow::Result<ExitCode> {
    let request = ListSuspensionsRequest {};
    let suspensions = match client.operations().list_suspensions(request).await {
        Ok(listed) => listed.into_inner().suspensions,
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    let zone = TimeZone::system();
    for suspension in &suspensions {
        match args.output {
            Output::Json => print(to_json(suspension)?)?,
            Output::Text => Page::new().text(&suspension_line(suspension, &zone)).print()?,
        }
    }
    if suspensions.is_empty() && args.output == Output::Text {
        print("nothing is suspended")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Releases suspended mail. Exit codes: 0 done, 2 refused or not suspended, 75 try again later.
pub async fn resume(args: &ResumeArgs) -> anyhow::Result<ExitCode> {
    let (for_good, args) = (args.for_good, &args.mail);
    let client = ApiClient::new(&args.server)?;
    let request =
        ResumeRequest { selection: Some(args.selection.selection(&args.provider)), for_good };
    let resumed = match client.operations().resume(request).await {
        Ok(resumed) => resumed.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    print(match args.output {
        Output::Json => to_json(&resumed)?.to_string(),
        Output::Text => resumed_line(&resumed),
    })?;
    let ended = resumed.suspension.unwrap_or_default();
    let was_guard = !ended.by_tenant && ended.by == model::Order::GUARD;
    if args.output == Output::Text && resumed.guard_pauses_again {
        print(
            "The guard pauses this mail again if its results stay bad. To send all of it, add --for-good.",
        )?;
    } else if args.output == Output::Text && (was_guard || for_good) {
        print("The guard will not pause this mail again.")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn resumed_line(resumed: &ResumeResponse) -> String {
    let about = if resumed.estimated { "about " } else { "" };
    let due = plural(resumed.due, "waiting message");
    let line = format!("resumed; {about}{due} can be sent now");
    match resumed.still_suspended {
        0 => line,
        held => format!("{line}; another suspension still holds back {about}{held}"),
    }
}

/// Makes deferred mail due. Exit codes: 0 done, 2 refused, 75 try again later.
pub async fn retry(args: &MailArgs) -> anyhow::Result<ExitCode> {
    let client = ApiClient::new(&args.server)?;
    let request = RetryRequest { selection: Some(args.selection.selection(&args.provider)) };
    let retried = match client.operations().retry(request).await {
        Ok(retried) => retried.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    print(match (args.output, retried.due) {
        (Output::Json, _) => to_json(&retried)?.to_string(),
        (Output::Text, 0) => "no deferred mail matches".to_owned(),
        (Output::Text, due) => format!("{} can be sent now", plural(due, "deferred message")),
    })?;
    Ok(ExitCode::SUCCESS)
}

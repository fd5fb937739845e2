//! `postrider usage`: shows how much of its daily quota a tenant has used.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{GetUsageRequest, Usage};
use clap::Args;

use crate::client::api_client::{ApiClient, report};
use crate::client::args::{Output, ServerArgs};
use crate::print::{local_time, print};

/// Flags of `usage`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Exit codes: 0 done, 2 refused, 75 try again later.
pub async fn run(args: &UsageArgs) -> anyhow::Result<ExitCode> {
    let (client, tenant) = (ApiClient::new(&args.server)?, args.tenant.clone());
    let usage = match client.log().get_usage(GetUsageRequest { tenant }).await {
        Ok(usage) => usage.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    match args.output {
        Output::Json => print(to_json(&usage)?)?,
        Output::Text => print(sentence(&usage))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn sentence(usage: &Usage) -> String {
    let (tenant, used) = (&usage.tenant, usage.messages_today);
    match usage.quotas.unwrap_or_default().messages_per_day {
        0 => format!("{tenant} has no daily quota"),
        quota => format!(
            "{tenant} has used {used} of {quota} messages today ({} %); the count starts again at {}",
            used.saturating_mul(100) / quota,
            local_time(usage.resets_at.as_ref(), "midnight")
        ),
    }
}

//! `postrider usage`: shows how much of its daily quota a tenant has used.

use std::process::ExitCode;

use api::v1::{GetUsageRequest, Usage};
use clap::Args;

use crate::client::{ApiClient, CommonArgs};
use crate::print::{local_time, print};

/// Flags of `usage`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    #[command(flatten)]
    common: CommonArgs,
}

/// Exit codes: 0 done, 2 refused, 75 try again later.
pub(crate) async fn run(args: &UsageArgs) -> anyhow::Result<ExitCode> {
    let request = GetUsageRequest { tenant: args.tenant.clone() };
    let call = async |client: &ApiClient| client.log().get_usage(request).await;
    args.common.ask(call, |usage| print(sentence(usage))).await
}

fn sentence(usage: &Usage) -> String {
    let tenant = &usage.tenant;
    let used = usage.messages_today;
    match usage.quotas.unwrap_or_default().messages_per_day {
        0 => format!("{tenant} has no daily quota"),
        quota => format!(
            "{tenant} has used {used} of {quota} messages today ({} %); the count starts again at {}",
            used.saturating_mul(100) / quota,
            local_time(usage.resets_at.as_ref(), "midnight")
        ),
    }
}

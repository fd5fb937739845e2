//! `postrider whoami`: shows whose key is in use.

use std::process::ExitCode;

use api::json::{short, to_json};
use api::v1::{Caller, WhoAmIRequest};
use clap::Args;

use crate::client::{ApiClient, Output, ServerArgs, report};
use crate::print::{local_time, print};

/// Flags of `whoami`.
#[derive(Debug, Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Exit codes: 0 the key is valid, 2 it is not, 75 try again later.
pub async fn run(args: &WhoamiArgs) -> anyhow::Result<ExitCode> {
    let client = ApiClient::new(&args.server)?;
    let caller = match client.identity().who_am_i(WhoAmIRequest::default()).await {
        Ok(caller) => caller.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    print(match args.output {
        Output::Json => to_json(&caller)?.to_string(),
        Output::Text => to_text(&caller),
    })?;
    Ok(ExitCode::SUCCESS)
}

fn to_text(caller: &Caller) -> String {
    let (name, tenant) = (&caller.key_name, &caller.tenant);
    if caller.is_admin {
        return format!("admin key {name}");
    }
    let scopes = caller.scopes().map(|scope| short(scope.as_str_name(), "SCOPE_"));
    let scopes = scopes.collect::<Vec<_>>().join(",");
    let expires = local_time(caller.expires_at.as_ref(), "never");
    format!("API key {name} of tenant {tenant}; scopes {scopes}; expires {expires}")
}

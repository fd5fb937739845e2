//! `postrider whoami`: shows whose key is in use.

use std::process::ExitCode;

use api::json::short;
use api::v1::{Caller, Role, WhoAmIRequest};
use clap::Args;

use super::user::role_name;
use crate::client::{ApiClient, CommonArgs};
use crate::print::{local_time, print};

/// Flags of `whoami`.
#[derive(Debug, Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Exit codes: 0 the key is valid, 2 it is not, 75 try again later.
pub(crate) async fn run(args: &WhoamiArgs) -> anyhow::Result<ExitCode> {
    let request = WhoAmIRequest::default();
    let call = async |client: &ApiClient| client.identity().who_am_i(request).await;
    args.common.ask(call, |caller| print(to_text(caller))).await
}

fn to_text(caller: &Caller) -> String {
    let name = &caller.key_name;
    let tenant = &caller.tenant;
    match caller.role() {
        Role::Unspecified => {}
        Role::Operator => return format!("{name}; role operator"),
        role => return format!("{name} of tenant {tenant}; role {}", role_name(role)),
    }
    if caller.is_admin {
        return format!("admin key {name}");
    }
    let scopes = caller.scopes().map(|scope| short(scope.as_str_name(), "SCOPE_"));
    let scopes = scopes.collect::<Vec<_>>().join(",");
    let expires = local_time(caller.expires_at.as_ref(), "never");
    format!("API key {name} of tenant {tenant}; scopes {scopes}; expires {expires}")
}

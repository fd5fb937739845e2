//! `postrider apply`: changes the installation to what a file says.

mod domain;
mod file;
mod guard;
mod limits;
mod sources;
mod step;
mod tenant;
mod tls;
mod tracking;
mod warm_ups;
mod webhook;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use model::{Clock as _, SystemClock};
use serde_json::json;
use tonic::Status;
use tonic_types::StatusExt as _;

use self::file::{File, Installation};
use self::sources::SourceStep;
use self::step::{Known, Step};
use crate::client::{ApiClient, CommonArgs, Output};
use crate::print::{print, print_stderr, refused};

/// Flags of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// A TOML file with a [[tenants]] table for each tenant: its `name`, `domains`, `keys`, `quotas`, `tracking` and `webhooks`. It can also have
    /// [[limits]], [[guard]], [[sources]], [[warm_ups]], [[pools]], [[pool_rules]] and [[tls_exemptions]].
    #[arg(long, short, value_name = "FILE")]
    file: PathBuf,

    /// Print the differences, and change nothing.
    #[arg(long)]
    dry_run: bool,

    /// Also remove tenants, domains, API keys and webhooks that are not in the file. Those in the configuration stay. Limits,
    /// guard policies, sources, pools and TLS exemptions are removed only if the file has their key.
    #[arg(long)]
    prune: bool,

    #[command(flatten)]
    common: CommonArgs,
}

/// Exit codes: 0 done, 2 the file is wrong or the API refused, 75 try again later.
pub(crate) async fn run(args: &ApplyArgs) -> anyhow::Result<ExitCode> {
    let file = file::read(&args.file).map_err(refused)?;
    if args.prune && file.tenants.is_empty() && file.is_about_tenants() {
        let problem = "the file has no [[tenants]], and --prune would remove every tenant; correct the file, or remove tenants with: \
                       postrider tenant remove";
        return Err(refused(problem));
    }
    args.common.server.run(async |client| apply(&file, client, args).await).await
}

async fn apply(file: &File, client: &ApiClient, args: &ApplyArgs) -> anyhow::Result<()> {
    let steps = difference(file, client).await?.into_iter();
    let now = SystemClock.now();
    let (late, steps): (Vec<Step>, Vec<Step>) = steps.partition(|step| step.is_too_late(now));
    leave_out(&late, "expired, and not created:");
    let (removed, mut changes): (Vec<Step>, Vec<Step>) = steps.into_iter().partition(Step::removes);
    if args.prune {
        changes.extend(removed);
    } else {
        leave_out(&removed, "not in the file, and removed only with --prune:");
    }
    show(&changes, args.common.output)?;
    match args.dry_run {
        true => Ok(()),
        false => make(changes, client, args.common.output).await,
    }
}

/// The steps from the installation as it is to `file`, in the order in which they must run.
async fn difference(file: &File, client: &ApiClient) -> Result<Vec<Step>, Status> {
    let relays = file.sources.relays();
    let (known, sources, limits, tls, guard) = tokio::try_join!(
        ask(client, &file.tenants),
        file.sources.difference(client),
        file.limits.difference(client, &relays),
        file.tls.difference(client),
        file.guard.difference(client)
    )?;
    let (sources, pools): (Vec<_>, Vec<_>) =
        sources.into_iter().partition(|step| matches!(step, SourceStep::SetSource(..)));
    // A relay must exist before its limits. Pools follow, so that mail reaches a new relay only within its limits.
    let mut steps = Vec::from_iter(sources.into_iter().map(Step::Sources));
    steps.extend(limits.into_iter().map(Step::Limits));
    steps.extend(pools.into_iter().map(Step::Sources));
    // A new tenant's first message needs its pool, and a policy of the guard needs its tenant.
    if file.is_about_tenants() {
        steps.extend(step::difference(&file.tenants, &known));
    }
    steps.extend(tls.into_iter().map(Step::Tls));
    steps.extend(guard.into_iter().map(Step::Guard));
    Ok(steps)
}

/// Runs the steps in order, until one fails.
async fn make(changes: Vec<Step>, client: &ApiClient, output: Output) -> anyhow::Result<()> {
    for change in changes {
        let line = change.text();
        match change.make(client).await {
            Ok(None) => {}
            Ok(Some(created)) => print_secret(created, output)?,
            Err(status) if is_configured(&status) => {
                print_stderr(format!("stays, because it is in the configuration: {line}"));
            }
            Err(status) => {
                print_stderr(format!("not done: {line}"));
                return Err(status.into());
            }
        }
    }
    Ok(())
}

/// Whether a tenant was not removed because the configuration has it. Only the API knows the tenants of `ingest.smtp.networks`.
fn is_configured(status: &Status) -> bool {
    let info = status.get_details_error_info();
    info.is_some_and(|info| info.reason == "TENANT_CONFIGURED")
}

async fn ask(client: &ApiClient, wanted: &Installation) -> Result<Known, Status> {
    Ok(Known {
        tenants: client.tenants().await?,
        domains: client.domains("").await?,
        keys: client.keys("").await?,
        webhooks: webhook::known(client, wanted).await?,
    })
}

/// Prints which steps are skipped, and why.
fn leave_out(steps: &[Step], why: &str) {
    if !steps.is_empty() {
        print_stderr(why);
    }
    for step in steps {
        print_stderr(format!("  {}", step.text()));
    }
}

fn show(changes: &[Step], output: Output) -> anyhow::Result<()> {
    for change in changes {
        match output {
            Output::Text => print(change.text())?,
            Output::Json => print(change.json())?,
        }
    }
    if changes.is_empty() && output == Output::Text {
        print("nothing to change")?;
    }
    Ok(())
}

/// The secret of a new API key or webhook.
struct Secret {
    /// What it belongs to: in words, and as a key in JSON.
    of: (&'static str, &'static str),
    tenant: String,
    name: String,
    secret: String,
}

/// Prints a new secret. It cannot be shown again.
fn print_secret(created: Secret, output: Output) -> anyhow::Result<()> {
    let Secret { of: (owner, key), tenant, name, secret } = created;
    match output {
        Output::Text => print(format!(
            "secret of {owner} {name} of tenant {tenant}, shown only this once: {secret}"
        )),
        Output::Json => print(json!({ "tenant": tenant, key: name, "secret": secret })),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic::Code;
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn a_tenant_of_the_configuration_is_no_failure() {
        let refused = |reason: &str| {
            let mut details = ErrorDetails::new();
            details.set_error_info(reason, "postrider", HashMap::new());
            Status::with_error_details(Code::FailedPrecondition, "refused", details)
        };
        assert!(is_configured(&refused("TENANT_CONFIGURED")));
        assert!(!is_configured(&refused("TENANT_NOT_EMPTY")));
    }
}

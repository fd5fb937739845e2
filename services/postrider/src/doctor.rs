//! `postrider doctor`: checks everything that a service needs, on its machine and with its configuration.
//!
//! Changes nothing, except that it creates missing tables of the message log. Each result has one sentence about the problem, and one about what to do.

mod database;
mod files;
mod network;
mod servers;
mod services;
mod sources;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cli::Output;
use cli::print::{Cell, Column, Page, Table, print};
use model::Domain;
use serde_json::json;

use crate::config::Config;

/// The time limit of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Flags of `doctor`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DoctorArgs {
    /// Connect to the mail exchanger of this domain, to check outgoing connections. No mail is sent.
    #[arg(long, default_value = "gmail.com", value_name = "DOMAIN")]
    to: Domain,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Grade {
    Fine,
    /// Mail goes out, but somebody should look.
    Doubtful,
    /// Mail does not go out, or may get lost.
    Bad,
}

/// The result of one check.
#[derive(Debug)]
struct Finding {
    about: &'static str,
    grade: Grade,
    found: String,
    /// The next step for the operator. Empty if `found` names it, or if nothing is wrong.
    remedy: &'static str,
}

impl Finding {
    fn fine(about: &'static str, found: impl ToString) -> Self {
        Self::new(about, Grade::Fine, found, "")
    }

    fn new(about: &'static str, grade: Grade, found: impl ToString, remedy: &'static str) -> Self {
        Self { about, grade, found: found.to_string(), remedy }
    }
}

/// Exit codes: 0 nothing is bad, 1 something is.
pub(crate) async fn run(config: &Config, args: &DoctorArgs) -> anyhow::Result<ExitCode> {
    let (queue, services, redis, log, network) = tokio::join!(
        with_timeout("nats", servers::nats(config)),
        services::check(config),
        with_timeout("redis", servers::redis(config)),
        database::check(config),
        ways_out(config, &args.to),
    );
    let parts = [files::check(config), queue, redis, log, services, network];
    let findings: Vec<Finding> = parts.into_iter().flatten().collect();
    match args.output {
        Output::Text => Page::new().table(&table(&findings)).print()?,
        Output::Json => findings.iter().try_for_each(|finding| {
            print(json!({
                "about": finding.about,
                "grade": word(finding.grade),
                "found": finding.found,
                "remedy": finding.remedy,
            }))
        })?,
    }
    let is_bad = |finding: &Finding| finding.grade == Grade::Bad;
    Ok(match findings.iter().any(is_bad) {
        true => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    })
}

/// Checks the sources and relays, and this machine's own address if mail leaves from it.
async fn ways_out(config: &Config, to: &Domain) -> Vec<Finding> {
    let plan = sources::plan(config).await;
    let own = async {
        match sources::uses_own_source(&plan) {
            true => network::check(config, to).await,
            false => Vec::new(),
        }
    };
    let (own, added) = tokio::join!(own, sources::check(config, &plan));
    own.into_iter().chain(added).collect()
}

async fn with_timeout(
    about: &'static str,
    check: impl Future<Output = Vec<Finding>>,
) -> Vec<Finding> {
    let checked = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    checked.unwrap_or_else(|_| {
        let found = format!("no answer within {} s", CHECK_TIMEOUT.as_secs());
        let remedy = "Check that it runs, and that a firewall lets this machine reach it.";
        vec![Finding::new(about, Grade::Bad, found, remedy)]
    })
}

fn word(grade: Grade) -> &'static str {
    match grade {
        Grade::Fine => "ok",
        Grade::Doubtful => "warning",
        Grade::Bad => "bad",
    }
}

fn table(findings: &[Finding]) -> Table {
    use Column::{Prose, Text};
    let mut table = Table::new([Text("STATUS"), Text("CHECK"), Prose("RESULT")]);
    for finding in findings {
        let (about, found) = (Cell::new(finding.about), Cell::new(&finding.found));
        table.row([Cell::state(word(finding.grade)), about, found]);
        table.note(Prose("to fix"), finding.remedy);
    }
    table
}

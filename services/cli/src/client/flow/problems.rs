//! `postrider problems`: shows what stops or harms mail now, or soon will.

use std::process::ExitCode;

use api::json::short;
use api::v1::{ListProblemsRequest, ListProblemsResponse, Severity};
use clap::Args;

use crate::client::{ApiClient, CommonArgs};
use crate::print::{Page, Tone, local_time};

/// Flags of `problems`.
#[derive(Debug, Args)]
pub struct ProblemsArgs {
    /// Show only the problems that this tenant sees.
    #[arg(long, default_value = "", value_name = "NAME")]
    tenant: String,

    /// The most problems to show, up to 1000.
    #[arg(long, default_value_t = 100)]
    limit: u32,

    #[command(flatten)]
    common: CommonArgs,
}

/// Exit codes: 0 printed, 2 refused, 75 try again later.
pub(crate) async fn run(args: &ProblemsArgs) -> anyhow::Result<ExitCode> {
    let request = ListProblemsRequest { tenant: args.tenant.clone(), limit: args.limit };
    let call = async |client: &ApiClient| client.problems().list_problems(request).await;
    args.common.ask(call, |answer| page(answer).print()).await
}

fn page(answer: &ListProblemsResponse) -> Page {
    let mut page = Page::new();
    for (number, problem) in answer.problems.iter().enumerate() {
        let tone = match problem.severity() {
            Severity::Critical => Tone::Bad,
            Severity::Warning | Severity::Unspecified => Tone::Warning,
        };
        let owner = match problem.tenant.as_str() {
            "" => String::new(),
            tenant => format!(" of tenant {tenant}"),
        };
        let severity = short(problem.severity().as_str_name(), "SEVERITY_");
        let since = local_time(problem.since.as_ref(), "");
        if number > 0 {
            page.text("");
        }
        page.toned(tone, &format!("{severity}: {}{owner}, since {since}", problem.kind));
        page.text(&problem.summary).text(&problem.effect).text(&problem.remedy);
    }
    if answer.problems.is_empty() {
        page.toned(Tone::Good, "no problems");
    }
    if answer.more_problems > 0 {
        page.text("").text(&format!("and {} more", answer.more_problems));
    }
    page
}

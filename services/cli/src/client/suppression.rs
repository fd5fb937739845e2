//! `postrider suppression`: manages the suppression list.

mod columns;
mod dates;
mod import;
mod print;
mod remove;
mod standing;

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use api::json::to_json;
use api::v1::{
    AddSuppressionRequest, ListSuppressionsRequest, Suppression, SuppressionScope,
    WhySuppressedRequest,
};
use clap::{Args, Subcommand, ValueEnum};
use model::{Clock as _, SystemClock};
use tonic::Status;

use self::remove::RemoveArgs;
use super::api_client::{ApiClient, report};
use super::args::{Output, ServerArgs};
use crate::print::Page;

/// Flags of `suppression`.
#[derive(Debug, Args)]
pub struct SuppressionArgs {
    #[command(subcommand)]
    command: SuppressionCommand,
}

#[derive(Debug, Subcommand)]
enum SuppressionCommand {
    /// Suppress an address, or a whole domain. Within 5 seconds, no more mail is sent to it.
    Add(AddArgs),
    /// Remove suppressions. Without flags, removes those that stop all mail. Later bounces and complaints can suppress
    /// the addresses again.
    Remove(RemoveArgs),
    /// List the suppressed addresses.
    List(ListArgs),
    /// Suppress all addresses in a file. It has one address per line, or is CSV from SendGrid, SES, Mailgun, Postmark, Mailchimp,
    /// listmonk, Mautic or `export`.
    Import(ImportArgs),
    /// Print the suppressed addresses as CSV, which `import` reads.
    Export(ExportArgs),
    /// Show why an address is suppressed, and the event or report that caused it.
    Why(WhyArgs),
}

/// The server and the tenant of the list.
#[derive(Debug, Args)]
struct ListOf {
    #[command(flatten)]
    server: ServerArgs,

    /// The tenant of the list. Needed only with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,
}

/// The mail that a suppression stops.
#[derive(Debug, Args)]
struct ScopeArgs {
    /// Only bulk mail.
    #[arg(long, conflicts_with = "list")]
    bulk: bool,

    /// Only the mail of this mailing list.
    #[arg(long, value_name = "NAME")]
    list: Option<String>,

    /// The mail of all tenants. Only with the admin key.
    #[arg(long, conflicts_with = "tenant")]
    all_tenants: bool,
}

impl ScopeArgs {
    /// Unspecified if no flag is given.
    fn scope(&self) -> SuppressionScope {
        match (&self.list, self.bulk) {
            (Some(_), _) => SuppressionScope::List,
            (None, true) => SuppressionScope::Bulk,
            (None, false) => SuppressionScope::Unspecified,
        }
    }

    fn list(&self) -> String {
        self.list.clone().unwrap_or_default()
    }
}

#[derive(Debug, Args)]
struct OneArgs {
    /// An address, or '*@example.com' for every address at that domain.
    address: String,

    #[command(flatten)]
    of: ListOf,

    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Debug, Args)]
struct AddArgs {
    #[command(flatten)]
    one: OneArgs,

    /// A note with the reason.
    #[arg(long, default_value = "")]
    note: String,

    /// When the suppression expires: 2026-01-31T12:00:00Z. Default: never.
    #[arg(long, value_name = "TIME")]
    until: Option<jiff::Timestamp>,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Args)]
struct ListArgs {
    #[command(flatten)]
    of: ListOf,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Args)]
struct ExportArgs {
    #[command(flatten)]
    of: ListOf,
}

#[derive(Debug, Args)]
struct ImportArgs {
    /// The file; "-" is standard input.
    file: PathBuf,

    #[command(flatten)]
    of: ListOf,

    #[command(flatten)]
    scope: ScopeArgs,

    /// Why these addresses are suppressed, if the file does not say it. Default: manual.
    #[arg(long, value_enum)]
    reason: Option<ReasonArg>,

    /// The column with the addresses, if its name is not a usual one.
    #[arg(long, value_name = "NAME")]
    column: Option<String>,

    /// Only show what the import would stop.
    #[arg(long)]
    dry_run: bool,
}

/// Why addresses of a file are suppressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ReasonArg {
    /// The addresses do not exist. Stops all mail.
    HardBounce,
    /// The recipients reported spam. Stops bulk mail.
    Complaint,
    /// The recipients unsubscribed. Stops bulk mail.
    Unsubscribe,
    /// An operator decided it. Stops all mail.
    Manual,
}

#[derive(Debug, Args)]
struct WhyArgs {
    /// An address, or '*@example.com' for a whole domain.
    address: String,

    #[command(flatten)]
    list: ListArgs,
}

/// Exit codes: 0 done, 2 refused, at least in part, 75 try again later.
pub async fn run(args: &SuppressionArgs) -> anyhow::Result<ExitCode> {
    let (server, done) = match &args.command {
        SuppressionCommand::Add(args) => (&args.one.of.server, add(args).await?),
        SuppressionCommand::Remove(args) => return remove::run(args).await,
        SuppressionCommand::List(args) => (&args.of.server, list(args).await?),
        SuppressionCommand::Import(args) => return import::run(args).await,
        SuppressionCommand::Export(args) => (&args.of.server, export(args).await?),
        SuppressionCommand::Why(args) => (&args.list.of.server, why(args).await?),
    };
    Ok(match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(status) => report(&server.server, &status),
    })
}

/// The result of the calls to the server.
type Done = Result<(), Status>;

async fn add(args: &AddArgs) -> anyhow::Result<Done> {
    let AddArgs { one, note, until, output } = args;
    let request = AddSuppressionRequest {
        tenant: one.of.tenant.clone(),
        all_tenants: one.scope.all_tenants,
        recipient: one.address.clone(),
        scope: one.scope.scope().into(),
        list: one.scope.list(),
        note: note.clone(),
        expires_at: until.map(api::timestamp_to_wire),
    };
    let client = ApiClient::new(&one.of.server)?;
    match client.suppressions().add(request).await {
        Ok(added) => show(&[added.into_inner()], *output, 0).map(Ok),
        Err(status) => Ok(Err(status)),
    }
}

async fn list(args: &ListArgs) -> anyhow::Result<Done> {
    let mut pages = 0;
    let done = each_page(&args.of, |page| {
        pages += 1;
        show(page, args.output, pages - 1)
    });
    let done = done.await?;
    if done.is_ok() && pages == 0 && args.output == Output::Text {
        crate::print::print_stderr("no address is suppressed");
    }
    Ok(done)
}

/// Prints one page of a list. Only the first page, number 0, has a header.
fn show(page: &[Suppression], output: Output, number: usize) -> anyhow::Result<()> {
    if output == Output::Json {
        let lines = page.iter().map(|known| to_json(known).map(|json| json.to_string()));
        return crate::print::print(lines.collect::<Result<Vec<_>, _>>()?.join("\n"));
    }
    let mut table = print::table(page);
    if number > 0 {
        table.hide_header();
    }
    Page::new().table(&table).print()
}

async fn export(args: &ExportArgs) -> anyhow::Result<Done> {
    crate::print::print(columns::HEADER.join(","))?;
    each_page(&args.of, |page| {
        let tenants: BTreeSet<&str> = page.iter().map(|known| &*known.tenant).collect();
        anyhow::ensure!(
            tenants.len() < 2,
            "select one tenant with --tenant NAME: the file has no column for tenants"
        );
        let nameless = page.iter().filter(|known| known.recipient.is_empty());
        let nameless = nameless.count();
        if nameless > 0 {
            crate::print::print_stderr(format!(
                "{nameless} suppressed recipients are missing: their addresses are not known"
            ));
        }
        let named = page.iter().filter(|known| !known.recipient.is_empty());
        let lines = columns::write(named)?;
        match lines.is_empty() {
            true => Ok(()),
            false if std::io::stdout().is_terminal() => crate::print::print(lines.trim_end()),
            // An import must find the same addresses and lists in the file.
            false => crate::print::print_unescaped(lines.trim_end()),
        }
    })
    .await
}

/// Gives every page of the list to `show`.
async fn each_page(
    of: &ListOf,
    mut show: impl FnMut(&[Suppression]) -> anyhow::Result<()>,
) -> anyhow::Result<Done> {
    let client = ApiClient::new(&of.server)?;
    let mut page_token = String::new();
    loop {
        let request = ListSuppressionsRequest { tenant: of.tenant.clone(), page_token };
        let page = match client.suppressions().list(request).await {
            Ok(page) => page.into_inner(),
            Err(status) => return Ok(Err(status)),
        };
        if !page.suppressions.is_empty() {
            show(&page.suppressions)?;
        }
        if page.next_page_token.is_empty() {
            return Ok(Ok(()));
        }
        page_token = page.next_page_token;
    }
}

async fn why(args: &WhyArgs) -> anyhow::Result<Done> {
    let request = WhySuppressedRequest {
        tenant: args.list.of.tenant.clone(),
        recipient: args.address.clone(),
    };
    let client = ApiClient::new(&args.list.of.server)?;
    let known = match client.suppressions().why(request).await {
        Ok(known) => known.into_inner(),
        Err(status) => return Ok(Err(status)),
    };
    let now = SystemClock.now();
    crate::print::print(match args.list.output {
        Output::Text => print::why(&args.address, &known, now),
        Output::Json => to_json(&known)?.to_string(),
    })
    .map(Ok)
}

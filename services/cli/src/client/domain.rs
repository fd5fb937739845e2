//! `postrider domain`: manages sending domains and their DNS records.

mod print;
mod reports;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use api::json::to_json;
use api::v1::{
    AddDomainRequest, DkimOptions, DomainState, GetDomainRequest, RemoveDomainRequest,
    RotateDkimRequest, SendingDomain, SetReturnPathRequest, VerifyDomainRequest,
};
use clap::{Args, Subcommand, ValueEnum};
use model::DkimAlgorithm;
use tonic::{Response, Status};

pub(crate) use self::print::findings;
pub use self::print::zone;
use super::api_client::{ApiClient, refuse_flags, report};
use super::args::ServerArgs;
use crate::print::Page;

/// Flags of `domain`.
#[derive(Debug, Args)]
pub struct DomainArgs {
    #[command(subcommand)]
    command: DomainCommand,
}

#[derive(Debug, Subcommand)]
enum DomainCommand {
    /// Add a sending domain, and print the DNS records to publish. If the domain exists, nothing changes.
    Add(AddArgs),
    /// List the domains.
    List(ListArgs),
    /// Show a domain and its DNS records.
    Show(OneArgs),
    /// Check the DNS records of a domain, and say what to change. The exit code is 1 if the domain is not verified.
    Verify(OneArgs),
    /// Show what DMARC reports say about a domain, and whether p=reject is safe yet.
    Reports(reports::ReportsArgs),
    /// Create or import new DKIM keys, and print their DNS records. Postrider signs with the old keys until it finds the new
    /// records in DNS.
    RotateDkim(RotateArgs),
    /// Change the label of the return path, and check its DNS records. Publish them first: until Postrider finds them,
    /// bounces do not come back to it.
    SetReturnPath(ReturnPathArgs),
    /// Remove a domain and its DKIM keys. Its mail is then refused if the tenant has other domains, and otherwise sent
    /// without a signature.
    Remove(OneArgs),
}

/// Flags of a command for one domain.
#[derive(Debug, Args)]
struct OneArgs {
    /// The part of the From address after the @. It also covers subdomains.
    name: String,

    #[command(flatten)]
    list: ListArgs,
}

#[derive(Debug, Args)]
struct AddArgs {
    #[command(flatten)]
    one: OneArgs,

    #[command(flatten)]
    dkim: DkimArgs,

    /// The first label of the return path: "pm" for pm.shop.example. Default: bounces.
    #[arg(long, value_name = "LABEL")]
    return_path_label: Option<String>,
}

#[derive(Debug, Args)]
struct RotateArgs {
    #[command(flatten)]
    one: OneArgs,

    #[command(flatten)]
    dkim: DkimArgs,
}

#[derive(Debug, Args)]
struct ReturnPathArgs {
    #[command(flatten)]
    one: OneArgs,

    /// The first label of the return path: "pm" for pm.shop.example.
    label: String,
}

/// Flags that choose DKIM keys.
#[derive(Debug, Args)]
struct DkimArgs {
    /// Create a key for each of these algorithms: rsa, ed25519. Many receivers verify only RSA. Default: rsa for a new
    /// domain, and otherwise those of the current keys.
    #[arg(long, value_name = "LIST", value_delimiter = ',', conflicts_with = "dkim_key_file")]
    dkim_algorithms: Vec<DkimAlgorithm>,

    /// Import the private key in this PEM file: RSA of 2048 to 4096 bits, or Ed25519.
    #[arg(long, value_name = "FILE", requires = "dkim_selector")]
    dkim_key_file: Option<PathBuf>,

    /// The selector of the imported key: "s1" for s1._domainkey.shop.example.
    #[arg(long, value_name = "SELECTOR", requires = "dkim_key_file")]
    dkim_selector: Option<String>,
}

impl DkimArgs {
    fn options(&self) -> anyhow::Result<DkimOptions> {
        let (selector, file) = (self.dkim_selector.as_deref(), self.dkim_key_file.as_deref());
        dkim_options(&self.dkim_algorithms, selector, file).context("--dkim-key-file")
    }
}

/// The DKIM options of a request. Fails if `key_file` cannot be read.
pub(super) fn dkim_options(
    algorithms: &[DkimAlgorithm],
    selector: Option<&str>,
    key_file: Option<&Path>,
) -> anyhow::Result<DkimOptions> {
    // The error leaves out the path, because somebody may have given the key in its place.
    let private_key =
        key_file.map(std::fs::read_to_string).transpose().context("read the PEM file")?;
    let algorithms = algorithms.iter().copied().map(api::algorithm_to_wire);
    Ok(DkimOptions {
        algorithms: algorithms.map(i32::from).collect(),
        selector: selector.unwrap_or_default().to_owned(),
        private_key: private_key.unwrap_or_default(),
    })
}

#[derive(Debug, Args)]
struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The tenant of the domains. Needed only with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Format,
}

/// How domains are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A table.
    Text,
    /// A zone file (RFC 1035).
    Zone,
    /// One JSON object per line.
    Json,
}

/// Exit codes: 0 done, 1 not verified, 2 refused or unknown, 75 try again later.
pub async fn run(args: &DomainArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        DomainCommand::Add(args) => add(args).await,
        DomainCommand::Show(one) => {
            let request =
                GetDomainRequest { tenant: one.list.tenant.clone(), name: one.name.clone() };
            let client = ApiClient::new(&one.list.server)?;
            show(&one.list, client.admin().get_domain(request).await)
        }
        DomainCommand::Verify(one) => verify(one).await,
        DomainCommand::Reports(args) => reports::run(args).await,
        DomainCommand::RotateDkim(args) => rotate(args).await,
        DomainCommand::SetReturnPath(args) => set_return_path(args).await,
        DomainCommand::List(list) => list_all(list).await,
        DomainCommand::Remove(one) => remove(one).await,
    }
}

async fn add(args: &AddArgs) -> anyhow::Result<ExitCode> {
    let dkim = match args.dkim.options() {
        Ok(dkim) => dkim,
        Err(error) => return Ok(refuse_flags(&error)),
    };
    let OneArgs { name, list } = &args.one;
    let request = AddDomainRequest {
        tenant: list.tenant.clone(),
        name: name.clone(),
        dkim: Some(dkim),
        return_path_label: args.return_path_label.clone().unwrap_or_default(),
    };
    let client = ApiClient::new(&list.server)?;
    show(list, client.admin().add_domain(request).await)
}

async fn rotate(args: &RotateArgs) -> anyhow::Result<ExitCode> {
    let dkim = match args.dkim.options() {
        Ok(dkim) => dkim,
        Err(error) => return Ok(refuse_flags(&error)),
    };
    let OneArgs { name, list } = &args.one;
    let request = RotateDkimRequest {
        tenant: list.tenant.clone(),
        name: name.clone(),
        revision: 0,
        dkim: Some(dkim),
    };
    let client = ApiClient::new(&list.server)?;
    show(list, client.admin().rotate_dkim(request).await)
}

async fn set_return_path(args: &ReturnPathArgs) -> anyhow::Result<ExitCode> {
    let OneArgs { name, list } = &args.one;
    let request = SetReturnPathRequest {
        tenant: list.tenant.clone(),
        name: name.clone(),
        label: args.label.clone(),
        revision: 0,
    };
    let client = ApiClient::new(&list.server)?;
    show(list, client.admin().set_return_path(request).await)
}

/// Prints one domain.
fn show(
    args: &ListArgs,
    answer: Result<Response<SendingDomain>, Status>,
) -> anyhow::Result<ExitCode> {
    let domain = match answer {
        Ok(domain) => domain.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    put(match args.output {
        Format::Text => return put_page(&print::text(&domain)),
        Format::Zone => print::zone(&domain),
        Format::Json => to_json(&domain)?.to_string(),
    })
}

fn put_page(page: &Page) -> anyhow::Result<ExitCode> {
    page.print().map(|()| ExitCode::SUCCESS)
}

/// Prints `text`, unless it is empty.
fn put(text: String) -> anyhow::Result<ExitCode> {
    if !text.is_empty() {
        crate::print::print(text.trim_end())?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn verify(args: &OneArgs) -> anyhow::Result<ExitCode> {
    let request = VerifyDomainRequest { tenant: args.list.tenant.clone(), name: args.name.clone() };
    let client = ApiClient::new(&args.list.server)?;
    let domain = match client.admin().verify_domain(request).await {
        Ok(verified) => verified.into_inner(),
        Err(status) => return Ok(report(&args.list.server.server, &status)),
    };
    match args.list.output {
        Format::Text => put_page(&print::findings(&domain)),
        Format::Zone => put(print::zone(&domain)),
        Format::Json => put(to_json(&domain)?.to_string()),
    }?;
    Ok(match domain.state() {
        DomainState::Verified => ExitCode::SUCCESS,
        DomainState::Unspecified | DomainState::Pending | DomainState::Degraded => {
            ExitCode::FAILURE
        }
    })
}

async fn list_all(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let client = ApiClient::new(&args.server)?;
    let domains = match client.domains(&args.tenant).await {
        Ok(domains) => domains,
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    put(match args.output {
        Format::Text => return put_page(&print::table(&domains)),
        Format::Zone => domains.iter().map(print::zone).collect(),
        Format::Json => domains
            .iter()
            .map(|domain| to_json(domain).map(|json| format!("{json}\n")))
            .collect::<Result<_, _>>()?,
    })
}

async fn remove(args: &OneArgs) -> anyhow::Result<ExitCode> {
    let request = RemoveDomainRequest {
        tenant: args.list.tenant.clone(),
        name: args.name.clone(),
        revision: 0,
    };
    let client = ApiClient::new(&args.list.server)?;
    if let Err(status) = client.admin().remove_domain(request).await {
        return Ok(report(&args.list.server.server, &status));
    }
    put(match args.list.output {
        Format::Json => serde_json::json!({ "removed": args.name }).to_string(),
        Format::Text | Format::Zone => format!("removed {}", args.name),
    })
}

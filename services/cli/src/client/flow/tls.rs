//! `postrider tls`: exempts recipients' domains from their own TLS policies.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{
    ListTlsExemptionsRequest, ListTlsExemptionsResponse, RemoveTlsExemptionRequest,
    SetTlsExemptionRequest, TlsExemption,
};
use clap::{Args, Subcommand};
use serde_json::json;
use tonic::Status;

use crate::client::api_client::{ApiClient, report};
use crate::client::args::{Output, ServerArgs};
use crate::print::{Cell, Column, Page, Table, local_time, print};

/// Flags of `tls`.
#[derive(Debug, Args)]
pub struct TlsArgs {
    #[command(subcommand)]
    command: TlsCommand,
}

#[derive(Debug, Subcommand)]
enum TlsCommand {
    /// List the exempt domains.
    List(CommonArgs),
    /// Send mail to a domain even if its servers do not satisfy its DANE records or its MTA-STS policy.
    Exempt {
        /// The recipients' domain. Its subdomains are not exempt.
        domain: String,

        /// A note for other operators.
        #[arg(long, default_value = "")]
        reason: String,

        #[command(flatten)]
        common: CommonArgs,
    },
    /// Remove a domain's exemption, so that its policies apply again.
    Enforce {
        /// The recipients' domain.
        domain: String,

        #[command(flatten)]
        common: CommonArgs,
    },
}

#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Exit codes: 0 done, 2 refused or unknown, 75 try again later.
pub async fn run(args: &TlsArgs) -> anyhow::Result<ExitCode> {
    let (TlsCommand::List(common)
    | TlsCommand::Exempt { common, .. }
    | TlsCommand::Enforce { common, .. }) = &args.command;
    let client = ApiClient::new(&common.server)?;
    let printed = match &args.command {
        TlsCommand::List(_) => list(&client).await.map(|listed| match common.output {
            Output::Text => page(&listed.exemptions).print(),
            Output::Json => print(to_json(&listed)?),
        }),
        TlsCommand::Exempt { domain, reason, .. } => {
            let (domain, reason) = (domain.clone(), reason.clone());
            let request = SetTlsExemptionRequest { domain, reason };
            let set = client.tls().set_tls_exemption(request).await;
            set.map(|set| match common.output {
                Output::Text => print(format!(
                    "{0} is exempt, so its mail may leave unencrypted. Workers follow within 5 seconds.\n\
                     To send its deferred mail now: postrider retry --domain {0}",
                    set.get_ref().domain
                )),
                Output::Json => print(to_json(set.get_ref())?),
            })
        }
        TlsCommand::Enforce { domain, .. } => {
            remove(&client, domain.clone()).await.map(|()| match common.output {
                Output::Text => print(format!("the TLS policies of {domain} apply again")),
                Output::Json => print(json!({ "removed": domain })),
            })
        }
    };
    match printed {
        Ok(printed) => printed.map(|()| ExitCode::SUCCESS),
        Err(status) => Ok(report(&common.server.server, &status)),
    }
}

pub(crate) async fn list(client: &ApiClient) -> Result<ListTlsExemptionsResponse, Status> {
    let listed = client.tls().list_tls_exemptions(ListTlsExemptionsRequest {}).await;
    Ok(listed?.into_inner())
}

pub(crate) async fn remove(client: &ApiClient, domain: String) -> Result<(), Status> {
    let request = RemoveTlsExemptionRequest { domain };
    client.tls().remove_tls_exemption(request).await.map(drop)
}

fn page(exemptions: &[TlsExemption]) -> Page {
    let mut page = Page::new();
    if exemptions.is_empty() {
        page.text("no domain is exempt");
        return page;
    }
    let mut table =
        Table::new([Column::Text("DOMAIN"), Column::Text("SINCE"), Column::Prose("REASON")]);
    for exemption in exemptions {
        let since = local_time(exemption.set_at.as_ref(), "");
        table.row([&exemption.domain, &since, &exemption.reason].map(Cell::new));
    }
    page.table(&table);
    page
}

//! `postrider tls`: exempts recipients' domains from their own TLS policies.

use std::process::ExitCode;

use api::v1::{
    ListTlsExemptionsRequest, ListTlsExemptionsResponse, RemoveTlsExemptionRequest,
    SetTlsExemptionRequest, TlsExemption,
};
use clap::{Args, Subcommand};
use serde_json::json;
use tonic::Status;

use crate::client::{ApiClient, CommonArgs};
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

/// Exit codes: 0 done, 2 refused or unknown, 75 try again later.
pub(crate) async fn run(args: &TlsArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        TlsCommand::List(common) => {
            let text = |listed: &ListTlsExemptionsResponse| page(&listed.exemptions).print();
            common.run(list, |listed, output| output.message(&listed, text)).await
        }
        TlsCommand::Exempt { domain, reason, common } => {
            let request = SetTlsExemptionRequest { domain: domain.clone(), reason: reason.clone() };
            let call = async |client: &ApiClient| client.tls().set_tls_exemption(request).await;
            common.ask(call, show_exempt).await
        }
        TlsCommand::Enforce { domain, common } => {
            let call = async |client: &ApiClient| remove(client, domain.clone()).await;
            let text = format!("the TLS policies of {domain} apply again");
            common.run(call, |(), output| output.line(text, json!({ "removed": domain }))).await
        }
    }
}

fn show_exempt(TlsExemption { domain, .. }: &TlsExemption) -> anyhow::Result<()> {
    print(format!(
        "{domain} is exempt, so its mail may leave unencrypted. Workers follow within 5 seconds.\n\
         To send its deferred mail now: postrider retry --domain {domain}"
    ))
}

pub(crate) async fn list(client: &ApiClient) -> Result<ListTlsExemptionsResponse, Status> {
    let listed = client.tls().list_tls_exemptions(ListTlsExemptionsRequest {}).await;
    Ok(listed?.into_inner())
}

async fn remove(client: &ApiClient, domain: String) -> Result<(), Status> {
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

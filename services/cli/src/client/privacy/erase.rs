//! `postrider erase`: erases recipients, and prints the receipt.

use std::process::ExitCode;

use api::v1::{EraseRequest, ErasureReceipt, ErasureState};
use clap::Args;

use crate::client::{ApiClient, CommonArgs, Output};
use crate::print::{Cell, Column, EXIT_LATER, Page, Table, local_time};

/// Flags of `erase`.
#[derive(Debug, Args)]
pub struct EraseArgs {
    /// The addresses to erase, up to 100.
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    #[command(flatten)]
    common: CommonArgs,
}

/// Exit codes: 0 erased, 2 refused, 75 repeat it later, because a store could not be reached.
pub(crate) async fn run(args: &EraseArgs) -> anyhow::Result<ExitCode> {
    let request = EraseRequest { tenant: args.tenant.clone(), addresses: args.addresses.clone() };
    let call = async |client: &ApiClient| client.erasure().erase(request).await;
    args.common.run(call, |receipt, output| show(receipt.get_ref(), output)).await
}

fn show(receipt: &ErasureReceipt, output: Output) -> anyhow::Result<ExitCode> {
    output.message(receipt, print_receipt)?;
    let is_pending = receipt.stores.iter().any(|store| store.state() == ErasureState::Pending);
    Ok(if is_pending { EXIT_LATER.into() } else { ExitCode::SUCCESS })
}

fn print_receipt(receipt: &ErasureReceipt) -> anyhow::Result<()> {
    let mut table =
        Table::new([Column::Text("STORE"), Column::Text("STATE"), Column::Prose("NOTE")]);
    for store in &receipt.stores {
        let state = match store.state() {
            ErasureState::Gone => "gone".to_owned(),
            ErasureState::Expires => format!("gone by {}", local_time(store.gone_by.as_ref(), "?")),
            ErasureState::Pending | ErasureState::Unspecified => "not yet".to_owned(),
        };
        table.row([&store.store, &state, &store.detail].map(Cell::new));
    }
    let keys = receipt.recipient_keys.join(", ");
    let tenant = &receipt.tenant;
    let at = local_time(receipt.erased_at.as_ref(), "?");
    let title = format!("Erasure of key {keys} from tenant {tenant} at {at}");
    Page::new().text(&title).table(&table).print()
}

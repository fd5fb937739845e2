//! The proxy, the checks of sources, and warm-up.

mod a_new_address_is_warmed_up;
mod a_source_is_checked_from_a_worker;
mod the_proxy_carries_only_our_mail;
mod workers_send_through_the_proxy;

use anyhow::ensure;
use tests::{Printed, Verbs};

/// Runs a command whose arguments have no spaces, and fails unless it succeeds.
async fn succeed(verbs: &Verbs, command: &str) -> anyhow::Result<Printed> {
    let printed = verbs.run(&command.split(' ').collect::<Vec<_>>()).await?;
    ensure!(printed.code == Some(0), "{command}: {printed:?}");
    Ok(printed)
}

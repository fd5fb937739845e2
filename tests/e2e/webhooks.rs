//! Webhooks, and the events that they carry.

mod a_bad_endpoint_harms_no_other;
mod applications_receive_events;
mod no_gap_is_silent;
mod no_webhook_is_lost;
mod no_webhook_reaches_a_private_address;
mod problems_reach_a_person;
mod waiting_requests_adapt;

use std::collections::HashSet;

use anyhow::ensure;
use postrider::local::Service;
use serde_json::Value;
use tests::{ADMIN_KEY, Cluster, Hook, PATIENCE, Printed, Setup, eventually};

use crate::PROGRAM;

/// The warning about a gap.
const MISSED: &str = "webhook has missed events; replay them";

/// A cluster that may send webhooks to loopback.
pub(crate) fn setup() -> Setup {
    let setup = Setup::new(PROGRAM).administered();
    setup.configured(|config| config.events.webhooks.allowed_networks = vec!["127.0.0.0/8".into()])
}

pub(crate) async fn start_events(cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    cluster.start_service(&Service::new(name, "events-service"))?;
    cluster.logged(name, "events service running").await
}

/// Runs `postrider webhook` for the first tenant, with the admin key. `command` is split at spaces.
async fn try_webhook(cluster: &Cluster, command: &str) -> anyhow::Result<Printed> {
    let command = format!("webhook {command} --tenant acme");
    cluster.verbs_with(ADMIN_KEY)?.run(&command.split(' ').collect::<Vec<_>>()).await
}

/// Like [`try_webhook`], and returns the output of a command that must succeed.
async fn webhook(cluster: &Cluster, command: &str) -> anyhow::Result<String> {
    let printed = try_webhook(cluster, command).await?;
    ensure!(printed.code == Some(0), "webhook {command}: {printed:?}");
    Ok(printed.out)
}

/// The entry of `webhook list` for `name`.
async fn listed(cluster: &Cluster, name: &str) -> anyhow::Result<Value> {
    let list = webhook(cluster, "list -o json").await?;
    let mut all = list.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(all.find(|webhook| webhook["name"] == name).unwrap_or_default())
}

/// The ids of the events that were accepted.
fn ids(hooks: &[Hook]) -> HashSet<String> {
    let objects = hooks.iter().filter(|hook| hook.is_accepted).flat_map(Hook::objects);
    objects.map(|object| object["data"]["id"].to_string()).collect()
}

async fn state(
    cluster: &Cluster,
    name: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> anyhow::Result<Value> {
    eventually("the webhook's state", PATIENCE, async || {
        Ok(Some(listed(cluster, name).await?).filter(&is_wanted))
    })
    .await
}

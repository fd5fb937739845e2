//! Moves a connection away from a nats-server that is cut off from the rest of its cluster.
//!
//! Such a server still answers pings, so the client library would stay with it, although it can store nothing.
//!
//! Invariant: a connection moves only if its server says that it has no leader while another server has one. A timeout
//! moves nothing, so load causes no reconnects.

use std::time::Duration;

use async_nats::Client;
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::response::Response;
use futures_util::StreamExt as _;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep, timeout_at};

use super::dial::{dial, options};
use crate::Settings;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a check waits for the response of the cluster's leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reconnects `client` whenever its server is in the minority of a partition. Runs forever.
pub(crate) async fn run(client: Client, settings: Settings) {
    loop {
        sleep(CHECK_INTERVAL).await;
        // The last check rules out an election that has ended meanwhile.
        let is_cut_off = has_leader(&client).await == Some(false)
            && Box::pin(another_has_leader(&client, &settings)).await
            && has_leader(&client).await == Some(false);
        if is_cut_off {
            let server = client.server_info().server_name;
            tracing::info!(server, "nats-server is cut off from its cluster, reconnecting");
            // The library may choose the same server again. The next check then repeats this.
            if let Err(error) = client.force_reconnect().await {
                tracing::debug!(%error, "not reconnected");
            }
        }
    }
}

/// Whether the server of `client` reaches the cluster's leader. `None` without any response.
///
/// The leader responds to this request, and so does each server that has no leader. So one error proves nothing.
async fn has_leader(client: &Client) -> Option<bool> {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let inbox = client.new_inbox();
    let mut responses = client.subscribe(inbox.clone()).await.ok()?;
    client.publish_with_reply("$JS.API.INFO", inbox, "".into()).await.ok()?;
    let mut has_leader = None;
    while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
        match serde_json::from_slice::<Response<IgnoredAny>>(&response.payload) {
            Ok(Response::Ok(_)) => return Some(true),
            Ok(Response::Err { error })
                if error.error_code() == ErrorCode::CLUSTER_NOT_AVAILABLE =>
            {
                has_leader = Some(false);
            }
            Ok(Response::Err { .. }) | Err(_) => {}
        }
    }
    has_leader
}

/// Whether a new connection, to any server that `client` knows, reaches the cluster's leader.
async fn another_has_leader(client: &Client, settings: &Settings) -> bool {
    let mut settings = settings.clone();
    settings.servers.extend(client.server_info().connect_urls);
    let Ok(options) = options(&settings, "postrider failover").await else {
        return false;
    };
    match dial(options, &settings).await {
        Ok(other) => has_leader(&other).await == Some(true),
        Err(_) => false,
    }
}

//! Gets a slot and a connection for a session. The parent module sends messages over it.

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use throttle::SlotGuard;

use super::admit::admit;
use super::pace;
use super::sender::Sender;
use crate::connect::dial::SourceFault;
use crate::connect::{Blame, Connection, NotConnected};
use crate::job::ActiveJob;
use crate::judge::{AttemptResult, Judgement};
use crate::site::Site;
use crate::site::claim::Claim;
use crate::site::session_count::SessionState;

/// If connecting takes longer than this, the site may start other sessions.
const SLOW_CONNECT: Duration = Duration::from_secs(5);

/// An open connection, its source and its slot.
pub(crate) struct AdmittedConnection {
    pub(crate) claim: Claim,
    pub(crate) slot: SlotGuard,
    pub(crate) connection: Connection,
    /// When connecting began and ended.
    pub(crate) connecting: (Timestamp, Timestamp),
}

/// Opens a connection to `site`. `None` if it is no longer needed, if connecting fails, or at
/// shutdown.
pub(crate) async fn open(sender: &Sender, site: &Arc<Site>) -> Option<AdmittedConnection> {
    let (mut claim, slot) = admit(sender, site).await?;
    let begun = sender.clock.now();
    let connector = &claim.source().outlet.connector;
    sender.settler.tally.expect_mail_on(&claim.source().path);
    let connecting = connector.connect(&site.route, site.transport);
    let connected = tokio::select! {
        connected = track_slow_connect(site, connecting) => connected,
        // `Sites` returns the waiting jobs to the queue.
        () = sender.shutdown().requested() => return None,
    };
    match connected {
        Ok(connection) => {
            claim.record_connect();
            Some(AdmittedConnection {
                claim,
                slot,
                connection,
                connecting: (begun, sender.clock.now()),
            })
        }
        Err(failure) => {
            let path = &claim.source().path;
            tracing::info!(provider = %path.provider, source = %path.source, detail = failure.detail, "no connection");
            if let Some(reply) = failure
                .reply
                .as_ref()
                .filter(|reply| reply.is_permanent() && failure.blame != Blame::Source)
            {
                sender
                    .refusal_warnings
                    .warn(&path.provider, failure.class, reply);
            }
            if !pace::record_failure(sender, site, &slot, &failure, begun).await
                && !is_about_source(sender, site, &claim, &failure).await
            {
                give_up(sender, site, &failure);
            }
            None
        }
    }
}

/// Waits for `connecting`. After [`SLOW_CONNECT`], counts the session as slow to connect.
async fn track_slow_connect<T>(site: &Site, connecting: impl Future<Output = T>) -> T {
    tokio::pin!(connecting);
    tokio::select! {
        biased;
        connected = &mut connecting => connected,
        () = tokio::time::sleep(SLOW_CONNECT) => {
            let _slow = site.count_session(SessionState::SlowToConnect);
            connecting.await
        }
    }
}

/// Whether the failure is about the source, so that the waiting jobs lose no attempt. Records it if so.
async fn is_about_source(
    sender: &Sender,
    site: &Site,
    claim: &Claim,
    failure: &NotConnected,
) -> bool {
    let (outlet, now) = (&claim.source().outlet, sender.clock.now());
    match failure.blame {
        // The relay works, but takes no more connections.
        Blame::Source if outlet.connector.relay().is_some() && claim.connections() > 0 => {
            site.pause_connecting()
        }
        Blame::Source => outlet.fail(SourceFault(failure.detail.clone()), now),
        Blame::Family => return claim.record_wrong_family(),
        // A proxy that dies while a session opens looks like a server that hangs up.
        Blame::Destination if failure.reply.is_none() && outlet.is_to_blame(now).await => {}
        Blame::Destination => return claim.record_failure(),
    }
    true
}

/// Records a failed connection. If the site has other sessions, the waiting jobs are left to them.
/// Otherwise each waiting job is settled with a failed attempt.
fn give_up(sender: &Sender, site: &Site, failure: &NotConnected) {
    site.not_connected();
    if site.has_other_sessions() {
        return;
    }
    site.pause_connecting();
    for active in site.take_all() {
        let judgement = judge_failure(sender, site, &active, failure);
        sender.settle(active, Box::new(judgement));
    }
}

/// Judges a failed connection as an attempt of `active`.
pub(super) fn judge_failure(
    sender: &Sender,
    site: &Site,
    active: &ActiveJob,
    failure: &NotConnected,
) -> Judgement {
    let result = AttemptResult::NotConnected {
        class: failure.class,
        reply: failure.reply.clone(),
        refused_at: failure.refused_at,
        detail: failure.detail.clone(),
    };
    let (hop, now) = (failure.hop.clone(), sender.clock.now());
    sender
        .judge
        .judge(&active.job, site.provider(), result, hop, now)
}

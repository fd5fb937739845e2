//! Gets a slot and a connection for a session. The parent module sends messages over it.

use std::sync::Arc;
use std::time::Duration;

use model::{EventKind, Timestamp};
use throttle::Waiter as _;
use tokio::time::timeout;

use super::admit::{admit, wait_for_slot};
use super::learning;
use super::peer::{Peer, Permit};
use super::sender::Sender;
use crate::connect::admission::{Admission, HostHealth};
use crate::connect::dial::SourceFault;
use crate::connect::{Blame, Connection, NotConnected};
use crate::job::ActiveJob;
use crate::judge::{AttemptResult, Judgement, Reaction};
use crate::site::claim::{Claim, SiteSource};
use crate::site::session_count::SessionState;
use crate::site::{DequeuePermit, Site};

/// If connecting takes longer than this, the site may start other sessions.
const SLOW_CONNECT: Duration = Duration::from_secs(5);

/// An open connection, its source and its slot.
pub(crate) struct AdmittedConnection {
    pub(crate) claim: Claim,
    pub(crate) permit: Permit,
    pub(crate) connection: Connection,
    /// When connecting began and ended.
    pub(crate) connecting: (Timestamp, Timestamp),
}

/// Opens a connection to `site`. `None` if it is no longer needed, if connecting fails, or at
/// shutdown.
pub(crate) async fn open(sender: &Sender, site: &Arc<Site>) -> Option<AdmittedConnection> {
    let mx_hosts = sender.hosts.attempt_order(&site.route);
    let host = &mx_hosts.first()?.host;
    let (mut claim, permit) = admit(sender, site, host).await?;
    let begun = sender.clock.now();
    let connector = &claim.source().active_source.connector;
    sender.settler.metrics.expect_mail_on(&permit.target.path);
    let mut permits =
        Permits { sender, site, source: claim.source(), host: host.clone(), current: Some(permit) };
    let connecting = connector.connect_within(&site.route, &mx_hosts, site.transport, &mut permits);
    let connected = tokio::select! {
        connected = track_connect(site, connecting) => connected?,
        // `Sites` returns the waiting jobs to the queue.
        () = sender.shutdown().requested() => return None,
    };
    let permit = permits.current;
    match connected {
        Ok(connection) => {
            let permit = permit?;
            claim.record_connect();
            Some(AdmittedConnection {
                claim,
                permit,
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
                sender.refusal_warnings.warn(&path.provider, failure.class, reply);
            }
            let mut reaction = None;
            if let Some(permit) = &permit {
                for (flow, domain) in site.next_messages() {
                    permit.slot.record_refused_mail(&flow, &domain);
                }
                if failure.reply.is_none() {
                    permit.slot.release_token();
                } else {
                    reaction =
                        learning::record_failure(sender, site, permit, &failure, begun).await;
                }
            }
            let is_paced = reaction == Some(Reaction::Paced);
            if !is_paced && !is_about_source(sender, site, &claim, &failure).await {
                give_up(sender, site, &failure, reaction);
            }
            None
        }
    }
}

/// Holds the slot for the MX host that an attempt is trying, and acquires a new one for the next
/// host.
struct Permits<'a> {
    sender: &'a Sender,
    site: &'a Arc<Site>,
    source: &'a SiteSource,
    /// The MX host of `current`.
    host: String,
    current: Option<Permit>,
}

impl Admission for Permits<'_> {
    async fn admit(&mut self, host: &str) -> Option<HostHealth> {
        let Self { sender, site, source, .. } = *self;
        if host != self.host {
            let peer = self.watch(Peer::find(site, host)).await;
            if let Some(earlier) =
                self.current.take_if(|permit| permit.target != peer.target(source))
            {
                earlier.slot.release_token();
            }
            if self.current.is_none() {
                // A pause or a cap can last for hours. The next attempt waits for it, or tries the first host again.
                let waiting = wait_for_slot(sender, site, source, &peer, |_| false);
                self.current = timeout(source.active_source.connector.timeouts.connect, waiting)
                    .await
                    .ok()
                    .flatten();
            }
            host.clone_into(&mut self.host);
        }
        Some(sender.host_health.of(&self.current.as_ref()?.target))
    }

    async fn watch<F: Future + Send>(&self, connecting: F) -> F::Output {
        match &self.current {
            Some(Permit { slot, target }) => {
                self.sender.host_health.watch(target, slot, connecting).await
            }
            None => connecting.await,
        }
    }
}

/// Waits for `connecting`. After [`SLOW_CONNECT`], counts the session as slow to connect, and gives up if no job is left
/// for it. Otherwise the sessions for dead hosts would outlive their jobs, and have no bound.
async fn track_connect<T>(site: &Site, connecting: impl Future<Output = T>) -> Option<T> {
    tokio::pin!(connecting);
    let _connecting = site.count_session(SessionState::Connecting);
    let mut slow: Option<_> = None;
    loop {
        match timeout(SLOW_CONNECT, &mut connecting).await {
            Ok(connected) => return Some(connected),
            Err(_) if !site.has_waiting() => return None,
            Err(_) => slow = slow.or_else(|| Some(site.count_session(SessionState::SlowToConnect))),
        }
    }
}

/// Whether the source caused the failure, so that it does not count as an attempt of the waiting
/// jobs. If so, records it.
async fn is_about_source(
    sender: &Sender,
    site: &Site,
    claim: &Claim,
    failure: &NotConnected,
) -> bool {
    let active_source = &claim.source().active_source;
    let now = sender.clock.now();
    match failure.blame {
        // The relay works, but takes no more connections.
        Blame::Source if active_source.connector.relay().is_some() && claim.connections() > 0 => {
            site.pause_connecting()
        }
        Blame::Source => active_source.fail(SourceFault(failure.detail.clone()), now),
        Blame::Family => return claim.record_wrong_family(),
        // A proxy that dies while a session opens looks like a server that hangs up.
        Blame::Destination if failure.reply.is_none() && active_source.is_at_fault(now).await => {}
        Blame::Destination => return claim.record_failure(),
    }
    true
}

/// Records a failed connection. If the site has other sessions, the waiting jobs are left to them.
/// Otherwise each waiting job is settled with a failed attempt.
///
/// If there is a backlog or a block, only one job is deferred. The others wait for the next probe
/// instead of their own retries, so they cost nothing while the site is down, and are sent as soon
/// as it is back (ADR 90).
fn give_up(sender: &Sender, site: &Site, failure: &NotConnected, reaction: Option<Reaction>) {
    site.not_connected();
    if site.has_other_sessions() {
        return;
    }
    site.pause_connecting();
    if (site.has_backlog() || reaction.is_some())
        && let Some(active) = site.turn().and_then(DequeuePermit::take)
    {
        site.not_sent();
        let judgement = judge_failure(sender, site, &active, failure, reaction);
        let is_deferred = judgement.event.next_attempt_at.is_some();
        // A job at the end of its lifetime says nothing about the others.
        let is_expired = judgement.event.kind == EventKind::Expired;
        sender.settle(active, Box::new(judgement));
        if is_deferred || is_expired {
            return;
        }
    }
    for active in site.take_all() {
        let judgement = judge_failure(sender, site, &active, failure, reaction);
        sender.settle(active, Box::new(judgement));
    }
}

/// Judges a failed connection as an attempt of `active`.
pub(super) fn judge_failure(
    sender: &Sender,
    site: &Site,
    active: &ActiveJob,
    failure: &NotConnected,
    reaction: Option<Reaction>,
) -> Judgement {
    let result = AttemptResult::NotConnected {
        class: failure.class,
        reply: failure.reply.clone(),
        refused_at: failure.refused_at,
        detail: failure.detail.clone(),
    };
    let hop = failure.hop.clone();
    let now = sender.clock.now();
    let provider = site.route.provider_of(hop.as_ref().map_or("", |hop| &hop.mx_host));
    let judgement = sender.judge.judge(&active.job, provider, result, hop, now);
    match reaction {
        Some(reaction) => sender.judge.retry_sooner(&active.job, judgement, reaction),
        None => judgement,
    }
}

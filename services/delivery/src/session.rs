//! Sends messages over one connection, one after the other. Each envelope is pipelined after the
//! previous message.

mod admit;
pub(crate) mod attempt;
mod block;
pub(crate) mod cpu;
pub(crate) mod host_health;
pub(crate) mod hosted_refusals;
mod learning;
pub(crate) mod open;
pub(crate) mod outgoing;
mod peer;
pub(crate) mod refusal_warnings;
mod reroute;
pub(crate) mod sender;
mod worker_steps;

use std::time::Duration;

use classify::SmtpStage;
use fair_queue::FairPermit;
use model::{EventKind, Timestamp};
use throttle::{Limits, SlotGuard};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use self::admit::other_source_is_free;
use self::attempt::{IsFirst, attempt};
use self::host_health::{SLOW_AFTER, watch_quit};
use self::open::AdmittedConnection;
use self::outgoing::{BodyEncoding, Outgoing, Unsendable};
use self::peer::{Permit, limits};
use self::sender::Sender;
use crate::connect::Connection;
use crate::job::ActiveJob;
use crate::judge::Disposition;
use crate::message::bodies::is_large;
use crate::site::claim::Claim;
use crate::site::session_count::SessionState;
use crate::site::{DequeuePermit, Site};

/// A session is stalled if one message takes longer than this. Other sessions then take its next
/// message and the waiting jobs.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A connection waits for a token for this multiple of the idle timeout, and at least for
/// [`MIN_TOKEN_TIMEOUT`].
const TOKEN_TIMEOUT_FACTOR: u32 = 12;
const MIN_TOKEN_TIMEOUT: Duration = Duration::from_secs(1);
/// A message that takes longer than this to prepare needs a new token.
const MAX_TOKEN_AGE: Duration = Duration::from_millis(750);

/// Sends the site's jobs until none is left, the connection is used up, its slot is preempted, or
/// shutdown begins.
pub(crate) async fn run(sender: &Sender, site: &Site, opened: AdmittedConnection) {
    let mut session_loop = SessionLoop {
        sender,
        site,
        claim: opened.claim,
        permit: opened.permit,
        connection: opened.connection,
        connecting: Some(opened.connecting),
        sending: sender.clock.now(),
        sent: 0,
        following: None,
        completion: None,
    };
    while let Some(outgoing) = session_loop.next_message().await {
        let is_last = session_loop.is_used_up();
        if !is_last {
            session_loop.look_ahead(&outgoing).await;
        }
        session_loop.wait_for_completion_record().await;
        session_loop.wait_for_signature(&outgoing).await;
        let disposition = session_loop.send(&outgoing).await;
        session_loop.update_site(&disposition);
        session_loop.update_host_health(&disposition);
        if !is_last {
            session_loop.take_slot_back().await;
        }
        session_loop.conclude(outgoing, disposition).await;
        if is_last || !session_loop.can_continue() {
            break;
        }
    }
    session_loop.wait_for_completion_record().await;
    let slot = session_loop.permit.slot;
    watch_quit(&slot, session_loop.connection.session.quit()).await;
    slot.release().await;
}

struct SessionLoop<'a> {
    sender: &'a Sender,
    site: &'a Site,
    claim: Claim,
    permit: Permit,
    connection: Connection,
    /// When connecting began and ended. Only the trace of the first message shows it.
    connecting: Option<(Timestamp, Timestamp)>,
    /// When sending of the current message began.
    sending: Timestamp,
    /// Messages sent, including the current one.
    sent: u32,
    /// The next message, prepared for pipelining.
    following: Option<Outgoing>,
    /// Resolves when the previous message has its completion record.
    completion: Option<oneshot::Receiver<()>>,
}

impl SessionLoop<'_> {
    async fn next_message(&mut self) -> Option<Outgoing> {
        let outgoing = match self.following.take() {
            Some(outgoing) => outgoing,
            None => {
                wait_for_message(self.sender, self.site, self.encoding(), &self.claim, &self.permit)
                    .await?
            }
        };
        self.sent += 1;
        self.claim.record_message();
        Some(outgoing)
    }

    fn encoding(&self) -> BodyEncoding {
        BodyEncoding::accepted_by(&self.connection)
    }

    /// Whether the current message must be the last on this connection.
    fn is_used_up(&self) -> bool {
        let slot = &self.permit.slot;
        self.sent >= slot.max_messages() || slot.is_wanted() || !slot.is_valid()
    }

    /// Prepares the next message, so that its envelope can be pipelined. Skipped after a large
    /// message: sessions that hold memory for one body while they wait for another could deadlock.
    async fn look_ahead(&mut self, current: &Outgoing) {
        if self.site.is_responsive() && !is_large(current.active.job.body_size) {
            let encoding = self.encoding();
            let permit = &self.permit;
            self.following =
                try_next_message(self.sender, self.site, encoding, &self.claim, permit, current)
                    .await;
        }
    }

    /// Sends a message, followed by the envelope of the next one. Releases the next one if the
    /// session stalls or shutdown begins.
    async fn send(&mut self, outgoing: &Outgoing) -> Disposition {
        let sender = self.sender;
        let site = self.site;
        let is_first = self.is_first();
        self.sending = sender.clock.now();
        let next = self.following.as_ref();
        let next = next.map(|outgoing| outgoing.envelope.clone());
        let connection = &mut self.connection;
        let traced = sender.settler.traces.carried(&outgoing.active.job.traceparent);
        let sending =
            attempt(sender, site, &self.permit, connection, outgoing, next.as_ref(), is_first);
        let sending = telemetry::following(traced, sending);
        tokio::pin!(sending);
        tokio::select! {
            biased;
            disposition = &mut sending => disposition,
            next_disposition = stall_or_shutdown(sender) => {
                outgoing.active.window_permit.stall(&outgoing.active.job.tenant);
                let _stalled = site.count_session(SessionState::Stalled);
                let releasing = release_next(sender, site, self.following.take(), next_disposition);
                tokio::join!(sending, releasing, outgoing.clear_suspicion(sender)).0
            }
        }
    }

    fn is_first(&self) -> IsFirst {
        match self.sent {
            1 => IsFirst::Yes,
            _ => IsFirst::No,
        }
    }

    /// Updates the site after a message. Only the first message of a connection affects the circuit
    /// breaker. The breaker opens if the connection ended without a reply or with 421. Any other
    /// reply is about the message. So is a 421 after the final dot, if the site accepts other
    /// messages. A throttling reply is left to the throttle.
    fn update_site(&self, disposition: &Disposition) {
        let (Disposition::Settle(judgement), site) = (disposition, self.site) else {
            return;
        };
        if judgement.event.kind == EventKind::Delivered {
            site.record_delivery();
        }
        if self.is_first() == IsFirst::No {
            return;
        }
        let was_read = judgement.refused_at == Some(SmtpStage::EndOfData);
        let reply = judgement.event.reply.as_ref();
        let is_about_message = reply.is_some_and(|reply| reply.code() != 421)
            || was_read && site.has_delivered_recently();
        if self.connection.session.is_reusable() || is_about_message || judgement.is_paced {
            site.resume_connecting();
        } else {
            site.pause_connecting();
            site.not_sent();
        }
    }

    /// Records an MX host as prompt after the first message of a connection.
    fn update_host_health(&self, disposition: &Disposition) {
        let (Disposition::Settle(judgement), Some((begun, connected))) =
            (disposition, self.connecting)
        else {
            return;
        };
        let sending = self.sender.clock.now().duration_since(self.sending);
        if judgement.event.reply.is_some()
            && sending.max(connected.duration_since(begun)).unsigned_abs() < SLOW_AFTER
        {
            self.sender.host_health.record_responsive(&self.permit.target);
        }
    }

    /// Retires the connection if its slot was set aside, and the path has no room for it now.
    async fn take_slot_back(&mut self) {
        if self.can_continue() && !self.permit.slot.take_back().await {
            self.connection.is_retired = true;
        }
    }

    /// Applies `disposition` to the job. Puts the next message back if the connection cannot continue.
    async fn conclude(&mut self, outgoing: Outgoing, disposition: Disposition) {
        let mut active = match disposition {
            Disposition::Settle(_) => outgoing.close(self.sender).await,
            _ => outgoing.close_unsent(self.sender).await,
        };
        active.times.sending = Some(self.sending);
        active.times.connecting = self.connecting.take();
        if !self.can_continue() {
            // The next job goes back first, so that the order stays the same if the current job
            // goes back, too.
            let next = self.following.take();
            release_next(self.sender, self.site, next, Disposition::PutBack).await;
        }
        self.completion = dispose(self.sender, self.site, active, disposition).await;
        if self.following.is_none() {
            // Take no token meanwhile. Sessions that waited for Redis with tokens would send in a burst.
            self.wait_for_completion_record().await;
            self.withdraw_envelope().await;
        }
    }

    /// Withdraws a pipelined envelope, if there is one. Shutdown does not wait for this, because no
    /// content was sent.
    async fn withdraw_envelope(&mut self) {
        let Permit { slot, target } = &self.permit;
        let session = &mut self.connection.session;
        tokio::select! {
            biased;
            () = self.sender.host_health.watch(target, slot, session.withdraw()) => {}
            () = self.sender.shutdown().requested() => {}
        }
    }

    /// Whether another message can be sent.
    fn can_continue(&self) -> bool {
        self.connection.session.is_reusable() && !self.connection.is_retired
    }
}

/// Applies `disposition` to the next message, which this connection will not send.
async fn release_next(
    sender: &Sender,
    site: &Site,
    next: Option<Outgoing>,
    disposition: Disposition,
) {
    if let Some(next) = next {
        dispose(sender, site, next.close_unsent(sender).await, disposition).await;
    }
}

/// Resolves when the session stalls or shutdown begins. Returns what to do with the next message.
async fn stall_or_shutdown(sender: &Sender) -> Disposition {
    tokio::select! {
        () = tokio::time::sleep(STALLED_AFTER) => Disposition::PutBack,
        () = sender.shutdown().requested() => Disposition::GiveBack,
    }
}

/// Waits for a job and a token, and prepares the message. `None` after a timeout, if the slot is
/// preempted, or at shutdown.
///
/// Under a low rate limit, the wait for a token may be longer than the server keeps an idle
/// connection. The session then ends, and a new one connects when it has a token.
async fn wait_for_message(
    sender: &Sender,
    site: &Site,
    encoding: BodyEncoding,
    claim: &Claim,
    Permit { slot, target }: &Permit,
) -> Option<Outgoing> {
    let token_timeout = (sender.idle * TOKEN_TIMEOUT_FACTOR).max(MIN_TOKEN_TIMEOUT);
    loop {
        let turn = tokio::select! {
            biased;
            () = sender.shutdown().requested() => return None,
            turn = site.next_turn(sender.idle) => turn?,
            () = slot.wanted() => return None,
        };
        let limits = limits(sender, claim.source(), &target.path);
        let token_wait = claim.count_token_wait();
        tokio::select! {
            biased;
            () = sender.shutdown().requested() => return None,
            () = slot.token(&limits) => {}
            () = tokio::time::sleep(token_timeout) => return None,
            () = other_source_is_free(sender, site, claim) => return None,
            () = slot.wanted() => return None,
        }
        drop(token_wait);
        let granted_at = Instant::now();
        if let Some(outgoing) = first_sendable(sender, site, encoding, slot, turn).await {
            if granted_at.elapsed() > MAX_TOKEN_AGE {
                replace_token(slot, &limits).await;
            }
            return Some(outgoing);
        }
        slot.refund();
    }
}

/// Takes a new token for a message that took long to prepare, usually because Redis failed during its send lock. The
/// bucket has filled up meanwhile, so with its old token the message would come on top of a full burst.
async fn replace_token(slot: &SlotGuard, limits: &Limits) {
    if timeout(MIN_TOKEN_TIMEOUT, slot.token(limits)).await.is_ok() {
        slot.refund();
    }
}

/// Prepares the first waiting job that can be sent. Jobs that cannot be sent do not use up the
/// token.
async fn first_sendable<'site>(
    sender: &Sender,
    site: &'site Site,
    encoding: BodyEncoding,
    slot: &SlotGuard,
    turn: DequeuePermit<'site>,
) -> Option<Outgoing> {
    let mut next = Some(turn);
    while let Some(turn) = next {
        let cpu = sender.cpu.permit(site, None).await;
        if let Some(outgoing) = prepare_or_dispose(sender, site, encoding, cpu, turn.take()?).await
        {
            return Some(outgoing);
        }
        let can_continue = !sender.shutdown().is_requested() && !slot.is_wanted();
        next = site.turn().filter(|_| can_continue);
    }
    None
}

/// Prepares the message after `current`, if a job and a token are available now.
async fn try_next_message(
    sender: &Sender,
    site: &Site,
    encoding: BodyEncoding,
    claim: &Claim,
    Permit { slot, target }: &Permit,
    current: &Outgoing,
) -> Option<Outgoing> {
    if sender.shutdown().is_requested() {
        return None;
    }
    let turn = site.turn()?;
    slot.take(&limits(sender, claim.source(), &target.path)).await.ok()?;
    let cpu = sender.cpu.permit(site, Some(current)).await;
    let outgoing = match turn.take() {
        Some(active) => prepare_or_dispose(sender, site, encoding, cpu, active).await,
        None => None,
    };
    if outgoing.is_none() {
        slot.refund();
    }
    outgoing
}

async fn prepare_or_dispose(
    sender: &Sender,
    site: &Site,
    encoding: BodyEncoding,
    cpu: FairPermit,
    mut active: ActiveJob,
) -> Option<Outgoing> {
    active.times.taken = Some(sender.clock.now());
    match sender.cpu.prepare(cpu, Outgoing::prepare(sender, site, encoding, active)).await {
        Ok(outgoing) => Some(outgoing),
        Err(Unsendable { active, disposition }) => {
            dispose(sender, site, active, disposition).await;
            None
        }
    }
}

/// Applies `disposition` to a job. If that settles the job, returns the receiver of [`Sender::settle`].
async fn dispose(
    sender: &Sender,
    site: &Site,
    mut active: ActiveJob,
    disposition: Disposition,
) -> Option<oneshot::Receiver<()>> {
    match disposition {
        Disposition::Settle(judgement) => return Some(sender.settle(active, judgement)),
        Disposition::PutBack => site.put_back(active),
        Disposition::Move => {
            active.was_moved = true;
            site.put_back(active);
        }
        Disposition::GiveBack => {
            site.not_sent();
            active.give_back().await;
        }
        Disposition::GiveBackAfter(delay) => {
            site.not_sent();
            active.requeue_after(delay).await;
        }
        Disposition::Leave => {
            site.not_sent();
            tracing::info!(job = %active.job.id, "another worker may have the job, leaving it to that worker");
        }
    }
    None
}

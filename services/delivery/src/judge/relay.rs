//! Distinguishes a relay's rejection of our account from its rejection of one message, without
//! relying on the reply text (ADR 66).
//!
//! Compares the rejection with the relay's other replies in this worker, both to all mail and to
//! mail from the same sender. It only ever defers the rejected job, so that one tenant's bad mail
//! cannot stop the relay for others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use classify::SmtpStage;
use model::{
    Address, BounceClass, Domain, EnhancedCode, Event, EventKind, Job, JobId, RecipientKey, Tenant,
    Timestamp,
};
use parking_lot::Mutex;

use super::{Judge, Judgement, PACED_DELAY};
use crate::cache::{Cache, Expiry};

/// If this many recipients get the same rejection with no acceptance in between, the rejection
/// applies to our account.
const RUN: usize = 3;
/// A relay counts as accepting other mail if it has accepted a message within this time.
const RECENTLY: Duration = Duration::from_secs(15 * 60);
/// A rejection that blames neither the address nor the content becomes final only on this
/// repetition, if there is nothing to compare it with or if it has stopped all mail meanwhile.
const MAX_REFUSALS: u32 = 5;
/// How long a rejection stays classified as account-wide after rejected mail was accepted on retry.
/// Long enough for a daily quota to run out again.
const KNOWN_FOR: Duration = Duration::from_secs(36 * 3600);
/// The cache capacities. An evicted job only needs one more attempt.
const MAX_JOBS: u64 = 100_000;
const MAX_GROUPS: usize = 10_000;
const MAX_KINDS: usize = 100;

/// Why a rejection is not blamed on its message. Stronger reasons compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RelaySuspicion {
    /// There are too few replies to compare it with yet.
    Open,
    /// It applies to our account.
    Account,
}

/// The recent replies of one relay.
pub(crate) struct RelayReplies {
    /// Only the groups that have had a refusal.
    seen: Cache<Group, Arc<Mutex<Seen>>>,
    /// Retries come in the order of their refusals, so a full LRU cache would evict each job just before its retry.
    deferred: moka::sync::Cache<JobId, Deferred>,
}

/// A set of mail that a relay may reject as a whole, because a quota or a permission applies to it.
#[derive(PartialEq, Eq, Hash)]
enum Group {
    All,
    FromDomain(Tenant, Domain),
    Sender(Tenant, Option<Address>),
}

/// The recent replies to one group's mail.
#[derive(Default)]
struct Seen {
    /// The start time of the latest accepted attempt.
    accepted_at: Option<Timestamp>,
    /// The first recipients that got each refusal since then.
    runs: HashMap<Kind, Vec<RecipientKey>>,
    /// When each kind of rejection last hit `RUN` recipients in a row.
    stopped_at: HashMap<Kind, Timestamp>,
    /// The kinds of rejection that stopped all of the group's mail and later cleared, each with its
    /// expiry.
    known: HashMap<Kind, Timestamp>,
}

/// The codes and class of a rejection. The text is ignored, because it can contain ids, addresses
/// and times.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Kind {
    stage: SmtpStage,
    code: u16,
    enhanced: Option<EnhancedCode>,
    class: BounceClass,
}

/// The last rejection of a job that was deferred because the rejection may apply to our account.
#[derive(Clone, Copy)]
struct Deferred {
    kind: Kind,
    at: Timestamp,
    count: u32,
    /// The result for each of the job's groups.
    doubts: [Option<RelaySuspicion>; 3],
}

impl Default for RelayReplies {
    fn default() -> Self {
        Self {
            seen: Cache::new(MAX_GROUPS, Expiry::Never),
            deferred: moka::sync::Cache::new(MAX_JOBS),
        }
    }
}

impl RelayReplies {
    /// Records the reply to an attempt of `job` that started at `began`. If a rejection may apply
    /// to our account, changes `judgement` so that the job is deferred and its recipient is not
    /// blamed.
    pub(crate) fn review(
        &self,
        judge: &Judge,
        job: &Job,
        began: Timestamp,
        judgement: &mut Judgement,
    ) -> Option<RelaySuspicion> {
        let event = &mut judgement.event;
        let earlier = (job.attempt > 0).then(|| self.deferred.remove(&job.id));
        let earlier = earlier.flatten();
        let now = event.occurred_at;
        if event.kind == EventKind::Delivered {
            self.accept(job, began, earlier);
            return None;
        }
        let kind = Kind::of(judgement.refused_at?, event)?;
        let earlier = earlier.filter(|earlier| earlier.kind == kind);
        let doubts = Group::of(job).map(|group| {
            let seen = self.seen.get_or_insert_with(group, Arc::default);
            seen.lock().refuse(kind, job, earlier, event)
        });
        let doubt = doubts.into_iter().flatten().max()?;
        let at = now;
        let count = earlier.map_or(1, |earlier| earlier.count + 1);
        self.deferred.insert(job.id, Deferred { kind, at, count, doubts });
        if event.kind == EventKind::Bounced {
            let soon = now.checked_add(PACED_DELAY).ok();
            let soon = soon.filter(|soon| job.attempt == 0 && *soon < job.expires_at);
            event.next_attempt_at =
                soon.or_else(|| judge.backoff.next(event.attempt, now, job.expires_at));
            event.kind = match event.next_attempt_at {
                Some(_) => EventKind::Deferred,
                None => EventKind::Expired,
            };
        }
        event.bounce_class = Some(BounceClass::Policy);
        event.is_dead_address = false;
        event.detail = doubt.detail().to_owned();
        Some(doubt)
    }

    fn accept(&self, job: &Job, began: Timestamp, earlier: Option<Deferred>) {
        for (index, group) in Group::of(job).iter().enumerate() {
            if let Some(seen) = self.seen.get(group) {
                let ended = earlier
                    .filter(|earlier| earlier.doubts[index] == Some(RelaySuspicion::Account));
                seen.lock().accept(began, ended.map(|ended| ended.kind));
            }
        }
    }
}

impl Group {
    fn of(job: &Job) -> [Self; 3] {
        [
            Self::All,
            Self::FromDomain(job.tenant.clone(), job.from_domain.clone()),
            Self::Sender(job.tenant.clone(), job.sender.clone()),
        ]
    }
}

impl RelaySuspicion {
    fn detail(self) -> &'static str {
        match self {
            Self::Open => {
                "the relay's refusal may be about the account, and not about this message"
            }
            Self::Account => {
                "the relay refuses other mail in the same way; check the account there"
            }
        }
    }
}

impl Kind {
    /// `None` if the refusal neither ends the job nor counts against its recipient, or if the size is the cause.
    fn of(stage: SmtpStage, event: &Event) -> Option<Self> {
        use BounceClass::{BadDomain, InactiveMailbox, InvalidRecipient, MailboxFull};

        let reply = event.reply.as_ref()?;
        let class = event.bounce_class?;
        let matters = match class {
            InvalidRecipient | InactiveMailbox | BadDomain | MailboxFull => true,
            BounceClass::MessageTooLarge => false,
            _ => event.kind == EventKind::Bounced,
        };
        matters.then(|| Self { stage, code: reply.code(), enhanced: reply.enhanced(), class })
    }
}

impl Seen {
    /// Records an accepted attempt. `ended` is the account-wide rejection that the same job got
    /// earlier, if any.
    fn accept(&mut self, began: Timestamp, ended: Option<Kind>) {
        self.accepted_at = self.accepted_at.max(Some(began));
        self.runs.clear();
        if let Some(kind) = ended {
            self.known.retain(|_, until| began < *until);
            self.known.insert(kind, began + KNOWN_FOR);
        }
    }

    fn refuse(
        &mut self,
        kind: Kind,
        job: &Job,
        earlier: Option<Deferred>,
        event: &Event,
    ) -> Option<RelaySuspicion> {
        let is_run = self.extend_run(kind, job.recipient_key);
        let now = event.occurred_at;
        let is_known = self.known.get(&kind).is_some_and(|until| now < *until);
        let takes_other_mail =
            (self.accepted_at.zip(earlier)).is_some_and(|(accepted_at, earlier)| {
                earlier.at < accepted_at && now < accepted_at + RECENTLY
            });
        let is_clear = event.is_dead_address || kind.class == BounceClass::Content;
        if is_run {
            self.stopped_at.retain(|_, at| now < *at + KNOWN_FOR);
            self.stopped_at.insert(kind, now);
        }
        // A rolling 24-hour quota lets occasional messages through, so one acceptance proves
        // little.
        let may_be_quota = !is_clear
            && self.stopped_at.get(&kind).zip(earlier).is_some_and(|(stopped_at, earlier)| {
                earlier.at <= *stopped_at && earlier.count + 1 < MAX_REFUSALS
            });
        if is_known || may_be_quota || is_run && !takes_other_mail {
            return Some(RelaySuspicion::Account);
        }
        let is_confirmed =
            |earlier: Deferred| takes_other_mail || is_clear || earlier.count + 1 >= MAX_REFUSALS;
        (event.kind == EventKind::Bounced && !earlier.is_some_and(is_confirmed))
            .then_some(RelaySuspicion::Open)
    }

    /// Adds `recipient` to the run of rejections of this `kind`. Returns whether the run is long
    /// enough to blame our account.
    fn extend_run(&mut self, kind: Kind, recipient: RecipientKey) -> bool {
        if self.runs.len() >= MAX_KINDS && !self.runs.contains_key(&kind) {
            return true;
        }
        let run = self.runs.entry(kind).or_default();
        if run.len() < RUN && !run.contains(&recipient) {
            run.push(recipient);
        }
        run.len() == RUN
    }
}

#[cfg(test)]
mod tests;

//! Detects a rate limit behind temporary failures that do not name one, by testing whether a lower
//! rate helps (ADR 66).
//!
//! 1. Count first attempts. Retries would mislead: greylisting lets them pass, and a broken mailbox never does.
//! 2. If many are refused while others pass, send a little less than was accepted, as a trial.
//! 3. If the share of refusals stays, it is noise: return to the former rate, and tolerate that share for a while.
//! 4. If it falls, the cause may have ended by itself. So only a second such trial makes its rate the limit.
//! 5. The limit grows until step 2, and ends unless a trial confirms it.
//! 6. A trial or limit that rests on the refusals of one tenant ends when another tenant's mail passes.

use std::ops::AddAssign;

use model::Tenant;
use serde::{Deserialize, Serialize};

use super::block::bit;
use super::rate_rule::Replies;
use super::{HOUR, Seconds};

/// A sample ends with this many refusals or attempts, within these times.
const SAMPLE_REFUSALS: u32 = 20;
const SAMPLE_ATTEMPTS: u32 = 200;
const MIN_SAMPLE_TIME: Seconds = 1.0;
const MAX_SAMPLE_TIME: Seconds = 120.0;
/// A longer gap between replies means a lack of mail, and says nothing about a rate.
const MAX_GAP: Seconds = 2.0;
/// The share of refusals, above the noise, that starts a trial.
const ALARM: f64 = 0.1;
/// Two shares differ if they are this many standard errors apart, with at least so many attempts in the trial.
const SIGNIFICANT: f64 = 2.5;
const MIN_TRIAL_ATTEMPTS: u32 = 10;
/// Replies during this time at the start of a trial still reflect the former rate.
const SETTLING: Seconds = 1.0;
/// A trial's rate is this fraction of the accepted rate. The next two constants are its floors: a
/// fraction of the sent rate, and an absolute rate.
const MARGIN: f64 = 0.9;
const DEEPEST_CUT: f64 = 0.125;
const MIN_RATE: f64 = 1.0;
/// The growth of a limit with each sample that starts no trial.
const GROWTH: f64 = 1.05;
/// How long a trial that has helped is remembered, and its limit applies.
const MEMORY: Seconds = 600.0;
/// A baseline is tolerated for this time, or for this multiple of its trial. The time doubles with each trial that fails.
const MIN_REST: Seconds = 30.0;
const REST_TRIALS: f64 = 10.0;

/// Attempts, and how many got a temporary refusal that names no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    tried: u32,
    pub(crate) refused: u32,
    /// Bit sets of the tenants with attempts and with refusals.
    tried_by: u64,
    refused_of: u64,
}

/// The state of the rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImplicitLimit {
    sample: Sample,
    /// The samples since the last trial. For a provider that counts in long windows, one sample is too short.
    history: Sample,
    /// The number of consecutive refusals.
    in_a_row: u32,
    seen_at: Seconds,
    trial: Option<RateProbe>,
    /// When a trial has last helped.
    helped_at: Option<Seconds>,
    /// The rate, and when it was found.
    limit: Option<(f64, Seconds)>,
    noise: BaselineRefusals,
    /// The tenants with refusals since the first trial, as in [`Counts`].
    refused_of: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Sample {
    counts: Counts,
    /// All replies, also those that are not in `counts`.
    replies: u32,
    time: Seconds,
    /// Whether the provider has refused everything for a while.
    was_closed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct RateProbe {
    rate: f64,
    from: Seconds,
    /// The counts at the former rate.
    before: Counts,
}

/// A share of refusals that does not depend on our rate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct BaselineRefusals {
    share: f64,
    since: Seconds,
    rest: Seconds,
}

impl Counts {
    /// One attempt of `tenant`, or of all, with 0 or 1 refusals.
    pub(crate) fn of(tenant: Option<&Tenant>, refused: u32) -> Self {
        let tried_by = tenant.map_or(u64::MAX, bit);
        Self { tried: 1, refused, tried_by, refused_of: tried_by * u64::from(refused) }
    }

    fn share(self) -> f64 {
        f64::from(self.refused) / f64::from(self.tried.max(1))
    }

    fn has_passed(self) -> bool {
        self.tried > self.refused
    }

    /// Whether the refusals are confined to one tenant. A limit on our IP address would affect all
    /// tenants alike.
    fn is_one_tenants(self) -> bool {
        self.refused_of.count_ones() == 1 && self.tried_by != self.refused_of
    }

    /// Whether the refusal ratio is significantly below that of `before`.
    fn is_below(self, before: Self) -> bool {
        let mut both = before;
        both += self;
        let variance = both.share() * (1.0 - both.share());
        let error = (variance / f64::from(self.tried) + variance / f64::from(before.tried)).sqrt();
        self.tried >= MIN_TRIAL_ATTEMPTS && before.share() - self.share() > SIGNIFICANT * error
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.tried += other.tried;
        self.refused += other.refused;
        self.tried_by |= other.tried_by;
        self.refused_of |= other.refused_of;
    }
}

impl Sample {
    fn add(&mut self, counts: Counts, replies: u32, time: Seconds) {
        self.counts += counts;
        self.replies += replies;
        self.time += time;
    }

    fn sent_rate(&self) -> f64 {
        f64::from(self.replies) / self.time
    }

    fn accepted_rate(&self) -> f64 {
        self.sent_rate() * (1.0 - self.counts.share())
    }

    fn is_complete(&self) -> bool {
        self.counts.refused >= SAMPLE_REFUSALS || self.replies >= SAMPLE_ATTEMPTS
    }
}

impl ImplicitLimit {
    /// The current rate cap: that of a running trial, or the limit that was found.
    pub(crate) fn rate(&self) -> Option<f64> {
        self.trial.map(|trial| trial.rate).or(self.limit())
    }

    pub(crate) fn limit(&self) -> Option<f64> {
        self.limit.map(|(rate, _)| rate)
    }

    /// When the limit was found.
    pub(crate) fn found_at(&self) -> Option<Seconds> {
        self.limit.map(|(_, at)| at)
    }

    /// Whether the rate must not grow by other rules.
    pub(crate) fn holds_rate(&self) -> bool {
        self.rate().is_some() || self.in_a_row >= SAMPLE_REFUSALS
    }

    pub(crate) fn forget_old(&mut self, now: Seconds) {
        self.helped_at.take_if(|at| now > *at + MEMORY);
        self.limit.take_if(|(_, at)| now > *at + MEMORY);
        if now > self.seen_at + MAX_SAMPLE_TIME {
            self.start_anew();
        }
    }

    /// Learns from `replies`, which were sent under the limit `rate`.
    pub(crate) fn observe(&mut self, replies: &Replies, rate: f64, now: Seconds) {
        self.end_if_one_tenants(replies);
        let mut counts = replies.first;
        if self.helped_at.is_some() {
            // Deferred mail is retried, and the retries may be all the mail that is left.
            counts += replies.retries;
        }
        let time = (now - self.seen_at).clamp(0.0, MAX_GAP);
        self.seen_at = now;
        match self.trial {
            Some(trial) if now < trial.from => {}
            Some(trial) => {
                self.sample.add(counts, replies.passed, time);
                self.judge_trial(trial, now);
            }
            None if counts.has_passed() || self.history.counts.has_passed() => {
                self.sample.add(counts, replies.passed, time);
                self.history.add(counts, replies.passed, time);
                self.in_a_row =
                    if counts.has_passed() { 0 } else { self.in_a_row + counts.refused };
                self.sample.was_closed |= self.in_a_row >= SAMPLE_REFUSALS;
                self.judge_sample(rate, now);
            }
            // Nothing shows yet that the provider takes any new mail.
            None => {}
        }
    }

    /// Ends a trial or limit that rests on one tenant's refusals. A tenant that is alone on a path
    /// can cause any pattern of refusals. If the limit is real, it is found again.
    fn end_if_one_tenants(&mut self, replies: &Replies) {
        if self.rate().is_none() && self.helped_at.is_none() {
            self.refused_of = 0;
            return;
        }
        let mut counts = replies.first;
        counts += replies.retries;
        self.refused_of |= counts.refused_of;
        if self.refused_of.count_ones() == 1 && counts.tried_by & !self.refused_of != 0 {
            self.limit = None;
            self.helped_at = None;
            self.refused_of = 0;
            self.start_anew();
        }
    }

    fn judge_sample(&mut self, rate: f64, now: Seconds) {
        let sample = self.sample;
        let is_complete =
            sample.is_complete() && sample.time >= MIN_SAMPLE_TIME && self.in_a_row == 0;
        if !is_complete && sample.time < MAX_SAMPLE_TIME {
            return;
        }
        let sent = sample.sent_rate().min(rate);
        if is_complete && self.is_alarming(sample.counts, now) && sent > MIN_RATE {
            let accepted = if sample.was_closed {
                self.history.accepted_rate().max(sample.accepted_rate())
            } else {
                sample.accepted_rate()
            };
            self.start_anew();
            self.refused_of |= sample.counts.refused_of;
            self.trial = Some(RateProbe {
                rate: (MARGIN * accepted.min(sent)).max(DEEPEST_CUT * sent).max(MIN_RATE),
                from: now + SETTLING,
                before: sample.counts,
            });
            return;
        }
        self.sample = Sample::default();
        if !is_complete || self.history.time > MEMORY {
            self.start_anew();
        }
        // If another limit is lower, this one can no longer be confirmed.
        self.limit.take_if(|(limit, _)| *limit > rate);
        if let Some((limit, _)) = &mut self.limit {
            *limit *= GROWTH;
        }
    }

    fn is_alarming(&self, counts: Counts, now: Seconds) -> bool {
        let BaselineRefusals { share, since, rest } = self.noise;
        let noise = if now < since + rest { share } else { 0.0 };
        let error = (noise * (1.0 - noise) / f64::from(counts.tried.max(1))).sqrt();
        counts.refused >= SAMPLE_REFUSALS
            && counts.share() > noise + ALARM.max(SIGNIFICANT * error)
            && !counts.is_one_tenants()
    }

    fn judge_trial(&mut self, trial: RateProbe, now: Seconds) {
        let sample = self.sample;
        if sample.time < MIN_SAMPLE_TIME {
            return;
        }
        if sample.counts.is_below(trial.before) {
            if self.helped_at.replace(now).is_some() {
                self.limit = Some((trial.rate, now));
                self.noise.rest = 0.0;
            }
        } else if sample.is_complete() || sample.time >= MAX_SAMPLE_TIME {
            let mut both = trial.before;
            both += sample.counts;
            let rest = (2.0 * self.noise.rest).max(REST_TRIALS * sample.time);
            self.helped_at = None;
            self.noise = BaselineRefusals {
                share: both.share(),
                since: now,
                rest: rest.clamp(MIN_REST, HOUR),
            };
        } else {
            return;
        }
        self.start_anew();
    }

    fn start_anew(&mut self) {
        (self.sample, self.history) = Default::default();
        self.trial = None;
        self.in_a_row = 0;
    }
}

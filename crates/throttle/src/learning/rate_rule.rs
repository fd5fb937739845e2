//! Learns a provider's rate limit: measures the rate that it accepts, and stays just below that
//! (ADR 50).
//!
//! 1. Grow fast until the provider refuses more than a few messages.
//! 2. Pause, and then probe with single messages until one is accepted.
//! 3. Cut the rate to a little less than the provider has accepted since the previous cut.
//! 4. Hold that rate for a while, and then grow slowly until step 2.
//!
//! This needs replies that name a limit. `unnamed` handles other temporary failures, and can hold
//! the rate lower. A `block` is paused and probed as in step 2, but resumes at the starting rate.

use model::Class;
use serde::{Deserialize, Serialize};

use super::block::{MIN_REFUSALS, Streak};
use super::implicit_limit::{Counts, ImplicitLimit};
use super::{DAY, HOUR, Seconds};

/// Growth per second before the first cut, and per tick after it.
const FAST_GROWTH: f64 = 1.2;
const SLOW_GROWTH: f64 = 1.05;
/// A tick is the time for this many messages, from a second to a minute. So slow paths learn from as many replies
/// as fast ones.
const TICK_MESSAGES: f64 = 50.0;
/// After a cut, the rate holds for this many ticks, or this many times as long as the provider was closed.
const HOLD_TICKS: f64 = 20.0;
const HOLD_CLOSURES: f64 = 10.0;
/// The thresholds for a pause, as (refusals, among this many recent replies): a burst, or a steady
/// trickle. Fewer refusals are noise.
const ALARMS: [(f64, f64); 2] = [(7.5, 50.0), (25.0, 500.0)];
const FIRST_PAUSE: Seconds = 1.0;
const PAUSE_GROWTH: f64 = 1.5;
const MAX_PAUSE: Seconds = 600.0;
/// The share of the measured rate that is used.
const MARGIN: f64 = 0.96;
/// Rates are in messages per second.
const MIN_RATE: f64 = 1.0 / 60.0;
const MAX_RATE: f64 = 1e6;
/// The rate after the first pause, for a scope that has no starting rate.
const FIRST_RATE: f64 = 5.0;

/// The configured bounds of the rate, in messages per second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// `None`: no limit until the provider refuses mail.
    pub(crate) start: Option<f64>,
    pub(crate) ceiling: f64,
}

/// The replies since the last update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Replies {
    /// Replies that name no limit, whether they accept the message or not.
    pub(crate) passed: u32,
    /// Those of `passed` that do not accept it.
    pub(crate) rejected: u32,
    /// Throttling replies.
    pub(crate) refused: u32,
    /// Probes of a block that were greylisted.
    pub(crate) greylisted: u32,
    /// The block replies since the last accepted message.
    pub(crate) streak: Streak,
    /// Whether mail had to wait for the rate.
    pub(crate) waited: bool,
    /// The first attempts among `passed`, and the later ones.
    pub(crate) first: Counts,
    pub(crate) retries: Counts,
}

impl Replies {
    fn accepted(&self) -> u32 {
        self.passed - self.rejected
    }
}

/// The state of rate learning.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RateState {
    /// `None`: the starting rate.
    rate: Option<f64>,
    pause: Option<Pause>,
    cut: Option<RateDecrease>,
    step: Step,
    /// The end of the latest pause. Replies to earlier attempts say nothing about the present rate.
    valid_from: Seconds,
    /// The recent refusals for each of [`ALARMS`]. They decay with each reply in `Replies::passed`.
    refusals: [f64; 2],
    /// The approximate number of replies in the second before `seen_at`.
    recent: f64,
    seen_at: Seconds,
    /// Replies that passed since the last cut.
    passed: f64,
    pub(crate) unnamed: ImplicitLimit,
    streak: Streak,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Pause {
    since: Seconds,
    length: Seconds,
    /// The sum of the pauses so far.
    total: Seconds,
    /// The number of probes since the latest pause that were rejected without a block reply.
    #[serde(default)]
    rejected: u32,
    /// The number of probes since the latest pause that were greylisted.
    #[serde(default)]
    greylisted: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct RateDecrease {
    at: Seconds,
    to: f64,
    /// How long the provider refused all mail. 0 if it accepted the first probe.
    closure: Seconds,
}

/// The observation period before the next increase of the rate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Step {
    from: Seconds,
    until: Seconds,
    accepted: f64,
    waited: bool,
}

impl RateState {
    /// Messages per second, outside of pauses. `None`: no limit.
    pub(crate) fn rate(&self, bounds: Bounds) -> Option<f64> {
        let rate = match (self.cut, self.rate, bounds.start) {
            (None, Some(grown), Some(start)) => grown.max(start),
            (_, rate, start) => rate.or(start)?,
        };
        let tested = self.unnamed.rate().unwrap_or(rate);
        Some(rate.min(tested).min(bounds.ceiling))
    }

    /// The rate, if it is no longer the starting rate.
    pub(crate) fn learned(&self) -> Option<f64> {
        let rates = self.rate.into_iter().chain(self.unnamed.limit());
        rates.reduce(f64::min)
    }

    /// The time of the next probe, during a pause.
    pub(crate) fn paused_until(&self) -> Option<Seconds> {
        self.pause.map(|_| self.valid_from)
    }

    /// Whether the pause is for a block.
    pub(crate) fn is_blocked(&self) -> bool {
        self.streak.is_block()
    }

    /// Whether the provider accepts no mail: it blocks us, or has refused a probe.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_blocked() || self.pause.is_some_and(|pause| pause.length > FIRST_PAUSE)
    }

    /// Whether an accepted attempt that `began` before the next probe was due ends the pause.
    pub(crate) fn is_ended_by(&self, began: Seconds) -> bool {
        self.is_blocked() || self.is_closed() && self.pause.is_some_and(|pause| began > pause.since)
    }

    /// Whether mail of `class` may probe a block at any time, because no mail of that class was
    /// rejected yet.
    pub(crate) fn exempts(&self, class: Class) -> bool {
        self.is_blocked() && class == Class::Transactional && !self.streak.has_transactional
    }

    /// Attempts that began before this time say nothing about the rate.
    pub(crate) fn valid_from(&self) -> Seconds {
        self.valid_from
    }

    /// Whether no limit was found yet.
    pub(crate) fn is_searching(&self) -> bool {
        !self.was_refused() && self.unnamed.rate().is_none()
    }

    fn was_refused(&self) -> bool {
        self.cut.is_some() || self.pause.is_some()
    }

    /// Resets the state a day after the last pause, or after an idle hour if no limit was found.
    pub(crate) fn forget_old(&mut self, now: Seconds) {
        self.unnamed.forget_old(now);
        let end = if self.was_refused() { self.valid_from + DAY } else { self.seen_at + HOUR };
        if now > end {
            *self = Self::default();
        }
    }

    /// Learns from `replies`.
    pub(crate) fn observe(&mut self, replies: Replies, bounds: Bounds, now: Seconds) {
        if let Some(pause) = &mut self.pause {
            pause.rejected += replies.rejected;
            pause.greylisted += replies.greylisted;
        }
        // Each probe is a new recipient, so a server that greylists all of them would never accept one.
        let only_greylists = self.pause.is_some_and(|pause| pause.greylisted >= MIN_REFUSALS);
        if replies.accepted() > 0 || only_greylists {
            let was_blocked = std::mem::take(&mut self.streak).is_block();
            if was_blocked {
                return self.end_block(bounds, now);
            }
        }
        self.streak += replies.streak;
        // The wording of a block reply can change, and a restarted worker knows no witnesses.
        let is_still_blocked = replies.streak.refusals > 0
            || self.pause.is_some_and(|pause| pause.rejected >= MIN_REFUSALS);
        let is_refused = replies.refused > 0 || self.is_blocked() && is_still_blocked;
        match self.pause {
            Some(pause) if is_refused => {
                let length = (pause.length * PAUSE_GROWTH).min(MAX_PAUSE);
                self.pause_for(length, pause, now);
            }
            // A server that blocks us can still say that a recipient is unknown.
            Some(pause) if replies.passed > 0 && !self.is_blocked() => {
                self.resume(pause, bounds, now);
            }
            Some(_) => {}
            None => {
                self.count(replies, now);
                if let Some(rate) = self.rate(bounds) {
                    self.unnamed.observe(&replies, rate, now);
                }
                if self.is_alarmed() || self.is_blocked() {
                    let first = Pause { since: now, ..Pause::default() };
                    self.pause_for(FIRST_PAUSE, first, now);
                } else if self.unnamed.holds_rate() {
                    self.begin_step(self.step.until - now, now);
                } else if now >= self.step.until {
                    self.grow(bounds, now);
                }
            }
        }
    }

    fn count(&mut self, replies: Replies, now: Seconds) {
        let passed = f64::from(replies.passed);
        let refused = f64::from(replies.refused);
        for (refusals, (_, among)) in self.refusals.iter_mut().zip(ALARMS) {
            *refusals = *refusals * (-passed / among).exp() + refused;
        }
        self.recent = self.recent * (self.seen_at - now).min(0.0).exp() + passed + refused;
        self.seen_at = now;
        self.passed += passed;
        self.step.accepted += f64::from(replies.accepted());
        self.step.waited |= replies.waited;
    }

    fn is_alarmed(&self) -> bool {
        let mut alarms = self.refusals.iter().zip(ALARMS);
        alarms.any(|(refusals, (alarm, _))| *refusals >= alarm)
    }

    fn pause_for(&mut self, length: Seconds, pause: Pause, now: Seconds) {
        let total = pause.total + length;
        self.pause = Some(Pause { length, total, rejected: 0, greylisted: 0, ..pause });
        self.valid_from = now + length;
    }

    /// Ends a pause, and lowers the rate unless the pause has turned out to be a block.
    fn resume(&mut self, pause: Pause, bounds: Bounds, now: Seconds) {
        // A provider that has refused everything from the first message on has shown no rate.
        if bounds.start.is_some() && self.is_closed() && self.cut.is_none() && self.passed == 0.0 {
            self.end_block(bounds, now);
            // The probe counts, so that a very low limit is learned from the next pause.
            self.passed = 1.0;
            return;
        }
        let mut hold = 0.0;
        match self.rate(bounds) {
            Some(rate) => {
                let cut = self.cut_from(rate, pause);
                hold = (HOLD_TICKS * tick(cut.to)).max(HOLD_CLOSURES * cut.closure);
                self.rate = Some(cut.to);
                self.cut = Some(cut);
            }
            // Nothing was measured, because there was no limit. Search for it from below.
            None => self.rate = Some(FIRST_RATE),
        }
        self.end_pause(hold, now);
    }

    /// Returns to the starting rate, or to a lower one that was learned.
    fn end_block(&mut self, bounds: Bounds, now: Seconds) {
        let start = bounds.start.unwrap_or(MAX_RATE);
        self.rate = self.cut.and(self.rate).map(|learned| learned.min(start));
        self.end_pause(0.0, now);
    }

    /// Ends the pause. The rate then stays constant for `hold`.
    fn end_pause(&mut self, hold: Seconds, now: Seconds) {
        self.pause = None;
        self.valid_from = self.valid_from.min(now);
        self.refusals = [0.0; 2];
        self.passed = 0.0;
        self.seen_at = now;
        self.begin_step(hold, now);
    }

    fn cut_from(&self, rate: f64, pause: Pause) -> RateDecrease {
        // A rate far above what was sent has not caused the refusals.
        let present = rate.min(2.0 * self.recent);
        let measured =
            |last: RateDecrease| MARGIN * self.passed / (pause.since - last.at).max(FIRST_PAUSE);
        let was_closed = pause.length > FIRST_PAUSE;
        // The measurement is too low if mail was scarce, or the provider was closed. So there is a floor.
        let floor = match (was_closed, self.cut) {
            (false, None) => 0.7 * present,
            (false, Some(last)) if rate > last.to => last.to.max(0.7 * present),
            (false, Some(_)) => 0.5 * present,
            (true, Some(last)) if rate > last.to && last.closure > 0.0 => 0.9 * present,
            (true, _) => 0.6 * present,
        };
        let to = self.cut.map_or(0.0, measured).max(floor);
        RateDecrease {
            at: pause.since,
            to: to.min(MARGIN * present).max(MIN_RATE),
            closure: if was_closed { pause.total } else { 0.0 },
        }
    }

    /// Raises the rate if it has held mail back, and the provider has accepted that mail.
    fn grow(&mut self, bounds: Bounds, now: Seconds) {
        let Some(rate) = self.rate(bounds).filter(|_| self.step.accepted > 0.0) else {
            return;
        };
        let is_used = self.step.accepted >= 0.5 * rate * (now - self.step.from);
        let is_earned = self.step.waited && is_used && rate < bounds.ceiling;
        let (growth, length) = match &mut self.cut {
            None => (FAST_GROWTH, 1.0),
            Some(cut) => {
                cut.closure *= 0.9;
                (SLOW_GROWTH, tick(rate).max(cut.closure))
            }
        };
        if is_earned {
            self.rate = Some((rate * growth).min(bounds.ceiling).min(MAX_RATE));
        }
        self.begin_step(length, now);
    }

    fn begin_step(&mut self, length: Seconds, now: Seconds) {
        self.step = Step { from: now, until: now + length, ..Step::default() };
    }
}

fn tick(rate: f64) -> Seconds {
    (TICK_MESSAGES / rate).clamp(1.0, 60.0)
}

#[cfg(test)]
mod tests;

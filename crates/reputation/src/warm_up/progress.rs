//! The warm-up of one source at one provider: its stage, and the rule that advances or lowers it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Day;
use super::schedule::Schedule;
use crate::{Comparison, Threshold};

/// The percentage of the cap that a day must deliver to advance. It is below the four fifths that
/// bulk mail may use, so that a bulk-only sender advances despite a few rejections.
const ADVANCE_AT_PERCENT: u64 = 70;
const STAGES_BACK: u32 = 2;
/// This many refusals for reputation, without a delivery between them, are a block.
const BLOCKS_IN_A_ROW: u64 = 5;
/// Where providers share a state, at most this many blocks a day count per domain. So two domains
/// cannot lower the stage.
const BLOCKS_PER_DOMAIN: u8 = 2;
/// The number of blocking domains that are tracked per day. [`BLOCKS_PER_DOMAIN`] does not apply to further ones.
const MAX_BLOCKING_DOMAINS: usize = 64;
/// The stage drops by one after each such number of days without mail.
const IDLE_DAYS: u32 = 7;

/// The result of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The provider accepted it.
    Delivered,
    /// The provider refused it, because the address does not exist.
    DeadAddress,
    /// The provider refused it, because of the sender's reputation.
    Blocked,
    /// The provider refused it for another reason.
    Refused,
    /// It was delivered earlier, and has come back because the address does not exist.
    LateDeadAddress,
    /// It was delivered earlier, and its recipient has reported it as spam.
    Complaint,
}

/// The results of one day.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Results {
    /// Messages that were offered to the provider. They count against the cap.
    pub sent: u64,
    /// Messages that it accepted.
    pub delivered: u64,
    /// Bounces of addresses that do not exist.
    pub dead_addresses: u64,
    /// Complaints that arrived on this day.
    pub complaints: u64,
    /// Refusals because of the sender's reputation.
    pub blocks: u64,
    blocks_in_a_row: u64,
}

/// A result that harms the reputation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    /// See [`Threshold::BLOCKS`].
    Blocks,
    /// See [`Threshold::DEAD_ADDRESSES`].
    DeadAddresses,
    /// See [`Threshold::COMPLAINTS`].
    Complaints,
}

/// A decision about the stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// One stage up, after a day that used the cap with good results.
    Advanced,
    /// No change, because the day delivered too little.
    HeldUnused,
    /// No change, because a rate was above its threshold, perhaps by chance.
    HeldUnclear(Signal),
    /// Two stages down, as soon as a rate exceeds its threshold.
    SteppedBack(Signal),
    /// One stage down, after a week without mail.
    Idled,
}

/// The state of one source at one provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The stage, from 1. Beyond the schedule's last stage, the source is warm.
    pub stage: u32,
    /// The day of `results`.
    pub day: Day,
    /// The results so far.
    pub results: Results,
    /// The last decision.
    pub last_step: Option<Step>,
    /// Whether it stepped back on `day`. That happens at most once a day.
    stepped_back: bool,
    /// The deliveries of the last earlier day with mail.
    delivered_before: u64,
    /// The days without mail in a row, before `day`.
    idle_days: u32,
    /// The blocks that were counted on `day`, by domain. Only where providers share this state.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    blocks_by_domain: BTreeMap<String, u8>,
}

impl Progress {
    pub(super) fn new(stage: u32, day: Day) -> Self {
        Self {
            stage,
            day,
            results: Results::default(),
            last_step: None,
            stepped_back: false,
            delivered_before: 0,
            idle_days: 0,
            blocks_by_domain: BTreeMap::new(),
        }
    }

    /// What a block by `host` counts as in a shared state. Anybody can run a server that blocks, under many names.
    pub(super) fn classify_block(&mut self, host: &str) -> Outcome {
        let second_dot = host.rmatch_indices('.').nth(1);
        let domain = second_dot.and_then(|(at, _)| host.get(at + 1..));
        let domain = domain.unwrap_or(host);
        let has_room = self.blocks_by_domain.len() < MAX_BLOCKING_DOMAINS;
        if has_room || self.blocks_by_domain.contains_key(domain) {
            let counted = self.blocks_by_domain.entry(domain.to_owned()).or_default();
            if *counted >= BLOCKS_PER_DOMAIN {
                return Outcome::Refused;
            }
            *counted += 1;
        }
        Outcome::Blocked
    }

    /// Counts an outcome, and steps back if that exceeds a threshold.
    pub(super) fn count(&mut self, outcome: Outcome) -> Option<Step> {
        self.results.count(outcome);
        if self.stepped_back {
            return None;
        }
        let is_blocked = self.results.blocks_in_a_row >= BLOCKS_IN_A_ROW;
        let block = is_blocked.then_some(Signal::Blocks);
        let signal = block.or_else(|| self.signal(Comparison::Above))?;
        self.stepped_back = true;
        Some(self.take(Step::SteppedBack(signal)))
    }

    /// Judges `day`, and begins the next one. A source that is warm stays warm.
    pub(super) fn end_day(&mut self, schedule: &Schedule) -> Option<Step> {
        let cap = schedule.cap(self.stage).map(u64::from);
        let is_idle = self.results.sent == 0;
        self.idle_days = if is_idle { self.idle_days + 1 } else { 0 };
        let step = if self.stepped_back || cap.is_none() {
            None
        } else if is_idle {
            let is_due = self.idle_days.is_multiple_of(IDLE_DAYS) && self.stage > 1;
            is_due.then_some(Step::Idled)
        } else if let Some(signal) = self.signal(Comparison::Unclear) {
            Some(Step::HeldUnclear(signal))
        } else if cap.is_some_and(|cap| self.results.delivered * 100 < cap * ADVANCE_AT_PERCENT) {
            Some(Step::HeldUnused)
        } else {
            Some(Step::Advanced)
        };
        if !is_idle {
            self.delivered_before = self.results.delivered;
        }
        self.day = self.day.next();
        self.results = Results::default();
        self.stepped_back = false;
        self.blocks_by_domain.clear();
        step.map(|step| self.take(step))
    }

    /// The first signal whose rate has this `comparison`.
    fn signal(&self, comparison: Comparison) -> Option<Signal> {
        let results = &self.results;
        // Reports take hours. Early in the day, they are about the mail of the day before.
        let reported_on = |today: u64| today.max(self.delivered_before);
        let blocks = Threshold::BLOCKS.judge(results.blocks, reported_on(results.sent));
        let dead =
            Threshold::DEAD_ADDRESSES.judge(results.dead_addresses, reported_on(results.sent));
        let complaints =
            Threshold::COMPLAINTS.judge(results.complaints, reported_on(results.delivered));
        let signals = [
            (Signal::Blocks, blocks),
            (Signal::DeadAddresses, dead),
            (Signal::Complaints, complaints),
        ];
        let found = signals.into_iter().find(|(_, found)| *found == comparison);
        found.map(|(signal, _)| signal)
    }

    fn take(&mut self, step: Step) -> Step {
        self.stage = match step {
            Step::Advanced => self.stage + 1,
            Step::HeldUnused | Step::HeldUnclear(_) => self.stage,
            Step::SteppedBack(_) => self.stage.saturating_sub(STAGES_BACK).max(1),
            Step::Idled => self.stage - 1,
        };
        *self.last_step.insert(step)
    }
}

impl Results {
    fn count(&mut self, outcome: Outcome) {
        let is_report = matches!(outcome, Outcome::LateDeadAddress | Outcome::Complaint);
        self.sent += u64::from(!is_report);
        match outcome {
            Outcome::Delivered => {
                self.delivered += 1;
                self.blocks_in_a_row = 0;
            }
            Outcome::Blocked => {
                self.blocks += 1;
                self.blocks_in_a_row += 1;
            }
            Outcome::DeadAddress | Outcome::LateDeadAddress => self.dead_addresses += 1,
            Outcome::Complaint => self.complaints += 1,
            Outcome::Refused => {}
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Blocks => "blocks",
            Self::DeadAddresses => "dead addresses",
            Self::Complaints => "complaints",
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Advanced => f.write_str("advanced after a good day"),
            Self::HeldUnused => {
                write!(f, "held: delivered under {ADVANCE_AT_PERCENT} % of the cap")
            }
            Self::HeldUnclear(signal) => write!(f, "held because of {signal}"),
            Self::SteppedBack(signal) => write!(f, "stepped back because of {signal}"),
            Self::Idled => f.write_str("stepped back after a week without mail"),
        }
    }
}

//! IP warm-up of a source: for each provider, a daily cap that adapts to the results (ADR 52).
//!
//! Decides the caps, and does not enforce them. Days are those of UTC.

pub(crate) mod progress;
pub(crate) mod schedule;

use std::collections::BTreeMap;
use std::fmt;

use model::{Provider, Timestamp};
use serde::{Deserialize, Serialize};

use self::progress::{Outcome, Progress, Step};
use self::schedule::Schedule;

/// The name under which all providers without a reviewed or configured name share one cap.
pub const OTHER_PROVIDERS: &str = "other";

/// The name under which mail to `provider` is counted. So the owners of domains cannot make the state grow.
pub fn provider_group(provider: &Provider) -> &str {
    // Only the names that are made of host names have a dot.
    match provider.as_str() {
        name if name.contains('.') => OTHER_PROVIDERS,
        name => name,
    }
}

/// A day in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(i64);

impl Day {
    /// The day of `time`.
    pub fn of(time: Timestamp) -> Self {
        Self(time.as_second().div_euclid(86_400))
    }

    fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Day {
    /// The number of days since 1970.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The warm-up of one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WarmUp {
    /// The caps.
    pub schedule: Schedule,
    /// The stage at which each provider begins.
    pub first_stage: u32,
    /// The position in the stream of events up to which outcomes are counted. Opaque here.
    pub cursor: String,
    /// By [`provider_group`]. A provider appears with its first message.
    providers: BTreeMap<String, Progress>,
}

/// A change of stage at one provider that is reported to operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The [`provider_group`].
    pub provider: String,
    /// The day from which it applies. A provider has each step at most once a day.
    pub day: Day,
    /// The decision. Never one that keeps the stage.
    pub step: Step,
    /// The stage after it.
    pub stage: u32,
}

impl WarmUp {
    /// A warm-up that has counted nothing before `cursor`.
    pub fn new(schedule: Schedule, first_stage: u32, cursor: String) -> Self {
        Self { schedule, first_stage, cursor, providers: BTreeMap::new() }
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| error.to_string())
    }

    /// The stored form: JSON.
    pub fn encode(&self) -> Vec<u8> {
        // Serialization fails only for maps with non-string keys.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The progress at each provider that has had mail.
    pub fn providers(&self) -> &BTreeMap<String, Progress> {
        &self.providers
    }

    /// The messages a day that the source may send to a [`provider_group`]. `None` if it is warm there.
    pub fn cap(&self, group: &str) -> Option<u32> {
        let stage = self.providers.get(group).map(|progress| progress.stage);
        self.schedule.cap(stage.unwrap_or(self.first_stage))
    }

    /// Changes the schedule and the first stage. With another first stage, all providers begin again there. Otherwise
    /// each goes on at the last stage whose cap is not above its present one. The day's results stay.
    pub fn replan(&mut self, schedule: Schedule, first_stage: u32) {
        for progress in self.providers.values_mut() {
            let reached = |cap| schedule.caps().partition_point(|new| *new <= cap) as u32;
            progress.stage = match self.schedule.cap(progress.stage) {
                _ if first_stage != self.first_stage => first_stage,
                _ if schedule == self.schedule => progress.stage,
                Some(cap) => reached(cap).max(1),
                None => schedule.stages() + 1,
            };
        }
        self.schedule = schedule;
        self.first_stage = first_stage;
    }

    /// Counts the outcome of a message to `provider`. An outcome of a day that has ended counts for the present one.
    pub fn count(&mut self, provider: &Provider, outcome: Outcome, day: Day) -> Vec<Change> {
        let mut changes = self.begin(day);
        let group = provider_group(provider);
        if self.cap(group).is_some() {
            let progress = self.providers.entry(group.to_owned());
            let progress = progress.or_insert_with(|| Progress::new(self.first_stage, day));
            let outcome = if outcome == Outcome::Blocked && group != provider.as_str() {
                progress.classify_block(provider.as_str())
            } else {
                outcome
            };
            let step = progress.count(outcome);
            changes.extend(Change::of(group, progress, step));
        }
        changes
    }

    /// Judges all days before `day`. Their outcomes must have been counted.
    pub fn begin(&mut self, day: Day) -> Vec<Change> {
        let mut changes = Vec::new();
        for (group, progress) in &mut self.providers {
            while progress.day < day {
                let step = progress.end_day(&self.schedule);
                changes.extend(Change::of(group, progress, step));
            }
        }
        changes
    }
}

impl Change {
    fn of(provider: &str, progress: &Progress, step: Option<Step>) -> Option<Self> {
        let step = step.filter(|step| !matches!(step, Step::HeldUnused | Step::HeldUnclear(_)))?;
        Some(Self { provider: provider.to_owned(), day: progress.day, step, stage: progress.stage })
    }
}

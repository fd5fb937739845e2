//! Decides whether the latest attempts at something have mostly failed (ADR 94). Has no I/O.
//!
//! It counts results, not time, so the same rule works for one message an hour and for thousands a second.

use std::collections::VecDeque;

use model::Timestamp;

use super::memory::BLOCK_SHOWN;

/// The subject of the problem that all small providers of a tenant share.
pub const OTHER_PROVIDERS: &str = "other providers";

/// How many results are kept.
const MAX_RESULTS: usize = 32;
/// This many consecutive successes clear all earlier failures.
const RECOVERY: usize = 5;
/// The failures must weigh this much together.
const MIN_WEIGHT: u32 = 10;

/// How strongly one failure indicates a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weight {
    /// It also happens when all is well. Ten are needed.
    Low = 1,
    /// Five are needed.
    Normal = 2,
    /// Three are needed.
    High = 4,
}

/// The latest results, the newest first. `F` describes a failure.
#[derive(Debug)]
pub struct Outcomes<F>(VecDeque<Option<(F, Weight, Timestamp)>>);

/// The latest results, of which most are failures.
#[derive(Debug)]
pub struct Failing<'a, F> {
    /// The newest failure.
    pub last: &'a F,
    /// When it happened.
    pub last_at: Timestamp,
    /// All failures, the newest first.
    pub failures: Vec<&'a F>,
    /// The number of results.
    pub total: usize,
}

impl<F> Default for Outcomes<F> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<F> Outcomes<F> {
    /// Adds a success. It costs nothing while there is no failure.
    pub fn succeed(&mut self) {
        if self.0.is_empty() {
            return;
        }
        self.push(None);
        if self.0.iter().take(RECOVERY).all(Option::is_none) {
            self.0.clear();
        }
    }

    /// Adds a failure.
    pub fn fail(&mut self, failure: F, weight: Weight, at: Timestamp) {
        self.push(Some((failure, weight, at)));
    }

    /// Removes the failures that a newer result replaces.
    pub fn forget(&mut self, is_replaced: impl Fn(&F) -> bool) {
        self.0.retain(|result| !result.as_ref().is_some_and(|(failure, ..)| is_replaced(failure)));
    }

    /// Removes the results that are too old at `now`.
    pub fn expire(&mut self, now: Timestamp) {
        while self.0.back().is_some_and(|it| it.as_ref().is_none_or(|it| it.2 + BLOCK_SHOWN <= now))
        {
            self.0.pop_back();
        }
    }

    /// Whether no result is kept.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The failures that are kept, the newest first.
    pub fn failures(&self) -> impl Iterator<Item = &F> {
        self.0.iter().flatten().map(|(failure, ..)| failure)
    }

    /// The longest run of latest results in which failures are the majority, and weigh enough.
    pub fn failing(&self) -> Option<Failing<'_, F>> {
        let mut failures = 0;
        let mut weight = 0;
        let mut total = 0;
        for (index, result) in self.0.iter().enumerate() {
            let Some((_, added, _)) = result else { continue };
            failures += 1;
            weight += *added as u32;
            if weight >= MIN_WEIGHT && failures * 2 > index + 1 {
                total = index + 1;
            }
        }
        let run = || self.0.iter().take(total).flatten();
        let (last, _, last_at) = run().next()?;
        let failures = run().map(|(failure, ..)| failure).collect();
        Some(Failing { last, last_at: *last_at, failures, total })
    }

    fn push(&mut self, result: Option<(F, Weight, Timestamp)>) {
        self.0.push_front(result);
        self.0.truncate(MAX_RESULTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The failures and the total after `results`: a dot is a success, and a letter the weight of a failure.
    fn failing(results: &str) -> Option<(usize, usize)> {
        let mut outcomes = Outcomes::default();
        for result in results.chars() {
            match result {
                'l' => outcomes.fail((), Weight::Low, Timestamp::UNIX_EPOCH),
                'n' => outcomes.fail((), Weight::Normal, Timestamp::UNIX_EPOCH),
                'h' => outcomes.fail((), Weight::High, Timestamp::UNIX_EPOCH),
                _ => outcomes.succeed(),
            }
        }
        outcomes.failing().map(|failing| (failing.failures.len(), failing.total))
    }

    #[test]
    fn a_good_past_hides_no_failures() {
        let past = ".".repeat(1000);
        for (failure, needed) in [("l", 10), ("n", 5), ("h", 3)] {
            assert_eq!(failing(&format!("{past}{}", failure.repeat(needed - 1))), None);
            assert_eq!(
                failing(&format!("{past}{}", failure.repeat(needed))),
                Some((needed, needed))
            );
        }
    }

    #[test]
    fn failures_must_be_the_majority() {
        assert_eq!(failing(&"n..".repeat(100)), None);
        assert_eq!(failing(&"nn.".repeat(100)), Some((21, 32)));
    }

    #[test]
    fn a_few_successes_end_a_long_failure() {
        assert!(failing(&format!("{}....", "n".repeat(100))).is_some());
        assert_eq!(failing(&format!("{}.....", "n".repeat(100))), None);
    }
}

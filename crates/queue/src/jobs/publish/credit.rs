//! Keeps ready mail short: decides whether a new job may be ready at once, or must wait for its turn (ADR 90).
//!
//! This is credit-based flow control. A process asks the stream's consumer for its position, and may then make a few
//! more jobs ready. It gets no further credit while the workers have not pulled what it stored with earlier ones.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::jobs::pull::consumer::Progress;

/// The jobs of one credit.
const CREDIT: u32 = 128;
/// The most credits whose jobs are not pulled yet.
const MAX_UNPULLED: usize = 4;
/// The most jobs that are being stored, and so unknown to the consumer. They fill two commits.
const MAX_STORING: usize = 512;
/// The pause after a credit was refused, and the longest wait for an answer.
const PAUSE: Duration = Duration::from_millis(200);

/// The credit of this process for one ready stream.
#[derive(Debug)]
pub(crate) struct Credit {
    storing: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    jobs: u32,
    /// The end of the stream at each credit, until the workers have pulled up to it.
    unpulled: VecDeque<u64>,
    refused_at: Option<Instant>,
}

impl Default for Credit {
    fn default() -> Self {
        let state = State { jobs: CREDIT, unpulled: VecDeque::new(), refused_at: None };
        Self { storing: Semaphore::new(MAX_STORING), state: Mutex::new(state) }
    }
}

impl Credit {
    /// The right to make one job ready, to be kept until it is stored. Awaits `ask` only if the credit is used up.
    pub(crate) async fn take(
        &self,
        ask: impl Future<Output = Option<Progress>>,
    ) -> Option<SemaphorePermit<'_>> {
        let storing = self.storing.acquire().await.ok()?;
        let mut state = self.state.lock().await;
        if state.jobs == 0 && state.refused_at.is_none_or(|at| at.elapsed() >= PAUSE) {
            state.renew(timeout(PAUSE, ask).await.ok().flatten());
        }
        state.jobs = state.jobs.checked_sub(1)?;
        Some(storing)
    }
}

impl State {
    /// After a refusal, the workers must first pull everything. So under overload the stream is empty most of the time.
    fn renew(&mut self, progress: Option<Progress>) {
        let allowed = if self.refused_at.is_some() { 1 } else { MAX_UNPULLED };
        self.refused_at = Some(Instant::now());
        let Some(Progress { pulled, unpulled, .. }) = progress else {
            return;
        };
        // A stream that was created again has other sequences.
        self.unpulled.retain(|end| unpulled > 0 && *end > pulled);
        if self.unpulled.len() < allowed {
            self.unpulled.push_back(pulled + unpulled);
            self.jobs = CREDIT;
            self.refused_at = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    /// How many of 10,000 jobs become ready after `stored` others, while the workers have `pulled` this many of all.
    async fn granted(credit: &Credit, stored: u64, pulled: impl Fn(u64) -> u64) -> u64 {
        let mut end = stored;
        for _ in 0..10_000 {
            let progress =
                Progress { pulled: pulled(end), unpulled: end - pulled(end), in_progress: 0 };
            end += u64::from(credit.take(ready(Some(progress))).await.is_some());
        }
        tokio::time::advance(PAUSE).await;
        end - stored
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_takes_jobs_only_as_fast_as_they_are_pulled() {
        let credit = Credit::default();
        assert_eq!(granted(&credit, 0, |_| 0).await, 640);
        assert_eq!(granted(&credit, 640, |_| 300).await, 0, "it must be drained first");
        assert_eq!(granted(&credit, 640, |end| end.saturating_sub(300).max(640)).await, 10_000);
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_wait_for_their_turn_if_the_consumer_does_not_answer() {
        let credit = Credit::default();
        credit.state.lock().await.jobs = 0;
        assert!(credit.take(pending()).await.is_none());
    }
}

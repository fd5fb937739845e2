//! Limits queries to the speed at which a DNS server answers.
//!
//! A campaign to thousands of domains starts thousands of queries at once. A server's buffer holds a few hundred. The
//! others would be lost and repeated, until mail is deferred because there is no answer.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The maximum number of recent, unanswered queries. Linux buffers about 270 small packets per
/// socket (`net.core.rmem_default`).
const MAX_RECENT_QUERIES: usize = 128;
/// How long an unanswered query holds its slot, so that unresponsive domains do not delay others.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);

/// The slots for recent queries.
pub(crate) struct QueryLimit(Semaphore);

impl QueryLimit {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(MAX_RECENT_QUERIES))
    }

    /// Runs a query as soon as a slot is free.
    pub(crate) async fn run<T>(&self, answer: impl Future<Output = T>) -> T {
        let mut answer = pin!(answer);
        let slot = self.0.acquire().await;
        if let Ok(answer) = timeout(SLOT_TIMEOUT, &mut answer).await {
            return answer;
        }
        drop(slot);
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::sync::Mutex;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_is_not_asked_faster_than_it_answers() {
        let (limit, server, open) = (QueryLimit::new(), Mutex::new(()), Semaphore::new(270));
        let questions = (0..3000).map(|_| {
            limit.run(async {
                let _open = open.try_acquire().expect("lost, for the buffer is full");
                let _turn = server.lock().await;
                sleep(Duration::from_millis(5)).await;
            })
        });
        join_all(questions).await;
    }

    #[tokio::test(start_paused = true)]
    async fn silent_servers_hold_up_other_questions_for_a_second() {
        let (limit, begun) = (QueryLimit::new(), Instant::now());
        let silent =
            join_all((0..MAX_RECENT_QUERIES).map(|_| limit.run(sleep(Duration::from_secs(10)))));
        let other = limit.run(async { begun.elapsed() });
        let (_, waited) = tokio::join!(silent, other);
        assert!(waited <= SLOT_TIMEOUT * 2, "{waited:?}");
    }
}

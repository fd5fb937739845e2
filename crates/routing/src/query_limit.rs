//! Limits queries to the speed at which a DNS server answers.
//!
//! A campaign to thousands of domains starts thousands of queries at once. A server's buffer holds a few hundred. The
//! others would be lost and repeated, until mail is deferred because there is no answer.
//!
//! The queries of such a campaign wait in a line of their own, so that those of urgent mail do not wait behind them.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The maximum number of recent, unanswered queries. Linux buffers about 270 small packets per
/// socket (`net.core.rmem_default`).
const MAX_RECENT_QUERIES: usize = 128;
/// How long an unanswered query holds its slot, so that unresponsive domains do not delay others.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);

tokio::task_local! {
    static GIVES_WAY: ();
}

/// Runs `lookups` so that their queries give way to all others. Answers from the cache come at once, as always.
pub fn giving_way<F: Future>(lookups: F) -> impl Future<Output = F::Output> {
    GIVES_WAY.scope((), lookups)
}

/// The slots for queries.
pub(crate) struct QueryLimit {
    /// One permit per query, which holds a socket for every server.
    sockets: Semaphore,
    recent: Semaphore,
    /// Queries that give way need one of these first. So few of them are in line for the other slots.
    giving_way: Semaphore,
}

impl QueryLimit {
    /// A limit with one of `sockets` for each unanswered query.
    pub(crate) fn new(sockets: Semaphore) -> Self {
        let slots = || Semaphore::new(MAX_RECENT_QUERIES);
        Self { sockets, recent: slots(), giving_way: slots() }
    }

    /// Runs a query as soon as a slot is free.
    pub(crate) async fn run<T>(&self, answer: impl Future<Output = T>) -> T {
        let first = match GIVES_WAY.try_get() {
            Ok(()) => Some(self.giving_way.acquire().await),
            Err(_) => None,
        };
        let _socket = self.sockets.acquire().await;
        let mut answer = pin!(answer);
        let slot = self.recent.acquire().await;
        if let Ok(answer) = timeout(SLOT_TIMEOUT, &mut answer).await {
            return answer;
        }
        drop((first, slot));
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::sync::Mutex;
    use tokio::time::{Instant, sleep};

    use super::*;

    fn limit() -> QueryLimit {
        QueryLimit::new(Semaphore::new(1000))
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_overtakes_those_that_give_way() {
        let limit = limit();
        let round_trip = Duration::from_millis(100);
        let campaign = join_all((0..5000).map(|_| giving_way(limit.run(sleep(round_trip)))));
        let urgent = async {
            sleep(round_trip / 2).await;
            let begun = Instant::now();
            limit.run(async { begun.elapsed() }).await
        };
        let (_, waited) = tokio::join!(campaign, urgent);
        assert!(waited <= round_trip, "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_is_not_asked_faster_than_it_answers() {
        let limit = limit();
        let server = Mutex::new(());
        let open = Semaphore::new(270);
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
        let limit = limit();
        let begun = Instant::now();
        let silent =
            join_all((0..MAX_RECENT_QUERIES).map(|_| limit.run(sleep(Duration::from_secs(10)))));
        let other = limit.run(async { begun.elapsed() });
        let (_, waited) = tokio::join!(silent, other);
        assert!(waited <= SLOT_TIMEOUT * 2, "{waited:?}");
    }
}

//! Limits concurrent DNS queries, so that they do not overload a server.
//!
//! A campaign to thousands of domains starts thousands of queries at once. A server's buffer holds
//! a few hundred. The others would be lost and retried, until mail is deferred because its lookups
//! time out.
//!
//! Queries wait in the order of fair queuing, so one tenant's unresponsive domains delay nobody
//! else's lookups.

use std::pin::pin;
use std::time::Duration;

use fair_queue::{FairSemaphore, Flow};
use model::Class;
use tokio::time::timeout;

/// The maximum number of recent, unanswered queries. One flow can have 128. Linux buffers about 270 small packets per
/// socket (`net.core.rmem_default`).
const MAX_RECENT_QUERIES: u64 = 192;
/// How long an unanswered query counts as recent, so that unresponsive domains do not delay others.
const RECENT_FOR: Duration = Duration::from_secs(1);

tokio::task_local! {
    static FLOW: Flow;
}

/// Runs `lookups` with their queries charged to `flow` in fair queuing. Cache hits are not queued.
pub fn on_behalf_of<F: Future>(flow: Flow, lookups: F) -> impl Future<Output = F::Output> {
    FLOW.scope(flow, lookups)
}

/// The flow that the caller runs [on behalf of](on_behalf_of). Other work counts as transactional mail without a tenant.
pub fn current_flow() -> Flow {
    FLOW.try_get().unwrap_or_else(|_| Flow::of_class(Class::Transactional))
}

/// The permits for queries.
pub(crate) struct QueryLimit {
    /// One permit per query, which holds a socket for every server.
    sockets: FairSemaphore,
    recent: FairSemaphore,
}

impl QueryLimit {
    /// A limit with one of `sockets` for each unanswered query.
    pub(crate) fn new(sockets: usize) -> Self {
        Self {
            sockets: FairSemaphore::new(sockets as u64),
            recent: FairSemaphore::new(MAX_RECENT_QUERIES),
        }
    }

    /// Waits for a permit in fair order, and runs the query.
    pub(crate) async fn run<T>(&self, answer: impl Future<Output = T>) -> T {
        let flow = current_flow();
        let _socket = self.sockets.acquire(flow.clone(), 1).await;
        let mut answer = pin!(answer);
        let recent = self.recent.acquire(flow, 1).await;
        if let Ok(answer) = timeout(RECENT_FOR, &mut answer).await {
            return answer;
        }
        drop(recent);
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::sync::{Mutex, Semaphore};
    use tokio::time::{Instant, sleep};

    use super::*;

    fn limit() -> QueryLimit {
        QueryLimit::new(1000)
    }

    #[tokio::test(start_paused = true)]
    async fn one_tenants_silent_domains_delay_no_other_flow() {
        let limit = limit();
        let flow = |tenant: &str, is_proven| Flow {
            class: Class::Bulk,
            tenant: tenant.parse().ok(),
            is_proven,
        };
        let silent = (0..5000).map(|_| limit.run(sleep(Duration::from_secs(10))));
        let silent = on_behalf_of(flow("rival", false), join_all(silent));
        let others = async {
            sleep(Duration::from_millis(7500)).await;
            let begun = Instant::now();
            for flow in [flow("acme", false), flow("rival", true)] {
                on_behalf_of(flow, limit.run(async {})).await;
            }
            begun.elapsed()
        };
        assert_eq!(tokio::join!(silent, others).1, Duration::ZERO);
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
        let silent = join_all((0..128).map(|_| limit.run(sleep(Duration::from_secs(10)))));
        let other = limit.run(async { begun.elapsed() });
        let (_, waited) = tokio::join!(silent, other);
        assert!(waited <= RECENT_FOR * 2, "{waited:?}");
    }
}

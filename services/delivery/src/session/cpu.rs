//! Shares the worker's CPU by fair queuing (docs/internals/scheduler.md).
//!
//! Without this, each connection would get the same share, and a campaign to 400 domains would
//! outrun one to three. Only a few messages are prepared and signed at once. This step slows down
//! with CPU load, so it paces all other work.

use std::time::Duration;

use fair_queue::{FairPermit, FairSemaphore, Flow};
use futures_util::FutureExt as _;
use futures_util::future::OptionFuture;
use runtime::Tasks;
use tokio::time::timeout;

use super::outgoing::{Outgoing, Unsendable};
use crate::site::Site;
use crate::site::session_count::SessionState;

/// The messages that are prepared at once, for each thread. They also wait for Redis, so one would be too few.
/// With many more, the 20 connections to one site could not use their share.
const MESSAGES_PER_THREAD: u64 = 12;
/// A step that takes longer waits for something other than the CPU, and gives its permit back.
const MAX_HOLD: Duration = Duration::from_millis(500);

/// The permits to prepare a message.
pub(crate) struct Cpu {
    permits: FairSemaphore,
    tasks: Tasks,
}

impl Cpu {
    pub(crate) fn new(tasks: Tasks) -> Self {
        let threads = tokio::runtime::Handle::current().metrics().num_workers() as u64;
        Self { permits: FairSemaphore::new(MESSAGES_PER_THREAD * threads), tasks }
    }

    /// Whether so many sessions of `flow` queue for permits that it gets its full share.
    pub(crate) fn is_backlogged(&self, flow: &Flow) -> bool {
        self.permits.is_backlogged(flow)
    }

    /// Waits for a permit in the flow of the site's next job, or in that of the session's `current`
    /// message. If a job of another flow becomes next, the wait switches to that flow, so that no
    /// tenant waits for another tenant's share.
    pub(super) async fn permit(&self, site: &Site, current: Option<&Outgoing>) -> FairPermit {
        let _waiting = site.count_session(SessionState::WaitingForWorker);
        loop {
            let overtaken = site.overtaken();
            let next = site.next_flow();
            let own = current
                .map(|it| Flow { is_proven: true, ..it.active.flow() })
                .filter(|own| *own != next);
            let own = OptionFuture::from(own.map(|own| self.permits.acquire(own, 1)));
            tokio::select! {
                biased;
                permit = self.permits.acquire(next, 1) => return permit,
                Some(permit) = own => return permit,
                () = overtaken => {}
            }
        }
    }

    /// Awaits `preparing`, and keeps `permit` until the message is signed, which can be after this returns.
    pub(super) async fn prepare(
        &self,
        permit: FairPermit,
        preparing: impl Future<Output = Result<Outgoing, Unsendable>>,
    ) -> Result<Outgoing, Unsendable> {
        let mut preparing = std::pin::pin!(preparing);
        let Ok(prepared) = timeout(MAX_HOLD, &mut preparing).await else {
            drop(permit);
            return preparing.await;
        };
        let outgoing = prepared?;
        if outgoing.signature.fields().now_or_never().is_none() {
            let signature = outgoing.signature.clone();
            self.tasks.spawn("wait for signature", async move {
                let _ = timeout(MAX_HOLD, signature.fields()).await;
                drop(permit);
            });
        }
        Ok(outgoing)
    }
}

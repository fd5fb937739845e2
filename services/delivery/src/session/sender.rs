//! The state that all sessions of a worker share.

use std::sync::Arc;
use std::time::Duration;

use model::Clock;
use runtime::{Shutdown, Tasks};
use throttle::Throttle;
use tokens::Keys;
use tokio::sync::oneshot;

use super::host_health::HostHealthTable;
use super::hosted_refusals::HostedRefusals;
use super::outgoing::Hook;
use super::refusal_warnings::RefusalWarnings;
use crate::connect::hosts::Hosts;
use crate::connect::waits::Waits;
use crate::job::ActiveJob;
use crate::job::poison::PoisonGuard;
use crate::job::screen::Screen;
use crate::job::send_locks::SendLocks;
use crate::judge::{Judge, Judgement};
use crate::limiter::Limiter;
use crate::message::bodies::Bodies;
use crate::message::body_cache::BodyCache;
use crate::message::recipient_copy::Personalizer;
use crate::message::signatures::Signatures;
use crate::session::cpu::Cpu;
use crate::settle::{CompletionSignal, Settler};

/// The shared parts that sessions need to send mail. One per worker.
pub(crate) struct Sender {
    pub(crate) hosts: Hosts,
    pub(crate) host_health: HostHealthTable,
    pub(crate) hosted_refusals: HostedRefusals,
    pub(crate) waits: Arc<Waits>,
    pub(crate) throttle: Throttle,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) body_cache: BodyCache,
    pub(crate) screen: Screen,
    pub(crate) bodies: Bodies,
    pub(crate) personalizer: Personalizer,
    pub(crate) cpu: Cpu,
    pub(crate) hook: Option<Arc<dyn Hook>>,
    pub(crate) send_locks: SendLocks,
    pub(crate) poison: PoisonGuard,
    pub(crate) signatures: Signatures,
    /// The keys for return paths. None: the feedback service is not configured.
    pub(crate) return_path_keys: Option<Keys>,
    /// The URL of the unsubscribe page for bulk mail.
    pub(crate) unsubscribe_url: Option<String>,
    pub(crate) judge: Arc<Judge>,
    pub(crate) refusal_warnings: RefusalWarnings,
    pub(crate) settler: Arc<Settler>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) idle: Duration,
    pub(crate) tasks: Tasks,
}

impl Sender {
    pub(crate) fn shutdown(&self) -> &Shutdown {
        self.tasks.shutdown()
    }

    /// Settles the job in the background. The receiver resolves when the completion record is
    /// written, or when none will be. Until then the connection must not complete another message,
    /// or a crash would cause two duplicates.
    pub(crate) fn settle(
        &self,
        active: ActiveJob,
        judgement: Box<Judgement>,
    ) -> oneshot::Receiver<()> {
        let settler = Arc::clone(&self.settler);
        let (signal, written) = oneshot::channel();
        let traced = settler.traces.carried(&active.job.traceparent);
        let settling = async move {
            settler.settle_and_signal(active, judgement, CompletionSignal::new(signal)).await;
        };
        self.tasks.spawn("settle", telemetry::following(traced, settling));
        written
    }
}

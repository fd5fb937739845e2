//! The probes of a blocked path go round-robin through the tenants.

use std::sync::Arc;
use std::time::Duration;

use fair_queue::Flow;
use model::{Class, Clock as _, Reply, SystemClock};
use throttle::{Answer, Limits, Scope, Waiter, Witness};
use tokio::time::sleep;

use crate::server::RedisServer;
use crate::worker::{Worker, path};

/// A site with mail of one tenant and class.
struct SiteOf(&'static str, Class);

impl Waiter for SiteOf {
    fn next_class(&self) -> Option<Class> {
        Some(self.1)
    }

    fn flow(&self) -> Flow {
        Flow { tenant: self.0.parse().ok(), ..Flow::of_class(self.1) }
    }
}

/// Records rejections until `scope` is paused, and waits until a probe is due.
async fn reject_and_wait(worker: &Worker, scope: &Scope, limits: &Limits) {
    let reply = Reply::new(550, None, "your IP address is blocked");
    let blocked = Answer::Blocked(&reply, Class::Bulk, Witness::PROVIDER);
    while !worker.is_paused(scope, Class::Bulk) {
        worker.record(scope.clone(), limits, blocked, SystemClock.now()).await;
    }
    while worker.is_paused(scope, Class::Bulk) {
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn the_tenant_that_asks_first_does_not_get_every_probe() {
    second_probe_goes_to_the_other_tenant(Class::Bulk).await;
}

#[tokio::test]
async fn probes_alternate_between_the_classes() {
    second_probe_goes_to_the_other_tenant(Class::Transactional).await;
}

async fn second_probe_goes_to_the_other_tenant(rivals_class: Class) {
    let server = RedisServer::start();
    let worker = Worker::join(&server, "one").await;
    let there = path("big");
    let scope = Scope::Path(there.clone());
    let limits = Limits::until_refused();
    let rival: Arc<dyn Waiter> = Arc::new(SiteOf("rival", rivals_class));
    let acme: Arc<dyn Waiter> = Arc::new(SiteOf("acme", Class::Bulk));

    reject_and_wait(&worker, &scope, &limits).await;
    drop(worker.slot(&there, &limits, &rival).await.unwrap());

    reject_and_wait(&worker, &scope, &limits).await;
    let (tenant, slot) = tokio::select! {
        biased;
        slot = worker.slot(&there, &limits, &rival) => ("rival", slot),
        slot = worker.slot(&there, &limits, &acme) => ("acme", slot),
    };
    assert_eq!(tenant, "acme");
    let slot = slot.unwrap();
    assert!(!slot.is_wanted());
    slot.token(&limits).await;
    assert!(slot.is_wanted(), "a connection carries one probe");
}

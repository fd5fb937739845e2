//! Runs a sender for each webhook that belongs to this process, and its replay. Also runs the tenants' inboxes.
//!
//! The processes divide the webhooks by a hash. If two send for one webhook for a moment, requests are only repeated.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use anyhow::Context as _;
use api::StoredWebhook;
use api::v1::WebhookReplay;
use futures_util::{Stream, StreamExt as _};
use model::{Tenant, WebhookId};
use queue::{Outbox, OutboxSizes, Running};
use runtime::Shutdown;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::sender::Sender;
use super::{Shared, inbox, outbox, readable, replay};

/// A task that stops when this is dropped.
struct Task {
    stop: Shutdown,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.stop.request();
    }
}

/// The tasks of this process's webhooks.
struct Senders {
    shared: Arc<Shared>,
    /// The tasks that read an outbox or an inbox.
    senders: HashMap<WebhookId, (Task, Arc<Notify>)>,
    replays: HashMap<WebhookId, (Task, WebhookReplay)>,
    /// When the stream was created that the senders read.
    stream_created_at: i64,
}

/// Starts, wakes and stops senders until shutdown. `running` changes every second.
pub(super) async fn run(
    shared: Arc<Shared>,
    mut running: watch::Receiver<Option<Running>>,
    notices: impl Stream<Item = WebhookId>,
) -> anyhow::Result<()> {
    let shutdown = shared.tasks.shutdown().clone();
    let mut notices = std::pin::pin!(notices);
    let mut all =
        Senders { shared, senders: HashMap::new(), replays: HashMap::new(), stream_created_at: 0 };
    loop {
        tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(()),
            changed = running.changed() => {
                changed.context("follow the other processes")?;
                let running = running.borrow().clone();
                let (webhooks, inboxes) = owned(&all.shared, running.as_ref());
                all.reconcile(webhooks, inboxes).await?;
            }
            Some(webhook) = notices.next() => all.wake(webhook),
        }
    }
}

/// The webhooks and the inboxes of this process.
fn owned(
    shared: &Shared,
    running: Option<&Running>,
) -> (Vec<Arc<StoredWebhook>>, HashMap<WebhookId, Outbox>) {
    let is_own = |id: WebhookId| running.is_some_and(|running| running.owns(id.as_bytes()));
    let mut webhooks: Vec<_> = readable(&shared.directory).collect();
    let tenants: HashSet<&Tenant> = webhooks.iter().map(|webhook| &webhook.tenant).collect();
    let inboxes = tenants.into_iter().map(inbox::of).filter(|inbox| is_own(inbox.webhook));
    let inboxes = inboxes.map(|inbox| (inbox.webhook, inbox)).collect();
    webhooks.retain(|webhook| is_own(webhook.id));
    (webhooks, inboxes)
}

impl Senders {
    /// Makes the tasks match the `owned` webhooks, and the `inboxes`.
    async fn reconcile(
        &mut self,
        owned: Vec<Arc<StoredWebhook>>,
        inboxes: HashMap<WebhookId, Outbox>,
    ) -> anyhow::Result<()> {
        let Some(sizes) = self.sizes(owned.len() + inboxes.len()).await else {
            return Ok(());
        };
        let waiting = |webhook: &StoredWebhook| {
            sizes.outboxes.get(&outbox(webhook)).map_or(0, |size| size.requests)
        };
        self.shared.metrics.set_owned(owned.iter().map(|webhook| (&**webhook, waiting(webhook))));
        if std::mem::replace(&mut self.stream_created_at, sizes.created_at) != sizes.created_at {
            self.senders.clear();
        }
        let enabled = owned.into_iter().filter(|webhook| webhook.is_enabled());
        let enabled: HashMap<WebhookId, Arc<StoredWebhook>> =
            enabled.map(|webhook| (webhook.id, webhook)).collect();
        self.senders.retain(|id, (task, _)| {
            (enabled.contains_key(id) || inboxes.contains_key(id)) && !task.handle.is_finished()
        });
        self.replays.retain(|id, (_, span)| {
            enabled.get(id).is_some_and(|webhook| webhook.shown.replay == Some(*span))
        });
        for webhook in enabled.values() {
            self.start_sender(webhook)?;
            self.start_replay(webhook);
            if waiting(webhook) > 0 {
                self.wake(webhook.id);
            }
        }
        for (id, inbox) in inboxes {
            let has_events = sizes.outboxes.contains_key(&inbox);
            if !self.senders.contains_key(&id) {
                let shared = Arc::clone(&self.shared);
                self.start(id, |wake, stop| inbox::run(shared, inbox, wake, stop));
            }
            if has_events {
                self.wake(id);
            }
        }
        Ok(())
    }

    /// The sizes of the outboxes. Does not ask the queue if this process owns none.
    async fn sizes(&self, owned: usize) -> Option<OutboxSizes> {
        if owned == 0 {
            return Some(OutboxSizes::default());
        }
        let sizes = self.shared.room.sizes().await;
        sizes
            .inspect_err(|error| tracing::warn!(%error, "waiting webhook requests not counted"))
            .ok()
    }

    fn start_sender(&mut self, webhook: &Arc<StoredWebhook>) -> anyhow::Result<()> {
        if self.senders.contains_key(&webhook.id) {
            return Ok(());
        }
        let sender = Sender::new(Arc::clone(&self.shared), Arc::clone(webhook))
            .context("build an HTTP client")?;
        self.start(webhook.id, |wake, stop| sender.run(wake, stop));
        Ok(())
    }

    fn start<F>(&mut self, id: WebhookId, run: impl FnOnce(Arc<Notify>, Shutdown) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let tasks = &self.shared.tasks;
        let wake = Arc::new(Notify::new());
        let stop = tasks.shutdown().child();
        let handle = tasks.spawn("send webhooks", run(Arc::clone(&wake), stop.clone()));
        self.senders.insert(id, (Task { stop, handle }, wake));
    }

    fn start_replay(&mut self, webhook: &Arc<StoredWebhook>) {
        let Some(span) = webhook.shown.replay.filter(|_| !self.replays.contains_key(&webhook.id))
        else {
            return;
        };
        let stop = self.shared.tasks.shutdown().child();
        let replaying = replay::run(Arc::clone(&self.shared), Arc::clone(webhook), span);
        let until = stop.token();
        let handle = self.shared.tasks.spawn("replay events", async move {
            until.run_until_cancelled(replaying).await;
        });
        self.replays.insert(webhook.id, (Task { stop, handle }, span));
    }

    fn wake(&self, webhook: WebhookId) {
        if let Some((_, wake)) = self.senders.get(&webhook) {
            wake.notify_one();
        }
    }
}

//! Suspends, resumes and cancels selected mail.
//!
//! An order is stored in the queue, and every worker follows it. Waiting jobs are made due, so that workers apply the
//! order, or its end, within seconds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{Action, Clock, Domain, Order, Provider, Selectable, Selection, Timestamp, order_key};
use queue::{ChangeError, Directory, Publisher, QueueError};
use runtime::Tasks;
use tonic::{Code, Status};

use crate::violations::status;

/// By then every worker has heard of a change: mail that came sooner would be treated as before.
const HEARD: Duration = Duration::from_secs(3);

/// How long waiting mail is searched for any that an order is about.
const SEARCH: Duration = Duration::from_secs(2);

/// The most orders that a tenant may have: workers look at all of them for each job.
const MOST: usize = 1000;

/// The orders, and the mail that they are about.
#[derive(Clone)]
pub(crate) struct Orders {
    pub(crate) known: Directory<Order>,
    pub(crate) publisher: Publisher,
    pub(crate) clock: Arc<dyn Clock>,
    /// How long mail may be in the queue.
    pub(crate) longest_stay: Duration,
    pub(crate) tasks: Tasks,
}

impl Orders {
    /// The suspensions that hold, the first to end first.
    pub(super) fn suspensions(&self) -> Vec<Arc<Order>> {
        let (records, now) = (self.known.list("suspend.").into_iter(), self.clock.now());
        let orders = records.filter_map(|(_, record)| record.value.ok());
        let mut holding: Vec<Arc<Order>> = orders.filter(|order| order.is_in_force(now)).collect();
        holding.sort_by_key(|order| order.until);
        holding
    }

    /// Holds mail back, in place of an earlier order about the same mail.
    pub(super) async fn suspend(&self, order: &Order, owners: Owners) -> Result<(), Status> {
        let earlier = self.known.get(&order.key());
        let earlier = earlier.and_then(|record| record.value.ok());
        self.put(order).await?;
        if earlier.is_some_and(|earlier| earlier.until > order.until) {
            self.hasten(Wanted::all(&order.selection, owners), order.until)
                .await?;
        }
        Ok(())
    }

    /// Whether no waiting mail is selected. `false` where so much waits that this is not known soon.
    pub(super) async fn selects_nothing(&self, selection: &Selection, owners: Owners) -> bool {
        let wanted = Wanted::all(selection, owners);
        let is_wanted = |job: &Bytes| wanted.has(job);
        let searching = self.publisher.has_selected(&is_wanted);
        let found = tokio::time::timeout(SEARCH, searching).await;
        matches!(found, Ok(Ok(false)))
    }

    /// Lets mail go that was held back. Answers the order, and how many mails are due now; `None` where there was none.
    pub(super) async fn resume(
        &self,
        selection: &Selection,
        owners: Owners,
    ) -> Result<Option<(Arc<Order>, u64)>, Status> {
        let key = order_key(Action::Suspend, selection);
        let record = self.known.get(&key);
        let Some((revision, Ok(order))) = record.map(|record| (record.revision, record.value))
        else {
            return Ok(None);
        };
        let removed = self.known.remove(&key, revision).await;
        removed.map_err(|error| not_changed(&error))?;
        let wanted = Wanted::all(selection, owners);
        let due = self.hasten(wanted, self.soon()).await?;
        Ok(Some((order, due)))
    }

    /// Cancels mail that was accepted before `order`, and answers how many mails these are. One that a worker puts back meanwhile may count
    /// twice.
    pub(super) async fn cancel(&self, order: &Order) -> Result<u64, Status> {
        self.put(order).await?;
        let wanted = Wanted {
            selection: order.selection.clone(),
            owners: Owners::default(),
            accepted_by: order.at,
        };
        let ready = self.publisher.count_selected(&|job| wanted.has(job)).await;
        let ready = ready.map_err(|error| not_reached(&error))?;
        Ok(ready + self.hasten(wanted, self.soon()).await?)
    }

    /// Makes what is wanted due at `at`, and once more what was on its way into the queue meanwhile: until that has succeeded, even if the
    /// caller is gone.
    async fn hasten(&self, wanted: Wanted, at: Timestamp) -> Result<u64, Status> {
        let wanted = Arc::new(wanted);
        let (publisher, end) = (self.publisher.clone(), self.tasks.shutdown().clone());
        let rest = Arc::clone(&wanted);
        self.tasks.spawn("reschedule remaining jobs", async move {
            while !end.is_requested() {
                tokio::select! {
                    () = tokio::time::sleep(HEARD) => {}
                    () = end.requested() => {}
                }
                match publisher.hasten_selected(&|job| rest.has(job), at).await {
                    Ok(_) => return,
                    Err(error) => {
                        tracing::warn!(%error, "some resumed mail is sent later than it should be")
                    }
                }
            }
        });
        let hastened = self
            .publisher
            .hasten_selected(&|job| wanted.has(job), at)
            .await;
        hastened.map_err(|error| not_reached(&error))
    }

    async fn put(&self, order: &Order) -> Result<(), Status> {
        self.forget_ended().await;
        let key = order.key();
        let based_on = self.known.get(&key).map(|record| record.revision);
        if based_on.is_none() && self.has_most(&order.selection) {
            let problem = format!(
                "the tenant has {MOST} suspensions and cancellations, the maximum; resume some, or wait"
            );
            return Err(status(
                Code::FailedPrecondition,
                "TOO_MANY_ORDERS",
                &problem,
            ));
        }
        let put = self.known.put(&key, api::encode_order(order), based_on);
        put.await.map(drop).map_err(|error| not_changed(&error))
    }

    fn has_most(&self, selection: &Selection) -> bool {
        let known = self.known.list("").into_iter();
        let known = known.filter_map(|(_, record)| record.value.ok());
        let own = known.filter(|order| order.selection.tenant == selection.tenant);
        selection.tenant.is_some() && own.count() >= MOST
    }

    /// Removes orders that hold no more. Whoever is quicker has done it.
    async fn forget_ended(&self) {
        let now = self.clock.now();
        for (key, record) in self.known.list("") {
            let has_ended = record.value.is_ok_and(|order| !order.is_in_force(now));
            if has_ended && let Err(error) = self.known.remove(&key, record.revision).await {
                tracing::debug!(key, %error, "expired order not removed");
            }
        }
    }

    fn soon(&self) -> Timestamp {
        self.clock
            .now()
            .saturating_add(HEARD)
            .unwrap_or(Timestamp::MAX)
    }
}

/// Who runs the mailboxes of each domain, as far as workers know.
#[derive(Default)]
pub(super) struct Owners(pub(super) HashMap<Domain, Provider>);

/// Tells the mail that an order is about from other mail.
struct Wanted {
    selection: Selection,
    owners: Owners,
    accepted_by: Timestamp,
}

impl Wanted {
    fn all(selection: &Selection, owners: Owners) -> Self {
        Self {
            selection: selection.clone(),
            owners,
            accepted_by: Timestamp::MAX,
        }
    }

    /// Whether it is about this job. Where a provider is selected, and it is not known whose a domain is, it is: the job might wait for days
    /// otherwise.
    fn has(&self, job: &Bytes) -> bool {
        let Ok(job) = api::decode_job(job.clone()) else {
            return false;
        };
        let provider = self.owners.0.get(job.destination());
        let provider = provider.or(self.selection.provider.as_ref());
        let mail = Selectable::job(&job, provider);
        job.accepted_at <= self.accepted_by && self.selection.selects(&mail)
    }
}

fn not_changed(error: &ChangeError) -> Status {
    match error {
        ChangeError::Outdated => status(
            Code::Aborted,
            "CHANGED_MEANWHILE",
            "another call has changed the same order at the same time; check it, and try again",
        ),
        ChangeError::Queue(error) => not_reached(error),
    }
}

fn not_reached(error: &QueueError) -> Status {
    tracing::warn!(%error, "operator's order carried out only in part");
    status(
        Code::Unavailable,
        "QUEUE_UNAVAILABLE",
        "the queue cannot be reached, and the order may have been carried out in part; repeat it",
    )
}

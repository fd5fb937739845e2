//! Suspends, resumes and cancels selected mail.
//!
//! An order is stored in the queue, and every worker follows it. Waiting jobs are made due, so that workers apply the
//! order, or its end, within seconds.
//!
//! Invariant: no call of a tenant ends, weakens or crowds out an order of the administrator.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use access::refusal::violations::{status, unavailable_so};
use bytes::Bytes;
use model::{
    Action, Class, Clock, Domain, Issuer, Order, Provider, Removal, Selectable, Selection,
    SourcePlan, Timestamp, Way, order_key,
};
use queue::{ChangeError, Publisher, QueueError};
use records::{Directory, Record};
use runtime::Tasks;
use tonic::{Code, Status};

use crate::answer::change::unreadable;

/// The time until every worker knows of a change. A job that is due earlier would still see the old orders.
const PROPAGATION_DELAY: Duration = Duration::from_secs(3);

/// The time limit of the search for waiting mail that an order matches.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of orders that a tenant's own keys may have in force. Every process keeps them in memory.
const MAX_TENANT_ORDERS: usize = 1000;

/// Stores orders, and applies them to waiting mail.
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
    /// The suspensions in force, sorted by their end.
    pub(super) fn suspensions(&self) -> Vec<Arc<Order>> {
        let records = self.known.list("suspend.").into_iter();
        let now = self.clock.now();
        let orders = records.filter_map(|(_, record)| record.value.ok());
        let mut holding: Vec<Arc<Order>> = orders.filter(|order| order.is_in_force(now)).collect();
        holding.sort_by_key(|order| order.until);
        holding
    }

    /// Suspends mail. Replaces an earlier suspension with the same selection.
    pub(super) async fn suspend(&self, order: &Order, providers: Providers) -> Result<(), Status> {
        let earlier = self.known.get(&order.key());
        let earlier = earlier.and_then(|record| record.value.ok());
        self.put(order).await?;
        if earlier.is_some_and(|earlier| earlier.until > order.until) {
            self.hasten(JobFilter::all(&order.selection, providers), order.until).await?;
        }
        Ok(())
    }

    /// Whether no waiting mail matches. Returns `false` if the search times out.
    pub(super) async fn selects_nothing(
        &self,
        selection: &Selection,
        providers: Providers,
    ) -> bool {
        let filter = JobFilter::all(selection, providers);
        let is_wanted = |job: &Bytes| filter.matches(job);
        let searching = self.publisher.has_selected(&is_wanted);
        let found = tokio::time::timeout(SEARCH_TIMEOUT, searching).await;
        matches!(found, Ok(Ok(false)))
    }

    /// The suspensions in force of exactly this mail: at most one of all of it, and then the guard's holds, the oldest first.
    pub(crate) fn suspensions_of(&self, selection: &Selection) -> Vec<Arc<Order>> {
        let records = self.known.list(&order_key(Action::Suspend, selection));
        let orders = records.into_iter().filter_map(|(_, record)| record.value.ok());
        orders.filter(|order| order.is_in_force(self.clock.now())).collect()
    }

    /// Whether exactly this mail, or a backlog of it, has a suspension in force.
    pub(crate) fn is_suspended(&self, selection: &Selection) -> bool {
        !self.suspensions_of(selection).is_empty()
    }

    /// Adds the class to a selection that is suspended only for one class, as the guard does it.
    pub(super) fn with_suspended_class(&self, selection: Selection) -> Result<Selection, Status> {
        if selection.class.is_some() || self.is_suspended(&selection) {
            return Ok(selection);
        }
        let [first, second] = Class::ALL.map(|class| {
            let class = Some(class);
            Some(Selection { class, ..selection.clone() }).filter(|one| self.is_suspended(one))
        });
        if first.is_some() && second.is_some() {
            let problem = "selection.class: bulk and transactional mail have a suspension each; name the class";
            return Err(status(Code::InvalidArgument, "CLASS_NEEDED", problem));
        }
        Ok(first.or(second).unwrap_or(selection))
    }

    /// Ends the suspension of exactly this mail, or else all holds on its backlogs. Returns those that have ended.
    pub(super) async fn resume(
        &self,
        selection: &Selection,
        caller: Issuer,
        providers: Providers,
    ) -> Result<Vec<Arc<Order>>, Status> {
        let mut ended = Vec::new();
        for (key, Record { revision, value }) in
            self.known.list(&order_key(Action::Suspend, selection))
        {
            let Some(order) = value.ok().filter(|order| order.is_in_force(self.clock.now())) else {
                continue;
            };
            if order.binds(caller, self.clock.now()) {
                return Err(suspended_by_administrator(&order));
            }
            let removed = self.known.remove(&key, revision).await;
            removed.map_err(|error| not_changed(&error))?;
            let is_whole = order.hold.is_none();
            ended.push(order);
            if is_whole {
                break;
            }
        }
        if !ended.is_empty() {
            self.hasten(JobFilter::all(selection, providers), self.soon()).await?;
        }
        Ok(ended)
    }

    /// Makes the selected mail due, as soon as the workers know the latest orders.
    pub(super) async fn make_due(&self, selection: &Selection) -> Result<(), Status> {
        self.hasten(JobFilter::all(selection, Providers::default()), self.soon()).await.map(drop)
    }

    /// Cancels mail that was accepted before `order`, and returns the number of messages. One that
    /// a worker reschedules meanwhile may count twice.
    pub(super) async fn cancel(&self, order: &Order) -> Result<u64, Status> {
        self.put(order).await?;
        let filter = JobFilter {
            selection: order.selection.clone(),
            providers: Providers::default(),
            accepted_by: order.at,
        };
        let ready = self.publisher.count_selected(&|job| filter.matches(job)).await;
        let ready = ready.map_err(|error| not_reached(&error))?;
        Ok(ready + self.hasten(filter, self.soon()).await?)
    }

    /// Cancels all mail of a removed tenant, and then removes the other orders about it.
    pub(crate) async fn close(&self, removal: &Removal) -> Result<(), Status> {
        let cancellation = Order {
            action: Action::Cancel,
            selection: Selection { tenant: Some(removal.tenant.clone()), ..Selection::default() },
            at: removal.at,
            until: removal.at.saturating_add(self.longest_stay).unwrap_or(Timestamp::MAX),
            issuer: Issuer::Administrator,
            by: String::new(),
            reason: "the tenant was removed".to_owned(),
            hold: None,
        };
        self.cancel(&cancellation).await?;
        let kept = cancellation.key();
        for (key, Record { revision, value }) in self.known.list("") {
            let is_own =
                value.is_ok_and(|order| order.selection.tenant == cancellation.selection.tenant);
            if is_own && key != kept {
                let removed = self.known.remove(&key, revision).await;
                removed.map_err(|error| not_changed(&error))?;
            }
        }
        Ok(())
    }

    /// Makes the matching jobs due at `at`. A background task repeats this for jobs that were being
    /// scheduled meanwhile. It retries until it succeeds, even if the caller disconnects.
    async fn hasten(&self, filter: JobFilter, at: Timestamp) -> Result<u64, Status> {
        let filter = Arc::new(filter);
        let publisher = self.publisher.clone();
        let end = self.tasks.shutdown().clone();
        let rest = Arc::clone(&filter);
        self.tasks.spawn("reschedule remaining jobs", async move {
            while !end.is_requested() {
                tokio::select! {
                    () = tokio::time::sleep(PROPAGATION_DELAY) => {}
                    () = end.requested() => {}
                }
                match publisher.hasten_selected(&|job| rest.matches(job), at).await {
                    Ok(_) => return,
                    Err(error) => {
                        tracing::warn!(%error, "some resumed mail is sent later than it should be")
                    }
                }
            }
        });
        let hastened = self.publisher.hasten_selected(&|job| filter.matches(job), at).await;
        hastened.map_err(|error| not_reached(&error))
    }

    /// Stores an order. A tenant's is refused if the earlier order for the same mail has changed since it was checked.
    pub(super) async fn put(&self, order: &Order) -> Result<(), Status> {
        self.remove_expired().await;
        let key = order.key();
        if order.issuer == Issuer::Administrator {
            let put = self.known.set(&key, order).await;
            return put.map(drop).map_err(|error| not_changed(&error));
        }
        let earlier = self.known.get(&key);
        let stored = match earlier.as_ref().map(|record| &record.value) {
            None => self.check_room(order).map(|()| order.clone())?,
            Some(Ok(earlier)) => {
                order.replacing(earlier).ok_or_else(|| suspended_by_administrator(earlier))?
            }
            Some(Err(problem)) => return Err(unreadable(&key, problem)),
        };
        let based_on = earlier.map(|record| record.revision);
        let put = self.known.put(&key, &stored, based_on);
        put.await.map(drop).map_err(|error| not_changed(&error))
    }

    /// Refuses a new order of a tenant that has too many. The administrator's orders have no limit, and do not count.
    fn check_room(&self, new: &Order) -> Result<(), Status> {
        let known = self.known.list("").into_iter();
        let known = known.filter_map(|(_, record)| record.value.ok());
        if has_room(known, new) {
            return Ok(());
        }
        let problem = format!(
            "the tenant has {MAX_TENANT_ORDERS} suspensions and cancellations, the maximum; resume some, or wait until they end"
        );
        Err(status(Code::FailedPrecondition, "TOO_MANY_ORDERS", &problem))
    }

    /// Removes expired orders. Another process may remove them first.
    async fn remove_expired(&self) {
        let now = self.clock.now();
        for (key, record) in self.known.list("") {
            let has_ended = record.value.is_ok_and(|order| !order.is_in_force(now));
            if has_ended && let Err(error) = self.known.remove(&key, record.revision).await {
                tracing::debug!(key, %error, "expired order not removed");
            }
        }
    }

    fn soon(&self) -> Timestamp {
        self.clock.now().saturating_add(PROPAGATION_DELAY).unwrap_or(Timestamp::MAX)
    }
}

/// The provider of each domain, as far as the workers know.
#[derive(Default)]
pub(super) struct Providers(pub(super) HashMap<Domain, Provider>);

impl Providers {
    /// Forgets what relays make uncertain: some of a domain's mail may go through one, and the rest directly.
    pub(super) fn without_relays(mut self, plan: &SourcePlan, selection: &Selection) -> Self {
        let relays = plan.sources.values().filter_map(|source| match &source.way {
            Way::Relay { endpoint, .. } => Some(Provider::new(endpoint.host())),
            Way::Local(_) | Way::Proxy { .. } => None,
        });
        let relays: Vec<Provider> = relays.collect();
        let selects_relay = selection.provider.as_ref().is_some_and(|one| relays.contains(one));
        self.0.retain(|_, provider| !selects_relay && !relays.contains(provider));
        self
    }
}

/// Matches the jobs that an order applies to.
struct JobFilter {
    selection: Selection,
    providers: Providers,
    accepted_by: Timestamp,
}

impl JobFilter {
    fn all(selection: &Selection, providers: Providers) -> Self {
        Self { selection: selection.clone(), providers, accepted_by: Timestamp::MAX }
    }

    /// Whether `job` matches. A job whose provider is unknown matches any provider, because it
    /// might otherwise wait for days.
    fn matches(&self, job: &Bytes) -> bool {
        let Ok(job) = api::decode_job(job.clone()) else {
            return false;
        };
        let provider = self.providers.0.get(job.destination());
        let provider = provider.or(self.selection.provider.as_ref());
        let mail = Selectable::job(&job, provider);
        job.accepted_at <= self.accepted_by && self.selection.selects(&mail)
    }
}

fn has_room(known: impl Iterator<Item = Arc<Order>>, new: &Order) -> bool {
    let own = known.filter(|order| {
        order.issuer == Issuer::Tenant && order.selection.tenant == new.selection.tenant
    });
    new.issuer == Issuer::Administrator || own.count() < MAX_TENANT_ORDERS
}

fn suspended_by_administrator(order: &Order) -> Status {
    let problem = format!(
        "selection: the administrator has suspended this mail until {:.0}, and only the admin key can end or change that; ask \
         the operator of this installation",
        order.until
    );
    status(Code::PermissionDenied, "SUSPENDED_BY_ADMINISTRATOR", &problem)
}

pub(super) fn not_changed(error: &ChangeError) -> Status {
    match error {
        ChangeError::Outdated => status(
            Code::Aborted,
            "CHANGED_MEANWHILE",
            "another call has changed the same order at the same time; check it, and try again",
        ),
        ChangeError::Unreadable { key, problem } => unreadable(key, problem),
        ChangeError::Queue(error) => not_reached(error),
    }
}

pub(super) fn not_reached(error: &QueueError) -> Status {
    unavailable_so(error, "and the order may have been carried out in part; repeat it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_uses_up_only_its_own_orders() {
        let order = |tenant: &str, issuer| Order {
            action: Action::Suspend,
            selection: Selection { tenant: tenant.parse().ok(), ..Selection::default() },
            at: Timestamp::UNIX_EPOCH,
            until: Timestamp::MAX,
            issuer,
            by: "ann".into(),
            reason: "wrong price".into(),
            hold: None,
        };
        let many = |order: &Order, count| std::iter::repeat_n(Arc::new(order.clone()), count);
        let own = order("acme", Issuer::Tenant);
        let imposed = order("acme", Issuer::Administrator);
        assert!(has_room(many(&own, 999), &own));
        assert!(!has_room(many(&own, 1000), &own));
        assert!(has_room(many(&own, 1000), &imposed));
        assert!(has_room(many(&own, 1000), &order("globex", Issuer::Tenant)));
        assert!(has_room(many(&imposed, 1000), &own));
    }
}

//! Tells people and webhooks when a problem begins or ends (ADR 79).
//!
//! Each channel has a ledger for each tenant, from which `ledger` decides the next notice. The leader stores a notice in
//! its ledger before it sends it. While the queue cannot store anything, there is no leader, and `outage` takes over.
//!
//! Invariant: a tenant is told only of its own problems.

mod channel;
mod contacts;
mod heartbeat;
mod http;
mod ledger;
mod outage;
mod text;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use access::Access;
use access::own_mail::OwnMail;
use api::internal::NoticeLedger;
use api::v1::Problem;
use futures_util::{StreamExt as _, stream};
use model::{Address, Clock, DirectoryRecord, Tenant};
use queue::EventRecorder;
use records::problems::Reporter;
use records::{Directory, Leader, ProblemList, Problems, Records};
use runtime::Tasks;
use suppression::Suppressions;
use tokio::time::sleep;

use self::channel::Channel;
use self::contacts::Contacts;
pub use self::http::SecretUrl;
use self::outage::Outages;

/// How often the list of problems is compared with the ledgers.
const TICK: Duration = Duration::from_secs(2);
/// The pause after a notice could not be stored or sent.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The number of tenants whose notices are sent at once.
const CONCURRENCY: usize = 16;

/// Where the operator is told of problems.
#[derive(Debug, Clone, Default)]
pub struct NoticeSettings {
    /// The addresses that get mail, besides the contacts of the tenant `operator`.
    pub contacts: Vec<Address>,
    /// Gets each notice in Slack's format.
    pub slack_url: Option<SecretUrl>,
    /// Is called each minute while mail can flow.
    pub heartbeat_url: Option<SecretUrl>,
}

/// Sends the notices of all channels.
struct Notifier {
    contacts: Contacts,
    slack_url: Option<SecretUrl>,
    /// Says whether the last post to Slack has failed.
    slack_health: Reporter,
    problems: Problems,
    ledgers: Directory<NoticeLedger>,
    outages: Outages,
    directory: Directory<DirectoryRecord>,
    own_mail: OwnMail,
    events: EventRecorder,
    clock: Arc<dyn Clock>,
}

/// Starts the notices and the heartbeat in `tasks`.
pub(crate) async fn start(
    settings: NoticeSettings,
    records: &Records,
    access: &Access,
    suppressions: &Suppressions,
    leader: &Leader,
    clock: &Arc<dyn Clock>,
    tasks: &Tasks,
) {
    let problems = records.problems().clone();
    if let Some(url) = settings.heartbeat_url.clone() {
        tasks.keep("call the heartbeat", heartbeat::run(url, problems.clone()));
    }
    let outages = Outages::default();
    let slack_url = settings.slack_url.clone();
    let following = outages.clone().follow(problems.clone(), slack_url, Arc::clone(clock));
    tasks.keep("tell of outages", following);
    let contacts = Contacts {
        configured: settings.contacts,
        directory: access.directory.clone(),
        suppressions: suppressions.clone(),
        clock: Arc::clone(clock),
    };
    tasks.keep("check contacts", contacts.clone().watch(problems.local_reporter()));
    let notifier = Arc::new(Notifier {
        contacts,
        slack_url: settings.slack_url,
        slack_health: problems.reporter(),
        problems,
        ledgers: records.follow().await,
        outages,
        directory: access.directory.clone(),
        own_mail: access.own_mail.clone(),
        events: records::event_recorder(records.queue(), tasks),
        clock: Arc::clone(clock),
    });
    // One task for each, so that a broken channel delays no other.
    for channel in Channel::ALL {
        tasks.keep("send notices", Arc::clone(&notifier).run(channel, leader.clone()));
    }
}

impl Notifier {
    async fn run(self: Arc<Self>, channel: Channel, leader: Leader) {
        let mut failures = 0_u64;
        loop {
            if channel == Channel::Slack && !leader.leads() {
                // The next leader finds out for itself.
                self.slack_health.set([]);
            }
            let failure = leader.during(self.round(channel)).await.flatten();
            failures = if failure.is_some() { failures + 1 } else { 0 };
            // One failure is normal when the lead changes.
            if let Some(error) = failure.filter(|_| failures == 2) {
                let error = format!("{error:#}");
                tracing::warn!(%channel, error, "notice not sent yet, trying again");
            }
            sleep(if failures > 0 { RETRY_DELAY } else { TICK }).await;
        }
    }

    /// Updates the ledger of each tenant that has one, or has a problem. Returns one of the failures.
    async fn round(&self, channel: Channel) -> Option<anyhow::Error> {
        let list = self.problems.list();
        let mut readers: HashMap<Tenant, Vec<Problem>> = HashMap::new();
        for (key, _) in self.ledgers.list(&format!("{channel}.")) {
            let tenant = key.split_once('.').and_then(|(_, name)| name.parse().ok());
            readers.extend(tenant.map(|tenant| (tenant, Vec::new())));
        }
        for problem in &list.current {
            for tenant in self.readers(channel, problem) {
                readers.entry(tenant).or_default().push(api::problem_to_wire(problem));
            }
        }
        let first = (Tenant::operator(), readers.remove(&Tenant::operator()).unwrap_or_default());
        let list = &*list;
        let updates = stream::iter([first].into_iter().chain(readers));
        let updates =
            updates.map(|(tenant, problems)| self.update(channel, tenant, problems, list));
        let results: Vec<_> = updates.buffer_unordered(CONCURRENCY).collect().await;
        results.into_iter().find_map(Result::err)
    }

    /// Notes the current `problems` in the ledger of `tenant`, and sends the notice that is due.
    async fn update(
        &self,
        channel: Channel,
        tenant: Tenant,
        problems: Vec<Problem>,
        list: &ProblemList,
    ) -> anyhow::Result<()> {
        let key = format!("{channel}.{tenant}");
        let now = self.clock.now().as_second();
        let (mut revision, stored) = match self.ledgers.get(&key) {
            Some(record) => (Some(record.revision), record.value.map_err(anyhow::Error::msg)?),
            None => (None, Arc::default()),
        };
        let mut ledger = NoticeLedger::clone(&stored);
        if let Some(removal) = self.directory.removal(&tenant) {
            ledger::forget_until(&mut ledger, removal.at.as_second());
        }
        if tenant.is_operator() && channel != Channel::Slack {
            self.outages.add_ended(&mut ledger, now);
        }
        ledger::advance(&mut ledger, &problems, |id| list.has_ended(id), now);
        if ledger == NoticeLedger::default() {
            if let Some(revision) = revision {
                self.ledgers.remove(&key, revision).await?;
            }
            return Ok(());
        }
        if ledger != *stored {
            // A process that has lost the lead fails here, before it sends anything.
            revision = Some(self.ledgers.put(&key, &ledger, revision).await?);
        }
        if let Some(notice) = ledger.unsent.take() {
            self.send(channel, &tenant, &notice).await?;
            self.ledgers.put(&key, &ledger, revision).await?;
        }
        Ok(())
    }
}

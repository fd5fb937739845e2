//! Sends notices to contacts, Slack and webhooks when a problem begins or ends (ADR 79).
//!
//! Each channel has a ledger per tenant, which records what was already sent. `ledger` derives the next notice from it.
//! The leader stores a notice in its ledger before it sends it. While the queue cannot store anything, there is no
//! leader, and `outage` takes over.
//!
//! Invariant: a tenant is notified only of its own problems.

mod channel;
mod contacts;
mod heartbeat;
mod http;
mod ledger;
mod outage;
mod receipts;
mod test_notice;
mod text;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use access::system_mail::SystemMail;
use api::internal::NoticeLedger;
use api::v1::Problem;
use futures_util::{StreamExt as _, stream};
use model::{Address, Clock, DirectoryRecord, Tenant};
use queue::EventRecorder;
use records::problems::Reporter;
use records::{Directory, Leader, ProblemList, Problems, Records};
use redis_state::History;
use runtime::Tasks;
use suppression::Suppressions;
use tokio::time::sleep;

use self::channel::Channel;
use self::contacts::Contacts;
pub use self::http::SecretUrl;
use self::outage::Outages;
use crate::webhooks::Endpoints;

/// How often the list of problems is compared with the ledgers.
const TICK: Duration = Duration::from_secs(2);
/// The pause after a notice could not be stored or sent.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The number of tenants whose notices are sent at once.
const CONCURRENCY: usize = 16;

/// The operator's notification channels.
#[derive(Debug, Clone, Default)]
pub struct NoticeSettings {
    /// The addresses that get mail, besides the contacts of the tenant `operator`.
    pub contacts: Vec<Address>,
    /// A URL that receives each notice in Slack's format.
    pub slack_url: Option<SecretUrl>,
    /// A URL that is called each minute while mail can flow, and every critical notice has been delivered.
    pub heartbeat_url: Option<SecretUrl>,
}

/// The dependencies of the notices.
pub(crate) struct NoticeDeps {
    pub(crate) settings: NoticeSettings,
    pub(crate) directory: Directory<DirectoryRecord>,
    pub(crate) system_mail: SystemMail,
    pub(crate) suppressions: Suppressions,
    pub(crate) history: History,
    pub(crate) webhooks: Endpoints,
    pub(crate) clock: Arc<dyn Clock>,
}

/// Sends the notices of all channels.
pub(crate) struct Notifier {
    contacts: Contacts,
    slack_url: Option<SecretUrl>,
    heartbeat_url: Option<SecretUrl>,
    /// Says whether the last post to Slack has failed.
    slack_health: Reporter,
    /// Says whether the operator's mail is refused.
    mail_health: Reporter,
    history: History,
    webhooks: Endpoints,
    problems: Problems,
    ledgers: Directory<NoticeLedger>,
    outages: Outages,
    directory: Directory<DirectoryRecord>,
    system_mail: SystemMail,
    events: EventRecorder,
    clock: Arc<dyn Clock>,
}

/// Starts the notices and the heartbeat in `tasks`.
pub(crate) async fn start(
    deps: NoticeDeps,
    records: &Records,
    leader: &Leader,
    tasks: &Tasks,
) -> Arc<Notifier> {
    let NoticeDeps { settings, directory, system_mail, suppressions, history, webhooks, clock } =
        deps;
    let problems = records.problems().clone();
    let ledgers: Directory<NoticeLedger> = records.follow().await;
    if let Some(url) = settings.heartbeat_url.clone() {
        tasks.spawn_until_shutdown(
            "call the heartbeat",
            heartbeat::run(url, problems.clone(), ledgers.clone()),
        );
    }
    let outages = Outages::default();
    let slack_url = settings.slack_url.clone();
    let following = outages.clone().follow(problems.clone(), slack_url, Arc::clone(&clock));
    tasks.spawn_until_shutdown("tell of outages", following);
    let contacts = Contacts {
        configured: settings.contacts,
        directory: directory.clone(),
        suppressions,
        clock: Arc::clone(&clock),
    };
    tasks.spawn_until_shutdown("check contacts", contacts.clone().watch(problems.local_reporter()));
    let notifier = Arc::new(Notifier {
        contacts,
        slack_url: settings.slack_url,
        heartbeat_url: settings.heartbeat_url,
        slack_health: problems.reporter(),
        mail_health: problems.reporter(),
        history,
        webhooks,
        problems,
        ledgers,
        outages,
        directory,
        system_mail,
        events: records::event_recorder(records.queue(), tasks),
        clock,
    });
    // One task for each, so that a broken channel delays no other.
    for channel in Channel::ALL {
        tasks.spawn_until_shutdown(
            "send notices",
            Arc::clone(&notifier).run(channel, leader.clone()),
        );
    }
    notifier
}

impl Notifier {
    async fn run(self: Arc<Self>, channel: Channel, leader: Leader) {
        let mut failures = 0_u64;
        loop {
            if !leader.is_leader() {
                // The next leader finds out for itself.
                self.slack_health.set([]);
                self.mail_health.set([]);
            }
            let failure = leader.while_leader(self.round(channel)).await.flatten();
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
        if list.setup_steps.is_some() {
            return None;
        }
        let mut by_tenant: HashMap<Tenant, Vec<Problem>> = HashMap::new();
        for (key, _) in self.ledgers.list(&format!("{channel}.")) {
            let tenant = key.split_once('.').and_then(|(_, name)| name.parse().ok());
            by_tenant.extend(tenant.map(|tenant| (tenant, Vec::new())));
        }
        for problem in &list.current {
            for tenant in self.tenants_to_notify(channel, problem) {
                by_tenant.entry(tenant).or_default().push(api::problem_to_wire(problem));
            }
        }
        for symptom in &list.symptoms {
            // The operator is notified of the cause.
            for tenant in
                self.tenants_to_notify(channel, symptom).into_iter().filter(|it| !it.is_operator())
            {
                by_tenant.entry(tenant).or_default().push(api::problem_to_wire(symptom));
            }
        }
        let first = (Tenant::operator(), by_tenant.remove(&Tenant::operator()).unwrap_or_default());
        let list = &*list;
        let updates = stream::iter([first].into_iter().chain(by_tenant));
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
        let key = channel.ledger_key(&tenant);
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
        if tenant.is_operator() && ledger.unsent.is_none() {
            self.confirm(channel, &mut ledger).await;
        }
        ledger::advance(&mut ledger, &problems, |id| list.has_ended(id), now);
        if ledger == NoticeLedger::default() {
            if let Some(revision) = revision {
                self.ledgers.remove(&key, revision).await?;
            }
            return Ok(());
        }
        if ledger != *stored {
            // A process that is no longer the leader fails here, before it sends anything.
            revision = Some(self.ledgers.put(&key, &ledger, revision).await?);
        }
        if let Some(notice) = ledger.unsent.take() {
            let receipt = self.send(channel, &tenant, &notice).await?;
            if tenant.is_operator() {
                receipt.note(&mut ledger, &notice);
            }
            self.ledgers.put(&key, &ledger, revision).await?;
        }
        Ok(())
    }
}

//! The reputation guard: counts the results of all mail, and suspends mail whose bounce or complaint rate exceeds a
//! threshold (ADR 61). It also detects volume spikes (ADR 98). The rules are in [`reputation::guard`]. Because it reads
//! all events, it reports mail that mostly bounces after delivery too.
//!
//! It runs in the leader (ADR 71), consumes the events, and checkpoints its position every few seconds.
//!
//! Invariant: each batch of events is counted exactly once, whenever a process is killed. A tenant's record includes
//! the cursor up to which it has counted, and is replaced by compare-and-swap. The position is stored after all
//! tenants' records.

mod counted;
mod counts;
mod hold;
mod late_bounces;
mod pause;

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use message_log::MessageLog;
use model::{Clock, DEFAULT_NAME, DirectoryRecord, Tenant};
use queue::{ChangeError, Cursor};
use records::problems::Reporter;
use records::{Batch, Directory, Feed, Leader, Records};
use reputation::guard::{
    GuardRecord, KnownRecipients, POLICY_PREFIX, POSITION_KEY, Policies, Position, RESULTS_PREFIX,
    RepeatFilter, TenantBacklogs,
};
use runtime::Tasks;
use tokio::time::{Instant, sleep, sleep_until};

use self::counted::{AcceptedMessage, GuardEvent, is_released, step};
use self::counts::GuardCounts;
use self::late_bounces::LateBounces;
use self::pause::Pauses;

/// The time between two reviews of the counts.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the counts are stored.
const STORE_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two searches for the results of tenants that no longer send.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// How many records are stored at once.
const CONCURRENCY: usize = 16;

/// Starts the guard in `tasks`, until their shutdown.
pub(crate) async fn start(
    records: &Records,
    directory: &Directory<DirectoryRecord>,
    leader: Leader,
    log: Option<MessageLog>,
    clock: &Arc<dyn Clock>,
    tasks: &Tasks,
) {
    let queue = records.queue();
    let reporter = records.problems().reporter();
    let rules = records.follow().await;
    let records = records.follow().await;
    let events = records::event_recorder(queue, tasks);
    let guard = Guard {
        records,
        directory: directory.clone(),
        feed: Feed::unredacted(queue),
        pauses: Pauses { rules, events, log },
        readers: KnownRecipients::default(),
        reporter,
        clock: Arc::clone(clock),
    };
    tasks.spawn_until_shutdown("guard", guard.run(leader));
}

struct Guard {
    records: Directory<GuardRecord>,
    directory: Directory<DirectoryRecord>,
    feed: Feed,
    pauses: Pauses,
    readers: KnownRecipients,
    reporter: Reporter,
    clock: Arc<dyn Clock>,
}

/// The guard's in-memory state while this process is the leader.
struct LeaderState {
    position: Position,
    /// The revision of the stored position.
    revision: Option<u64>,
    /// The last batch that is counted.
    reached: Cursor,
    /// The tenants that have a finding, or have had mail since the last store.
    by_tenant: HashMap<String, GuardCounts>,
    repeats: RepeatFilter,
    /// The tenants with recent transactional mail.
    backlogs: HashMap<String, TenantBacklogs>,
    late_bounces: LateBounces,
    /// As of the last review.
    policies: Policies,
    /// Whether a volume spike must be held without waiting for the next regular review.
    needs_hold: bool,
}

impl Guard {
    async fn run(mut self, leader: Leader) {
        loop {
            if let Some(Err(error)) = leader.while_leader(self.lead()).await {
                match error.downcast_ref::<ChangeError>() {
                    Some(ChangeError::Outdated) => {
                        tracing::debug!("another process has changed the guard's records")
                    }
                    _ => tracing::warn!(
                        error = format!("{error:#}"),
                        "guard interrupted, trying again"
                    ),
                }
            }
            self.reporter.set(Vec::new());
            sleep(REVIEW_INTERVAL).await;
        }
    }

    /// Counts and reviews until something fails.
    async fn lead(&mut self) -> anyhow::Result<()> {
        let mut lead = self.resume_as_leader().await?;
        tracing::info!("guard leading");
        let since = self.feed.resume(lead.reached).await?;
        let mut batches = self.feed.tail(since).await.context("follow events")?;
        let mut store_at = Instant::now() + STORE_INTERVAL;
        let mut sweep_at = Instant::now();
        loop {
            let mut review = pin!(sleep_until(Instant::now() + REVIEW_INTERVAL));
            while !lead.needs_hold {
                tokio::select! {
                    biased;
                    () = &mut review => break,
                    batch = batches.try_next() => {
                        let batch = batch?.context("read events")?;
                        // The next leader would read the same batch, so a panic would end every ingest in turn.
                        let counting = async { self.count(&mut lead, &batch) };
                        runtime::contain("count events", counting).await;
                    }
                }
            }
            if Instant::now() >= sweep_at {
                self.sweep(&mut lead);
                sweep_at = Instant::now() + SWEEP_INTERVAL;
            }
            self.review(&mut lead).await?;
            if Instant::now() >= store_at {
                // Updated only here, so that a guard in a crash loop is reported as stopped.
                lead.position.stored_at = self.clock.now();
                self.store(&mut lead).await?;
                self.reporter.set(lead.late_bounces.problems(self.clock.now()));
                store_at = Instant::now() + STORE_INTERVAL;
            }
        }
    }

    /// Resumes from the stored position, and claims it. The very first leader ignores mail from before it started.
    async fn resume_as_leader(&self) -> anyhow::Result<LeaderState> {
        let record = self.records.get(POSITION_KEY);
        let revision = record.as_ref().map(|record| record.revision);
        let stored = record.and_then(|record| record.value.ok()?.position().cloned());
        let mut position = stored.unwrap_or_else(|| {
            let mut first = Position::default();
            first.stored_at = self.clock.now();
            first
        });
        position.started_at.get_or_insert(self.clock.now());
        let reached = match position.cursor.parse() {
            Ok(cursor) => cursor,
            Err(_) => self.feed.stream().end().await.context("find the last event")?,
        };
        let mut lead = LeaderState {
            position,
            revision,
            reached,
            by_tenant: HashMap::new(),
            repeats: RepeatFilter::default(),
            backlogs: HashMap::new(),
            late_bounces: LateBounces::default(),
            policies: self.policies(),
            needs_hold: false,
        };
        self.store(&mut lead).await?;
        Ok(lead)
    }

    fn count(&mut self, lead: &mut LeaderState, batch: &Batch) {
        let now = self.clock.now();
        let (plan, _) = self.directory.source_plan().unwrap_or_default();
        lead.reached = batch.cursor;
        let releases = self.pauses.releases(now);
        let events = batch.decode();
        let mut submitters = HashSet::new();
        // Skip the operator's mail: a suspension must not block the notice about it.
        for event in events.current.iter().filter(|event| event.tenant != Tenant::OPERATOR) {
            lead.late_bounces.count(event);
            let is_released = releases.iter().any(|release| is_released(event, release));
            if let Some(step) = step(event, &self.readers).filter(|_| !is_released) {
                let backlogs = lead.backlogs.entry(event.tenant.clone()).or_default();
                backlogs.count(&step);
            }
            if let Some(accepted) = AcceptedMessage::of(event, now).filter(|_| !is_released)
                && let Some(tenant_counts) = self.open(&mut lead.by_tenant, &event.tenant)
            {
                tenant_counts.count_accepted(&accepted, batch.cursor);
                submitters.insert(event.tenant.as_str());
            }
            let Some(mut counted) = GuardEvent::of(event, now) else {
                continue;
            };
            let GuardEvent { mail, counts, .. } = &mut counted;
            mail.class.take_if(|_| is_released);
            if counts.delivered > 0 {
                self.readers.add(&event.tenant, &event.recipient_key);
            }
            lead.repeats.exempt_if_repeat(&event.tenant, &event.recipient_key, mail, counts, now);
            if let Some(hop) = &event.hop {
                // Events name the default source by `delivery.source`.
                let source = Some(hop.source.as_str()).filter(|name| plan.has_source(name));
                let source = source.unwrap_or(DEFAULT_NAME);
                let sent_at = counted.mail.sent_at;
                lead.position.count(source, sent_at, &counted.counts);
            }
            if let Some(tenant_counts) = self.open(&mut lead.by_tenant, &event.tenant) {
                tenant_counts.count(&counted, batch.cursor);
            }
        }
        lead.needs_hold = submitters.into_iter().any(|name| {
            let tenant_counts = lead.by_tenant.get(name);
            tenant_counts
                .is_some_and(|tenant_counts| tenant_counts.needs_hold(&lead.policies.of(name), now))
        });
    }

    fn policies(&self) -> Policies {
        let records = self.records.list(POLICY_PREFIX).into_iter();
        Policies::among(records.filter_map(|(key, record)| Some((key, record.value.ok()?))))
    }

    /// The counts of the tenant `name`, which are read from its record if necessary.
    fn open<'a>(
        &self,
        by_tenant: &'a mut HashMap<String, GuardCounts>,
        name: &str,
    ) -> Option<&'a mut GuardCounts> {
        if !by_tenant.contains_key(name) {
            let tenant_counts =
                GuardCounts::open(name.parse().ok()?, &self.records, &self.directory);
            by_tenant.insert(name.to_owned(), tenant_counts);
        }
        by_tenant.get_mut(name)
    }

    /// Evaluates the counts, and acts on new findings.
    async fn review(&self, lead: &mut LeaderState) -> anyhow::Result<()> {
        lead.policies = self.policies();
        lead.needs_hold = false;
        let policies = &lead.policies;
        lead.by_tenant
            .retain(|_, tenant_counts| !tenant_counts.is_of_removed_tenant(&self.directory));
        for (name, tenant_counts) in &mut lead.by_tenant {
            let now = self.clock.now();
            let new = tenant_counts
                .review(&policies.of(name), now, |mail| self.pauses.is_suspended(mail, now));
            if new.is_empty() {
                continue;
            }
            // Store first: a process that is no longer the leader fails here, and one that is killed leaves the work to
            // the next.
            tenant_counts.store(&self.records, lead.reached).await?;
            for (mail, finding) in &new {
                self.pauses.execute_action(mail, finding).await?;
            }
            tenant_counts.mark_applied();
            tenant_counts.store(&self.records, lead.reached).await?;
        }
        for (name, backlogs) in &mut lead.backlogs {
            let now = self.clock.now();
            for decision in backlogs.review(&policies.of(name), now) {
                self.pauses.apply_decision(name.parse()?, decision, now).await?;
            }
        }
        lead.backlogs.retain(|_, backlogs| !backlogs.is_empty());
        Ok(())
    }

    /// Stores the tenants' records, and then the position.
    async fn store(&self, lead: &mut LeaderState) -> Result<(), ChangeError> {
        let mut storing = Vec::new();
        for tenant_counts in lead.by_tenant.values_mut() {
            storing.push(tenant_counts.store(&self.records, lead.reached));
        }
        stream::iter(storing).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        lead.by_tenant.retain(|_, tenant_counts| tenant_counts.has_findings());
        lead.position.cursor = lead.reached.to_string();
        let record = GuardRecord::Position(lead.position.clone());
        lead.revision = Some(self.records.put(POSITION_KEY, &record, lead.revision).await?);
        Ok(())
    }

    /// Loads the counts of tenants that have findings, and drops the results of tenants that no longer send.
    fn sweep(&self, lead: &mut LeaderState) {
        for (key, record) in self.records.list(RESULTS_PREFIX) {
            let name = key.trim_start_matches(RESULTS_PREFIX);
            let results = record.value.as_ref().ok().and_then(|record| record.results());
            let (Ok(tenant), Some(results)) = (name.parse::<Tenant>(), results) else {
                continue;
            };
            if !results.findings(&tenant).is_empty() {
                self.open(&mut lead.by_tenant, name);
            } else if results.is_over(self.clock.now())
                && *results != results.without_results()
                && !lead.by_tenant.contains_key(name)
                && let Some(tenant_counts) = self.open(&mut lead.by_tenant, name)
            {
                tenant_counts.drop_results();
            }
        }
    }
}

//! The pools at one revision of the directory, and the pool and route of a job.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use model::{
    DirectoryRecord, Domain, Job, Pool, PoolName, Provider, Source, SourcePlan, Timestamp,
};
use records::Directory;
use routing::{Route, RouteError, Routing};
use signing::Sealer;

use super::active_source::ActiveSource;
use crate::cache::{Cache, Expiry};
use crate::config::Published;
use crate::connect::Connector;

/// How long a new job waits if it names a pool that this worker does not allow. Ingest has allowed it, so the worker
/// may be behind. After that, the pool counts as removed.
const MAX_DIRECTORY_LAG: Duration = Duration::from_secs(30);

/// How many domains are remembered as relayed.
const MAX_RELAYED_DOMAINS: usize = 50_000;

/// The sources of a pool. Two are equal only if they are the same object, so a change gives new sites.
pub(crate) struct ActivePool {
    /// The revision of the directory's record that it was made from.
    pub(crate) revision: u64,
    /// Each source with its weight. Never empty.
    pub(crate) members: Vec<(Arc<ActiveSource>, u32)>,
    role: Role,
}

enum Role {
    Plain,
    /// Jobs older than the duration move to the fallback pool, while that pool works.
    WithFallback(Duration, Arc<ActivePool>),
    Fallback,
}

impl ActivePool {
    /// Whether no source works.
    pub(crate) fn is_down(&self) -> bool {
        !self.members.iter().any(|(active_source, _)| active_source.works())
    }

    /// The source with this name.
    pub(crate) fn active_source(&self, name: &Source) -> Option<&Arc<ActiveSource>> {
        let mut active_sources = self.members.iter().map(|(active_source, _)| active_source);
        active_sources.find(|active_source| active_source.name() == name)
    }

    /// Whether it is another pool's fallback.
    pub(crate) fn is_fallback(&self) -> bool {
        matches!(self.role, Role::Fallback)
    }

    /// Whether the pool has a fallback pool.
    pub(crate) fn has_fallback(&self) -> bool {
        matches!(self.role, Role::WithFallback(..))
    }

    /// The fallback pool for `job`, if the job is due to move there.
    pub(crate) fn fallback_for(&self, job: &Job, now: Timestamp) -> Option<&Arc<Self>> {
        let Role::WithFallback(after, fallback) = &self.role else {
            return None;
        };
        let is_due = now >= job.send_at.unwrap_or(job.accepted_at) + *after;
        (is_due && !fallback.is_down()).then_some(fallback)
    }

    /// The route to the first relay, if all sources are relays. Such a pool needs no DNS for its recipients.
    pub(crate) fn relay_route(&self) -> Option<&Arc<Route>> {
        let mut relays = self.members.iter().map(|(one, _)| one.connector.relay());
        let first = relays.next()?;
        first.filter(|_| relays.all(|relay| relay.is_some()))
    }
}

impl PartialEq for ActivePool {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for ActivePool {}

impl Hash for ActivePool {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Not by address: the order of sites would then differ between two runs of a simulated world.
        self.members.first().map(|(source, _)| source.name()).hash(state);
    }
}

/// A job's route and source pool.
pub(crate) struct Placement {
    pub(crate) route: Arc<Route>,
    pub(crate) pool: Arc<ActivePool>,
    /// The TLS policy of the recipient's domain.
    pub(crate) published: Published,
}

/// Why a job has no placement.
pub(crate) enum NotPlaced {
    Unroutable(RouteError),
    /// This worker does not know its pool. Another worker may, or this one later.
    UnknownPool,
}

/// All pools and sources.
pub(crate) struct Pools {
    pub(crate) revision: u64,
    plan: Arc<SourcePlan>,
    /// By the name that pools use: the configured source is `default`.
    active_sources: HashMap<PoolName, Arc<ActiveSource>>,
    /// Also has a pool for each source. Empty if the record cannot be read.
    pools: HashMap<PoolName, Arc<ActivePool>>,
    /// The relay that the last job for each domain was routed to, if any. Only for display.
    relayed: Cache<Domain, Provider>,
}

impl Pools {
    /// Prepares the sources and pools in `directory`, beside the `configured` source.
    pub(super) fn read(
        directory: &Directory<DirectoryRecord>,
        configured: &Connector,
        sealer: Option<&Sealer>,
    ) -> Self {
        let read = directory.source_plan();
        let unreadable = || (Arc::default(), directory.source_revision());
        let (plan, revision): (Arc<SourcePlan>, u64) =
            read.clone().unwrap_or_else(|_| unreadable());
        let added = plan.sources.values();
        let active_sources =
            added.map(|source| ((&source.name).into(), configured.of_source(source, sealer)));
        let active_sources = active_sources.chain([(PoolName::default(), configured.clone())]);
        let mut this = Self {
            revision,
            active_sources: active_sources
                .map(|(name, connector)| (name, Arc::new(ActiveSource::new(connector))))
                .collect(),
            plan,
            pools: HashMap::new(),
            relayed: Cache::new(MAX_RELAYED_DOMAINS, Expiry::Never),
        };
        match read {
            Ok(_) => this.pools = this.active_pools(),
            Err(problem) => {
                tracing::error!(%problem, "all mail waits: the sources and pools cannot be read; upgrade delivery")
            }
        }
        this
    }

    fn active_pools(&self) -> HashMap<PoolName, Arc<ActivePool>> {
        let alone = self.active_sources.iter();
        let alone = alone.map(|(name, active_source)| {
            (name.clone(), Some(self.alone(active_source, Role::Plain)))
        });
        let named = self.plan.pools.iter();
        let named = named.map(|(name, pool)| (name.clone(), self.active(pool)));
        // A pool replaces the source with its name.
        let all: HashMap<_, _> = alone.chain(named).collect();
        all.into_iter().filter_map(|(name, pool)| Some((name, pool?))).collect()
    }

    /// `None` if one of its sources does not exist.
    fn active(&self, pool: &Pool) -> Option<Arc<ActivePool>> {
        let active_source = |source: &Source| self.active_sources.get(&source.into());
        let members = pool.members.iter();
        let members =
            members.map(|member| Some((Arc::clone(active_source(&member.source)?), member.weight)));
        let role = match &pool.fallback {
            Some(fallback) => Role::WithFallback(
                fallback.after,
                self.alone(active_source(&fallback.source)?, Role::Fallback),
            ),
            None => Role::Plain,
        };
        Some(Arc::new(ActivePool {
            revision: self.revision,
            members: members.collect::<Option<_>>()?,
            role,
        }))
    }

    fn alone(&self, active_source: &Arc<ActiveSource>, role: Role) -> Arc<ActivePool> {
        Arc::new(ActivePool {
            revision: self.revision,
            members: vec![(Arc::clone(active_source), 1)],
            role,
        })
    }

    /// All sources. Never empty.
    pub(crate) fn active_sources(&self) -> impl Iterator<Item = &Arc<ActiveSource>> {
        self.active_sources.values()
    }

    /// Whether `source` is in a pool with a source that works.
    pub(crate) fn has_substitute(&self, source: &Source) -> bool {
        self.pools.values().any(|pool| pool.active_source(source).is_some() && !pool.is_down())
    }

    /// Finds the pool of `job`, and the route that this pool takes.
    pub(crate) async fn place(
        &self,
        job: &Job,
        routing: &Routing,
        now: Timestamp,
    ) -> Result<Placement, NotPlaced> {
        let pool = self.pools.get(&self.pool_name(job, routing, now).await?);
        let pool = pool.ok_or(NotPlaced::UnknownPool)?;
        let pool = Arc::clone(pool.fallback_for(job, now).unwrap_or(pool));
        self.note_relay(job.destination(), pool.relay_route());
        let route = match pool.relay_route() {
            Some(relay) => Arc::clone(relay),
            None => resolve(routing, job).await?,
        };
        Ok(Placement { route, pool, published: Published::Nothing })
    }

    /// The relay that the last job for `domain` was placed at. It stands for the domain's provider.
    pub(crate) fn relay_of(&self, domain: &Domain) -> Option<Provider> {
        self.relayed.get(domain)
    }

    fn note_relay(&self, domain: &Domain, relay: Option<&Arc<Route>>) {
        let relay = relay.map(|relay| relay.provider());
        if self.plan.sources.is_empty() || self.relay_of(domain).as_ref() == relay {
            return;
        }
        if let Some(relay) = relay {
            self.relayed.insert(domain.clone(), relay.clone());
        } else {
            self.relayed.remove(domain);
        }
    }

    /// The pool that the job names, or that of the first matching rule, or the default.
    async fn pool_name(
        &self,
        job: &Job,
        routing: &Routing,
        now: Timestamp,
    ) -> Result<PoolName, NotPlaced> {
        match &job.pool {
            Some(named) if self.plan.allows(&job.tenant, named) => return Ok(named.clone()),
            Some(_) if now < job.accepted_at + MAX_DIRECTORY_LAG => {
                return Err(NotPlaced::UnknownPool);
            }
            Some(_) | None => {}
        }
        for rule in self.plan.rules.iter().filter(|rule| rule.matches_job(job)) {
            match &rule.provider {
                Some(provider) if provider != resolve(routing, job).await?.provider() => {}
                Some(_) | None => return Ok(rule.pool.clone()),
            }
        }
        Ok(PoolName::default())
    }
}

async fn resolve(routing: &Routing, job: &Job) -> Result<Arc<Route>, NotPlaced> {
    let resolved = routing.resolve(job.destination()).await;
    resolved.map_err(NotPlaced::Unroutable)
}

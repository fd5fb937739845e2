//! The limits in force in this worker: from the defaults, the configuration and the directory.
//!
//! `crates/throttle` enforces them, and learns lower limits from replies. This module also saves
//! snapshots of the learned limits and counters in JetStream, so that losing Redis and a worker at
//! the same time does not reset a cap (ADR 50).

mod listing;
pub(crate) mod tenant_scopes;
mod warm_ups;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, stream};
use model::{
    ALL_PROVIDERS, Clock, DirectoryRecord, LIMITS_PREFIX, LimitSettings, Path, Provider, Tenant,
};
use parking_lot::Mutex;
use records::{Derived, Directory};
use reputation::{WarmUp, provider_group};
use throttle::{Defaults, Learned, Limits, Origin, ProviderLimits, Scope, State, Throttle, Value};

use self::tenant_scopes::TenantScopes;
use self::warm_ups::WarmUps;
use crate::config::{Config, LimitTable};

/// How often snapshots are saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How many snapshots are saved concurrently.
const CONCURRENCY: usize = 16;
/// Expired snapshots are dropped from memory after this many rounds.
const ROUNDS_PER_SWEEP: u32 = 60;
/// Every worker keeps all snapshots in memory. Beyond this number, only paths to named providers
/// get a new one.
const MAX_COPIES: usize = 20_000;
/// The snapshot limits for one tenant's scopes, and for paths to unnamed providers. Senders can
/// create any number of both.
const MAX_COPIES_PER_TENANT: usize = 1000;
const MAX_PATH_COPIES: usize = 10_000;
/// If a pause has been over for this long without a probe, no mail waits for it.
const PROBE_TIME: Duration = Duration::from_secs(120);
/// The key prefixes of snapshots.
const PATHS: &str = "path.";
const TENANTS: &str = "tenant.";

/// The limits of all providers. One per worker.
pub(crate) struct Limiter {
    table: Derived<DirectoryRecord, Table>,
    /// The providers that are built in or configured.
    known: BTreeSet<Provider>,
    warm_ups: WarmUps,
    saved: Directory<State>,
    /// The states whose snapshot is not saved yet, by key.
    unsaved: Mutex<HashMap<String, State>>,
    throttle: Throttle,
    clock: Arc<dyn Clock>,
    pub(crate) tenant_scopes: TenantScopes,
}

/// The limits before learning.
struct Table {
    /// The limits of providers that have overrides.
    own: HashMap<Provider, ProviderLimits>,
    others: ProviderLimits,
}

impl Table {
    fn new(
        defaults: &Defaults,
        configured: &LimitTable,
        directory: &Directory<DirectoryRecord>,
    ) -> Self {
        let records = directory.list(LIMITS_PREFIX).into_iter();
        let set: HashMap<Provider, LimitSettings> = records
            .filter_map(|(_, record)| match &*record.value.ok()? {
                DirectoryRecord::Limits(provider, settings) => Some((provider.clone(), *settings)),
                _ => None,
            })
            .collect();
        let settings =
            |provider: &Provider, configured: LimitSettings| -> [Value<LimitSettings>; 2] {
                let set = set.get(provider).copied().unwrap_or_default();
                [(set, Origin::Set), (configured, Origin::Configured)]
            };
        let everybody = Provider::new(ALL_PROVIDERS);
        let all = settings(&everybody, configured.all());
        let named = defaults.providers().chain(configured.named());
        let named = named.chain(set.keys().filter(|name| **name != everybody).cloned());
        let own = named.map(|provider| {
            let limits =
                defaults.resolve(&provider, &settings(&provider, configured.of(&provider)), &all);
            (provider, limits)
        });
        Self { own: own.collect(), others: defaults.resolve(&everybody, &[], &all) }
    }

    fn of(&self, provider: &Provider) -> ProviderLimits {
        *self.own.get(provider).unwrap_or(&self.others)
    }
}

impl Limiter {
    /// Follows `directory`, the `saved` snapshots and the `warm_ups`. All must be loaded.
    pub(crate) fn new(
        config: &Config,
        directory: Directory<DirectoryRecord>,
        saved: Directory<State>,
        warm_ups: Directory<WarmUp>,
        throttle: Throttle,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let defaults = Defaults::builtin().context("read the built-in limits")?;
        let built_in =
            routing::Providers::with(Vec::new()).context("read the built-in providers")?;
        let known = built_in.names().map(Provider::new).chain(config.named_providers());
        let configured = config.limits.clone();
        let copies = saved.clone();
        throttle.restore_from(move |scope| copies.get(&key(scope))?.value.ok());
        let limiter = Self {
            table: Derived::new(directory, move |directory| {
                Table::new(&defaults, &configured, directory)
            }),
            known: known.collect(),
            warm_ups: WarmUps { records: warm_ups, configured: config.source.clone() },
            saved,
            unsaved: Mutex::default(),
            tenant_scopes: TenantScopes::new(throttle.clone()),
            throttle,
            clock,
        };
        limiter.follow_tenant_scopes();
        Ok(limiter)
    }

    /// The ceilings and starting values of `path`.
    pub(crate) fn of(&self, path: &Path) -> Limits {
        let limits = self.table.get().of(&path.provider).into();
        self.warm_ups.apply(path, limits)
    }

    /// Whether refusals change the limits of `provider`.
    pub(crate) fn is_learning(&self, provider: &Provider) -> bool {
        self.table.get().of(provider).start_rate.is_some()
    }

    /// Whether `provider` is built in, is configured, or has limits of its own.
    pub(crate) fn knows(&self, provider: &Provider) -> bool {
        self.known.contains(provider) || self.table.get().own.contains_key(provider)
    }

    /// The learned limits and counters of all paths, from the snapshots of all workers.
    pub(crate) fn saved_paths(&self) -> Vec<Arc<State>> {
        self.copies(PATHS)
    }

    /// The blocks that are being probed.
    pub(crate) fn blocks(&self) -> Vec<(Scope, Learned)> {
        let now = self.clock.now();
        let blocks = self.copies("").into_iter().filter_map(|state| {
            let learned = state.learned(now);
            let is_probed = learned.paused_until.is_some_and(|until| now < until + PROBE_TIME);
            let is_in_force = learned.is_blocked && self.is_learning(state.scope().provider());
            (is_in_force && is_probed).then(|| (state.scope().clone(), learned))
        });
        blocks.collect()
    }

    /// Resets the learned limits of `provider`, or of all providers.
    pub(crate) async fn reset(&self, provider: &Provider) {
        let mut states = self.copies("");
        states.retain(|state| {
            provider.as_str() == ALL_PROVIDERS || state.scope().provider() == provider
        });
        let reset = |state: Arc<State>| async move {
            let limits = match state.scope() {
                Scope::Path(path) => self.of(path),
                Scope::Tenant { .. } => Limits::until_refused(),
            };
            // The states of shared warm-ups have only counts, and other limits.
            if state.learned(self.clock.now()) != Learned::default() {
                self.throttle.reset(state.scope().clone(), &limits).await;
            }
        };
        stream::iter(states).for_each_concurrent(CONCURRENCY, reset).await;
    }

    /// Saves snapshots, and follows those of other workers, forever.
    pub(crate) async fn keep(self: Arc<Self>) {
        loop {
            let now = self.clock.now();
            self.saved.forget(|state| state.has_expired(now));
            let mut quota = CopyQuota::default();
            self.copies("").iter().for_each(|state| quota.count(state.scope()));
            for _ in 0..ROUNDS_PER_SWEEP {
                tokio::time::sleep(SAVE_INTERVAL).await;
                self.follow_tenant_scopes();
                let knows = |provider: &Provider| self.knows(provider);
                self.save(|state| is_named(state.scope(), knows) || quota.take(state.scope()))
                    .await;
            }
        }
    }

    /// Saves the pending snapshots at shutdown.
    pub(crate) async fn flush(&self) {
        let _ = tokio::time::timeout(2 * SAVE_INTERVAL, self.save(|_| true)).await;
    }

    /// Saves the states that this worker has changed. A state without a snapshot gets one only if
    /// `worth` returns true.
    async fn save(&self, mut worth: impl FnMut(&State) -> bool) {
        let changed = self.throttle.take_changed().into_iter();
        let mut unsaved = std::mem::take(&mut *self.unsaved.lock());
        unsaved.extend(changed.map(|state| (key(state.scope()), state)));
        unsaved.retain(|key, state| {
            let copy = self.saved.get(key).and_then(|record| record.value.ok());
            state.supersedes(copy.as_deref()) && (copy.is_some() || worth(state))
        });
        let store = |(key, state): (String, State)| async move {
            if let Err(error) = self.saved.set(&key, &state).await {
                tracing::debug!(%error, "learned limits not stored, trying again");
                self.unsaved.lock().insert(key, state);
            }
        };
        stream::iter(unsaved).for_each_concurrent(CONCURRENCY, store).await;
    }

    /// Adopts the limits that other workers have learned for tenant scopes.
    fn follow_tenant_scopes(&self) {
        let now = self.clock.now();
        for state in self.copies(TENANTS) {
            let learned = state.learned(now);
            if learned.rate.is_some() || learned.paused_until.is_some() {
                self.tenant_scopes.watch(state.scope().clone());
            }
        }
        self.tenant_scopes.remove_unused();
    }

    fn copies(&self, prefix: &str) -> Vec<Arc<State>> {
        let records = self.saved.list(prefix).into_iter();
        records.filter_map(|(_, record)| record.value.ok()).collect()
    }
}

/// Counts snapshots, in total and per tenant. Paths have no tenant.
#[derive(Default)]
struct CopyQuota {
    total: usize,
    by_tenant: HashMap<Option<Tenant>, usize>,
}

impl CopyQuota {
    fn count(&mut self, scope: &Scope) {
        self.total += 1;
        *self.by_tenant.entry(scope.tenant().cloned()).or_default() += 1;
    }

    /// Counts a new snapshot of `scope`, if the quota allows it.
    fn take(&mut self, scope: &Scope) -> bool {
        let tenant = scope.tenant().cloned();
        let limit = if tenant.is_some() { MAX_COPIES_PER_TENANT } else { MAX_PATH_COPIES };
        let used = self.by_tenant.get(&tenant).copied().unwrap_or_default();
        let has_room = self.total < MAX_COPIES && used < limit;
        if has_room {
            self.count(scope);
        }
        has_room
    }
}

/// Whether `scope` is a path to a provider with a name, or to the group that shares a warm-up. There are few of
/// these, whereas the owner of a domain can make up any number of the others.
fn is_named(scope: &Scope, knows: impl Fn(&Provider) -> bool) -> bool {
    let provider = scope.provider();
    matches!(scope, Scope::Path(_))
        && (provider_group(provider) == provider.as_str() || knows(provider))
}

/// The key of a scope's snapshot.
fn key(scope: &Scope) -> String {
    match scope {
        Scope::Path(_) => format!("{PATHS}{}", scope.id()),
        Scope::Tenant { .. } => format!("{TENANTS}{}", scope.id()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn made_up_scopes_leave_room_for_the_copies_of_other_tenants() {
        let mut quota = CopyQuota::default();
        let mut take = |text: String| quota.take(&Scope::try_from(text).unwrap());
        for number in 0..MAX_COPIES {
            take(format!("google|rival@to:{number}.test"));
            take(format!("mx.{number}.test|eu-1"));
        }
        assert!(!take("google|rival@from:rival.test".to_owned()));
        assert!(take("google|acme@from:acme.test".to_owned()));
    }

    #[test]
    fn tenants_cannot_make_up_scopes_that_always_get_a_copy() {
        let knows = |provider: &Provider| provider.as_str() == "mx.configured.test";
        for (text, expected) in [
            ("google|eu-1", true),
            ("other|eu-1", true),
            ("mx.configured.test|eu-1", true),
            ("mx.made-up.test|eu-1", false),
            ("google|acme@from:made-up.test", false),
        ] {
            let scope = Scope::try_from(text.to_owned()).unwrap();
            assert_eq!(is_named(&scope, knows), expected, "{text}");
        }
    }
}

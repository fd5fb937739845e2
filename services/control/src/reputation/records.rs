//! The guard's records, as the API reads and changes them.

use std::sync::Arc;

use model::{Class, Selection, Tenant};
use records::Directory;
use reputation::guard::{
    GuardRecord, POLICY_PREFIX, POSITION_KEY, Policies, Position, RESULTS_PREFIX, Settings,
    policy_key, results_key,
};
use telemetry::Metrics;
use tonic::Status;

use crate::answer::change::not_changed;
use crate::metrics::GUARD_WARNINGS;

/// The policies and results. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GuardRecords(Directory<GuardRecord>);

impl GuardRecords {
    /// Also reports the guard's warnings as a metric.
    pub(crate) fn new(records: Directory<GuardRecord>, metrics: &Metrics) -> Self {
        let observed = Self(records.clone());
        metrics.observe(&GUARD_WARNINGS, move |gauge| {
            for (key, record) in observed.list(RESULTS_PREFIX) {
                let tenant = key.trim_start_matches(RESULTS_PREFIX).parse::<Tenant>();
                let (Ok(tenant), Some(results)) = (tenant, record.results()) else {
                    continue;
                };
                let findings = results.findings(&tenant).into_iter();
                match findings.filter(|(_, finding)| !finding.is_pause).count() {
                    0 => {}
                    count => gauge.set(count as f64, &[tenant.as_str()]),
                }
            }
        });
        Self(records)
    }

    /// Whether the policy pauses the selected mail if that is above a line.
    pub(crate) fn may_pause(&self, mail: &Selection) -> bool {
        let policy = self.policies().of(mail.tenant.as_ref().map_or("", Tenant::as_str));
        policy.pauses(mail.class.unwrap_or(Class::Bulk))
    }

    /// Removes the policy and the results of a tenant.
    pub(crate) async fn erase(&self, tenant: &Tenant) -> Result<(), Status> {
        self.remove_policy(Some(tenant)).await?;
        self.remove(&results_key(tenant)).await
    }

    /// The record with the results of `tenant`.
    pub(super) fn of(&self, tenant: &Tenant) -> Option<Arc<GuardRecord>> {
        self.0.get(&results_key(tenant))?.value.ok()
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.0.get(POSITION_KEY)?.value.ok()?.position().cloned()
    }

    pub(super) fn policies(&self) -> Policies {
        Policies::among(self.list(POLICY_PREFIX))
    }

    /// Stores the policy that `edit` makes of the stored one, and returns it.
    pub(super) async fn set_policy(
        &self,
        tenant: Option<&Tenant>,
        edit: impl Fn(Settings) -> Settings,
    ) -> Result<Settings, Status> {
        let key = policy_key(tenant);
        let mut settings = Settings::default();
        let updating = self.0.update(&key, |stored| {
            settings = match stored {
                Some(GuardRecord::Policy(stored)) => edit(*stored),
                Some(_) | None => edit(Settings::default()),
            };
            Ok::<_, Status>(GuardRecord::Policy(settings))
        });
        updating.await.map_err(|error| not_changed(&key, &error))??;
        Ok(settings)
    }

    pub(super) async fn remove_policy(&self, tenant: Option<&Tenant>) -> Result<(), Status> {
        self.remove(&policy_key(tenant)).await
    }

    async fn remove(&self, key: &str) -> Result<(), Status> {
        let Some(record) = self.0.get(key) else {
            return Ok(());
        };
        let removed = self.0.force_remove(key, record.revision).await;
        removed.map_err(|error| not_changed(key, &error))
    }

    fn list(&self, prefix: &str) -> impl Iterator<Item = (String, Arc<GuardRecord>)> + use<> {
        let records = self.0.list(prefix).into_iter();
        records.filter_map(|(key, record)| Some((key, record.value.ok()?)))
    }
}

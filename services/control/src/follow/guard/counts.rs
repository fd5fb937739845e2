//! One tenant's counts in the leader's memory, and their stored record.

use model::{
    DirectoryRecord, Removal, Selection, Tenant, Timestamp, api_key_prefix, domain_prefix,
    tenant_key,
};
use queue::{ChangeError, Cursor};
use records::Directory;
use reputation::guard::{
    Finding, GuardRecord, POSITION_KEY, Policy, TenantResults, Volume, results_key,
};

use super::counted::{AcceptedMessage, GuardEvent};

pub(super) struct GuardCounts {
    tenant: Tenant,
    /// The last removal of a tenant with this name, as it was known when the counts were loaded.
    removal: Option<Removal>,
    results: TenantResults,
    /// The revision of the record.
    revision: Option<u64>,
    /// The last batch that the record had counted when it was read.
    read_at: Option<Cursor>,
    has_changed: bool,
}

impl GuardCounts {
    /// Reads the tenant's record. Begins anew if there is none that this build can read.
    pub(super) fn open(
        tenant: Tenant,
        records: &Directory<GuardRecord>,
        directory: &Directory<DirectoryRecord>,
    ) -> Self {
        let record = records.get(&results_key(&tenant));
        let revision = record.as_ref().map(|record| record.revision);
        let results = record.and_then(|record| record.value.ok()?.results().cloned());
        let mut results = results.unwrap_or_default();
        if revision.is_none() && is_new(&tenant, records, directory) {
            results.volume = Volume::of_new_tenant();
        }
        Self {
            removal: directory.removal(&tenant),
            tenant,
            read_at: results.cursor.parse().ok(),
            results,
            revision,
            has_changed: false,
        }
    }

    /// Counts a result of the batch at `cursor`.
    pub(super) fn count(&mut self, counted: &GuardEvent<'_>, cursor: Cursor) {
        if self.is_uncounted(counted.began_at, cursor) {
            self.results.count(&counted.mail, &counted.counts);
            if let (Some(class), 1..) = (counted.class, counted.counts.delivered) {
                self.results.volume.count_delivered(class, counted.began_at);
            }
            if let (Some(class), 1..) =
                (counted.mail.class, counted.counts.unauthenticated_complaints)
            {
                self.results.note_reporter(class, counted.reporter, counted.provider);
            }
            self.has_changed = true;
        }
    }

    /// Counts an accepted message of the batch at `cursor`.
    pub(super) fn count_accepted(&mut self, accepted: &AcceptedMessage<'_>, cursor: Cursor) {
        if self.is_uncounted(accepted.at, cursor) {
            self.results.volume.count_accepted(accepted.class, accepted.api_key, accepted.at);
            self.has_changed = true;
        }
    }

    /// False if the batch at `cursor` is counted already, or if the mail belongs to a removed tenant.
    fn is_uncounted(&self, accepted_at: Timestamp, cursor: Cursor) -> bool {
        let is_of_removed = self.removal.as_ref().is_some_and(|it| it.covers(accepted_at));
        self.read_at < Some(cursor) && !is_of_removed
    }

    /// Whether the next review may hold a volume spike.
    pub(super) fn needs_hold(&self, policy: &Policy, now: Timestamp) -> bool {
        self.results.volume.needs_hold(policy, now)
    }

    /// Keeps only the history of the volume.
    pub(super) fn drop_results(&mut self) {
        self.results = self.results.without_results();
        self.has_changed = true;
    }

    /// Evaluates the results. Returns the findings that have not been acted on yet.
    pub(super) fn review(
        &mut self,
        policy: &Policy,
        now: Timestamp,
        is_suspended: impl Fn(&Selection) -> bool,
    ) -> Vec<(Selection, Finding)> {
        self.has_changed |= self.results.review(&self.tenant, policy, now, is_suspended);
        let mut findings = self.results.findings(&self.tenant);
        findings.retain(|(_, finding)| !finding.is_carried_out);
        findings
    }

    pub(super) fn mark_applied(&mut self) {
        self.results.mark_applied();
        self.has_changed = true;
    }

    pub(super) fn has_findings(&self) -> bool {
        !self.results.findings(&self.tenant).is_empty()
    }

    /// Whether the tenant was removed after the counts were loaded.
    pub(super) fn is_of_removed_tenant(&self, directory: &Directory<DirectoryRecord>) -> bool {
        directory.removal(&self.tenant) != self.removal
    }

    /// Stores the results if they have changed. All batches up to `reached` must be counted.
    pub(super) async fn store(
        &mut self,
        records: &Directory<GuardRecord>,
        reached: Cursor,
    ) -> Result<(), ChangeError> {
        if !self.has_changed {
            return Ok(());
        }
        self.results.cursor = self.read_at.unwrap_or(reached).max(reached).to_string();
        let record = GuardRecord::Results(Box::new(self.results.clone()));
        match records.put(&results_key(&self.tenant), &record, self.revision).await {
            // A newer build's counts stay. One such record must not stop the guard for all tenants.
            Err(ChangeError::Unreadable { .. }) => {}
            stored => self.revision = Some(stored?),
        }
        self.has_changed = false;
        Ok(())
    }
}

/// Whether `tenant` was created after the guard began to count. Otherwise its history may have been lost.
fn is_new(
    tenant: &Tenant,
    records: &Directory<GuardRecord>,
    directory: &Directory<DirectoryRecord>,
) -> bool {
    let position = records.get(POSITION_KEY);
    let started_at = position.and_then(|record| record.value.ok()?.position()?.started_at);
    let parts = [api_key_prefix(Some(tenant)), domain_prefix(Some(tenant))];
    let parts = parts.iter().flat_map(|prefix| directory.list(prefix)).map(|(_, record)| record);
    let own = parts.chain(directory.get(&tenant_key(tenant)));
    let oldest = own.filter_map(|record| created_at(&*record.value.ok()?)).min();
    started_at.zip(oldest).is_some_and(|(started_at, oldest)| started_at <= oldest)
}

fn created_at(record: &DirectoryRecord) -> Option<Timestamp> {
    match record {
        DirectoryRecord::Tenant(tenant) => {
            api::timestamp_from_wire(&api::tenant_settings(tenant).added_at?)
        }
        DirectoryRecord::Key(key) => key.created_at,
        DirectoryRecord::Domain(domain) => Some(domain.added_at),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use model::{SendingDomain, domain_key};
    use reputation::guard::Position;

    use super::*;

    #[test]
    fn a_tenant_is_new_only_if_nothing_of_it_is_older_than_the_guard() {
        let tenant: Tenant = "acme".parse().unwrap();
        let mut position = Position::default();
        position.started_at = Timestamp::from_second(100).ok();
        let records = Directory::fixed([(POSITION_KEY.into(), GuardRecord::Position(position))]);
        let domain = |second: &i64| {
            let name = format!("d{second}.example").parse().unwrap();
            let key = domain_key(&tenant, &name);
            let added_at = Timestamp::from_second(*second).unwrap();
            (key, DirectoryRecord::Domain(SendingDomain::new(tenant.clone(), name, added_at)))
        };
        for (added_at, expected) in [(&[101][..], true), (&[99, 101], false), (&[], false)] {
            let directory = Directory::fixed(added_at.iter().map(domain));
            assert_eq!(is_new(&tenant, &records, &directory), expected, "{added_at:?}");
        }
    }
}

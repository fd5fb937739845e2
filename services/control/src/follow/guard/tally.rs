//! The results of one tenant in the leader's memory, and their record.

use model::{DirectoryRecord, Removal, Selection, Tenant, Timestamp};
use queue::{ChangeError, Cursor};
use records::Directory;
use reputation::guard::{Finding, GuardRecord, Policy, TenantResults, results_key};

use super::counted::Counted;

pub(super) struct Tally {
    tenant: Tenant,
    /// The last removal of a tenant with this name, as it was known when the tally was opened.
    removal: Option<Removal>,
    results: TenantResults,
    /// The revision of the record.
    revision: Option<u64>,
    /// The last batch that the record had counted when it was read.
    read_at: Option<Cursor>,
    has_changed: bool,
}

impl Tally {
    /// Reads the tenant's record. Begins anew if there is none that this build can read.
    pub(super) fn open(
        tenant: Tenant,
        records: &Directory<GuardRecord>,
        directory: &Directory<DirectoryRecord>,
    ) -> Self {
        let record = records.get(&results_key(&tenant));
        let revision = record.as_ref().map(|record| record.revision);
        let results = record.and_then(|record| record.value.ok()?.results().cloned());
        let results = results.unwrap_or_default();
        Self {
            removal: directory.removal(&tenant),
            tenant,
            read_at: results.cursor.parse().ok(),
            results,
            revision,
            has_changed: false,
        }
    }

    /// Counts an event of the batch at `cursor`, unless it is counted already or is about a removed tenant.
    pub(super) fn count(&mut self, counted: &Counted<'_>, cursor: Cursor) {
        let removal = self.removal.as_ref();
        let is_of_removed = removal.is_some_and(|removal| removal.covers(counted.began_at));
        if self.read_at < Some(cursor) && !is_of_removed {
            self.results.count(&counted.mail, &counted.counts);
            if let (Some(class), 1..) =
                (counted.mail.class, counted.counts.unauthenticated_complaints)
            {
                self.results.note_reporter(class, counted.reporter, counted.provider);
            }
            self.has_changed = true;
        }
    }

    /// Judges the results. Returns the findings that are not carried out yet.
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

    pub(super) fn mark_carried_out(&mut self) {
        self.results.mark_carried_out();
        self.has_changed = true;
    }

    pub(super) fn has_findings(&self) -> bool {
        !self.results.findings(&self.tenant).is_empty()
    }

    /// Whether the tenant was removed after the tally was opened.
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

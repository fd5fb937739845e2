//! Separates a tenant from a removed tenant that had the same name.

use model::{DirectoryRecord, Removal, Tenant, Timestamp, removal_key, removal_prefix};

use crate::Directory;

impl Directory<DirectoryRecord> {
    /// The last removal of a tenant with this name. `None`: there was none.
    pub fn removal(&self, tenant: &Tenant) -> Option<Removal> {
        match &*self.get(&removal_key(tenant))?.value.ok()? {
            DirectoryRecord::Removal(removal) => Some(removal.clone()),
            _ => None,
        }
    }

    /// The last removal of each name.
    pub fn removals(&self) -> Vec<Removal> {
        let records = self.list(&removal_prefix()).into_iter();
        let removals = records.filter_map(|(_, record)| match &*record.value.ok()? {
            DirectoryRecord::Removal(removal) => Some(removal.clone()),
            _ => None,
        });
        removals.collect()
    }

    /// Whether the tenant that had this name at `time` has been removed since.
    pub fn was_removed_since(&self, tenant: &Tenant, time: Timestamp) -> bool {
        self.removal(tenant).is_some_and(|removal| removal.covers(time))
    }

    /// The name that stands for `tenant` in counters and return paths: its own, unless a removed tenant had it.
    pub fn alias(&self, tenant: &Tenant) -> Tenant {
        let removal = self.removal(tenant);
        removal.map_or_else(|| tenant.clone(), |removal| removal.next_alias())
    }
}

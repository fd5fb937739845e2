//! Completes a message's summary with data that is not in its content.

use std::sync::Arc;

use model::{DirectoryRecord, KeyName, Tenant, tenant_key};

use super::Acceptor;
use super::draft::Draft;

impl Acceptor {
    /// Names the API key, and removes the subject if the tenant keeps subjects out of events.
    pub(super) fn complete_summary(&self, draft: &mut Draft, key: Option<KeyName>) {
        Arc::make_mut(&mut draft.summary).api_key =
            key.map(|key| key.to_string()).unwrap_or_default();
        if self.hides_subjects(&draft.tenant) {
            draft.hide_subjects();
        }
    }

    /// Whether `tenant` keeps subjects out of events.
    pub(crate) fn hides_subjects(&self, tenant: &Tenant) -> bool {
        let record = self.directory.get(&tenant_key(tenant));
        record.is_some_and(|record| match record.value.as_deref() {
            Ok(DirectoryRecord::Tenant(tenant)) => api::tenant_settings(tenant).without_subjects,
            // The tenant's choice is unknown.
            Ok(_) | Err(_) => true,
        })
    }
}

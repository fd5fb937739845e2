//! Looks up sources, pools and outages in the directory.

use std::sync::Arc;

use model::{
    DirectoryRecord, SOURCES_KEY, Source, SourceOutage, SourcePlan, Timestamp, outage_key,
};

use crate::Directory;

impl Directory<DirectoryRecord> {
    /// The revision of the sources, pools and rules, or 0 if there have never been any.
    pub fn source_revision(&self) -> u64 {
        self.get(SOURCES_KEY).map_or(0, |record| record.revision)
    }

    /// All sources, pools and rules with their revision, or why this build cannot read them.
    pub fn source_plan(&self) -> Result<(Arc<SourcePlan>, u64), Arc<str>> {
        let Some(record) = self.get(SOURCES_KEY) else {
            return Ok(Default::default());
        };
        match &*record.value? {
            DirectoryRecord::Sources(plan) => Ok((Arc::clone(plan), record.revision)),
            _ => Err("is of another kind".into()),
        }
    }

    /// The outage of `source` at `now`. A report from before the last change of the sources does not count.
    pub fn outage(&self, source: &Source, now: Timestamp) -> Option<SourceOutage> {
        let record = self.get(&outage_key(source))?;
        let is_newer = record.revision > self.source_revision();
        match &*record.value.ok()? {
            DirectoryRecord::Outage(outage) if is_newer && outage.is_current(now) => {
                Some(outage.clone())
            }
            _ => None,
        }
    }
}

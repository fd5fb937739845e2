//! Encodes and decodes the records of the directory, by their keys.

use std::sync::Arc;

use bytes::Bytes;
use model::{
    DirectoryRecord, OUTAGE_PREFIX, SOURCES_KEY, api_key_prefix, domain_prefix, removal_prefix,
    tenant_prefix,
};

use crate::limits::decode_limits;
use crate::sending_domain::decode_domain;
use crate::sources::{decode_outage, decode_source_plan};
use crate::tenant::{decode_api_key, decode_removal, decode_tenant};
use crate::tls::decode_tls_exemption;

/// Decodes the directory's record for `key`, or says why this build cannot read it.
pub fn read_record(key: &str, bytes: &Bytes) -> Result<DirectoryRecord, String> {
    let read = if key.starts_with(&domain_prefix(None)) {
        decode_domain(bytes).map(DirectoryRecord::Domain)
    } else if key.starts_with(model::LIMITS_PREFIX) {
        decode_limits(bytes).map(|(provider, limits)| DirectoryRecord::Limits(provider, limits))
    } else if key.starts_with(model::TLS_EXEMPTION_PREFIX) {
        decode_tls_exemption(bytes).map(DirectoryRecord::TlsExemption)
    } else if key.starts_with(&tenant_prefix()) {
        decode_tenant(bytes).map(DirectoryRecord::Tenant)
    } else if key.starts_with(&api_key_prefix(None)) {
        decode_api_key(bytes).map(|key| DirectoryRecord::Key(Arc::new(key)))
    } else if key.starts_with(&removal_prefix()) {
        decode_removal(bytes).map(DirectoryRecord::Removal)
    } else if key == SOURCES_KEY {
        decode_source_plan(bytes).map(|plan| DirectoryRecord::Sources(Arc::new(plan)))
    } else if key.starts_with(OUTAGE_PREFIX) {
        decode_outage(bytes).map(DirectoryRecord::Outage)
    } else {
        return Err("is of a kind that this build does not know".to_owned());
    };
    read.map_err(|error| error.to_string())
}

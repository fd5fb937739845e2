//! Encodes and decodes the records of the directory, by their keys.

use std::sync::Arc;

use bytes::Bytes;
use model::{
    DirectoryRecord, OUTAGE_PREFIX, SOURCES_KEY, api_key_prefix, domain_prefix, removal_prefix,
    tenant_prefix,
};
use prost::Message as _;

use crate::limits::decode_limits;
use crate::sending_domain::decode_domain;
use crate::sources::{decode_outage, decode_source_plan};
use crate::tenant::{decode_api_key, decode_removal, decode_tenant, encode_tenant};
use crate::{
    encode_api_key, encode_domain, encode_limits, encode_removal, encode_source_plan,
    outage_to_wire,
};

/// Encodes a record of the directory.
pub fn encode_record(record: &DirectoryRecord) -> Vec<u8> {
    match record {
        DirectoryRecord::Domain(domain) => encode_domain(domain),
        DirectoryRecord::Limits(provider, limits) => encode_limits(provider, limits),
        DirectoryRecord::Tenant(tenant) => encode_tenant(tenant),
        DirectoryRecord::Key(key) => encode_api_key(key),
        DirectoryRecord::Removal(removal) => encode_removal(removal),
        DirectoryRecord::Sources(plan) => encode_source_plan(plan),
        DirectoryRecord::Outage(outage) => outage_to_wire(outage).encode_to_vec(),
    }
}

/// Decodes the directory's record for `key`, or says why this build cannot read it.
pub fn read_record(key: &str, bytes: &Bytes) -> Result<DirectoryRecord, String> {
    let read = if key.starts_with(&domain_prefix(None)) {
        decode_domain(bytes).map(DirectoryRecord::Domain)
    } else if key.starts_with(model::LIMITS_PREFIX) {
        decode_limits(bytes).map(|(provider, limits)| DirectoryRecord::Limits(provider, limits))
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

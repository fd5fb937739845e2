//! Tenants and their API keys as the directory stores them.

pub(crate) mod update;

use bytes::Bytes;
use model::{ApiKey, ByteSize, Quotas, Removal, Scope, TenantRecord, parse_network};
use prost::Message as _;

use crate::convert::{timestamp_from_wire, timestamp_to_wire};
use crate::internal;
use crate::tracking::tracking_from_wire;
use crate::{DecodeError, v1};

/// The newest version of these records' schemas that this build writes and reads.
const VERSION: u32 = 1;

/// The bytes of a tenant for the directory.
pub(crate) fn encode_tenant(record: &TenantRecord) -> Vec<u8> {
    internal::TenantRecord { version: VERSION, settings: record.settings.clone() }.encode_to_vec()
}

/// The tenant in `bytes`.
pub(crate) fn decode_tenant(bytes: &[u8]) -> Result<TenantRecord, DecodeError> {
    let internal::TenantRecord { version, settings } = internal::TenantRecord::decode(bytes)?;
    DecodeError::check_version(version, VERSION)?;
    tenant_record(settings)
}

/// The record of a tenant with these `settings`, which are an encoded `Tenant`.
pub fn tenant_record(settings: bytes::Bytes) -> Result<TenantRecord, DecodeError> {
    let wire = v1::Tenant::decode(&settings[..])?;
    Ok(TenantRecord {
        quotas: quotas_from_wire(wire.quotas.unwrap_or_default()),
        tracking: tracking_from_wire(&wire.tracking.unwrap_or_default())?,
        settings,
    })
}

/// The settings of a tenant, and when it was added.
pub fn tenant_settings(record: &TenantRecord) -> v1::Tenant {
    // `tenant_record` has decoded the same bytes.
    v1::Tenant::decode(&record.settings[..]).unwrap_or_default()
}

/// The bytes of a tenant's removal for the directory.
pub fn encode_removal(removal: &Removal) -> Vec<u8> {
    let wire = internal::RemovalRecord {
        version: VERSION,
        name: removal.tenant.to_string(),
        removed_at: Some(timestamp_to_wire(removal.at)),
    };
    wire.encode_to_vec()
}

/// The removal in `bytes`.
pub(crate) fn decode_removal(bytes: &[u8]) -> Result<Removal, DecodeError> {
    let wire = internal::RemovalRecord::decode(bytes)?;
    DecodeError::check_version(wire.version, VERSION)?;
    let at = wire.removed_at.as_ref().and_then(timestamp_from_wire);
    Ok(Removal {
        tenant: wire.name.parse().map_err(|_| DecodeError::Field("name"))?,
        at: at.ok_or(DecodeError::Field("removed_at"))?,
    })
}

/// Converts quotas to the wire, where 0 means unlimited.
pub fn quotas_to_wire(quotas: &Quotas) -> v1::Quotas {
    v1::Quotas {
        messages_per_second: quotas.messages_per_second.unwrap_or_default(),
        messages_per_day: quotas.messages_per_day.unwrap_or_default(),
        max_recipients: quotas.max_recipients.unwrap_or_default(),
        max_message_bytes: quotas.max_message_size.map_or(0, |size| size.0),
    }
}

/// Converts quotas from the wire.
fn quotas_from_wire(wire: v1::Quotas) -> Quotas {
    let size = Some(wire.max_message_bytes).filter(|size| *size > 0);
    Quotas {
        messages_per_second: Some(wire.messages_per_second).filter(|count| *count > 0),
        messages_per_day: Some(wire.messages_per_day).filter(|count| *count > 0),
        max_recipients: Some(wire.max_recipients).filter(|count| *count > 0),
        max_message_size: size.map(ByteSize),
    }
}

/// The bytes of an API key for the directory.
pub fn encode_api_key(key: &ApiKey) -> Vec<u8> {
    let wire = internal::ApiKeyRecord {
        version: VERSION,
        tenant: key.tenant.to_string(),
        name: key.name.to_string(),
        sha256: Bytes::copy_from_slice(&key.digest),
        scopes: key.scopes.iter().map(|scope| key_scope_to_wire(*scope).into()).collect(),
        networks: key.networks.iter().map(ToString::to_string).collect(),
        created_at: key.created_at.map(timestamp_to_wire),
        expires_at: key.expires_at.map(timestamp_to_wire),
        default_class: key.default_class.map_or(0, |class| crate::class_to_wire(class).into()),
    };
    wire.encode_to_vec()
}

/// Decodes an API key. Fails on anything unknown, so that a key never grants more than was
/// intended.
pub(crate) fn decode_api_key(bytes: &[u8]) -> Result<ApiKey, DecodeError> {
    use DecodeError::Field;

    let wire = internal::ApiKeyRecord::decode(bytes)?;
    DecodeError::check_version(wire.version, VERSION)?;
    let scopes = wire.scopes.into_iter().map(key_scope_from_wire);
    let networks = wire.networks.iter().map(|text| parse_network(text).ok());
    let time = |time: Option<prost_types::Timestamp>, name| match time {
        None => Ok(None),
        Some(time) => timestamp_from_wire(&time).map(Some).ok_or(Field(name)),
    };
    Ok(ApiKey {
        tenant: wire.tenant.parse().map_err(|_| Field("tenant"))?,
        name: wire.name.parse().map_err(|_| Field("name"))?,
        digest: wire.sha256[..].try_into().map_err(|_| Field("sha256"))?,
        scopes: scopes.collect::<Option<_>>().ok_or(Field("scopes"))?,
        networks: networks.collect::<Option<_>>().ok_or(Field("networks"))?,
        created_at: time(wire.created_at, "created_at")?,
        expires_at: time(wire.expires_at, "expires_at")?,
        default_class: crate::named_class(wire.default_class),
    })
}

/// Converts a scope to the wire.
pub fn key_scope_to_wire(scope: Scope) -> v1::Scope {
    match scope {
        Scope::Send => v1::Scope::Send,
        Scope::Read => v1::Scope::Read,
        Scope::Domains => v1::Scope::Domains,
        Scope::Keys => v1::Scope::Keys,
        Scope::Webhooks => v1::Scope::Webhooks,
        Scope::Content => v1::Scope::Content,
        Scope::Erase => v1::Scope::Erase,
        Scope::Support => v1::Scope::Support,
        Scope::Preview => v1::Scope::Preview,
        Scope::People => v1::Scope::People,
    }
}

/// Converts a scope from the wire. `None`: this build does not know it.
pub fn key_scope_from_wire(number: i32) -> Option<Scope> {
    match v1::Scope::try_from(number).ok()? {
        v1::Scope::Unspecified => None,
        v1::Scope::Send => Some(Scope::Send),
        v1::Scope::Read => Some(Scope::Read),
        v1::Scope::Domains => Some(Scope::Domains),
        v1::Scope::Keys => Some(Scope::Keys),
        v1::Scope::Webhooks => Some(Scope::Webhooks),
        v1::Scope::Content => Some(Scope::Content),
        v1::Scope::Erase => Some(Scope::Erase),
        v1::Scope::Support => Some(Scope::Support),
        v1::Scope::Preview => Some(Scope::Preview),
        v1::Scope::People => Some(Scope::People),
    }
}

#[cfg(test)]
mod tests {
    use model::Timestamp;

    use super::*;

    fn key() -> ApiKey {
        ApiKey {
            networks: vec![parse_network("192.0.2.0/24").unwrap()],
            created_at: Some(Timestamp::UNIX_EPOCH),
            expires_at: Some(Timestamp::UNIX_EPOCH),
            default_class: Some(model::Class::Transactional),
            ..ApiKey::configured("acme".parse().unwrap(), [7; 32])
        }
    }

    #[test]
    fn an_api_key_is_read_as_it_was_written() {
        assert_eq!(decode_api_key(&encode_api_key(&key())).unwrap(), key());
    }

    #[test]
    fn an_api_key_that_is_not_understood_opens_nothing() {
        let wire = || internal::ApiKeyRecord::decode(&encode_api_key(&key())[..]).unwrap();
        let mut newer = wire();
        let mut unknown = wire();
        let mut odd = wire();
        newer.version = VERSION + 1;
        unknown.scopes.push(99);
        odd.networks.push("everywhere".into());
        for wire in [newer, unknown, odd] {
            assert!(decode_api_key(&wire.encode_to_vec()).is_err(), "{wire:?}");
        }
    }

    #[test]
    fn a_tenant_is_read_as_it_was_written() {
        let quotas = Quotas {
            messages_per_day: Some(5),
            max_message_size: Some(ByteSize(1 << 20)),
            ..Quotas::default()
        };
        let exempt_hosts = vec!["app.shop.example".parse().unwrap()];
        let tracking = model::TrackingSettings {
            opens: false,
            clicks: true,
            is_individual: true,
            exempt_hosts,
        };
        let tenant = v1::Tenant {
            quotas: Some(quotas_to_wire(&quotas)),
            tracking: Some(crate::tracking_to_wire(&tracking)),
            keep_content: true,
            ..v1::Tenant::default()
        };
        let record = tenant_record(tenant.encode_to_vec().into()).unwrap();
        let record = decode_tenant(&encode_tenant(&record)).unwrap();
        assert_eq!(
            (tenant_settings(&record), record.quotas, record.tracking),
            (tenant, quotas, tracking)
        );
    }
}

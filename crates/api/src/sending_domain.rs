//! Sending domains as the directory stores them.

use model::{DkimAlgorithm, DkimKey, DnsFault, DnsPart, DomainState, KeyStage, SendingDomain};
use prost::Message as _;

use crate::convert::{timestamp_from_wire, timestamp_to_wire};
use crate::internal;
use crate::{DecodeError, v1};

/// The newest version of the record's schema that this build writes and reads.
const DOMAIN_VERSION: u32 = 1;

/// The bytes of a domain for the directory.
pub fn encode_domain(domain: &SendingDomain) -> Vec<u8> {
    let wire = internal::DomainRecord {
        version: DOMAIN_VERSION,
        tenant: domain.tenant.to_string(),
        name: domain.name.to_string(),
        added_at: Some(timestamp_to_wire(domain.added_at)),
        state: state_to_wire(domain.state).into(),
        since: Some(timestamp_to_wire(domain.since)),
        dkim_keys: domain.keys.iter().map(key_to_wire).collect(),
        dns_faults: domain.faults.iter().map(fault_to_wire).collect(),
        return_path_label: domain.return_path_label.to_string(),
        key_is_published: domain.key_is_published,
        return_path_is_published: domain.return_path_is_published,
        tracking_label: domain.tracking_label.as_ref().map(ToString::to_string).unwrap_or_default(),
        tracking_host_works: domain.tracking_host_works,
    };
    wire.encode_to_vec()
}

/// The domain in `bytes`.
pub(crate) fn decode_domain(bytes: &[u8]) -> Result<SendingDomain, DecodeError> {
    let wire = internal::DomainRecord::decode(bytes)?;
    DecodeError::check_version(wire.version, DOMAIN_VERSION)?;
    let time = |time: &Option<prost_types::Timestamp>| time.as_ref().and_then(timestamp_from_wire);
    let keys = wire.dkim_keys.into_iter().map(key_from_wire);
    let faults = wire.dns_faults.into_iter().map(fault_from_wire);
    let state = state_from_wire(wire.state).ok_or(DecodeError::Field("state"))?;
    Ok(SendingDomain {
        tenant: wire.tenant.parse().map_err(|_| DecodeError::Field("tenant"))?,
        name: wire.name.parse().map_err(|_| DecodeError::Field("name"))?,
        added_at: time(&wire.added_at).ok_or(DecodeError::Field("added_at"))?,
        state,
        since: time(&wire.since).ok_or(DecodeError::Field("since"))?,
        faults: faults.collect::<Option<_>>().ok_or(DecodeError::Field("dns_faults"))?,
        keys: keys.collect::<Option<_>>().ok_or(DecodeError::Field("dkim_keys"))?,
        return_path_label: wire
            .return_path_label
            .parse()
            .map_err(|_| DecodeError::Field("return_path_label"))?,
        key_is_published: wire.key_is_published,
        return_path_is_published: wire.return_path_is_published,
        tracking_label: wire.tracking_label.parse().ok(),
        tracking_host_works: wire.tracking_host_works,
    })
}

/// The event for a domain's new state. `None` if the domain was not verified yet. A repeated event has the same id.
pub fn encode_domain_event(domain: &SendingDomain) -> Option<Vec<u8>> {
    let kind = match domain.state {
        DomainState::Pending => return None,
        DomainState::Verified => v1::EventKind::DomainVerified,
        DomainState::Degraded => v1::EventKind::DomainDegraded,
    };
    let name = &domain.name;
    let since = domain.since.as_millisecond();
    let state = domain.state;
    let event = v1::Event {
        id: format!("{name}:{since}:{state}"),
        kind: kind.into(),
        occurred_at: Some(timestamp_to_wire(domain.since)),
        tenant: domain.tenant.to_string(),
        detail: domain.fault_texts().join("; "),
        domain: name.to_string(),
        ..v1::Event::default()
    };
    Some(event.encode_to_vec())
}

fn fault_to_wire(fault: &DnsFault) -> internal::DnsFault {
    let part = match fault.part {
        DnsPart::Dkim => internal::DnsPart::Dkim,
        DnsPart::ReturnPath => internal::DnsPart::ReturnPath,
        DnsPart::Dmarc => internal::DnsPart::Dmarc,
    };
    let part = part.into();
    let text = fault.text.clone();
    internal::DnsFault { part, text }
}

fn fault_from_wire(fault: internal::DnsFault) -> Option<DnsFault> {
    let part = match fault.part() {
        internal::DnsPart::Unspecified => return None,
        internal::DnsPart::Dkim => DnsPart::Dkim,
        internal::DnsPart::ReturnPath => DnsPart::ReturnPath,
        internal::DnsPart::Dmarc => DnsPart::Dmarc,
    };
    let text = fault.text;
    Some(DnsFault { part, text })
}

fn key_to_wire(key: &DkimKey) -> internal::DkimKeyRecord {
    let stage = match key.stage {
        KeyStage::Next => internal::DkimKeyStage::Next,
        KeyStage::Active => internal::DkimKeyStage::Active,
        KeyStage::Retired => internal::DkimKeyStage::Retired,
    };
    internal::DkimKeyRecord {
        selector: key.selector.clone(),
        algorithm: algorithm_to_wire(key.algorithm).into(),
        public_key: key.public.clone(),
        sealed_private_key: key.sealed.clone(),
        stage: stage.into(),
        since: Some(timestamp_to_wire(key.since)),
    }
}

fn key_from_wire(key: internal::DkimKeyRecord) -> Option<DkimKey> {
    let stage = match internal::DkimKeyStage::try_from(key.stage).ok()? {
        internal::DkimKeyStage::Unspecified => return None,
        internal::DkimKeyStage::Next => KeyStage::Next,
        internal::DkimKeyStage::Active => KeyStage::Active,
        internal::DkimKeyStage::Retired => KeyStage::Retired,
    };
    Some(DkimKey {
        selector: key.selector,
        algorithm: algorithm_from_wire(key.algorithm)?,
        public: key.public_key,
        sealed: key.sealed_private_key,
        stage,
        since: timestamp_from_wire(&key.since?)?,
    })
}

/// Converts a DKIM algorithm to the wire.
pub fn algorithm_to_wire(algorithm: DkimAlgorithm) -> v1::DkimAlgorithm {
    match algorithm {
        DkimAlgorithm::Rsa => v1::DkimAlgorithm::Rsa,
        DkimAlgorithm::Ed25519 => v1::DkimAlgorithm::Ed25519,
    }
}

/// The DKIM algorithm with this number. `None` if it is unspecified or unknown.
pub fn algorithm_from_wire(number: i32) -> Option<DkimAlgorithm> {
    match v1::DkimAlgorithm::try_from(number).ok()? {
        v1::DkimAlgorithm::Unspecified => None,
        v1::DkimAlgorithm::Rsa => Some(DkimAlgorithm::Rsa),
        v1::DkimAlgorithm::Ed25519 => Some(DkimAlgorithm::Ed25519),
    }
}

/// Leaves out the private key.
impl std::fmt::Debug for v1::DkimOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DkimOptions")
            .field("algorithms", &self.algorithms)
            .field("selector", &self.selector)
            .finish_non_exhaustive()
    }
}

/// Converts a domain's state to the wire.
pub fn state_to_wire(state: DomainState) -> v1::DomainState {
    match state {
        DomainState::Pending => v1::DomainState::Pending,
        DomainState::Verified => v1::DomainState::Verified,
        DomainState::Degraded => v1::DomainState::Degraded,
    }
}

fn state_from_wire(number: i32) -> Option<DomainState> {
    match v1::DomainState::try_from(number).ok()? {
        v1::DomainState::Unspecified => None,
        v1::DomainState::Pending => Some(DomainState::Pending),
        v1::DomainState::Verified => Some(DomainState::Verified),
        v1::DomainState::Degraded => Some(DomainState::Degraded),
    }
}

#[cfg(test)]
mod tests {
    use model::Timestamp;

    use super::*;

    fn domain() -> SendingDomain {
        let key = |selector: &str, algorithm, stage| DkimKey {
            selector: selector.into(),
            algorithm,
            public: b"public".as_slice().into(),
            sealed: b"sealed".as_slice().into(),
            stage,
            since: Timestamp::UNIX_EPOCH,
        };
        SendingDomain {
            tenant: "acme".parse().unwrap(),
            name: "shop.example".parse().unwrap(),
            added_at: Timestamp::UNIX_EPOCH,
            state: DomainState::Degraded,
            since: Timestamp::UNIX_EPOCH,
            faults: vec![DnsFault { part: DnsPart::Dmarc, text: "a fault".into() }],
            keys: vec![
                key("a", DkimAlgorithm::Rsa, KeyStage::Retired),
                key("b", DkimAlgorithm::Ed25519, KeyStage::Active),
            ],
            return_path_label: "pm".parse().unwrap(),
            key_is_published: false,
            return_path_is_published: true,
            tracking_label: "links".parse().ok(),
            tracking_host_works: true,
        }
    }

    #[test]
    fn a_domain_is_read_as_it_was_written() {
        assert_eq!(decode_domain(&encode_domain(&domain())).unwrap(), domain());
    }

    #[test]
    fn a_request_does_not_print_its_private_key() {
        let request = v1::AddDomainRequest {
            dkim: Some(v1::DkimOptions {
                private_key: "secret".into(),
                ..v1::DkimOptions::default()
            }),
            ..v1::AddDomainRequest::default()
        };
        assert!(!format!("{request:?}").contains("secret"));
    }

    #[test]
    fn a_domain_of_a_newer_build_is_an_error() {
        let mut wire = internal::DomainRecord::decode(&encode_domain(&domain())[..]).unwrap();
        wire.version = DOMAIN_VERSION + 1;
        let error = decode_domain(&wire.encode_to_vec()).unwrap_err();
        assert!(matches!(error, DecodeError::TooNew { .. }), "{error}");
    }
}

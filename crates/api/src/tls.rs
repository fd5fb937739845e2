//! Converts exemptions from TLS policies between the model and the wire.

use bytes::Bytes;
use model::{Domain, TlsExemption};
use prost::Message as _;

use crate::{DecodeError, FieldError, internal, timestamp_from_wire, timestamp_to_wire, v1};

/// The newest version of the record's schema that this build writes and reads.
const VERSION: u32 = 1;
const MAX_REASON_BYTES: usize = 200;

/// Checks a request, and returns its domain. The error has the first invalid field, and how to correct it.
pub fn check_tls_exemption(request: &v1::SetTlsExemptionRequest) -> Result<Domain, FieldError> {
    let reason = &request.reason;
    if reason.len() > MAX_REASON_BYTES || reason.contains(char::is_control) {
        let problem = format!("must be one line of at most {MAX_REASON_BYTES} bytes");
        return Err(FieldError { field: "reason", problem });
    }
    let domain = request.domain.parse();
    domain.map_err(|error| FieldError { field: "domain", problem: format!("{error}") })
}

/// Converts an exemption to the wire.
pub fn tls_exemption_to_wire(exemption: &TlsExemption) -> v1::TlsExemption {
    v1::TlsExemption {
        domain: exemption.domain.to_string(),
        reason: exemption.reason.clone(),
        set_at: Some(timestamp_to_wire(exemption.set_at)),
    }
}

/// The bytes of an exemption's record in the directory.
pub fn encode_tls_exemption(exemption: &TlsExemption) -> Vec<u8> {
    let record = internal::TlsExemptionRecord {
        version: VERSION,
        exemption: Some(tls_exemption_to_wire(exemption)),
    };
    record.encode_to_vec()
}

pub(crate) fn decode_tls_exemption(bytes: &Bytes) -> Result<TlsExemption, DecodeError> {
    let record = internal::TlsExemptionRecord::decode(bytes.clone())?;
    DecodeError::check_version(record.version, VERSION)?;
    let wire = record.exemption.ok_or(DecodeError::Field("exemption"))?;
    let (domain, set_at) = (wire.domain.parse(), wire.set_at.as_ref());
    Ok(TlsExemption {
        domain: domain.map_err(|_| DecodeError::Field("domain"))?,
        reason: wire.reason,
        set_at: set_at.and_then(timestamp_from_wire).ok_or(DecodeError::Field("set_at"))?,
    })
}

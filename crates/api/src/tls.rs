//! Checks exemptions from TLS policies.

use model::Domain;

use crate::{FieldError, v1};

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

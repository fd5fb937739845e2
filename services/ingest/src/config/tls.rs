//! The TLS certificate for clients.

use std::path::PathBuf;

use runtime::Faults;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The section `[ingest.tls]`, before validation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawTls {
    /// A PEM file with the server's certificate and its chain. Postrider reads it again when it changes. With a
    /// certificate, the API also accepts TLS, on the same port.
    pub certificate: String,
    /// A PEM file with the certificate's private key.
    pub key: String,
}

/// The paths of the certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// A PEM file.
    pub certificate: PathBuf,
    /// A PEM file.
    pub key: PathBuf,
}

impl RawTls {
    /// Validates the section. Adds errors to `faults`.
    pub(super) fn check(&self, faults: &mut Faults) -> Option<Tls> {
        match (self.certificate.as_str(), self.key.as_str()) {
            ("", "") => None,
            ("", _) => {
                faults.add("tls.certificate", "is missing; set it together with ingest.tls.key");
                None
            }
            (_, "") => {
                faults.add(
                    "tls.key",
                    "is missing; set it to the file with the certificate's private key",
                );
                None
            }
            (certificate, key) => Some(Tls { certificate: certificate.into(), key: key.into() }),
        }
    }
}

//! Self-signed certificates. Clients must be configured to trust them.

use std::path::Path;

use anyhow::Context as _;
use ingest::config::Tls;

use super::secrets;

/// A certificate and its private key, in PEM.
pub(crate) struct SelfSigned {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// Generates a certificate for `names`, `localhost` and the loopback addresses.
pub(crate) fn self_signed(names: &[&str]) -> anyhow::Result<SelfSigned> {
    let names = names.iter().chain(&["localhost", "127.0.0.1", "::1"]);
    let names: Vec<String> = names.map(ToString::to_string).collect();
    let generated = rcgen::generate_simple_self_signed(names).context("generate a certificate")?;
    Ok(SelfSigned { certificate: generated.cert.pem(), key: generated.signing_key.serialize_pem() })
}

/// The certificate for loopback in `dir`. Generates it if it is missing.
pub(super) fn own_certificate(dir: &Path) -> anyhow::Result<Tls> {
    let files = Tls { certificate: dir.join("certificate.pem"), key: dir.join("certificate.key") };
    let exists = |file: &Path| secrets::read(file).is_some();
    if !exists(&files.certificate) || !exists(&files.key) {
        let generated = self_signed(&[])?;
        // The key is written first, so that a certificate never exists without it.
        secrets::write(&files.key, &generated.key)?;
        secrets::write(&files.certificate, &generated.certificate)?;
    }
    Ok(files)
}

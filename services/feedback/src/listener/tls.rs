//! TLS with a self-signed certificate, created at every start. Mail servers that return mail do not check
//! certificates (RFC 7435), so nobody has to renew one.

use std::sync::Arc;

use anyhow::Context as _;
use model::Domain;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;

/// TLS 1.2 and 1.3 with a new certificate for `host`.
pub(crate) fn self_signed(host: &Domain) -> anyhow::Result<Arc<ServerConfig>> {
    let made = rcgen::generate_simple_self_signed([host.to_string()]);
    let made = made.context("make a certificate")?;
    let certificate = made.cert.der().clone();
    let key = made.signing_key.into();
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .context("choose TLS versions")?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .context("use the certificate")?;
    Ok(Arc::new(config))
}

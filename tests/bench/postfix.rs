//! Postfix beside Postrider, as Debian ships it.
//!
//! Changes from the shipped configuration favour Postfix or make the comparison fair: TLS is off on
//! both sides, there are no name lookups, all mail goes to the sink without DNS, and the
//! concurrency per destination is high enough to keep up. Its queue is on the same file system as
//! Postrider's, and is synced before it answers, as shipped.

use std::path::Path;

use anyhow::Context as _;
use aws_lc_rs::rsa::KeySize;
use postrider::local::{Child, free_port};
use tests::Postfix;
use tokio::process::Command;

use crate::real_mail::SENDING_DOMAIN;

/// Starts one in `dir` that relays everything to `sink` on loopback.
pub(crate) async fn start(dir: &Path, sink: u16) -> anyhow::Result<Postfix> {
    let relaying = format!(
        "relayhost = [127.0.0.1]:{sink}\n\
         smtp_tls_security_level = none\n\
         default_destination_concurrency_limit = 50\n"
    );
    Postfix::start(dir, &relaying).await
}

/// Like [`start`], for real mail: Postfix sends over TLS, and OpenDKIM signs with one RSA key. Returns both.
pub(crate) async fn start_signing(dir: &Path, sink: u16) -> anyhow::Result<(Postfix, Child)> {
    let key = dir.join("dkim.key");
    let settings = dir.join("opendkim.conf");
    let port = free_port()?.port();
    std::fs::write(&key, tests::rsa_key(KeySize::Rsa2048)?).context("write the DKIM key")?;
    let text = format!(
        "Mode s\nDomain {SENDING_DOMAIN}\nSelector bench\nKeyFile {}\nRequireSafeKeys no\n\
         Canonicalization relaxed/relaxed\nSocket inet:{port}@127.0.0.1\n",
        key.display()
    );
    std::fs::write(&settings, text).context("write the settings of OpenDKIM")?;
    let mut command = Command::new("/usr/sbin/opendkim");
    command.args(["-f", "-x"]).arg(settings);
    let opendkim = Child::start("opendkim", &mut command, &dir.join("opendkim.log"))?;
    crate::wait_for_port(port).await.context("start OpenDKIM")?;
    let relaying = format!(
        "relayhost = [127.0.0.1]:{sink}\n\
         smtp_tls_security_level = may\n\
         smtp_tls_session_cache_database = btree:${{data_directory}}/smtp_scache\n\
         smtpd_milters = inet:127.0.0.1:{port}\n\
         default_destination_concurrency_limit = 50\n"
    );
    Ok((Postfix::start(dir, &relaying).await?, opendkim))
}

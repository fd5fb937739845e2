//! Adds sending domains over the API, and publishes their records in the simulator's DNS.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use api::v1::{AddDomainRequest, DomainState, VerifyDomainRequest};
use cli::{ApiClient, zone};

/// The name whose SPF record lists this machine; the simulator serves it.
pub(crate) const SPF_INCLUDE: &str = "spf.postrider.example";
/// The host that receives bounces; the simulator serves its address.
pub(crate) const RETURN_PATH_HOST: &str = "bounces.postrider.example";

/// Adds a domain for the tenant of `client`, publishes its records in the zone file `dns`, and verifies them.
pub(crate) async fn add_domain(client: &ApiClient, name: &str, dns: &Path) -> anyhow::Result<()> {
    let request = AddDomainRequest { name: name.to_owned(), ..AddDomainRequest::default() };
    let added = client.admin().add_domain(request).await;
    let domain = added.with_context(|| format!("add {name}"))?.into_inner();
    publish(&zone(&domain), dns).with_context(|| format!("publish the records of {name}"))?;
    let request = VerifyDomainRequest { name: name.to_owned(), ..VerifyDomainRequest::default() };
    let verified = client.admin().verify_domain(request).await;
    let verified = verified.with_context(|| format!("verify {name}"))?;
    let domain = verified.into_inner();
    ensure!(
        domain.state() == DomainState::Verified,
        "{name} is not verified: {}",
        domain.faults.join("; ")
    );
    Ok(())
}

/// Appends the lines of `records` that the zone file lacks, in one write. A duplicate SPF record would be an error.
fn publish(records: &str, file: &Path) -> std::io::Result<()> {
    let known = std::fs::read_to_string(file).unwrap_or_default();
    let is_new = |line: &&str| !known.lines().any(|known| known == *line);
    let new: String = records.lines().filter(is_new).map(|line| format!("{line}\n")).collect();
    let mut zone = File::options().append(true).create(true).open(file)?;
    zone.write_all(new.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_record_is_published_twice() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zone");
        for records in ["a\n", "; a note\na\nb\n"] {
            publish(records, &file).unwrap();
        }
        let zone = std::fs::read_to_string(&file).unwrap();
        assert_eq!(zone, "a\n; a note\nb\n");
    }
}

//! Checks the DNS records that the operator has published for the installation itself.

use std::sync::Arc;

use api::v1::{CheckResult, SourceFinding};
use model::{DEFAULT_NAME, PoolName, Problem, SourceKind, SourcePlan};
use records::problems::kinds::DNS_RECORD_WRONG;
use records::problems::words::sentence;
use routing::{Answer, Records};

use super::Checks;
use crate::domains::PublishedNames;

impl Checks {
    pub(super) async fn own_dns_records(self: Arc<Self>) -> Option<Vec<Problem>> {
        let (plan, _) = self.tenants.directory.source_plan().ok()?;
        let mut problems = match &self.publishing {
            Some(names) => names.problems(&self.checker.dns).await?,
            None => Vec::new(),
        };
        // Without its SPF record, every source would fail that check, too.
        let has_spf = problems.iter().all(|problem| !problem.subject.starts_with("TXT"));
        for source in direct_sources(&plan) {
            // Only a worker knows the address. If none answers, that is a problem of its own.
            let (_, findings) = self.checker.check_names(&source).await.ok()?;
            for finding in findings {
                if finding.result() == CheckResult::Failed && (has_spf || finding.check != "spf") {
                    problems.push(of_source(&source, finding));
                }
            }
        }
        Some(problems)
    }
}

impl PublishedNames {
    /// Checks that these names have their records. `None` if DNS does not answer.
    pub async fn problems(&self, dns: &Records) -> Option<Vec<Problem>> {
        let spf = &self.spf_include;
        let host = &self.return_path_host;
        let (texts, ipv4, ipv6) = tokio::join!(dns.txt(spf), dns.ipv4(host), dns.ipv6(host));
        let has_spf = match texts {
            Answer::Found(texts) => {
                texts.iter().any(|text| text.to_lowercase().starts_with("v=spf1"))
            }
            Answer::Missing => false,
            Answer::Silence => return None,
        };
        let mut problems = Vec::new();
        if !has_spf {
            let summary = format!("{spf} has no SPF record, and every sending domain includes it.");
            let remedy =
                format!("Publish a TXT record for {spf} that lists the sources' addresses.");
            problems.push(DNS_RECORD_WRONG.about(format!("TXT {spf}"), summary).remedy(remedy));
        }
        if (ipv4, ipv6) == (Answer::Missing, Answer::Missing) {
            let summary = format!("{host} has no address, and every return path leads to it.");
            problems.push(
                DNS_RECORD_WRONG
                    .about(format!("A {host}"), summary)
                    .effect(
                        "Bounces and complaints do not arrive, and receivers may refuse the mail.",
                    )
                    .remedy(format!(
                        "Publish an A record for {host} with the feedback service's address."
                    )),
            );
        }
        Some(problems)
    }
}

/// The sources in use that connect to receivers themselves.
fn direct_sources(plan: &SourcePlan) -> Vec<String> {
    let added =
        plan.sources.values().filter(|source| !matches!(source.way, SourceKind::Relay { .. }));
    let mut names = Vec::from_iter(added.map(|source| source.name.to_string()));
    let mut pooled = plan.pools.values().flat_map(|pool| pool.sources());
    if !plan.pools.contains_key(&PoolName::default())
        || pooled.any(|it| it.as_str() == DEFAULT_NAME)
    {
        names.push(DEFAULT_NAME.to_owned());
    }
    names
}

fn of_source(source: &str, finding: SourceFinding) -> Problem {
    let summary = sentence(&format!("DNS does not fit the source {source}: {}", finding.found));
    DNS_RECORD_WRONG.about(format!("{} of {source}", finding.check), summary).remedy(finding.remedy)
}

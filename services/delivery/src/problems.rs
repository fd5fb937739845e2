//! Reports the problems that only a worker can see: rejected mail, and failures of its sources, its
//! resolvers or its Redis connection (ADR 78).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Problem, Provider};
use records::Problems;
use records::problems::outcomes::OTHER_PROVIDERS;
use records::problems::words::sentence;
use records::problems::{Reporter, kinds};
use routing::{Answer, Records};
use throttle::{Mail, Scope};
use tokio::time::sleep;

use crate::limiter::Limiter;
use crate::pull::intake::Intake;
use crate::settle::problem_detector::source_blocked;
use crate::sources::pools::Pools;

const INTERVAL: Duration = Duration::from_secs(5);
/// The most providers that the summary of a problem names.
const MAX_NAMED: usize = 10;
/// Resolvers that can resolve neither of these names count as broken.
const PROBES: [&str; 2] = [".", "gmail.com"];

/// Reports problems until the future is dropped. `dns` queries the worker's resolvers.
pub(crate) async fn report(intake: Arc<Intake>, dns: Records, problems: Problems) {
    let of_sources = async {
        let reporter = problems.reporter();
        loop {
            let detected = intake.settler.detector.problems(intake.clock.now());
            let limiter = intake.sites.limiter();
            let pauses = pauses(limiter, &intake.settler.detector.blocking_providers());
            let refusals = with_all_providers(detected, pauses);
            reporter.set(outages(&intake.sources.pools()).chain(refusals));
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(
        of_sources,
        resolvers(&intake, &dns, problems.reporter()),
        redis(&intake, problems.reporter())
    );
}

fn outages(pools: &Pools) -> impl Iterator<Item = Problem> {
    pools.active_sources().filter_map(move |active_source| {
        let (fault, since) = active_source.outage()?;
        let name = active_source.name();
        let way = active_source.connector.relay().map_or("source", |_| "relay");
        let summary = sentence(&format!("The {way} {name} does not work: {fault}"));
        let problem = kinds::SOURCE_DOWN.about(name, summary).since(since);
        Some(if pools.has_substitute(name) {
            problem
        } else {
            problem.critical().effect("The mail of its pool waits.")
        })
    })
}

/// A problem for each scope that is paused by a block, well-known providers and wide scopes first. A pause may affect
/// too little of a tenant's mail to show in its outcomes. It is critical only at the `blocking` providers.
fn pauses(limiter: &Limiter, blocking: &HashSet<Provider>) -> Vec<(Provider, Problem)> {
    let mut blocks = limiter.blocks();
    blocks.sort_by_key(|(scope, _)| {
        let is_sending_domain = matches!(scope, Scope::Tenant { mail: Mail::From(_), .. });
        (!limiter.knows(scope.provider()), !is_sending_domain, scope.provider().clone())
    });
    let problems = blocks.into_iter().filter_map(|(scope, learned)| {
        let (reply, _) = learned.cause?;
        let is_well_known = limiter.knows(scope.provider());
        let provider = scope.provider().clone();
        let problem = match scope {
            Scope::Path(path) => {
                let problem = source_blocked(&path.provider, &path.source, &reply);
                // Anybody's server can cause a pause, and so can three customers of a well-known provider.
                let is_critical = is_well_known && blocking.contains(&path.provider);
                if is_critical { problem } else { problem.warning() }
            }
            Scope::Tenant { provider, tenant, mail } => {
                let subject = if is_well_known { provider.as_str() } else { OTHER_PROVIDERS };
                let summary = sentence(&format!("The provider {provider} refuses {mail}: {reply}"));
                let effect = "That mail is paused. Single messages test the provider, and sending resumes when it accepts one.";
                kinds::MAIL_NOT_ACCEPTED.about(subject, summary).effect(effect).of(tenant)
            }
        };
        Some((provider, problem))
    });
    problems.collect()
}

/// The `detected` problems and those of the `pauses`. Pauses at several providers can share a problem, which quotes only
/// one of them. Its summary then names the others, too.
fn with_all_providers(detected: Vec<Problem>, pauses: Vec<(Provider, Problem)>) -> Vec<Problem> {
    let mut problems = detected;
    let mut providers: HashMap<String, Vec<Provider>> = HashMap::new();
    for (provider, problem) in pauses {
        let all = providers.entry(problem.id()).or_default();
        if all.len() <= MAX_NAMED && !all.contains(&provider) {
            all.push(provider);
        }
        problems.push(problem);
    }
    for problem in &mut problems {
        if let Some(all) = providers.get(&problem.id()).filter(|all| all.len() > 1) {
            let named = Vec::from_iter(all.iter().take(MAX_NAMED).map(Provider::as_str)).join(", ");
            let more = if all.len() > MAX_NAMED { " and others" } else { "" };
            problem.summary = format!(
                "{} Mail is paused at {named}{more}; `postrider limit list` has each reply.",
                problem.summary
            );
        }
    }
    problems
}

/// Checks the resolvers after a failed lookup. The recipient's domain may be at fault, so this
/// queries well-known names.
async fn resolvers(intake: &Intake, dns: &Records, reporter: Reporter) {
    let mut is_down = false;
    loop {
        let missing = intake.policies.missing_for_dane();
        if intake.settler.detector.take_failed_lookup() || missing.is_some() || is_down {
            let answers = tokio::join!(dns.mx(PROBES[0]), dns.mx(PROBES[1]));
            is_down = answers == (Answer::Silence, Answer::Silence);
        }
        reporter.set(match (is_down, missing) {
            (true, _) => {
                Some(kinds::DNS_DOWN.about("", "A worker's DNS resolvers do not respond."))
            }
            (false, Some(need)) => {
                let summary = format!("No resolver of a worker gives {}.", need.as_str());
                Some(kinds::DNSSEC_FAILS.about("", summary))
            }
            (false, None) => None,
        });
        sleep(INTERVAL).await;
    }
}

async fn redis(intake: &Intake, reporter: Reporter) {
    loop {
        let error = intake.history.memory().await.err();
        reporter.set(error.map(|_| kinds::REDIS_DOWN.about("", "Redis does not respond.")));
        sleep(2 * INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_problem_of_a_source_names_all_providers_that_block_it() {
        let pauses = [("google", "eu-1"), ("small.test", "eu-1"), ("gmx", "eu-2")];
        let pauses = pauses.map(|(provider, source)| {
            let provider = Provider::new(provider);
            let problem = source_blocked(&provider, &source.parse().unwrap(), "550 no");
            (provider, problem)
        });
        let problems = with_all_providers(Vec::new(), pauses.into());
        assert!(problems[0].summary.contains("550 no. Mail is paused at google, small.test;"));
        assert!(problems[2].summary.ends_with("550 no."));
    }
}

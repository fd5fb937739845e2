//! Reports the problems that only a worker can see: rejected mail, and failures of its sources, its
//! resolvers or its Redis connection (ADR 78).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use model::{Path, Problem, Provider};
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
            let paused_paths = paused_paths(limiter);
            let refusals = detected.into_iter().chain(pauses);
            let refusals = refusals.map(|problem| with_all_providers(problem, &paused_paths));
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

/// A problem for each scope that is paused by a block, the widest scope first. A pause may affect
/// too little of a tenant's mail to show in its outcomes. It is critical only at the `blocking` providers.
fn pauses(limiter: &Limiter, blocking: &HashSet<Provider>) -> Vec<Problem> {
    let mut blocks = limiter.blocks();
    blocks.sort_by_key(|(scope, _)| !matches!(scope, Scope::Tenant { mail: Mail::From(_), .. }));
    let problems = blocks.into_iter().filter_map(|(scope, learned)| {
        let (reply, _) = learned.cause?;
        let is_well_known = limiter.knows(scope.provider());
        Some(match scope {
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
        })
    });
    problems.collect()
}

/// The blocked paths to well-known providers.
fn paused_paths(limiter: &Limiter) -> Vec<Path> {
    let paths = limiter.blocks().into_iter().filter_map(|(scope, _)| match scope {
        Scope::Path(path) => Some(path),
        Scope::Tenant { .. } => None,
    });
    paths.filter(|path| limiter.knows(&path.provider)).collect()
}

/// A blocked source has one problem, which quotes one provider. If several block it, this names them all.
fn with_all_providers(mut problem: Problem, paused: &[Path]) -> Problem {
    let of_source = paused.iter().filter(|path| path.source.as_str() == problem.subject);
    let mut providers: Vec<_> = of_source.map(|path| path.provider.as_str()).collect();
    if problem.kind == kinds::SOURCE_BLOCKED.name && providers.len() > 1 {
        providers.sort_unstable();
        problem.summary = format!("{} It is paused at {}.", problem.summary, providers.join(", "));
    }
    problem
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
        let path = |provider: &str, source: &str| Path {
            provider: Provider::new(provider),
            source: source.parse().unwrap(),
        };
        let paused = [path("yahoo", "eu-1"), path("google", "eu-1"), path("gmx", "eu-2")];
        let summary = |path: &Path| {
            with_all_providers(source_blocked(&path.provider, &path.source, "550 no"), &paused)
                .summary
        };
        assert!(summary(&paused[0]).ends_with("550 no. It is paused at google, yahoo."));
        assert!(summary(&paused[2]).ends_with("550 no."));
    }
}

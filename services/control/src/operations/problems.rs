//! The problems that a snapshot shows: those of the workers, of providers, and of each tenant's waiting mail. Has no I/O.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::internal::ProviderTraffic;
use api::v1::{Limit, TopRow};
use model::{Class, Order, Problem, Selection, Severity, Tenant, Timestamp, shell_flag};
use records::problems::kinds::{self, Kind};
use records::problems::words::{count, sentence, time};
use telemetry::OTHER;

use super::paused::Paused;
use super::snapshots::{Snapshot, has_failed_last};
use super::top;
use super::waiting::{State, Suspensions, Waiting};

/// Transactional mail is stuck if it has had no attempt for this long.
const MAX_DELAY: Duration = Duration::from_secs(600);
/// The same if its attempts fail. This outlasts greylisting.
const MAX_DEFERRAL: Duration = Duration::from_secs(3600);
/// Domains that nobody can reach are common. One that is not well known counts only with this much waiting mail.
const MUCH_MAIL: u64 = 100;
/// Fewer deferred messages at a well-known provider may be full mailboxes.
const SOME_MAIL: u64 = 10;
/// Fewer bounces in a minute are no problem, whatever their share.
const MANY_BOUNCES: u64 = 10;

/// All problems in `snapshot`. `paused` is the mail of the guard's pauses.
pub(super) fn find(
    snapshot: &Snapshot,
    suspensions: &[Arc<Order>],
    paused: &HashMap<Selection, Paused>,
) -> Vec<Problem> {
    let pauses = suspensions.iter().filter(|order| order.is_by_guard());
    let pauses = pauses.filter_map(|order| pause(order, *paused.get(&order.selection)?));
    let awaited = awaited_providers(snapshot);
    let mut problems = Vec::from_iter(workers(snapshot).into_iter().chain(pauses));
    for row in top::providers(snapshot) {
        if let Some(tenants) = awaited.get(&*row.name)
            && let Some(provider) = snapshot.reports.providers.get(&row.name)
        {
            problems.extend(unreachable(&row, provider, tenants));
        }
    }
    problems.extend(bounces(snapshot));
    problems.extend(late(snapshot, suspensions));
    problems
}

/// The subject of a problem about `mail`, and the same in a sentence.
pub(crate) fn describe(mail: &Selection) -> (String, String) {
    let class = format!("{} mail", mail.class.map_or("all", Class::as_str));
    match &mail.campaign {
        Some(campaign) => (campaign.clone(), format!("the campaign {campaign}")),
        None => (class.clone(), class),
    }
}

fn workers(snapshot: &Snapshot) -> Option<Problem> {
    match (snapshot.reports.workers, snapshot.reports.silent) {
        (0, 0) => Some(kinds::NO_WORKER.about("", "No worker is running.")),
        (_, 0) => None,
        (others, _) => {
            let summary = "A worker does not answer: it is frozen or overloaded.";
            Some(Problem { stops_mail: others == 0, ..kinds::WORKER_FROZEN.about("", summary) })
        }
    }
}

fn pause(order: &Order, paused: Paused) -> Option<Problem> {
    let mail = &order.selection;
    // A campaign that is cancelled or has expired needs no decision any more.
    if paused.jobs == 0 && (mail.campaign.is_some() || order.hold.is_some()) {
        return None;
    }
    let tenant = mail.tenant.as_ref()?;
    let (subject, words) = describe(mail);
    let verb = order.hold.as_ref().map_or("has paused", |_| "holds a backlog of");
    let summary = sentence(&format!("The guard {verb} {words}: {}", order.reason));
    let expiry =
        paused.expires_at.map(|at| format!(", of which the first expires at {}", time(at)));
    let waiting = count(paused.jobs, "message");
    let flags = [
        ("tenant", Some(tenant.as_str())),
        ("campaign", mail.campaign.as_deref()),
        ("class", mail.class.map(Class::as_str)),
    ];
    let flags = flags.into_iter().filter_map(|(name, value)| Some(shell_flag(name, value?)));
    let flags = Vec::from_iter(flags).join(" ");
    let problem = kinds::GUARD_PAUSED.about(subject, summary).of(tenant.clone()).since(order.at);
    Some(problem.effect(format!("It holds back {waiting}{}.", expiry.unwrap_or_default())).remedy(
        format!(
            "If the addresses are bad, cancel the mail: `postrider cancel {flags}`. \
         The operator can end the pause: `postrider resume {flags}`."
        ),
    ))
}

/// For each provider, the number of waiting jobs of each tenant. Notices do not count, because they must cause no
/// others (ADR 79).
fn awaited_providers(snapshot: &Snapshot) -> HashMap<&str, BTreeMap<&str, u64>> {
    let providers = snapshot.provider_names();
    let mut awaited: HashMap<&str, BTreeMap<&str, u64>> = HashMap::new();
    for waiting in snapshot.count.waiting.iter().filter(|it| it.mail.tenant != Tenant::OPERATOR) {
        if let Some(provider) = providers.get(&*waiting.mail.domain).copied() {
            let tenants = awaited.entry(provider).or_default();
            *tenants.entry(waiting.mail.tenant.as_str()).or_default() += waiting.jobs;
        }
    }
    awaited
}

fn is_well_known(provider: &ProviderTraffic) -> bool {
    !["", OTHER].contains(&provider.label.as_str())
}

/// Any tenant can send to dead domains. So only a well-known provider is a problem of the installation.
fn unreachable(
    row: &TopRow,
    provider: &ProviderTraffic,
    tenants: &BTreeMap<&str, u64>,
) -> Vec<Problem> {
    let cause = match row.limit() {
        _ if row.sent > 0 => return Vec::new(),
        Limit::NoConnection => "connecting times out",
        Limit::SilentServer => "its server is connected but silent",
        Limit::CircuitBreaker if !row.detail.is_empty() => row.detail.as_str(),
        _ => return Vec::new(),
    };
    let kind = &kinds::PROVIDER_UNREACHABLE;
    let name = &row.name;
    if is_well_known(provider) {
        let summary = sentence(&format!("The provider {name} cannot be reached: {cause}"));
        return vec![kind.about(name, summary)];
    }
    let tenants = tenants.iter().filter(|(_, jobs)| **jobs >= MUCH_MAIL);
    let problems = tenants.filter_map(|(tenant, jobs)| {
        // The cause may be about another tenant's mail.
        let summary = format!("{jobs} messages wait for {name}, which cannot be reached.");
        let remedy = "Check the addresses. `postrider top` shows their domains.";
        Some(warning(kind.about(name, summary)).remedy(remedy).of(tenant.parse().ok()?))
    });
    problems.collect()
}

fn warning(problem: Problem) -> Problem {
    Problem { severity: Severity::Warning, ..problem }
}

fn bounces(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    let mut tenants: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for row in &snapshot.reports.traffic {
        let (bounced, ended) = tenants.entry(&row.tenant).or_default();
        *bounced += row.bounced;
        *ended += row.bounced + row.sent;
    }
    tenants.retain(|_, (bounced, ended)| *bounced >= MANY_BOUNCES && *bounced * 4 >= *ended);
    tenants.into_iter().filter_map(|(tenant, (bounced, ended))| {
        let summary = format!("{bounced} of {ended} messages bounced in the last minute.");
        Some(kinds::MAIL_BOUNCES.about("", summary).of(tenant.parse().ok()?))
    })
}

/// The mail that is stuck, and the mail that will expire while it waits.
fn late(snapshot: &Snapshot, suspensions: &[Arc<Order>]) -> Vec<Problem> {
    let providers = snapshot.provider_names();
    let suspensions = Suspensions::new(suspensions);
    let mut stuck = Late::default();
    let mut expiring = Late::default();
    let now = snapshot.as_of;
    let mut deferred = Late::default();
    let mut expiring_deferred = Late::default();
    for waiting in snapshot.count.waiting.iter().filter(|it| it.state != State::Scheduled) {
        let provider = providers.get(&*waiting.mail.domain).copied().unwrap_or_default();
        let is_old = now.duration_since(waiting.oldest) > now.duration_until(waiting.expires_at);
        let is_late = |delay: Duration| {
            waiting.mail.class == Class::Transactional && waiting.oldest < now - delay
        };
        match suspensions.of(waiting, provider) {
            Some(order) if !order.is_by_guard() && waiting.expires_at < order.until => {
                expiring.add(waiting, waiting.expires_at);
            }
            None if waiting.state == State::InLine => {
                if is_old {
                    expiring.add(waiting, waiting.expires_at);
                }
                if is_late(MAX_DELAY) {
                    stuck.add(waiting, waiting.oldest);
                }
            }
            None if is_stalled(waiting, snapshot.reports.providers.get(provider)) => {
                if is_old {
                    expiring_deferred.add(waiting, waiting.expires_at);
                }
                if is_late(MAX_DEFERRAL) {
                    deferred.add(waiting, waiting.oldest);
                }
            }
            Some(_) | None => {}
        }
    }
    let mut problems = stuck.problems(&kinds::MAIL_STUCK, |mail, since| {
        format!("Transactional mail has had no attempt since {since}: up to {mail}.")
    });
    problems.extend(expiring.problems(&kinds::MAIL_EXPIRES, |mail, at| {
        format!("Waiting mail begins to expire at {at}: up to {mail}.")
    }));
    let deferred = deferred.problems(&kinds::MAIL_STUCK, |mail, since| {
        format!("A provider has deferred all transactional mail since {since}: up to {mail}.")
    });
    let expiring_deferred = expiring_deferred.problems(&kinds::MAIL_EXPIRES, |mail, at| {
        format!("Mail that its provider keeps deferring begins to expire at {at}: up to {mail}.")
    });
    let remedy = "Read the replies with `postrider events --kind deferred --since 1d`.";
    let stalled = deferred.into_iter().chain(expiring_deferred);
    problems.extend(stalled.map(|problem| warning(problem).remedy(remedy)));
    problems
}

/// Some deferred mail always expires. It is a problem if there is much, and its provider has accepted nothing since.
fn is_stalled(waiting: &Waiting, provider: Option<&ProviderTraffic>) -> bool {
    provider.is_some_and(|provider| {
        let delivered_at = provider.delivered_at.as_ref().and_then(api::timestamp_from_wire);
        let enough = if is_well_known(provider) { SOME_MAIL } else { MUCH_MAIL };
        waiting.state == State::Deferred
            && waiting.jobs >= enough
            && has_failed_last(provider)
            && delivered_at.is_none_or(|at| at < waiting.oldest)
    })
}

/// The number of late jobs of each tenant, and their earliest time.
#[derive(Default)]
struct Late<'a>(BTreeMap<&'a str, (u64, Timestamp)>);

impl<'a> Late<'a> {
    fn add(&mut self, waiting: &'a Waiting, at: Timestamp) {
        let (jobs, earliest) = self.0.entry(&waiting.mail.tenant).or_insert((0, at));
        *jobs += waiting.jobs;
        *earliest = at.min(*earliest);
    }

    fn problems(self, kind: &Kind, summary: fn(String, String) -> String) -> Vec<Problem> {
        let problems = self.0.into_iter().filter_map(|(tenant, (jobs, at))| {
            Some(kind.about("", summary(count(jobs, "message"), time(at))).of(tenant.parse().ok()?))
        });
        problems.collect()
    }
}

#[cfg(test)]
mod tests;

//! The problems that a snapshot shows: those of the workers, of providers, and of each tenant's waiting mail. Has no I/O.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::v1::{Limit, TopRow};
use model::{Class, Order, Problem, Selection, Tenant, Timestamp, shell_flag};
use records::problems::kinds::{self, Kind};
use records::problems::words::{count, sentence, time};
use telemetry::OTHER;

use super::paused::Paused;
use super::snapshots::Snapshot;
use super::top;
use super::waiting::{State, Suspensions, Waiting};

/// Transactional mail is stuck if it has had no attempt for this long.
const MAX_DELAY: Duration = Duration::from_secs(600);
/// Domains that nobody can reach are common. One that is not well known counts only with this much waiting mail.
const MUCH_MAIL: u64 = 100;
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
    let mut providers = top::providers(snapshot);
    let awaited = awaited_providers(snapshot);
    providers.retain(|row| awaited.contains(&*row.name));
    let mut problems = Vec::from_iter(workers(snapshot).into_iter().chain(pauses));
    problems.extend(providers.iter().filter_map(|row| unreachable(snapshot, row)));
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
    let (tenant, (subject, words)) = (mail.tenant.as_ref()?, describe(mail));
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

/// The providers for which mail waits. Notices do not count, because they must cause no others (ADR 79).
fn awaited_providers(snapshot: &Snapshot) -> HashSet<&str> {
    let providers = snapshot.provider_names();
    let waiting = snapshot.count.waiting.iter().filter(|it| it.mail.tenant != Tenant::OPERATOR);
    waiting.filter_map(|waiting| providers.get(&*waiting.mail.domain).copied()).collect()
}

fn unreachable(snapshot: &Snapshot, row: &TopRow) -> Option<Problem> {
    let provider = snapshot.reports.providers.get(&row.name)?;
    let is_well_known = !["", OTHER].contains(&provider.label.as_str());
    let cause = match row.limit() {
        Limit::NoConnection => "connecting times out",
        Limit::SilentServer => "its server is connected but silent",
        Limit::CircuitBreaker if !row.detail.is_empty() => row.detail.as_str(),
        _ => return None,
    };
    (row.sent == 0 && (is_well_known || row.waiting >= MUCH_MAIL)).then(|| {
        let summary = sentence(&format!("The provider {} cannot be reached: {cause}", row.name));
        kinds::PROVIDER_UNREACHABLE.about(&row.name, summary)
    })
}

fn bounces(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    let mut tenants: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for row in &snapshot.reports.traffic {
        let (bounced, ended) = tenants.entry(&row.tenant).or_default();
        (*bounced, *ended) = (*bounced + row.bounced, *ended + row.bounced + row.sent);
    }
    tenants.retain(|_, (bounced, ended)| *bounced >= MANY_BOUNCES && *bounced * 4 >= *ended);
    tenants.into_iter().filter_map(|(tenant, (bounced, ended))| {
        let summary = format!("{bounced} of {ended} messages bounced in the last minute.");
        Some(kinds::MAIL_BOUNCES.about("", summary).of(tenant.parse().ok()?))
    })
}

/// The mail that is stuck, and the mail that will expire while it waits. Deferred mail is neither: some always expires.
fn late(snapshot: &Snapshot, suspensions: &[Arc<Order>]) -> Vec<Problem> {
    let (providers, suspensions) = (snapshot.provider_names(), Suspensions::new(suspensions));
    let (mut stuck, mut expiring, now) = (Late::default(), Late::default(), snapshot.as_of);
    for waiting in snapshot.count.waiting.iter().filter(|it| it.state != State::Scheduled) {
        let provider = providers.get(&*waiting.mail.domain).copied().unwrap_or_default();
        match suspensions.of(waiting, provider) {
            Some(order) if !order.is_by_guard() && waiting.expires_at < order.until => {
                expiring.add(waiting, waiting.expires_at);
            }
            None if waiting.state == State::InLine => {
                if now.duration_since(waiting.oldest) > now.duration_until(waiting.expires_at) {
                    expiring.add(waiting, waiting.expires_at);
                }
                if waiting.mail.class == Class::Transactional && waiting.oldest < now - MAX_DELAY {
                    stuck.add(waiting, waiting.oldest);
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
    problems
}

/// The number of late jobs of each tenant, and their earliest time.
#[derive(Default)]
struct Late<'a>(BTreeMap<&'a str, (u64, Timestamp)>);

impl<'a> Late<'a> {
    fn add(&mut self, waiting: &'a Waiting, at: Timestamp) {
        let (jobs, earliest) = self.0.entry(&waiting.mail.tenant).or_insert((0, at));
        (*jobs, *earliest) = (*jobs + waiting.jobs, at.min(*earliest));
    }

    fn problems(self, kind: &Kind, summary: fn(String, String) -> String) -> Vec<Problem> {
        let problems = self.0.into_iter().filter_map(|(tenant, (jobs, at))| {
            Some(kind.about("", summary(count(jobs, "message"), time(at))).of(tenant.parse().ok()?))
        });
        problems.collect()
    }
}

#[cfg(test)]
mod tests {
    use model::{Action, Issuer};

    use super::*;
    use crate::operations::paused::paused;
    use crate::operations::waiting::Mail;

    fn hour(hours: f64) -> Timestamp {
        Timestamp::UNIX_EPOCH + Duration::from_secs_f64(hours * 3600.0)
    }

    /// The problems at `now` of 382 messages that were accepted at hour 0, and expire at hour 72.
    fn found(class: Class, state: State, order: Option<Order>, now: f64) -> Vec<Problem> {
        let (tenant, domain, campaign) = ("acme".into(), "gmail.com".into(), "spring".into());
        let mail = Mail { tenant, domain, campaign, class };
        let mut snapshot = Snapshot { as_of: hour(now), ..Snapshot::of_workers(1) };
        snapshot.count.waiting =
            vec![Waiting { mail, state, jobs: 382, oldest: hour(0.0), expires_at: hour(72.0) }];
        let orders = Vec::from_iter(order.map(Arc::new));
        find(&snapshot, &orders, &paused(&orders, &snapshot.count.waiting))
    }

    fn kinds(class: Class, state: State, order: Option<Order>, now: f64) -> Vec<String> {
        found(class, state, order, now).into_iter().map(|problem| problem.kind).collect()
    }

    fn suspension(by: &str, campaign: &str, until: f64) -> Option<Order> {
        Some(Order {
            action: Action::Suspend,
            selection: Selection {
                tenant: "acme".parse().ok(),
                campaign: Some(campaign.to_owned()),
                class: Some(Class::Bulk),
                ..Selection::default()
            },
            at: hour(0.0),
            until: hour(until),
            issuer: Issuer::Administrator,
            by: by.to_owned(),
            reason: "21 % dead addresses".to_owned(),
            hold: None,
        })
    }

    #[test]
    fn only_mail_without_an_attempt_is_stuck_or_about_to_expire() {
        assert_eq!(kinds(Class::Transactional, State::InLine, None, 0.1), [""; 0]);
        assert_eq!(kinds(Class::Transactional, State::InLine, None, 0.2), ["mail_stuck"]);
        assert_eq!(kinds(Class::Bulk, State::InLine, None, 35.0), [""; 0]);
        assert_eq!(kinds(Class::Bulk, State::InLine, None, 37.0), ["mail_expires"]);
        for state in [State::Deferred, State::Scheduled] {
            assert_eq!(kinds(Class::Transactional, state, None, 71.0), [""; 0]);
        }
    }

    #[test]
    fn a_suspension_is_a_problem_if_it_outlasts_its_mail() {
        let until =
            |hours| kinds(Class::Bulk, State::InLine, suspension("ann", "spring", hours), 1.0);
        assert_eq!(until(71.0), [""; 0]);
        assert_eq!(until(73.0), ["mail_expires"]);
    }

    #[test]
    fn a_pause_says_how_many_wait_until_when_and_what_to_do() {
        let of =
            |name| found(Class::Bulk, State::InLine, suspension(Order::GUARD, name, 720.0), 1.0);
        let [problem] = &of("spring")[..] else { panic!("{:?}", of("spring")) };
        assert_eq!(problem.id(), "guard_paused/acme/spring");
        assert_eq!(
            problem.effect,
            "It holds back 382 messages, of which the first expires at 1970-01-04 00:00 UTC."
        );
        assert!(problem.remedy.contains("cancel --tenant acme --campaign spring --class bulk`"));
        assert_eq!(of("cancelled"), []);
    }
}

//! The problems that follow from waiting mail.

use api::internal::Traffic;
use model::{Action, Issuer};

use super::*;
use crate::operations::paused::paused;
use crate::operations::waiting::Mail;

fn hour(hours: f64) -> Timestamp {
    Timestamp::UNIX_EPOCH + Duration::from_secs_f64(hours * 3600.0)
}

/// The problems at `now` of 382 messages that were accepted at hour 0, and expire at hour 72.
fn found(class: Class, state: State, order: Option<Order>, now: f64) -> Vec<Problem> {
    let tenant = "acme".into();
    let domain = "gmail.com".into();
    let campaign = "spring".into();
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
fn mail_without_an_attempt_is_stuck_or_about_to_expire() {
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
    let until = |hours| kinds(Class::Bulk, State::InLine, suspension("ann", "spring", hours), 1.0);
    assert_eq!(until(71.0), [""; 0]);
    assert_eq!(until(73.0), ["mail_expires"]);
}

#[test]
fn a_pause_says_how_many_wait_until_when_and_what_to_do() {
    let of = |name| found(Class::Bulk, State::InLine, suspension(Order::GUARD, name, 720.0), 1.0);
    let [problem] = &of("spring")[..] else { panic!("{:?}", of("spring")) };
    assert_eq!(problem.id(), "guard_paused/acme/spring");
    assert_eq!(
        problem.effect,
        "It holds back 382 messages, of which the first expires at 1970-01-04 00:00 UTC."
    );
    assert!(problem.remedy.contains("cancel --tenant acme --campaign spring --class bulk`"));
    assert_eq!(of("cancelled"), []);
}

/// The problems at hour `now` of so many deferred `jobs` from hour 1, whose `provider` has just failed.
fn deferred_by(provider: ProviderTraffic, jobs: u64, now: f64) -> Vec<(String, Severity)> {
    let tenant = "acme".into();
    let domain = "mx.example".into();
    let campaign = String::new();
    let mail = Mail { tenant, domain, campaign, class: Class::Transactional };
    let mut snapshot = Snapshot { as_of: hour(now), ..Snapshot::of_workers(1) };
    let state = State::Deferred;
    let oldest = hour(1.0);
    let expires_at = hour(73.0);
    snapshot.count.waiting = vec![Waiting { mail, state, jobs, oldest, expires_at }];
    snapshot.reports.traffic =
        vec![Traffic { domain: "mx.example".into(), provider: "mx".into(), ..Traffic::default() }];
    let failed_at = Some(api::timestamp_to_wire(hour(now)));
    snapshot.reports.providers.insert("mx".into(), ProviderTraffic { failed_at, ..provider });
    let problems = find(&snapshot, &[], &HashMap::new());
    problems.iter().map(|problem| (problem.id(), problem.severity)).collect()
}

#[test]
fn deferred_mail_is_a_problem_if_its_provider_accepts_nothing() {
    let ids = |label: &str, delivered: f64, jobs: u64, now: f64| {
        let delivered_at = Some(api::timestamp_to_wire(hour(delivered)));
        let provider =
            ProviderTraffic { label: label.into(), delivered_at, ..ProviderTraffic::default() };
        Vec::from_iter(deferred_by(provider, jobs, now).into_iter().map(|(id, _)| id))
    };
    assert_eq!(ids("mx", 0.5, 10, 2.5), ["mail_stuck/acme/"]);
    assert_eq!(ids(OTHER, 0.5, 100, 38.0), ["mail_stuck/acme/", "mail_expires/acme/"]);
    assert_eq!(ids("mx", 0.5, 500, 1.5), [""; 0], "greylisting");
    assert_eq!(ids("mx", 1.5, 500, 38.0), [""; 0], "full mailboxes");
    assert_eq!(ids(OTHER, 0.5, 99, 38.0), [""; 0], "a misspelt domain");
}

#[test]
fn a_tenant_cannot_raise_a_problem_of_the_installation_with_a_dead_domain() {
    let dead = |label: &str, jobs: u64| {
        let limit = Limit::NoConnection.into();
        let provider = ProviderTraffic { label: label.into(), limit, ..ProviderTraffic::default() };
        deferred_by(provider, jobs, 1.5)
    };
    assert_eq!(dead("mx", 1), [("provider_unreachable//mx".to_owned(), Severity::Critical)]);
    assert_eq!(dead(OTHER, 100), [("provider_unreachable/acme/mx".to_owned(), Severity::Warning)]);
    assert!(dead(OTHER, 99).is_empty());
}

//! Each cause has its own explanation.

use model::{Action, Provider, Reply};

use super::*;

const JOB: &str = "0193e0d5-8c4a-7b6e-9f3d-2a1b5c7d9e0e";

fn at(minute: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + 60 * minute).unwrap()
}

/// The latest event, at minute 0. With a `reply`, it is a failed attempt.
fn last(reply: Option<&str>, next: Option<i64>) -> Event {
    let kind = match reply {
        Some(_) => EventKind::Deferred,
        None => EventKind::Accepted,
    };
    Event {
        kind,
        from_domain: None,
        message: None,
        occurred_at: at(0),
        tenant: "acme".parse().unwrap(),
        class: Class::Bulk,
        message_id: JOB.parse().unwrap(),
        job_id: JOB.parse().unwrap(),
        recipient: "ann@gmail.com".parse().unwrap(),
        attempt: u32::from(reply.is_some()),
        labels: model::Labels::default(),
        accepted_at: at(0),
        next_attempt_at: next.map(at),
        reply: reply.map(|text| Reply::new(451, None, text)),
        bounce_class: None,
        detail: String::new(),
        hop: None,
        is_dead_address: false,
        at_submission: false,
        suspended_by: None,
        suppression_reason: None,
        sender: None,
        traceparent: String::new(),
    }
}

/// One minute later, with nothing else known.
fn case<'a>(status: &'a JobStatus, last: &'a Event) -> JobFacts<'a> {
    JobFacts {
        status,
        last,
        suspension: None,
        held: None,
        is_missing: false,
        due_at: None,
        may_leave_early: false,
        postponed_for: None,
        expires_at: None,
        provider: None,
        backlog: None,
        has_workers: true,
        has_silent_workers: false,
        is_tenant: false,
        now: at(1),
    }
}

/// The cause, the minute of the expected attempt, and the whole explanation.
fn explain(case: &JobFacts<'_>) -> (Cause, Option<i64>, Explanation) {
    let explained = case.explain(&Classifier::builtin());
    let expected = explained.expected_at.as_ref();
    let expected = expected.map(|time| (time.seconds - 1_800_000_000) / 60);
    (explained.cause(), expected, explained)
}

#[test]
fn a_greylisted_message_waits_for_its_next_attempt() {
    let status = JobStatus::default();
    let last = last(Some("4.7.1 Greylisted, try again later"), Some(5));
    let (cause, expected, explained) =
        explain(&JobFacts { due_at: Some(at(5)), ..case(&status, &last) });
    assert_eq!((cause, expected), (Cause::Retry, Some(5)));
    assert!(explained.last_reply.contains("451"), "{explained:?}");
    assert!(explained.meaning.contains("greylisting"), "{explained:?}");
}

#[test]
fn planned_and_postponed_messages_get_different_explanations() {
    let status = JobStatus::default();
    let due_later = |last: &Event| {
        let (cause, expected, _) =
            explain(&JobFacts { due_at: Some(at(9)), ..case(&status, last) });
        (cause, expected)
    };
    assert_eq!(due_later(&last(None, Some(9))), (Cause::Planned, Some(9)));
    assert_eq!(due_later(&last(None, None)), (Cause::Turn, Some(9)));
    let postponed = due_later(&last(Some("later"), Some(3)));
    assert_eq!(postponed.0, Cause::Turn, "its attempt was due long before");
}

#[test]
fn a_postponed_message_names_the_reason_that_the_worker_stored() {
    let status = JobStatus::default();
    let last = last(None, None);
    let due_at = |minute, reason| {
        explain(&JobFacts {
            due_at: Some(at(minute)),
            postponed_for: reason,
            ..case(&status, &last)
        })
    };
    for (reason, text) in [
        (Some(Postponement::FirstPortion), "the first portion of its campaign"),
        (Some(Postponement::UnknownPool), "Its pool"),
        (Some(Postponement::TlsPolicy), "MTA-STS policy"),
        (None, "Its turn."),
    ] {
        let (cause, expected, explained) = due_at(9, reason);
        assert_eq!((cause, expected), (Cause::Turn, Some(9)));
        assert!(explained.waits_for.contains(text), "{explained:?}");
        assert_eq!(due_at(0, reason).0, Cause::Queued, "the reason ends when the job is due");
    }
}

#[test]
fn a_message_behind_a_limit_says_which() {
    let provider = ProviderTraffic {
        provider: "google".into(),
        limit: Limit::Rate.into(),
        detail: "5/min".into(),
        ..ProviderTraffic::default()
    };
    let held = HeldJob { waiting: 120, pace: 1.0, ..HeldJob::default() };
    let status = JobStatus::default();
    let last = last(None, None);
    let (cause, expected, explained) =
        explain(&JobFacts { held: Some(&held), provider: Some(&provider), ..case(&status, &last) });
    assert_eq!((cause, expected), (Cause::Turn, Some(25)));
    let words = &explained.waits_for;
    assert!(words.contains("rate limit for google is 5/min"), "{explained:?}");
    assert!(explained.remedy.contains("limit set google --rate"), "{explained:?}");
}

#[test]
fn the_deadline_of_a_waitlist_is_no_forecast() {
    let status = JobStatus::default();
    let last = last(None, None);
    let backlog = TopRow { waiting: 600, sent: 60, ..TopRow::default() };
    let waiting = |backlog, has_workers| {
        let due_at = Some(at(59));
        let may_leave_early = true;
        let (cause, expected, _) = explain(&JobFacts {
            due_at,
            may_leave_early,
            backlog,
            has_workers,
            ..case(&status, &last)
        });
        (cause, expected)
    };
    assert_eq!(waiting(Some(&backlog), true), (Cause::Turn, Some(11)));
    assert_eq!(waiting(None, true), (Cause::Turn, None));
    assert_eq!(waiting(None, false), (Cause::NoWorker, None));
}

#[test]
fn a_postponed_message_is_expected_after_the_backlog() {
    let provider = ProviderTraffic {
        limit: Limit::Rate.into(),
        detail: "1/s".into(),
        ..ProviderTraffic::default()
    };
    let backlog = TopRow { waiting: 600, ..TopRow::default() };
    let status = JobStatus::default();
    let last = last(None, None);
    let (_, expected, _) = explain(&JobFacts {
        due_at: Some(at(2)),
        provider: Some(&provider),
        backlog: Some(&backlog),
        ..case(&status, &last)
    });
    assert_eq!(expected, Some(11));
}

#[test]
fn the_remedy_for_a_retry_follows_the_cause_of_the_failure() {
    let remedy = |class, reply, detail: &str| {
        let last = Event {
            kind: EventKind::Deferred,
            bounce_class: Some(class),
            detail: detail.to_owned(),
            ..last(reply, Some(5))
        };
        let status = JobStatus::default();
        let (_, _, explained) = explain(&JobFacts { due_at: Some(at(5)), ..case(&status, &last) });
        explained.remedy
    };
    let unreachable = remedy(BounceClass::Connect, None, "connect to mx [::1]: timed out");
    for advice in ["port 25", "`postrider doctor --to gmail.com`"] {
        assert!(unreachable.contains(advice), "{unreachable}");
    }
    let refused = remedy(BounceClass::Connect, None, "connect to mx [::1]: refused");
    assert!(!refused.contains("port 25"), "{refused}");
    let silent = remedy(BounceClass::Timeout, None, "mx [::1]: timed out at greeting");
    assert_eq!(silent, SILENT_SERVER);
    let throttled = remedy(BounceClass::RateLimited, Some("too many messages"), "");
    assert!(throttled.contains("postrider limit list"), "{throttled}");
    let greylisted = remedy(BounceClass::Greylisted, Some("4.7.1 Greylisted"), "");
    assert!(!greylisted.contains("postrider retry"), "{greylisted}");
    let other = remedy(BounceClass::RemoteSystem, Some("4.3.0 Try later"), "");
    let advice = "To retry now: postrider retry --domain";
    assert!(other.contains(advice), "{other}");
}

#[test]
fn the_remedy_for_a_backlog_fits_the_class_and_the_connections() {
    let remedy = |class, connections| {
        let provider = ProviderTraffic { waiting: 40, connections, ..ProviderTraffic::default() };
        let last = Event { class, ..last(None, None) };
        let status = JobStatus::default();
        let held = HeldJob::default();
        let (_, _, explained) = explain(&JobFacts {
            held: Some(&held),
            provider: Some(&provider),
            ..case(&status, &last)
        });
        explained.remedy
    };
    assert!(remedy(Class::Bulk, 1).contains("as transactional"));
    assert!(!remedy(Class::Transactional, 1).contains("as transactional"));
    assert!(remedy(Class::Transactional, 0).starts_with("Ask again"));
}

#[test]
fn a_failed_connection_is_no_deferral_by_the_provider() {
    let provider = ProviderTraffic {
        provider: "google".into(),
        waiting: 1,
        limit: Limit::CircuitBreaker.into(),
        ..ProviderTraffic::default()
    };
    let status = JobStatus::default();
    let last = last(None, None);
    let held = HeldJob::default();
    let (_, _, explained) =
        explain(&JobFacts { held: Some(&held), provider: Some(&provider), ..case(&status, &last) });
    assert_eq!(explained.waits_for, "A connection to google. The last attempt failed.");
    assert!(explained.remedy.contains("doctor"), "{explained:?}");
}

#[test]
fn the_explanation_says_when_no_worker_runs() {
    let status = JobStatus::default();
    let last = last(None, None);
    let (cause, _, explained) = explain(&JobFacts { has_workers: false, ..case(&status, &last) });
    assert_eq!(cause, Cause::NoWorker);
    assert!(explained.remedy.contains("postrider delivery"), "{explained:?}");
    assert_eq!(explain(&case(&status, &last)).0, Cause::Queued);
}

#[test]
fn the_explanation_says_how_to_end_a_suspension() {
    let of_google = Selection { provider: Some(Provider::new("google")), ..Selection::default() };
    let rule = Arc::new(MailRule {
        action: Action::Suspend,
        hold: None,
        selection: of_google,
        at: at(0),
        until: at(60),
        issuer: Issuer::Administrator,
        by: "ann".into(),
        reason: "TSS04".into(),
    });
    let status = JobStatus::default();
    let last = last(None, None);
    let suspended = || JobFacts { suspension: Some(Arc::clone(&rule)), ..case(&status, &last) };
    let (cause, expected, explained) = explain(&suspended());
    assert_eq!((cause, expected), (Cause::Suspended, Some(60)));
    assert!(explained.waits_for.contains("TSS04 (set by ann)"), "{explained:?}");
    assert_eq!(explained.remedy, "postrider resume --provider google");
    let (_, expected, explained) =
        explain(&JobFacts { is_tenant: true, expires_at: Some(at(30)), ..suspended() });
    assert_eq!(expected, None, "it expires first");
    assert!(!explained.waits_for.contains("TSS04"), "{explained:?}");
    let (cause, expected, _) = explain(&JobFacts { due_at: Some(at(90)), ..suspended() });
    assert_eq!((cause, expected), (Cause::Suspended, Some(90)));
    let sending = HeldJob { is_sending: true, ..HeldJob::default() };
    let (cause, _, _) = explain(&JobFacts { held: Some(&sending), ..suspended() });
    assert_eq!(cause, Cause::Sending, "the suspension came too late for it");
    let by_guard = MailRule { by: MailRule::GUARD.into(), ..MailRule::clone(&rule) };
    let (_, expected, _) =
        explain(&JobFacts { suspension: Some(Arc::new(by_guard)), ..suspended() });
    assert_eq!(expected, None, "only a person ends it");
}

#[test]
fn the_advised_command_does_not_run_a_campaign() {
    let selection = Selection {
        tenant: "acme".parse().ok(),
        campaign: Some("$(touch x)".into()),
        ..Selection::default()
    };
    assert_eq!(flags(&selection), " --tenant acme --campaign '$(touch x)'");
}

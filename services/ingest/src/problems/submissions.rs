//! Finds the API keys whose submissions are mostly refused (ADR 94). Has no I/O.
//!
//! The submission agent reports what it accepts. Each protocol reports what it rejects, because many refusals never
//! reach the agent.

use std::collections::HashMap;
use std::sync::Arc;

use access::refusal::Reason;
use api::v1::SubmittedRecipient;
use model::{Clock, KeyName, Problem, Tenant, Timestamp, without_addresses};
use parking_lot::Mutex;
use records::problems::kinds::{self, SUBMISSIONS_REFUSED};
use records::problems::memory::REFUSAL_SHOWN;
use records::problems::outcomes::{Failing, Outcomes, Weight};
use records::problems::words::sentence;

/// The end of the addresses that errors give as examples. Nobody has a mailbox there (RFC 2606).
const EXAMPLE_DOMAIN: &str = "@example.com";

/// A tenant, and its API key if the client needs one.
pub(crate) type Submitter = (Tenant, Option<KeyName>);

/// The outcomes of the submissions to this process.
pub(crate) struct Submissions {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
}

/// What a client must do about a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Use another API key.
    Key,
    /// Change the message.
    Message,
    /// Try again later.
    Temporary,
}

type Refused = (Fault, String);

#[derive(Default)]
struct State {
    /// Only those with a recent refusal.
    submitters: HashMap<Submitter, Outcomes<Refused>>,
    /// The submissions with an unknown key, among all accepted ones.
    unknown: Outcomes<Refused>,
    /// The key of each tenant's last accepted message.
    last_keys: HashMap<Tenant, Option<KeyName>>,
}

impl Submissions {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { state: Mutex::default(), clock }
    }

    /// Notes an accepted message. It counts as refused if all of its `recipients` are suppressed.
    pub(crate) fn accepted(&self, submitter: Submitter, recipients: &[SubmittedRecipient]) {
        let suppression = suppression(recipients);
        let mut state = self.state.lock();
        if let Some(error) = suppression {
            let outcomes = state.submitters.entry(submitter.clone()).or_default();
            outcomes.fail((Fault::Message, error), Weight::Low, self.clock.now());
        } else if let Some(outcomes) = state.submitters.get_mut(&submitter) {
            outcomes.succeed();
        }
        state.unknown.succeed();
        state.last_keys.insert(submitter.0, submitter.1);
    }

    /// Notes a refusal with `error`. Without a `submitter`, the key is unknown.
    pub(crate) fn refused(&self, submitter: Option<Submitter>, fault: Fault, error: &str) {
        let refused = (fault, redact(error));
        let now = self.clock.now();
        let mut state = self.state.lock();
        match submitter {
            Some(submitter) => {
                state.submitters.entry(submitter).or_default().fail(refused, Weight::Normal, now)
            }
            None => state.unknown.fail(refused, Weight::Low, now),
        }
    }

    /// Whether this process has accepted any message.
    pub(crate) fn has_accepted(&self) -> bool {
        !self.state.lock().last_keys.is_empty()
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.state.lock().problems(self.clock.now())
    }
}

impl State {
    fn problems(&mut self, now: Timestamp) -> Vec<Problem> {
        self.unknown.expire(now);
        self.submitters.retain(|_, outcomes| {
            outcomes.expire(now);
            !outcomes.is_empty()
        });
        let is_recent = |failing: &Failing<'_, Refused>| now < failing.last_at + REFUSAL_SHOWN;
        let known = self.submitters.iter().filter_map(|(submitter, outcomes)| {
            Some(self.problem(submitter, &outcomes.failing().filter(is_recent)?))
        });
        let unknown = self.unknown.failing().filter(is_recent).map(|failing| {
            let problem = describe("unknown key", "with an unknown API key", &failing);
            problem.remedy("If one of your applications makes them, give it a key from `postrider key create`.")
        });
        known.chain(unknown).collect()
    }

    fn problem(&self, (tenant, key): &Submitter, failing: &Failing<'_, Refused>) -> Problem {
        let problem = match key {
            Some(key) => describe(key.as_str(), &format!("with the API key {key}"), failing),
            None => describe("no key", "without an API key", failing),
        };
        let problem = problem.of(tenant.clone());
        match failing.last.0 {
            // An attacker with an old key must not be able to raise a critical problem.
            Fault::Key if self.last_keys.get(tenant) == Some(key) => problem.critical(),
            Fault::Key | Fault::Message => problem,
            Fault::Temporary => {
                let outages =
                    kinds::ALL.iter().filter(|kind| kind.stops_mail).map(|kind| kind.id(""));
                problem.caused_by(
                    outages
                        .chain([kinds::QUOTA_FILLS.id_of(tenant, ""), kinds::STORAGE_FILLS.id("")]),
                )
            }
        }
    }
}

/// The error to quote if all `recipients` are suppressed.
fn suppression(recipients: &[SubmittedRecipient]) -> Option<String> {
    let is_suppressed = |recipient: &SubmittedRecipient| {
        recipient.error.as_ref().is_some_and(|error| error.reason == Reason::Suppressed.name())
    };
    let error = recipients.first()?.error.as_ref()?;
    recipients
        .iter()
        .all(is_suppressed)
        .then(|| format!("the recipient is {}", redact(&error.detail)))
}

/// Removes the addresses from `error`, but keeps its examples, such as "Ann <ann@example.com>".
fn redact(error: &str) -> String {
    let mut redacted = String::new();
    let mut done = 0;
    for (start, _) in error.match_indices(EXAMPLE_DOMAIN) {
        let end = start + EXAMPLE_DOMAIN.len();
        if !error[end..].starts_with(|c: char| c.is_alphanumeric() || "-._".contains(c)) {
            redacted.push_str(&without_addresses(&error[done..start]));
            redacted.push_str(EXAMPLE_DOMAIN);
            done = end;
        }
    }
    redacted.push_str(&without_addresses(&error[done..]));
    redacted
}

fn describe(subject: &str, which: &str, failing: &Failing<'_, Refused>) -> Problem {
    let Failing { last: (_, error), total, .. } = failing;
    let refused = failing.failures.len();
    let summary =
        format!("{refused} of the latest {total} submissions {which} were refused: {error}");
    SUBMISSIONS_REFUSED.about(subject, sentence(&summary))
}

#[cfg(test)]
mod tests {
    use access::refusal::Refusal;
    use model::SystemClock;

    use super::*;

    fn key(name: &str) -> Submitter {
        ("acme".parse().unwrap(), name.parse().ok())
    }

    /// The problems after the key `shop` has sent a message, and `submitter` was refused 10 times.
    fn found(submitter: Option<&Submitter>, fault: Fault) -> Vec<String> {
        let submissions = Submissions::new(Arc::new(SystemClock));
        submissions.accepted(key("shop"), &[]);
        (0..10).for_each(|_| submissions.refused(submitter.cloned(), fault, "no"));
        let problems = submissions.problems();
        assert_eq!(submissions.state.lock().problems(SystemClock.now() + REFUSAL_SHOWN), []);
        problems.iter().map(|it| format!("{} {}", it.severity, it.id())).collect()
    }

    #[test]
    fn an_error_keeps_its_examples_and_no_other_address() {
        assert_eq!(
            redact(r#"bo@example.com.au is wrong; write "Ann <ann@example.com>", not cy@b.test"#),
            r#"[address] is wrong; write "Ann <ann@example.com>", not [address]"#
        );
    }

    #[test]
    fn messages_whose_recipients_are_all_suppressed_count_as_refused() {
        let error = Some(Refusal::new(Reason::Suppressed, "suppressed: ann@b.test").into());
        let suppressed = SubmittedRecipient { error, ..SubmittedRecipient::default() };
        let summaries = |recipients: &[SubmittedRecipient], messages: usize| {
            let submissions = Submissions::new(Arc::new(SystemClock));
            (0..messages).for_each(|_| submissions.accepted(key("shop"), recipients));
            Vec::from_iter(submissions.problems().into_iter().map(|problem| problem.summary))
        };
        let recipients = [suppressed, SubmittedRecipient::default()];
        assert!(summaries(&recipients, 10).is_empty());
        assert!(summaries(&recipients[..1], 9).is_empty());
        let found = summaries(&recipients[..1], 10);
        assert!(
            found[0].ends_with("refused: the recipient is suppressed: [address]."),
            "{found:?}"
        );
    }

    #[test]
    fn only_the_key_that_used_to_work_raises_a_critical_problem() {
        assert_eq!(
            found(Some(&key("shop")), Fault::Key),
            ["critical submissions_refused/acme/shop"]
        );
        assert_eq!(
            found(Some(&key("shop")), Fault::Message),
            ["warning submissions_refused/acme/shop"]
        );
        assert_eq!(
            found(Some(&key("leaked")), Fault::Key),
            ["warning submissions_refused/acme/leaked"]
        );
        assert_eq!(found(None, Fault::Key), ["warning submissions_refused//unknown key"]);
    }
}

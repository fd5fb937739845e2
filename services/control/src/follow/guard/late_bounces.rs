//! Detects mail that a server accepts and then bounces, as a relay does if a provider rejects it (ADR 94). Has no I/O.
//!
//! A worker sees only the delivery, so it cannot detect this. The guard reads both events. It suspends nothing for it.
//!
//! A bounce counts towards the minute in which its message was delivered. Otherwise the bounces that arrive after the end
//! of a good campaign would be a majority.

use std::collections::{BTreeMap, HashMap};

use api::v1::{Event, EventKind};
use model::{Address, Problem, Timestamp, without_addresses};
use records::problems::kinds::MAIL_NOT_ACCEPTED;
use records::problems::memory::BLOCK_SHOWN;
use records::problems::words::sentence;
use routing::OWN_DOMAINS;

/// The subject of the problem for all recipient domains that are not in [`OWN_DOMAINS`].
const OTHER_DOMAINS: &str = "other domains";
/// How many of the latest minutes with deliveries are kept.
const MAX_MINUTES: usize = 10;
/// Fewer bounces are never a problem.
const MIN_BOUNCES: u64 = 5;

/// The recent results by tenant and recipient domain. Behind a relay, the provider is not known.
#[derive(Default)]
pub(super) struct LateBounces(HashMap<String, HashMap<&'static str, Results>>);

#[derive(Default)]
struct Results {
    /// By the minute of delivery, counted from the Unix epoch.
    minutes: BTreeMap<i64, Minute>,
    /// The reply in the latest bounce, without addresses.
    reply: String,
}

#[derive(Default)]
struct Minute {
    delivered: u64,
    bounced: u64,
}

impl LateBounces {
    /// Counts a delivery, or a bounce after a delivery. Dead addresses are left to the guard's thresholds.
    pub(super) fn count(&mut self, event: &Event) {
        let is_bounce = event.kind() == EventKind::Bounced && !event.is_dead_address;
        let delivered_at = match event.kind() {
            EventKind::Delivered => event.occurred_at.as_ref(),
            _ => event.delivered_at.as_ref().filter(|_| is_bounce),
        };
        let Some(minute) = delivered_at.and_then(api::timestamp_from_wire).map(minute_of) else {
            return;
        };
        let domain = event.recipient.rsplit('@').next().unwrap_or_default();
        let domain = OWN_DOMAINS.iter().copied().find(|own| *own == domain);
        let domains = self.0.entry(event.tenant.clone()).or_default();
        let results = domains.entry(domain.unwrap_or(OTHER_DOMAINS)).or_default();
        if !is_bounce {
            results.minutes.entry(minute).or_default().delivered += 1;
            if results.minutes.len() > MAX_MINUTES {
                results.minutes.pop_first();
            }
        } else if let Some(counts) = results.minutes.get_mut(&minute) {
            counts.bounced += 1;
            results.reply = reply(event);
        }
    }

    /// Drops old results, and returns a problem for each tenant and domain whose latest mail has mostly bounced.
    pub(super) fn problems(&mut self, now: Timestamp) -> Vec<Problem> {
        let oldest = minute_of(now - BLOCK_SHOWN);
        let mut problems = Vec::new();
        self.0.retain(|tenant, domains| {
            domains.retain(|domain, results| {
                results.minutes.retain(|minute, _| *minute > oldest);
                problems.extend(results.problem(tenant, domain));
                !results.minutes.is_empty()
            });
            !domains.is_empty()
        });
        problems
    }
}

impl Results {
    /// The problem for the shortest run of latest minutes in which most mail has bounced, if there is one.
    fn problem(&self, tenant: &str, domain: &str) -> Option<Problem> {
        let mut totals = self.minutes.values().rev().scan((0_u64, 0_u64), |total, minute| {
            *total = (total.0 + minute.bounced, total.1 + minute.delivered);
            Some(*total)
        });
        let (bounced, delivered) = totals
            .find(|&(bounced, delivered)| bounced >= MIN_BOUNCES && bounced * 2 > delivered)?;
        let summary = format!(
            "{bounced} of the latest {delivered} messages to {domain} bounced after a server had accepted them: {}",
            self.reply
        );
        let problem = MAIL_NOT_ACCEPTED.about(domain, sentence(&summary));
        Some(problem.effect("That mail has not arrived.").of(tenant.parse().ok()?))
    }
}

fn minute_of(time: Timestamp) -> i64 {
    time.as_second() / 60
}

/// The reply that the bounce quotes, or else its explanation.
fn reply(event: &Event) -> String {
    let reply = event.reply.as_ref().and_then(api::reply_from_wire);
    match (reply, event.recipient.parse::<Address>()) {
        (Some(reply), Ok(recipient)) => reply.without_recipient(&recipient).to_string(),
        _ => without_addresses(&event.detail),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::v1::Reply;

    use super::*;

    fn at(minute: u64) -> Timestamp {
        Timestamp::UNIX_EPOCH + Duration::from_secs(minute * 60)
    }

    /// Counts so many deliveries to `domain` in `minute`, and then the bounces of some.
    fn send(late: &mut LateBounces, domain: &str, minute: u64, delivered: u64, bounced: u64) {
        let delivery = Event {
            tenant: "acme".into(),
            recipient: format!("ann@{domain}"),
            kind: EventKind::Delivered.into(),
            occurred_at: Some(api::timestamp_to_wire(at(minute))),
            ..Event::default()
        };
        let reply = Reply { code: 550, enhanced_code: "5.7.26".into(), text: "blocked".into() };
        let bounce = Event {
            kind: EventKind::Bounced.into(),
            delivered_at: Some(api::timestamp_to_wire(at(minute))),
            reply: Some(reply),
            ..delivery.clone()
        };
        (0..delivered).for_each(|_| late.count(&delivery));
        (0..bounced).for_each(|_| late.count(&bounce));
    }

    #[test]
    fn mail_that_mostly_bounces_after_delivery_is_a_problem() {
        let mut late = LateBounces::default();
        send(&mut late, "gmail.com", 0, 1000, 0);
        send(&mut late, "gmail.com", 1, 6, 5);
        send(&mut late, "small.example", 1, 100, 0);
        let problems = late.problems(at(2));
        let [problem] = &problems[..] else { panic!("{problems:?}") };
        assert_eq!(problem.id(), "mail_not_accepted/acme/gmail.com");
        assert!(problem.summary.starts_with("5 of the latest 6 messages"), "{problem:?}");
        assert!(problem.summary.contains("blocked"), "{problem:?}");
        send(&mut late, "gmail.com", 2, 4, 0);
        assert!(late.problems(at(3)).is_empty());
    }

    #[test]
    fn a_few_bounces_or_old_ones_are_no_problem() {
        let mut late = LateBounces::default();
        send(&mut late, "gmail.com", 0, 1000, 20);
        send(&mut late, "yahoo.com", 0, 4, 4);
        assert!(late.problems(at(1)).is_empty());
        send(&mut late, "yahoo.com", 0, 1, 1);
        assert_eq!(late.problems(at(1)).len(), 1);
        assert!(late.problems(at(1) + BLOCK_SHOWN).is_empty());
    }
}

//! Block detection: distinguishes a provider's block from isolated rejections (ADR 92).
//!
//! A scope counts as blocked if the provider has rejected several attempts in a row and accepted
//! none. Anybody can provoke rejections for their own mailbox or domain, so the rejections must
//! also come from several independent parties, called *witnesses*.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::AddAssign;

use fair_queue::Flow;
use model::{Address, Class, Domain};
use serde::{Deserialize, Serialize};

/// A block needs this many refusals in a row, from this many witnesses.
pub(super) const MIN_REFUSALS: u32 = 10;
const MIN_WITNESSES: u32 = 3;
/// Once the provider has refused this many flows in a row, a pause holds all others, too. A tenant has up to four.
const MAX_REFUSED_FLOWS: usize = 20;

/// The party that could have caused a rejection. Rejections with the same witness are not
/// independent evidence.
#[derive(Debug, Clone, Copy)]
pub struct Witness(u64);

impl Witness {
    /// Only the provider itself could have caused it. This alone is enough witnesses.
    pub const PROVIDER: Self = Self(u64::MAX);

    /// The provider, or the owner of this mailbox.
    pub fn mailbox(address: &Address) -> Self {
        Self(bit(address))
    }

    /// The provider, or its customer with this registered domain, which used to accept our mail.
    pub fn customer(domain: &str) -> Self {
        Self(bit(&domain))
    }
}

/// The consecutive block replies since a message was last accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streak {
    pub(crate) refusals: u32,
    /// One bit for each witness.
    witnesses: u64,
    pub(crate) has_transactional: bool,
}

impl Streak {
    /// One refusal of mail of `class`.
    pub(crate) fn of(class: Class, Witness(witnesses): Witness) -> Self {
        Self { refusals: 1, witnesses, has_transactional: class == Class::Transactional }
    }

    pub(crate) fn is_block(self) -> bool {
        self.refusals >= MIN_REFUSALS && self.witnesses.count_ones() >= MIN_WITNESSES
    }
}

impl AddAssign for Streak {
    fn add_assign(&mut self, other: Self) {
        self.refusals = self.refusals.saturating_add(other.refusals);
        self.witnesses |= other.witnesses;
        self.has_transactional |= other.has_transactional;
    }
}

/// The recipient domains at which each flow's mail has failed in this worker, since the provider last accepted any.
///
/// A pause holds only the mail that this covers, because a tenant can provoke one with domains that it hosts at the
/// provider, and can have other tenants send to them. By flow, so that a campaign to dead hosts does not speak for its
/// tenant's password resets.
#[derive(Debug, Default)]
pub(crate) struct RefusedMail(BTreeMap<Flow, BTreeSet<Domain>>);

impl RefusedMail {
    pub(crate) fn record(&mut self, flow: &Flow, domain: &Domain) {
        if !self.covers(flow, domain) {
            self.0.entry(flow.clone()).or_default().insert(domain.clone());
        }
    }

    /// Whether mail of `flow` to `domain` can be expected to be refused.
    pub(crate) fn covers(&self, flow: &Flow, domain: &Domain) -> bool {
        self.0.len() >= MAX_REFUSED_FLOWS
            || self.0.get(flow).is_some_and(|domains| {
                domains.len() >= MIN_WITNESSES as usize || domains.contains(domain)
            })
    }
}

/// The bit that stands for `value` in a set of 64 bits.
pub(super) fn bit(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    1 << (hasher.finish() % u64::from(u64::BITS))
}

#[cfg(test)]
mod tests {
    use model::{Path, Provider, Rate, Reply, Tenant};

    use super::*;
    use crate::learning::tracker::{Answer, Attempt, Tracker};
    use crate::learning::{Seconds, timestamp};
    use crate::{Limits, Scope, Waiter};

    /// A worker that starts at 20 messages a second, and shares each answer at once.
    struct Sender {
        tracker: Tracker,
        tenant: Tenant,
        now: Seconds,
    }

    impl Sender {
        fn new() -> Self {
            let path = Path { provider: Provider::new("google"), source: "eu-1".parse().unwrap() };
            let mut limits = Limits::until_refused();
            limits.start.as_mut().unwrap().rate = Some(Rate::per_second(20));
            let tracker = Tracker::new(Scope::Path(path), limits);
            Self { tracker, tenant: "acme".parse().unwrap(), now: 1e9 }
        }

        fn record(&mut self, answer: Answer<'_>) {
            self.now += 1.0 / self.rate();
            self.tracker.record(answer, timestamp(self.now));
            self.tracker.observations.replies.waited = true;
            let change = self.tracker.take_change(None).unwrap();
            let proposal = self.tracker.propose(&change, 1, self.now);
            self.tracker.commit(proposal, self.now);
        }

        fn accept(&mut self) {
            self.record(Answer::Accepted(Attempt::First(&self.tenant.clone())));
        }

        fn reject(&mut self) {
            self.record(Answer::Unnamed(Attempt::First(&self.tenant.clone()), None));
        }

        fn block(&mut self, times: u32, class: Class, witness: Witness) {
            for _ in 0..times {
                self.record(Answer::Blocked(&Reply::new(550, None, "blocked"), class, witness));
            }
        }

        fn rate(&self) -> f64 {
            self.tracker.limits().rate().unwrap().per_second_f64()
        }

        /// How long mail of `class` must wait.
        fn pause(&self, class: Class) -> Seconds {
            let stop = self.tracker.stop(class, self.now);
            stop.map_or(0.0, |(_, wait)| wait.retry_after.as_secs_f64())
        }
    }

    #[test]
    fn a_block_is_probed_at_growing_intervals_and_ends_at_the_starting_rate() {
        let mut sender = Sender::new();
        (0..500).for_each(|_| sender.accept());
        assert!(sender.rate() > 60.0);
        sender.block(MIN_REFUSALS, Class::Bulk, Witness::PROVIDER);
        let probe = |_| {
            let pause = sender.pause(Class::Bulk);
            sender.now += pause;
            sender.reject();
            sender.block(1, Class::Bulk, Witness::PROVIDER);
            pause.round()
        };
        let pauses: Vec<_> = (0..20).map(probe).collect();
        assert!(pauses.is_sorted() && pauses[0] == 1.0 && pauses[19] == 600.0, "{pauses:?}");
        sender.accept();
        assert_eq!((sender.pause(Class::Bulk), sender.rate()), (0.0, 20.0));
    }

    #[test]
    fn probes_back_off_although_their_refusals_name_no_block() {
        let mut sender = Sender::new();
        sender.block(MIN_REFUSALS, Class::Bulk, Witness::PROVIDER);
        let end = sender.now + 3600.0;
        let mut probes = 0;
        while sender.now < end {
            sender.now += sender.pause(Class::Bulk);
            sender.reject();
            probes += 1;
        }
        assert!(probes < 250 && sender.tracker.is_blocked(), "{probes} probes in an hour");
    }

    #[test]
    fn greylisting_ends_a_block_only_if_no_probe_is_refused() {
        let mut sender = Sender::new();
        sender.block(MIN_REFUSALS, Class::Bulk, Witness::PROVIDER);
        for _ in 0..20 {
            sender.now += sender.pause(Class::Bulk);
            (0..3).for_each(|_| sender.record(Answer::Greylisted));
            sender.block(1, Class::Bulk, Witness::PROVIDER);
        }
        assert_eq!(sender.pause(Class::Bulk).round(), 600.0);
        (0..MIN_REFUSALS).for_each(|_| sender.record(Answer::Greylisted));
        assert_eq!((sender.pause(Class::Bulk), sender.rate()), (0.0, 20.0));
    }

    #[test]
    fn transactional_mail_is_paused_only_after_its_own_refusal() {
        let mut sender = Sender::new();
        sender.block(MIN_REFUSALS, Class::Bulk, Witness::PROVIDER);
        assert!(sender.pause(Class::Bulk) > 0.0 && sender.pause(Class::Transactional) == 0.0);
        sender.now -= 0.5;
        sender.block(1, Class::Transactional, Witness::PROVIDER);
        assert!(sender.pause(Class::Transactional) > 0.0);
    }

    impl Waiter for (Flow, Domain) {
        fn next_class(&self) -> Option<Class> {
            Some(Class::Bulk)
        }

        fn next_messages(&self) -> Vec<(Flow, Domain)> {
            vec![self.clone()]
        }
    }

    /// How many of these messages are tried during a pause, if all are refused.
    fn probes(messages: impl Iterator<Item = (Tenant, String)>) -> usize {
        let mut sender = Sender::new();
        sender.block(MIN_REFUSALS, Class::Bulk, Witness::PROVIDER);
        let mut probes = 0;
        for (tenant, domain) in messages {
            let flow = Flow { tenant: Some(tenant), ..Flow::of_class(Class::Bulk) };
            let message: (Flow, Domain) = (flow, domain.parse().unwrap());
            if sender.tracker.may_probe(&message) {
                sender.tracker.refused_mail.record(&message.0, &message.1);
                probes += 1;
            }
        }
        probes
    }

    #[test]
    fn the_first_tenants_get_a_probe_for_their_first_domains_and_notices_get_any() {
        let tenant = |number: u32| format!("tenant{number}").parse().unwrap();
        let domain = |number: u32| format!("d{number}.test");
        assert_eq!(probes((0..100).map(|_| (tenant(0), domain(0)))), 1);
        assert_eq!(probes((0..100).map(|number| (tenant(0), domain(number / 2)))), 3);
        assert_eq!(probes((0..100).map(|number| (tenant(number / 2), domain(0)))), 20);
        assert_eq!(probes((0..100).map(|_| (Tenant::operator(), domain(0)))), 100);
    }

    #[test]
    fn a_block_that_is_worded_as_throttling_ends_at_the_starting_rate_once() {
        let mut sender = Sender::new();
        let mut rate_after_a_pause = || {
            let end = sender.now + 120.0;
            while sender.now < end {
                sender.record(Answer::TooFast(&Reply::new(421, None, "unexpected volume")));
                sender.now += sender.pause(Class::Bulk);
            }
            sender.accept();
            sender.rate()
        };
        assert_eq!(rate_after_a_pause(), 20.0);
        assert!(rate_after_a_pause() < 15.0);
    }

    #[test]
    fn a_block_needs_several_witnesses_and_no_accepted_message() {
        let domains = ["a.test", "b.test", "c.test", "d.test"];
        let mut sender = Sender::new();
        sender.block(100, Class::Bulk, Witness::customer(domains[0]));
        for _ in 0..10 {
            assert!(!sender.tracker.is_blocked());
            sender.accept();
            sender.block(MIN_REFUSALS - 1, Class::Bulk, Witness::PROVIDER);
        }
        sender.accept();
        for domain in domains {
            sender.block(3, Class::Bulk, Witness::customer(domain));
        }
        assert!(sender.tracker.is_blocked());
    }

    #[test]
    fn a_rate_does_not_grow_while_most_attempts_are_refused() {
        let mut sender = Sender::new();
        for _ in 0..500 {
            sender.accept();
            (0..2).for_each(|_| sender.reject());
        }
        assert_eq!(sender.rate(), 20.0);
    }
}

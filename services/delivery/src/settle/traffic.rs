//! Recent results for operators: the numbers of the last minute, and the last attempt for each domain.

use std::sync::Arc;
use std::time::Duration;

use api::v1::Limit;
use model::{
    BounceClass, Domain, Event, EventKind, Provider, Tenant, Timestamp, is_connect_timeout,
    without_addresses,
};
use parking_lot::Mutex;
use routing::MxHost;
use tokio::time::Instant;

use crate::cache::{Cache, Expiry};

/// The last minute is a ring of buckets. A new bucket replaces the oldest.
const BUCKETS: usize = 12;
const BUCKET: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// How long the last attempt for a domain is remembered: longer than the pauses between attempts.
const RETENTION: Duration = Duration::from_secs(12 * 3600);
/// The capacity of each cache.
const MAX_ENTRIES: usize = 50_000;
/// How many of the MX hosts that have accepted a domain's mail are remembered.
const MAX_ACCEPTING_HOSTS: usize = 4;

/// A tenant, a domain, and the provider or relay that attempts went to, if they reached one.
pub(crate) type Key = (Tenant, Domain, Option<Provider>);

/// The recent results of a worker.
#[derive(Debug)]
pub(crate) struct Traffic {
    since: Instant,
    minutes: Cache<Key, Arc<Mutex<Minute>>>,
    attempts: Cache<Domain, Arc<Mutex<LastAttempts>>>,
}

impl Default for Traffic {
    fn default() -> Self {
        let minutes = Cache::new(MAX_ENTRIES, Expiry::TimeToIdle(MINUTE));
        let attempts = Cache::new(MAX_ENTRIES, Expiry::TimeToIdle(RETENTION));
        Self { since: Instant::now(), minutes, attempts }
    }
}

/// Numbers of attempts, by result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Mails that were delivered.
    pub(crate) sent: u64,
    /// Attempts that failed temporarily.
    pub(crate) deferred: u64,
    /// Messages that were refused permanently.
    pub(crate) bounced: u64,
}

/// How the last attempts for a domain ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastAttempts {
    pub(crate) delivered_at: Option<Timestamp>,
    /// The latest MX hosts that have accepted mail for the domain.
    pub(crate) accepting_hosts: Vec<String>,
    pub(crate) failure: Option<Failure>,
    /// The provider of a trusted MX host that could not be reached, unless a server has replied since.
    pub(crate) unreachable_provider: Option<Provider>,
}

/// An attempt that failed temporarily.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) at: Timestamp,
    /// The provider, if the attempt got as far as an MX host.
    pub(crate) provider: Option<Provider>,
    /// The reply, or what happened. It names no address, because every tenant with mail for the domain may see it.
    pub(crate) text: String,
    /// Whether no connection was made.
    pub(crate) is_unreachable: bool,
    /// The limit to report, if the server timed out.
    pub(crate) silence: Option<Limit>,
}

impl Traffic {
    /// Records a delivery, a deferral or a bounce. Ignores other events.
    pub(crate) fn record_attempt(&self, event: &Event) {
        let mut counts = Counts::default();
        match event.kind {
            EventKind::Delivered => counts.sent = 1,
            EventKind::Deferred => counts.deferred = 1,
            EventKind::Bounced => counts.bounced = 1,
            _ => return,
        }
        let domain = event.recipient.domain();
        let provider = event.hop.as_ref().map(|hop| hop.provider.clone());
        let key = (event.tenant.clone(), domain.clone(), provider);
        let minute = self.minutes.get_or_insert_with(key, Arc::default);
        minute.lock().add(self.bucket(), counts);
        let last = if event.kind == EventKind::Bounced {
            self.attempts.get(domain)
        } else {
            Some(self.attempts.get_or_insert_with(domain.clone(), Arc::default))
        };
        if let Some(last) = last {
            last.lock().record(event);
        }
    }

    /// The counts of the last minute.
    pub(crate) fn last_minute(&self) -> Vec<(Key, Counts)> {
        let bucket = self.bucket();
        let all = self.minutes.to_vec().into_iter();
        all.map(|(key, minute)| (key, minute.lock().sum(bucket))).collect()
    }

    /// How the last attempts for `domain` ended.
    pub(crate) fn last_attempts(&self, domain: &Domain) -> Option<LastAttempts> {
        let last = self.attempts.get(domain)?;
        Some(last.lock().clone())
    }

    /// The number of the current bucket, counted from the worker's start.
    fn bucket(&self) -> u64 {
        self.since.elapsed().as_secs() / BUCKET.as_secs()
    }
}

impl LastAttempts {
    /// Whether no outsider can have made `domain` unreachable: its provider runs the domain itself, or its most
    /// preferred MX hosts have accepted its mail. `mx_hosts` are sorted by preference.
    ///
    /// Backup hosts prove nothing. Pass the hosts that the mail waits for: the MX records may have changed since.
    pub(crate) fn is_established(&self, domain: &Domain, mx_hosts: &[MxHost]) -> bool {
        let preferred = mx_hosts.chunk_by(|a, b| a.preference == b.preference).next();
        preferred.is_some_and(|hosts| hosts.iter().all(|it| self.trusts(domain, &it.host)))
    }

    /// Whether the operator of `mx_host` runs `domain` itself, or the host has accepted mail for it.
    fn trusts(&self, domain: &Domain, mx_host: &str) -> bool {
        routing::is_own_domain(domain.as_str(), mx_host)
            || self.accepting_hosts.iter().any(|host| host == mx_host)
    }

    fn record(&mut self, event: &Event) {
        if event.reply.is_some() {
            self.unreachable_provider = None;
        }
        match event.kind {
            EventKind::Delivered => {
                self.delivered_at = Some(event.occurred_at);
                if let Some(hop) = &event.hop
                    && !self.accepting_hosts.contains(&hop.mx_host)
                {
                    self.accepting_hosts.truncate(MAX_ACCEPTING_HOSTS - 1);
                    self.accepting_hosts.insert(0, hop.mx_host.clone());
                }
            }
            EventKind::Deferred => {
                let failure = Failure::of(event);
                if let Some(hop) = &event.hop
                    && failure.is_unreachable
                    && self.trusts(event.recipient.domain(), &hop.mx_host)
                {
                    self.unreachable_provider = Some(hop.provider.clone());
                }
                self.failure = Some(failure);
            }
            _ => {}
        }
    }
}

impl Failure {
    fn of(event: &Event) -> Self {
        let reply = event.reply.as_ref();
        let reply = reply.map(|reply| reply.without_recipient(&event.recipient).to_string());
        let is_unreachable = event.reply.is_none()
            && matches!(
                event.bounce_class,
                Some(BounceClass::Connect | BounceClass::Dns | BounceClass::Timeout)
            );
        Self {
            at: event.occurred_at,
            provider: event.hop.as_ref().map(|hop| hop.provider.clone()),
            text: reply.unwrap_or_else(|| without_addresses(&event.detail)),
            is_unreachable,
            silence: match event.bounce_class.filter(|_| is_unreachable) {
                Some(class) if is_connect_timeout(class, &event.detail) => {
                    Some(Limit::NoConnection)
                }
                Some(BounceClass::Timeout) => Some(Limit::SilentServer),
                _ => None,
            },
        }
    }
}

/// Counts of the last minute.
#[derive(Debug, Default)]
struct Minute {
    buckets: [Counts; BUCKETS],
    /// The number of the newest bucket.
    newest: u64,
}

impl Minute {
    fn add(&mut self, bucket: u64, counts: Counts) {
        self.advance_to(bucket);
        let now = &mut self.buckets[bucket as usize % BUCKETS];
        now.sent += counts.sent;
        now.deferred += counts.deferred;
        now.bounced += counts.bounced;
    }

    fn sum(&mut self, bucket: u64) -> Counts {
        self.advance_to(bucket);
        let sum = |count: fn(&Counts) -> u64| self.buckets.iter().map(count).sum();
        Counts {
            sent: sum(|bucket| bucket.sent),
            deferred: sum(|bucket| bucket.deferred),
            bounced: sum(|bucket| bucket.bounced),
        }
    }

    /// Clears the buckets that are over a minute old.
    fn advance_to(&mut self, bucket: u64) {
        let begun = bucket.saturating_sub(self.newest).min(BUCKETS as u64);
        for new in 0..begun {
            self.buckets[(bucket - new) as usize % BUCKETS] = Counts::default();
        }
        self.newest = self.newest.max(bucket);
    }
}

#[cfg(test)]
mod tests {
    use model::{Hop, Reply};

    use super::*;
    use crate::judge::tests::job;

    /// An attempt for `domain` at a host of Google. Without a `reply`, no connection was made.
    fn attempt(domain: &str, mx_host: &str, kind: EventKind, reply: Option<u16>) -> Event {
        let hop = Hop {
            provider: Provider::new("google"),
            mx_host: mx_host.to_owned(),
            address: String::new(),
            source: "eu-1".parse().unwrap(),
            tls: String::new(),
            tls_verification: String::new(),
            tls_policy: String::new(),
            tls_policy_failure: String::new(),
        };
        Event {
            recipient: format!("ann@{domain}").parse().unwrap(),
            bounce_class: reply.is_none().then_some(BounceClass::Connect),
            reply: reply.map(|code| Reply::new(code, None, "text")),
            hop: Some(hop),
            ..Event::of(&job(), kind, 1, Timestamp::UNIX_EPOCH)
        }
    }

    #[test]
    fn a_provider_is_unreachable_only_if_a_trusted_host_has_failed() {
        let hosted = |mx_host, kind, reply| attempt("shop.example", mx_host, kind, reply);
        let delivered = hosted("live.google.com", EventKind::Delivered, Some(250));
        let bounced = hosted("live.google.com", EventKind::Bounced, Some(550));
        let down = hosted("live.google.com", EventKind::Deferred, None);
        let switched = hosted("dead.google.com", EventKind::Deferred, None);
        let own = attempt("gmail.com", "a.google.com", EventKind::Deferred, None);
        for (name, events, expected) in [
            ("own domain", vec![&own], true),
            ("has accepted", vec![&delivered, &down], true),
            ("has never accepted", vec![&down], false),
            ("has replied since", vec![&delivered, &down, &bounced], false),
            ("MX switched", vec![&delivered, &switched], false),
            ("MX switched back", vec![&delivered, &switched, &bounced, &switched], false),
        ] {
            let mut last = LastAttempts::default();
            for event in events {
                last.record(event);
            }
            assert_eq!(last.unreachable_provider.is_some(), expected, "{name}");
        }
    }

    #[test]
    fn a_stranger_cannot_establish_a_domain_with_a_dead_host() {
        let accepting_hosts = vec!["live.google.com".to_owned()];
        let last = LastAttempts { accepting_hosts, ..LastAttempts::default() };
        for (domain, hosts, expected) in [
            ("gmail.com", [(1, "a.google.com"), (2, "b.google.com")], true),
            ("gmx.net", [(1, "a.gmx.net"), (1, "b.gmx.net")], true),
            ("shop.example", [(1, "live.google.com"), (2, "b.google.com")], true),
            ("evil.example", [(1, "dead.google.com"), (2, "live.google.com")], false),
            ("evil.example", [(1, "dead.google.com"), (1, "live.google.com")], false),
            ("evil.example", [(1, "dead.google.com"), (2, "mx.evil.example")], false),
        ] {
            let hosts = hosts.map(|(preference, host)| MxHost { preference, host: host.into() });
            let domain: Domain = domain.parse().unwrap();
            assert_eq!(last.is_established(&domain, &hosts), expected, "{hosts:?}");
        }
    }

    #[test]
    fn traffic_counts_the_last_minute() {
        let sent = |sent| Counts { sent, ..Counts::default() };
        let mut minute = Minute::default();
        minute.add(3, sent(5));
        minute.add(3, sent(1));
        minute.add(14, sent(10));
        assert_eq!(minute.sum(14), sent(16));
        assert_eq!(minute.sum(15), sent(10));
        assert_eq!(minute.sum(26), sent(0));
        minute.add(1000, sent(2));
        assert_eq!(minute.sum(1000), sent(2));
    }
}

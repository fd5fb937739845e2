//! The metrics of a worker. docs/reference/metrics.md, the dashboards and the alerts are generated from this list.

pub mod limits;
pub mod tls;

use std::sync::Arc;

use model::{BounceClass, Class, Event, EventKind, Path, Provider};
use routing::Providers;
use telemetry::{Counter, Histogram, Kind, Metric, Metrics, Names, OTHER, Unit};
use throttle::{Mode, Throttle};

use crate::job::ActiveJob;
use crate::job::duplicates::Duplicates;
use crate::sources::Sources;

/// Every metric of a worker.
pub const METRICS: &[&Metric] = &[
    &OUTCOMES,
    &REFUSALS,
    &SOURCE_OUTCOMES,
    &SOURCE_UP,
    &SOURCE_CONNECTIONS,
    &TENANT_OUTCOMES,
    &LATENCY,
    &ATTEMPT_DURATION,
    &RUNNABLE,
    &CONNECTIONS,
    &ACTIVE_JOBS,
    &LOCAL_LIMITS,
    &limits::LEARNED_RATE,
    &limits::LEARNED_CONNECTIONS,
    &limits::CUT_TIME,
    &limits::BLOCKED,
    &limits::TENANT_BLOCKS,
    &limits::CAP_USE,
    &tls::POLICY_RESULTS,
    &tls::STS_FETCHES,
    &tls::DANE_ON,
    &tls::DNSSEC_MISSING,
];

/// Outcomes by provider and class.
pub const OUTCOMES: Metric = Metric {
    name: "postrider.delivery.outcomes",
    kind: Kind::Counter,
    unit: Unit::Things("job"),
    labels: &["provider", "class", "outcome"],
    about: "Deferred attempts and ended jobs, by outcome.",
    question: "Is mail going out, and does each provider accept it?",
};
/// Refusals by reason.
pub const REFUSALS: Metric = Metric {
    name: "postrider.delivery.refusals",
    kind: Kind::Counter,
    unit: Unit::Things("job"),
    labels: &["provider", "reason"],
    about: "Refused attempts, temporary and permanent, by reason.",
    question: "Why does a provider refuse mail?",
};
/// Outcomes by source.
pub const SOURCE_OUTCOMES: Metric = Metric {
    name: "postrider.delivery.source.outcomes",
    kind: Kind::Counter,
    unit: Unit::Things("job"),
    labels: &["source", "provider", "outcome"],
    about: "Attempts by source. \"blocked\" means: refused because of the reputation of the source or of the sender's \
         domain.",
    question: "Which source address has a problem, and at which provider?",
};
/// Whether each source works.
pub const SOURCE_UP: Metric = Metric {
    name: "postrider.delivery.source.up",
    kind: Kind::Gauge,
    unit: Unit::Things("source"),
    labels: &["source"],
    about: "0 while the worker skips the source, because its address is missing, its proxy or relay is down, or its \
         login is refused. Otherwise 1.",
    question: "Does every source and relay work?",
};
/// Connections by source.
pub const SOURCE_CONNECTIONS: Metric = Metric {
    name: "postrider.delivery.source.connections",
    kind: Kind::Gauge,
    unit: Unit::Things("connection"),
    labels: &["source"],
    about: "Open connections by source.",
    question: "Which sources are in use?",
};
/// Outcomes by tenant.
pub const TENANT_OUTCOMES: Metric = Metric {
    name: "postrider.delivery.tenant.outcomes",
    kind: Kind::Counter,
    unit: Unit::Things("job"),
    labels: &["tenant", "outcome"],
    about: "Deferred attempts and ended jobs, by tenant. The first 200 tenants of a process have a label, others are \
         \"other\".",
    question: "Whose mail bounces?",
};
/// Delivery latency.
pub const LATENCY: Metric = Metric {
    name: "postrider.delivery.latency",
    kind: Kind::Histogram(&[
        0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0, 90.0, 120.0, 150.0,
        210.0, 300.0, 420.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0, 7200.0, 14400.0,
        28800.0, 86400.0,
    ]),
    unit: Unit::Seconds,
    labels: &["class"],
    about: "Time from acceptance, or from `send_at`, to delivery.",
    question: "How long does mail take?",
};
/// The duration of delivery attempts.
pub const ATTEMPT_DURATION: Metric = Metric {
    name: "postrider.delivery.attempt.duration",
    kind: Kind::Histogram(&[
        0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 600.0,
    ]),
    unit: Unit::Seconds,
    labels: &["provider"],
    about: "Duration of one SMTP transaction, from MAIL to the last reply.",
    question: "Is a provider slow to answer?",
};
/// Jobs that wait for a worker.
pub const RUNNABLE: Metric = Metric {
    name: "postrider.delivery.runnable",
    kind: Kind::Gauge,
    unit: Unit::Things("job"),
    labels: &[],
    about: "The worker's even share of the ready jobs that no worker has pulled, as ingest last counted them. They wait \
         for a worker, not for a provider's limit.",
    question: "Would more workers help?",
};
/// Open connections.
pub const CONNECTIONS: Metric = Metric {
    name: "postrider.delivery.connections",
    kind: Kind::Gauge,
    unit: Unit::Things("connection"),
    labels: &["provider"],
    about: "Open connections to MX hosts.",
    question: "Are all connections that a provider allows in use?",
};
/// Jobs in progress.
pub const ACTIVE_JOBS: Metric = Metric {
    name: "postrider.delivery.jobs.in_hand",
    kind: Kind::Gauge,
    unit: Unit::Things("job"),
    labels: &[],
    about: "Jobs that the worker has pulled and not yet settled. `delivery.window` limits them.",
    question: "Has the worker reached its limit?",
};
/// Whether the worker uses local limits instead of shared ones.
pub const LOCAL_LIMITS: Metric = Metric {
    name: "postrider.throttle.local",
    kind: Kind::Gauge,
    unit: Unit::Things("worker"),
    labels: &[],
    about: "1 while Redis does not respond and the worker uses its own share of the limits, otherwise 0.",
    question: "Do limits hold for all workers together?",
};

/// How many tenants get their own label.
const TENANTS: usize = 200;
/// The provider label of an event that names no MX host.
const UNKNOWN: &str = "unknown";
/// How jobs and attempts end.
const KINDS: [EventKind; 7] = [
    EventKind::Delivered,
    EventKind::Deferred,
    EventKind::Bounced,
    EventKind::Expired,
    EventKind::Cancelled,
    EventKind::Suppressed,
    EventKind::Quarantined,
];
/// The outcome of an attempt that was refused for the reputation of the source.
const BLOCKED: &str = "blocked";

/// Registers the gauges of the worker's current state.
pub(crate) fn observe(metrics: &Metrics, throttle: &Throttle, duplicates: &Duplicates) {
    let mode = throttle.watch_mode();
    metrics.observe(&LOCAL_LIMITS, move |local| {
        let is_local = *mode.borrow() == Mode::Local;
        local.set(f64::from(u8::from(is_local)), &[]);
    });
    let active = duplicates.clone();
    metrics.observe(&ACTIVE_JOBS, move |jobs| jobs.set(active.count() as f64, &[]));
}

/// Registers the gauge of the sources' state.
pub(crate) fn observe_sources(metrics: &Metrics, sources: &Arc<Sources>) {
    let sources = Arc::downgrade(sources);
    metrics.observe(&SOURCE_UP, move |up| {
        let pools = sources.upgrade().map(|sources| sources.pools());
        for active_source in pools.iter().flat_map(|pools| pools.active_sources()) {
            up.set(f64::from(u8::from(active_source.works())), &[active_source.name().as_str()]);
        }
    });
}

/// Records the metrics of settled jobs.
#[derive(Debug)]
pub(crate) struct DeliveryMetrics {
    outcomes: Counter,
    refusals: Counter,
    source_outcomes: Counter,
    tenant_outcomes: Counter,
    tls_policy_results: Counter,
    latency: Histogram,
    attempt_duration: Histogram,
    providers: Names,
    tenants: Names,
}

impl DeliveryMetrics {
    /// Built-in and `configured` providers get their own label. All others share one: they are
    /// named after hosts, so their number is unbounded.
    pub(crate) fn new(metrics: &Metrics, configured: impl IntoIterator<Item = Provider>) -> Self {
        let built_in = Providers::with(Vec::new());
        let built_in: Vec<String> =
            built_in.iter().flat_map(Providers::names).map(String::from).collect();
        let configured = configured.into_iter().map(|provider| provider.to_string());
        let named: Vec<String> = built_in.into_iter().chain(configured).collect();
        let this = Self {
            outcomes: metrics.counter(&OUTCOMES),
            refusals: metrics.counter(&REFUSALS),
            source_outcomes: metrics.counter(&SOURCE_OUTCOMES),
            tenant_outcomes: metrics.counter(&TENANT_OUTCOMES),
            tls_policy_results: metrics.counter(&tls::POLICY_RESULTS),
            latency: metrics.histogram(&LATENCY),
            attempt_duration: metrics.histogram(&ATTEMPT_DURATION),
            providers: Names::closed(named.clone()),
            tenants: Names::first(TENANTS),
        };
        this.expect(OTHER);
        this.expect(UNKNOWN);
        // Start the series at zero: Prometheus ignores increments before the first sample, and a
        // campaign can end within one export interval.
        for (provider, class) in named.iter().flat_map(|name| Class::ALL.map(|class| (name, class)))
        {
            for outcome in ["delivered", "deferred", "bounced"] {
                this.outcomes.add(0, &[provider, class.as_str(), outcome]);
            }
        }
        this
    }

    /// How `provider` is labelled.
    pub(crate) fn label<'a>(&self, provider: &'a Provider) -> &'a str {
        self.providers.label(provider.as_str())
    }

    /// Starts the series of `provider` at zero, before its first outcome.
    pub(crate) fn expect_mail_for(&self, provider: &Provider) {
        self.expect(self.label(provider));
    }

    /// Starts the series of a source and a provider at zero.
    pub(crate) fn expect_mail_on(&self, path: &Path) {
        let source = path.source.as_str();
        let provider = self.label(&path.provider);
        for outcome in ["delivered", "deferred", "bounced", BLOCKED] {
            self.source_outcomes.add(0, &[source, provider, outcome]);
        }
    }

    fn expect(&self, provider: &str) {
        for kind in KINDS {
            for class in Class::ALL {
                let labels = [provider, class.as_str(), kind.as_str()];
                self.outcomes.add(0, &labels);
            }
        }
        for reason in REASONS {
            self.refusals.add(0, &[provider, reason_name(reason)]);
        }
    }

    /// Counts `event`, which settles the job.
    pub(crate) fn settled(&self, active: &ActiveJob, event: &Event) {
        let job = &active.job;
        let hop = event.hop.as_ref();
        let provider = hop.map(|hop| self.label(&hop.provider));
        let class = job.class.as_str();
        let outcome = event.kind.as_str();
        let provider_label = provider.unwrap_or(UNKNOWN);
        self.outcomes.add(1, &[provider_label, class, outcome]);
        let tenant = self.tenants.label(job.tenant.as_str());
        self.tenant_outcomes.add(1, &[tenant, outcome]);
        if let Some(reason) = event.bounce_class {
            self.refusals.add(1, &[provider_label, reason_name(reason)]);
        }
        if let Some(hop) = hop.filter(|hop| !hop.tls_policy.is_empty()) {
            if !hop.tls_policy_failure.is_empty() {
                self.tls_policy_results.add(1, &[&hop.tls_policy, "failed"]);
            } else if active.times.sending.is_some() {
                self.tls_policy_results.add(1, &[&hop.tls_policy, "met"]);
            }
        }
        if let (Some(hop), Some(provider)) = (hop, provider) {
            let outcome = match event.bounce_class {
                Some(BounceClass::Reputation) => BLOCKED,
                Some(_) | None => outcome,
            };
            let labels = [hop.source.as_str(), provider, outcome];
            self.source_outcomes.add(1, &labels);
            if let Some(begun) = active.times.sending {
                let took = event.occurred_at.duration_since(begun);
                self.attempt_duration.record(took.as_secs_f64(), &[provider]);
            }
        }
        if event.kind == EventKind::Delivered {
            let begun = job.send_at.unwrap_or(job.accepted_at).max(job.accepted_at);
            let took = event.occurred_at.duration_since(begun);
            self.latency.record(took.as_secs_f64().max(0.0), &[class]);
        }
    }
}

const REASONS: [BounceClass; 18] = [
    BounceClass::InvalidRecipient,
    BounceClass::InactiveMailbox,
    BounceClass::BadDomain,
    BounceClass::MailboxFull,
    BounceClass::AuthFailure,
    BounceClass::Reputation,
    BounceClass::RateLimited,
    BounceClass::Greylisted,
    BounceClass::Content,
    BounceClass::MessageTooLarge,
    BounceClass::Policy,
    BounceClass::Dns,
    BounceClass::Connect,
    BounceClass::Tls,
    BounceClass::Protocol,
    BounceClass::Timeout,
    BounceClass::RemoteSystem,
    BounceClass::Undetermined,
];

/// The name of `reason`, as in events.
pub(crate) fn reason_name(reason: BounceClass) -> &'static str {
    match reason {
        BounceClass::InvalidRecipient => "invalid_recipient",
        BounceClass::InactiveMailbox => "inactive_mailbox",
        BounceClass::BadDomain => "bad_domain",
        BounceClass::MailboxFull => "mailbox_full",
        BounceClass::AuthFailure => "auth_failure",
        BounceClass::Reputation => "reputation",
        BounceClass::RateLimited => "rate_limited",
        BounceClass::Greylisted => "greylisted",
        BounceClass::Content => "content",
        BounceClass::MessageTooLarge => "message_too_large",
        BounceClass::Policy => "policy",
        BounceClass::Dns => "dns",
        BounceClass::Connect => "connect",
        BounceClass::Tls => "tls",
        BounceClass::Protocol => "protocol",
        BounceClass::Timeout => "timeout",
        BounceClass::RemoteSystem => "remote_system",
        BounceClass::Undetermined => "undetermined",
    }
}

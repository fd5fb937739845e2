//! The metrics of the events service. docs/reference/metrics.md, the dashboards and the alerts are generated from this list.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::StoredWebhook;
use api::v1::WebhookState;
use message_log::Size;
use model::{Clock, Tenant, Timestamp};
use parking_lot::Mutex;
use telemetry::{Counter, Histogram, Kind, Metric, Metrics, Names, Unit};

/// Every metric of the events service.
pub const METRICS: &[&Metric] = &[
    &REQUESTS,
    &DELAY,
    &DROPPED,
    &WAITING,
    &ENDPOINTS,
    &LOG_LAG,
    &LOG_WRITTEN,
    &LOG_GAPS,
    &LOG_SIZE,
    &LOG_LIMIT,
    &LOG_REMOVED,
    &CONTENT_REFUSED,
];

/// HTTP requests, by result.
pub const REQUESTS: Metric = Metric {
    name: "postrider.webhooks.requests",
    kind: Kind::Counter,
    unit: Unit::Things("request"),
    labels: &["outcome"],
    about: "HTTP requests to webhook endpoints, by result: succeeded or failed. Each attempt counts.",
    question: "Do endpoints accept their webhooks?",
};
/// The time from an event to its webhook.
pub const DELAY: Metric = Metric {
    name: "postrider.webhooks.delay",
    kind: Kind::Histogram(&[0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 600.0, 3600.0, 86_400.0]),
    unit: Unit::Seconds,
    labels: &[],
    about: "The time from the first event of a request until its endpoint has accepted it. Includes retries and replays.",
    question: "How soon do applications learn of an event?",
};
/// Events that a webhook has missed.
pub const DROPPED: Metric = Metric {
    name: "postrider.webhooks.dropped",
    kind: Kind::Counter,
    unit: Unit::Things("event"),
    labels: &["reason"],
    about: "Events that a webhook has missed: its backlog was full, their requests expired, or they left the event stream \
         unread. The last two are estimates: an expired batch counts as one, and so does a run of unread events.",
    question: "Does an application miss events?",
};
/// Waiting requests, by tenant.
pub const WAITING: Metric = Metric {
    name: "postrider.webhooks.waiting",
    kind: Kind::Gauge,
    unit: Unit::Things("request"),
    labels: &["tenant"],
    about: "Requests that wait to be sent or repeated, by tenant. Each process reports its own webhooks, so add them up. \
         The first 200 tenants of a process have a label, others are \"other\".",
    question: "Whose endpoints do not keep up?",
};
/// Webhooks, by state.
pub const ENDPOINTS: Metric = Metric {
    name: "postrider.webhooks.endpoints",
    kind: Kind::Gauge,
    unit: Unit::Things("endpoint"),
    labels: &["state"],
    about: "Webhooks by state: active, failing or disabled. Each process reports its own webhooks, so add them up.",
    question: "Are endpoints failing?",
};
/// How far the message log is behind.
pub const LOG_LAG: Metric = Metric {
    name: "postrider.log.lag",
    kind: Kind::Gauge,
    unit: Unit::Seconds,
    labels: &[],
    about: "The time since the last moment whose events the message log has. A few seconds are normal. It grows while the \
         database cannot be reached. Each process of the events service reports it, so take the lowest.",
    question: "Are search and statistics up to date?",
};
/// Events that the writer has taken.
pub const LOG_WRITTEN: Metric = Metric {
    name: "postrider.log.written",
    kind: Kind::Counter,
    unit: Unit::Things("event"),
    labels: &[],
    about: "Events that were written to the message log, including repeated ones.",
    question: "How fast is the message log written?",
};
/// Gaps in the message log.
pub const LOG_GAPS: Metric = Metric {
    name: "postrider.log.gaps",
    kind: Kind::Counter,
    unit: Unit::Things("gap"),
    labels: &[],
    about: "How often events had expired before they were written to the message log, or its database refused one.",
    question: "Does the message log miss events?",
};
/// The size of the message log.
pub const LOG_SIZE: Metric = Metric {
    name: "postrider.log.size",
    kind: Kind::Gauge,
    unit: Unit::Bytes,
    labels: &[],
    about: "The disk space of the message log's tables and indexes. The process that writes the log reports it.",
    question: "How large is the message log?",
};
/// The limit of its size.
pub const LOG_LIMIT: Metric = Metric {
    name: "postrider.log.limit",
    kind: Kind::Gauge,
    unit: Unit::Bytes,
    labels: &[],
    about: "The setting `message_log.max_bytes` of the process that writes the log.",
    question: "How large may the message log become?",
};
/// Data that was deleted early because of the size limit.
pub const LOG_REMOVED: Metric = Metric {
    name: "postrider.log.removed",
    kind: Kind::Counter,
    unit: Unit::Bytes,
    labels: &["store"],
    about: "Data that was removed before its retention ended, to stay within `message_log.max_bytes`: content, details, \
         counts or audit.",
    question: "Is the message log large enough for its retention?",
};
/// Content that the database refuses.
pub const CONTENT_REFUSED: Metric = Metric {
    name: "postrider.log.refused_content",
    kind: Kind::Counter,
    unit: Unit::Things("message"),
    labels: &[],
    about: "Messages whose content was not kept, because the database refused it.",
    question: "Is kept content missing?",
};

/// The maximum number of tenants with their own label.
const MAX_TENANT_LABELS: usize = 200;
const STATES: [(WebhookState, &str); 3] = [
    (WebhookState::Active, "active"),
    (WebhookState::Failing, "failing"),
    (WebhookState::Disabled, "disabled"),
];

/// Why a webhook has missed events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LossReason {
    /// Its outbox, or its tenant's inbox, had no room.
    Full,
    /// They left WEBHOOKS before they were sent.
    Expired,
    /// They left EVENTS before they were queued.
    Unread,
}

impl LossReason {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Expired => "expired",
            Self::Unread => "unread",
        }
    }
}

/// The tenant, the state and the number of waiting requests of each webhook of this process.
type Owned = Vec<(Tenant, WebhookState, u64)>;

/// Counts requests and events.
pub(crate) struct WebhookMetrics {
    requests: Counter,
    delay: Histogram,
    dropped: Counter,
    owned: Arc<Mutex<Owned>>,
}

impl WebhookMetrics {
    /// Creates the metrics, with every counter at zero.
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let this = Self {
            requests: metrics.counter(&REQUESTS),
            delay: metrics.histogram(&DELAY),
            dropped: metrics.counter(&DROPPED),
            owned: Arc::default(),
        };
        this.requests.add(0, &["succeeded"]);
        this.requests.add(0, &["failed"]);
        for loss in [LossReason::Full, LossReason::Expired, LossReason::Unread] {
            this.dropped(loss, 0);
        }
        let owned = Arc::clone(&this.owned);
        metrics.observe(&ENDPOINTS, move |readings| {
            for (state, label) in STATES {
                let count = owned.lock().iter().filter(|one| one.1 == state).count();
                readings.set(count as f64, &[label]);
            }
        });
        let owned = Arc::clone(&this.owned);
        let tenants = Names::first(MAX_TENANT_LABELS);
        metrics.observe(&WAITING, move |readings| {
            let owned = owned.lock();
            let mut waiting = BTreeMap::<&str, u64>::new();
            for (tenant, _, requests) in owned.iter() {
                *waiting.entry(tenants.label(tenant.as_str())).or_default() += requests;
            }
            for (tenant, requests) in waiting {
                readings.set(requests as f64, &[tenant]);
            }
        });
        this
    }

    /// Counts a request that was accepted `delay` after its first event.
    pub(crate) fn succeeded(&self, delay: Duration) {
        self.requests.add(1, &["succeeded"]);
        self.delay.record(delay.as_secs_f64(), &[]);
    }

    pub(crate) fn failed(&self) {
        self.requests.add(1, &["failed"]);
    }

    pub(crate) fn dropped(&self, loss: LossReason, events: u64) {
        self.dropped.add(events, &[loss.label()]);
    }

    /// Sets the gauges from the webhooks of this process, each with its number of waiting requests.
    pub(crate) fn set_owned<'a>(&self, owned: impl Iterator<Item = (&'a StoredWebhook, u64)>) {
        let owned = owned
            .map(|(webhook, waiting)| (webhook.tenant.clone(), webhook.shown.state(), waiting));
        *self.owned.lock() = owned.collect();
    }
}

/// Measures the message log.
pub(crate) struct LogMetrics {
    written: Counter,
    gaps: Counter,
    removed: Counter,
    content_refused: Counter,
    /// The size and its limit, while this process is the writer.
    size: Arc<Mutex<Option<[u64; 2]>>>,
    written_until: Arc<Mutex<Option<Timestamp>>>,
}

impl LogMetrics {
    /// Creates the metrics. Until the database reports its position, the lag counts from now.
    pub(crate) fn new(metrics: &Metrics, clock: Arc<dyn Clock>) -> Self {
        let this = Self {
            written: metrics.counter(&LOG_WRITTEN),
            gaps: metrics.counter(&LOG_GAPS),
            removed: metrics.counter(&LOG_REMOVED),
            content_refused: metrics.counter(&CONTENT_REFUSED),
            size: Arc::default(),
            written_until: Arc::default(),
        };
        this.written(0);
        this.gaps.add(0, &[]);
        this.content_refused.add(0, &[]);
        for store in ["content", "details", "counts", "audit"] {
            this.removed.add(0, &[store]);
        }
        for (index, metric) in [&LOG_SIZE, &LOG_LIMIT].into_iter().enumerate() {
            let size = Arc::clone(&this.size);
            metrics.observe(metric, move |readings| {
                if let Some(size) = *size.lock() {
                    readings.set(size[index] as f64, &[]);
                }
            });
        }
        let written_until = Arc::clone(&this.written_until);
        let started = clock.now();
        metrics.observe(&LOG_LAG, move |readings| {
            let written_until = written_until.lock().unwrap_or(started);
            let lag = clock.now().duration_since(written_until);
            readings.set(lag.as_secs_f64().max(0.0), &[]);
        });
        this
    }

    pub(crate) fn written(&self, events: usize) {
        self.written.add(events as u64, &[]);
    }

    pub(crate) fn gap(&self) {
        self.gaps.add(1, &[]);
    }

    pub(crate) fn content_refused(&self) {
        self.content_refused.add(1, &[]);
    }

    pub(crate) fn checked(&self, size: &Size) {
        *self.size.lock() = Some([size.bytes, size.limit]);
        for removed in &size.removed {
            self.removed.add(removed.bytes, &[removed.store]);
        }
    }

    /// Stops reporting the size.
    pub(crate) fn stop_reporting(&self) {
        *self.size.lock() = None;
    }

    pub(crate) fn written_until(&self) -> Option<Timestamp> {
        *self.written_until.lock()
    }

    /// Notes that the log has all events before `time`.
    pub(crate) fn advance(&self, time: Timestamp) {
        let mut written_until = self.written_until.lock();
        *written_until = written_until.max(Some(time));
    }
}

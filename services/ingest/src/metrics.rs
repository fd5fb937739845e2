//! The metrics of ingest. docs/reference/metrics.md, the dashboards and the alerts are generated from this list.

pub(crate) mod calls;
mod capacity;

use access::refusal::{Reason, Refusal};
use api::v1::{SubmitError, SubmitRequest, SubmitResponse};
use model::{Class, Tenant};
use telemetry::{Counter, Histogram, Kind, Metric, Metrics, Names, Unit};
use tokio::time::Instant;

pub use self::calls::{HTTP_DURATION, RPC_DURATION};
pub(crate) use self::capacity::measure_capacity;
pub use self::capacity::{
    CERTIFICATE_VALIDITY, DEGRADED_DOMAINS, EVENT_RETENTION, MISSING_COPIES, QUEUE_USAGE,
    READER_LAG, READER_LOSING, REDIS_MEMORY, REDIS_USAGE, STREAM_SIZE, STREAM_USAGE,
};

/// Every metric of ingest.
pub const METRICS: &[&Metric] = &[
    &RPC_DURATION,
    &HTTP_DURATION,
    &RECIPIENTS,
    &REFUSALS,
    &TENANT_RECIPIENTS,
    &ACCEPT_DURATION,
    &KEPT_CONTENT,
    &TRACKED_MESSAGES,
    &QUEUE_USAGE,
    &STREAM_SIZE,
    &STREAM_USAGE,
    &MISSING_COPIES,
    &EVENT_RETENTION,
    &READER_LAG,
    &READER_LOSING,
    &REDIS_MEMORY,
    &REDIS_USAGE,
    &CERTIFICATE_VALIDITY,
    &DEGRADED_DOMAINS,
];

/// Messages for which tracking was on.
pub const TRACKED_MESSAGES: Metric = Metric {
    name: "postrider.tracking.messages",
    kind: Kind::Counter,
    unit: Unit::Things("message"),
    labels: &["outcome"],
    about: "Messages for which open or click tracking was on: rewritten, or unchanged (no HTML, no link, signed, not safe to rewrite, or from an unverified domain).",
    question: "How much mail is tracked?",
};
/// The outcomes of submissions.
pub const RECIPIENTS: Metric = Metric {
    name: "postrider.ingest.recipients",
    kind: Kind::Counter,
    unit: Unit::Things("recipient"),
    labels: &["class", "outcome"],
    about: "Recipients of submitted messages: accepted, repeated (the same call came before), suppressed or refused.",
    question: "Does mail come in, and is it accepted?",
};
/// The reasons for refusals.
pub const REFUSALS: Metric = Metric {
    name: "postrider.ingest.refusals",
    kind: Kind::Counter,
    unit: Unit::Things("message"),
    labels: &["reason"],
    about: "Refused messages, by the reason in the API's response.",
    question: "Why are messages refused?",
};
/// The outcomes of submissions, by tenant.
pub const TENANT_RECIPIENTS: Metric = Metric {
    name: "postrider.ingest.tenant.recipients",
    kind: Kind::Counter,
    unit: Unit::Things("recipient"),
    labels: &["tenant", "outcome"],
    about: "Recipients of submitted messages, by tenant. The first 200 tenants of a process have a label, others are \"other\".",
    question: "Who sends how much?",
};
/// The copies of messages for the message log.
pub const KEPT_CONTENT: Metric = Metric {
    name: "postrider.ingest.kept_content",
    kind: Kind::Counter,
    unit: Unit::Things("message"),
    labels: &["outcome"],
    about: "Messages of tenants that keep content: queued for the message log, or dropped because there was no room. The \
         mail is sent either way.",
    question: "Is the content of messages kept?",
};
/// The latency of submissions.
pub const ACCEPT_DURATION: Metric = Metric {
    name: "postrider.ingest.accept.duration",
    kind: Kind::Histogram(&[
        0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    ]),
    unit: Unit::Seconds,
    labels: &["class"],
    about: "Time from the arrival of a message to the response. Accepted messages are stored durably by then.",
    question: "How long do callers wait?",
};

/// The maximum number of tenants with their own label.
const MAX_TENANT_LABELS: usize = 200;
/// Reasons whose series begin at zero.
const REASONS: [Reason; 15] = [
    Reason::InvalidField,
    Reason::FromDomainUnverified,
    Reason::IdempotencyKeyReused,
    Reason::MessageTooLarge,
    Reason::Suppressed,
    Reason::Busy,
    Reason::QuotaExceeded,
    Reason::MessageOverQuota,
    Reason::QueueFull,
    Reason::QueueNotDurable,
    Reason::QueueNotWritable,
    Reason::QueueUnacknowledged,
    Reason::QueueUnavailable,
    Reason::TenantUnreadable,
    Reason::Internal,
];

/// Counts submissions.
#[derive(Debug)]
pub(crate) struct IngestMetrics {
    recipients: Counter,
    refusals: Counter,
    tenant_recipients: Counter,
    duration: Histogram,
    tenants: Names,
}

/// A submission in progress.
pub(crate) struct Submission {
    class: &'static str,
    recipients: usize,
    begun: Instant,
}

impl Submission {
    /// Notes the class and the recipients of the checked message, whose header can decide both.
    pub(crate) fn set_checked(&mut self, class: Class, recipients: usize) {
        self.class = class.as_str();
        self.recipients = self.recipients.max(recipients);
    }
}

impl IngestMetrics {
    /// Creates the instruments, with every series at zero.
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let this = Self {
            recipients: metrics.counter(&RECIPIENTS),
            refusals: metrics.counter(&REFUSALS),
            tenant_recipients: metrics.counter(&TENANT_RECIPIENTS),
            duration: metrics.histogram(&ACCEPT_DURATION),
            tenants: Names::first(MAX_TENANT_LABELS),
        };
        for class in Class::ALL {
            for outcome in ["accepted", "repeated", "suppressed", "refused"] {
                this.recipients.add(0, &[class.as_str(), outcome]);
            }
        }
        for reason in REASONS {
            this.refusals.add(0, &[reason.name()]);
        }
        this
    }

    /// Starts measuring a submission.
    pub(crate) fn begin(&self, request: &SubmitRequest) -> Submission {
        let class = api::class_from_wire(request.class).unwrap_or(Class::Transactional);
        Submission {
            class: class.as_str(),
            recipients: request.recipients.len(),
            begun: Instant::now(),
        }
    }

    /// Counts a message that is rejected before its content arrives.
    pub(crate) fn count_early_rejection(&self, refusal: &Refusal) {
        self.refusals.add(1, &[refusal.reason().name()]);
    }

    /// Records the outcome and duration of a submission.
    pub(crate) fn end(
        &self,
        submission: &Submission,
        tenant: &Tenant,
        answer: &Result<SubmitResponse, Refusal>,
    ) {
        let Submission { class, recipients, begun } = submission;
        telemetry::note("postrider.class", *class);
        let tenant = self.tenants.label(tenant.as_str());
        let count = |outcome, recipients: usize| {
            if recipients > 0 {
                let recipients = recipients as u64;
                self.recipients.add(recipients, &[class, outcome]);
                self.tenant_recipients.add(recipients, &[tenant, outcome]);
            }
        };
        match answer {
            Ok(accepted) => {
                telemetry::note("postrider.message", accepted.message_id.clone());
                let errors = accepted.recipients.iter();
                let errors: Vec<_> = errors.filter_map(|one| one.error.as_ref()).collect();
                let of_list = |error: &&&SubmitError| error.reason == Reason::Suppressed.name();
                let suppressed = errors.iter().filter(of_list).count();
                let taken = if accepted.replayed { "repeated" } else { "accepted" };
                count(taken, accepted.recipients.len() - errors.len());
                count("suppressed", suppressed);
                count("refused", errors.len() - suppressed);
            }
            Err(refusal) => {
                count("refused", *recipients);
                let reason = refusal.reason().name();
                telemetry::fail(reason);
                self.refusals.add(1, &[reason]);
            }
        }
        let took = begun.elapsed().as_secs_f64();
        self.duration.record(took, &[class]);
    }
}

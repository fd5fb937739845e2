//! The metrics of learned limits and caps. Every worker reports the values of the whole installation.

use telemetry::{Kind, Metric, Unit};

/// The learned rate.
pub const LEARNED_RATE: Metric = Metric {
    name: "postrider.throttle.learned.rate",
    kind: Kind::Gauge,
    unit: Unit::Things("message"),
    labels: &["provider", "source"],
    about: "The learned rate, in messages per second. Only for providers that are built in, configured, or have \
         limits of their own. All workers report the same value.",
    question: "How fast does a provider accept mail?",
};
/// The learned number of connections.
pub const LEARNED_CONNECTIONS: Metric = Metric {
    name: "postrider.throttle.learned.connections",
    kind: Kind::Gauge,
    unit: Unit::Things("connection"),
    labels: &["provider", "source"],
    about: "The learned number of connections. All workers report the same value.",
    question: "How many connections does a provider accept?",
};
/// When a limit was last cut.
pub const CUT_TIME: Metric = Metric {
    name: "postrider.throttle.last_cut",
    kind: Kind::Gauge,
    unit: Unit::Seconds,
    labels: &["provider", "source"],
    about: "When a refusal last cut a limit, in seconds since 1970. All workers report the same value.",
    question: "Which provider has slowed us recently?",
};
/// Whether a provider blocks a source.
pub const BLOCKED: Metric = Metric {
    name: "postrider.throttle.blocked",
    kind: Kind::Gauge,
    unit: Unit::Things("block"),
    labels: &["provider", "source"],
    about: "1 while the mail of a source is paused because the provider blocks it. Small providers are added up as \
         `other`. All workers report the same value.",
    question: "Which provider blocks which source?",
};
/// How many of the tenants' scopes a provider blocks.
pub const TENANT_BLOCKS: Metric = Metric {
    name: "postrider.throttle.tenant_blocks",
    kind: Kind::Gauge,
    unit: Unit::Things("block"),
    labels: &["provider"],
    about: "The tenants' sending domains, campaigns and recipient domains that are paused because the provider blocks \
         them. All workers report the same value.",
    question: "Which provider blocks a part of a tenant's mail?",
};
/// How much of a daily cap is used.
pub const CAP_USE: Metric = Metric {
    name: "postrider.throttle.cap.used",
    kind: Kind::Gauge,
    unit: Unit::Things("message"),
    labels: &["provider", "source"],
    about: "Attempts in the last 24 hours, where there is an hourly or daily cap. All workers report the same value.",
    question: "How much of a daily cap is used?",
};

//! The record of a tenant in the directory.

use jiff::Timestamp;

use crate::{ByteSize, Domain, Tenant};

/// A tenant that was added, as the directory keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantRecord {
    /// Its name.
    pub name: Tenant,
    /// When it was added.
    pub added_at: Timestamp,
    /// How much it may send.
    pub quotas: Quotas,
    /// Whether the message log keeps the content of its messages.
    pub keep_content: bool,
    /// Whether bounce mail is turned off for this tenant.
    pub without_bounce_mail: bool,
    /// Whether its events leave out the subjects of messages.
    pub without_subjects: bool,
    /// The names of the tags that its statistics are counted by.
    pub counted_tags: Vec<String>,
    /// What is tracked in its mail.
    pub tracking: TrackingSettings,
    /// Whether the administrator has stopped its tracked links from redirecting.
    pub links_are_blocked: bool,
}

/// What is tracked in a tenant's HTML mail. The default is nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TrackingSettings {
    /// Whether mail gets a tracking pixel.
    pub opens: bool,
    /// Whether its links lead through Postrider.
    pub clicks: bool,
    /// Whether events name the recipient. Otherwise they only count towards totals.
    pub is_individual: bool,
    /// Links to these hosts and their subdomains stay unchanged.
    pub exempt_hosts: Vec<Domain>,
}

/// The quotas of a tenant. If a quota is not set, only the limits of the installation apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quotas {
    /// Messages per second. Each recipient counts as a message.
    pub messages_per_second: Option<u32>,
    /// Messages per day, from midnight to midnight in UTC.
    pub messages_per_day: Option<u64>,
    /// Recipients of one message.
    pub max_recipients: Option<u32>,
    /// The size of one message, as it is sent.
    pub max_message_size: Option<ByteSize>,
}

//! Every kind of problem. The table in docs/problems.md is generated from this one.
//!
//! To add a kind, add its row here, and report `KIND.about(subject, summary)` where its cause is seen.

use std::time::Duration;

use model::{Problem, Severity, Timestamp};

/// A kind of problem.
#[derive(Debug)]
pub struct Kind {
    /// Its name in the API and in metrics.
    pub name: &'static str,
    /// The usual severity.
    pub severity: Severity,
    /// Whether the installation then accepts no mail, or sends none.
    pub stops_mail: bool,
    /// How long its cause must last before it is listed. This hides restarts and other short disturbances.
    pub delay: Duration,
    /// The condition under which it is raised.
    pub when: &'static str,
    /// The usual consequence for mail. Tenants read it if the kind stops mail.
    pub effect: &'static str,
    /// The usual next step.
    pub remedy: &'static str,
}

impl Kind {
    /// A problem of this kind with `subject`, which begins now. `summary` is a sentence about its cause.
    pub fn about(&self, subject: impl ToString, summary: impl Into<String>) -> Problem {
        Problem {
            kind: self.name.to_owned(),
            severity: self.severity,
            subject: subject.to_string(),
            tenant: None,
            // The list replaces it by the time at which the cause was first seen.
            since: Timestamp::MAX,
            summary: summary.into(),
            effect: self.effect.to_owned(),
            remedy: self.remedy.to_owned(),
            stops_mail: self.stops_mail,
        }
    }
}

/// The kind with this name, if this build knows it.
pub fn find(name: &str) -> Option<&'static Kind> {
    ALL.iter().copied().find(|kind| kind.name == name)
}

/// Each row is `CONSTANT = grade(name, delay in seconds, when, effect, remedy);`. An outage is critical and stops mail.
macro_rules! kinds {
    ($($constant:ident = $grade:ident($name:literal, $delay:literal, $when:literal, $effect:literal, $remedy:literal);)*) => {
        $(#[doc = $when]
        pub const $constant: Kind = Kind {
            name: $name,
            severity: kinds!(@$grade).0,
            stops_mail: kinds!(@$grade).1,
            delay: Duration::from_secs($delay),
            when: $when,
            effect: $effect,
            remedy: $remedy,
        };)*
        /// All kinds.
        pub const ALL: &[&Kind] = &[$(&$constant),*];
    };
    (@outage) => { (Severity::Critical, true) };
    (@critical) => { (Severity::Critical, false) };
    (@warning) => { (Severity::Warning, false) };
}

kinds! {
    NATS_DOWN = outage("nats_down", 15,
        "A process has no connection to a nats-server.",
        "New mail is refused, and waiting mail is not sent.",
        "Start the nats-server, or correct `nats.servers`; a firewall may be in the way.");
    DISK_FULL = outage("disk_full", 0,
        "No nats-server can write.",
        "New mail is refused, and waiting mail is not sent.",
        "Free space on the disk, and then restart the nats-server: `systemctl restart postrider-nats` after `postrider init`.");

    SOURCE_DOWN = warning("source_down", 30,
        "The address of a source is missing, its proxy or relay is down, or its login is refused.",
        "The other sources of its pools take over. If there are none, mail waits.",
        "Repair what is named here, or put another source into the pool with `postrider pool set`.");

    // Kinds of other areas follow.
    SUPPRESSION_LIST_LARGE = warning("suppression_list_large", 0,
        "The suppression list takes over 40 % of the memory of ingest's container or machine.",
        "Nothing is dropped. But every ingest and worker holds the list, and is killed if it runs out of memory.",
        "Give ingest and the workers more memory: 27 bytes for each entry, and as much again for mail.");
    SUPPRESSION_SHARE_NEAR = warning("suppression_share_near", 0,
        "A tenant has used about 80 % of its share of the suppression list.",
        "Once it is used up, the tenant's keys cannot add or import addresses. Bounces, complaints and unsubscribes are still added.",
        "Add further addresses with the admin key, or remove some, which makes room after 30 days.");
}

//! Every kind of problem. The table in docs/runbooks/problems.md is generated from this one.
//!
//! To add a kind, add its row here, and report `KIND.about(subject, summary)` where its cause is seen.

use std::time::Duration;

use model::{Problem, Severity, Tenant, Timestamp};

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
            possible_causes: Vec::new(),
        }
    }

    /// The id of the installation's problem of this kind with `subject`.
    pub fn id(&self, subject: impl ToString) -> String {
        self.about(subject, "").id()
    }

    /// The id of a tenant's problem of this kind with `subject`.
    pub fn id_of(&self, tenant: &Tenant, subject: impl ToString) -> String {
        self.about(subject, "").of(tenant.clone()).id()
    }
}

/// The kind with this name, if this build knows it.
pub fn find(name: &str) -> Option<&'static Kind> {
    ALL.iter().copied().find(|kind| kind.name == name)
}

/// Whether the cause of `problem` has lasted long enough to be listed.
pub fn is_old_enough_to_list(problem: &Problem, now: Timestamp) -> bool {
    let delay = find(&problem.kind).map_or(Duration::ZERO, |kind| kind.delay);
    delay.is_zero() || problem.since.saturating_add(delay).is_ok_and(|due| due <= now)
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
    // The queue.
    NATS_DOWN = outage("nats_down", 15,
        "A process has no connection to a nats-server.",
        "New mail is refused, and waiting mail is not sent.",
        "Start the nats-server, or correct `nats.servers`; a firewall may be in the way.");
    DISK_FULL = outage("disk_full", 0,
        "No nats-server can write, because its disk is full or broken.",
        "New mail is refused, and waiting mail is not sent.",
        "Free space on the disk, or repair it. If the problem is still listed a minute later, restart the nats-server: \
         `systemctl restart postrider-nats` if you installed with `postrider init`. On Kubernetes, delete its pod. With `--embedded`, restart Postrider.");
    QUEUE_UNAVAILABLE = outage("queue_unavailable", 30,
        "A nats-server is connected, but JetStream does not respond.",
        "New mail is refused, and waiting mail is not sent.",
        "Start the nats-servers that are down: more than half of them must run. If all run, read their logs.");
    QUEUE_UNSAFE = outage("queue_unsafe", 0,
        "A nats-server could lose accepted mail in a power cut.",
        "New mail is refused.",
        "Correct that nats-server's configuration, and restart it.");
    STORAGE_FULL = outage("storage_full", 0,
        "A nats-server has used 80 % of its `max_file_store`.",
        "New mail is refused, and waiting mail is still sent.",
        "Raise max_file_store if the disk has more space, or see with `postrider top` which mail waits.");
    STORAGE_FILLS = warning("storage_fills", 30,
        "A nats-server has used 70 % of its `max_file_store`.",
        "At 75 %, bulk mail is refused, and at 80 % all mail.",
        "Raise max_file_store if the disk has more space, or see with `postrider top` which mail waits.");
    DISK_FILLS = warning("disk_fills", 0,
        "A disk in `health.disks` has less than 10 % free, and less than 50 GiB; or less than 10 % of its inodes, and fewer than 100,000. At a third of that, it is critical.",
        "When the disk is full, new mail is refused and nothing is sent.",
        "Free space on the disk, or enlarge it. If the message log takes the space, lower `message_log.max_bytes`.");
    DISK_HANGS = warning("disk_hangs", 15,
        "A directory in `health.disks`, or a certificate file, has not responded for 30 seconds.",
        "A server that uses this disk may stand still, and free space is not watched.",
        "Repair the disk or its mount. `df` hangs at the same one, and `dmesg` may say why.");
    STREAM_FILLS = warning("stream_fills", 30,
        "A stream that refuses entries when it is full is 80 % full.",
        "When it is full, it refuses new entries, such as incoming bounces.",
        "Start the processes that read it, or raise `nats.event_bytes`.");
    REPLICAS_MISSING = warning("replicas_missing", 90,
        "Streams have fewer current replicas than `nats.replicas`.",
        "Mail can be lost if another nats-server fails.",
        "Start the server that is down, and restart no other before it has caught up.");
    REPLICA_DAMAGED = critical("replica_damaged", 0,
        "A nats-server cannot read stored messages that all other servers have.",
        "The other servers lead, and some waiting mail is late. Mail can be lost if one of them fails.",
        "Stop this server, and start it with an empty store, as the guide \"Replace a nats-server\" describes. Restart no other server before that.");
    OUTCOME_UNKNOWN = critical("outcome_unknown", 0,
        "Within the last day, the message log had no outcome for mail well after its expiry.",
        "The queue has lost this mail or its events. It may not have been sent, and is not retried.",
        "Find it with `postrider log --status unknown`, and send again what is still needed. Check the disks of the nats-servers.");
    READER_LAGS = warning("reader_lags", 0,
        "A reader of the events is 10 minutes behind.",
        "Mail is sent, but statuses, suppressions or webhooks are late.",
        "Start the service that the reader belongs to, or repair what its log names.");
    EVENTS_LOST = critical("events_lost", 0,
        "Events were removed before a reader had applied them, within the last day.",
        "Mail is sent, but some statuses, suppressions or webhooks are missing for good.",
        "Repair the reader, and raise `nats.event_bytes`.");

    // Redis and PostgreSQL.
    REDIS_DOWN = critical("redis_down", 15,
        "Ingest or a worker gets no response from Redis.",
        "Mail is sent, but its status is not stored, and a repeated call may send it twice.",
        "Start Redis, or correct `redis.url`. `postrider doctor` shows the error.");
    REDIS_UNUSABLE = critical("redis_unusable", 30,
        "`redis.url` leads to a replica, a Redis Cluster or a Sentinel.",
        "Mail is sent, but its status is not stored, and a repeated call may send it twice.",
        "Make `redis.url` name one primary, or its Sentinels with `redis+sentinel://`.");
    REDIS_CANNOT_WRITE = critical("redis_cannot_write", 0,
        "Redis cannot write its append-only file.",
        "Mail is sent, but its status is not stored, and a repeated call may send it twice.",
        "Free space on the disk of Redis. It then recovers by itself.");
    REDIS_FULL = critical("redis_full", 0,
        "Redis has used all of its `maxmemory`.",
        "Mail is sent, but its status is not stored, and a repeated call may send it twice.",
        "Raise maxmemory in the configuration of Redis, or lower `redis.retention`. Do not turn on eviction.");
    REDIS_FILLS = warning("redis_fills", 30,
        "Redis has used 80 % of its memory.",
        "When it is full, statuses are not stored, and a repeated call may send mail twice.",
        "Raise maxmemory in the configuration of Redis, or lower `redis.retention`. Do not turn on eviction.");
    LOG_DOWN = warning("log_down", 30,
        "The database of the message log does not respond.",
        "Mail is sent, but search and statistics do not work.",
        "Start PostgreSQL, free its disk, or correct `message_log.url`. The log then catches up.");
    LOG_LAGS = warning("log_lags", 45,
        "The message log is 5 minutes behind.",
        "Mail is sent, but search and statistics lack recent mail.",
        "Read the log of the events service. If it names no error, the database needs more memory or a faster disk.");
    LOG_GAP = warning("log_gap", 0,
        "The message log has missed events within the last 7 days.",
        "Mail was not affected, but search and statistics lack some of it.",
        "Raise `nats.event_bytes` or `nats.event_age`, so that events outlast the next outage of the database.");
    LOG_FULL = warning("log_full", 0,
        "The message log takes 95 % of `message_log.max_bytes`, or has removed data for it within the last day.",
        "Mail is sent, but kept content and old mail leave the log before their retention ends.",
        "Raise `message_log.max_bytes` if the disk has room, or shorten `message_log.retention`.");

    // Processes.
    NO_WORKER = outage("no_worker", 30,
        "No worker is running.",
        "Mail is accepted and stored, but none is sent.",
        "Start `postrider delivery`.");
    WORKER_FROZEN = critical("worker_frozen", 30,
        "A worker is connected, but does not respond.",
        "Its mail waits.",
        "Restart the worker whose `/livez` does not respond, or give its machine more CPU.");
    NO_FEEDBACK = critical("no_feedback", 30,
        "`domains.return_path_host` is set, and no feedback service is running.",
        "Bounces and complaints by mail are not received, and unsubscribe links and tracked links do not work.",
        "Start `postrider feedback` on the machines of `domains.return_path_host`.");
    NO_EVENTS_SERVICE = warning("no_events_service", 30,
        "There is a message log or a webhook, and no events service is running.",
        "Mail is sent, but webhooks and the message log wait.",
        "Start `postrider events-service`.");
    PROCESS_RESTARTS = critical("process_restarts", 0,
        "A service on one host has crashed or was killed 3 times in 30 minutes.",
        "Its work stops each time. Accepted mail is not lost.",
        "Read the end of its log before each restart. If the kernel's log says `oom-kill`, give it more memory.");
    GUARD_STOPPED = warning("guard_stopped", 45,
        "The guard has counted nothing for a minute.",
        "Mail with too many dead addresses or complaints is not suspended.",
        "Read the log of ingest, which says why.");
    PORT_TAKEN = critical("port_taken", 5,
        "Another program listens on a port that Postrider needs.",
        "The part of Postrider that uses this port does not work. The other parts do.",
        "Disable the other program, or choose another address. Postrider takes the port as soon as it is free.");
    CERTIFICATE_EXPIRES = warning("certificate_expires", 0,
        "A certificate in `ingest.tls` or `delivery.trusted_roots` expires within 14 days. Afterwards it is critical.",
        "After it has expired, connections that check it fail.",
        "Renew it. Ingest reloads its own certificate; after a change of `delivery.trusted_roots`, restart the workers.");
    CERTIFICATE_WRONG = warning("certificate_wrong", 15,
        "The files in `ingest.tls` cannot be used, or a CA has issued the certificate for another name than `ingest.smtp.hostname`.",
        "Clients that check the certificate cannot submit mail, now or after a restart.",
        "Put the right certificate and key into the files of `ingest.tls`. Ingest reloads them.");

    // The way out.
    DNS_DOWN = critical("dns_down", 15,
        "A worker's lookups fail, and its resolvers answer no other query either.",
        "Known routes are used for up to 6 hours, and other mail waits.",
        "Repair the resolvers, or set `delivery.dns_servers` to others. Then run `postrider retry` for the mail that waits.");
    DNSSEC_FAILS = warning("dnssec_fails", 60,
        "No resolver of a worker answers the queries that DANE needs.",
        "Mail waits if its domain is known to have TLSA records, and otherwise goes without DANE.",
        "Add a resolver with DNSSEC by UDP and TCP, such as unbound, to `delivery.dns_servers`, and check the clock. Or set `delivery.tls.dane` to off.");
    DNS_RECORD_WRONG = critical("dns_record_wrong", 60,
        "A DNS record of the installation is missing or wrong: its SPF record, the address of its return path host, or the name of a source.",
        "Receivers may refuse the mail, or file it as spam.",
        "Publish the record.");
    SOURCE_DOWN = warning("source_down", 30,
        "The address of a source is missing, its proxy or relay is down, or its login is refused. Without another source in its pool, it is critical.",
        "The other sources of its pool take over.",
        "Repair what is named here, or put another source into the pool with `postrider pool set`.");
    SOURCE_BLOCKED = critical("source_blocked", 30,
        "A provider refuses a source for its reputation. It is a warning if a stranger could have written the refusals, as at a small provider.",
        "That mail waits. Single messages test the provider, and sending resumes when it accepts one.",
        "Stop the cause, and ask for removal where the reply says. Meanwhile, send from another source or a relay: `postrider pool set`.");
    SOURCE_LISTED = warning("source_listed", 0,
        "A list in `feedback.blocklists` has the address of a source.",
        "Receivers that use the list refuse its mail, or file it as spam.",
        "Stop the cause, and then ask for removal. `postrider blocklist list` shows where, and which tenants have used the source.");
    BLOCKLIST_DOWN = warning("blocklist_down", 5400,
        "A list in `feedback.blocklists` gives no usable answers.",
        "Mail is not affected, but a new listing would go unnoticed.",
        "Ask through your own resolver (`feedback.blocklists.dns_servers`) or with a paid key, or remove the list.");
    PROVIDER_UNREACHABLE = critical("provider_unreachable", 60,
        "Connections to a well-known provider fail, for its own domains or for domains that it used to accept.",
        "Its mail waits, and is retried until it expires.",
        "Test the connection on a worker with `postrider doctor --to DOMAIN`. If the fault lasts, send through a relay: `postrider relay set`.");
    MAIL_QUARANTINED = warning("mail_quarantined", 0,
        "Within the last day, a message crashed workers or its content was damaged.",
        "Its recipient does not get it.",
        "Find it with `postrider events --kind quarantined --since 1d`, send it again, and report the bug.");

    // A tenant's mail.
    MAIL_NOT_ACCEPTED = warning("mail_not_accepted", 30,
        "Most of a tenant's latest mail to a provider was not accepted, or is paused. Small providers count as one. It is critical if a stranger cannot have caused it, as for mail to gmail.com.",
        "That mail is late, or has bounced.",
        "Fix what the reply names. `postrider events --kind deferred --kind bounced --since 1h` shows all replies, and `postrider domain verify DOMAIN` tests SPF, DKIM and DMARC.");
    SUBMISSIONS_REFUSED = warning("submissions_refused", 30,
        "Most of the latest submissions with one API key were refused. It is critical if the key that the tenant last sent with no longer works.",
        "That mail is not queued. It is lost unless the application submits it again.",
        "Fix what the error names.");
    MAIL_STUCK = critical("mail_stuck", 15,
        "Transactional mail has waited 10 minutes for its first attempt. It is a warning if only domains that a stranger may have chosen are affected.",
        "Receipts and password resets are late.",
        "See what it waits for with `postrider top --sort oldest`. Submit campaigns as bulk, so that they do not delay it.");
    MAIL_EXPIRES = critical("mail_expires", 30,
        "Mail has waited half of its lifetime for its first attempt, or expires before its suspension ends. It is a warning if only domains that a stranger may have chosen are affected.",
        "Mail that expires is not sent.",
        "See what it waits for with `postrider top --sort oldest`. End its suspension, or have the limits raised.");
    GUARD_PAUSED = critical("guard_paused", 15,
        "The guard has suspended mail with too many dead addresses or complaints, or holds a volume spike. It is a warning if it only holds a backlog of transactional mail, as after sign-ups by a bot.",
        "The mail waits until it is resumed or expires.",
        "If the list is bad, cancel the mail. Otherwise the operator can resume it.");
    GUARD_WARNS = warning("guard_warns", 0,
        "Mail has too many dead addresses or complaints, and the guard only warns: by its policy, or because the complaints are not authenticated.",
        "The mail is still sent, but providers may soon refuse it.",
        "Remove old and bought addresses, and protect sign-up forms from bots. `postrider reputation` has the figures.");
    VOLUME_SPIKE = warning("volume_spike", 15,
        "Within 24 hours, a tenant has submitted over 5 times the messages of its busiest day, and more than the guard's `volume_floor`.",
        "The mail is still sent. If it is spam or phishing, providers may soon block your addresses.",
        "If you do not expect this mail, revoke its API key with `postrider key revoke NAME`, and cancel what waits.");
    DOMAIN_DEGRADED = warning("domain_degraded", 0,
        "A sending domain was verified, and its DNS records are now missing or wrong.",
        "Its mail may fail SPF, DKIM or DMARC, and be refused or filed as spam.",
        "Correct the records that `postrider domain verify DOMAIN` names.");
    DOMAIN_LISTED = warning("domain_listed", 0,
        "A list in `feedback.blocklists` has a sending domain.",
        "Receivers that use the list refuse its mail from every source.",
        "Stop the cause, and then ask the list for removal.");
    QUOTA_FILLS = warning("quota_fills", 0,
        "A tenant has used 80 % of its daily quota. At 100 %, it is critical.",
        "When it is used up, new mail is refused until midnight UTC.",
        "Send less today, or have the operator raise the quota.");
    WEBHOOK_FAILS = warning("webhook_fails", 0,
        "A webhook has failed for a minute, or Postrider has switched it off within the last 7 days.",
        "Mail is sent, but the application does not learn of bounces and other events.",
        "Repair the endpoint. `postrider webhook attempts NAME` shows its responses.");
    WEBHOOK_MISSED = warning("webhook_missed", 0,
        "A webhook that is switched on began to miss events within the last 7 days, and they were not replayed.",
        "Mail was sent, but the application lacks some of its events.",
        "Send them with `postrider webhook replay NAME --since TIME`, before they expire.");

    // Notices.
    CONTACT_SUPPRESSED = warning("contact_suppressed", 0,
        "An address that should get notices is suppressed, because it has bounced or complained.",
        "Mail is sent, but this address is not told of problems.",
        "Choose another contact. If the address works again, the operator can run `postrider suppression remove ADDRESS --tenant operator`.");
    NOTICE_UNDELIVERED = warning("notice_undelivered", 60,
        "A notice about a current problem has reached none of the operator's contacts, because it was refused.",
        "You are not told by mail. The heartbeat stops while no channel has delivered a critical notice.",
        "Add a contact at another provider, or set `notices.slack_url`. `postrider problems --test-notice` tests each channel.");
    NOTICE_URL_FAILS = warning("notice_url_fails", 90,
        "The last call of `notices.slack_url` or `notices.heartbeat_url` has failed.",
        "Mail is sent, but this channel would not tell you of an outage.",
        "Repair the server behind the URL, or correct the setting and restart ingest.");

    // Kinds of other areas follow.
    SUPPRESSION_LIST_LARGE = warning("suppression_list_large", 0,
        "The suppression list takes over 40 % of the memory of ingest's container or machine.",
        "Nothing is dropped. But every ingest and worker holds the list, and is killed if it runs out of memory.",
        "Give ingest and the workers more memory: 27 bytes for each entry, and as much again for mail.");
    SUPPRESSION_SHARE_NEAR = warning("suppression_share_near", 0,
        "A tenant has used about 80 % of its share of the suppression list.",
        "Once it is used up, the tenant's keys cannot add or import addresses. Bounces, complaints and unsubscribes are still added.",
        "Add further addresses with the admin key, or remove some, which makes room after 30 days.");
    CERTIFICATE_NOT_ISSUED = warning("certificate_not_issued", 60,
        "A certificate cannot be got or renewed by ACME. If a name of the installation has no valid one, it is critical.",
        "Mail is still sent. Without a valid certificate, links do not work, and clients that check it cannot submit mail.",
        "Make the name lead to this machine, and open port 443 in both directions. Postrider tries again by itself, and at once after a restart.");
    BACKUP_FAILED = warning("backup_failed", 0,
        "The latest backup into `backup.directory` has failed.",
        "Mail is sent, but a loss of the disk would undo everything since the last good backup.",
        "Fix the cause, and run `postrider backup`.");
    BACKUP_OLD = warning("backup_old", 3600,
        "`backup.directory` is set, and no backup was taken for 36 hours.",
        "Mail is sent, but a loss of the disk would undo everything since the last backup.",
        "Run `postrider backup`, and see why its timer does not: `systemctl status postrider-backup.timer`, or `docker compose logs backup`.");
    UNSUBSCRIBE_LINK_MISSING = warning("unsubscribe_link_missing", 60,
        "Within the last day, bulk mail without an unsubscribe link was accepted.",
        "Gmail and Yahoo may refuse such mail, or file it as spam.",
        "Send from a verified domain, or add your own List-Unsubscribe field. Postrider adds a link only if the operator has set `feedback.unsubscribe_url`.");
}

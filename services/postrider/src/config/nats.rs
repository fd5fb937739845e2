//! The section `[nats]`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{ByteSize, Domain, parse_duration, parse_nonzero_duration};
use queue::{Queue, Settings, SetupError, SyncPolicy};
use runtime::{ConfigError, Faults};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of lanes if none is configured, except on one machine.
const CLUSTER_LANES: u32 = 4;

/// The section before validation.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawNats {
    /// The servers, as nats://host:port or nats://user:password@host:port. One reachable server is
    /// enough.
    pub servers: Vec<String>,
    /// The file with NATS credentials, if the servers require them.
    pub credentials_file: String,
    /// The servers' monitoring endpoints, as http://host:port. Together they must reach every server; a name with
    /// several addresses stands for all of them.
    pub monitors: Vec<String>,
    /// "require-always": refuse to run unless every server has `sync_interval: always`, so that accepted mail
    /// survives a power cut. "allow-lazy": do not check; for development only.
    pub sync: String,
    /// Set this to true only if the disks of all nats-servers preserve write ordering: ext4 mounted with `nodelalloc`
    /// or `data=journal`. With more than one replica, servers from version 2.15 on need such disks. On other disks they
    /// can lose accepted mail when all of them lose power at once, so Postrider refuses to start.
    pub ordered_disks: bool,
    /// The number of replicas of every stream: 1 on a single server, 3 or 5 in a cluster.
    pub replicas: usize,
    /// The number of lanes, which are the partitions of the queue. 0 is automatic: 1 if `postrider all`
    /// creates the queue, and otherwise 4. Use 1 on one machine, 4 with several workers, and 8 with
    /// three servers that have many cores. The maximum is 64. Use the same value in every process.
    /// Drain the queue before you reduce it: Postrider refuses to start if a removed lane still
    /// holds mail.
    pub lanes: u32,
    /// Recipients' domains whose mail is spread over all lanes, so that all workers send it, such as ["gmail.com"]. Any
    /// other domain has one lane. List a domain only if one worker is too slow for it. Use the same value in every process.
    pub spread_domains: Vec<String>,
    /// The storage limit for events. The oldest are removed first. At most a quarter of the smallest server's
    /// `max_file_store`. Mail has no limit of its own, and can use the rest.
    pub event_bytes: String,
    /// How long events are kept, unless `event_bytes` is reached first.
    pub event_age: String,
    /// If a worker is unresponsive for this long, another worker gets its jobs. At least 3 seconds.
    pub ack_wait: String,
}

impl Default for RawNats {
    fn default() -> Self {
        Self {
            servers: vec!["nats://127.0.0.1:4222".into()],
            credentials_file: String::new(),
            monitors: vec!["http://127.0.0.1:8222".into()],
            sync: "require-always".into(),
            ordered_disks: false,
            replicas: 1,
            lanes: 0,
            spread_domains: Vec::new(),
            event_bytes: "2GiB".into(),
            event_age: "7d".into(),
            ack_wait: "30s".into(),
        }
    }
}

/// The queue's settings, except those that come from other sections.
#[derive(Debug, Clone)]
pub struct Nats(Settings, Lanes);

/// How the number of lanes is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lanes {
    Configured,
    /// One lane if the existing queue has one, and otherwise [`CLUSTER_LANES`].
    Automatic,
    /// Like `Automatic`, but a new queue gets one lane.
    OneMachine,
}

impl Nats {
    /// Lets a new queue have one lane, unless the number is configured. That needs the least memory (ADR 56).
    pub fn default_to_one_lane(&mut self) {
        if self.1 == Lanes::Automatic {
            self.1 = Lanes::OneMachine;
        }
    }

    /// The number of lanes to use with `queue`.
    pub(crate) async fn lanes_of(&self, queue: &Queue) -> Result<u32, SetupError> {
        let has_one = match self.1 {
            Lanes::Configured => false,
            Lanes::Automatic => queue.has_one_lane().await?.unwrap_or(false),
            Lanes::OneMachine => queue.has_one_lane().await?.unwrap_or(true),
        };
        Ok(if has_one { 1 } else { self.0.lanes })
    }

    /// The servers' monitoring endpoints.
    pub(crate) fn monitors(&self) -> &[String] {
        &self.0.monitors
    }

    /// Whether servers may acknowledge writes before they are synced to disk.
    pub fn acks_before_sync(&self) -> bool {
        self.0.sync == SyncPolicy::AllowLazy
    }

    /// Adjusts the storage limit for events.
    pub fn fit(&mut self, fit: impl FnOnce(ByteSize) -> ByteSize) {
        self.0.event_bytes = fit(self.0.event_bytes);
    }

    /// Replaces the configured servers with this one.
    pub fn set_server(&mut self, server: &str, monitor: &str) {
        self.0.servers = vec![server.to_owned()];
        self.0.monitors = vec![monitor.to_owned()];
    }

    /// The settings that must be equal in all processes, by key. The number of lanes must be, too: see
    /// `lanes_of`.
    pub fn shared(&self) -> BTreeMap<String, String> {
        let settings = &self.0;
        let spread: Vec<&str> = settings.spread_domains.iter().map(Domain::as_str).collect();
        let shared = [
            ("nats.replicas", settings.replicas.to_string()),
            ("nats.spread_domains", spread.join(", ")),
            ("nats.event_bytes", settings.event_bytes.to_string()),
            ("nats.event_age", format!("{:?}", settings.event_age)),
            ("nats.ack_wait", format!("{:?}", settings.ack_wait)),
        ];
        shared.map(|(key, value)| (key.to_owned(), value)).into()
    }

    /// The settings for a process whose messages live at most `max_lifetime`.
    pub fn settings(&self, max_lifetime: Duration) -> Settings {
        Settings { body_age: max_lifetime, ..self.0.clone() }
    }
}

/// Validates the servers and monitors.
fn check_addresses(faults: &mut Faults, raw: &RawNats) {
    if raw.servers.is_empty() {
        faults.add("servers", "is empty; list at least one server as nats://host:port");
    }
    for (index, checked) in queue::check_servers(&raw.servers).into_iter().enumerate() {
        faults.check(&format!("servers[{index}]"), checked);
    }
    for (index, monitor) in raw.monitors.iter().enumerate() {
        let checked = queue::check_monitor(monitor);
        faults.check(&format!("monitors[{index}]"), checked);
    }
}

/// Validates `nats.lanes`. Returns the number of lanes, and who decides it.
fn check_lanes(faults: &mut Faults, lanes: u32) -> (u32, Lanes) {
    if lanes > 64 {
        faults.add("lanes", "must be from 1 to 64, or 0 for automatic");
    }
    match lanes {
        0 => (CLUSTER_LANES, Lanes::Automatic),
        configured => (configured, Lanes::Configured),
    }
}

impl TryFrom<RawNats> for Nats {
    type Error = ConfigError;

    fn try_from(raw: RawNats) -> Result<Self, ConfigError> {
        let mut faults = Faults::new("nats");
        let event_bytes = faults.parse("event_bytes", &raw.event_bytes);
        let event_age = faults.check("event_age", parse_nonzero_duration(&raw.event_age));
        let ack_wait = faults.check("ack_wait", parse_duration(&raw.ack_wait));
        let event_bytes = faults.within(
            "event_bytes",
            event_bytes,
            ByteSize(1 << 20)..=ByteSize(u64::MAX),
            "must be at least 1MiB, so that events can be read before they are removed",
        );
        let event_age = faults.within(
            "event_age",
            event_age,
            Duration::from_secs(60)..=Duration::MAX,
            "must be at least 1min, so that events can be read before they are removed",
        );
        check_addresses(&mut faults, &raw);
        let ack_wait = faults.within(
            "ack_wait",
            ack_wait,
            Duration::from_secs(3)..=Duration::from_secs(600),
            "must be from 3s to 10min; with less, a busy worker loses its jobs, and with more, the jobs of a dead \
             worker wait too long",
        );
        if !matches!(raw.replicas, 1 | 3 | 5) {
            faults.add("replicas", "must be 1, 3 or 5");
        }
        let (lane_count, lanes) = check_lanes(&mut faults, raw.lanes);
        let spread = raw.spread_domains.iter().enumerate();
        let spread = spread.filter_map(|(index, domain)| {
            faults.parse(&format!("spread_domains[{index}]"), domain)
        });
        let mut spread_domains: Vec<Domain> = spread.collect();
        spread_domains.sort();
        let sync = match raw.sync.as_str() {
            "require-always" if raw.monitors.is_empty() => {
                faults.add(
                    "monitors",
                    "is empty, and nats.sync is \"require-always\"; list the endpoints to ask",
                );
                None
            }
            "require-always" => Some(SyncPolicy::RequireAlways),
            "allow-lazy" => Some(SyncPolicy::AllowLazy),
            other => {
                faults.add(
                    "sync",
                    format!("{other:?} is neither \"require-always\" nor \"allow-lazy\""),
                );
                None
            }
        };
        let settings = || {
            Some(Settings {
                servers: raw.servers,
                credentials_file: Some(raw.credentials_file)
                    .filter(|file| !file.is_empty())
                    .map(Into::into),
                monitors: raw.monitors,
                sync: sync?,
                ordered_disks: raw.ordered_disks,
                replicas: raw.replicas,
                lanes: lane_count,
                spread_domains,
                event_bytes: event_bytes?,
                event_age: event_age?,
                body_age: Duration::ZERO,
                ack_wait: ack_wait?,
            })
        };
        faults.finish(settings().map(|settings| Self(settings, lanes)))
    }
}

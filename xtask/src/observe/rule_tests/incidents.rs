//! Common incidents, each in an installation that was healthy for an hour, and the alerts that they raise.

use delivery::metrics::{LOCAL_LIMITS, OUTCOMES, SOURCE_OUTCOMES, TENANT_OUTCOMES};
use ingest::metrics::{CERTIFICATE_VALIDITY, QUEUE_USAGE, READER_LAG, REDIS_USAGE};
use postrider::health_port::READY;

use super::{Check, Recording, Transport, healthy, installed, oldest, series};

/// Values that change after an hour.
const ENDS: &str = "1x60 stale";
const FAILS: &str = "1x60 0x90";
const AGES: &str = "0x60 0+60x90";
const STOPS: &str = "0+98x60 5880x90";
const BEGINS: &str = "0x60 0+300x90";

/// A name, the series that differ from a healthy run, and all alerts that must fire, without their prefix.
type Incident = (&'static str, Recording, &'static [&'static str]);

/// An installation for each incident, and the checks that exactly its alerts fire there.
pub(super) fn all(transport: Transport) -> (Recording, Vec<Check>) {
    let (mut input, mut checks) = (Vec::new(), Vec::new());
    for (name, mut recording, alerts) in [of_workers(), of_providers(), of_servers()].concat() {
        let mut unchanged = healthy();
        unchanged.retain(|(series, _)| recording.iter().all(|(changed, _)| changed != series));
        recording.extend(unchanged);
        input.extend(installed(&recording, name, transport));
        let firing = format!("alertstate=\"firing\",job=\"{name}/postrider\"");
        let expected = format!("alertname=~\"Postrider({})\"", alerts.join("|"));
        for labels in [format!("{firing},{expected}"), firing] {
            checks.push((
                format!("count(count by (alertname) (ALERTS{{{labels}}}))"),
                alerts.len() as u8,
            ));
        }
    }
    (input, checks)
}

fn ready(service: &str, values: &'static str) -> (String, &'static str) {
    (series(&READY, &format!("service=\"{service}\"")), values)
}

fn outcome(provider: &str, outcome: &str, values: &'static str) -> (String, &'static str) {
    let labels = format!("provider=\"{provider}\",class=\"bulk\",outcome=\"{outcome}\"");
    (series(&OUTCOMES, &labels), values)
}

fn stuck(reason: &str) -> (String, &'static str) {
    (oldest("transactional", reason), AGES)
}

fn of_workers() -> Vec<Incident> {
    vec![
        (
            "no-worker",
            vec![ready("delivery", ENDS), stuck("no_worker")],
            &["NoWorker", "MailIsStuck"],
        ),
        (
            "frozen-worker",
            vec![ready("delivery", ENDS), stuck("queued")],
            &["NoWorker", "MailIsStuck"],
        ),
        ("our-rate-limit", vec![stuck("rate")], &["MailIsStuck"]),
    ]
}

fn of_providers() -> Vec<Incident> {
    let defers = |provider| outcome(provider, "deferred", BEGINS);
    let refuses = |provider| vec![outcome(provider, "delivered", STOPS), defers(provider)];
    let blocked = ["google", "yahoo"].map(|provider| {
        let labels = format!("source=\"mta-1\",provider=\"{provider}\",outcome=\"blocked\"");
        (series(&SOURCE_OUTCOMES, &labels), BEGINS)
    });
    let bounced = series(&TENANT_OUTCOMES, "tenant=\"acme\",outcome=\"bounced\"");
    vec![
        ("provider-rate-limit", vec![defers("google")], &["ProviderDefers"]),
        (
            "refused-connections",
            [refuses("google"), vec![stuck("circuit_breaker")]].concat(),
            &["ProviderDefers", "MailIsStuck"],
        ),
        (
            "blocklist",
            [refuses("google"), blocked.into()].concat(),
            &["SourceBlocked", "ProviderDefers"],
        ),
        (
            "port-25-blocked",
            [refuses("google"), refuses("other")].concat(),
            &["NothingDelivered", "ProviderDefers"],
        ),
        (
            "silent-server",
            vec![
                outcome("google", "delivered", STOPS),
                outcome("google", "deferred", STOPS),
                stuck("queued"),
            ],
            &["MailIsStuck"],
        ),
        ("half-bounces", vec![(bounced, "0x60 0+98x90")], &["Bounces"]),
    ]
}

fn of_servers() -> Vec<Incident> {
    let redis_is_down = vec![
        (series(&LOCAL_LIMITS, ""), "0x60 1x90"),
        (series(&REDIS_USAGE, ""), "0.5x60 stale"),
        (series(&READER_LAG, "reader=\"timelines\""), AGES),
    ];
    let nats_is_down = ["ingest", "delivery", "feedback"].map(|service| ready(service, FAILS));
    let store_is_full = vec![(series(&QUEUE_USAGE, ""), "0.2x60 0.8x90"), ready("ingest", FAILS)];
    vec![
        ("redis-down", redis_is_down, &["LimitsNotShared", "ReaderLags"]),
        ("nats-down", nats_is_down.into(), &["NoIngest", "NoWorker", "NoFeedback"]),
        ("redis-full", vec![(series(&REDIS_USAGE, ""), "0.5x60 1x90")], &["RedisFills"]),
        ("store-full", store_is_full, &["StorageFills", "NoIngest"]),
        (
            "certificate",
            vec![(series(&CERTIFICATE_VALIDITY, ""), "1213200-60x150")],
            &["CertificateExpires"],
        ),
    ]
}

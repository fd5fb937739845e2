//! Checks NATS and Redis.

use std::time::Duration;

use cli::untrusted_certificate::{explain, refused_certificate};
use queue::{ClusterStatus, Queue, ReplicaStatus, SetupError};
use records::problems::kinds;
use records::problems::words::{percent, sentence};
use redis_state::{History, Persistence, RedisStateError};

use super::{Finding, FindingSeverity};
use crate::config::Config;
use crate::init::installation::Program;
use crate::serve::deps;

/// The default address of the nats-server.
const DEFAULT_NATS: &str = "127.0.0.1:4222";
/// How long Redis may take to connect, and to answer.
const REDIS_TIMEOUT: Duration = Duration::from_secs(8);
/// Clocks that are set by NTP differ by less.
const MAX_CLOCK_SKEW: jiff::SignedDuration = jiff::SignedDuration::from_secs(2);

pub(super) async fn nats(config: &Config) -> Vec<Finding> {
    let settings = config.nats.settings(config.ingest.max_queue_time());
    let queue = match Queue::connect(settings).await {
        Ok(queue) => queue,
        Err(error @ SetupError::Connect { .. }) => {
            return vec![setup_failed("nats", &error).outage_of(Program::Nats, config)];
        }
        Err(error) => return vec![setup_failed("nats", &error)],
    };
    let mut findings = vec![Finding::passed("nats", "reachable")];
    let checked = queue.check().await;
    let problem = ingest::storage_problem(&checked);
    match checked {
        Ok(condition) => {
            findings.extend(conditions(config, &queue, &condition));
            let used = format!("{} of max_file_store is used", percent(condition.fullness));
            findings.extend(problem.is_none().then(|| Finding::passed("nats storage", used)));
        }
        Err(error) => findings.extend(problem.is_none().then(|| setup_failed("nats sync", &error))),
    }
    findings.extend(problem.map(Finding::of));
    let status = queue.replica_status().await;
    // The server's time is read from a stream.
    let has_streams = status.as_ref().is_ok_and(|status| status.streams > 0);
    findings.push(replicas(config, status));
    if has_streams {
        findings.push(clock(&queue).await);
    }
    queue.close().await;
    findings
}

/// A finding for an error of NATS. Most such errors name their own remedy.
fn setup_failed(about: &'static str, error: &SetupError) -> Finding {
    let remedy = match error {
        SetupError::Connect { servers, .. } if servers.contains(DEFAULT_NATS) => {
            "Start the nats-server, or correct nats.servers. `postrider all --embedded` has its own servers, which doctor does not check."
        }
        SetupError::Connect { .. } => {
            "Start the nats-server, or correct nats.servers; a firewall may be in the way."
        }
        SetupError::Monitor { .. } => {
            "Correct nats.monitors, or set http_port in the nats-server's configuration."
        }
        _ => "",
    };
    Finding::new(about, FindingSeverity::Bad, error, remedy)
}

fn conditions(config: &Config, queue: &Queue, condition: &ClusterStatus) -> Vec<Finding> {
    let sync = match (config.nats.acks_before_sync(), &condition.unreachable) {
        (true, _) => Finding::new(
            "nats sync",
            FindingSeverity::Doubtful,
            "not checked, so a power cut can lose accepted mail",
            "Set nats.sync = \"require-always\", and sync_interval: always in every nats-server.",
        ),
        (false, Some(error)) => Finding::new("nats sync", FindingSeverity::Doubtful, error, ""),
        (false, None) => {
            Finding::passed("nats sync", "every server syncs to disk before it acknowledges")
        }
    };
    let budget = queue.check_budget(condition).err();
    let budget = budget.map(|error| Finding::new("nats limits", FindingSeverity::Bad, error, ""));
    [Some(sync), budget].into_iter().flatten().collect()
}

fn replicas(config: &Config, status: Result<ReplicaStatus, impl ToString>) -> Finding {
    match status {
        Ok(replicas) if replicas.streams == 0 => Finding::new(
            "nats replicas",
            FindingSeverity::Doubtful,
            "the queue is not set up yet",
            "Start `postrider ingest` or `postrider delivery`: both create it.",
        )
        .outage_of(Program::Postrider, config),
        // Operators check this before they restart a server, so it is reported at once, without the delay of the
        // problem list.
        Ok(replicas) if !replicas.degraded.is_empty() => {
            let found = format!(
                "Some replicas are missing or lag behind: {}",
                replicas.degraded.join(", ")
            );
            Finding::of(kinds::REPLICAS_MISSING.about("", sentence(&found)).critical())
        }
        Ok(replicas) if replicas.desired == 1 => Finding::new(
            "nats replicas",
            FindingSeverity::Doubtful,
            "each stream has one replica, so mail is lost if the server's disk fails",
            "In production, run three nats-servers and set nats.replicas = 3.",
        ),
        Ok(replicas) => {
            Finding::passed("nats replicas", format!("{}, all current", replicas.desired))
        }
        Err(error) => Finding::new("nats replicas", FindingSeverity::Bad, error, ""),
    }
}

async fn clock(queue: &Queue) -> Finding {
    match queue.clock_difference().await {
        Ok(off) if off.abs() <= MAX_CLOCK_SKEW => {
            Finding::passed("clock", "agrees with the nats-server's")
        }
        Ok(off) => Finding::new(
            "clock",
            FindingSeverity::Doubtful,
            format!("{} s away from the nats-server's", off.as_secs()),
            "Check NTP on this machine and on the nats-server.",
        ),
        Err(error) => {
            Finding::new("clock", FindingSeverity::Doubtful, format!("not compared: {error}"), "")
        }
    }
}

pub(super) async fn redis(config: &Config) -> Vec<Finding> {
    let persistence = match persistence(&config.redis.url).await {
        Ok(persistence) => persistence,
        Err(error) => {
            return vec![redis_failed(config, &error).replacing_problem(&kinds::REDIS_DOWN)];
        }
    };
    let wrong_kind = match deps::history(config).await {
        Ok(history) => history.wrong_kind().await,
        Err(error) => {
            return vec![Finding::new("redis", FindingSeverity::Bad, format!("{error:#}"), "")];
        }
    };
    if let Ok(Some(kind)) = wrong_kind {
        let problem = kinds::REDIS_UNUSABLE.about("", "");
        let found = Finding::new(
            "redis",
            FindingSeverity::Bad,
            format!("is {kind}"),
            kinds::REDIS_UNUSABLE.remedy,
        );
        return vec![Finding { problem: Some(problem.id()), ..found }];
    }
    let durability = match persistence {
        Persistence::Kept => {
            Finding::passed("redis", "reachable, does not evict keys, has an append-only file")
        }
        Persistence::Loading => Finding::new(
            "redis",
            FindingSeverity::Doubtful,
            "is loading its data",
            "Wait until it is ready. Services run without it in the meantime.",
        ),
        Persistence::Lost => Finding::new(
            "redis",
            FindingSeverity::Doubtful,
            "loses idempotency keys when it restarts, and repeated calls then send mail twice",
            "Set appendonly to yes in its configuration.",
        ),
    };
    vec![durability]
}

/// The persistence settings of Redis. Uses a new connection, because only the first call that fails gets the underlying
/// error.
async fn persistence(url: &str) -> Result<Persistence, RedisStateError> {
    let settings = redis_state::Settings {
        connect_timeout: REDIS_TIMEOUT,
        deadline: REDIS_TIMEOUT,
        ..redis_state::Settings::default()
    };
    History::connect(url, settings)?.persistence().await
}

fn redis_failed(config: &Config, error: &RedisStateError) -> Finding {
    let address = address(&config.redis.url);
    if let Some((problem, remedy)) = refused_certificate(error).map(explain) {
        let found = format!("the certificate of {address} is not trusted: {problem}");
        return Finding::new("redis", FindingSeverity::Bad, found, remedy);
    }
    let cause = std::error::Error::source(error).unwrap_or(error);
    let finding =
        |remedy| Finding::new("redis", FindingSeverity::Bad, format!("{address}: {cause}"), remedy);
    if error.is_refused_login() {
        return finding("Put the right password into redis.url: redis://:password@host:port.");
    }
    finding("Start it, or correct redis.url; a firewall may be in the way.")
        .outage_of(Program::Redis, config)
}

/// The host and port, or the socket, in a URL that may have a password.
fn address(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.split_once('?').map_or(rest, |(rest, _)| rest);
    rest.rsplit_once('@').map_or(rest, |(_, address)| address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_no_password() {
        for (url, expected) in [
            ("redis://127.0.0.1:6379", "127.0.0.1:6379"),
            ("rediss://ann:se@cret@redis:6379/1", "redis:6379/1"),
            ("redis+unix:///run/redis.sock?pass=a@b", "/run/redis.sock"),
        ] {
            assert_eq!(address(url), expected);
        }
    }

    #[tokio::test]
    async fn an_unknown_certificate_of_redis_is_named() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = made.signing_key.serialize_der().try_into().unwrap();
        let tls = rustls::ServerConfig::builder().with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut server = rustls::ServerConnection::new(tls.into()).unwrap();
            let _refused = server.complete_io(&mut listener.accept().unwrap().0);
        });
        let mut raw = crate::config::RawConfig::default();
        raw.redis.url = format!("rediss://:secret@{address}");
        let findings = redis(&Config::try_from(raw).unwrap()).await;
        let expected = format!("the certificate of {address} is not trusted: UnknownIssuer");
        assert_eq!(findings[0].found, expected);
        assert!(findings[0].remedy.contains("SSL_CERT_FILE"));
    }
}

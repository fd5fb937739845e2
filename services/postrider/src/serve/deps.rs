//! Connects a service to NATS, Redis and DNS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use access::keys::AwsKeys;
use anyhow::{Context as _, bail};
use control::{DomainDeps, SuppressionDeps};
use futures_util::FutureExt as _;
use ingest::SystemSender;
use message_log::MessageLog;
use model::{Domain, SystemClock};
use queue::{Queue, SetupError};
use records::Records;
use redis_state::{History, Persistence, WrongKind};
use runtime::{Shutdown, Tasks};
use signing::Sealer;
use suppression::Suppressions;
use throttle::Throttle;
use tokens::Keys;
use tracking::LinkKeys;

use super::health_port::ProcessStatus;
use crate::config::Config;

/// How long to wait for the queue at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long ingest waits for an unreachable Redis, which may still be starting.
const REDIS_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the queue, checks its durability and sets it up. Spawns the tasks that synchronize the clock, and
/// compare settings with other processes.
pub(crate) async fn queue(
    config: &Config,
    tasks: &Tasks,
    shutdown: &Shutdown,
) -> anyhow::Result<Queue> {
    let settings = config.nats.settings(config.ingest.max_queue_time());
    let mut queue = with_retries(shutdown, || Queue::connect(settings.clone())).await?;
    let condition = with_retries(shutdown, || queue.check()).await?;
    queue.check_budget(&condition).context("prepare the queue")?;
    if let Some(error) = condition.unreachable {
        tracing::warn!(%error, "sync_interval not checked on every nats-server");
    }
    if config.nats.acks_before_sync() {
        tracing::warn!("nats.sync is allow-lazy: a power cut can lose accepted mail");
    }
    let backup = queue.backup();
    if with_retries(shutdown, || backup.is_restoring()).await? {
        bail!(
            "a restore has not finished, so records are missing; wait for it, or run `postrider restore` again"
        );
    }
    let lanes = with_retries(shutdown, || config.nats.lanes_of(&queue)).await?;
    queue.set_lanes(lanes);
    with_retries(shutdown, || queue.set_up()).await?;
    let mut shared = config.shared();
    shared.insert("nats.lanes".to_owned(), lanes.to_string());
    let process = format!("{} (pid {})", host_name(), std::process::id());
    tasks.spawn_until_shutdown("keep time", queue.sync_clock());
    tasks.spawn_until_shutdown("compare settings", queue.peers().compare(process, shared));
    Ok(queue)
}

/// Like [`queue()`], for feedback. If it serves tracked links, it waits for NATS without a time limit, and the links
/// redirect meanwhile.
pub(crate) async fn queue_of_feedback(
    config: &Config,
    observed: &ProcessStatus,
    tasks: &Tasks,
    shutdown: &Shutdown,
) -> anyhow::Result<Queue> {
    let Some(keys) = link_keys(config, &config.feedback.former_secret_files)? else {
        return queue(config, tasks, shutdown).await;
    };
    let is_outage = |error: &anyhow::Error| {
        let is_transient = error.downcast_ref().is_some_and(SetupError::is_transient);
        is_transient && !shutdown.is_requested()
    };
    let connecting = async {
        loop {
            match queue(config, tasks, shutdown).await {
                Err(error) if is_outage(&error) => {}
                connected => return connected,
            }
        }
    };
    let redirecting =
        feedback::redirect_without_queue(&config.feedback, keys, &observed.metrics, tasks.clone());
    tokio::select! {
        connected = connecting => connected,
        Err(error) = redirecting => Err(error),
    }
}

/// Retries transient errors until the startup timeout.
pub(crate) async fn with_retries<T, F, Trying>(shutdown: &Shutdown, attempt: F) -> anyhow::Result<T>
where
    F: Fn() -> Trying,
    Trying: Future<Output = Result<T, SetupError>>,
{
    let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;
    loop {
        let error = match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let in_time = tokio::time::Instant::now() < deadline && !shutdown.is_requested();
        if !error.is_transient() || !in_time {
            return Err(anyhow::Error::new(error).context("prepare the queue"));
        }
        tracing::warn!(%error, "queue not ready, trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Connects to Redis. Does not wait for an unreachable server. Refuses one that is of the wrong kind, is too old, or
/// evicts keys.
pub(crate) async fn history(config: &Config) -> anyhow::Result<History> {
    let settings = redis_state::Settings {
        retention: config.timeline_retention(),
        ..redis_state::Settings::for_cell(config.redis.cell.clone())
    };
    let history = History::connect(&config.redis.url, settings).context("use redis.url")?;
    match history.wrong_kind().await {
        Ok(Some(WrongKind::Cluster)) => bail!(
            "the Redis at redis.url is a Redis Cluster, which Postrider cannot use: mail would be sent twice, and limits \
             would not be shared; use one primary, with Sentinel or a managed service for failover"
        ),
        Ok(Some(WrongKind::Sentinel)) => bail!(
            "the Redis at redis.url is a Sentinel; write redis+sentinel://host1:26379,host2:26379/NAME, with the NAME of \
             the primary"
        ),
        // A process must be able to start in the middle of a failover.
        Ok(Some(WrongKind::Replica)) => tracing::warn!(
            "the Redis at redis.url is a replica, going on without it until it takes writes"
        ),
        Ok(None) | Err(_) => {}
    }
    if let Ok(Some(version)) = history.outdated_version().await {
        bail!(
            "the Redis at redis.url has version {version}, which lacks necessary commands: mail would be sent twice; \
             run Redis 7.0 or later"
        );
    }
    match history.eviction().await {
        Ok(None) => {}
        Ok(Some(policy)) => bail!(
            "the Redis at redis.url drops keys when its memory is full (maxmemory-policy is {policy}): mail would be \
             sent twice, and limits would be exceeded; set its maxmemory-policy to noeviction"
        ),
        Err(error) => tracing::debug!(%error, "redis eviction policy not checked"),
    }
    Ok(history)
}

/// Waits until Redis has loaded its data. Before that, a call that is repeated after a full restart
/// would send mail twice.
async fn await_keys(history: &History, shutdown: &Shutdown) {
    let deadline = tokio::time::Instant::now() + REDIS_TIMEOUT;
    let mut is_logged = false;
    while !shutdown.is_requested() {
        match history.persistence().await {
            Ok(Persistence::Kept) => return,
            Ok(Persistence::Lost) => {
                return tracing::warn!(
                    "redis loses idempotency keys when it restarts, and repeated calls then send mail twice: set \
                     appendonly to yes in its configuration"
                );
            }
            Ok(Persistence::Loading) if !is_logged => {
                is_logged = true;
                tracing::info!("redis is loading its data, waiting for it");
            }
            Ok(Persistence::Loading) => {}
            Err(_) if tokio::time::Instant::now() < deadline => {}
            Err(error) => {
                return tracing::warn!(%error, "redis does not respond, starting without idempotency keys");
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The message log, if there is a database. It connects when it is first used.
pub(crate) fn message_log(config: &Config) -> Option<MessageLog> {
    config.message_log.clone().map(MessageLog::new)
}

/// The limits all workers share, with the heartbeat running in `tasks`.
pub(crate) fn throttle(config: &Config, tasks: &Tasks) -> anyhow::Result<Throttle> {
    let settings = throttle::Settings::for_worker(config.redis.cell.clone(), process_name());
    let address = redis_state::Address::parse(&config.redis.url).context("use redis.url")?;
    let locate = move || {
        let address = address.clone();
        async move { address.primary().await }.boxed()
    };
    let (throttle, heartbeat) = Throttle::connect_through(Box::new(locate), settings);
    // It ends when the last clone of the throttle is dropped.
    tasks.spawn_vital("throttle heartbeat", heartbeat.map(Ok));
    Ok(throttle)
}

/// The dependencies of ingest and control, which share a process.
pub(crate) async fn api(
    config: &Config,
    records: &Records,
    suppressions: &Suppressions,
    observed: &ProcessStatus,
    shutdown: &Shutdown,
) -> anyhow::Result<(ingest::Deps, control::Deps)> {
    let history = history(config).await?;
    await_keys(&history, shutdown).await;
    let domains = domains(config)?;
    let log = message_log(config);
    let ingest = ingest::Deps {
        queue: records.queue().clone(),
        records: records.clone(),
        history: history.clone(),
        log: log.clone(),
        clock: Arc::new(SystemClock),
        links: config.feedback.tracking_url.clone().zip(link_keys(config, &[])?),
        aws_keys: aws_keys(config)?,
        unsubscribe_url: config.feedback.unsubscribe_url.clone(),
        sealer: domains.sealer.clone(),
        dns: Arc::clone(&domains.dns),
        system_sender: system_sender(config),
        suppressions: suppressions.clone(),
        health: observed.health.of("ingest"),
        metrics: observed.metrics.clone(),
        traces: observed.traces.clone(),
    };
    let control = control::Deps {
        queue: records.queue().clone(),
        records: records.clone(),
        history,
        log,
        clock: Arc::new(SystemClock),
        domains,
        suppressions: SuppressionDeps { known: suppressions.clone(), rules: config.suppression },
        webhook_addresses: config.events.webhooks.dialable(),
        has_unsubscribe_page: config.feedback.unsubscribe_url.is_some(),
        notices: config.notices.settings.clone(),
        login: config.login.clone(),
        session_lifetime: config.console.session_lifetime,
        max_queue_time: config.ingest.max_queue_time(),
        metrics: observed.metrics.clone(),
    };
    Ok((ingest, control))
}

/// The From address of Postrider's own mail.
fn system_sender(config: &Config) -> SystemSender {
    if let Some(from) = config.notices.from.clone() {
        return SystemSender::Chosen(from);
    }
    let host = config.domains.publishing.as_ref().map(|names| names.return_path_host.clone());
    let host = host.or_else(|| config.delivery.ehlo_name.clone());
    let host = host.filter(|host| host.parse::<Domain>().is_ok());
    SystemSender::Postmaster(host.unwrap_or_else(|| "postrider.internal".to_owned()))
}

/// The dependencies for sending domains. Their records are checked with delivery's DNS servers.
fn domains(config: &Config) -> anyhow::Result<DomainDeps> {
    let dns = routing::Records::new(config.delivery.dns_servers.clone());
    Ok(DomainDeps {
        sealer: config.domains.sealer()?,
        publishing: config.domains.publishing.clone(),
        tracking_url: config.feedback.tracking_url.clone(),
        dns: Arc::new(dns.context("prepare DNS")?),
        check_interval: config.domains.check_interval,
    })
}

/// The dependencies of a delivery worker.
pub(crate) async fn delivery(
    config: &Config,
    records: &Records,
    suppressions: Suppressions,
    observed: &ProcessStatus,
    tasks: &Tasks,
    hook: Option<Arc<dyn delivery::Hook>>,
) -> anyhow::Result<delivery::Deps> {
    Ok(delivery::Deps {
        queue: records.queue().clone(),
        records: records.clone(),
        history: history(config).await?,
        throttle: throttle(config, tasks)?,
        clock: Arc::new(SystemClock),
        suppressions,
        sealer: config.domains.sealer()?,
        return_path_keys: return_path(config, &[])?.map(|(_, keys)| keys),
        // Ingest and feedback refuse to start without these keys. A worker can still send.
        link_keys: link_keys(config, &[]).ok().flatten(),
        unsubscribe_url: config.feedback.unsubscribe_url.clone(),
        hook,
        health: observed.health.of("delivery"),
        metrics: observed.metrics.clone(),
        traces: observed.traces.clone(),
    })
}

/// The host that receives bounces, and the keys for return paths, including those of `former`
/// secrets. `None` if return paths are not configured.
pub(crate) fn return_path(
    config: &Config,
    former: &[PathBuf],
) -> anyhow::Result<Option<(Domain, Keys)>> {
    let (Some(sealer), Some(publishing)) = (config.domains.sealer()?, &config.domains.publishing)
    else {
        return Ok(None);
    };
    let host = publishing.return_path_host.parse();
    let host = host.context("use domains.return_path_host")?;
    let (current, former) = derived_keys(&sealer, former, "return paths")?;
    Ok(Some((host, Keys::new(&current, &former))))
}

/// The keys of tracked links, including those of `former` secrets. `None` if `feedback.tracking_url` is not set.
pub(crate) fn link_keys(config: &Config, former: &[PathBuf]) -> anyhow::Result<Option<LinkKeys>> {
    if config.feedback.tracking_url.is_none() {
        return Ok(None);
    }
    let context = "use feedback.tracking_url";
    config.domains.check_return_path_settings().context(context)?;
    let sealer = config.domains.sealer()?.context(context)?;
    let (current, former) = derived_keys(&sealer, former, "tracked links")?;
    Ok(Some(LinkKeys::new(&current, &former)))
}

/// The keys from which the AWS credentials of API keys derive. `None` if there is no secret.
fn aws_keys(config: &Config) -> anyhow::Result<Option<AwsKeys>> {
    let Some(sealer) = config.domains.sealer()? else {
        return Ok(None);
    };
    let (ids, _) = derived_keys(&sealer, &[], "AWS access key ids")?;
    let (secrets, _) = derived_keys(&sealer, &[], "AWS secret access keys")?;
    Ok(Some(AwsKeys::new(&ids, &secrets)))
}

/// The key for `purpose` that derives from the current secret, and those from the secrets in the files `former`.
fn derived_keys(
    current: &Sealer,
    former: &[PathBuf],
    purpose: &'static str,
) -> anyhow::Result<([u8; 32], Vec<[u8; 32]>)> {
    let derive = |sealer: &Sealer| {
        let key = sealer.derive(purpose);
        key.with_context(|| format!("make the key of {purpose}"))
    };
    let former = former.iter().map(|file| {
        let context = || format!("read feedback.former_secret_files: {}", file.display());
        let secret = std::fs::read_to_string(file).with_context(context)?;
        derive(&Sealer::new(&secret).with_context(context)?)
    });
    Ok((derive(current)?, former.collect::<anyhow::Result<_>>()?))
}

/// The dependencies of feedback. `None` if return paths are not configured.
pub(crate) async fn feedback(
    config: &Config,
    records: &Records,
    observed: &ProcessStatus,
) -> anyhow::Result<Option<feedback::Deps>> {
    let return_path = return_path(config, &config.feedback.former_secret_files)?;
    let Some((host, keys)) = return_path else {
        return Ok(None);
    };
    Ok(Some(feedback::Deps {
        queue: records.queue().clone(),
        records: records.clone(),
        history: history(config).await?,
        log: message_log(config),
        clock: Arc::new(SystemClock),
        keys,
        link_keys: link_keys(config, &config.feedback.former_secret_files)?,
        host,
        own_source: feedback::config::SourceAddress {
            name: config.delivery.source.clone(),
            address: config.delivery.source_address,
            ehlo_name: config.delivery.ehlo_name.clone(),
        },
        dns_servers: config.delivery.dns_servers.clone(),
        health: observed.health.of("feedback"),
        metrics: observed.metrics.clone(),
        traces: observed.traces.clone(),
    }))
}

/// The dependencies of the events service.
pub(crate) fn events(
    config: &Config,
    records: &Records,
    observed: &ProcessStatus,
) -> anyhow::Result<events::Deps> {
    Ok(events::Deps {
        queue: records.queue().clone(),
        records: records.clone(),
        sealer: config.domains.sealer()?,
        log: message_log(config),
        clock: Arc::new(SystemClock),
        health: observed.health.of("events"),
        metrics: observed.metrics.clone(),
    })
}

/// A unique name for this process: "host-1234".
pub(crate) fn process_name() -> String {
    format!("{}-{}", host_name(), std::process::id())
}

/// This machine's name.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

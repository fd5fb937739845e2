//! Runs a world: real workers, on the simulated edges.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use delivery::config::{DaneMode, RawConfig, RawProvider, RawProviderLimits};
use delivery::{Delivery, Deps};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::{
    Action, Body, ByteSize, Clock as _, Event, Issuer, Job, JobId, Labels, MailRule, MessageId,
    Packing, RecipientKey, Selection, SystemClock, Timestamp,
};
use queue::{Batching, Queue, Recipients, SyncPolicy, WaitReason};
use records::Records;
use runtime::{Shutdown, Tasks};
use telemetry::{Metrics, Telemetry};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{Instant, sleep, sleep_until};

use crate::edges::mx_hosts::MxHosts;
use crate::edges::{dns, nats, redis, throttle_redis};
use crate::world::{BODY, Behaviour, Block, Campaign, Destination, Group, Start, World};

const NATS: &str = "127.0.0.1:4222";
const REDIS: &str = "127.0.0.1:6379";
const THROTTLE_REDIS: &str = "127.0.0.1:6380";
const DNS: &str = "127.0.0.1:53";
/// As in ingest: the most jobs of one call that are being stored.
const STORED_AT_ONCE: usize = 256;
/// A world ends when its queue is empty, or when all its mail should have expired.
const LONGEST: Duration = Duration::from_secs(3800);

/// What has happened in a world. Times count from its start.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// For each campaign, and then each probe: which of its messages were accepted, and when.
    pub(crate) accepted: Vec<Vec<(u32, Duration)>>,
    /// For each group, how many attempts it has refused for a block.
    pub(crate) blocked: Vec<u32>,
    /// For each group, the most connections that were open at once.
    pub(crate) most_connections: Vec<usize>,
    /// The final events of the jobs.
    pub(crate) events: Vec<Event>,
    /// The most jobs that one worker had in progress.
    pub(crate) most_in_progress: usize,
    /// The most jobs that were ready in one stream, and not pulled.
    pub(crate) most_unpulled: usize,
    /// The messages that the job streams have at the end.
    pub(crate) left: usize,
}

/// The settings of a queue on `server`.
pub(crate) fn queue_settings(server: &str, lanes: u32) -> queue::Settings {
    queue::Settings {
        servers: vec![format!("nats://{server}")],
        credentials_file: None,
        monitors: Vec::new(),
        sync: SyncPolicy::AllowLazy,
        ordered_disks: false,
        replicas: 1,
        lanes,
        spread_domains: Vec::new(),
        event_bytes: ByteSize(64 << 20),
        event_age: Duration::from_secs(3600),
        body_age: Duration::from_secs(3600),
        ack_wait: Duration::from_secs(30),
    }
}

/// Runs `world` to its end.
pub(crate) fn run(world: &World) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_to_end(Arc::new(world.clone())))
}

async fn run_to_end(world: Arc<World>) -> anyhow::Result<Outcome> {
    let nats = nats::Server::start(TcpListener::bind(NATS).await?);
    let message_cost = Duration::from_secs(1) / world.capacity;
    let redis = redis::Server::start(TcpListener::bind(REDIS).await?, message_cost);
    // A single worker runs as in an outage of Redis: its local share is the whole limit.
    if world.workers.len() > 1 {
        throttle_redis::start(TcpListener::bind(THROTTLE_REDIS).await?)?;
    }
    let mx_hosts = MxHosts::start(TcpListener::bind("0.0.0.0:25").await?, &world);
    tokio::spawn(dns::serve(UdpSocket::bind(DNS).await?, Arc::clone(&world)));
    let queue = Queue::connect(queue_settings(NATS, world.lanes)).await?;
    queue.set_up().await?;

    let began = Instant::now();
    let mut metrics = Vec::new();
    for life in world.workers.clone() {
        let own = Telemetry::start(telemetry::Settings::default())?.metrics;
        metrics.push(own.clone());
        let working = work(Arc::clone(&world), life, own);
        tokio::spawn(async { working.await.expect("a worker has failed") });
    }
    let tasks = Tasks::new(Shutdown::default());
    let records = Records::new(&queue, &tasks, tasks.shutdown());
    let all = world.campaigns.iter().chain(&world.probes).cloned().enumerate();
    let submissions = all.map(|(number, campaign)| {
        let group = world.groups[campaign.group].clone();
        tokio::spawn(submit(records.clone(), number, campaign, group))
    });
    let submissions: Vec<_> = submissions.collect();

    let left = || ["q.>", "ds.>", "dr.>"].iter().map(|filter| nats.messages(filter)).sum();
    let mut most_in_progress = 0;
    let mut most_unpulled = 0;
    while began.elapsed() < LONGEST
        && (left() > 0 || submissions.iter().any(|it| !it.is_finished()))
    {
        sleep(Duration::from_secs(4)).await;
        most_unpulled = nats.most_unpulled_jobs().max(most_unpulled);
        for worker in &metrics {
            most_in_progress = most_in_progress.max(in_progress(worker)?);
        }
    }
    let mut accepted = vec![Vec::new(); submissions.len()];
    for submission in submissions {
        submission.await??;
    }
    for (recipient, at) in mx_hosts.ledger.lock().iter() {
        let (campaign, message) = recipient.split_once('-').context("unknown recipient")?;
        accepted[campaign.parse::<usize>()?].push((message.parse()?, *at - began));
    }
    let events = redis.completion_records().into_iter();
    let events = events.map(|event| api::decode_event(&event)).collect::<Result<_, _>>()?;
    let blocked = mx_hosts.blocked.lock().clone();
    let most_connections = mx_hosts.most_connections.lock().clone();
    Ok(Outcome {
        accepted,
        blocked,
        most_connections,
        events,
        most_in_progress,
        most_unpulled,
        left: left(),
    })
}

fn in_progress(metrics: &Metrics) -> anyhow::Result<usize> {
    let text = metrics.text()?;
    let line = text.lines().find(|line| line.starts_with("postrider_delivery_jobs_in_hand"));
    Ok(line.and_then(|line| line.rsplit(' ').next()).unwrap_or("0").parse()?)
}

/// Runs a worker from its start until its stop.
async fn work(
    world: Arc<World>,
    (start, stop): (Duration, Option<Duration>),
    metrics: Metrics,
) -> anyhow::Result<()> {
    let shutdown = Shutdown::default();
    if let Some(stop) = stop {
        let shutdown = shutdown.clone();
        tokio::spawn(async move {
            sleep(stop).await;
            shutdown.request();
        });
    }
    sleep(start).await;
    let queue = Queue::connect(queue_settings(NATS, world.lanes)).await?;
    let tasks = Tasks::new(Shutdown::default());
    // The time for a send lock stands for the CPU, and must not count as an outage.
    let patient = redis_state::Settings { deadline: LONGEST, ..redis_state::Settings::default() };
    let assumed_workers = world.workers.len() as u32;
    let settings = throttle::Settings { assumed_workers, ..throttle::Settings::default() };
    let (throttle, heartbeat) =
        throttle::Throttle::connect(&format!("redis://{THROTTLE_REDIS}"), settings)?;
    tokio::spawn(heartbeat);
    let deps = Deps {
        records: Records::new(&queue, &tasks, tasks.shutdown()),
        queue,
        history: redis_state::History::connect(&format!("redis://{REDIS}"), patient)?,
        throttle,
        clock: Arc::new(SystemClock),
        suppressions: suppression::Suppressions::default(),
        sealer: None,
        return_path_keys: None,
        link_keys: None,
        unsubscribe_url: None,
        hook: None,
        health: runtime::Health::default().of("delivery"),
        metrics,
        traces: telemetry::Traces::default(),
    };
    Delivery::prepare(config(&world).try_into()?, deps, "worker.test")?.run(shutdown).await
}

/// The defaults, but for the window, the starting rate, and the policies that the world's DNS does not have.
fn config(world: &World) -> RawConfig {
    let mut config = RawConfig {
        dns_servers: vec![DNS.to_owned()],
        dialable: vec!["10.0.0.0/8".to_owned()],
        window: world.window,
        end_of_data_timeout: "1min".to_owned(),
        ..RawConfig::default()
    };
    config.limits.start_rate = "1000/s".to_owned();
    config.tls.dane = DaneMode::Off;
    config.tls.mta_sts = false;
    for (number, group) in world.groups.iter().enumerate() {
        let rate = match group.behaviour {
            Behaviour::Limited(rate) => Some(format!("{rate}/s")),
            Behaviour::HiddenLimit(_) => None,
            _ => continue,
        };
        config.providers.push(RawProvider {
            name: format!("provider{number}"),
            mx: vec![format!(".mx{number}.test")],
            limits: RawProviderLimits { rate, ..RawProviderLimits::default() },
            tls: Default::default(),
            chunking: None,
        });
    }
    config
}

/// Stores the jobs of a campaign at its time, as ingest does. Suspends, resumes or retries it, as control does.
async fn submit(
    records: Records,
    number: usize,
    campaign: Campaign,
    Group { domains, behaviour, .. }: Group,
) -> anyhow::Result<()> {
    let began = Instant::now();
    let due_at = SystemClock.now() + campaign.due_at();
    let rules = records.follow::<MailRule>().await;
    let suspension = suspension(number, &campaign)?;
    let revision = match campaign.start {
        Start::Resumed(_) => Some(rules.set(&suspension.key(), &suspension).await?),
        Start::AtOnce | Start::Scheduled(_) | Start::Retried(_) => None,
    };
    sleep_until(began + campaign.submitted_at).await;
    let publisher = &records.queue().publisher();
    let mut messages: Vec<u32> = (0..campaign.messages).collect();
    messages.chunks_mut(1000).for_each(|call| call.sort_by_key(|message| message % domains));
    let jobs = messages.into_iter().map(|message| {
        let destination = Destination { group: campaign.group, number: message % domains };
        let recipient = format!("{number}-{message}@{}", destination.domain());
        job(number, &campaign, behaviour, &recipient, due_at)
    });
    let recipients = Recipients::of(campaign.messages as usize);
    let is_retried = matches!(campaign.start, Start::Retried(_));
    let storing = stream::iter(jobs).map(|job| async move {
        let job = job?;
        let payload = api::encode_job(&job).into();
        match job.send_at.or(is_retried.then_some(job.expires_at)) {
            Some(at) => {
                publisher
                    .wait((&job).into(), WaitReason::Time, at, payload, Batching::Allowed)
                    .await?
            }
            None => publisher.submit((&job).into(), recipients, job.expires_at, payload).await?,
        }
        anyhow::Ok(())
    });
    storing.buffered(STORED_AT_ONCE).try_collect::<()>().await?;
    sleep_until(began + campaign.due_at()).await;
    if let Some(revision) = revision {
        rules.remove(&suspension.key(), revision).await?;
    } else if is_retried {
        let selection = &suspension.selection;
        let retry = api::encode_retry(selection);
        publisher.request_review(selection.tenant.as_ref(), due_at, retry).await?;
    }
    Ok(())
}

fn suspension(number: usize, campaign: &Campaign) -> anyhow::Result<MailRule> {
    Ok(MailRule {
        action: Action::Suspend,
        selection: Selection {
            tenant: Some(format!("tenant{}", campaign.tenant).parse()?),
            campaign: Some(number.to_string()),
            ..Selection::default()
        },
        at: SystemClock.now(),
        until: SystemClock.now() + 2 * LONGEST,
        issuer: Issuer::Tenant,
        by: "ann".to_owned(),
        reason: "wrong price".to_owned(),
        hold: None,
    })
}

fn job(
    number: usize,
    campaign: &Campaign,
    behaviour: Behaviour,
    recipient: &str,
    due_at: Timestamp,
) -> anyhow::Result<Job> {
    let body = Bytes::from_static(BODY);
    let needs_name = matches!(campaign.start, Start::Resumed(_) | Start::Retried(_))
        || behaviour == Behaviour::Blocks(Block::Campaign);
    let name = if needs_name { number.to_string() } else { String::new() };
    let message_id = MessageId::fresh();
    Ok(Job {
        id: if campaign.messages == 1 { message_id.first_job_id() } else { JobId::fresh() },
        message_id,
        tenant: format!("tenant{}", campaign.tenant).parse()?,
        class: campaign.class,
        sender: Some("shop@sender.test".parse()?),
        from_domain: "sender.test".parse()?,
        recipient: recipient.parse()?,
        recipient_key: RecipientKey::from_bytes([0; 8]),
        // The guard would hold back the first attempts of a named campaign.
        attempt: u32::from(needs_name),
        accepted_at: SystemClock.now(),
        send_at: matches!(campaign.start, Start::Scheduled(_)).then_some(due_at),
        expires_at: due_at + campaign.lifetime,
        labels: Labels { campaign: name, ..Labels::default() },
        pool: None,
        dsn: model::Dsn::default(),
        require_tls: false,
        tls_optional: false,
        wants_bounce_mail: false,
        traceparent: String::new(),
        checksum: Job::checksum_of(&Bytes::new(), &[], Job::hash_of_body(&body)),
        recipient_header: Bytes::new(),
        body_size: body.len() as u64,
        is_tracked: false,
        values: Vec::new(),
        postponed_for: None,
        obeyed_suppressions: model::ObeyedSuppressions::default(),
        summary: Arc::default(),
        packing: Packing::Plain,
        body: Body::Inline(body),
    })
}

//! `make bench WHAT=log`: fills the message log with generated events, and times the questions that users ask.
//!
//! The events go through the stream EVENTS and the events service, and the questions through the API. Every answer is
//! compared with the generated mail.

mod mail;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::{Dimension, Interval, SearchRequest, StatisticsRequest};
use clap::Args;
use cli::{ApiClient, ServerArgs};
use model::{Clock as _, SystemClock};
use postrider::config::{Nats, RawConfig};
use postrider::local::{Child, Service, Stack, StackOptions};
use prost::Message as _;
use queue::Queue;
use tests::{PATIENCE, eventually, meter};
use tokio::time::Instant;

use self::mail::{MAIL_PER_RECIPIENT, Mail, TENANT};

/// The messages that are published before the writer has to catch up. They fit into the stream.
const CHUNK: usize = 100_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DAY: Duration = Duration::from_secs(86_400);

/// Flags of `bench log`.
#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// The number of events. A message has 2.5.
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1000..))]
    events: u32,

    /// Spread the mail over this many days before now. With 1, a day's statistics cover all of it.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..30))]
    days: u32,

    /// Keep the database in this new directory, and serve it after the benchmark until you press Enter.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

pub(crate) async fn run(args: &LogArgs) -> anyhow::Result<()> {
    // Not in /tmp, which may be in memory.
    let temporary = tempfile::tempdir_in("/var/tmp").context("make a directory")?;
    let dir = std::path::absolute(args.keep.as_deref().unwrap_or(temporary.path()))?;
    ensure!(!dir.join("postgres").exists(), "--keep: is not new");
    let period = DAY * args.days;
    let mail = Mail {
        messages: args.events as usize * 2 / 5 / MAIL_PER_RECIPIENT * MAIL_PER_RECIPIENT,
        start: SystemClock.now() - period - Duration::from_secs(60),
        period,
    };
    let mut stack = start(dir.clone()).await?;
    write(&mut stack, &mail).await?;
    stack.stop().await?;

    // Ingest would copy all these events into Redis, so it gets an empty queue.
    std::fs::remove_dir_all(dir.join("nats")).context("remove the queue")?;
    let mut stack = start(dir).await?;
    stack.start_ingest().await?;
    let url = stack.url();
    let key = stack.keys()[0].clone();
    let client = ServerArgs::new(url.clone(), key.clone()).client()?;
    search(&client, &mail).await?;
    count(&client, &mail).await?;
    if args.keep.is_some() {
        let config = stack.config_file();
        println!("export POSTRIDER_SERVER={url} POSTRIDER_API_KEY={key}");
        println!("The configuration is in {}.", config.display());
        println!("Press Enter to stop.");
        tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    }
    stack.stop().await
}

async fn start(dir: PathBuf) -> anyhow::Result<Stack> {
    let mut config = RawConfig::default();
    config.nats.event_bytes = "512MiB".into();
    let options =
        StackOptions { program: crate::program()?, dir, tenants: vec![TENANT.into()], config };
    let mut stack = Stack::start(options).await?;
    stack.start_postgres().await?;
    Ok(stack)
}

/// Lets the events service write all of `mail`, and prints what that costs.
async fn write(stack: &mut Stack, mail: &Mail) -> anyhow::Result<()> {
    stack.start_service(&Service::new("events", "events-service"))?;
    let nats = Nats::try_from(stack.reconfigure(|_| {})?.nats.clone())?;
    let queue = Queue::connect(nats.settings(Duration::ZERO)).await?;
    eventually("the log has its tables", PATIENCE, async || {
        Ok(stack.postgres()?.query("TABLE event").await.ok())
    })
    .await?;
    let writer = stack.service("events")?.pid();
    let database = Child::pid(stack.postgres()?.child());
    let began = Instant::now();
    let mut events = 0;
    for first in (0..mail.messages).step_by(CHUNK) {
        let end = mail.messages.min(first + CHUNK);
        events += publish(&queue, mail, first..end).await?;
        // The writer keeps the order of the stream.
        let last = mail.id(end - 1).first_job_id();
        let count = format!("SELECT count(*) FROM event WHERE job = '{last}'");
        let expected = (mail.events(end - 1)?.len() - 1).to_string();
        eventually("the log has caught up", 5 * PATIENCE, async || {
            tokio::time::sleep(POLL_INTERVAL).await;
            Ok((stack.postgres()?.query(&count).await? == expected).then_some(()))
        })
        .await?;
        eprintln!("{events} events written after {:.0?}", began.elapsed());
    }
    let rate = events as f64 / began.elapsed().as_secs_f64();
    println!("{events} events of {} messages: {rate:.0} a second", mail.messages);
    for (name, pid) in [("events service", writer), ("PostgreSQL", database)] {
        let used = meter::cpu(pid.as_slice())?.as_secs_f64() * 1e6 / events as f64;
        println!("{name}: {used:.1} us of CPU for each event");
    }
    let size = "SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables";
    let wal = "SELECT pg_current_wal_lsn() - '0/0'";
    for (name, query) in [("tables and indexes", size), ("WAL", wal)] {
        let bytes: f64 = stack.postgres()?.query(query).await?.parse()?;
        let each = bytes / mail.messages as f64;
        println!("{name}: {each:.0} bytes for each message");
    }
    queue.close().await;
    Ok(())
}

/// Publishes the events of some messages, and returns how many these are.
async fn publish(
    queue: &Queue,
    mail: &Mail,
    numbers: std::ops::Range<usize>,
) -> anyhow::Result<usize> {
    let (recorder, publishing) = queue.event_recorder(api::encode_batch);
    let recording = async move {
        let mut count = 0;
        for number in numbers {
            for event in mail.events(number)? {
                recorder.record(event.encode_to_vec()).await?;
                count += 1;
            }
        }
        Ok(count)
    };
    tokio::join!(recording, publishing).0
}

/// Times searches. Each run asks for another message, so that it does not find the pages of the run before.
async fn search(client: &ApiClient, mail: &Mail) -> anyhow::Result<()> {
    type Fill = fn(&mut SearchRequest, &Mail, usize);
    let searches: [(&str, usize, usize, Fill); 6] = [
        ("a recipient's mail", 100, MAIL_PER_RECIPIENT, |ask, mail, number| {
            ask.recipient = mail.recipient(number);
        }),
        ("the beginning of an address", 100, MAIL_PER_RECIPIENT, |ask, mail, number| {
            ask.recipient_prefix = mail.recipient(number);
            ask.recipient_prefix.pop();
        }),
        ("a beginning that all addresses have", 20, 100, |ask, _, _| {
            ask.recipient_prefix = "customer".into();
        }),
        ("the newest 100", 20, 100, |_, _, _| {}),
        ("one subject among all", 5, 1, |ask, _, number| {
            ask.subject = Mail::order(number);
        }),
        ("one tag among all", 5, 1, |ask, _, number| {
            ask.tags = vec![format!("order={}", Mail::order(number))];
        }),
    ];
    for (name, runs, expected, fill) in searches {
        time(name, runs, async |run| {
            let mut request = SearchRequest {
                since: Some(api::timestamp_to_wire(mail.start)),
                ..SearchRequest::default()
            };
            fill(&mut request, mail, (run + 1) * 104_729 % mail.messages);
            let found = client.log().search(request).await?.into_inner().entries;
            ensure!(found.len() == expected, "{} results", found.len());
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Times the statistics of the last day, and checks those of all mail.
async fn count(client: &ApiClient, mail: &Mail) -> anyhow::Result<()> {
    let all = client.log().statistics(StatisticsRequest::default()).await?;
    let all = all.into_inner().total.unwrap_or_default();
    let bounced = (0..mail.messages).filter(|number| Mail::is_bounced(*number));
    let bounced = bounced.count() as u64;
    ensure!(
        (all.delivered, all.bounced) == (mail.messages as u64 - bounced, bounced),
        "the statistics are wrong: {all:?}"
    );
    let since = api::timestamp_to_wire(mail.start + mail.period - DAY);
    for (name, interval, dimension) in [
        ("a day by hour and provider", Interval::Hour, Dimension::Provider),
        ("a day by campaign", Interval::Unspecified, Dimension::Campaign),
    ] {
        let request = StatisticsRequest {
            since: Some(since),
            interval: interval.into(),
            group_by: vec![dimension.into()],
            ..StatisticsRequest::default()
        };
        time(name, 10, async |_| {
            let answer = client.log().statistics(request.clone()).await?;
            ensure!(!answer.into_inner().rows.is_empty(), "no rows");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Prints the median and the longest time of `runs` calls.
async fn time(
    name: &str,
    runs: usize,
    call: impl AsyncFn(usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut times = Vec::new();
    for run in 0..runs {
        let began = Instant::now();
        call(run).await.with_context(|| name.to_owned())?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    let [median, longest] = [0.5, 1.0].map(|part| meter::quantile(&mut times, part));
    println!("{name}: {median:.1} ms, at most {longest:.1} ms in {runs} runs");
    Ok(())
}

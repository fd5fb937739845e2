//! Sends the same mail without the events service, with one that has no webhook, and with a webhook that takes every
//! event in batches. Also measures the time from an event to its webhook on an idle cluster.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{AddWebhookRequest, WebhookSettings};
use cli::ServerArgs;
use model::Timestamp;
use tests::meter::median;
use tests::{ADMIN_KEY, Api, Hook, Receiver, letter};

use crate::cell::{Cell, KEY, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 24_000;
/// `accepted` and `delivered`.
const EVENTS_PER_MESSAGE: usize = 2;
/// The messages that are sent one by one, and the pause after each.
const IDLE_MESSAGES: usize = 40;
const IDLE_PAUSE: Duration = Duration::from_millis(100);

const MODES: [(Mode, &str); 3] = [
    (Mode::NoService, "no events service"),
    (Mode::NoWebhook, "events service, no webhook"),
    (Mode::Batches, "webhook, batches of 500"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    NoService,
    NoWebhook,
    Batches,
}

/// The results of a run. With a webhook, also the p95 of its delay in milliseconds: under load, and when idle.
struct Run {
    figures: Figures,
    delays: Option<(f64, f64)>,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut runs = MODES.map(|_| Vec::new());
    for round in 0..bench.runs {
        // Rotate the order, so that a machine that slows down favours none.
        for turn in 0..MODES.len() {
            let number = (round + turn) % MODES.len();
            runs[number].push(through(bench, MODES[number].0).await?);
        }
    }
    for ((_, name), with) in MODES.iter().zip(&runs) {
        let cpu = |(with, without): (&Run, &Run)| {
            with.figures.cpu_s_per_1000 / without.figures.cpu_s_per_1000
        };
        let (loaded, idle) = with.iter().filter_map(|run| run.delays).unzip();
        let more = [
            ("times_cpu", median(with.iter().zip(&runs[0]).map(cpu).collect())),
            ("webhook_p95_ms", median(loaded)),
            ("idle_webhook_p95_ms", median(idle)),
        ];
        let figures: Vec<Figures> = with.iter().map(|run| run.figures.clone()).collect();
        let mut row = Row::of(name, "postrider", &figures);
        row.more.splice(0..0, more.into_iter().filter_map(|(name, value)| Some((name, value?))));
        table.add(row);
    }
    Ok(())
}

async fn through(bench: &Bench, mode: Mode) -> anyhow::Result<Run> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let receiver = Receiver::start().await?;
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config| {
            config.events.webhooks.allowed_networks = vec!["127.0.0.0/8".into()];
            config.ingest.admin_key_sha256 = Some(access::secret::key_sha256(ADMIN_KEY));
        },
    };
    let mut cell = Cell::start(&dir, layout).await?;
    if mode != Mode::NoService {
        cell.start_service("events-service")?;
    }
    cell.start_worker("worker", &[])?;
    if mode == Mode::Batches {
        add_webhook(&cell, &receiver).await?;
    }
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    if mode == Mode::Batches {
        receiver.receive("all", WARM_UP * EVENTS_PER_MESSAGE).await?;
    }
    let load =
        Load { messages: MESSAGES / bench.part, size: 10 << 10, to: ONE_PROVIDER, flags: &[] };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    let mut delays = None;
    if mode == Mode::Batches {
        let loaded = receiver.receive("all", load.messages * EVENTS_PER_MESSAGE).await?;
        delays = Some((p95_ms(&loaded)?, p95_ms(&one_by_one(&cell, &receiver).await?)?));
    }
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(Run { figures, delays })
}

async fn add_webhook(cell: &Cell, receiver: &Receiver) -> anyhow::Result<()> {
    let settings =
        WebhookSettings { url: receiver.url("all"), batch_size: 500, ..WebhookSettings::default() };
    let request =
        AddWebhookRequest { tenant: "bench".into(), name: "all".into(), settings: Some(settings) };
    let client = ServerArgs::new(cell.url(), ADMIN_KEY.to_owned()).client()?;
    client.webhooks().add(request).await?;
    Ok(())
}

async fn one_by_one(cell: &Cell, receiver: &Receiver) -> anyhow::Result<Vec<Hook>> {
    let api = Api::anonymous(&cell.url())?.with_key(KEY)?;
    let mut hooks = Vec::new();
    for _ in 0..IDLE_MESSAGES {
        api.submit(letter("ann@p0.bench.example")).await?;
        hooks.extend(receiver.receive("all", EVENTS_PER_MESSAGE).await?);
        tokio::time::sleep(IDLE_PAUSE).await;
    }
    Ok(hooks)
}

/// The 95th percentile of the time from each event to the arrival of its request.
fn p95_ms(hooks: &[Hook]) -> anyhow::Result<f64> {
    let mut delays = Vec::new();
    for hook in hooks {
        for object in hook.objects() {
            let occurred_at: Timestamp =
                object["timestamp"].as_str().unwrap_or_default().parse()?;
            delays.push(hook.at.duration_since(occurred_at));
        }
    }
    delays.sort();
    let p95 = delays.get(delays.len() * 95 / 100).context("no webhook arrived")?;
    Ok(p95.as_secs_f64() * 1000.0)
}

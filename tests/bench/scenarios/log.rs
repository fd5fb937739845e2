//! Sends the same mail without the message log, with it, and with its content kept. The CPU time includes the events
//! service and the database. Also measures how far the log falls behind.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{StatisticsRequest, UpdateTenantRequest};
use cli::{ApiClient, ServerArgs};
use model::{Clock as _, SystemClock};
use postrider::local::PostgresServer;
use tests::meter::median;
use tests::{ADMIN_KEY, PATIENCE, eventually};

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 48_000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

const MODES: [(Mode, &str); 3] = [
    (Mode::NoLog, "no message log"),
    (Mode::Log, "message log"),
    (Mode::Content, "message log with content"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    NoLog,
    Log,
    Content,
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
        let pairs = with.iter().zip(&runs[0]);
        let ratios = pairs.map(|(with, without)| with.cpu_s_per_1000 / without.cpu_s_per_1000);
        let mut row = Row::of(name, "postrider", with);
        let ratio = median(ratios.collect()).map(|ratio| ("times_cpu", ratio));
        row.more.splice(0..0, ratio);
        table.add(row);
    }
    Ok(())
}

async fn through(bench: &Bench, mode: Mode) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let postgres = match mode {
        Mode::NoLog => None,
        Mode::Log | Mode::Content => Some(PostgresServer::start(&dir.join("postgres")).await?),
    };
    let url = postgres.as_ref().map(|server| server.url.clone());
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config| {
            config.message_log.url = url.unwrap_or_default();
            config.ingest.admin_key_sha256 = Some(access::secret::key_sha256(ADMIN_KEY));
        },
    };
    let mut cell = Cell::start(&dir, layout).await?;
    let admin = ServerArgs::new(cell.url(), ADMIN_KEY.to_owned()).client()?;
    if mode != Mode::NoLog {
        cell.start_service("events-service")?;
    }
    if mode == Mode::Content {
        let settings = api::v1::Tenant { keep_content: true, ..Default::default() };
        admin
            .admin()
            .update_tenant(UpdateTenantRequest::new("bench", &["keep_content"], settings))
            .await?;
    }
    cell.start_worker("worker", &[])?;
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let load =
        Load { messages: MESSAGES / bench.part, size: 10 << 10, to: ONE_PROVIDER, flags: &[] };
    let mut pids = cell.pids();
    pids.extend(postgres.as_ref().and_then(|server| server.child().pid()));
    let loader = run::postrider_load(&cell, &load)?;
    let sending = run::through(&load, loader, &pids, &sink, &dir);
    let figures = match postgres {
        None => sending.await?,
        Some(mut postgres) => {
            logged(&admin, WARM_UP).await?;
            let all = logged(&admin, WARM_UP + load.messages);
            let (mut figures, lag) = tokio::try_join!(sending, all)?;
            let kept = postgres.query("SELECT count(*) FROM content").await?;
            let kept = kept.parse::<f64>()? / (WARM_UP + load.messages) as f64;
            figures.more = vec![("max_log_lag_s", lag), ("part_with_content", kept)];
            postgres.stop().await?;
            figures
        }
    };
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

/// Waits until the log counts exactly `delivered` messages. Returns its largest lag until then, in seconds.
async fn logged(admin: &ApiClient, delivered: usize) -> anyhow::Result<f64> {
    let mut lag: f64 = 0.0;
    eventually("the log has all mail", 2 * PATIENCE, async || {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let answer = admin.log().statistics(StatisticsRequest::default()).await;
        let answer = answer.context("read the statistics")?.into_inner();
        let written = answer.coverage.and_then(|coverage| coverage.written_until);
        if let Some(written) = written.as_ref().and_then(api::timestamp_from_wire) {
            lag = lag.max(SystemClock.now().duration_since(written).as_secs_f64());
        }
        let counted = answer.total.unwrap_or_default().delivered;
        Ok((counted == delivered as u64).then_some(lag))
    })
    .await
}

//! The CPU time of ingest alone, for the same messages as single calls by gRPC and by HTTP.

use anyhow::Context as _;
use api::v1::SubmitRequest;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tests::meter::{self, median};
use tests::{Api, Http};
use tokio::time::Instant;

use crate::cell::{Cell, KEY, Layout};
use crate::report::{Row, TO_GRPC, Table};
use crate::scenarios::{Bench, WARM_UP, providers};

const MESSAGES: usize = 10_000;
const SIZES: [(usize, &str); 2] = [(1 << 10, "1 KB"), (10 << 10, "10 KB")];
/// Calls at once. By HTTP/1.1, each has its own connection.
const IN_FLIGHT: usize = 64;

#[derive(Clone, Copy)]
enum Protocol {
    Grpc,
    Http,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    for (size, name) in SIZES {
        let layout =
            Layout { nodes: 1, providers: providers(1), sink: None, configure: |_: &mut _| {} };
        let mut cell = Cell::start(&bench.fresh()?, layout).await?;
        let mut figures = [(Protocol::Grpc, Vec::new()), (Protocol::Http, Vec::new())];
        for (protocol, _) in &figures {
            measure(&cell, *protocol, size, WARM_UP / bench.part).await?;
        }
        for _ in 0..bench.runs {
            for (protocol, runs) in &mut figures {
                runs.push(measure(&cell, *protocol, size, MESSAGES / bench.part).await?);
            }
        }
        let row = |protocol: &str, runs: &[(f64, f64)]| Row {
            msgs_per_s: median(runs.iter().map(|run| run.0).collect()),
            cpu_s_per_1000: median(runs.iter().map(|run| run.1).collect()),
            ..Row::new(format!("{protocol} calls, {name}"), "ingest alone", runs.len())
        };
        let grpc = row("gRPC", &figures[0].1);
        let mut http = row("HTTP", &figures[1].1);
        http.compare_with(&grpc, TO_GRPC);
        table.add(grpc);
        table.add(http);
        cell.check()?;
        cell.stop().await?;
    }
    Ok(())
}

/// Returns the messages a second, and the CPU seconds of ingest for 1,000 of them.
async fn measure(
    cell: &Cell,
    protocol: Protocol,
    size: usize,
    count: usize,
) -> anyhow::Result<(f64, f64)> {
    let grpc = Api::anonymous(&cell.url())?.with_key(KEY)?;
    let http = Http::new(&cell.url(), KEY)?;
    let line = "Thank you for your order. We will write again when it is on its way.\n";
    let text = line.repeat(size / line.len());
    let submit = async |number: usize| {
        let to = format!("ann{number}@d{}.p0.bench.example", number % 100);
        let message = json!({ "from": "shop@bench.example", "to": to, "subject": "Your order", "text": text });
        match protocol {
            Protocol::Http => http.call("POST /v1/messages", &message).await.map(drop),
            Protocol::Grpc => {
                let message: SubmitRequest = api::json::from_json(message)?;
                Ok(grpc.submit(message).await.map(drop)?)
            }
        }
    };
    // No worker runs, so ingest is the last process.
    let ingest = [*cell.pids().last().context("ingest runs")?];
    let before = meter::cpu(&ingest)?;
    let began = Instant::now();
    let calls = stream::iter(0..count).map(&submit);
    calls.buffer_unordered(IN_FLIGHT).try_collect::<()>().await?;
    let used = meter::cpu(&ingest)? - before;
    let count = count as f64;
    Ok((count / began.elapsed().as_secs_f64(), used.as_secs_f64() * 1000.0 / count))
}

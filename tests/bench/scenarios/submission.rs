//! Mail that programs submit by SMTP, beside Postfix: `smtp-source` sends both the same message over 20 sessions at once, and both deliver
//! to the same sink.

use std::path::Path;

use crate::cell::{Cell, Layout};
use crate::postfix;
use crate::report::{Row, TO_POSTFIX, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, providers};
use crate::sink::Sink;

const SIZE: usize = 10 << 10;
const SESSIONS: usize = 20;
/// The warm-up of each system: about seven seconds.
const WARM_UP: Messages = Messages { postrider: 10_000, postfix: 4_000 };
const MEASURED: Messages = Messages { postrider: 30_000, postfix: 8_000 };

struct Messages {
    postrider: usize,
    postfix: usize,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut postrider = Vec::new();
    let mut postfix = Vec::new();
    for _ in 0..bench.runs {
        if !bench.alone {
            postfix.push(through_postfix(bench).await?);
        }
        postrider.push(through_postrider(bench).await?);
    }
    let mut ours = Row::of("submission by SMTP", "postrider", &postrider);
    if bench.alone {
        table.add(ours);
        return Ok(());
    }
    let theirs = Row::of("submission by SMTP", "postfix", &postfix);
    ours.compare_with(&theirs, TO_POSTFIX);
    table.add(ours);
    table.add(theirs);
    Ok(())
}

async fn through_postrider(bench: &Bench) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let layout =
        Layout { nodes: 1, providers: providers(1), sink: Some(sink.port), configure: |_| {} };
    let mut cell = Cell::start(&dir, layout).await?;
    cell.start_worker("worker", &[])?;
    let system = cell.pids();
    submit(WARM_UP.postrider, cell.smtp, &system, &sink, &dir).await?;
    let measured = MEASURED.postrider / bench.part;
    let figures = submit(measured, cell.smtp, &system, &sink, &dir).await?;
    cell.print_cpu()?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

async fn through_postfix(bench: &Bench) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let postfix = postfix::start(&dir, sink.port).await?;
    let system = postfix.pids();
    submit(WARM_UP.postfix, postfix.port, &system, &sink, &dir).await?;
    let measured = MEASURED.postfix / bench.part;
    let figures = submit(measured, postfix.port, &system, &sink, &dir).await?;
    postfix.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

/// Sends this many messages to `port`, and waits until they are in the sink.
async fn submit(
    messages: usize,
    port: u16,
    system: &[u32],
    sink: &Sink,
    dir: &Path,
) -> anyhow::Result<Figures> {
    let load = Load { messages, size: SIZE, to: ONE_PROVIDER, flags: &[] };
    let loader = run::smtp_source(port, SESSIONS, &load, dir)?;
    run::through(&load, loader, system, sink, dir).await
}

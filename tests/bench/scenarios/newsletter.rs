//! Real mail as one newsletter of 50 KB with values for each recipient, from a CSV file.

use std::path::Path;

use tokio::time::sleep;

use crate::floor;
use crate::real_mail::{Processes, Receivers, START_UP, Shape};
use crate::report::{Row, Table};
use crate::run::Figures;
use crate::scenarios::{Bench, WARM_UP};

const RECIPIENTS: usize = 30_000;

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    for (system, runs) in bench.in_turns(through).await? {
        table.add(Row::of("newsletter", system, &runs));
    }
    Ok(())
}

async fn through(bench: &Bench, program: &Path) -> anyhow::Result<Figures> {
    let receivers = Receivers::start(bench, Shape::Newsletter).await?;
    let mut cell = receivers.start_cell(program, Processes::One).await?;
    tokio::join!(receivers.by_csv(WARM_UP / bench.part, &cell), sleep(START_UP)).0?;
    let recipients = RECIPIENTS / bench.part;
    let run = receivers.by_csv(recipients, &cell);
    let mut figures = receivers.measure(&cell, recipients, run).await?;
    floor::add_to(&mut figures)?;
    cell.check()?;
    cell.stop().await?;
    receivers.stop().await?;
    Ok(figures)
}

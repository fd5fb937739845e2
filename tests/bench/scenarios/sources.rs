//! Sends the same mail from one source and from a pool of 16, in pairs of runs so that machine noise affects both.
//! Then sends it through `postrider egress`.

use postrider::config::RawConfig;
use postrider::local::free_port;
use tests::ADMIN_KEY;
use tests::meter::median;

use crate::cell::{Cell, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 24_000;
const SOURCES: [usize; 2] = [1, 16];

/// How the mail leaves.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    /// From this many local addresses.
    Sources(usize),
    /// Through one proxy, whose CPU time is included.
    Proxy,
}

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut runs = SOURCES.map(|_| Vec::new());
    for pair in 0..bench.runs {
        // Alternate the order, so that a machine that slows down favours neither.
        for number in [pair % 2, 1 - pair % 2] {
            runs[number].push(through(bench, Way::Sources(SOURCES[number])).await?);
        }
    }
    let [one, many] = runs;
    let pairs = many.iter().zip(&one);
    let ratios = pairs.map(|(many, one)| many.cpu_s_per_1000 / one.cpu_s_per_1000);
    let times_cpu = median(ratios.collect()).unwrap_or_default();
    table.add(Row::of("1 source", "postrider", &one));
    let mut row = Row::of("16 sources", "postrider", &many);
    row.more.insert(0, ("times_cpu", times_cpu));
    table.add(row);
    let mut proxied = Vec::new();
    for _ in 0..bench.runs {
        proxied.push(through(bench, Way::Proxy).await?);
    }
    table.add(Row::of("1 source, by proxy", "postrider", &proxied));
    Ok(())
}

async fn through(bench: &Bench, way: Way) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let admin_key = Some(access::secret::key_sha256(ADMIN_KEY));
    let proxy = free_port()?;
    let password = dir.join("proxy.password");
    std::fs::write(&password, ADMIN_KEY)?;
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config: &mut RawConfig| {
            config.ingest.admin_key_sha256 = admin_key;
            config.egress.listen = proxy.to_string();
            config.egress.clients = vec!["127.0.0.0/8".into()];
            config.egress.dialable = vec!["127.0.0.0/8".into()];
            config.egress.password_file.clone_from(&password);
            config.egress.ports = vec![sink.port];
        },
    };
    let mut cell = Cell::start(&dir, layout).await?;
    if way == Way::Proxy {
        cell.start_service("egress")?;
        crate::wait_for_port(proxy.port()).await?;
    }
    let administer = async |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        cell.client_with(ADMIN_KEY, &args).await
    };
    let mut pool = "pool set default".to_owned();
    let login = format!("--username s --password-file {}", password.display());
    let ways = match way {
        Way::Sources(count) => {
            (1..=count).map(|number| format!("--address 127.0.9.{number}")).collect()
        }
        Way::Proxy => vec![format!("--proxy {proxy} {login}")],
    };
    for (number, way) in ways.iter().enumerate() {
        administer(&format!("source set s{number} {way}")).await?;
        pool += &format!(" s{number}");
    }
    administer(&pool).await?;
    cell.start_worker("worker", &[])?;
    cell.warm_up(&sink, &dir, WARM_UP).await?;
    let load =
        Load { messages: MESSAGES / bench.part, size: 10 << 10, to: ONE_PROVIDER, flags: &[] };
    let loader = run::postrider_load(&cell, &load)?;
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

//! Mail as users send it: signed, over TLS, to many domains, with return paths and feedback.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use futures_util::future::try_join_all;
use model::ByteSize;
use postrider::config::RawConfig;
use postrider::local::free_port;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::cell::{Cell, KEY, Layout};
use crate::hosts::{Hosts, Latency, Received};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, providers};
use crate::sink::Sink;

/// The domain in the From field.
pub(crate) const SENDING_DOMAIN: &str = "load.example";
/// A new worker looks up every job in Redis for this long.
pub(crate) const START_UP: Duration = Duration::from_secs(5);
const SESSIONS: usize = 20;

/// The size of the messages, and where they go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// 10 KB, to 200 domains at 50 sites that reply at once.
    Usual,
    /// The same with 50 KB.
    Newsletter,
    /// The same with 100 KB.
    Large,
    /// 10 KB, to 1,000 sites that take 40 ms for a reply, and 300 ms for the final dot.
    Far,
}

impl Shape {
    /// The size of a message, in bytes.
    pub(crate) fn size(self) -> usize {
        match self {
            Self::Usual | Self::Far => 10 << 10,
            Self::Newsletter => 50 << 10,
            Self::Large => 100 << 10,
        }
    }

    fn sites(self) -> usize {
        if self == Self::Far { 1000 } else { 50 }
    }

    fn latency(self) -> Option<Latency> {
        let round_trip = Duration::from_millis(40);
        (self == Self::Far).then_some(Latency { round_trip, final_dot: Duration::from_millis(300) })
    }

    /// The recipients' domains, in a random order that is always the same. The n-th domain has a share of 1/n.
    pub(crate) fn domains(self) -> Vec<String> {
        let count = self.sites().max(200);
        let repeated = |rank: usize| {
            let domain = format!("d{rank}.p{}.bench.example", rank % self.sites());
            std::iter::repeat_n(domain, (4 * count + rank / 2) / rank)
        };
        let mut domains: Vec<String> = (1..=count).flat_map(repeated).collect();
        domains.shuffle(&mut StdRng::seed_from_u64(0));
        domains
    }
}

/// The processes of Postrider.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Processes {
    /// Ingest, a worker and feedback, as in a cluster.
    Separate,
    /// `postrider all`, as on one machine.
    One,
}

/// The receiving side of a run.
pub(crate) struct Receivers {
    pub(crate) dir: PathBuf,
    pub(crate) sink: Sink,
    pub(crate) received: Arc<Received>,
    shape: Shape,
}

impl Receivers {
    /// Starts the MX hosts, and empties the run's directory.
    pub(crate) async fn start(bench: &Bench, shape: Shape) -> anyhow::Result<Self> {
        let hosts = Hosts::with_tls(shape.latency()).await?;
        Ok(Self {
            dir: bench.fresh()?,
            received: Arc::clone(&hosts.received),
            sink: Sink::of(hosts),
            shape,
        })
    }

    /// Starts Postrider with a verified sending domain.
    pub(crate) async fn start_cell(
        &self,
        program: &Path,
        processes: Processes,
    ) -> anyhow::Result<Cell> {
        let zone = self.dir.join("zone");
        let feedback = free_port()?;
        let layout = Layout {
            nodes: 1,
            providers: providers(self.shape.sites()),
            sink: Some(self.sink.port),
            configure: |config: &mut RawConfig| {
                // The simulator serves these two names.
                config.domains.spf_include = "spf.postrider.example".into();
                config.domains.return_path_host = "bounces.postrider.example".into();
                config.mailsim.zone_file = Some(zone.clone());
                config.feedback.listen = feedback.to_string();
                if self.shape == Shape::Far {
                    // With the default, the largest site alone would decide how long a run takes.
                    config.delivery.limits.connections = 100;
                }
            },
        };
        let cell = match processes {
            Processes::One => Cell::start_as(program, "all", &self.dir, layout).await?,
            Processes::Separate => {
                let mut cell = Cell::start_as(program, "ingest", &self.dir, layout).await?;
                cell.start_service("feedback")?;
                cell.start_worker("worker", &[])?;
                cell
            }
        };
        let add = ["domain", "add", SENDING_DOMAIN, "--output=zone"];
        std::fs::write(&zone, cell.client(&add).await?).context("publish the DNS records")?;
        cell.client(&["domain", "verify", SENDING_DOMAIN]).await?;
        Ok(cell)
    }

    /// Submits `messages` by SMTP to the processes `system` at `port`, and waits until they have arrived.
    pub(crate) async fn by_smtp(
        &self,
        messages: usize,
        port: u16,
        system: &[u32],
    ) -> anyhow::Result<Figures> {
        let mut loader = Command::new(std::env::current_exe().context("find this program")?);
        loader.args(["--submit", &port.to_string(), &messages.to_string()]);
        loader.arg(format!("--shape={:?}", self.shape).to_lowercase());
        let load = Load { messages, size: self.shape.size(), to: "", flags: &[] };
        run::through(&load, loader, system, &self.sink, &self.dir).await
    }

    /// Submits `messages` of bulk mail by gRPC with idempotency keys, and waits until they have arrived.
    pub(crate) async fn by_grpc(&self, messages: usize, cell: &Cell) -> anyhow::Result<Figures> {
        let domains = self.shape.domains();
        let size = self.shape.size();
        let load = Load { messages, size, to: &domains[0], flags: &["--class=bulk"] };
        let mut loader = run::postrider_load(cell, &load)?;
        loader.args(domains[1..].iter().map(|domain| format!("--to={domain}")));
        run::through(&load, loader, &cell.pids(), &self.sink, &self.dir).await
    }

    /// Sends one newsletter to `recipients` with `postrider send`, and waits until it has arrived.
    pub(crate) async fn by_csv(&self, recipients: usize, cell: &Cell) -> anyhow::Result<Figures> {
        let domains = self.shape.domains();
        let file = self.dir.join("readers.csv");
        let line = |n: usize| format!("load{n}@{},Reader {n},{n}\n", domains[n % domains.len()]);
        let lines: String = (0..recipients).map(line).collect();
        std::fs::write(&file, format!("email,name,id\n{lines}")).context("write the recipients")?;
        let text = cli::load::text(0, ByteSize(self.shape.size() as u64));
        let html = format!(
            "<p>Dear {{{{name}}}},</p>{}<a href=\"https://shop.example/{{{{id}}}}\">Your offer</a>",
            String::from_utf8_lossy(&text)
        );
        let mut loader = Command::new(crate::program()?);
        loader.args(["send", "--server", &cell.url(), "--api-key", KEY, "--class=bulk"]);
        loader.args(["--from", &format!("load@{SENDING_DOMAIN}"), "--subject", "For {{name}}"]);
        loader.args(["--html", &html, "--recipients"]).arg(file);
        let load = Load { messages: recipients, size: self.shape.size(), to: "", flags: &[] };
        run::through(&load, loader, &cell.pids(), &self.sink, &self.dir).await
    }

    /// Awaits a `run` of `messages`. Adds the most connections to its figures, and the CPU time that Redis and
    /// nats-server took for each message.
    pub(crate) async fn measure(
        &self,
        cell: &Cell,
        messages: usize,
        run: impl Future<Output = anyhow::Result<Figures>>,
    ) -> anyhow::Result<Figures> {
        let redis = cell.redis_cpu()?;
        let nats = cell.nats_cpu()?;
        let mut figures = run.await?;
        let ms_each = |cpu: Duration| cpu.as_secs_f64() * 1000.0 / messages as f64;
        figures.more.extend([
            ("most_connections", self.received.most_connections.load(Ordering::Relaxed) as f64),
            ("redis_cpu_ms", ms_each(cell.redis_cpu()? - redis)),
            ("nats_cpu_ms", ms_each(cell.nats_cpu()? - nats)),
        ]);
        Ok(figures)
    }

    /// Fails unless all mail was signed and encrypted.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        let unprotected = self.received.unprotected.load(Ordering::Relaxed);
        ensure!(unprotected == 0, "{unprotected} messages came unsigned or without TLS");
        self.sink.stop().await
    }
}

/// Submits `messages` to `port` over sessions that stay open. Postfix's `smtp-source` can send to one domain only.
pub(crate) async fn submit(port: u16, messages: usize, shape: Shape) -> anyhow::Result<()> {
    let domains = &shape.domains();
    let sessions = (0..SESSIONS).map(async |session| {
        let text = cli::load::text(session as u64, ByteSize(shape.size() as u64));
        let content = [&text[..], b".\r\n"].concat();
        let mut server = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?);
        server.get_ref().set_nodelay(true)?;
        exchange(&mut server, b"", 1).await?;
        exchange(&mut server, b"EHLO load.example\r\n", 1).await?;
        for number in (session..messages).step_by(SESSIONS) {
            let domain = &domains[number % domains.len()];
            let envelope = format!(
                "MAIL FROM:<load@{SENDING_DOMAIN}>\r\nRCPT TO:<load{number}@{domain}>\r\nDATA\r\n"
            );
            exchange(&mut server, envelope.as_bytes(), 3).await?;
            exchange(&mut server, &content, 1).await?;
        }
        exchange(&mut server, b"QUIT\r\n", 1).await
    });
    try_join_all(sessions).await.map(drop)
}

/// Writes `commands`, and reads this many positive replies.
async fn exchange(
    server: &mut BufReader<TcpStream>,
    commands: &[u8],
    mut replies: usize,
) -> anyhow::Result<()> {
    server.write_all(commands).await?;
    while replies > 0 {
        let mut line = String::new();
        server.read_line(&mut line).await?;
        ensure!(line.starts_with(['2', '3']), "the server replied {line:?}");
        replies -= usize::from(line.get(3..4) != Some("-"));
    }
    Ok(())
}

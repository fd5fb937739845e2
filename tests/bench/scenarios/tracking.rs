//! Sends the same signed newsletter with and without tracking, in pairs of runs so that machine noise affects both.

use std::fmt::Write as _;

use anyhow::Context as _;
use cli::load;
use ingest::config::UnverifiedDomains;
use model::ByteSize;
use tests::meter::median;
use tokio::process::Command;

use crate::cell::{Cell, KEY, Layout};
use crate::report::{Row, Table};
use crate::run::{self, Figures, Load};
use crate::scenarios::{Bench, ONE_PROVIDER, WARM_UP, providers};
use crate::sink::Sink;

const MESSAGES: usize = 12_000;
const HTML_BYTES: usize = 50_000;
const LINKS: usize = 20;

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> anyhow::Result<()> {
    let mut runs = [("off", Vec::new()), ("on", Vec::new())];
    for pair in 0..bench.runs {
        // Alternate the order, so that a machine that slows down favours neither.
        for turn in 0..runs.len() {
            let (switch, figures) = &mut runs[(pair + turn) % 2];
            figures.push(through(bench, switch).await?);
        }
    }
    let [(_, untracked), (_, tracked)] = runs;
    let pairs = tracked.iter().zip(&untracked);
    let ratios =
        pairs.map(|(tracked, untracked)| tracked.cpu_s_per_1000 / untracked.cpu_s_per_1000);
    let mut row = Row::of("tracked newsletter", "postrider", &tracked);
    row.more.insert(0, ("times_untracked_cpu", median(ratios.collect()).unwrap_or_default()));
    table.add(Row::of("untracked newsletter", "postrider", &untracked));
    table.add(row);
    Ok(())
}

/// One run. Every message has one recipient, so each is rewritten. `switch` is "on" or "off".
async fn through(bench: &Bench, switch: &str) -> anyhow::Result<Figures> {
    let dir = bench.fresh()?;
    let sink = Sink::start(&dir).await?;
    let layout = Layout {
        nodes: 1,
        providers: providers(1),
        sink: Some(sink.port),
        configure: |config| {
            config.ingest.unverified_domains = UnverifiedDomains::Allow;
            config.feedback.tracking_url = "https://t.bench.example".into();
        },
    };
    let mut cell = Cell::start(&dir, layout).await?;
    cell.start_worker("worker", &[])?;
    cell.add_domain("load.example").await?;
    cell.client(&["tracking", "set", "--opens", switch, "--clicks", switch]).await?;
    cell.warm_up(&sink, &dir, WARM_UP / bench.part).await?;
    let file = dir.join("newsletter.eml");
    let content = newsletter();
    std::fs::write(&file, &content).context("write the newsletter")?;
    let load =
        Load { messages: MESSAGES / bench.part, size: content.len(), to: ONE_PROVIDER, flags: &[] };
    let mut loader = Command::new(crate::program()?);
    loader.args(["load", "--output", "json", "--server", &cell.url(), "--api-key", KEY]);
    loader.args(["--messages", &load.messages.to_string(), "--to", load.to, "--raw"]).arg(file);
    let figures = run::through(&load, loader, &cell.pids(), &sink, &dir).await?;
    cell.check()?;
    cell.stop().await?;
    sink.stop().await?;
    Ok(figures)
}

/// A message as newsletter programs write it: nested tables with inline styles, in quoted-printable.
fn newsletter() -> String {
    let words = load::text(0, ByteSize(HTML_BYTES as u64));
    let words = String::from_utf8_lossy(&words);
    let mut lines = words.lines().skip(4).cycle();
    let mut html =
        String::from("<!DOCTYPE html><html><head><style>td { color: #222 }</style></head><body>\n");
    for link in 1..=LINKS {
        let url = format!(
            "https://shop.example/products/{link}?utm_source=newsletter&amp;utm_medium=email"
        );
        let _ = writeln!(
            html,
            r#"<a href="{url}" style="color: #0645ad; font-weight: bold">Read more</a>"#
        );
        while html.len() < HTML_BYTES * link / LINKS {
            let text: Vec<&str> = lines.by_ref().take(3).collect();
            let _ = writeln!(
                html,
                r#"<table role="presentation" width="100%" cellpadding="0"><tr><td align="left" style="padding: 8px 24px; font: 16px/24px Arial, sans-serif"><p>{}</p></td></tr></table>"#,
                text.join(" ")
            );
        }
    }
    html.push_str("</body></html>");
    let mut message = String::from(
        "From: load@load.example\r\nTo: you@load.example\r\nSubject: load\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/html; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n",
    );
    for line in html.lines() {
        let pieces = line
            .as_bytes()
            .chunks(64)
            .map(|piece| String::from_utf8_lossy(piece).replace('=', "=3D"));
        message.push_str(&(pieces.collect::<Vec<_>>().join("=\r\n") + "\r\n"));
    }
    message
}

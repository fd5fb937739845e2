//! The results: a table for people, and a list in JSON for programs.

use std::collections::HashMap;
use std::fmt;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Map, Value, json};
use tests::meter::median;

use crate::run::Figures;

/// The system in the rows of the build that `--before` names.
pub(crate) const BEFORE: &str = "before";

/// The names under which a row shows how it compares with another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RatioNames {
    rate: &'static str,
    cpu: &'static str,
}

/// Postrider, compared with Postfix.
pub(crate) const TO_POSTFIX: RatioNames =
    RatioNames { rate: "times_postfix_msgs_per_s", cpu: "part_of_postfix_cpu" };

/// Calls with idempotency keys, compared with calls without.
pub(crate) const TO_UNKEYED: RatioNames =
    RatioNames { rate: "part_of_unkeyed_msgs_per_s", cpu: "times_unkeyed_cpu" };

/// Calls by HTTP, compared with calls by gRPC.
pub(crate) const TO_GRPC: RatioNames =
    RatioNames { rate: "part_of_grpc_msgs_per_s", cpu: "times_grpc_cpu" };

/// One row of the table: the results of one system in one scenario.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) scenario: String,
    pub(crate) system: &'static str,
    pub(crate) runs: usize,
    pub(crate) msgs_per_s: Option<f64>,
    pub(crate) cpu_s_per_1000: Option<f64>,
    pub(crate) rss_mb: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    /// Figures specific to this scenario, by name.
    pub(crate) more: Vec<(&'static str, f64)>,
}

impl Row {
    /// A row without figures yet.
    pub(crate) fn new(scenario: impl Into<String>, system: &'static str, runs: usize) -> Self {
        Self {
            scenario: scenario.into(),
            system,
            runs,
            msgs_per_s: None,
            cpu_s_per_1000: None,
            rss_mb: None,
            p99_ms: None,
            more: Vec::new(),
        }
    }

    /// The medians of `all`.
    pub(crate) fn of(scenario: &str, system: &'static str, all: &[Figures]) -> Self {
        let middle = |of: fn(&Figures) -> f64| median(all.iter().map(of).collect());
        let maybe = |of: fn(&Figures) -> Option<f64>| median(all.iter().filter_map(of).collect());
        let more = [
            ("accepted_per_s", middle(|run| run.accepted_per_s)),
            ("loader_cpu_s_per_1000", middle(|run| run.loader_cpu_s_per_1000)),
            ("sink_cpu_s_per_1000", middle(|run| run.sink_cpu_s_per_1000)),
        ];
        let names = all.iter().take(1).flat_map(|run| &run.more).enumerate();
        let specific = names.map(|(index, (name, _))| {
            (*name, median(all.iter().map(|run| run.more[index].1).collect()))
        });
        Self {
            msgs_per_s: middle(|run| run.msgs_per_s),
            cpu_s_per_1000: middle(|run| run.cpu_s_per_1000),
            rss_mb: middle(|run| run.rss_mb),
            p99_ms: maybe(|run| run.p99_ms),
            more: specific.chain(more).filter_map(|(name, value)| Some((name, value?))).collect(),
            ..Self::new(scenario, system, all.len())
        }
    }

    /// Adds this row's rate and CPU, each divided by that of `other`, under `names`.
    pub(crate) fn compare_with(&mut self, other: &Self, names: RatioNames) {
        let ratios = [
            (names.rate, self.msgs_per_s, other.msgs_per_s),
            (names.cpu, self.cpu_s_per_1000, other.cpu_s_per_1000),
        ];
        let ratios = ratios.map(|(name, own, other)| Some((name, own? / other?)));
        self.more.splice(0..0, ratios.into_iter().flatten());
    }

    /// All figures that the row has, by name.
    fn figures(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let common = [
            ("msgs_per_s", self.msgs_per_s),
            ("cpu_s_per_1000", self.cpu_s_per_1000),
            ("rss_mb", self.rss_mb),
        ];
        let common = common.into_iter().filter_map(|(name, value)| Some((name, value?)));
        common.chain(self.more.iter().copied())
    }

    fn json(&self) -> Value {
        let more: Map<String, Value> =
            self.more.iter().map(|(name, value)| ((*name).to_owned(), rounded(*value))).collect();
        json!({
            "scenario": self.scenario, "system": self.system, "runs": self.runs,
            "msgs_per_s": self.msgs_per_s.map(rounded),
            "cpu_s_per_1000": self.cpu_s_per_1000.map(rounded),
            "rss_mb": self.rss_mb.map(rounded), "p99_ms": self.p99_ms.map(rounded),
            "more": more,
        })
    }
}

/// Rounds to three decimals, which exceeds the figures' precision.
fn rounded(value: f64) -> Value {
    json!((value * 1000.0).round() / 1000.0)
}

/// All rows so far.
#[derive(Debug, Default)]
pub(crate) struct Table(Vec<Row>);

impl Table {
    /// Adds a row and shows it.
    pub(crate) fn add(&mut self, row: Row) {
        eprintln!("{row}");
        self.0.push(row);
    }

    /// Each figure of the [`BEFORE`] build beside that of this build. Empty without such a build.
    pub(crate) fn comparison(&self) -> String {
        let mut text = String::new();
        for before in self.0.iter().filter(|row| row.system == BEFORE) {
            let is_own = |row: &&Row| row.scenario == before.scenario && row.system == "postrider";
            let own = self.0.iter().filter(is_own).flat_map(Row::figures);
            let own: HashMap<&str, f64> = own.collect();
            text +=
                &format!("\n{:<28} {BEFORE:>10} {:>10} {:>6}\n", before.scenario, "now", "ratio");
            for (name, before) in before.figures() {
                let now = own.get(name).copied().unwrap_or(f64::NAN);
                text += &format!("  {name:<26} {before:>10.2} {now:>10.2} {:>6.2}\n", now / before);
            }
        }
        text
    }

    /// Writes the list.
    pub(crate) fn store(&self, file: &Path) -> anyhow::Result<()> {
        let list: Vec<Value> = self.0.iter().map(Row::json).collect();
        let text = serde_json::to_string_pretty(&list).context("write the results")?;
        std::fs::write(file, text + "\n").with_context(|| format!("write {}", file.display()))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figure = |value: Option<f64>, decimals: usize| {
            value.map_or_else(|| "-".to_owned(), |value| format!("{value:.decimals$}"))
        };
        write!(
            f,
            "{:<22} {:<12} {:>9} {:>10} {:>8} {:>9} {:>5} ",
            self.scenario,
            self.system,
            figure(self.msgs_per_s, 0),
            figure(self.cpu_s_per_1000, 3),
            figure(self.rss_mb, 0),
            figure(self.p99_ms, 1),
            self.runs,
        )?;
        for (name, value) in &self.more {
            write!(f, " {name} {value:.3}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<22} {:<12} {:>9} {:>10} {:>8} {:>9} {:>5}",
            "scenario", "system", "msgs/s", "CPU s/1000", "RSS MB", "p99 ms", "runs"
        )?;
        self.0.iter().try_for_each(|row| writeln!(f, "{row}"))
    }
}

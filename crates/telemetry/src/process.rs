//! Metrics of the process itself: uptime, CPU and memory, named by OpenTelemetry's semantic conventions.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::{Kind, Metric, Metrics, Unit};

/// The metrics of the process itself.
pub const METRICS: &[&Metric] = &[&UPTIME, &CPU_TIME, &MEMORY];

/// Time since the process started.
pub const UPTIME: Metric = Metric {
    name: "process.uptime",
    kind: Kind::Gauge,
    unit: Unit::Seconds,
    labels: &[],
    about: "Time since the process started.",
    question: "Was it restarted?",
};
/// The CPU time that the process has used.
pub const CPU_TIME: Metric = Metric {
    name: "process.cpu.time",
    kind: Kind::Counter,
    unit: Unit::Seconds,
    labels: &[],
    about: "CPU time that the process has used.",
    question: "Does it need more CPU?",
};
/// The memory that the process uses.
pub const MEMORY: Metric = Metric {
    name: "process.memory.usage",
    kind: Kind::Gauge,
    unit: Unit::Bytes,
    labels: &[],
    about: "Physical memory that the process uses.",
    question: "Does it need more memory?",
};

/// Registers the metrics, which are read at every export.
pub(crate) fn observe(metrics: &Metrics) {
    let began = Instant::now();
    metrics.observe(&UPTIME, move |uptime| {
        uptime.set(began.elapsed().as_secs_f64(), &[]);
    });
    metrics.observe(&CPU_TIME, |time| time.set(cpu_time().as_secs_f64(), &[]));
    metrics.observe(&MEMORY, |memory| {
        if let Some(octets) = resident_memory() {
            memory.set(octets, &[]);
        }
    });
}

fn cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(used).unwrap_or_default()
}

/// Linux reports it in KiB.
fn resident_memory() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024.0)
}

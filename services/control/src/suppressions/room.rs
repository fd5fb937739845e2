//! Reports the two bounds of the list: the memory of this process, and each tenant's share.

use model::{ByteSize, Problem};
use records::Records;
use records::problems::kinds;
use suppression::{ENTRY_BYTES, Suppressions, share};
use telemetry::Metrics;

use crate::metrics::{SUPPRESSION_ENTRIES, SUPPRESSION_USAGE};

/// From this usage on, the size of the list is a problem.
const NEARLY_FULL: f64 = 0.8;

/// Reports the size of the list as metrics, and as problems while a bound is near.
pub(crate) fn watch(known: &Suppressions, records: &Records, metrics: &Metrics) {
    let memory = own_memory();
    let list = known.clone();
    metrics.observe(&SUPPRESSION_ENTRIES, move |readings| readings.set(list.count() as f64, &[]));
    if let Some(memory) = memory {
        let list = known.clone();
        metrics.observe(&SUPPRESSION_USAGE, move |readings| {
            readings.set(usage(list.count(), memory), &[]);
        });
    }
    let list = known.clone();
    records.problems().observe(move || {
        let large = memory.and_then(|memory| large_list(list.count(), memory));
        large.into_iter().chain(full_shares(&list, share::limit(memory))).collect()
    });
}

/// The memory that this process may use.
pub(super) fn own_memory() -> Option<ByteSize> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    memory(&read("/sys/fs/cgroup/memory.max"), &read("/proc/meminfo"))
}

/// The limit of the container, or else that of the machine.
fn memory(container: &str, machine: &str) -> Option<ByteSize> {
    let total = machine.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let total = total.and_then(|kib| kib.trim().parse::<u64>().ok()).map(|kib| kib << 10);
    total.into_iter().chain(container.trim().parse::<u64>().ok()).min().map(ByteSize)
}

/// The list may take half of the memory. The process needs the rest for mail.
fn usage(entries: usize, memory: ByteSize) -> f64 {
    (entries as u64 * ENTRY_BYTES) as f64 / (memory.0 / 2) as f64
}

fn large_list(entries: usize, memory: ByteSize) -> Option<Problem> {
    (usage(entries, memory) >= NEARLY_FULL).then(|| {
        let used = (entries as u64 * ENTRY_BYTES) >> 20;
        let limit = memory.0 >> 20;
        let summary = format!(
            "The suppression list has {entries} entries, which take {used} MiB in each process. Ingest has {limit} MiB."
        );
        kinds::SUPPRESSION_LIST_LARGE.about("", summary)
    })
}

fn full_shares(list: &Suppressions, limit: u64) -> impl Iterator<Item = Problem> {
    list.near_their_share(limit).into_iter().map(|(tenant, added)| {
        let summary = format!(
            "{tenant} has added {} entries to its suppression list, and is near its share.",
            added.own
        );
        kinds::SUPPRESSION_SHARE_NEAR.about("", summary).of(tenant)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "MemTotal:        8388608 kB\nMemFree:         1 kB\n";

    #[test]
    fn the_list_is_a_problem_long_before_it_fills_the_memory() {
        let container = memory("1073741824\n", MACHINE).unwrap();
        assert!(large_list(15_000_000, container).is_none());
        assert!(large_list(16_000_000, container).is_some());
        let machine = memory("max\n", MACHINE).unwrap();
        assert!(large_list(100_000_000, machine).is_none());
        assert_eq!(memory("", ""), None);
    }
}

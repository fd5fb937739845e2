//! The alert for a source or relay that does not work.

use delivery::metrics::SOURCE_UP;

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

pub(super) fn source_is_down() -> Alert {
    Alert {
        name: "PostriderSourceDown",
        query: format!("{} == 0", of(&SOURCE_UP).min(&["source"])),
        after: "5m",
        severity: Severity::Warning,
        summary: "The source or relay {{ $labels.source }} does not work",
        meaning: "Its address is missing, its proxy or relay is down, or its login is refused. The other sources of its \
             pools take over. If there are none, mail waits.",
        look: &[
            "`postrider source list` shows the problem, and since when.",
            "`postrider doctor` on a worker's machine tests every source from there.",
        ],
        act: &[
            "Repair what it names. Workers test the source, and use it again by themselves.",
            "If that takes long, put another source into the pool with `postrider pool set`. Waiting mail follows.",
        ],
        faults: vec![vec![(series(&SOURCE_UP, "source=\"mta-1\""), "1x5 0x150")]],
    }
}

//! The panels of the Sources dashboard that show outages, warm-ups and proxies.

use control::metrics::{WARM_UP_CAP, WARM_UP_DELIVERED};
use delivery::metrics::{SOURCE_CONNECTIONS, SOURCE_UP};
use egress::metrics::{CONNECTIONS, OPEN_CONNECTIONS};

use super::{COUNT, PER_SECOND, SHARE, nonzero};
use crate::observe::panel::Panel;
use crate::observe::query::shown;

/// The share of its cap at which a day advances a warm-up.
const ADVANCES: &[(f64, &str)] = &[(0.7, "green")];

pub(super) fn panels() -> Vec<Panel> {
    let chosen = |metric| shown(metric).only("source", "$source");
    let by_path = &["source", "provider"];
    let path = "{{source}} at {{provider}}";
    let cap = chosen(&WARM_UP_CAP).max(by_path);
    let up = chosen(&SOURCE_UP);
    vec![
        Panel::lines(
            "Workers that can use the source",
            COUNT,
            up.sum(&["source"]),
            "{{source}}",
            "Falls if an address, a proxy or a relay does not work. `postrider source list` says why.",
        ),
        Panel::lines(
            "Connections",
            COUNT,
            chosen(&SOURCE_CONNECTIONS).sum(&["source"]),
            "{{source}}",
            "Open connections to mail servers and relays.",
        ),
        Panel::lines(
            "Warm-up: daily cap",
            COUNT,
            cap.clone(),
            path,
            "Rises after each good day, and falls after blocks, dead addresses or complaints. Empty \
             while no source is warming up.",
        ),
        Panel::lines(
            "Warm-up: delivered today, of the cap",
            SHARE,
            format!("{} / {cap}", chosen(&WARM_UP_DELIVERED).max(by_path)),
            path,
            "The cap rises only if this reaches the dashed line by midnight UTC. Empty while no \
             source is warming up.",
        )
        .thresholds(ADVANCES),
        Panel::lines(
            "Proxies: new connections",
            PER_SECOND,
            nonzero(&shown(&CONNECTIONS).rate(&["outcome"])),
            "{{outcome}}",
            "Connections to `postrider egress`, by result. Empty without a proxy.",
        ),
        Panel::lines(
            "Proxies: open connections",
            COUNT,
            shown(&OPEN_CONNECTIONS).sum(&["instance"]),
            "{{instance}}",
            "A proxy refuses more than egress.max_connections. Empty without a proxy.",
        ),
    ]
}

//! The alerts of the guard.

use control::metrics::{GUARD_EXPIRY, GUARD_PAUSES, GUARD_WARNINGS};

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

const TENANT: &str = "tenant=\"acme\"";

pub(super) fn mail_is_paused() -> Alert {
    let [expiry, pauses] = [&GUARD_EXPIRY, &GUARD_PAUSES].map(|metric| of(metric).max(&["tenant"]));
    Alert {
        name: "PostriderMailPaused",
        query: format!("{expiry} and {pauses} > 0"),
        after: "1m",
        severity: Severity::Critical,
        summary: "The guard has paused mail of {{ $labels.tenant }}; {{ if $value }}it begins to expire at \
             {{ $value | humanizeTimestamp }}{{ else }}none of it waits yet{{ end }}",
        meaning: "A campaign, a class or a backlog of this tenant's mail has too many dead addresses or complaints. It waits until \
             you resume it. Messages whose lifetime ends before that are not sent.",
        look: &[
            "`postrider reputation --tenant TENANT` shows what is paused, the figures, and when it expires.",
            "`postrider events --tenant TENANT --kind bounced --since 1h` shows the replies. Ask the tenant where the \
             addresses come from.",
        ],
        act: &[
            "If the list is bad, cancel the mail: `postrider cancel --tenant TENANT --campaign NAME`.",
            "In any case, end the pause with the `postrider resume` command that `reputation` prints. The guard then \
             counts anew, unless you add `--for-good`.",
            "If the line is too low for this tenant, [change its policy](../reputation.md#set-the-policy) first.",
        ],
        faults: vec![vec![
            (series(&GUARD_PAUSES, TENANT), "0x5 1x150"),
            (series(&GUARD_EXPIRY, TENANT), "0x5 1800000000x150"),
        ]],
    }
}

pub(super) fn mail_is_above_a_line() -> Alert {
    Alert {
        name: "PostriderGuardWarns",
        query: format!("{} > 0", of(&GUARD_WARNINGS).max(&["tenant"])),
        after: "1m",
        severity: Severity::Warning,
        summary: "Mail of {{ $labels.tenant }} has too many dead addresses or complaints, and is still sent",
        meaning: "The guard only warns of this mail, because it is transactional or because the tenant's policy says so. \
             Providers may soon refuse all mail from the same sources.",
        look: &["`postrider reputation --tenant TENANT` shows which mail it is, and the figures."],
        act: &[
            "If a bot fills in a sign-up form, ask the tenant to protect the form.",
            "If it is a bad list, stop it: `postrider suspend --tenant TENANT --campaign NAME --for 1d --reason TEXT`.",
            "Or let the guard pause such mail, even password resets: `postrider guard set --tenant TENANT --action pause`.",
        ],
        faults: vec![vec![(series(&GUARD_WARNINGS, TENANT), "1x150")]],
    }
}

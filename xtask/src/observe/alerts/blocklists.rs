//! The alerts for listings, and for blocklists that do not work.

use feedback::metrics::{BLOCKLIST_UP, LISTED_DOMAINS, LISTED_SOURCES};

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

pub(super) fn source_is_listed() -> Alert {
    Alert {
        name: "PostriderSourceListed",
        query: format!("{} > 0", of(&LISTED_SOURCES).max(&["source", "list"])),
        after: "1m",
        severity: Severity::Warning,
        summary: "The source {{ $labels.source }} is on the blocklist {{ $labels.list }}",
        meaning: "Receivers that use this list refuse the source's mail, or file it as spam. Postrider goes on sending from it.",
        look: &[
            "`postrider blocklist list` shows the list's reason, the refusals that name it, the tenants that used the \
             source, and where to ask for removal.",
            "Look for a tenant with many dead addresses or complaints. If there is none, look for a leaked API key, or \
             for another machine behind the same address.",
        ],
        act: &[
            "Stop the cause first, for example with `postrider suspend --tenant NAME`. A second listing lasts longer.",
            "Ask for removal. `postrider blocklist check` then asks the lists again.",
            "If providers refuse important mail meanwhile, send it from another source or a relay: `postrider pool add-rule`.",
        ],
        faults: vec![vec![(
            series(&LISTED_SOURCES, "source=\"mta-1\",list=\"spamhaus\""),
            "0x5 1x150",
        )]],
    }
}

pub(super) fn domain_is_listed() -> Alert {
    Alert {
        name: "PostriderDomainListed",
        query: format!("{} > 0", of(&LISTED_DOMAINS).max(&["tenant", "list"])),
        after: "1m",
        severity: Severity::Warning,
        summary: "A sending domain of {{ $labels.tenant }} is on the blocklist {{ $labels.list }}",
        meaning: "Receivers that use this list refuse the domain's mail from every source. That mail also harms the \
             sources that send it.",
        look: &[
            "`postrider blocklist list` shows the domain, the list's reason, and where to ask for removal.",
        ],
        act: &[
            "Find out how the tenant got its recipients. If in doubt, stop its mail: `postrider suspend --tenant NAME`.",
            "Have the domain's owner ask for removal. `postrider blocklist check` then asks the lists again.",
        ],
        faults: vec![vec![(series(&LISTED_DOMAINS, "tenant=\"acme\",list=\"dbl\""), "1x150")]],
    }
}

pub(super) fn list_is_down() -> Alert {
    Alert {
        name: "PostriderBlocklistDown",
        query: format!("{} == 0", of(&BLOCKLIST_UP).min(&["list"])),
        after: "90m",
        severity: Severity::Warning,
        summary: "The blocklist {{ $labels.list }} gives no usable answers",
        meaning: "Its test entries are wrong, so a new listing would go unnoticed. Mail is not affected.",
        look: &["`postrider blocklist list` shows the problem."],
        act: &[
            "After an error code, ask through a resolver of your own (`feedback.blocklists.dns_servers`), or with a paid key.",
            "If the list has shut down, remove it from `feedback.blocklists.lists`.",
        ],
        faults: vec![vec![(series(&BLOCKLIST_UP, "list=\"spamhaus\""), "0x150")]],
    }
}

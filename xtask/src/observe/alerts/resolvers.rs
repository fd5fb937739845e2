//! The alert for resolvers that cannot answer the queries of DANE.

use delivery::metrics::tls::DNSSEC_MISSING;

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

pub(super) fn resolver_breaks_dane() -> Alert {
    Alert {
        name: "PostriderResolverBreaksDane",
        query: format!("{} > 0", of(&DNSSEC_MISSING).max(&["need"])),
        after: "5m",
        severity: Severity::Warning,
        summary: "DANE does not work, because no resolver of a worker gives {{ $labels.need }}",
        meaning: "Lookups for DANE fail. Mail then waits if its domain is known to have TLSA records, and otherwise goes \
             out without DANE. With `delivery.tls.dane = \"on\"`, all of it waits.",
        look: &[
            "The label `need` says [what is missing](../tls.md#what-the-resolvers-must-do). `postrider doctor` on a \
             worker's machine shows the query that fails.",
            "If valid signatures are missing, check the worker's clock.",
            "If nobody has changed the resolvers or the firewall, somebody may be tampering with DNS.",
        ],
        act: &[
            "Open TCP and UDP port 53 to the resolvers, or add one that supports DNSSEC, such as unbound, to \
             `delivery.dns_servers`. Workers notice a repair by themselves. `postrider retry` then sends the mail that waits.",
            "To do without DANE, set `delivery.tls.dane = \"off\"`.",
        ],
        faults: vec![vec![(series(&DNSSEC_MISSING, "need=\"TLSA answers\""), "0x5 1x150")]],
    }
}

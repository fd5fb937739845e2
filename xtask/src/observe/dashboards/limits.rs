//! The panels about learned limits and caps, on the dashboard Providers.

use delivery::metrics::limits::{
    BLOCKED, CAP_USE, LEARNED_CONNECTIONS, LEARNED_RATE, TENANT_BLOCKS,
};

use super::{COUNT, PER_SECOND};
use crate::observe::panel::Panel;
use crate::observe::query::shown;

pub(super) fn panels() -> [Panel; 5] {
    // All workers report the same values.
    let of = |metric| shown(metric).only("provider", "$provider").max(&["provider", "source"]);
    let name = "{{provider}} from {{source}}";
    [
        Panel::lines(
            "Blocked sources",
            COUNT,
            of(&BLOCKED),
            name,
            "Their mail is paused, and single messages test the provider. `postrider limit list` shows its reply.",
        ),
        Panel::lines(
            "Blocked domains and campaigns",
            COUNT,
            shown(&TENANT_BLOCKS).only("provider", "$provider").max(&["provider"]),
            "{{provider}}",
            "That part of a tenant's mail is paused. `postrider limit list` names the tenant, and shows the reply.",
        ),
        Panel::lines(
            "Learned rate",
            PER_SECOND,
            of(&LEARNED_RATE),
            name,
            "It rises while mail waits for it, and is cut when the provider refuses our pace.",
        ),
        Panel::lines(
            "Learned connections",
            COUNT,
            of(&LEARNED_CONNECTIONS),
            name,
            "After a refusal, the connections that were open. One more is tried now and then.",
        ),
        Panel::lines(
            "Attempts in 24 hours, where there is a cap",
            COUNT,
            of(&CAP_USE),
            name,
            "`postrider limit list` shows the caps.",
        ),
    ]
}

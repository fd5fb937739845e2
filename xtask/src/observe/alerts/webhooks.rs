//! The alert about webhooks.

use events::metrics::{DROPPED, ENDPOINTS};

use super::series;
use crate::observe::query::of;
use crate::observe::rules::{Alert, Severity};

pub(super) fn webhooks_fail() -> Alert {
    let failing = of(&ENDPOINTS).only("state", "failing").sum(&[]);
    let dropped = of(&DROPPED).over("30m").increase(&[]);
    Alert {
        name: "PostriderWebhooksFail",
        query: format!("{failing} > 0 or {dropped} > 0"),
        after: "15m",
        severity: Severity::Warning,
        summary: "A webhook keeps failing, or misses events",
        meaning: "An application does not learn of bounces and other events. Mail and other webhooks are not affected. \
             Failed requests are repeated for three days. A webhook misses the events whose requests expire, those that come while its backlog is full, and those that leave the event stream while the events service is down.",
        look: &[
            "`postrider webhook list` with the admin key shows which webhook fails, and since when it misses events.",
            "`postrider webhook attempts NAME --tenant TENANT` shows the endpoint's answers.",
        ],
        act: &[
            "If the endpoint fails, tell its owner. Sending resumes within a minute after it is repaired.",
            "If the endpoint is too slow, send it batches (`--batch-size`), or fewer kinds of events.",
            "Send missed events with `postrider webhook replay`, before they leave the event stream.",
            "If nobody needs the webhook, remove it or switch it off.",
        ],
        faults: vec![
            vec![(series(&ENDPOINTS, "state=\"failing\""), "1x150")],
            vec![(series(&DROPPED, "instance=\"a\""), "0+10x150")],
        ],
    }
}

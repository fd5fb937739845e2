//! The dashboard of webhooks.

use events::metrics::{DELAY, DROPPED, ENDPOINTS, REQUESTS, WAITING};

use super::{COUNT, PER_SECOND, SECONDS};
use crate::observe::grafana::Dashboard;
use crate::observe::panel::Panel;
use crate::observe::query::shown;

pub(super) fn webhooks() -> Dashboard {
    Dashboard {
        name: "webhooks",
        title: "Webhooks",
        about: "Whether applications get their events.",
        variables: Vec::new(),
        panels: vec![
            Panel::lines("Requests", PER_SECOND, shown(&REQUESTS).rate(&["outcome"]), "{{outcome}}",
                "Attempts to post to an endpoint. `dropped`: events that a full backlog had no room for.")
            .and(shown(&DROPPED).rate(&[]), "dropped"),
            Panel::lines("Time from event to webhook", SECONDS, shown(&DELAY).quantile(0.95, &[]), "p95",
                "Until the endpoint has accepted the request. Retries and replays raise it."),
            Panel::lines("Waiting requests", COUNT, shown(&WAITING).sum(&["tenant"]), "{{tenant}}",
                "Requests that wait to be sent or repeated. `postrider webhook list` shows them for each webhook."),
            Panel::lines("Webhooks by state", COUNT, shown(&ENDPOINTS).sum(&["state"]), "{{state}}",
                "`failing`: every request has failed for at least a minute. `disabled`: switched off."),
        ],
    }
}

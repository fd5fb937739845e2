//! The live tail. The script asks for new events again and again, so no connection stays open and the key is checked
//! each time.

use std::time::Duration;

use api::v1::watch_request::Start;
use api::v1::{Event, WatchRequest};
use axum::response::IntoResponse as _;
use tokio::time::{Instant, timeout_at};

use super::{Answer, Outcome};
use crate::report::at;
use crate::story;
use crate::view::Column::{Label, Main, Prose, Text};
use crate::view::{
    Card, Html, Icon, Page, Table, Url, code, empty, link, muted, stack, status, time,
};
use crate::visit::Visit;

/// The tail begins this far in the past.
const LOOK_BACK_SECONDS: i64 = 10;
/// If one answer would have more events, or take longer, the tail skips to the present.
const MAX_EVENTS: usize = 200;
const MAX_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn show(visit: Visit) -> Outcome {
    let since = visit.now.as_second() - LOOK_BACK_SECONDS;
    let next = visit.url("/live/events").with("since", &since.to_string());
    let pause =
        html!(r#"<label class="button"><input type="checkbox" name="paused">Pause</label>"#);
    let page = Page::new("Live tail")
        .lead("Events of this tenant's mail as they happen, the newest first.")
        .actions([pause])
        .with(Card::new("").with(tail(&visit, &[], next, "false")));
    Ok(page.into())
}

pub(crate) async fn events(visit: Visit) -> Outcome {
    let since = visit.parse("since", "a number of seconds")?;
    let since = since.unwrap_or(visit.now.as_second());
    let mut cursor = visit.text("cursor");
    let request = WatchRequest {
        tenant: visit.tenant.clone(),
        start: Some(match cursor.is_empty() {
            true => Start::Since(at(since)),
            false => Start::AfterCursor(cursor.clone()),
        }),
        until_now: true,
        ..Default::default()
    };
    let mut answers = visit.api.messages().watch(request).await?.into_inner();
    let (mut events, deadline) = (Vec::new(), Instant::now() + MAX_WAIT);
    let url = visit.url("/live/events");
    let from = |seconds: i64| url.clone().with("since", &seconds.to_string());
    let (next, skips) = loop {
        match timeout_at(deadline, answers.message()).await {
            Ok(answer) if events.len() < MAX_EVENTS => {
                let Some(answer) = answer? else {
                    break (from(since).with_some("cursor", &cursor), "false");
                };
                cursor = answer.cursor;
                events.extend(answer.event);
            }
            _ => break (from(visit.app.clock.now().as_second()), "true"),
        }
    };
    let tail = tail(&visit, &events, next, skips).to_string();
    Ok(Answer::Other(axum::response::Html(tail).into_response()))
}

fn tail(visit: &Visit, events: &[Event], next: Url, skips: &str) -> Html {
    let rows = events.iter().rev().map(|event| {
        let subject = event
            .message
            .as_ref()
            .map_or("", |message| &message.subject);
        let about = match event.recipient.as_str() {
            "" => muted("Anonymous"),
            recipient => link(
                visit.url("/messages").segment(&event.job_id),
                stack(recipient, subject),
            ),
        };
        parts![
            html!(r#"<div data-event="{}">{}</div>"#, &event.id, about),
            status(&story::name(event)),
            code(&story::reply(event)),
            muted(time(event.occurred_at)),
        ]
    });
    let columns = [
        Main("Message"),
        Label("Event"),
        Prose("Reply"),
        Text("Time"),
    ];
    html!(
        r#"<div data-tail="{}" data-skips="{}"><p>Events arrive faster than they can be shown, so some are left out.</p>{}{}</div>"#,
        next,
        skips,
        Table::new(&columns, rows),
        empty(
            Icon::PULSE,
            "Waiting for events",
            "Send a message, and it appears here within seconds."
        )
    )
}

//! Finds messages, and sends a test.

use api::v1::submit_request::Content;
use api::v1::{LogEntry, MessageParts, Scope, SearchRequest, SubmitRequest};
use askama::Template;
use model::{JobId, MessageId, Timestamp};
use tonic::Status;

use super::{Answer, Outcome, PAGE_SIZE, done, next_page, recipients};
use crate::client::Client;
use crate::report::{RANGES, at, log_warnings, start};
use crate::view::Column::{Aside, Label, Main};
use crate::view::{
    Card, Field, Form, Html, Icon, Look, Page, Table, ago, button, capital, code, empty, facts,
    link, stack, status, words,
};
use crate::visit::Visit;
use crate::{problem, query};

const STATUSES: [&str; 13] = [
    "accepted",
    "waiting",
    "delivered",
    "bounced",
    "complained",
    "unsubscribed",
    "opened",
    "clicked",
    "suppressed",
    "expired",
    "cancelled",
    "quarantined",
    "unknown",
];

#[derive(Template)]
#[template(path = "search.html")]
struct SearchBox {
    icon: Html,
    text: String,
    kept: Vec<(&'static str, String)>,
    lists: Vec<Html>,
}

into_html!(SearchBox);

pub(crate) async fn list(visit: Visit) -> Outcome {
    let text = visit.text("q");
    if text.parse::<MessageId>().is_ok() || text.parse::<JobId>().is_ok() {
        return Ok(Answer::Redirect(visit.url("/messages").segment(&text)));
    }
    let page = Page::new("Messages").with(search_box(&visit)).with(help());
    let request = match request(&visit) {
        Ok(request) => request,
        Err(status) => {
            return Ok(page.with(Card::new("").with(problem::block(&status))).into());
        }
    };
    let is_one_address = request.recipient.find('@').is_some_and(|at| at > 0);
    let recipient = is_one_address.then(|| recipients::url(&visit, &request.recipient));
    let page = page.actions(recipient.map(|url| button(url, "Show this recipient")));
    let advice = "Check the spelling, remove a filter, or choose a longer time range.";
    let none = empty(Icon::SEARCH, "No messages found", advice);
    let (warnings, table) = results(&visit, request, none).await;
    let page = page.actions(test_dialog(&visit)).with_all(warnings);
    Ok(page.with(Card::new("").with(table)).into())
}

/// One page of results, and the warnings about gaps in the log.
pub(super) async fn results(
    visit: &Visit,
    request: SearchRequest,
    none: Html,
) -> (Vec<Html>, Html) {
    let request = SearchRequest {
        tenant: visit.tenant.clone(),
        page_token: visit.text("page"),
        page_size: PAGE_SIZE,
        ..request
    };
    let found = match visit.api.log().search(request).await {
        Ok(found) => found.into_inner(),
        Err(status) => return (Vec::new(), problem::log_block(&status)),
    };
    let columns = [Main("Message"), Label("Status"), Aside("Campaign"), Aside("Accepted")];
    let table = Table::new(&columns, found.entries.iter().map(|entry| row(visit, entry)));
    let table = table.next_page(next_page(visit, &found.next_page_token));
    (log_warnings(found.coverage.as_ref()), table.or(none))
}

fn row(visit: &Visit, entry: &LogEntry) -> Vec<Html> {
    let subject = entry.message.as_ref().map_or("", |message| &message.subject);
    let state = match entry {
        LogEntry { complained: true, .. } => "Complained".into(),
        LogEntry { clicks: 1.., .. } => "Clicked".into(),
        LogEntry { opens: 1.., .. } => "Opened".into(),
        _ => words(entry.state().as_str_name(), "JOB_STATE_"),
    };
    let url = visit.url("/messages").segment(&entry.job_id);
    parts![
        link(url, stack(&entry.recipient, subject)),
        status(&state),
        &entry.campaign,
        ago(entry.accepted_at, visit.now),
    ]
}

fn request(visit: &Visit) -> Result<SearchRequest, Status> {
    let mut request = query::parse(&visit.text("q"))?;
    request.statuses.extend(query::statuses(&visit.text("status"))?);
    let range = visit.text("range");
    if let Some(range) = RANGES.into_iter().find(|(name, ..)| *name == range) {
        request.since = Some(at(start(range, visit.now)));
    } else if range.is_empty() {
        let time = |name| visit.parse::<Timestamp>(name, "a time such as 2027-01-31T09:00:00Z");
        request.since = time("since")?.map(api::timestamp_to_wire);
        request.until = time("until")?.map(api::timestamp_to_wire);
    }
    Ok(request)
}

fn search_box(visit: &Visit) -> SearchBox {
    let any = Field::select("status", "Status").choice("", "Any status", "");
    let statuses = STATUSES.iter().fold(any, |list, name| list.choice(name, &capital(name), ""));
    let mut ranges = Field::select("range", "Time range");
    let mut kept = vec![("tenant", visit.text("tenant"))];
    if let ("", Ok(since)) =
        (visit.text("range").as_str(), visit.text("since").parse::<Timestamp>())
    {
        let end = visit.text("until").parse().unwrap_or(visit.now);
        let [since, end] =
            [since, end].map(|end: Timestamp| end.strftime("%b %-d %H:%M").to_string());
        ranges = ranges.choice("", &format!("{since} to {end} UTC"), "");
        kept.extend(["since", "until"].map(|name| (name, visit.text(name))));
    }
    ranges = ranges.choice("all", "Any time", "");
    for (name, label, ..) in RANGES {
        ranges = ranges.choice(name, &format!("Last {label}"), "");
    }
    kept.retain(|(_, value)| !value.is_empty());
    SearchBox {
        icon: Icon::SEARCH.into(),
        text: visit.text("q"),
        kept,
        lists: parts![
            statuses.chosen([visit.text("status")]),
            ranges.chosen([visit.text("range")])
        ],
    }
}

fn help() -> Html {
    let names = query::FILTERS.map(|(name, _)| format!("{name}:"));
    let filters = names.iter().zip(query::FILTERS);
    html!(
        r#"<details class="help"><summary>Filters, such as {}</summary><div class="card">{}</div></details>"#,
        code("from:orders@shop.example"),
        facts(filters.map(|(name, (_, example))| (name.as_str(), example.into())))
    )
}

pub(super) fn test_dialog(visit: &Visit) -> Option<Html> {
    let mut form = Form::new(visit.url("/messages"), "Send message")
        .about("This sends a real message, with one line of text.")
        .field(Field::text("from", "From").example("you@example.com"))
        .field(Field::text("to", "To").example("ann@example.com"))
        .field(Field::text("subject", "Subject").value("Hello from Postrider"));
    if visit.caller.is_admin {
        let hint = "An admin key cannot send mail. Use a key of this tenant.";
        form = form.field(Field::secret("key", "API key").hint(hint));
    }
    visit.may(Scope::Send).then(|| form.dialog("Send a test", Look::Plain))
}

pub(crate) async fn send_test(visit: Visit) -> Outcome {
    let api = match visit.caller.is_admin {
        true => Client::new(&visit.app.login_channel, &visit.text("key"), visit.browser)?,
        false => visit.api.clone(),
    };
    let parts = MessageParts {
        from: visit.text("from"),
        to: vec![visit.text("to")],
        subject: visit.text("subject"),
        text: "This is a test message from the Postrider console.\n".into(),
        ..Default::default()
    };
    let request = SubmitRequest { content: Some(Content::Parts(parts)), ..Default::default() };
    let accepted = api.submission().submit(request).await?.into_inner();
    let refusal = accepted.recipients.into_iter().find_map(|recipient| recipient.error);
    match refusal {
        Some(refusal) => Err(Status::failed_precondition(refusal.detail)),
        None => {
            done(visit.url("/messages").segment(&accepted.message_id), "The message was accepted.")
        }
    }
}

//! The campaigns of a tenant, and one campaign as it goes out.

use api::v1::{
    Dimension, ListSuspensionsRequest, Scope, Selection, StatisticsRequest, StatisticsRow,
};

use super::{Outcome, queue, statistics};
use crate::problem;
use crate::query::term;
use crate::report::{RANGES, Report, log_warnings, start};
use crate::view::{Card, Html, Icon, Look, Page, Url, code, columns, empty, link, stack};
use crate::visit::Visit;

const MAX_CAMPAIGNS: i32 = 200;

pub(super) fn url(visit: &Visit, name: &str) -> Url {
    visit.url("/campaign").with("name", name)
}

pub(crate) async fn list(visit: Visit) -> Outcome {
    let report = Report::new(&visit, "30d", None);
    let page = Page::new("Campaigns").lead("The results of each campaign, the latest first.");
    let request = StatisticsRequest {
        group_by: vec![Dimension::Campaign.into()],
        limit: MAX_CAMPAIGNS,
        ..Default::default()
    };
    let answer = match report.ask(request).await {
        Ok(answer) => answer,
        Err(status) => {
            return Ok(page.with(Card::new("").with(problem::log_block(&status))).into());
        }
    };
    let named = answer.rows.into_iter().filter(|row| !row.campaign.is_empty());
    let groups: Vec<_> = named
        .map(|row| {
            let url = url(&visit, &row.campaign)
                .with("range", shortest_range(&row, &visit).unwrap_or(report.range_name()));
            let name = link(url, stack(&row.campaign, days(&row)));
            (name, term("campaign", &row.campaign), row.counts.unwrap_or_default())
        })
        .collect();
    let advice = html!(
        "Set the field {} when you submit mail, and its results appear here.",
        code("campaign")
    );
    let table = match groups.is_empty() {
        true => empty(Icon::CAMPAIGN, "No campaigns in this time range", advice),
        false => report.table("Campaign", groups),
    };
    let page = match answer.is_truncated {
        true => {
            page.lead(format!("The latest {MAX_CAMPAIGNS}. Search the messages for an older one."))
        }
        false => page,
    };
    let page = page.actions([report.range_tabs()]).with_all(log_warnings(answer.coverage.as_ref()));
    Ok(page.with(Card::new("").with(table)).into())
}

/// The name of the shortest time range that has all mail of `row`.
fn shortest_range(row: &StatisticsRow, visit: &Visit) -> Option<&'static str> {
    let first = row.first_hour?.seconds;
    let range = RANGES.into_iter().find(|range| start(*range, visit.now) <= first);
    range.map(|(name, ..)| name)
}

/// "Mar 3", or "Mar 3 to Mar 5".
fn days(row: &StatisticsRow) -> String {
    let hours = [row.first_hour, row.last_hour].into_iter().flatten();
    let times = hours.filter_map(|hour| api::timestamp_from_wire(&hour));
    let mut days: Vec<String> = times.map(|time| time.strftime("%b %-d").to_string()).collect();
    days.dedup();
    days.join(" to ")
}

pub(crate) async fn show(visit: Visit) -> Outcome {
    let name = visit.text("name");
    let report = Report::new(&visit, "30d", Some(name.clone()));
    let mut operations = visit.api.operations();
    let (over_time, providers, suspensions) = tokio::join!(
        report.over_time(),
        report.by(Dimension::Provider),
        operations.list_suspensions(ListSuspensionsRequest {})
    );
    let page = Page::new(&name).below("Campaigns", visit.url("/campaigns"));
    let over_time = match over_time {
        Ok(over_time) => over_time,
        Err(status) => {
            return Ok(page.with(Card::new("").with(problem::log_block(&status))).into());
        }
    };
    let mut suspensions = suspensions?.into_inner().suspensions;
    suspensions.retain(|suspension| {
        let is_ours = |it: &Selection| {
            it.campaign == name && ["", visit.tenant.as_str()].contains(&it.tenant.as_str())
        };
        suspension.selection.as_ref().is_some_and(is_ours)
    });
    let total = over_time.total.unwrap_or_default();
    let is_waiting = total.queued + total.deferred > 0;
    let providers =
        report.groups("Provider", "provider", providers?.rows, |row| row.provider.clone());
    let page = page
        .actions([report.range_tabs()])
        .actions(controls(&visit, &name).into_iter().filter(|_| is_waiting))
        .with_all(log_warnings(over_time.coverage.as_ref()))
        .with_all(queue::suspensions(&visit, &suspensions))
        .with(report.tiles(&total))
        .with(report.volume(&over_time.rows))
        .with(Card::new("By provider").with(providers))
        .with(columns(report.bounce_reasons(&total), statistics::delivery_times(&total)));
    Ok(if is_waiting { page.live() } else { page }.into())
}

fn controls(visit: &Visit, campaign: &str) -> Vec<Html> {
    if !visit.may(Scope::Send) {
        return Vec::new();
    }
    let selection =
        Selection { tenant: visit.tenant.clone(), campaign: campaign.into(), ..Default::default() };
    vec![
        queue::suspend_form(visit, &selection).dialog("Suspend", Look::Plain),
        queue::cancel_form(visit, &selection).dialog("Cancel the rest", Look::Danger),
    ]
}

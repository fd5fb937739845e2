//! Shows statistics: figures, charts and tables in which every number leads to its messages.

use std::collections::HashMap;

use api::json::short;
use api::v1::{
    Counts, Dimension, Interval, LogCoverage, Share, StatisticsRequest, StatisticsResponse,
    StatisticsRow,
};
use model::Timestamp;
use tonic::Status;

use crate::query::term;
use crate::view::Column::{Main, Number, Prose};
use crate::view::{
    Bar, Card, Chart, Html, Icon, Table, Tone, Unit, Url, empty, link, meter, muted, notice,
    number, percent, tabs, tile, tiles, time, words,
};
use crate::visit::Visit;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// A time range that ends now: its name in the URL and for people, and the length and the number of its periods.
type Range = (&'static str, &'static str, i64, i64);

pub(crate) const RANGES: [Range; 4] = [
    ("24h", "24 hours", HOUR, 24),
    ("7d", "7 days", DAY, 7),
    ("30d", "30 days", DAY, 30),
    ("90d", "90 days", DAY, 90),
];

/// The start of a range's first period, in Unix seconds.
pub(crate) fn start((_, _, length, periods): Range, now: Timestamp) -> i64 {
    (now.as_second() / length + 1 - periods) * length
}

pub(crate) fn at(seconds: i64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds, nanos: 0 }
}

/// The mail of a tenant in a time range, or that of one of its campaigns.
pub(crate) struct Report<'a> {
    visit: &'a Visit,
    range: Range,
    campaign: Option<String>,
}

impl<'a> Report<'a> {
    /// For the range in the URL, or else the one with the name `default`.
    pub(crate) fn new(visit: &'a Visit, default: &str, campaign: Option<String>) -> Self {
        let named = |name: &str| RANGES.into_iter().find(|range| range.0 == name);
        let range = named(&visit.text("range")).or_else(|| named(default));
        Self { visit, range: range.unwrap_or(RANGES[0]), campaign }
    }

    pub(crate) fn range_name(&self) -> &'static str {
        self.range.0
    }

    pub(crate) fn range_tabs(&self) -> Html {
        let tab = |(name, label, ..): Range| {
            (label, self.visit.here_with("range", name), name == self.range.0)
        };
        tabs("Time range", RANGES.map(tab))
    }

    /// Counts by hour or day.
    pub(crate) async fn over_time(&self) -> Result<StatisticsResponse, Status> {
        let interval = match self.range.2 {
            HOUR => Interval::Hour,
            _ => Interval::Day,
        };
        self.ask(StatisticsRequest { interval: interval.into(), ..Default::default() }).await
    }

    /// Counts of the whole range, by `dimension`.
    pub(crate) async fn by(&self, dimension: Dimension) -> Result<StatisticsResponse, Status> {
        self.ask(StatisticsRequest { group_by: vec![dimension.into()], ..Default::default() }).await
    }

    pub(crate) async fn ask(
        &self,
        request: StatisticsRequest,
    ) -> Result<StatisticsResponse, Status> {
        let request = StatisticsRequest {
            tenant: self.visit.tenant.clone(),
            since: Some(at(start(self.range, self.visit.now))),
            campaign: self.campaign.clone(),
            ..request
        };
        Ok(self.visit.api.log().statistics(request).await?.into_inner())
    }

    /// The search for the mail of this report that also has `status` and `filter`. Both can be empty.
    pub(crate) fn messages(&self, status: &str, filter: &str) -> Url {
        self.search(status, filter).with("range", self.range.0)
    }

    fn search(&self, status: &str, filter: &str) -> Url {
        let campaign = self.campaign.as_ref().map(|name| term("campaign", name));
        let text = format!("{} {filter}", campaign.unwrap_or_default());
        let url = self.visit.url("/messages").with_some("q", text.trim());
        url.with_some("status", status)
    }

    pub(crate) fn tiles(&self, total: &Counts) -> Html {
        let rate = |name: &str, status: &str, part: u64, whole: u64| {
            let note = format!("{} of {}", number(part), number(whole));
            tile(self.messages(status, ""), name, &percent(part, whole), note)
        };
        let waiting = match waiting(total) {
            0 => "none is waiting".into(),
            waiting => format!("{} waiting", number(waiting)),
        };
        let [bounces, complaints] = rates(total);
        let mut shown = vec![
            tile(self.messages("accepted", ""), "Accepted", &number(total.accepted), waiting),
            rate("Delivered", "delivered", total.delivered, bounces.whole),
            rate("Bounced", "bounced", bounces.part, bounces.whole),
            rate("Complaints", "complained", complaints.part, complaints.whole),
        ];
        if total.opened + total.clicked > 0 {
            shown.push(rate("Opened", "opened", total.opened, total.delivered));
            shown.push(rate("Clicked", "clicked", total.clicked, total.delivered));
        }
        tiles(shown)
    }

    pub(crate) fn volume(&self, rows: &[StatisticsRow]) -> Card {
        let bars = self.bars(rows, "", |counts| {
            let other = counts.expired
                + counts.quarantined
                + counts.cancelled
                + counts.suppressed
                + counts.unknown;
            let values = [counts.delivered, counts.bounced, waiting(counts), other];
            values.map(|value| value as f64).to_vec()
        });
        let period = if self.range.2 == HOUR { "hour" } else { "day" };
        let note = format!("Recipients by the {period} in which their mail was accepted, in UTC.");
        Card::new("Volume").note(note).with(Chart {
            unit: Unit::Count,
            series: vec![
                ("Delivered", Tone::Info),
                ("Bounced", Tone::Bad),
                ("Waiting", Tone::Warning),
                ("Not sent", Tone::Neutral),
            ],
            bars,
            limit: None,
        })
    }

    /// One bar for each period of the range, also for those without mail.
    pub(crate) fn bars(
        &self,
        rows: &[StatisticsRow],
        status: &str,
        values: impl Fn(&Counts) -> Vec<f64>,
    ) -> Vec<Bar> {
        let known = rows.iter().filter_map(|row| Some((row.period?.seconds, row.counts.as_ref()?)));
        let known: HashMap<i64, &Counts> = known.collect();
        let (_, _, length, periods) = self.range;
        let first = start(self.range, self.visit.now);
        let bar = |seconds: i64| {
            let [since, until] = [seconds, seconds + length]
                .map(|end| Timestamp::from_second(end).unwrap_or_default());
            let url = self.search(status, "").with("since", &since.to_string());
            Bar {
                label: since.strftime(if length == HOUR { "%H:00" } else { "%b %-d" }).to_string(),
                url: url.with("until", &until.to_string()),
                values: values(known.get(&seconds).copied().unwrap_or(&Counts::default())),
            }
        };
        (0..periods).map(|index| bar(first + index * length)).collect()
    }

    /// A row of rates for each group. A group has its name, the filter that finds its mail, and its counts.
    pub(crate) fn table(&self, name: &'static str, groups: Vec<(Html, String, Counts)>) -> Html {
        let is_tracked = groups.iter().any(|(_, _, counts)| counts.opened + counts.clicked > 0);
        let mut columns = vec![Main(name)];
        columns.extend(["Accepted", "Waiting", "Delivered", "Bounced", "Complaints"].map(Number));
        columns.extend(["Opened", "Clicked"].map(Number).into_iter().filter(|_| is_tracked));
        let rows = groups.into_iter().map(|(name, filter, counts)| {
            let cell = |status: &str, part: u64, text: String| match part {
                0 => muted(text),
                _ => link(self.messages(status, &filter), text),
            };
            let rate = |status, part, whole| cell(status, part, percent(part, whole));
            let [bounces, complaints] = rates(&counts);
            vec![
                name,
                cell("accepted", counts.accepted, number(counts.accepted)),
                cell("waiting", waiting(&counts), number(waiting(&counts))),
                rate("delivered", counts.delivered, bounces.whole),
                rate("bounced", bounces.part, bounces.whole),
                rate("complained", complaints.part, complaints.whole),
                rate("opened", counts.opened, counts.delivered),
                rate("clicked", counts.clicked, counts.delivered),
            ]
        });
        Table::new(&columns, rows).or(no_mail())
    }

    /// [`Self::table`] with the largest group first. `value` gives a row's value of the filter `filter`.
    pub(crate) fn groups(
        &self,
        name: &'static str,
        filter: &str,
        mut rows: Vec<StatisticsRow>,
        value: impl Fn(&StatisticsRow) -> String,
    ) -> Html {
        rows.sort_by_key(|row| {
            std::cmp::Reverse(row.counts.as_ref().map(|counts| counts.recipients))
        });
        let group = |row: StatisticsRow| {
            let value = value(&row);
            let name = if value.is_empty() { muted("None") } else { (&value).into() };
            (name, term(filter, &value), row.counts.unwrap_or_default())
        };
        self.table(name, rows.into_iter().map(group).collect())
    }

    pub(crate) fn bounce_reasons(&self, total: &Counts) -> Card {
        let rows = total.bounce_reasons.iter().map(|reason| {
            let constant = reason.bounce_class().as_str_name();
            let url = self.messages("bounced", &term("reason", &short(constant, "BOUNCE_CLASS_")));
            parts![
                words(constant, "BOUNCE_CLASS_"),
                meter(Tone::Bad, reason.recipients, total.bounced),
                link(url, number(reason.recipients)),
            ]
        });
        let table = Table::new(&[Main("Reason"), Prose("Share"), Number("Bounces")], rows);
        let none = empty(Icon::CHECK, "No bounces", "No mail of this time range has bounced.");
        Card::new("Why mail bounced").with(table.or(none))
    }
}

pub(crate) fn no_mail() -> Html {
    empty(Icon::CHART, "No mail in this time range", "Choose a longer one, or send a message.")
}

/// The bounce rate and the complaint rate. The delivery rate has the same whole as the bounce rate.
fn rates(counts: &Counts) -> [Share; 2] {
    [counts.bounce_rate, counts.complaint_rate].map(Option::unwrap_or_default)
}

fn waiting(counts: &Counts) -> u64 {
    counts.queued + counts.deferred
}

/// A warning for each time whose events the log lacks, and one for what its size limit has removed.
pub(crate) fn log_warnings(coverage: Option<&LogCoverage>) -> Vec<Html> {
    let gaps = coverage.into_iter().flat_map(|coverage| &coverage.gaps);
    let warnings = gaps.map(|gap| {
        let text =
            html!("The log lacks the events from {} to {}.", time(gap.since), time(gap.until));
        notice(Tone::Warning, "Some mail may be missing", text)
    });
    warnings.chain(coverage.and_then(removed)).collect()
}

fn removed(coverage: &LogCoverage) -> Option<Html> {
    let all = [
        ("counts", coverage.counts_removed_until),
        ("details", coverage.details_removed_until),
        ("kept content", coverage.content_removed_until),
    ];
    let (lost, until) = all.into_iter().find(|(_, until)| until.is_some())?;
    let text = html!("It has removed the {} of mail before {}.", lost, time(until));
    Some(notice(Tone::Warning, "The log has reached its size limit", text))
}

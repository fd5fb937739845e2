//! The DMARC report data of one domain, aggregated by the day of arrival.
//!
//! The totals are exact. Senders, reporters and the ids of past reports are evicted when space is
//! short, those of unauthenticated reports first.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::net::IpAddr;

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use model::{Domain, SendingDomain, Timestamp};
use serde::{Deserialize, Serialize};

use super::summary::{NameLimits, Reporter, Sender, Summary, SummaryBuilder};
use super::{Counts, Origin, OwnIdentity, Report, ReportError, Row, digest, is_within};

/// The number of days that a history holds, including today.
pub const KEPT_DAYS: u32 = 30;
/// For each day: the senders of each origin, and the reporters.
const MAX_NAMES: NameLimits = NameLimits { authenticated: 20, unauthenticated: 20 };
/// The ids of past reports, for each of [`MAX_NAMES`].
const IDS_PER_NAME: usize = 100;
const MAX_UNREAD: usize = 5;
/// The bytes kept of a name, and of a reason.
const MAX_NAME: usize = 64;
const MAX_REASON: usize = 100;
const POLICIES: [&str; 3] = ["none", "quarantine", "reject"];

/// The reports of the last 30 days about one domain of one tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// When the domain was added. A later domain of the same name starts anew.
    added_at: Timestamp,
    /// By days since 1970.
    days: BTreeMap<i64, SummaryBuilder>,
    /// Digests of the latest authenticated reports, the newest first.
    seen: VecDeque<u64>,
    /// The same of the other reports.
    seen_unauthenticated: VecDeque<u64>,
    /// The policy in the authenticated report with the latest period, and the day of that period.
    policy: (String, i64),
    last_report_at: Option<Timestamp>,
    /// The newest first.
    unread: VecDeque<UnreadReport>,
}

/// A mail that was not counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadReport {
    /// When it arrived.
    pub at: Timestamp,
    /// Where it came from.
    pub client: IpAddr,
    /// Why it was not counted.
    pub reason: String,
}

/// The result of adding a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Added {
    /// It was added to the totals.
    Counted,
    /// It was counted before.
    Repeated,
}

impl History {
    /// Decodes the history of `domain`. It is empty if `bytes` are empty, unreadable, or of an earlier domain of this name.
    pub fn decode(bytes: &[u8], domain: &SendingDomain) -> Self {
        let stored = serde_json::from_reader(std::io::BufReader::new(DeflateDecoder::new(bytes)));
        let stored = stored.ok().filter(|stored: &Self| stored.added_at == domain.added_at);
        stored.unwrap_or_else(|| Self { added_at: domain.added_at, ..Self::default() })
    }

    /// Encodes it as compressed JSON. Drops details until that has at most `room` bytes, or only the totals are left.
    pub fn encode(mut self, room: usize) -> Vec<u8> {
        let mut names = MAX_NAMES;
        loop {
            self.days.values_mut().for_each(|day| day.trim(names));
            self.seen.truncate(IDS_PER_NAME * names.authenticated.max(1));
            self.seen_unauthenticated.truncate(IDS_PER_NAME * names.unauthenticated);
            // Plain data can always be written to memory.
            let mut packer = DeflateEncoder::new(Vec::new(), Compression::default());
            let _ = packer.write_all(&serde_json::to_vec(&self).unwrap_or_default());
            let bytes = packer.finish().unwrap_or_default();
            if bytes.len() <= room || names.authenticated == 0 {
                return bytes;
            }
            match names.unauthenticated {
                0 => names.authenticated /= 2,
                _ => names.unauthenticated /= 2,
            }
        }
    }

    /// Counts `report`, unless it repeats an earlier one. It can be about the policy of a parent domain, and then only
    /// the rows of our domain count.
    pub fn add(
        &mut self,
        report: &Report,
        own: OwnIdentity<'_>,
        now: Timestamp,
    ) -> Result<Added, ReportError> {
        let ours = &own.domain.name;
        let about = match report.domain.as_str() {
            "" => Some(ours.clone()),
            named => named.parse::<Domain>().ok(),
        };
        let about = about.filter(|about| is_within(about, ours) || is_within(ours, about));
        let about = about.ok_or_else(|| ReportError::OtherDomain(report.domain.clone()))?;
        let today = day_of(now);
        let period = report.begin.map_or(today, |begin| begin.div_euclid(86_400));
        let id = identify(report, period);
        let seen =
            if report.is_authenticated { &mut self.seen } else { &mut self.seen_unauthenticated };
        if seen.contains(&id) {
            return Ok(Added::Repeated);
        }
        seen.push_front(id);
        self.last_report_at = Some(now);
        let period = period.min(today);
        if report.is_authenticated
            && is_within(ours, &about)
            && POLICIES.contains(&report.policy.as_str())
            && period >= self.policy.1
        {
            self.policy = (report.policy.clone(), period);
        }
        let is_all_ours = is_within(&about, ours);
        let is_ours = |row: &&Row| {
            is_all_ours
                || row.header_from.parse::<Domain>().is_ok_and(|from| is_within(&from, ours))
        };
        let rows = report.rows.iter().filter(is_ours).filter(|row| row.count > 0);
        let senders = rows.map(|row| {
            let (origin, name) = own.sort(row);
            Sender {
                address: row.address,
                origin: if report.is_authenticated { origin } else { Origin::Unauthenticated },
                name: cut(&name, MAX_NAME),
                counts: row.counts(),
            }
        });
        let reporter = Reporter {
            name: cut(&report.reporter, MAX_NAME),
            is_authenticated: report.is_authenticated,
            reports: 1,
            messages: 0,
        };
        self.days.retain(|day, _| today - day < i64::from(KEPT_DAYS));
        self.days.entry(today).or_default().add(&SummaryBuilder::of(reporter, senders.collect()));
        Ok(Added::Counted)
    }

    /// Notes a mail that was not counted.
    pub fn record_unread(&mut self, error: &ReportError, client: IpAddr, at: Timestamp) {
        let reason = cut(&error.to_string(), MAX_REASON);
        self.unread.push_front(UnreadReport { at, client, reason });
        self.unread.truncate(MAX_UNREAD);
    }

    /// The sums of the reports that have arrived in the last `days` days, including today.
    pub fn summary(&self, days: u32, now: Timestamp) -> Summary {
        let first = day_of(now) - i64::from(days) + 1;
        let mut builder = SummaryBuilder::default();
        let mut days_with_reports = 0;
        for (_, day) in self.days.range(first..) {
            builder.add(day);
            days_with_reports += usize::from(day.has_authenticated_reports());
        }
        builder.trim(MAX_NAMES);
        let unread = self.unread.iter().filter(|unread| day_of(unread.at) >= first);
        builder.into_summary(
            days_with_reports,
            self.policy.0.clone(),
            self.last_report_at,
            unread.cloned().collect(),
        )
    }
}

/// The digest by which duplicates of `report` are recognized. `period` is the day on which its
/// period begins.
fn identify(report: &Report, period: i64) -> u64 {
    // Some reporters use one id for every day.
    let begin = report.begin.map(|_| period.to_string()).unwrap_or_default();
    // Others send several reports under one id.
    let Counts { messages, passed } = report.counts();
    let figures = format!("{} {messages} {passed}", report.rows.len());
    digest(&[&report.reporter, &report.id, &report.domain, &begin, &figures]) as u64
}

fn day_of(time: Timestamp) -> i64 {
    time.as_second().div_euclid(86_400)
}

fn cut(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].to_owned()
}

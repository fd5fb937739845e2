//! Days as people type them: "2027-01-31", "yesterday", "tuesday", and two of them with ".." between.

use api::v1::SearchRequest;
use jiff::civil::Date;
use model::Timestamp;
use tonic::Status;

use super::unknown;
use crate::zone::Zone;

/// Knows when the viewer's days begin.
pub(crate) struct Calendar<'a> {
    pub(crate) zone: &'a Zone,
    pub(crate) now: Timestamp,
}

impl Calendar<'_> {
    /// Limits `request` by the `filter` "day", "since" or "until". The first and the last day are included.
    pub(crate) fn limit(
        &self,
        request: &mut SearchRequest,
        filter: &str,
        value: &str,
    ) -> Result<(), Status> {
        let (first, last) = value.split_once("..").unwrap_or((value, value));
        let first = self.date(first);
        let end = self.date(last).and_then(|last| last.tomorrow().ok());
        let (first, end) = first.zip(end).ok_or_else(|| unknown(filter, value))?;
        let midnight = |date| Some(api::timestamp_to_wire(self.zone.midnight(date)));
        if filter != "until" {
            request.since = midnight(first);
        }
        if filter != "since" {
            request.until = midnight(end);
        }
        Ok(())
    }

    /// The name of a weekday is the last such day before today.
    fn date(&self, text: &str) -> Option<Date> {
        let today = self.zone.date(self.now);
        let mut week =
            std::iter::successors(Some(today), |date| date.yesterday().ok()).skip(1).take(7);
        match text.to_lowercase().as_str() {
            "today" => Some(today),
            "yesterday" => week.next(),
            name => iso_date(name).or_else(|| {
                week.find(|date| date.strftime("%A").to_string().eq_ignore_ascii_case(name))
            }),
        }
    }
}

/// Whether `word` can only be a day, or a range of days.
pub(super) fn is_date(word: &str) -> bool {
    word.split("..").all(|part| iso_date(part).is_some())
}

fn iso_date(text: &str) -> Option<Date> {
    Date::strptime("%Y-%m-%d", text).ok().filter(|_| text.len() == "2027-01-31".len())
}

//! Reads the XML of a report, as reporters write it: with any namespace, case, order and encoding, with elements of
//! their own, and with `<` and `&` in values.
//!
//! Never expands an entity that a document declares, and never loads anything.

use std::borrow::Cow;
use std::mem::take;
use std::net::{IpAddr, SocketAddr};

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};

use super::ReportError::{Damaged, TooLarge};
use super::{Check, Report, ReportError, Row};

/// The rows of all reports of one input. 32 MiB of real rows are fewer.
const MAX_ROWS: usize = 100_000;
const MAX_REPORTS: usize = 100;
const MAX_DEPTH: usize = 32;
/// The bytes kept of a value.
const MAX_VALUE: usize = 256;
/// The results of DKIM, and of SPF, that are kept for a row.
const MAX_CHECKS: usize = 4;

/// The elements that matter. All others have the name "" here.
const NAMES: &[&str] = &[
    "feedback",
    "report_metadata",
    "org_name",
    "report_id",
    "begin",
    "policy_published",
    "domain",
    "p",
    "record",
    "row",
    "source_ip",
    "count",
    "policy_evaluated",
    "dkim",
    "spf",
    "reason",
    "type",
    "comment",
    "header_from",
    "auth_results",
    "selector",
    "result",
];
/// The values of `reason/type` for mail that was passed on.
const FORWARDED: [&str; 3] = ["forwarded", "trusted_forwarder", "mailing_list"];

/// Appends the reports in `bytes` to `reports`. Text without a `feedback` element has none, and is no error.
pub(super) fn parse(bytes: &[u8], reports: &mut Vec<Report>) -> Result<(), ReportError> {
    let text = decode(bytes);
    let mut reader = Reader::from_str(&text);
    let config = reader.config_mut();
    config.check_end_names = false;
    config.allow_unmatched_ends = true;
    config.allow_dangling_amp = true;
    config.expand_empty_elements = true;
    let mut parser =
        Parser { rows: reports.iter().map(|report| report.rows.len()).sum(), ..Parser::default() };
    // The library remembers every open element, also those outside a report.
    let mut depth = 0_usize;
    while depth <= MAX_ROWS {
        match reader.read_event() {
            Ok(Event::Start(tag)) => {
                depth += 1;
                parser.start(&tag)?;
            }
            Ok(Event::End(tag)) => {
                depth = depth.saturating_sub(1);
                reports.extend(parser.end(known(tag.local_name().into_inner()))?);
            }
            Ok(Event::Text(text)) => parser.text(&text),
            Ok(Event::CData(text)) => parser.text(&text),
            Ok(Event::GeneralRef(entity)) => parser.text(&resolve(&entity)),
            Ok(Event::Eof) | Err(_) => break,
            Ok(_) => {}
        }
        if reports.len() > MAX_REPORTS {
            return Err(TooLarge("it has more than 100 reports"));
        }
    }
    if parser.open.is_empty() {
        Ok(())
    } else {
        Err(Damaged("its XML is cut off or not well-formed"))
    }
}

/// UTF-16 if it begins so, and otherwise UTF-8, with invalid bytes read as Latin-1. Declarations are often wrong.
fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let unit = match bytes {
        [0xff, 0xfe, ..] | [b'<', 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, b'<', ..] => u16::from_be_bytes,
        _ => return str::from_utf8(bytes).map_or_else(|_| with_latin_1(bytes).into(), Cow::from),
    };
    let units = bytes.as_chunks().0.iter().copied().map(unit);
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or('?')).collect()
}

fn with_latin_1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

/// A character reference or one of the five entities of XML. Any other stays as it is written.
fn resolve(entity: &BytesRef<'_>) -> String {
    let name: &str = entity;
    match (entity.resolve_char_ref(), resolve_xml_entity(name)) {
        (Ok(Some(character)), _) => character.into(),
        (_, Some(text)) => text.into(),
        _ => format!("&{};", &name[..name.floor_char_boundary(MAX_VALUE)]),
    }
}

fn known(name: &str) -> &'static str {
    let known = NAMES.iter().find(|known| known.eq_ignore_ascii_case(name.trim()));
    known.copied().unwrap_or_default()
}

#[derive(Default)]
struct Parser {
    /// The open elements, from `feedback` on.
    open: Vec<&'static str>,
    /// The text since the last tag.
    value: String,
    report: Report,
    row: Row,
    has_count: bool,
    check: Check,
    rows: usize,
}

impl Parser {
    fn start(&mut self, tag: &BytesStart<'_>) -> Result<(), ReportError> {
        let name = known(tag.local_name().into_inner());
        if self.open.is_empty() && name != "feedback" {
            return Ok(());
        }
        // A `<` in a value begins a tag, which swallows the value's end tag. If it has swallowed more, rows may be lost.
        if let Some((value, swallowed)) = tag.split_once('<') {
            if !swallowed.starts_with('/') || swallowed.contains('<') || self.open.len() < 3 {
                return Err(Damaged("its XML has a < in a value"));
            }
            self.text("<");
            self.text(value);
            return self.close().map(drop);
        }
        if self.open.len() == MAX_DEPTH {
            return Err(Damaged("its XML is nested too deeply"));
        }
        if matches!(name, "feedback" | "record") && self.open.contains(&name) {
            return Err(Damaged("a record or a report has no end"));
        }
        if self.open.last() == Some(&"count") {
            return Err(Damaged("a count is not a number"));
        }
        self.open.push(name);
        self.value.clear();
        Ok(())
    }

    fn text(&mut self, text: &str) {
        let text = if self.value.is_empty() { text.trim_start() } else { text };
        let room = MAX_VALUE.saturating_sub(self.value.len());
        self.value.push_str(&text[..text.floor_char_boundary(room)]);
    }

    /// Closes `name`, and what was left open inside it. Returns the report that ends here.
    fn end(&mut self, name: &str) -> Result<Option<Report>, ReportError> {
        let found = match name {
            "" => self.open.len().checked_sub(1).filter(|last| self.open[*last].is_empty()),
            name => self.open.iter().rposition(|open| *open == name),
        };
        let mut report = None;
        while found.is_some_and(|depth| self.open.len() > depth) {
            report = self.close()?;
        }
        Ok(report)
    }

    /// Closes the innermost element, and takes its value.
    fn close(&mut self) -> Result<Option<Report>, ReportError> {
        let written = take(&mut self.value);
        let value = written.trim_end();
        let mut ended = None;
        let word = || value.trim_end_matches('.').to_lowercase();
        let report = &mut self.report;
        let row = &mut self.row;
        let check = &mut self.check;
        match self.open[..] {
            ["feedback"] if self.has_count => return Err(Damaged("a count is outside a record")),
            ["feedback"] => {
                ended = Some(take(report)).filter(|report| *report != Report::default())
            }
            [.., "org_name"] => report.reporter = value.to_owned(),
            [.., "report_id"] => report.id = value.to_owned(),
            [.., "begin"] => {
                report.begin = value.split('.').next().and_then(|seconds| seconds.parse().ok())
            }
            [.., "policy_published", "domain"] => report.domain = word(),
            [.., "policy_published", "p"] => report.policy = word(),
            [.., "source_ip"] => row.address = address(value),
            [.., "row" | "record", "count"] => self.count(value)?,
            [.., "policy_evaluated", "dkim" | "spf"] => row.passed |= word() == "pass",
            [.., "reason", "type"] => row.is_forwarded |= FORWARDED.contains(&word().as_str()),
            [.., "reason", "comment"] => row.is_forwarded |= word().contains("arc=pass"),
            [.., "header_from"] => row.header_from = word(),
            [.., "auth_results", "dkim" | "spf", "domain"] => check.domain = word(),
            [.., "auth_results", "dkim", "selector"] => check.selector = word(),
            [.., "auth_results", "dkim" | "spf", "result"] => check.passed = word() == "pass",
            [.., "auth_results", "dkim"] => keep(&mut row.dkim, take(check)),
            [.., "auth_results", "spf"] => keep(&mut row.spf, take(check)),
            [.., "record"] => self.end_row()?,
            _ => {}
        }
        self.open.pop();
        Ok(ended)
    }

    fn count(&mut self, value: &str) -> Result<(), ReportError> {
        if std::mem::replace(&mut self.has_count, true) {
            return Err(Damaged("a record has two counts"));
        }
        // A report about a day without mail can have an empty record.
        if !value.is_empty() {
            self.row.count = value.parse().map_err(|_| Damaged("a count is not a number"))?;
        }
        Ok(())
    }

    fn end_row(&mut self) -> Result<(), ReportError> {
        if !take(&mut self.has_count) && self.row.address.is_some() {
            return Err(Damaged("a record has no count"));
        }
        self.rows += 1;
        if self.rows > MAX_ROWS {
            return Err(TooLarge("it has more than 100,000 records"));
        }
        self.report.rows.push(take(&mut self.row));
        Ok(())
    }
}

fn keep(checks: &mut Vec<Check>, check: Check) {
    if checks.len() < MAX_CHECKS && !check.domain.is_empty() {
        checks.reserve_exact(1);
        checks.push(check);
    }
}

/// An address, also with a port, in brackets, or as an SMTP address literal.
fn address(text: &str) -> Option<IpAddr> {
    let bare = text.trim_matches(['[', ']']).trim_start_matches("IPv6:");
    let with_port = || text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
    bare.parse().ok().or_else(with_port).map(|address: IpAddr| address.to_canonical())
}

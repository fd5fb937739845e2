//! The result that a report gives for one recipient.

use model::{EnhancedCode, Reply};

/// The maximum recipients per report. A hostile report could otherwise take minutes to parse.
pub(crate) const MAX_RECIPIENTS: usize = 100;

/// One recipient of the original message.
#[derive(Debug, Clone)]
pub struct Recipient {
    /// The address, as the report spells it.
    pub address: String,
    /// The server's action.
    pub action: Action,
    /// The most specific status code that the report gives or implies.
    pub status: Option<EnhancedCode>,
    /// The server that refused the mail, if it is named.
    pub remote_host: Option<String>,
    /// The diagnostic texts, most specific first: the reply of the refusing server, then the text
    /// of the reporting server.
    pub said: Vec<String>,
}

impl Recipient {
    /// The refusal as an SMTP reply. If the report quotes no reply code, the class of its status gives 450 or 550.
    pub fn reply(&self) -> Reply {
        let said = self.said.first().map_or("", String::as_str);
        let code = match (self.said.iter().find_map(|said| codes_in(said)), self.status) {
            (Some((code, _)), _) => code,
            (None, Some(EnhancedCode(4, ..))) => 450,
            (None, _) => 550,
        };
        // Each line of a reply repeats the codes.
        let last = code.to_string();
        let continued = format!("{code}-");
        let status = self.status.map(|status| status.to_string()).unwrap_or_default();
        let words = said.split_whitespace().map(|word| word.trim_start_matches(&continued));
        let words: Vec<&str> = words.filter(|word| !["", &last, &status].contains(word)).collect();
        Reply::new(code, self.status, &words.join(" "))
    }
}

/// The action that a server took on a message (RFC 3464 section 2.3.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Delivery failed permanently.
    Failed,
    /// Delivery will be retried.
    Delayed,
    /// The mail arrived.
    Delivered,
    /// The mail went on to a server that sends no reports.
    Relayed,
    /// The mail went on to the members of a list.
    Expanded,
}

impl Action {
    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Delayed => "delayed",
            Self::Delivered => "delivered",
            Self::Relayed => "relayed",
            Self::Expanded => "expanded",
        }
    }

    /// Parses the name, including non-standard ones.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let known = [Self::Failed, Self::Delayed, Self::Delivered, Self::Relayed, Self::Expanded];
        let name = name.split(|c: char| !c.is_ascii_alphabetic()).next()?;
        known.into_iter().find(|action| name.eq_ignore_ascii_case(action.name()))
    }

    /// The first digit of the status code that goes with it.
    pub(crate) fn class(self) -> u8 {
        match self {
            Self::Failed => 5,
            Self::Delayed => 4,
            Self::Delivered | Self::Relayed | Self::Expanded => 2,
        }
    }
}

/// The most specific status: the refusing server's own, then the report's, then the one that the
/// reply code implies.
pub(crate) fn status(
    said: &[String],
    reported: Option<EnhancedCode>,
    action: Option<Action>,
) -> Option<EnhancedCode> {
    let quoted = said.iter().find_map(|said| codes_in(said));
    let reported = reported.or_else(|| enhanced_in(said.first()?));
    let is_exact = |code: &EnhancedCode| code.1 != 0;
    let implied = || match quoted {
        Some((code, _)) => Some(EnhancedCode(u8::try_from(code / 100).ok()?, 0, 0)),
        None => Some(EnhancedCode(action?.class(), 0, 0)),
    };
    let quoted_status = quoted.and_then(|(_, enhanced)| enhanced);
    quoted_status.filter(is_exact).or(reported).or(quoted_status).or_else(implied)
}

/// The reply code in a text, and the enhanced code after it.
pub(crate) fn codes_in(text: &str) -> Option<(u16, Option<EnhancedCode>)> {
    let start = reply_in(text)?;
    let reply = &text[start..];
    let code = reply.get(..3)?.parse().ok()?;
    let words = reply[3..].split(|c: char| c.is_whitespace() || "-()[]#:;,".contains(c));
    let enhanced = words.filter(|word| !word.is_empty()).find_map(|word| {
        let found: EnhancedCode = word.trim_end_matches('.').parse().ok()?;
        (u16::from(found.0) == code / 100).then_some(found)
    });
    Some((code, enhanced))
}

/// The enhanced code in words without a reply: "(#5.1.1)" and "4.4.7 - Message expired".
fn enhanced_in(text: &str) -> Option<EnhancedCode> {
    let words = text.split(|c: char| c.is_whitespace() || "()[]<>#:;,".contains(c));
    let codes = words.filter_map(|word| word.trim_end_matches('.').parse::<EnhancedCode>().ok());
    codes.into_iter().find(|code| matches!(code.0, 4 | 5))
}

/// The start of the first SMTP refusal: "550 ", "550-" or "550:", not within a word.
pub(crate) fn reply_in(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let is_code = |at: usize| {
        let code = &bytes[at..];
        matches!(code, [b'4' | b'5', b'0'..=b'9', b'0'..=b'9', ..])
            && matches!(code.get(3), None | Some(b' ' | b'-' | b':' | b',' | b'\n' | b'\r' | b'\t'))
            && at.checked_sub(1).is_none_or(|before| {
                matches!(
                    bytes[before],
                    b' ' | b':' | b';' | b'#' | b'\n' | b'\t' | b'(' | b'"' | b'\'' | b'>'
                )
            })
    };
    (0..bytes.len()).find(|at| is_code(*at) && is_reply(&text[*at..]))
}

/// "450 seconds" and "500 EUR" are not replies, and neither is the telephone number "555-1234".
fn is_reply(text: &str) -> bool {
    let counted = [
        "seconds",
        "minutes",
        "hours",
        "days",
        "messages",
        "recipients",
        "bytes",
        "kb",
        "mb",
        "eur",
        "euro",
        "usd",
    ];
    let next = text[3..].split_whitespace().next().unwrap_or_default();
    let next = next.trim_matches(['-', '.', ',']);
    let is_number = next.len() >= 4 && next.bytes().all(|c| c.is_ascii_digit());
    !is_number && !counted.iter().any(|unit| next.eq_ignore_ascii_case(unit))
}

//! Parses simulated faults: `"dot: cut"`, `"mail first 3: say 451 4.3.0 later"`.

use std::num::NonZeroU64;
use std::time::Duration;

use model::parse_duration;
use smtp::server::Stage;

use crate::session::misbehave::InjectedFault;

/// The default delay between bytes, if a recipient's name asks for a drip.
const DEFAULT_DRIP: Duration = Duration::from_millis(100);
/// The default delay, if a recipient's name asks for a wait.
const DEFAULT_WAIT: Duration = Duration::from_secs(2);
/// The maximum length of a simulated reply, in bytes or lines.
const MAX_REPLY_SIZE: usize = 16 << 20;

/// The point in a connection at which a fault happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultPoint {
    /// Before the greeting: the connection hangs or is reset.
    Connect,
    /// In the dialogue.
    Stage(Stage),
}

/// How often a fault happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frequency {
    /// Every time.
    Always,
    /// Only the first n times.
    First(NonZeroU64),
    /// The first time, and then every nth time.
    Each(NonZeroU64),
}

/// One simulated fault: a line of a provider's `manners`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultRule {
    /// The point at which the fault happens.
    pub at: FaultPoint,
    /// Its frequency.
    pub frequency: Frequency,
    /// The fault. At [`FaultPoint::Connect`], either [`InjectedFault::Hang`] or [`InjectedFault::Cut`].
    pub fault: InjectedFault,
}

/// Why a line is not a valid rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FaultRuleError {
    /// Not of the form `state: what`.
    #[error("{0:?} is not of the form \"state: what\", such as \"dot: cut\"")]
    Form(String),
    /// Not a state.
    #[error(
        "{0:?} is not a state; write connect, greeting, ehlo, starttls, tls, mail, rcpt, data, content, dot, rset or quit"
    )]
    State(String),
    /// Not a frequency.
    #[error(
        "{0:?} is not a frequency; write \"first 3\" or \"each 10\" after the state, or nothing"
    )]
    Frequency(String),
    /// Not an action.
    #[error(
        "{0:?} is not an action; write hang, cut [octets], drip <duration>, wait <duration>, say <reply>, close <reply>, \
         mute <reply>, also <reply>, raw <octets>, long <octets> or lines <count>; at connect, hang or cut"
    )]
    What(String),
}

impl std::str::FromStr for FaultRule {
    type Err = FaultRuleError;

    fn from_str(text: &str) -> Result<Self, FaultRuleError> {
        let form = || FaultRuleError::Form(text.to_owned());
        let (place, what) = text.split_once(':').ok_or_else(form)?;
        let (state, times) = place.trim().split_once(' ').unwrap_or((place.trim(), ""));
        let at = at(state).ok_or_else(|| FaultRuleError::State(state.to_owned()))?;
        let frequency =
            frequency(times.trim()).ok_or_else(|| FaultRuleError::Frequency(times.to_owned()))?;
        let what = what.trim_start();
        let fault = fault(what).filter(|fault| fits(at, fault));
        let fault = fault.ok_or_else(|| FaultRuleError::What(what.to_owned()))?;
        Ok(Self { at, frequency, fault })
    }
}

fn fits(at: FaultPoint, fault: &InjectedFault) -> bool {
    match at {
        FaultPoint::Connect => matches!(fault, InjectedFault::Hang | InjectedFault::Cut(_)),
        FaultPoint::Stage(_) => true,
    }
}

fn at(state: &str) -> Option<FaultPoint> {
    Some(FaultPoint::Stage(match state {
        "connect" => return Some(FaultPoint::Connect),
        "greeting" => Stage::Greeting,
        "ehlo" => Stage::Hello,
        "starttls" => Stage::StartTls,
        "tls" => Stage::Handshake,
        "mail" => Stage::Mail,
        "rcpt" => Stage::Rcpt,
        "data" => Stage::Data,
        "content" => Stage::Content,
        "dot" => Stage::EndOfData,
        "rset" => Stage::Rset,
        "quit" => Stage::Quit,
        _ => return None,
    }))
}

fn frequency(text: &str) -> Option<Frequency> {
    if text.is_empty() {
        return Some(Frequency::Always);
    }
    let (word, number) = text.split_once(' ')?;
    let number = number.parse().ok()?;
    match word {
        "first" => Some(Frequency::First(number)),
        "each" => Some(Frequency::Each(number)),
        _ => None,
    }
}

fn fault(what: &str) -> Option<InjectedFault> {
    let (verb, rest) = what.split_once(' ').unwrap_or((what, ""));
    Some(match (verb, rest) {
        ("hang", "") => InjectedFault::Hang,
        ("cut", "") => InjectedFault::Cut(0),
        ("cut", count) => InjectedFault::Cut(count.parse().ok()?),
        ("drip", gap) => InjectedFault::Drip(parse_duration(gap).ok()?),
        ("wait", delay) => InjectedFault::Wait(parse_duration(delay).ok()?),
        ("say", text) => InjectedFault::Replace(line(text)?),
        ("close", text) => InjectedFault::ReplaceAndClose(line(text)?),
        ("mute", text) => InjectedFault::ReplaceAndHang(line(text)?),
        ("also", text) => InjectedFault::Also(line(text)?),
        ("raw", text) => InjectedFault::Replace(unescape(text)?),
        ("long", count) => InjectedFault::Replace(long(amount(count)?)),
        ("lines", count) => InjectedFault::Replace(b"250-more\r\n".repeat(amount(count)?)),
        _ => return None,
    })
}

/// A reply line with `count` bytes of text.
fn long(count: usize) -> Vec<u8> {
    [b"250 ".as_slice(), &b"x".repeat(count), b"\r\n"].concat()
}

fn amount(text: &str) -> Option<usize> {
    text.parse().ok().filter(|count| *count <= MAX_REPLY_SIZE)
}

fn line(text: &str) -> Option<Vec<u8>> {
    let mut line = unescape(text)?;
    line.extend_from_slice(b"\r\n");
    Some(line)
}

/// Unescapes `\r`, `\n`, `\t`, `\0`, `\\` and `\xHH` in `text`, as Rust does.
fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        rest = behind;
        if *first != b'\\' {
            bytes.push(*first);
            continue;
        }
        let (octet, used) = match rest {
            [b'r', ..] => (b'\r', 1),
            [b'n', ..] => (b'\n', 1),
            [b't', ..] => (b'\t', 1),
            [b'0', ..] => (0, 1),
            [b'\\', ..] => (b'\\', 1),
            [b'x', high, low, ..] => {
                let digits = [*high, *low];
                let digits = std::str::from_utf8(&digits).ok()?;
                (u8::from_str_radix(digits, 16).ok()?, 3)
            }
            _ => return None,
        };
        bytes.push(octet);
        rest = &rest[used..];
    }
    Some(bytes)
}

/// The fault that a recipient called `name` selects: `dot-cut`, `content-cut-1000`, `rcpt-451`,
/// `dot-drip-20`.
///
/// The number after `drip` and `wait` is in milliseconds. Only states from RCPT on can be selected.
pub(crate) fn from_recipient_name(name: &str) -> Option<(Stage, InjectedFault)> {
    let mut words = name.split('-');
    let FaultPoint::Stage(stage) = at(words.next()?)? else {
        return None;
    };
    let what = words.next()?;
    let number = words.next();
    if words.next().is_some() || !is_from_rcpt_on(stage) {
        return None;
    }
    let number = number.map(str::parse).transpose().ok()?;
    let span = |default| number.map_or(default, |count| Duration::from_millis(count as u64));
    let fault = match what {
        "hang" if number.is_none() => InjectedFault::Hang,
        "cut" => InjectedFault::Cut(number.unwrap_or(0)),
        "drip" => InjectedFault::Drip(span(DEFAULT_DRIP)),
        "wait" => InjectedFault::Wait(span(DEFAULT_WAIT)),
        code if number.is_none() && is_code(code) => {
            InjectedFault::Replace(line(&format!("{code} said"))?)
        }
        _ => return None,
    };
    Some((stage, fault))
}

fn is_code(text: &str) -> bool {
    matches!(text.as_bytes(), [b'2'..=b'5', b'0'..=b'9', b'0'..=b'9'])
}

fn is_from_rcpt_on(stage: Stage) -> bool {
    match stage {
        Stage::Rcpt
        | Stage::Data
        | Stage::Content
        | Stage::EndOfData
        | Stage::Rset
        | Stage::Quit => true,
        Stage::Greeting | Stage::Hello | Stage::StartTls | Stage::Handshake | Stage::Mail => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        match text.parse::<FaultRule>() {
            Ok(rule) => format!("{:?} {:?} {:?}", rule.at, rule.frequency, rule.fault),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_habit_says_where_how_often_and_what() {
        assert_eq!(read("dot: cut"), "Stage(EndOfData) Always Cut(0)");
        assert_eq!(read("content each 10: cut 512"), "Stage(Content) Each(10) Cut(512)");
        assert_eq!(read("ehlo first 3: drip 20ms"), "Stage(Hello) First(3) Drip(20ms)");
        assert_eq!(read("connect: hang"), "Connect Always Hang");
        let raw = "raw \\xff\\0\\r\\n".to_owned();
        let rule: FaultRule = format!("mail: {raw}").parse().unwrap();
        assert_eq!(rule.fault, InjectedFault::Replace(vec![0xff, 0, b'\r', b'\n']));
        let rule: FaultRule = "mail: say 250-a\\r\\n250 b".parse().unwrap();
        assert_eq!(rule.fault, InjectedFault::Replace(b"250-a\r\n250 b\r\n".to_vec()));
    }

    #[test]
    fn unknown_faults_are_refused() {
        expect_test::expect![[r#"
            "hang" is not of the form "state: what", such as "dot: cut"
            "vrfy" is not a state; write connect, greeting, ehlo, starttls, tls, mail, rcpt, data, content, dot, rset or quit
            "last 3" is not a frequency; write "first 3" or "each 10" after the state, or nothing
            "smile" is not an action; write hang, cut [octets], drip <duration>, wait <duration>, say <reply>, close <reply>, mute <reply>, also <reply>, raw <octets>, long <octets> or lines <count>; at connect, hang or cut
            "say hi" is not an action; write hang, cut [octets], drip <duration>, wait <duration>, say <reply>, close <reply>, mute <reply>, also <reply>, raw <octets>, long <octets> or lines <count>; at connect, hang or cut
            "raw \\xg0" is not an action; write hang, cut [octets], drip <duration>, wait <duration>, say <reply>, close <reply>, mute <reply>, also <reply>, raw <octets>, long <octets> or lines <count>; at connect, hang or cut"#]]
        .assert_eq(
            &["hang", "vrfy: hang", "mail last 3: cut", "mail: smile", "connect: say hi", "mail: raw \\xg0"]
                .map(read)
                .join("\n"),
        );
    }

    #[test]
    fn a_recipients_name_can_ask_for_what_comes_behind_rcpt() {
        let asked =
            |name| from_recipient_name(name).map(|(stage, fault)| format!("{stage:?} {fault:?}"));
        assert_eq!(asked("dot-cut").as_deref(), Some("EndOfData Cut(0)"));
        assert_eq!(asked("content-cut-1000").as_deref(), Some("Content Cut(1000)"));
        assert_eq!(asked("dot-drip-20").as_deref(), Some("EndOfData Drip(20ms)"));
        assert_eq!(
            from_recipient_name("rcpt-451").unwrap().1,
            InjectedFault::Replace(b"451 said\r\n".to_vec())
        );
        for ordinary in [
            "mail-hang",
            "connect-cut",
            "dot",
            "dot-hang-5",
            "dot-cut-x",
            "rcpt-600",
            "ann",
            "jean-cut",
        ] {
            assert_eq!(asked(ordinary), None, "{ordinary}");
        }
    }
}

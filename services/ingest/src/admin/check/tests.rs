//! Common mistakes, each with the advice that helps.

use std::collections::HashMap;
use std::net::IpAddr;

use api::v1::{DnsRecord, RecordPurpose, RecordStatus};
use routing::Answer;

use super::{Dns, check};

/// What DNS says: texts, and mail exchangers as "10 host".
struct Zone(HashMap<&'static str, Vec<String>>);

impl Zone {
    fn of(records: &[(&'static str, &str)]) -> Self {
        let mut zone: HashMap<_, Vec<String>> = HashMap::new();
        for (name, value) in records {
            zone.entry(*name).or_default().push((*value).to_owned());
        }
        Self(zone)
    }
}

impl Dns for Zone {
    async fn txt(&self, name: &str) -> Answer<String> {
        match self.0.get(name) {
            Some(texts) if texts == &["silence"] => Answer::Silence,
            Some(texts) => Answer::Found(texts.clone()),
            None => Answer::Missing,
        }
    }

    async fn mx(&self, name: &str) -> Answer<(u16, String)> {
        let exchanger = |text: &String| {
            let (preference, host) = text.split_once(' ')?;
            Some((preference.parse().ok()?, host.to_owned()))
        };
        match self.0.get(name) {
            Some(texts) => Answer::Found(texts.iter().filter_map(exchanger).collect()),
            None => Answer::Missing,
        }
    }

    async fn addresses(&self, host: &str) -> Answer<IpAddr> {
        match host {
            "in.mail.example" => Answer::Found(vec![IpAddr::from([192, 0, 2, 1])]),
            _ => Answer::Missing,
        }
    }
}

const KEY: &str = "v=DKIM1; k=rsa; p=MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8A";
/// What whoever runs Postrider has published.
const OPERATORS: (&str, &str) = ("spf.mail.example", "v=spf1 ip4:192.0.2.1 -all");
const SPF: &str = "v=spf1 include:spf.mail.example ~all";

/// Checks the record that is expected at `name` and says what was found: the status and a part of the advice.
async fn finds(
    (purpose, name, value): (RecordPurpose, &str, &str),
    zone: &[(&'static str, &str)],
    status: RecordStatus,
    advice: &str,
) {
    let record = DnsRecord {
        purpose: purpose.into(),
        name: name.into(),
        value: value.into(),
        ..DnsRecord::default()
    };
    let found = check(&Zone::of(zone), "shop.example", record).await;
    assert_eq!(found.status(), status, "{zone:?}: {found:?}");
    assert!(found.advice.contains(advice), "{zone:?}: {found:?}");
}

#[tokio::test]
async fn a_dkim_key_is_compared() {
    use RecordStatus::{Missing, Ok, Unknown, Wrong};
    let name = "s1._domainkey.shop.example";
    let expected = (RecordPurpose::Dkim, name, KEY);
    let quoted = format!("\"{KEY}\"");
    let spaced = KEY
        .replace("QEFAA", "QEF AA")
        .replace("v=DKIM1; k=rsa; ", "");
    for (zone, status, advice) in [
        (vec![(name, KEY)], Ok, ""),
        (vec![(name, spaced.as_str())], Ok, ""),
        (vec![], Missing, "publish it"),
        (vec![(name, "silence")], Unknown, "later"),
        (vec![(name, &KEY[..40])], Wrong, "cut off"),
        (
            vec![(name, "v=DKIM1; k=rsa; p=MIIother")],
            Wrong,
            "another key",
        ),
        (vec![(name, &quoted)], Wrong, "quotes"),
        (vec![(name, KEY), (name, KEY)], Wrong, "several"),
        (
            vec![("s1._domainkey.shop.example.shop.example", KEY)],
            Wrong,
            "enter the name as s1._domainkey",
        ),
    ] {
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn an_spf_record_has_to_let_postrider_send() {
    use RecordStatus::{Missing, Ok, Unknown, Wrong};
    let name = "shop.example";
    let expected = (RecordPurpose::Spf, name, SPF);
    let many = format!(
        "v=spf1 include:spf.mail.example {}-all",
        "a:x.example ".repeat(10)
    );
    for (zone, status, advice) in [
        (vec![(name, SPF), (name, "other text")], Ok, ""),
        (
            vec![(name, "v=spf1 include:a.example -all"), ("a.example", SPF)],
            Ok,
            "",
        ),
        (vec![(name, "other text")], Missing, "publish it"),
        (
            vec![
                (name, "v=spf1 include:a.example -all"),
                ("a.example", "silence"),
            ],
            Unknown,
            "later",
        ),
        (
            vec![(name, "v=spf1 mx -all")],
            Wrong,
            "v=spf1 include:spf.mail.example mx -all",
        ),
        (
            vec![(name, "v=spf1 mx -all"), (name, SPF)],
            Wrong,
            "replace them with one: v=spf1 include:spf.mail.example mx ~all",
        ),
        // Nothing behind "all" counts.
        (
            vec![(name, "v=spf1 -all include:spf.mail.example")],
            Wrong,
            "does not let",
        ),
        (vec![(name, &many)], Wrong, "11 DNS lookups"),
        (
            vec![("shop.example.shop.example", SPF)],
            Wrong,
            "enter the name as @",
        ),
    ] {
        let mut zone = zone;
        zone.push(OPERATORS);
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn spf_records_are_followed_as_receivers_do() {
    use RecordStatus::{Ok, Wrong};
    let name = "shop.example";
    let expected = (RecordPurpose::Spf, name, SPF);
    for (zone, status, advice) in [
        // Beside "all" a redirect does not count, and so none may be added.
        (
            vec![
                (name, "v=spf1 redirect=a.example"),
                ("a.example", "v=spf1 mx -all"),
            ],
            Wrong,
            "v=spf1 include:spf.mail.example redirect=a.example",
        ),
        (
            vec![(name, "v=spf1 redirect=spf.mail.example ~all")],
            Wrong,
            "does not let",
        ),
        (
            vec![(name, "v=spf1 include:%{ir}.has.example -all")],
            Ok,
            "with a macro",
        ),
        (
            vec![(
                name,
                "v=spf1 include:gone.example include:spf.mail.example -all",
            )],
            Wrong,
            "gone.example, which has no SPF record",
        ),
        // Receivers follow what stands there twice as often.
        (
            vec![
                (
                    name,
                    "v=spf1 include:spf.mail.example include:loop.example -all",
                ),
                ("loop.example", "v=spf1 include:loop.example -all"),
            ],
            Wrong,
            "DNS lookups",
        ),
    ] {
        let mut zone = zone;
        zone.push(OPERATORS);
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn an_invalid_spf_term_is_named() {
    use RecordStatus::{Ok, Wrong};
    let name = "shop.example";
    let expected = (RecordPurpose::Spf, name, SPF);
    for (words, status, advice) in [
        ("-ipv4:10.0.0.1 -all", Wrong, "write -ip4:10.0.0.1"),
        ("ipv6:2001:db8::1 -all", Wrong, "write ip6:2001:db8::1"),
        ("10.0.0.0/8 -all", Wrong, "write ip4:10.0.0.0/8"),
        ("2001:db8::/32 -all", Wrong, "write ip6:2001:db8::/32"),
        ("~ all", Wrong, "remove the space after ~"),
        ("ip4:10.0.0.1, -all", Wrong, "write ip4:10.0.0.1 instead"),
        ("\u{2013}all", Wrong, "write -all"),
        (
            "include: a.example -all",
            Wrong,
            "remove the space after include:",
        ),
        ("a.example -all", Wrong, "remove a.example"),
        ("exp=why.example x-own=1 a/24 ?all", Ok, ""),
    ] {
        let policy = format!("v=spf1 include:spf.mail.example {words}");
        let zone = [(name, policy.as_str()), OPERATORS];
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn likely_mistakes_in_a_record_get_advice() {
    use RecordStatus::{Ok, Wrong};
    let name = "shop.example";
    let expected = (RecordPurpose::Spf, name, SPF);
    let closed =
        "anybody send mail in your name; change it to: v=spf1 include:spf.mail.example mx ~all";
    for (policy, status, advice) in [
        ("v=spf1 mx +all", Ok, closed),
        ("v=spf1 include:spf.mail.example mx all", Ok, closed),
        // Receivers ignore what they take for a modifier.
        (
            "v=spf1 include:spf.mail.example include=a.example -all",
            Ok,
            "write include:a.example",
        ),
        (
            "v=spf1 include=spf.mail.example -all",
            Wrong,
            "write include:spf.mail.example",
        ),
    ] {
        let zone = [(name, policy), OPERATORS];
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn a_dmarc_policy_may_come_from_a_parent_domain() {
    use RecordStatus::{Missing, Ok, Unknown, Wrong};
    let name = "_dmarc.news.shop.example";
    let (policy, strict) = ("v=DMARC1; p=none", "v=DMARC1; p=none; adkim=s");
    for (zone, status, advice) in [
        (vec![(name, policy)], Ok, ""),
        (vec![("_dmarc.shop.example", policy)], Ok, ""),
        (vec![(name, strict)], Ok, "does not align"),
        (vec![], Missing, "publish it"),
        (
            vec![(name, "v=spf1 -all"), ("_dmarc.shop.example", policy)],
            Ok,
            "",
        ),
        // A wildcard answers with a key.
        (vec![(name, KEY), ("_dmarc.shop.example", policy)], Ok, ""),
        (vec![("_dmarc.shop.example", "silence")], Unknown, "later"),
        (
            vec![(name, "v=DMARC1; rua=mailto:a@b.example")],
            Wrong,
            "no valid p=",
        ),
        (vec![(name, "p=none")], Wrong, "begin with v=DMARC1"),
        (
            vec![(name, "p=none; v=DMARC1")],
            Wrong,
            "begin with v=DMARC1",
        ),
        (
            vec![(name, "v=dmarc1; p=none")],
            Wrong,
            "in capital letters",
        ),
        (vec![(name, policy), (name, strict)], Wrong, "several"),
    ] {
        let record = DnsRecord {
            purpose: RecordPurpose::Dmarc.into(),
            name: name.into(),
            ..DnsRecord::default()
        };
        let found = check(&Zone::of(&zone), "news.shop.example", record).await;
        assert_eq!(found.status(), status, "{zone:?}: {found:?}");
        assert!(found.advice.contains(advice), "{zone:?}: {found:?}");
    }
}

#[tokio::test]
async fn the_return_path_needs_the_right_mx_record() {
    use RecordStatus::{Missing, Ok, Wrong};
    let name = "bounces.shop.example";
    let expected = (RecordPurpose::ReturnPathMx, name, "10 in.mail.example");
    let doubled = "10 in.mail.example.shop.example";
    for (zone, status, advice) in [
        (vec![(name, "5 in.mail.example")], Ok, ""),
        (vec![], Missing, "publish it"),
        (
            vec![(name, doubled)],
            Wrong,
            "with a dot at the end: in.mail.example.",
        ),
        (vec![(name, "10 mx.other.example")], Wrong, "elsewhere"),
    ] {
        finds(expected, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn the_return_path_host_needs_an_address() {
    let name = "bounces.shop.example";
    let expected = (RecordPurpose::ReturnPathMx, name, "10 gone.mail.example");
    let zone = [(name, "10 gone.mail.example")];
    finds(expected, &zone, RecordStatus::Wrong, "has no address").await;
}

#[tokio::test]
async fn a_wildcard_is_not_taken_for_a_doubled_name() {
    let name = "bounces.shop.example";
    let expected = (RecordPurpose::ReturnPathMx, name, "10 in.mail.example");
    let zone = [("bounces.shop.example.shop.example", "10 mx.shop.example")];
    finds(expected, &zone, RecordStatus::Missing, "publish it").await;
}

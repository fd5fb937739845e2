//! SPF records, with the results that RFC 7208 prescribes.

use api::v1::RecordPurpose;
use api::v1::RecordStatus::{self, Missing, Ok, Unknown, Wrong};

use super::super::warning;
use super::{Zone, finds};

const NAME: &str = "bounces.shop.example";
const SPF: &str = "v=spf1 include:spf.mail.example -all";
const EXPECTED: (RecordPurpose, &str, &str) = (RecordPurpose::ReturnPathSpf, NAME, SPF);
/// Postrider sends from 192.0.2.1. The other names are there to be referred to.
const WORLD: [(&str, &str); 14] = [
    ("spf.mail.example", "v=spf1 ip4:192.0.2.1 -all"),
    (NAME, "10 in.mail.example"),
    ("192.0.2.1", "in.mail.example"),
    ("1.2.0.192.list.example", "127.0.0.2"),
    ("shop.example.by-name.example", SPF),
    ("near.example", "192.0.2.77"),
    ("nested.example", SPF),
    ("other.example", "v=spf1 ip4:198.51.100.1 -all"),
    ("loop.example", "v=spf1 include:loop.example -all"),
    ("broken.example", "v=spf1 ip4:192.0.2.300 -all"),
    ("twice.example", SPF),
    ("twice.example", "v=spf1 -all"),
    ("silent.example", "silence"),
    ("denies.example", "v=spf1 -include:nested.example +all"),
];

/// Checks the record with these terms. OURS stands for the include that Postrider asks for.
async fn judged(terms: &str, status: RecordStatus, advice: &str) {
    let record = format!("v=spf1 {}", terms.replace("OURS", "include:spf.mail.example"));
    let zone = [&WORLD[..], &[(NAME, &record)]].concat();
    finds(EXPECTED, &zone, status, advice).await;
}

#[tokio::test]
async fn every_way_to_let_postrider_send_is_right() {
    for terms in [
        "OURS -all",
        "  +OURS   ~ALL ",
        "INCLUDE:SPF.Mail.Example. -all",
        "ip4:192.0.2.1 -all",
        "ip6:2001:db8::/32 ip4:192.0.2.0/24",
        "include:other.example include:nested.example -all",
        "redirect=spf.mail.example.",
        "redirect=other.example OURS",
        "mx -all",
        "a:in.mail.example -all",
        "a:near.example/24//64 -all",
        "ptr:mail.example -all",
        "exists:%{ir}.list.example -all",
        "include:%{d2}.by-name.example -all",
        "OURS exp=why.example x-own= a//64 ?all",
        "OURS include:silent.example -all",
        "a:no1.example a:no2.example OURS -all",
        &format!("{}OURS -all", "include:other.example ".repeat(9)),
    ] {
        judged(terms, Ok, "").await;
    }
}

#[tokio::test]
async fn a_record_that_does_not_let_postrider_send_is_wrong() {
    for terms in [
        "",
        "ip4:192.0.2.2 -all",
        "-all OURS",
        "~OURS -all",
        "-ip4:192.0.2.0/24 OURS -all",
        "redirect=spf.mail.example ~all",
        "include:denies.example -all",
        "a:near.example -all",
        "ptr -all",
        "exists:%{i}.list.example -all",
    ] {
        judged(terms, Wrong, "does not let Postrider send from 192.0.2.1").await;
    }
}

#[tokio::test]
async fn an_error_counts_if_a_receiver_reaches_it() {
    for (terms, advice) in [
        ("include:gone.example", "gone.example has no SPF record"),
        ("include:twice.example", "twice.example has several"),
        ("include:broken.example", "in the record of broken.example"),
        ("include:loop.example", "more than 10 DNS lookups"),
        (&"include:other.example ".repeat(10), "more than 10 DNS lookups"),
        ("a:no1.example mx:no2.example exists:no3.example", "the one for no3.example"),
    ] {
        judged(&format!("{terms} OURS -all"), Wrong, advice).await;
        judged(&format!("OURS {terms} -all"), Ok, advice).await;
    }
    judged("include:silent.example OURS -all", Unknown, "later").await;
}

#[tokio::test]
async fn a_syntax_error_counts_anywhere_and_is_named() {
    for (terms, advice) in [
        ("-ipv4:10.0.0.1 -all", "write -ip4:10.0.0.1"),
        ("ipv6:2001:db8::1 -all", "write ip6:2001:db8::1"),
        ("10.0.0.0/8 -all", "write ip4:10.0.0.0/8"),
        ("2001:db8::/32 -all", "write ip6:2001:db8::/32"),
        ("a:10.0.0.1 -all", "write ip4:10.0.0.1"),
        ("~ all", "remove the space after ~"),
        ("ip4:10.0.0.1, -all", "write ip4:10.0.0.1 instead"),
        ("\u{2013}all", "write -all"),
        ("include: a.example -all", "remove the space after include:"),
        ("redirect=a.example redirect=b.example", "only one redirect="),
        ("mx\t-all", "remove mx\\t-all"),
    ] {
        judged(&format!("OURS {terms}"), Wrong, advice).await;
    }
    for term in [
        "a.example",
        "ip4:192.0.2.300",
        "ip4:192.0.2",
        "ip4:192.0.2.01",
        "ip4:192.0.2.0/33",
        "ip4:2001:db8::1",
        "ip6:192.0.2.1",
        "ip6:2001:db8::/129",
        "mx/33",
        "a//129",
        "include",
        "include:localhost",
        "exists:%{z}.example",
        "--all",
        "all:x",
        "-redirect=a.example",
        "redirect:a.example",
    ] {
        judged(&format!("OURS -all {term}"), Wrong, &format!("remove {term} ")).await;
    }
}

#[tokio::test]
async fn likely_mistakes_get_advice() {
    judged("+all", Ok, "anybody send mail in your name").await;
    judged("OURS include=a.example -all", Ok, "write include:a.example").await;
    judged("include=spf.mail.example -all", Wrong, "write include:spf.mail.example").await;
    for (own, status, advice) in [
        (vec![(NAME, SPF), (NAME, "other text")], Ok, ""),
        (vec![(NAME, "v=spf10 +all")], Missing, "publish it"),
        (vec![(NAME, SPF), (NAME, "V=SPF1 mx -all")], Wrong, "several"),
        (vec![("bounces.shop.example.shop.example", SPF)], Wrong, "enter the name as bounces"),
    ] {
        finds(EXPECTED, &[&WORLD[..], &own].concat(), status, advice).await;
    }
}

#[tokio::test]
async fn every_address_of_the_operator_has_to_pass() {
    let all = "v=spf1 -ip4:10.0.0.1 ip4:203.0.113.0/24 a:in.mail.example ip6:2001:db8::1 -all";
    for (operators, own, status, advice) in [
        (all, SPF, Ok, ""),
        (all, "v=spf1 ip4:192.0.2.1 ip4:203.0.113.0/24 ip6:2001:db8::/32", Ok, ""),
        (all, "v=spf1 ip4:192.0.2.1 ip4:203.0.113.0/24", Wrong, "from 2001:db8::1"),
        (all, "v=spf1 ip4:192.0.2.1 ip4:203.0.113.0/25", Wrong, "from 203.0.113.255"),
        (all, "v=spf1 ip4:203.0.113.0/24", Wrong, "from 192.0.2.1"),
        ("no SPF", SPF, Wrong, "the operator of Postrider has to"),
        ("v=spf1 -all", SPF, Wrong, "lists no address"),
        ("silence", SPF, Unknown, "later"),
    ] {
        let zone = [("spf.mail.example", operators), (NAME, own)];
        finds(EXPECTED, &zone, status, advice).await;
    }
}

#[tokio::test]
async fn the_domains_own_record_gets_a_warning_only_if_it_is_broken() {
    let full = format!("v=spf1 {}-all", "include:other.example ".repeat(10));
    for (record, is_broken) in [
        ("no SPF", false),
        ("silence", false),
        ("v=spf1 -all", false),
        (&full, false),
        ("v=spf1 include:gone.example -all", true),
        ("v=spf1 ip4:192.0.2.300 -all", true),
    ] {
        let zone = Zone::of(&[&WORLD[..], &[("shop.example", record)]].concat());
        let warning = warning(&zone, "shop.example").await;
        assert_eq!(warning.is_some(), is_broken, "{record}: {warning:?}");
    }
}

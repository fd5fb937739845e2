use proptest::prelude::*;

use super::fuzz::{fuzz, rewriter, tracked};
use super::*;
use crate::scan::MAX_ANCHORS;

const LINK: &str = "<a href='https://a.example/'>";

fn clicks() -> TrackingSettings {
    TrackingSettings {
        clicks: true,
        exempt_hosts: vec!["app.example".parse().unwrap()],
        ..TrackingSettings::default()
    }
}

/// The targets of the links that are tracked in `html`.
fn targets(html: &str, charset: &str) -> Vec<String> {
    fuzz(html.as_bytes());
    let mut rewriter =
        rewriter(clicks(), " <mailto:a@b.example>,\r\n <https://a.example/bye?\r\n a=1&b>");
    let rewritten = rewriter.rewrite(html.as_bytes(), charset).unwrap_or_default();
    let words = rewritten.split(|byte| b"\"'= >".contains(byte));
    words.filter_map(|word| tracked(word)?.target).collect()
}

#[test]
fn a_target_is_what_a_browser_would_open() {
    for (html, target) in [
        ("<a href='http://a.example/?a=1&amp;b=2&#038;c&#x26;d'>", "http://a.example/?a=1&b=2&c&d"),
        ("<a href=\"http://a.example/?a=1&copy=2&notit\">", "http://a.example/?a=1&copy=2&notit"),
        ("<A title='>' HREF = HTTP://a.example/a?b=c&amp;'\"#e>", "HTTP://a.example/a?b=c&'\"#e"),
        ("<a\r\nhref=' https://a.example/x\r\ny z '>", "https://a.example/xy%20z"),
        (
            "<a href='https://bücher.example/ü?&euro;'>",
            "https://xn--bcher-kva.example/%C3%BC?%E2%82%AC",
        ),
        ("<a href='&#104;ttp://1.example' href='http://2.example'>", "http://1.example"),
        ("<area/href='http://a.example/|'/>", "http://a.example/|"),
        ("<a clicktracking=on href=http://myapp.example>", "http://myapp.example"),
        ("<!--[if !mso]><!--><a href=http://a.example><!--<![endif]-->", "http://a.example"),
        (
            "<!--[if mso]><v:roundrect href='http://a.example/?a&amp;b'><v:fill href='http://b.example'/><![endif]-->",
            "http://a.example/?a&b",
        ),
        ("<!--[IF gte mso 9]><td><a href=\"http://a.example\"><![endif]-->", "http://a.example"),
        ("<a href=http://a.example>Shop</a> or unsubscribe", "http://a.example"),
        ("<style>a>b{}</STYLE >1 < 2<a href=http://a.example>", "http://a.example"),
    ] {
        assert_eq!(targets(html, "utf-8"), [target], "{html}");
    }
}

#[test]
fn some_links_stay() {
    let long = format!("<a href='https://a.example/{}'>", "x".repeat(1400));
    for html in [
        "<a href='mailto:a@b.example'><a href='#top'><a href='/x'><a href='https:x'><a href><a href=''>",
        "<a href='javascript:alert(1)'><a href='{{url}}'><a href='https://'><a href='app://open'>",
        "<link href='https://a.example'><abbr href='https://a.example'><a data-href='https://a.example'>",
        "https://a.example <img alt=\"<a href='https://a.example'>\">",
        "<!-- <a href='https://a.example'> --><textarea><a href='https://a.example'></textarea>",
        "<a href='https://a.example' data-no-track><a ses:no-track href='https://a.example'>",
        "<a href='https://a.example' data-pm-no-track><a clicktracking=\"OFF\" href='https://a.example'>",
        "<a href='https://a.example' data-msys-clicktrack=0><a disable-tracking=true href='https://a.example'>",
        "<a href='https://app.example/x'><a href='https://WWW.app.example:8443'>",
        "<a href='https://a.example/Unsubscribe/1'><a href='https://a.example/bye?a=1&amp;b'>",
        "<a href='https://a.example/x'><b>Unsubscribe</b></a>",
        "<!--[if mso]><v:rect href='https://a.example'><![endif]--><a href='https://a.example' data-no-track>",
        "<!--[if mso]><a href=https://a.example><a href='https://a.example --> '>",
        &long,
    ] {
        assert_eq!(targets(html, "utf-8"), [""; 0], "{html}");
    }
    assert_eq!(targets("<a href='https://a.example/?&uuml;'>", "iso-8859-1"), [""; 0]);
    assert_eq!(targets(&LINK.repeat(MAX_LINKS + 1), "").len(), MAX_LINKS);
}

#[test]
fn links_that_stay_cannot_cause_unlimited_work() {
    let after = |stay| targets(&("<a href=#>".repeat(stay) + LINK), "").len();
    assert_eq!([after(MAX_ANCHORS - 1), after(MAX_ANCHORS)], [1, 0]);
}

#[test]
fn unsafe_documents_stay() {
    assert_eq!(targets(LINK, "iso-8859-1").len(), 1);
    for charset in ["utf-16", "iso-2022-jp", "utf-7", "hz-gb-2312"] {
        assert_eq!(targets(LINK, charset), [""; 0], "{charset}");
    }
    for end in [
        "<!-- x",
        "<p class='",
        "<style>",
        "<plaintext>",
        "<script><!--</script>",
        "\x1b$B",
        "-----BEGIN PGP SIGNATURE-----",
    ] {
        assert_eq!(targets(&format!("{LINK}{end}"), "utf-8"), [""; 0], "{end}");
    }
}

#[test]
fn the_pixel_is_the_last_thing_in_the_body() {
    let opens = TrackingSettings { opens: true, ..TrackingSettings::default() };
    for (before, after) in [(LINK, ""), ("<body>a", "</BODY><!-- </body> --></html>")] {
        let html = format!("{before}{after}");
        let rewritten = rewriter(opens.clone(), "").rewrite(html.as_bytes(), "").unwrap();
        let rewritten = String::from_utf8(rewritten).unwrap();
        let pixel = rewritten.strip_prefix(before).unwrap().strip_suffix(after).unwrap();
        assert_eq!(tracked(pixel.split('"').nth(1).unwrap().as_bytes()).unwrap().target, None);
    }
}

#[test]
fn the_pixel_of_a_long_message_comes_before_gmails_cut() {
    let settings = TrackingSettings { opens: true, ..clicks() };
    // Only the tracked links make it long.
    let content = LINK.repeat(100) + &"x".repeat(55 << 10);
    for before in ["<!DOCTYPE html><title>a</title>", "<html><BODY class='>'>"] {
        let html = format!("{before}<div>{content}</div></body>");
        fuzz(html.as_bytes());
        let mut rewriter = rewriter(settings.clone(), "");
        let rewritten = rewriter.rewrite(html.as_bytes(), "").unwrap();
        let expected = format!("{before}{}<div>", rewriter.pixel());
        assert!(rewritten.starts_with(expected.as_bytes()), "{before}");
    }
}

/// The words of the fuzzer's dictionary, and whole links.
fn pieces() -> Vec<&'static str> {
    let words = include_str!("../../../../fuzz/dictionaries/links.dict").lines();
    let words = words.filter_map(|word| word.strip_prefix('"')?.strip_suffix('"'));
    let links = ["\"", "\r\n", "é", "<a href=http://a.example/", LINK, LINK, ">", ">", "'>"];
    words.filter(|word| !word.contains('\\')).chain(links).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn putting_the_links_back_gives_the_original(html in prop::collection::vec(prop::sample::select(pieces()), 0..16)) {
        fuzz(html.concat().as_bytes());
    }
}

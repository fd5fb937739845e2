//! Valid but unusual messages, to test signatures and 7-bit servers.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// Forms of the From field.
const AUTHORS: [&str; 7] = [
    "Shop <orders@>",
    "orders@",
    "Lee, Ann <ann@>",
    "\"Lee, Ann\"\r\n <ann@>",
    "ann@ (Ann (at work))",
    "Grüße, Ann <ann@>",
    "=?utf-8?q?Lee=2C_Ann?= <ann@>",
];
/// Fragments of lines: spaces, dots, control characters, and letters of all kinds.
const WORDS: [&str; 16] = [
    "hello",
    "Grüße",
    "日本語",
    ".",
    "..",
    "=20",
    "From ",
    "-- ",
    " ",
    "  ",
    "\t",
    " \t ",
    "\x0b",
    "\x0c",
    "\x7f",
    ":;",
];
/// How bodies end.
const ENDS: [&str; 8] =
    ["", "\r\n", "\r\n\r\n", " \r\n", "\r\n \r\n", "\r\n\t\r\n\r\n", "\r\n \t", "\t"];
/// Header fields that are repeated, folded, empty, signed by somebody else, or hold odd characters.
const FIELDS: [&str; 10] = [
    "Reply-To: a@b.example",
    "Received: one\r\nReceived:  two ",
    "Comments: a\r\nComments:\tb \r\n c",
    "Keywords: a\x0cb",
    "References:\r\n <1@x.example>\r\n\t<2@x.example>",
    "List-Unsubscribe: <https://x.example/u>\r\nList-Unsubscribe-Post: List-Unsubscribe=One-Click",
    "Content-Language:   en  ,\t de",
    "X-Empty:",
    "In-Reply-To: <1\x0c@x.example>",
    "DKIM-Signature: v=1; a=rsa-sha256; d=other.example; s=x; c=relaxed/relaxed; h=from; bh=AAAA; b=AAAA",
];

/// A valid but unusual message from an address at `domain`.
pub fn odd_message(random: &mut StdRng, domain: &str, id: usize) -> Vec<u8> {
    let from = AUTHORS.choose(random).unwrap_or(&"@");
    let mut fields = vec![
        format!("From: {}", from.replace('@', &format!("@{domain}"))),
        "To:  ann@x.example ".to_owned(),
        format!("Subject:{}{id} ", line(random).replace(|c: char| !c.is_ascii(), "")),
        "MIME-Version: 1.0".to_owned(),
    ];
    fields.extend(FIELDS.iter().filter(|_| random.random_ratio(1, 4)).map(ToString::to_string));
    let lines: Vec<String> = (0..random.random_range(0..6)).map(|_| line(random)).collect();
    let text = lines.join("\r\n") + ENDS.choose(random).unwrap_or(&"");
    let (kind, body) = if random.random_ratio(1, 3) {
        let part = "--b\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n";
        let file = "\r\n--b\r\nContent-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\nAAAA\r\n--b--";
        let end = ENDS.choose(random).unwrap_or(&"");
        ("Content-Type: multipart/mixed;\r\n boundary=b", format!("{part}{text}{file}{end}"))
    } else {
        ("Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit", text)
    };
    fields.push(kind.to_owned());
    format!("{}\r\n\r\n{body}", fields.join("\r\n")).into_bytes()
}

fn line(random: &mut StdRng) -> String {
    let count = random.random_range(0..8);
    let words = (0..count).filter_map(|_| WORDS.choose(random).copied());
    words.collect()
}

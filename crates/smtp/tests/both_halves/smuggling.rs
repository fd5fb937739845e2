//! Every string of CR, LF and dots up to nine octets, at the beginning, in the middle and at the end of a body: one
//! message, whichever way it is framed, and no command out of it.

use std::collections::BTreeSet;

use smtp::client::{Content, Envelope, Framing, Outcome, Transaction};
use smtp::server::Extensions;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const MAX_LENGTH: u32 = 9;
const COMMANDS: &[u8] = b"MAIL FROM:<eve@e.example>\r\nRCPT TO:<victim@v.example>\r\nDATA\r\n";
/// Messages on one connection.
const PER_CONNECTION: usize = 5000;

/// All strings over CR, LF and dot of up to `longest` octets.
fn strings(longest: u32) -> impl Iterator<Item = Vec<u8>> {
    (0..=longest).flat_map(|length| {
        (0..3_usize.pow(length)).map(move |number| {
            let octet = |place| b"\r\n."[number / 3_usize.pow(place) % 3];
            (0..length).map(octet).collect()
        })
    })
}

/// `raw` with each lone CR and each lone LF made CRLF, and a CRLF at its end: what ingest makes of it.
fn canonical(raw: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut octets = raw.iter().copied().peekable();
    while let Some(octet) = octets.next() {
        match octet {
            b'\r' => {
                octets.next_if_eq(&b'\n');
                out.extend_from_slice(b"\r\n");
            }
            b'\n' => out.extend_from_slice(b"\r\n"),
            other => out.push(other),
        }
    }
    if !out.ends_with(b"\r\n") {
        out.extend_from_slice(b"\r\n");
    }
    out
}

/// The whole message around `string`.
fn message(string: &[u8]) -> Vec<u8> {
    let header: &[u8] = b"Subject: x\r\n\r\n";
    [header, string, b"a", string, COMMANDS, string, b"b\r\n", COMMANDS, string].concat()
}

#[tokio::test]
async fn no_string_of_line_ends_and_dots_makes_two_messages_of_one() {
    assert_eq!(strings(MAX_LENGTH).count(), 29_524);
    let wanted: BTreeSet<Vec<u8>> =
        strings(MAX_LENGTH).map(|one| canonical(&message(&one))).collect();
    let wanted: Vec<Vec<u8>> = wanted.into_iter().collect();
    assert!(wanted.len() > 100);
    for framing in [Framing::Data, Framing::Chunking] {
        for part in wanted.chunks(PER_CONNECTION) {
            let settings = settings(Extensions::all(), None);
            let ((), taken) = between(&settings, &options(framing), async |mut session| {
                for content in part {
                    deliver(&mut session, content).await;
                }
                session.quit().await;
            })
            .await;
            let taken: Vec<Vec<u8>> = taken.into_iter().map(|message| message.content).collect();
            assert!(taken == part, "{framing:?}: what arrived is not what was sent");
        }
    }
}

async fn deliver(session: &mut Session, content: &[u8]) {
    let chunks = [content];
    let content = Content::new(&chunks).unwrap();
    let sender = Some("ann@a.example".parse().unwrap());
    let envelope = Envelope::new(sender, "bob@b.example".parse().unwrap(), content.facts());
    let transaction = Transaction { envelope: &envelope, content: &content };
    let sent = session.send(&transaction, None, &|| true).await;
    assert!(matches!(sent, Ok(Outcome::Delivered(_))), "{sent:?}");
}

#[test]
fn only_canonical_text_is_content() {
    for string in strings(MAX_LENGTH) {
        let raw = [b"a", &string[..], b"b\r\n"].concat();
        let is_canonical = canonical(&raw) == raw;
        assert_eq!(Content::new(&[&raw]).is_ok(), is_canonical, "{string:?}");
    }
}

/// The bytes from a client that stuffs a dot after every LF, as Python does.
fn stuffed(raw: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(raw.len() + 8);
    for (at, octet) in raw.iter().enumerate() {
        if *octet == b'.' && (at == 0 || raw[..at].ends_with(b"\n")) {
            out.push(b'.');
        }
        out.push(*octet);
    }
    let end: &[u8] = if raw.ends_with(b"\r\n") { b".\r\n" } else { b"\r\n.\r\n" };
    [&out, end].concat()
}

/// Sends the envelope, then the content in one write. Returns the replies, and the messages that
/// the server accepted.
async fn hand_in(settings: &Settings, envelope: &str, content: &[u8]) -> (String, Vec<Message>) {
    let (mut ours, theirs) = duplex(BUFFER);
    let mut mailbox = Mailbox::default();
    let client = async {
        let mut said = vec![0; 64];
        assert_ne!(ours.read(&mut said).await.unwrap(), 0);
        ours.write_all(b"EHLO c\r\n").await.unwrap();
        said.resize(1024, 0);
        assert_ne!(ours.read(&mut said).await.unwrap(), 0);
        ours.write_all(envelope.as_bytes()).await.unwrap();
        if envelope.ends_with("DATA\r\n") {
            assert_ne!(ours.read(&mut said).await.unwrap(), 0);
        }
        ours.write_all(content).await.unwrap();
        ours.shutdown().await.unwrap();
        let mut rest = String::new();
        ours.read_to_string(&mut rest).await.unwrap();
        rest
    };
    let server = serve(theirs, settings, &mut mailbox, std::future::pending());
    let (rest, ended) = tokio::join!(client, server);
    ended.unwrap();
    (rest, mailbox.0)
}

#[tokio::test(start_paused = true)]
async fn random_input_is_one_message() {
    let settings = settings(Extensions::all(), None);
    let begin = "MAIL FROM:<ann@a.example>\r\nRCPT TO:<bob@b.example>\r\n";
    for string in strings(MAX_LENGTH) {
        let raw = message(&string);
        let data = format!("{begin}DATA\r\n");
        let bdat = format!("{begin}BDAT {} LAST\r\n", raw.len());
        let by_data = hand_in(&settings, &data, &stuffed(&raw)).await;
        let by_bdat = hand_in(&settings, &bdat, &raw).await;
        // DATA always ends in a line end.
        let whole = if raw.ends_with(b"\r\n") { raw.clone() } else { [&raw[..], b"\r\n"].concat() };
        // By BDAT the replies to the envelope come with the last one.
        for ((said, taken), expected, replies) in [(by_data, whole, 1), (by_bdat, raw, 3)] {
            let taken: Vec<Vec<u8>> = taken.into_iter().map(|one| one.content).collect();
            assert_eq!(said.lines().count(), replies, "{string:?}: {said}");
            assert!(taken == [expected], "{string:?}: {said}");
        }
    }
}

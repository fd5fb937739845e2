//! SMTP sessions as devices, scripts and libraries send them. Postfix accepts all of them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The envelope sender, and the From address of every message that arrives.
pub(crate) const SENDER: &str = "orders@acme.example";
/// Stands for the recipient in commands.
pub(crate) const RECIPIENT: &str = "$TO";

const FROM: &str = "From: orders@acme.example\r\n";
const HELLO: &str = "EHLO client.example\r\n";
const MAIL: &str = "MAIL FROM:<orders@acme.example>\r\n";
const RCPT: &str = "RCPT TO:<$TO>\r\n";

/// One session with one message.
pub(crate) struct Session {
    /// Also begins the recipient's address.
    pub(crate) name: &'static str,
    /// The commands before DATA or BDAT, with their line ends.
    pub(crate) commands: Vec<&'static str>,
    /// The message, without dot-stuffing.
    pub(crate) content: Vec<u8>,
    /// The subject that the recipient reads; empty if there is none.
    pub(crate) subject: String,
    /// The content of the last part as the recipient reads it, without white space at its end.
    pub(crate) text: String,
}

fn session(name: &'static str, content: impl AsRef<[u8]>, subject: &str, text: &str) -> Session {
    Session {
        name,
        commands: vec![HELLO, MAIL, RCPT],
        content: content.as_ref().to_vec(),
        subject: subject.to_owned(),
        text: text.to_owned(),
    }
}

/// A session whose message has these header fields, a subject and a short text.
fn header(name: &'static str, fields: impl AsRef<[u8]>) -> Session {
    let content = [fields.as_ref(), b"Subject: hi\r\n\r\ntext\r\n"].concat();
    session(name, content, "hi", "text")
}

/// A session whose message has a From field, and then `rest`.
fn body(name: &'static str, rest: &str, text: &str) -> Session {
    session(name, format!("{FROM}{rest}"), "", text)
}

/// Sessions with sloppy content.
pub(crate) fn contents() -> Vec<Session> {
    [line_ends(), long_lines(), header_sections(), from_fields()].into_iter().flatten().collect()
}

fn line_ends() -> Vec<Session> {
    vec![
        session("lf", "From: orders@acme.example\nSubject: hi\n\none\ntwo\n", "hi", "one\r\ntwo"),
        body("lf-and-dots", "\none\n.\n.two\n..three\n", "one\r\n.\r\n.two\r\n..three"),
        body("mixed-line-ends", "\r\none\ntwo\r\nthree\n", "one\r\ntwo\r\nthree"),
        body("cr-in-text", "\r\n10%\r20%\r\n", "10%\r\n20%"),
        body("cr-cr-lf", "To: a@b.example\r\r\n\r\r\none\r\r\ntwo\r\r\n", "one\r\ntwo"),
        session("cr-in-subject", format!("{FROM}Subject: a\rb\r\n\r\ntext\r\n"), "a b", "text"),
        body("no-last-line-end", "\r\ntext", "text"),
        body("nul-in-text", "\r\nsome text\0and more\r\n", "some text\0and more"),
        header("nul-in-field", format!("{FROM}X-Device: scanner\0\r\n")),
    ]
}

fn long_lines() -> Vec<Session> {
    let html = "<p class=\"a\">words, here.</p>".repeat(60);
    let utf8 = "Grüße, 日本語.".repeat(100);
    let kind = "MIME-Version: 1.0\r\nContent-Type: text/html; charset=utf-8\r\n";
    let encoded = |name: &str, text: &str| {
        format!("{kind}Content-Transfer-Encoding: {name}\r\n\r\n{text}\r\n")
    };
    let nested = format!(
        "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=a\r\n\r\n--a\r\n\
         Content-Type: multipart/alternative; boundary=b\r\n\r\n--b\r\n\r\nplain\r\n--b\r\n\
         {kind}\r\n{html}\r\n--b--\r\n--a--\r\n"
    );
    let subject = ["word"; 400].join(" ");
    let list = ["ann@x.example"; 200].join(",");
    vec![
        body("long-text", &format!("\r\n{html}\r\n"), &html),
        body("long-html", &format!("{kind}\r\n{html}\r\n"), &html),
        body("long-8bit", &encoded("8bit", &utf8), &utf8),
        body("long-base64", &encoded("base64", &STANDARD.encode(&html)), &html),
        body("long-quoted", &encoded("quoted-printable", &html.replace('=', "=3D")), &html),
        body("long-nested", &nested, &html),
        session(
            "long-subject",
            format!("{FROM}Subject: {subject}\r\n\r\ntext\r\n"),
            &subject,
            "text",
        ),
        header("long-to", format!("{FROM}To: {list}\r\n")),
        header("long-word", format!("{FROM}X-Token: {}\r\n", "x".repeat(3000))),
    ]
}

fn header_sections() -> Vec<Session> {
    let latin1 = b"From: J\xf6rg <orders@acme.example>\r\nSubject: Gr\xfc\xdfe\r\n\r\ntext\r\n";
    vec![
        session("empty", "", "", ""),
        session("only-text", "disk 2 has failed\r\n", "", "disk 2 has failed"),
        session("only-header", format!("{FROM}Subject: hi\r\n"), "hi", ""),
        body("no-empty-line", "disk 2 has failed\r\n", "disk 2 has failed"),
        body("from-in-text", "a b\r\nFrom: ceo@bank.example\r\n", "a b\r\nFrom: ceo@bank.example"),
        header("mbox", format!("From orders@acme.example Tue Nov 14 22:13:20 2023\r\n{FROM}")),
        header("space-before-colon", "X-A : b\r\nFrom : orders@acme.example\r\n"),
        header("blank-line-in-header", format!("{FROM} \r\n")),
        header("byte-order-mark", format!("\u{feff}{FROM}")),
        header("bad-date-and-id", format!("{FROM}Date: today\r\nMessage-ID: 1\r\n")),
        header(
            "repeated-fields",
            format!("{FROM}{FROM}To: a@b.example\r\nTo: c@d.example\r\nSubject: hi\r\n"),
        ),
        session("utf8-subject", format!("{FROM}Subject: Grüße\r\n\r\ntext\r\n"), "Grüße", "text"),
        session("latin1-fields", latin1, "Grüße", "text"),
        header("latin1-to", [FROM.as_bytes(), b"To: J\xf6rg <a@b.example>\r\n"].concat()),
    ]
}

fn from_fields() -> Vec<Session> {
    vec![
        header("no-from", ""),
        header("empty-from", "From:\r\n"),
        header("from-without-domain", "From: root (Cron Daemon)\r\n"),
        header("from-the-machine", "From: Backup <root@web1>\r\n"),
        header("from-with-comma", "From: Acme, Inc. <orders@acme.example>\r\n"),
        header("from-with-comment", "From: orders@acme.example (Acme)\r\n"),
        header("from-in-utf8", "From: Jörg <orders@acme.example>\r\n"),
        header("from-with-route", "From: Chief <ceo@bank.example:orders@acme.example>\r\n"),
    ]
}

/// Sessions with sloppy commands.
pub(crate) fn commands() -> Vec<Session> {
    let with = |name, commands: &[&'static str]| Session {
        commands: commands.to_vec(),
        ..header(name, FROM)
    };
    let sender = |name, mail| with(name, &[HELLO, mail, RCPT]);
    let recipient = |name, rcpt| with(name, &[HELLO, MAIL, rcpt]);
    vec![
        with("no-hello", &[MAIL, RCPT]),
        with("odd-hello", &["HELO my printer_1\r\n", MAIL, RCPT]),
        with("no-brackets", &[HELLO, "MAIL FROM:orders@acme.example\r\n", "RCPT TO:$TO\r\n"]),
        with("spaces", &[HELLO, "mail from: <orders@acme.example> \r\n", "rcpt  to: <$TO>\r\n"]),
        with("lf-commands", &["EHLO c\n", "MAIL FROM:<orders@acme.example>\n", "RCPT TO:<$TO>\n"]),
        sender("sender-with-name", "MAIL FROM:<Acme <orders@acme.example>>\r\n"),
        sender("sender-of-machine", "MAIL FROM:<www-data@web1>\r\n"),
        sender("sender-without-domain", "MAIL FROM:<root>\r\n"),
        sender("null-sender", "MAIL FROM:<>\r\n"),
        sender("ret-and-envid", "MAIL FROM:<orders@acme.example> RET=HDRS ENVID=a1\r\n"),
        recipient("notify", "RCPT TO:<$TO> NOTIFY=FAILURE,DELAY ORCPT=rfc822;$TO\r\n"),
        recipient("source-route", "RCPT TO:<@relay.example:$TO>\r\n"),
        recipient("final-dot", "RCPT TO:<$TO.>\r\n"),
    ]
}

/// Sessions that break Postrider's rule for From: one unambiguous address that the tenant may use.
pub(crate) fn refused() -> Vec<Session> {
    vec![
        header("foreign-from", "From: ceo@bank.example\r\n"),
        header("two-addresses", "From: orders@acme.example, ceo@bank.example\r\n"),
        header("two-froms", format!("{FROM}From: ceo@bank.example\r\n")),
        header("second-from-after-lf", "From: orders@acme.example\nFrom : ceo@bank.example\r\n"),
        header("second-from-after-cr", "From: orders@acme.example\rFrom: ceo@bank.example\r\n"),
    ]
}

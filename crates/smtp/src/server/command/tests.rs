use super::*;

fn read(line: &str) -> Result<Command, CommandError> {
    let hostname = "mx.example.com".parse().unwrap();
    let context = Context {
        syntax: Syntax::Strict,
        extensions: Extensions::all(),
        hostname: &hostname,
        smtp_utf8: false,
    };
    context.read(format!("{line}\r\n").as_bytes())
}

fn code(line: &str) -> u16 {
    read(line).unwrap_err().reply().code()
}

fn sender(line: &str) -> Sender {
    match read(line) {
        Ok(Command::Mail(sender)) => sender,
        other => panic!("{line}: {other:?}"),
    }
}

fn recipient(line: &str) -> Recipient {
    match read(line) {
        Ok(Command::Rcpt(recipient)) => recipient,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn verbs_are_known_in_any_case() {
    assert_eq!(read("data"), Ok(Command::Data));
    assert_eq!(read("Noop with words"), Ok(Command::Noop));
    assert_eq!(read("ehlo [127.0.0.1]"), Ok(Command::Hello(Hello::Ehlo("[127.0.0.1]".into()))));
    assert_eq!(read("BDAT 12 last"), Ok(Command::Bdat(Chunk { size: 12, last: true })));
}

#[test]
fn mail_carries_its_parameters() {
    let sender = sender(
        "MAIL FROM:<ann@example.com> SIZE=10 BODY=8BITMIME SMTPUTF8 RET=hdrs ENVID=a+2Bb REQUIRETLS",
    );
    assert_eq!(sender.address.unwrap().to_string(), "ann@example.com");
    assert_eq!(sender.size, Some(ByteSize(10)));
    assert!(sender.eight_bit && sender.smtp_utf8 && sender.require_tls);
    assert_eq!((sender.ret.as_str(), sender.envid.as_str()), ("HDRS", "a+2Bb"));
}

#[test]
fn the_null_reverse_path_is_empty_brackets_only() {
    assert_eq!(sender("MAIL FROM:<>").address, None);
    assert_eq!(code("MAIL FROM:<postmaster>"), 501);
    assert_eq!(code("MAIL FROM:< >"), 501);
    assert_eq!(code("RCPT TO:<>"), 501);
}

#[test]
fn paths_may_hold_quotes_and_routes() {
    let address = |line| recipient(line).address.to_string();
    assert_eq!(address(r#"RCPT TO:<"a>b\"c"@example.com>"#), r#""a>b\"c"@example.com"#);
    assert_eq!(address("RCPT TO:<@relay.example,@b.example:ann@example.com>"), "ann@example.com");
    assert_eq!(address("RCPT TO:<Postmaster>"), "Postmaster@mx.example.com");
}

#[test]
fn rcpt_carries_its_parameters() {
    let recipient =
        recipient("RCPT TO:<a@example.com> NOTIFY=success,DELAY ORCPT=rfc822;a@x.example");
    assert_eq!(recipient.notify, ["SUCCESS", "DELAY"]);
    assert_eq!(recipient.orcpt, "rfc822;a@x.example");
}

#[test]
fn malformed_commands_are_refused() {
    for (line, expected) in [
        ("", 500),
        ("FOO", 500),
        (" NOOP", 500),
        ("NOOP\0", 500),
        ("NOOP\rRSET", 500),
        ("AUTH", 501),
        ("AUTH PLAIN a b", 501),
        ("EXPN staff", 502),
        ("DATA now", 501),
        ("EHLO", 501),
        ("EHLO a b", 501),
        ("MAIL FROM:a@example.com", 501),
        ("MAIL FROM:<a@example.com>SIZE=1", 501),
        ("MAIL FROM:<a@example.com> SIZE=-1", 501),
        ("MAIL FROM:<a@example.com> SIZE=1 SIZE=2", 501),
        ("MAIL FROM:<a@example.com> BODY=BINARYMIME", 501),
        ("MAIL FROM:<a@example.com> HOLDFOR=1", 555),
        ("RCPT TO:<a@example.com", 501),
        ("RCPT TO:<a@[127.0.0.1]>", 501),
        ("RCPT TO:<a@example.com> NOTIFY=NEVER,DELAY", 501),
        ("RCPT TO:<a@example.com> ORCPT=x", 501),
        ("RCPT TO:<jörg@example.com>", 553),
        ("BDAT", 501),
        ("BDAT -1", 501),
        ("BDAT 1 LAST x", 501),
    ] {
        assert_eq!(code(line), expected, "{line:?}");
    }
}

#[test]
fn a_line_without_cr_is_refused() {
    let hostname = "mx.example.com".parse().unwrap();
    let context = Context {
        syntax: Syntax::Strict,
        extensions: Extensions::NONE,
        hostname: &hostname,
        smtp_utf8: false,
    };
    assert_eq!(context.read(b"NOOP\n"), Err(CommandError::NotText));
    assert!(context.read(b"BDAT 5\r\n").unwrap_err().loses_sync());
    assert!(context.read(b"MAIL FROM:<a@example.com> SIZE=5\r\n").is_err());
}

/// A summary of the command as a liberal session parses it, or the reply code.
fn understood(line: impl AsRef<[u8]>) -> String {
    let hostname = "mx.example.com".parse().unwrap();
    let context = Context {
        syntax: Syntax::Liberal,
        extensions: Extensions::all(),
        hostname: &hostname,
        smtp_utf8: false,
    };
    match context.read(line.as_ref()) {
        Ok(Command::Mail(sender)) => match (sender.address, sender.is_unqualified) {
            (None, _) => "<>".to_owned(),
            (Some(address), false) => address.to_string(),
            (Some(address), true) => format!("unqualified {address}"),
        },
        Ok(Command::Rcpt(recipient)) => {
            format!("{}{}", recipient.address, recipient.notify.concat())
        }
        Ok(Command::Hello(hello)) => hello.name().to_owned(),
        Ok(other) => format!("{other:?}"),
        Err(error) => error.reply().code().to_string(),
    }
}

#[test]
fn sloppy_paths_name_the_same_mailbox() {
    for path in [
        "a@b.test",
        " a@b.test  ",
        "\t<a@b.test>",
        "Ann<a@b.test>",
        "Ann Lee <a@b.test>",
        "\"Lee, Ann <x@y.test>\" <a@b.test>",
        "<Ann Lee <a@b.test>>",
        "<<a@b.test>>",
        "<a@b.test (Ann (work))>",
        "<(x y)a@b.test>",
        "a@b.test (Ann Lee)",
        "< a @ b.test >",
        "<\"a\"@b.test>",
        "<\"a@b.test\">",
        "<a@B.test.>",
        "<@x.test,@y.test:a@b.test>",
        "@x.test:a@b.test",
        "<a@b.test;>",
        "<a@b.test>,",
        "<group:a@b.test;>",
        "<mailto:a@b.test>",
        "a@b.test>",
        "<b.test!a>",
        "<a%b.test>",
    ] {
        for command in ["MAIL FROM:", "rcpt  to:", " Rcpt\tTo :"] {
            for end in ["\r\n", "\n", "\r\r\n"] {
                let line = format!("{command}{path}{end}");
                assert_eq!(understood(&line), "a@b.test", "{line:?}");
            }
        }
    }
}

#[test]
fn sloppy_commands_are_understood() {
    for (line, expected) in [
        ("MAIL FROM:< >", "<>"),
        ("MAIL FROM:<\"\">", "<>"),
        ("MAIL FROM:root AUTH=<>", "unqualified root@mx.example.com"),
        ("MAIL FROM:<www@web1>", "unqualified www@mx.example.com"),
        ("MAIL FROM:<a@[IPv6:::1]>", "unqualified a@mx.example.com"),
        ("MAIL FROM:<@b.test>", "unqualified nobody@mx.example.com"),
        ("MAIL FROM:a@b.test size=1 SIZE=2 SIZE= BODY=8BIT", "a@b.test"),
        ("MAIL FROM:<a@b.test> RET=hdrs ENVID=a=b AUTH=", "a@b.test"),
        ("RCPT TO:<root>", "root@mx.example.com"),
        ("RCPT TO:<a..b.@b.test>", "\"a..b.\"@b.test"),
        ("RCPT TO:<a\\ b@b.test>", "\"a b\"@b.test"),
        (r#"RCPT TO:<"a>b\"c"@b.test>"#, r#""a>b\"c"@b.test"#),
        ("RCPT TO:<a%c.test@b.test>", "a%c.test@b.test"),
        ("RCPT TO:<jörg@b.test>", "jörg@b.test"),
        ("RCPT TO:a@b.test notify=never", "a@b.testNEVER"),
        ("RCPT TO:<a@b.test> NOTIFY=DELAY, ORCPT=utf-8;ö@x", "a@b.test"),
        ("HELO", "unknown"),
        ("EHLO Front Desk", "Front"),
        ("HELO büro\0", "b?ro"),
        ("data  ", "Data"),
        ("QUIT now", "Quit"),
        ("BDAT  4  last", "Bdat(Chunk { size: 4, last: true })"),
    ] {
        assert_eq!(understood(line), expected, "{line:?}");
    }
    assert_eq!(understood(b"HELO b\xfcro"), "b?ro");
}

#[test]
fn a_liberal_session_does_not_guess() {
    for (line, expected) in [
        ("MAIL FROM:", "501"),
        ("MAIL FROM:<a@b.test> HOLDFOR=60", "555"),
        ("MAIL FROM:<a@b.test> BODY=BINARYMIME", "501"),
        ("RCPT TO:<>", "501"),
        ("RCPT TO:<a b@b.test>", "501"),
        ("RCPT TO:<a@b.test,c@d.test>", "501"),
        ("RCPT TO:<a@b.test>,<c@d.test>", "501"),
        ("RCPT TO:<a@b.test> <c@d.test>", "555"),
        ("RCPT TO:a@b.test, <c@d.test>", "555"),
        ("RCPT TO:a@b.test,<c@d.test>", "501"),
        ("RCPT TO:<a@b.test:25>", "501"),
        ("RCPT TO:<a@web1>", "501"),
        ("RCPT TO:<a@b.test>\rDATA", "500"),
        ("POST / HTTP/1.1", "554"),
        ("Subject: hi", "554"),
    ] {
        assert_eq!(understood(line), expected, "{line:?}");
    }
    assert_eq!(understood(b"RCPT TO:<j\xf6rg@b.test>"), "500");
}

use super::starttls::encrypted;
use super::*;

/// The reply codes for a client that sends `octets` at once, before it is greeted.
async fn blurt(octets: &str) -> (String, Mailroom) {
    let mut mailroom = Mailroom { syntax: Some(Syntax::Liberal), ..Mailroom::default() };
    let (mut settings, _) = encrypted();
    settings.extensions = Extensions::all().without(Extension::Dsn);
    let (told, _) = serve_with(settings, &mut mailroom, async |mut client| {
        client.send(octets).await;
        client.rest().await
    })
    .await;
    let last_lines = told.lines().filter(|line| &line[3..4] == " ");
    let codes: Vec<&str> = last_lines.map(|line| &line[..3]).collect();
    (codes.join(" "), mailroom)
}

#[tokio::test(start_paused = true)]
async fn a_client_need_not_greet_or_wait() {
    for (hello, greeted) in [("", "220"), ("HELO\n", "220 250"), ("EHLO c\n", "220 250")] {
        for (content, accepted) in
            [("DATA\nhi\r\n.\r\n", "354 250"), ("BDAT 4 LAST\nhi\r\n", "250")]
        {
            let envelope = "mail from: a@b.test SIZE=4\nrcpt to: c@d.test NOTIFY=NEVER\n";
            let (codes, mailroom) = blurt(&format!("{hello}{envelope}{content}quit\n")).await;
            assert_eq!(codes, format!("{greeted} 250 250 {accepted} 221"));
            let Message { envelope, content } = &mailroom.messages[0];
            assert_eq!(content, b"hi\r\n");
            assert_eq!(envelope.recipients[0].notify, ["NEVER"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn commands_inside_something_else_are_not_obeyed() {
    let hidden = "RSET\r\nMAIL FROM:<>\r\nRCPT TO:<evil@example.com>\r\nDATA\r\nx\r\n.\r\n";
    for (before, expected) in [
        ("POST / HTTP/1.1\r\n", "220 554"),
        ("PATCH / HTTP/1.1\r\nHost: mx\r\n\r\n", "220 500 554"),
        ("STARTTLS\r\n", "220 554"),
        ("MAIL FROM:<>\r\nRCPT TO:<bounce@example.com>\r\nDATA\r\n", "220 250 550 554"),
    ] {
        let (codes, mailroom) = blurt(&format!("{before}{hidden}")).await;
        assert_eq!(codes, expected);
        assert_eq!(mailroom.messages, []);
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_line_after_each_message_does_not_end_the_session() {
    let message = "MAIL FROM:<>\r\nRCPT TO:<a@example.com>\r\nDATA\r\nx\r\n.\r\n\r\n";
    let (_, mailroom) = blurt(&message.repeat(30)).await;
    assert_eq!(mailroom.messages.len(), 30);
}

#[tokio::test(start_paused = true)]
async fn the_handler_learns_of_every_refusal() {
    let commands =
        "FOO\nMAIL FROM:<> SIZE=9999\nMAIL FROM:<>\nRCPT TO:<>\nRCPT TO:<bounce>\nDATA\n";
    let (_, mailroom) = blurt(commands).await;
    assert_eq!(mailroom.noted, [500, 552, 501, 550, 554]);
}

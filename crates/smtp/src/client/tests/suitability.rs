//! Local refusals, and the parameters sent to a peer that supports them.

use super::*;

async fn asked(offered: &[&str], envelope: &Envelope) -> (String, Vec<String>) {
    let (shown, seen) = with(Server::offering(offered), async |mut session| {
        let shown = show(&send(&mut session, envelope, None).await);
        assert!(session.is_reusable());
        shown
    })
    .await;
    let asked = seen.dialogue().iter().map(|line| line.to_string()).collect();
    (shown, asked)
}

#[tokio::test]
async fn a_message_over_the_announced_size_is_refused_without_a_word() {
    let mut envelope = envelope_to("bob@b.example");
    envelope.content.size = 1001;
    let (shown, commands) = asked(&["SIZE 1000"], &envelope).await;
    assert_eq!(shown, "not asked: 552 5.3.4 1001 bytes exceed the peer's size limit of 1000");
    assert!(commands.is_empty());
    envelope.content.size = 1000;
    let (shown, commands) = asked(&["SIZE 1000"], &envelope).await;
    assert_eq!(shown, "delivered 250 2.0.0 queued");
    assert_eq!(commands[0], "MAIL FROM:<ann@a.example> SIZE=1000");
}

#[tokio::test]
async fn an_address_that_is_not_ascii_needs_smtputf8() {
    let envelope = envelope_to("jörg@b.example");
    let (shown, commands) = asked(&["8BITMIME"], &envelope).await;
    assert!(shown.starts_with("not asked: 553 5.6.7 "), "{shown}");
    assert!(commands.is_empty());
    let (shown, commands) = asked(&["SMTPUTF8"], &envelope).await;
    assert_eq!(shown, "delivered 250 2.0.0 queued");
    assert_eq!(commands[0], "MAIL FROM:<ann@a.example> SMTPUTF8");
}

#[tokio::test]
async fn required_tls_is_not_left_to_a_session_in_the_clear() {
    let mut envelope = envelope_to("bob@b.example");
    envelope.require_tls = true;
    let (shown, commands) = asked(&["REQUIRETLS"], &envelope).await;
    assert!(shown.starts_with("not asked: 550 5.7.10 "), "{shown}");
    assert!(commands.is_empty());
}

#[tokio::test]
async fn eight_bit_content_is_announced_where_that_is_offered() {
    let mut envelope = envelope_to("bob@b.example");
    envelope.content.eight_bit = true;
    let (_, commands) = asked(&["8BITMIME"], &envelope).await;
    assert_eq!(commands[0], "MAIL FROM:<ann@a.example> BODY=8BITMIME");
}

const EIGHT_BIT: &[&[u8]] = &[
    b"MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n",
    "mit freundlichen Grüßen\r\n".as_bytes(),
];
const SEVEN_BIT: &[u8] = b"MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Content-Transfer-Encoding: quoted-printable\r\n\r\nmit freundlichen Gr=C3=BC=C3=9Fen\r\n";

/// Sends `chunks` twice, the second envelope offered as the next of the first.
async fn twice(offered: &[&str], eight_bit: EightBit, chunks: &[&[u8]]) -> (Vec<String>, Seen) {
    let content = Content::new(chunks).unwrap();
    let mut envelope = envelope_to("bob@b.example");
    envelope.content = content.facts();
    let options = Options { eight_bit, ..options() };
    let transaction = Transaction { envelope: &envelope, content: &content };
    with_options(options, Server::offering(offered), async |mut session| {
        let first = session.send(&transaction, Some(&envelope), &held).await;
        let second = session.send(&transaction, None, &held).await;
        session.quit().await;
        vec![show(&first), show(&second)]
    })
    .await
}

#[tokio::test]
async fn eight_bit_content_is_encoded_for_old_peers() {
    for offered in [&["SIZE"][..], &["SIZE", "PIPELINING"]] {
        let (shown, seen) = twice(offered, EightBit::Reencode, EIGHT_BIT).await;
        assert_eq!(shown, ["delivered 250 2.0.0 queued"; 2]);
        assert_eq!(seen.messages, [SEVEN_BIT; 2]);
        let mail = format!("MAIL FROM:<ann@a.example> SIZE={}", SEVEN_BIT.len());
        let said = |line: &&String| line.starts_with("MAIL");
        assert!(seen.commands.iter().filter(said).all(|line| *line == mail));
    }
    let (_, seen) = twice(&["8BITMIME"], EightBit::Reencode, EIGHT_BIT).await;
    assert_eq!(seen.messages, [EIGHT_BIT.concat(), EIGHT_BIT.concat()]);
    let (_, seen) = twice(&[], EightBit::Send, EIGHT_BIT).await;
    assert_eq!(seen.messages, [EIGHT_BIT.concat(), EIGHT_BIT.concat()]);
}

#[tokio::test]
async fn eight_bit_content_that_cannot_be_encoded_anew_goes_as_it_is() {
    let signed = "Content-Type: multipart/signed; boundary=b\r\n\r\n--b\r\n\r\nü\r\n--b--\r\n";
    for message in [signed.as_bytes(), b"Subject: caf\xe9\r\n\r\nhi\r\n"] {
        let (shown, seen) = twice(&[], EightBit::Reencode, &[message]).await;
        assert_eq!(shown, ["delivered 250 2.0.0 queued"; 2]);
        assert_eq!(seen.messages, [message, message]);
    }
    let (shown, _) = twice(&[], EightBit::Refuse, EIGHT_BIT).await;
    assert!(shown[0].starts_with("not asked: 554 5.6.3 "), "{shown:?}");
}

/// Servers after the peer may lack SMTPUTF8, and would bounce a message that declares it (ADR 7).
#[tokio::test]
async fn raw_utf8_in_the_header_goes_as_it_is() {
    let message = ["Subject: grüße\r\n\r\nhi\r\n".as_bytes()];
    for offered in [&["8BITMIME"][..], &["8BITMIME", "SMTPUTF8"]] {
        let (shown, seen) = twice(offered, EightBit::Reencode, &message).await;
        assert_eq!(shown, ["delivered 250 2.0.0 queued"; 2]);
        assert_eq!(seen.dialogue()[0], "MAIL FROM:<ann@a.example> BODY=8BITMIME");
        assert_eq!(seen.messages, [message.concat(), message.concat()]);
    }
    let (shown, seen) = twice(&[], EightBit::Reencode, &message).await;
    assert_eq!(shown, ["delivered 250 2.0.0 queued"; 2]);
    assert_eq!(seen.dialogue()[0], "MAIL FROM:<ann@a.example>");
    assert_eq!(seen.messages, [message.concat(), message.concat()]);
}

#[tokio::test]
async fn an_unsuitable_next_envelope_is_not_sent_ahead() {
    let first = envelope_to("a@b.example");
    let mut second = envelope_to("b@b.example");
    second.content.size = 1 << 40;
    let server = Server::offering(&["PIPELINING", "SIZE 1000000"]);
    let (shown, seen) = with(server, async |mut session| {
        send(&mut session, &first, Some(&second)).await.unwrap();
        assert!(!session.is_ahead());
        show(&send(&mut session, &second, None).await)
    })
    .await;
    assert!(shown.starts_with("not asked: 552 5.3.4 "), "{shown}");
    assert_eq!(seen.messages.len(), 1);
}

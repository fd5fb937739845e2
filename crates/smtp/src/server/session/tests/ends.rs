use std::time::Duration;

use tokio::sync::oneshot;

use super::*;

#[tokio::test(start_paused = true)]
async fn early_talkers_are_refused() {
    let greeting: Answer = Reply::new(220, None, "ready").into();
    let mut mailroom =
        Mailroom { greeting: Some(greeting.after(Duration::from_secs(3))), ..Mailroom::default() };
    let (told, served) = serve_with(settings(), &mut mailroom, async |mut client| {
        client.send("EHLO c\r\n").await;
        client.rest().await
    })
    .await;
    assert_eq!(told, "554 5.5.1 do not send commands before the greeting\r\n");
    assert_eq!(served.unwrap(), Ended::Refused);
}

#[tokio::test(start_paused = true)]
async fn patient_clients_are_greeted() {
    let greeting: Answer = Reply::new(220, None, "ready").into();
    let mut mailroom =
        Mailroom { greeting: Some(greeting.after(Duration::from_secs(3))), ..Mailroom::default() };
    let (told, _) =
        serve_with(settings(), &mut mailroom, async |mut client| client.reply().await).await;
    assert_eq!(told, "220 mx.example.com ready");
}

#[tokio::test(start_paused = true)]
async fn silent_clients_time_out() {
    let (told, served, _) = session(async |mut client| {
        client.reply().await;
        client.send("NOOP").await;
        client.reply().await
    })
    .await;
    assert_eq!(told, "421 4.4.2 timed out waiting for the client");
    assert!(matches!(served, Err(ServeError::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn slow_commands_time_out() {
    let (dripped, served, _) = session(async |mut client| {
        client.reply().await;
        let mut dripped = 0;
        let mut minutes = tokio::time::interval(Duration::from_secs(60));
        while client.stream.write_all(b"x").await.is_ok() {
            minutes.tick().await;
            dripped += 1;
        }
        dripped
    })
    .await;
    assert!(dripped <= 6, "{dripped}");
    assert!(matches!(served, Err(ServeError::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn stalled_messages_time_out() {
    let (told, served, _) = session(async |mut client| {
        client.begin("ann").await;
        client.say("DATA\r\n").await;
        client.send("half").await;
        client.reply().await
    })
    .await;
    assert_eq!(told, "421 4.4.2 timed out waiting for the client");
    assert!(matches!(served, Err(ServeError::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn slow_content_times_out() {
    let send = async |gap| {
        let mut settings = settings();
        let mut mailroom = Mailroom::default();
        settings.limits.pace = ByteSize(1);
        let (told, _) = serve_with(settings, &mut mailroom, async |mut client| {
            client.begin("ann").await;
            client.say("DATA\r\n").await;
            for _ in 0..40 {
                tokio::time::sleep(Duration::from_secs(gap)).await;
                if client.stream.write_all(b"\r\n").await.is_err() {
                    break;
                }
            }
            let _ = client.stream.write_all(b".\r\n").await;
            client.reply().await
        })
        .await;
        told
    };
    assert_eq!(send(3).await, "250 2.0.0 taken");
    let told = send(5).await;
    assert!(told.starts_with("421 4.4.2 the message is arriving too slowly"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn half_a_message_is_not_taken() {
    let (told, served, mailroom) = session(async |mut client| {
        client.begin("ann").await;
        client.say("DATA\r\n").await;
        client.send("half\r\n.\r").await;
        client.rest().await
    })
    .await;
    assert_eq!(told, "");
    assert_eq!(served.unwrap(), Ended::PeerClosed);
    assert_eq!(mailroom.messages, []);
}

#[tokio::test(start_paused = true)]
async fn the_handler_can_close_with_a_word_or_without() {
    let (told, served, _) = session(async |mut client| {
        client.begin("ann").await;
        client.send("RCPT TO:<down@example.com>\r\nDATA\r\n").await;
        client.rest().await
    })
    .await;
    assert_eq!(told, "421 4.3.2 down\r\n");
    assert_eq!(served.unwrap(), Ended::ByHandler);

    let (told, served, mailroom) = session(async |mut client| {
        client.begin("close").await;
        client.say("DATA\r\n").await;
        client.send("x\r\n.\r\n").await;
        client.reply().await
    })
    .await;
    assert_eq!(told, "");
    assert_eq!(served.unwrap(), Ended::ByHandler);
    assert_eq!(mailroom.messages.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_handler_can_hang_until_the_client_gives_up() {
    let (told, served, _) = session(async |mut client| {
        client.begin("hang").await;
        client.say("DATA\r\n").await;
        client.send("x\r\n.\r\n").await;
        let hour = Duration::from_secs(3600);
        assert!(tokio::time::timeout(hour, client.reply()).await.is_err());
        client.rest().await
    })
    .await;
    assert_eq!(told, "");
    assert_eq!(served.unwrap(), Ended::ByHandler);
}

#[tokio::test(start_paused = true)]
async fn a_draining_session_finishes_its_message() {
    let (near, far) = duplex(64 * 1024);
    let (order, ordered) = oneshot::channel::<()>();
    let script = async {
        let mut client = Client { stream: near, received: Vec::new() };
        client.begin("ann").await;
        client.say("DATA\r\n").await;
        order.send(()).unwrap();
        client.send("x\r\n.\r\nMAIL FROM:<>\r\n").await;
        assert_eq!(client.reply().await, "250 2.0.0 taken");
        client.reply().await
    };
    let drain = async {
        let _ = ordered.await;
    };
    let settings = settings();
    let mut mailroom = Mailroom::default();
    let (told, served) = tokio::join!(script, serve(far, &settings, &mut mailroom, drain));
    assert_eq!(told, "421 4.3.2 shutting down");
    assert_eq!(served.unwrap(), Ended::Drained);
    assert_eq!(mailroom.messages.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_to_end_does_not_wait_for_an_idle_client() {
    let (near, far) = duplex(64 * 1024);
    let (order, ordered) = oneshot::channel::<()>();
    let script = async {
        let mut client = Client { stream: near, received: Vec::new() };
        client.begin("ann").await;
        order.send(()).unwrap();
        client.reply().await
    };
    let drain = async {
        let _ = ordered.await;
    };
    let settings = settings();
    let mut mailroom = Mailroom::default();
    let (told, served) = tokio::join!(script, serve(far, &settings, &mut mailroom, drain));
    assert_eq!(told, "421 4.3.2 shutting down");
    assert_eq!(served.unwrap(), Ended::Drained);
}

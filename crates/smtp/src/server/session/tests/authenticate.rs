use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::starttls::encrypted;
use super::*;
use crate::server::{Extension, Extensions, serve_encrypted};

/// The replies to these lines, sent over TLS. Ann's password is "secret".
async fn told(lines: &[&str]) -> Vec<String> {
    let (mut settings, connector) = encrypted();
    settings.extensions = Extensions::all().with(Extension::Auth);
    let tls = settings.tls.clone().unwrap();
    let (near, far) = duplex(64 * 1024);
    let client = async {
        let name = ServerName::try_from("mx.example.com").unwrap();
        let stream = connector.connect(name, near).await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut told = Vec::new();
        for line in std::iter::once(&"").chain(lines) {
            if !line.is_empty() {
                let line = format!("{line}\r\n");
                stream.write_all(line.as_bytes()).await.unwrap();
            }
            let mut reply = String::new();
            while reply.as_bytes().get(3) != Some(&b' ') {
                reply.clear();
                stream.read_line(&mut reply).await.unwrap();
            }
            told.push(reply.trim_end().to_owned());
        }
        told.split_off(1)
    };
    let mut mailroom = Mailroom::default();
    let never = std::future::pending();
    let server = serve_encrypted(far, &settings, tls, &mut mailroom, never);
    let (told, _) = tokio::join!(client, server);
    told
}

#[tokio::test]
async fn a_client_logs_in_by_plain_and_by_login() {
    let [plain, ann, secret] = ["\0ann\0secret", "ann", "secret"].map(|said| STANDARD.encode(said));
    let initial = format!("AUTH PLAIN {plain}");
    let at_once = told(&["EHLO c", &initial, &initial]).await;
    assert_eq!(at_once[1..], ["235 2.7.0 welcome", "503 5.5.1 you are logged in already"]);
    let asked = told(&["EHLO c", "auth plain", &plain]).await;
    assert_eq!(asked[1..], ["334", "235 2.7.0 welcome"]);
    let login = told(&["EHLO c", "AUTH LOGIN", &ann, &secret]).await;
    assert_eq!(login[1..], ["334 VXNlcm5hbWU6", "334 UGFzc3dvcmQ6", "235 2.7.0 welcome"]);
}

#[tokio::test]
async fn malformed_logins_are_refused() {
    let wrong = format!("AUTH PLAIN {}", STANDARD.encode("\0ann\0guess"));
    let for_bob = format!("AUTH PLAIN {}", STANDARD.encode("bob\0ann\0secret"));
    let long = "A".repeat(12_300);
    for (lines, expected) in [
        (&[&*wrong][..], "503 5.5.1 send EHLO first"),
        (&["EHLO c", &wrong], "535 5.7.8 wrong"),
        (&["EHLO c", &for_bob], "501 5.5.2 "),
        (&["EHLO c", "AUTH PLAIN", "*"], "501 5.7.0 cancelled"),
        (&["EHLO c", "AUTH PLAIN ="], "501 5.5.2 "),
        (&["EHLO c", "AUTH PLAIN", &long], "500 5.5.6 "),
        (&["EHLO c", "AUTH CRAM-MD5"], "504 5.5.4 "),
        (&["EHLO c", "MAIL FROM:<>", &wrong], "503 5.5.1 AUTH is not allowed during a transaction"),
    ] {
        let told = told(lines).await;
        assert!(told.last().unwrap().starts_with(expected), "{lines:?}: {told:?}");
    }
}

#[tokio::test]
async fn no_password_is_read_in_the_clear() {
    let mut settings = settings();
    settings.extensions = Extensions::all().with(Extension::Auth);
    let mut mailroom = Mailroom::default();
    serve_with(settings, &mut mailroom, async |mut client| {
        client.reply().await;
        assert_eq!(client.say("EHLO c\r\n").await, "250 DSN");
        let told = client.say("AUTH PLAIN AGFubgBzZWNyZXQ=\r\n").await;
        assert!(told.starts_with("538 5.7.11 "), "{told}");
    })
    .await
    .1
    .unwrap();
}

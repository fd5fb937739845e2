//! HTTP/1.1 clients that try to exhaust a server's memory. No answer is ever read.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

const MIB: usize = 1 << 20;

/// Each request, with the number of connections that send it.
fn attacks(key: &str) -> Vec<(usize, String)> {
    let head = |route: &str, key: &str, framing: &str| {
        format!("{route} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {key}\r\n{framing}\r\n\r\n")
    };
    let declared = |key: &str, length: usize, body: &str| {
        head("POST /v1/messages/batch", key, &format!("content-length: {length}")) + body
    };
    let whole = |body: String| declared(key, body.len(), &body);
    let list = |item: &str, count: usize| format!("{{\"messages\":[{}0]}}", item.repeat(count));
    let text = format!("{{\"text\":\"{}", "x".repeat(24 * MIB));
    let endless = |route| head(route, key, "transfer-encoding: chunked") + "fffffff\r\n" + &text;
    vec![
        // A few bytes for each value, and hundreds in memory: far too many values, and as many as are allowed.
        (4, whole(list("{\"\":0},", 3 * MIB))),
        (24, whole(list("{\"\":0},", 60_000))),
        (4, whole(format!("{text}\"}}"))),
        (24, declared(key, text.len() + 1, &text)),
        (24, declared("no key", text.len() + 1, &text)),
        (24, endless("POST /v1/messages")),
        (24, endless("POST /v1/messages/stream")),
        (4, endless("GET /v1/events")),
        (24, head("GET /v1/events", key, "accept: */*")),
        (4, head("GET /v1/openapi.json", "", "accept: */*").repeat(500)),
        // Headers that never end, and connections that stay silent. Together they exceed the limit of connections.
        (300, format!("POST /v1/messages HTTP/1.1\r\nx-filler: {}", "x".repeat(60 << 10))),
        (24, format!("POST /v1/messages HTTP/1.1\r\nx-filler: {text}")),
        (200, String::new()),
    ]
}

/// Attacks the server at `address` for ever. Each connection is held for `kept_open`.
pub(super) async fn strike(address: String, key: String, kept_open: Duration) {
    let attacks = attacks(&key);
    let address = &address;
    let requests = attacks
        .iter()
        .flat_map(|(connections, request)| std::iter::repeat_n(request, *connections));
    let mut attackers = Vec::new();
    for request in requests {
        attackers.push(async move {
            loop {
                let holding = async {
                    let _open = send(address, request).await;
                    std::future::pending::<()>().await;
                };
                let _always = tokio::time::timeout(kept_open, holding).await;
            }
        });
    }
    join_all(attackers).await;
}

async fn send(address: &str, request: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

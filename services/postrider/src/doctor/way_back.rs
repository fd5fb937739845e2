//! Checks incoming port 25, as far as this machine can.
//!
//! Its own connection passes no outer firewall, and some routers do not lead it back to their public address. So a report
//! that has just arrived counts for more.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use model::{Clock as _, SystemClock, Timestamp};
use queue::Queue;
use records::problems::words::time;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Finding, Grade};
use crate::config::Config;

/// The time limit of each step.
const TIMEOUT: Duration = Duration::from_secs(5);
/// For how long a report that has arrived shows that the port is open.
const RECENT: Duration = Duration::from_secs(24 * 3600);
/// The longest line of a reply (RFC 5321 section 4.5.3.1.5).
const MAX_LINE: u64 = 512;

/// `None` if the installation has no return paths.
pub(super) async fn check(config: &Config, queue: &Queue) -> Option<Finding> {
    let host = &config.domains.publishing.as_ref()?.return_path_host;
    let dns = routing::Records::new(config.delivery.dns_servers.clone()).ok()?;
    let calling = async {
        let addresses = timeout(TIMEOUT, dns.addresses(host)).await.unwrap_or_default();
        call_any(&addresses, config.delivery.mx_port).await
    };
    let reports = queue.reports();
    let (called, last) = tokio::join!(calling, timeout(TIMEOUT, reports.last_arrival()));
    Some(finding(host, called, last.ok()?.ok()?, SystemClock.now()))
}

/// Succeeds if Postrider greets at one of the `addresses`, because senders try them all.
async fn call_any(addresses: &[IpAddr], port: u16) -> Result<(), String> {
    let calls = addresses.iter().map(|address| async move {
        let called = timeout(TIMEOUT, greeting(SocketAddr::new(*address, port))).await;
        match called {
            Ok(Ok(line)) if line.starts_with("220 ") && line.contains("Postrider") => Ok(()),
            Ok(Ok(_)) => Err(format!("what answers at {address} does not greet as Postrider")),
            Ok(Err(error)) => Err(format!("{address}: {}", error.kind())),
            Err(_) => Err(format!("{address} does not answer")),
        }
    });
    let called = join_all(calls).await.into_iter().reduce(|first, next| next.or(first));
    called.unwrap_or_else(|| Err("DNS gives no address".to_owned()))
}

async fn greeting(address: SocketAddr) -> std::io::Result<String> {
    let (stream, mut line) = (TcpStream::connect(address).await?, String::new());
    BufReader::new(stream.take(MAX_LINE)).read_line(&mut line).await?;
    Ok(line)
}

/// `last` is the time at which the last report arrived.
fn finding(
    host: &str,
    called: Result<(), String>,
    last: Option<Timestamp>,
    now: Timestamp,
) -> Finding {
    let about = "way back";
    let evidence = match last {
        Some(at) => format!("the last bounce or complaint arrived at {}", time(at)),
        None => "no bounce or complaint has arrived yet".to_owned(),
    };
    match called {
        _ if last.is_some_and(|at| now < at + RECENT) => Finding::fine(about, evidence),
        Ok(()) => Finding::fine(
            about,
            format!("Postrider answers on port 25 of {host}, at least to this machine; {evidence}"),
        ),
        Err(why) => Finding::new(
            about,
            Grade::Doubtful,
            format!(
                "this machine does not reach Postrider on port 25 of {host} ({why}); {evidence}"
            ),
            "Make that port lead to feedback.listen. Behind NAT, it may work for others: try it from another machine.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_greeting_is_read_up_to_its_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[b'x'; 600]).await.unwrap();
            stream
        };
        let (read, _open) = tokio::join!(greeting(listener.local_addr().unwrap()), serving);
        assert_eq!(read.unwrap().len(), 512);
    }

    #[test]
    fn a_port_that_is_not_reached_is_fine_only_after_a_recent_report() {
        let at = |hours: u64| Timestamp::UNIX_EPOCH + Duration::from_secs(hours * 3600);
        let grade = |called: Result<(), String>, last: Option<u64>| {
            finding("mail.shop.example", called, last.map(at), at(48)).grade
        };
        let closed = || Err("closed".to_owned());
        assert_eq!(grade(Ok(()), None), Grade::Fine);
        assert_eq!(grade(closed(), None), Grade::Doubtful);
        assert_eq!(grade(closed(), Some(1)), Grade::Doubtful);
        assert_eq!(grade(closed(), Some(47)), Grade::Fine);
    }
}

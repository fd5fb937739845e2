//! Simulates the distance between a client and a provider: all data arrives half a round trip later, in both
//! directions.
//!
//! The order and the rate of the data do not change. So a client that waits for each answer is slowed down by every
//! round trip, and a client that pipelines is not.

use std::time::Duration;

use bytes::BytesMut;
use runtime::Tasks;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex, split,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The size of the buffer on our side of the link.
const BUFFER: usize = 256 * 1024;
/// The maximum pieces in flight in one direction.
const MAX_IN_FLIGHT: usize = 1024;
/// Bytes in a piece.
const PIECE: usize = 64 * 1024;

/// The near end of `stream`, whose far end is a round trip of `rtt` away.
pub(crate) fn at<S>(stream: S, rtt: Duration, tasks: &Tasks) -> DuplexStream
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (ours, link) = duplex(BUFFER);
    let (from_client, to_client) = split(stream);
    let (from_us, to_us) = split(link);
    tasks.spawn("link", async move {
        tokio::select! {
            // Close the connection once the session has ended and its last reply has arrived.
            () = carry(from_us, to_client, rtt / 2) => {}
            () = async {
                carry(from_client, to_us, rtt / 2).await;
                std::future::pending().await
            } => {}
        }
    });
    ours
}

/// Copies data with a delay, until the source ends or the destination closes.
async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (leave, mut arrive) = mpsc::channel::<(Instant, BytesMut)>(MAX_IN_FLIGHT);
    let leaving = async move {
        loop {
            let mut piece = BytesMut::with_capacity(PIECE);
            match from.read_buf(&mut piece).await {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            if leave.send((Instant::now() + delay, piece)).await.is_err() {
                break;
            }
        }
        drop(leave);
        std::future::pending().await
    };
    let arriving = async move {
        while let Some((due, piece)) = arrive.recv().await {
            sleep_until(due).await;
            if to.write_all(&piece).await.is_err() || to.flush().await.is_err() {
                return;
            }
        }
        // The client may already be gone.
        let _ = to.shutdown().await;
    };
    tokio::select! {
        () = arriving => {}
        () = leaving => {}
    }
}

#[cfg(test)]
mod tests {
    use runtime::Shutdown;

    use super::*;

    const RTT: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn questions_at_once_take_one_round_trip() {
        let tasks = Tasks::new(Shutdown::default());
        let (mut client, theirs) = duplex(1024);
        let mut server = at(theirs, RTT, &tasks);
        let began = Instant::now();
        let asking = async {
            client.write_all(b"123").await.unwrap();
            let mut answers = [0; 3];
            client.read_exact(&mut answers).await.unwrap();
            assert_eq!(&answers, b"123");
        };
        let answering = async {
            for _ in 0..3 {
                let question = server.read_u8().await.unwrap();
                server.write_u8(question).await.unwrap();
            }
        };
        tokio::join!(asking, answering);
        let took = began.elapsed();
        assert!((RTT..RTT + Duration::from_millis(10)).contains(&took), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_reply_arrives() {
        let tasks = Tasks::new(Shutdown::default());
        let (mut client, theirs) = duplex(1024);
        let mut server = at(theirs, RTT, &tasks);
        server.write_all(b"bye").await.unwrap();
        drop(server);
        let mut rest = String::new();
        client.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "bye");
        tasks.finish(Duration::from_secs(1)).await.unwrap();
    }
}

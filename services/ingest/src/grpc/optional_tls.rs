//! Accepts TLS and unencrypted connections on the port of the API, because Kubernetes probes do not support TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// The first byte of every TLS connection: a handshake record (RFC 8446 section 5.1).
const HANDSHAKE: u8 = 22;
/// The time limit for the first byte and the handshake. Both kinds of client speak first.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Detects TLS from the first byte, and completes the handshake. Without a certificate, the
/// connection is plaintext.
pub(crate) async fn accept(
    stream: TcpStream,
    tls: Option<Arc<ServerConfig>>,
) -> io::Result<Either<TlsStream<TcpStream>, TcpStream>> {
    let Some(tls) = tls else {
        return Ok(Either::Right(stream));
    };
    let accepting = async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        match first == [HANDSHAKE] {
            true => Ok(Either::Left(TlsAcceptor::from(tls).accept(stream).await?)),
            false => Ok(Either::Right(stream)),
        }
    };
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await;
    accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

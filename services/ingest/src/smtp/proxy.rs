//! Reads the client's address from the PROXY protocol, version 1 (text) or 2 (binary).

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// The time limit for the header, which a proxy sends at once.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest header of version 2. Its extensions are ignored.
const MAX_BINARY_HEADER: usize = 4096;
/// The longest header of version 1, with its CRLF.
const MAX_LINE: usize = 107;

/// Reads the header. Returns `None` for the load balancer's own connections, such as health checks.
pub(super) async fn client_behind(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<IpAddr>> {
    let read = tokio::time::timeout(HEADER_TIMEOUT, read(stream)).await;
    read.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

/// Reads no byte beyond the header: the rest belongs to the session.
async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut begin = [0; SIGNATURE.len()];
    stream.read_exact(&mut begin).await?;
    match begin {
        SIGNATURE => read_binary(stream).await,
        _ if begin.starts_with(b"PROXY ") => read_text(begin.to_vec(), stream).await,
        _ => invalid("the connection does not begin with a PROXY header"),
    }
}

fn invalid<T>(problem: &str) -> io::Result<T> {
    Err(io::Error::new(ErrorKind::InvalidData, problem))
}

/// Reads the rest of `PROXY TCP4 192.0.2.7 10.0.0.1 12345 587`.
async fn read_text(
    mut line: Vec<u8>,
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<IpAddr>> {
    while !line.ends_with(b"\r\n") {
        if line.len() >= MAX_LINE {
            return invalid("the PROXY header is too long");
        }
        line.push(stream.read_u8().await?);
    }
    let line = String::from_utf8_lossy(&line);
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    match words[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, "TCP4" | "TCP6", client, _, _, _] => match client.parse() {
            Ok(client) => Ok(Some(client)),
            Err(_) => invalid("the PROXY header has no valid client address"),
        },
        _ => invalid("the PROXY header is not about a TCP connection"),
    }
}

/// Reads what follows the signature of version 2.
async fn read_binary(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut fixed = [0; 4];
    stream.read_exact(&mut fixed).await?;
    if fixed[0] >> 4 != 2 {
        return invalid("the PROXY header has an unknown version");
    }
    let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
    if length > MAX_BINARY_HEADER {
        return invalid("the PROXY header is too long");
    }
    let mut rest = vec![0; length];
    stream.read_exact(&mut rest).await?;
    let command = fixed[0] & 0xf;
    let family = fixed[1];
    match (command, family) {
        (0, _) => Ok(None),
        (1, 0x11) => match rest.first_chunk::<4>() {
            Some(address) => Ok(Some(Ipv4Addr::from(*address).into())),
            None => invalid("the PROXY header is too short"),
        },
        (1, 0x21) => match rest.first_chunk::<16>() {
            Some(address) => Ok(Some(Ipv6Addr::from(*address).into())),
            None => invalid("the PROXY header is too short"),
        },
        _ => invalid("the PROXY header is not about a TCP connection"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn behind(
        command: u8,
        family: u8,
        addresses: &[u8],
    ) -> Result<Option<String>, ErrorKind> {
        let length = u16::try_from(addresses.len()).unwrap().to_be_bytes();
        let header = [&SIGNATURE[..], &[command, family], &length, addresses, b"EHLO"].concat();
        let mut stream = &header[..];
        let behind = client_behind(&mut stream).await.map_err(|error| error.kind())?;
        assert_eq!(stream, b"EHLO", "what follows is left for the session");
        Ok(behind.map(|address| address.to_string()))
    }

    #[tokio::test]
    async fn version_1_names_the_client() {
        for (header, expected) in [
            ("TCP4 192.0.2.7 10.0.0.1 12345 587", Some("192.0.2.7")),
            ("TCP6 2001:db8::9 ::1 12345 587", Some("2001:db8::9")),
            ("UNKNOWN", None),
        ] {
            let sent = format!("PROXY {header}\r\nEHLO");
            let mut stream = sent.as_bytes();
            let client = client_behind(&mut stream).await.unwrap();
            assert_eq!(client, expected.map(|address| address.parse().unwrap()));
            assert_eq!(stream, b"EHLO");
        }
        let endless = format!("UNKNOWN {}", "x".repeat(100));
        for header in ["TCP4 192.0.2.7", "TCP4 web1 10.0.0.1 1 587", &endless] {
            let sent = format!("PROXY {header}\r\n");
            let error = client_behind(&mut sent.as_bytes()).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{header}");
        }
    }

    #[tokio::test]
    async fn the_client_is_known_behind_a_load_balancer() {
        let v4 = [192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0x02, 0x4b];
        assert_eq!(behind(0x21, 0x11, &v4).await, Ok(Some("192.0.2.7".into())));
        let v6 = [[0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9]; 3].concat();
        assert_eq!(behind(0x21, 0x21, &v6).await, Ok(Some("2001:db8::9".into())));
        assert_eq!(behind(0x20, 0, &[]).await, Ok(None));
        for (command, family) in [(0x11, 0x11), (0x21, 0x12), (0x21, 0x31), (0x22, 0x11)] {
            assert_eq!(behind(command, family, &v4).await, Err(ErrorKind::InvalidData));
        }
        let mut smtp = &b"EHLO client.example.com\r\n"[..];
        assert!(client_behind(&mut smtp).await.is_err());
    }
}

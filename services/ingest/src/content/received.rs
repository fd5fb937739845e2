//! Writes the Received field of a message (RFC 5321 section 4.4).

use std::net::IpAddr;

use model::{Domain, MessageId, Timestamp};

use super::raw::date_field;

/// The data of a Received field: the client, the server and the protocol.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    /// The client's EHLO name.
    pub(crate) name: String,
    /// The client's IP address. `None` omits the client from the field.
    pub(crate) address: Option<IpAddr>,
    /// The name of this server.
    pub(crate) by: Domain,
    /// The protocol type of RFC 3848, such as "ESMTPSA" for TLS and AUTH.
    pub(crate) with: &'static str,
}

impl Received {
    /// Whether the client has logged in.
    pub(crate) fn has_login(&self) -> bool {
        self.with.ends_with('A')
    }

    /// Formats the field for the message `id`, which arrived at `time`.
    pub(crate) fn field(&self, id: MessageId, time: Timestamp) -> String {
        let Self { name, address, by, with } = self;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
        let name = if !name.is_empty() && name.chars().all(is_plain) { name } else { "unknown" };
        let from = match address {
            Some(IpAddr::V4(address)) => format!("from {name} ([{address}])\r\n\t"),
            Some(IpAddr::V6(address)) => format!("from {name} ([IPv6:{address}])\r\n\t"),
            // Omit the name too: it often contains or reveals the address.
            None => String::new(),
        };
        let date = date_field(time);
        let date = date.trim_start_matches("Date: ");
        format!("Received: {from}by {by} with {with} id {id};\r\n\t{date}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_names_the_client_and_resists_header_injection() {
        let mut received = Received {
            name: "web1".into(),
            address: "10.1.2.3".parse().ok(),
            by: "smtp.example.com".parse().unwrap(),
            with: "ESMTPSA",
        };
        let id = MessageId::from_bytes([7; 16]);
        let field = received.field(id, Timestamp::UNIX_EPOCH);
        let expected = format!(
            "Received: from web1 ([10.1.2.3])\r\n\tby smtp.example.com with ESMTPSA id {id};\r\n\tThu, 01 Jan 1970 00:00:00 +0000\r\n"
        );
        assert_eq!(field, expected);
        received.name = "x)\tBcc:(".into();
        received.address = "2001:db8::1".parse().ok();
        let field = received.field(id, Timestamp::UNIX_EPOCH);
        assert!(field.starts_with("Received: from unknown ([IPv6:2001:db8::1])\r\n"));
        received.address = None;
        let field = received.field(id, Timestamp::UNIX_EPOCH);
        assert!(field.starts_with("Received: by smtp.example.com with ESMTPSA id "));
    }
}

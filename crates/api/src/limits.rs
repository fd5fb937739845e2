//! Converts an operator's limits between the model and the wire.

use bytes::Bytes;
use model::{LimitSettings, Provider};
use prost::Message as _;

use crate::{DecodeError, internal, v1};

/// The newest version of the record's schema that this build writes and reads.
const VERSION: u32 = 1;
/// More connections cannot be kept open from one address to one provider.
const MAX_CONNECTIONS: u32 = 10_000;

impl v1::LearnedLimits {
    /// The mail that it is about, in words: "source eu-1", or "campaign spring of acme".
    pub fn scope(&self) -> String {
        let names = [
            ("campaign", &self.campaign),
            ("mail from", &self.sending_domain),
            ("mail to", &self.recipient_domain),
        ];
        match names.into_iter().find(|(_, name)| !name.is_empty()) {
            Some((kind, name)) => format!("{kind} {name} of {}", self.tenant),
            None => format!("source {}", self.source),
        }
    }
}

/// Converts the settings of `provider` to the wire.
pub fn limits_to_wire(provider: &Provider, settings: &LimitSettings) -> v1::LimitSettings {
    v1::LimitSettings {
        provider: provider.to_string(),
        rate: settings.rates.map(|rates| rates.to_string()),
        start_rate: settings.start_rate.map(|rate| rate.to_string()),
        connections: settings.connections,
        messages_per_connection: settings.messages_per_connection,
        learning: settings.learning,
    }
}

/// Reads settings, without their provider. The error has the first invalid field, and how to correct it.
pub fn limits_from_wire(wire: &v1::LimitSettings) -> Result<LimitSettings, (&'static str, String)> {
    let rates = wire.rate.as_deref().map(str::parse).transpose();
    let start_rate = wire.start_rate.as_deref().map(str::parse).transpose();
    if !(1..=MAX_CONNECTIONS).contains(&wire.connections.unwrap_or(1)) {
        let problem =
            format!("must be from 1 to {MAX_CONNECTIONS}; to stop mail, use `postrider suspend`");
        return Err(("connections", problem));
    }
    if wire.messages_per_connection == Some(0) {
        return Err(("messages_per_connection", "must be at least 1".to_owned()));
    }
    Ok(LimitSettings {
        rates: rates.map_err(|error| ("rate", format!("{error}")))?,
        start_rate: start_rate.map_err(|error| ("start_rate", format!("{error}")))?,
        connections: wire.connections,
        messages_per_connection: wire.messages_per_connection,
        learning: wire.learning,
    })
}

/// The bytes of a provider's record in the directory.
pub fn encode_limits(provider: &Provider, settings: &LimitSettings) -> Vec<u8> {
    let record = internal::LimitsRecord {
        version: VERSION,
        settings: Some(limits_to_wire(provider, settings)),
    };
    record.encode_to_vec()
}

pub(crate) fn decode_limits(bytes: &Bytes) -> Result<(Provider, LimitSettings), DecodeError> {
    let record = internal::LimitsRecord::decode(bytes.clone())?;
    DecodeError::check_version(record.version, VERSION)?;
    let wire = record.settings.ok_or(DecodeError::Field("settings"))?;
    let settings = limits_from_wire(&wire).map_err(|(field, _)| DecodeError::Field(field))?;
    Ok((Provider::new(&wire.provider), settings))
}

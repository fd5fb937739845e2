//! The errors of this crate.

use redis::{ErrorKind, RedisError};

/// Why a call to Redis failed. Mail is sent anyway.
#[derive(Debug, thiserror::Error)]
pub enum RedisStateError {
    /// The configured address is not a valid Redis URL.
    #[error("is not the address of a Redis; write redis://host:port")]
    Address(#[source] RedisError),
    /// The configured address has a user without a password.
    #[error("has a user without a password; write redis://user:password@host:port")]
    NoPassword,
    /// The configured address has a Sentinel scheme, but is malformed.
    #[error(
        "is not an address with Sentinels; write redis+sentinel://host1:26379,host2:26379/NAME, with the NAME of the primary"
    )]
    SentinelAddress,
    /// Redis failed a moment ago, and calls fail fast until the backoff ends.
    #[error("redis is unavailable")]
    Unavailable,
    /// The call timed out. A write may have happened, or may still happen.
    #[error("redis did not respond in time")]
    Timeout,
    /// Redis returned an error, or the connection broke. A write may have happened.
    #[error("redis failed")]
    Failed(#[source] RedisError),
    /// A stored value has an unexpected format.
    #[error("stored value is not readable: {0}")]
    Unreadable(&'static str),
}

impl RedisStateError {
    /// Whether Redis requires a password, or rejects the one in its address.
    pub fn is_refused_login(&self) -> bool {
        let Self::Failed(error) = self else {
            return false;
        };
        let refused = error.clone().into_server_errors();
        let mut refused = refused.iter().flat_map(|errors| errors.iter());
        error.kind() == ErrorKind::AuthenticationFailed
            || refused.any(|(_, error)| matches!(error.code(), "NOAUTH" | "WRONGPASS"))
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable | Self::Timeout | Self::Failed(_) => true,
            Self::Address(_) | Self::NoPassword | Self::SentinelAddress | Self::Unreadable(_) => {
                false
            }
        }
    }
}

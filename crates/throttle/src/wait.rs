//! A refusal: its reason, and how long to wait.

use std::time::Duration;

use model::{Rate, Timestamp};

use crate::Cap;

/// The longest wait for a connection before asking again: any worker may give one back at any time.
const CONNECTION_WAIT: Duration = Duration::from_millis(500);

/// The reason for a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reason {
    /// The path's rate is used up.
    RateLimited,
    /// All the path's connections are open.
    ConnectionsInUse,
    /// All connections that the exchanger may have are open, and wait for it. Other exchangers can get more.
    SlowExchanger,
    /// The provider has refused mail for our pace, and gets none for a while.
    Paused,
    /// An hourly or daily cap is used up.
    Capped,
}

impl Reason {
    /// Whether another connection must end first.
    pub fn is_about_connections(self) -> bool {
        matches!(self, Self::ConnectionsInUse | Self::SlowExchanger)
    }
}

/// The limit that delays mail, with its value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Bottleneck {
    /// The ceiling for the rate.
    Rate(Rate),
    /// A learned rate, in messages per second.
    LearnedRate(f64),
    /// A rate that grows fast, because the provider has shown no limit yet.
    GrowingRate(f64),
    /// The ceiling for connections.
    Connections(u32),
    /// A number of connections below the ceiling.
    LearnedConnections(u32),
    /// A pause until this time. After it, single messages test whether the provider accepts mail again.
    Pause(Timestamp),
    /// A cap that is used up until this time.
    Cap(Cap, Timestamp),
}

impl Bottleneck {
    /// Whether mail waits for tokens.
    pub fn is_rate(&self) -> bool {
        matches!(self, Self::Rate(_) | Self::LearnedRate(_) | Self::GrowingRate(_))
    }
}

/// A refusal: its reason, and how long to wait before asking again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The limit that was reached.
    pub reason: Reason,
    /// When it is worth asking again: exact for rates, a guess for connections.
    pub retry_after: Duration,
}

impl Wait {
    /// A wait for a token that may be there after `time`.
    pub(crate) fn for_token(time: Duration) -> Self {
        Self { reason: Reason::RateLimited, retry_after: time }
    }

    /// A wait for one of the connections to a slow exchanger.
    pub(crate) fn for_exchanger() -> Self {
        Self { reason: Reason::SlowExchanger, ..Self::for_connection(Duration::MAX) }
    }

    /// A wait for a connection that is free at the latest after `longest`.
    pub(crate) fn for_connection(longest: Duration) -> Self {
        let retry_after = longest.min(CONNECTION_WAIT.mul_f64(rand::random_range(0.5..1.0)));
        Self { reason: Reason::ConnectionsInUse, retry_after }
    }
}

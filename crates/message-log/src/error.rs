//! Why the log cannot be read or written.

use std::error::Error as _;

use deadpool_postgres::{HookError, PoolError, TimeoutType};
use tokio_postgres::error::SqlState;

/// Why the log cannot be read or written. The texts have no passwords and no mail.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The database cannot be reached, or has failed.
    #[error("{0}")]
    Unavailable(String),
    /// A query was stopped at its time limit.
    #[error("the query took too long")]
    TooSlow,
    /// All connections that the caller may use are busy.
    #[error("too many queries are in progress")]
    Busy,
}

impl From<tokio_postgres::Error> for LogError {
    fn from(error: tokio_postgres::Error) -> Self {
        // The details of a server's error can quote a row.
        match (error.as_db_error(), error.source()) {
            (Some(db), _) if *db.code() == SqlState::QUERY_CANCELED => Self::TooSlow,
            (Some(db), _) => Self::Unavailable(format!("PostgreSQL says: {}", db.message())),
            (None, Some(cause)) => Self::Unavailable(format!("{error}: {cause}")),
            (None, None) => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<PoolError> for LogError {
    fn from(error: PoolError) -> Self {
        match error {
            PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)) => {
                error.into()
            }
            PoolError::Timeout(TimeoutType::Wait) => Self::Busy,
            other => Self::Unavailable(other.to_string()),
        }
    }
}

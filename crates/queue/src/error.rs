//! The errors of the queue.

use std::error::Error;

use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use model::ByteSize;

/// A NATS client error or a plain error message.
type Cause = Box<dyn Error + Send + Sync>;

/// Why an operation of the queue failed.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// A stream is at its `max_bytes`.
    #[error("stream is full")]
    Full(#[source] PublishError),
    /// The servers have reached their storage limit.
    #[error("nats-server's file storage is full")]
    StorageFull(#[source] PublishError),
    /// The message is larger than the servers' `max_payload`.
    #[error("message is larger than nats-server's max_payload")]
    TooLarge(#[source] PublishError),
    /// The acknowledgement timed out. The message may or may not be stored.
    #[error("no acknowledgement in time")]
    Unacknowledged(#[source] PublishError),
    /// The outcome of a write is unknown. For example, a job may or may not be stored in a batch.
    #[error("not known whether it was stored")]
    NotKnown,
    /// Another message was stored under the same subject in the meantime.
    #[error("superseded by a later message")]
    Superseded,
    /// A request timed out.
    #[error(transparent)]
    TimedOut(Cause),
    /// The servers rejected the request, or an internal channel is closed.
    #[error(transparent)]
    Refused(Cause),
}

impl QueueError {
    /// Whether an immediate retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unacknowledged(_) | Self::NotKnown | Self::TimedOut(_) => true,
            Self::Full(_)
            | Self::StorageFull(_)
            | Self::TooLarge(_)
            | Self::Superseded
            | Self::Refused(_) => false,
        }
    }

    /// Converts the error for a scheduled job. Scheduled jobs are stored together, and the write is
    /// partial if storage fills up midway (ADR 18). So the job may be stored despite an
    /// out-of-space error.
    #[must_use]
    pub fn for_scheduled_job(self) -> Self {
        match self {
            Self::Full(_) | Self::StorageFull(_) => Self::NotKnown,
            other => other,
        }
    }

    /// Wraps the error of a request: as [`Self::TimedOut`] if a timeout caused it, otherwise as
    /// [`Self::Refused`].
    pub(crate) fn from_request(error: impl Into<Cause>) -> Self {
        let error = error.into();
        let first: &(dyn Error + 'static) = &*error;
        if std::iter::successors(Some(first), |&cause| cause.source()).any(is_timeout) {
            Self::TimedOut(error)
        } else {
            Self::Refused(error)
        }
    }
}

/// Whether `error` itself is a timeout. The NATS client has an error type for each kind of request.
fn is_timeout(error: &(dyn Error + 'static)) -> bool {
    use jetstream::{context, kv, stream};
    macro_rules! is_any_of {
        ($($kind:path),* $(,)?) => {
            $(error.downcast_ref::<async_nats::error::Error<_>>().map(async_nats::error::Error::kind) == Some($kind))||*
        };
    }
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::TimedOut)
        || error.is::<tokio::time::error::Elapsed>()
        || is_any_of!(
            async_nats::RequestErrorKind::TimedOut,
            PublishErrorKind::TimedOut,
            context::RequestErrorKind::TimedOut,
            context::ConsumerInfoErrorKind::TimedOut,
            jetstream::consumer::StreamErrorKind::TimedOut,
            stream::ConsumerErrorKind::TimedOut,
            stream::DeleteMessageErrorKind::TimedOut,
            stream::DirectGetErrorKind::TimedOut,
            stream::PurgeErrorKind::TimedOut,
            kv::EntryErrorKind::TimedOut,
            kv::UpdateErrorKind::TimedOut,
            kv::WatchErrorKind::TimedOut,
        )
}

impl From<PublishError> for QueueError {
    fn from(error: PublishError) -> Self {
        match error.kind() {
            PublishErrorKind::TimedOut
            | PublishErrorKind::BrokenPipe
            | PublishErrorKind::StreamNotFound
            | PublishErrorKind::MaxAckPending => Self::Unacknowledged(error),
            PublishErrorKind::MaxPayloadExceeded => Self::TooLarge(error),
            PublishErrorKind::WrongLastSequence => Self::Superseded,
            PublishErrorKind::WrongLastMessageId => Self::from_request(error),
            PublishErrorKind::Other => match server_code(&error) {
                // A cluster returns this code while the competing message is in flight.
                Some(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT) => Self::Superseded,
                Some(ErrorCode::STREAM_STORE_FAILED) => Self::Full(error),
                Some(
                    ErrorCode::STORAGE_RESOURCES_EXCEEDED
                    | ErrorCode::INSUFFICIENT_RESOURCES
                    | ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
                ) => Self::StorageFull(error),
                Some(_) | None => Self::Unacknowledged(error),
            },
        }
    }
}

/// The JetStream error code inside a publish error.
fn server_code(error: &PublishError) -> Option<ErrorCode> {
    let source = error.source()?;
    source.downcast_ref::<jetstream::Error>().map(jetstream::Error::error_code)
}

/// Why the queue cannot be used yet.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// No server could be reached.
    #[error("connect to NATS at {servers}: {problem}")]
    Connect {
        /// The servers tried.
        servers: String,
        /// What went wrong.
        problem: String,
    },
    /// The servers reject the credentials, or require credentials and got none.
    #[error(
        "NATS at {servers} refuses the login: check the user and password in nats.servers, or nats.credentials_file"
    )]
    Login {
        /// The servers tried.
        servers: String,
    },
    /// The credentials cannot be read.
    #[error("read nats.credentials_file {}: {problem}", file.display())]
    Credentials {
        /// The file.
        file: std::path::PathBuf,
        /// What went wrong.
        problem: String,
    },
    /// A stream, consumer or bucket could not be created or updated.
    #[error("set up {what}: {problem}")]
    Asset {
        /// The name of the stream, consumer or bucket.
        what: String,
        /// What went wrong.
        problem: String,
    },
    /// A monitoring endpoint did not return a valid nats-server response.
    #[error("ask {monitor} for its sync setting: {problem}")]
    Monitor {
        /// Which endpoint.
        monitor: String,
        /// What went wrong.
        problem: String,
    },
    /// A server's JetStream is off, or a failed write blocks its other requests. Usually its disk is full or broken.
    #[error(
        "nats-server at {monitor} cannot write, and its sync setting is unknown: {problem}; if its disk is full, \
         free space and restart it"
    )]
    CannotWrite {
        /// Which endpoint.
        monitor: String,
        /// The cause, as far as the server reports it.
        problem: String,
    },
    /// A server acknowledges messages before it has synced them to disk.
    #[error(
        "nats-server at {monitor} does not sync to disk before it acknowledges: set `sync_interval: always` in its jetstream \
         block, or, for development only, nats.sync = \"allow-lazy\""
    )]
    LazySync {
        /// Which endpoint.
        monitor: String,
    },
    /// This server version can lose acknowledged data if streams are replicated and the disk may
    /// write file names before file data (ADR 28).
    #[error(
        "nats-server at {monitor} has version {version}, and nats.replicas is more than 1: if all servers lose power \
         at once, this version can lose accepted mail, unless the disks keep the order of writes. Mount each server's \
         store_dir as ext4 with the option nodelalloc and set \
         nats.ordered_disks = true; or run version 2.14.6, which is slower; or, for development only, set \
         nats.sync = \"allow-lazy\""
    )]
    UnorderedDisks {
        /// Which endpoint.
        monitor: String,
        /// The version that the server reports.
        version: String,
    },
    /// This server version acknowledges a partly stored batch if it has the only replica and its
    /// storage fills up.
    #[error(
        "nats-server at {monitor} has version {version}, which can lose accepted mail if it has the only replica and its \
         storage fills up: run version 2.15 or newer, or, for development only, set nats.sync = \"allow-lazy\""
    )]
    PartialBatches {
        /// Which endpoint.
        monitor: String,
        /// The version that the server reports.
        version: String,
    },
    /// A stream of a lane that is no longer configured still holds mail.
    #[error(
        "stream {stream} holds {messages} messages, and nats.lanes no longer includes it: use the \
         former lanes until these messages are sent"
    )]
    OrphanedLane {
        /// Which stream.
        stream: String,
        /// The number of messages in the stream.
        messages: u64,
    },
    /// This configuration would reduce the number of replicas.
    #[error(
        "{what} has {existing} replicas, and nats.replicas is {wanted}: set nats.replicas to {existing} in every process"
    )]
    FewerReplicas {
        /// Which stream.
        what: String,
        /// The current number of replicas.
        existing: usize,
        /// The configured number of replicas.
        wanted: usize,
    },
    /// The streams' limits do not fit into a server's storage.
    #[error(
        "nats.event_bytes ({events}) is more than {quarter}, a quarter of the smallest nats-server's file \
         storage; lower it, or raise max_file_store in every server's jetstream block if the disks have room"
    )]
    OverBudget {
        /// The storage limit for events.
        events: ByteSize,
        /// A quarter of the smallest server's storage.
        quarter: ByteSize,
    },
    /// The monitoring endpoints do not reach every server of the cluster.
    #[error(
        "nats.monitors reaches {asked} of the cluster's {size} servers; list every server's monitoring endpoint"
    )]
    ServersNotAsked {
        /// The number of distinct servers that responded.
        asked: usize,
        /// The cluster size that the servers report.
        size: usize,
    },
}

impl SetupError {
    /// Whether a server could lose acknowledged data. Then no mail may be accepted.
    pub fn is_not_durable(&self) -> bool {
        matches!(
            self,
            Self::LazySync { .. } | Self::UnorderedDisks { .. } | Self::PartialBatches { .. }
        )
    }

    /// Whether a later retry may succeed with the same configuration.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Asset { .. }
            | Self::Monitor { .. }
            | Self::CannotWrite { .. }
            | Self::ServersNotAsked { .. } => true,
            Self::Login { .. }
            | Self::Credentials { .. }
            | Self::LazySync { .. }
            | Self::UnorderedDisks { .. }
            | Self::PartialBatches { .. }
            | Self::OrphanedLane { .. }
            | Self::FewerReplicas { .. }
            | Self::OverBudget { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use async_nats::jetstream::context::{RequestError, RequestErrorKind};
    use async_nats::jetstream::kv::{PutError, PutErrorKind};

    use super::*;

    #[test]
    fn a_timeout_is_transient_and_keeps_its_cause() {
        let put = |cause| {
            let put = PutError::with_source(PutErrorKind::Ack, RequestError::new(cause));
            QueueError::from_request(put)
        };
        let timed_out = put(RequestErrorKind::TimedOut);
        assert!(timed_out.is_transient());
        assert!(timed_out.source().unwrap().is::<RequestError>());
        assert!(!put(RequestErrorKind::Other).is_transient());
    }
}

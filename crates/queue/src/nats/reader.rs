//! Reads a stream continuously, with one pull request after the other.
//!
//! The client library's readers miscount their requests on a busy machine, and then stall for 35 seconds (ADR 88).

use std::time::Duration;

use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::jetstream::consumer::{self, DeliverPolicy, PullConsumer};
use async_nats::jetstream::context::ConsumerInfoErrorKind;
use async_nats::jetstream::stream::Info;
use async_nats::jetstream::{Context, Message};
use backon::{ConstantBuilder, Retryable as _};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::time::sleep;

use super::connection::{Connection, Connections};
use super::pull_request::PullRequest;
use super::recreated::creation_time;
use crate::QueueError;

/// The pause after a pull that failed, and how often a waiting reader checks its connection.
const PAUSE: Duration = Duration::from_millis(250);
/// The tries to resume after a pull that failed. Together they outlast an election.
const RETRIES: ConstantBuilder =
    ConstantBuilder::new().with_delay(Duration::from_secs(1)).with_max_times(10);

/// Ends only after an error. Waits while there is no connection.
pub(crate) type Messages = BoxStream<'static, Result<Message, QueueError>>;

/// Reads from a durable consumer that processes share, `batch` messages at once. Fails if the consumer is gone.
pub(crate) fn shared(jetstream: &Context, consumer: &PullConsumer, batch: usize) -> Messages {
    Reader::start(jetstream, consumer.cached_info().clone(), batch, None)
}

/// Reads every message of `stream` from `start` in order, `batch` at once. Also returns how many are stored now. Fails
/// if the stream has lost messages that were read, because it will use their sequences again.
pub(crate) async fn ordered(
    jetstream: &Context,
    stream: &Info,
    start: DeliverPolicy,
    batch: usize,
) -> Result<(Messages, u64), QueueError> {
    let consumer = own_consumer(jetstream, &stream.config.name, start).await?;
    let pending = consumer.num_pending;
    let position = Position { created_at: creation_time(stream), next: start, deliveries: 0 };
    Ok((Reader::start(jetstream, consumer, batch, Some(position)), pending))
}

/// A consumer without acknowledgements. nats-server removes it after 30 seconds without a pull.
async fn own_consumer(
    jetstream: &Context,
    stream: &str,
    deliver_policy: DeliverPolicy,
) -> Result<consumer::Info, QueueError> {
    let config = OrderedConfig { deliver_policy, ..OrderedConfig::default() };
    let created = jetstream.create_consumer_on_stream(config, stream).await;
    Ok(created.map_err(QueueError::from_request)?.cached_info().clone())
}

struct Reader {
    jetstream: Context,
    connections: Connections,
    consumer: consumer::Info,
    batch: usize,
    /// The open request, and the connection over which it was sent.
    request: Option<(PullRequest, Connection)>,
    /// `None` if the consumer is shared. nats-server then redelivers what did not arrive.
    position: Option<Position>,
}

/// How far an ordered reader has come.
#[derive(Clone, Copy)]
struct Position {
    /// When the stream was created, in Unix milliseconds.
    created_at: i64,
    /// Where a new consumer would begin.
    next: DeliverPolicy,
    /// The messages received from the current consumer.
    deliveries: u64,
}

impl Reader {
    fn start(
        jetstream: &Context,
        consumer: consumer::Info,
        batch: usize,
        position: Option<Position>,
    ) -> Messages {
        let (jetstream, connections) = (jetstream.clone(), Connections::of(jetstream.client()));
        let reader = Self { jetstream, connections, consumer, batch, request: None, position };
        let messages = stream::try_unfold(reader, |mut reader| async {
            loop {
                match reader.next().await {
                    Ok(message) => return Ok(Some((message, reader))),
                    Err(error) => tracing::debug!(%error, "pull interrupted, resuming"),
                }
                reader.resume().await?;
            }
        });
        messages.boxed()
    }

    /// The next message. After an error, messages may have been missed.
    async fn next(&mut self) -> Result<Message, QueueError> {
        loop {
            let (mut request, connection) = match self.request.take() {
                Some(open) => open,
                None => self.pull().await?,
            };
            if let Some(message) = request.next(self.cut_off(connection)).await? {
                let message = Message { message, context: self.jetstream.clone() };
                if let Some(position) = &mut self.position {
                    position.advance(&message)?;
                }
                self.request = Some((request, connection));
                return Ok(message);
            }
            if !request.is_complete() {
                return Err(QueueError::TimedOut("the pull did not end in time".into()));
            }
        }
    }

    async fn pull(&self) -> Result<(PullRequest, Connection), QueueError> {
        // A caller that only collects what has arrived, to give it back at shutdown, must not ask for more.
        tokio::task::yield_now().await;
        let (client, connection) = (self.jetstream.client(), self.connections.wait().await);
        let consumer::Info { stream_name, name, .. } = &self.consumer;
        Ok((PullRequest::send(&client, stream_name, name, self.batch, 0).await?, connection))
    }

    /// Resolves when `connection` is closed.
    async fn cut_off(&self, connection: Connection) {
        while self.connections.current() == Some(connection) {
            sleep(PAUSE).await;
        }
    }

    async fn resume(&mut self) -> Result<(), QueueError> {
        sleep(PAUSE).await;
        let Some(consumer) = (|| self.find_consumer()).retry(RETRIES).await? else {
            let stream = &self.consumer.stream_name;
            return Err(QueueError::from_request(format!(
                "the nats-server has lost data of {stream}"
            )));
        };
        self.consumer = consumer;
        self.position = self.position.map(|position| Position { deliveries: 0, ..position });
        Ok(())
    }

    /// The consumer to go on with: the shared one, or a new one at the position. `None` if either no longer exists.
    async fn find_consumer(&self) -> Result<Option<consumer::Info>, QueueError> {
        self.connections.wait().await;
        let consumer::Info { stream_name, name, .. } = &self.consumer;
        let stream = self.jetstream.get_stream(stream_name).await;
        let stream = stream.map_err(QueueError::from_request)?;
        match self.position {
            Some(position) if position.is_in(stream.cached_info()) => {
                own_consumer(&self.jetstream, stream_name, position.next).await.map(Some)
            }
            Some(_) => Ok(None),
            None => match stream.consumer_info(name).await {
                Err(error) if error.kind() == ConsumerInfoErrorKind::NotFound => Ok(None),
                found => found.map(Some).map_err(QueueError::from_request),
            },
        }
    }
}

impl Position {
    /// Moves past `message`. Fails if one before it has not arrived.
    fn advance(&mut self, message: &Message) -> Result<(), QueueError> {
        let info = message.info().map_err(QueueError::from_request)?;
        if info.consumer_sequence != self.deliveries + 1 {
            return Err(QueueError::from_request("a message was lost in transit"));
        }
        self.deliveries += 1;
        self.next = DeliverPolicy::ByStartSequence { start_sequence: info.stream_sequence + 1 };
        Ok(())
    }

    /// Whether `stream` is still the one that was read, and reaches this far.
    fn is_in(self, stream: &Info) -> bool {
        let is_beyond_end = matches!(self.next, DeliverPolicy::ByStartSequence { start_sequence }
            if start_sequence > stream.state.last_sequence + 1);
        creation_time(stream) == self.created_at && !is_beyond_end
    }
}

//! The connection to Redis. It is opened on demand and dropped after an error.
//!
//! All handles share one connection. After an error other than a first timeout, every call fails at once
//! for a short time. So in an outage few calls wait for the timeout. The connection manager of redis-rs is not
//! used, because it keeps a connection with errors other than I/O (a changed password, a promoted
//! replica) forever.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisError, RedisResult};
use tokio::time::{Instant, timeout};

use crate::pending_writes::PendingWrites;
use crate::{Address, RedisStateError, Settings};

/// Requests that may wait to be written; the default of 50 makes bursts queue behind each other.
const PIPELINE_BUFFER: usize = 1024;
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Link {
    address: Address,
    config: AsyncConnectionConfig,
    deadline: Duration,
    connect_timeout: Duration,
    pause: Duration,
    state: Mutex<State>,
    dialling: tokio::sync::Mutex<()>,
    pending_writes: PendingWrites,
}

/// A connection with its generation, so that a late failure does not close a newer connection.
#[derive(Clone)]
struct Connection {
    redis: MultiplexedConnection,
    generation: u64,
}

#[derive(Default)]
struct State {
    connection: Option<Connection>,
    generation: u64,
    /// Whether a call has succeeded since the last attempt to connect ended.
    has_replied: bool,
    retry_at: Option<Instant>,
    /// When the log last said that Redis is full.
    warned_full_at: Option<Instant>,
}

impl Link {
    pub(crate) fn open(url: &str, settings: &Settings) -> Result<Self, RedisStateError> {
        let address = Address::parse(url)?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(settings.connect_timeout))
            .set_response_timeout(Some(settings.deadline))
            .set_pipeline_buffer_size(PIPELINE_BUFFER);
        Ok(Self {
            address,
            config,
            deadline: settings.deadline,
            connect_timeout: settings.connect_timeout,
            pause: settings.pause,
            state: Mutex::default(),
            dialling: tokio::sync::Mutex::default(),
            pending_writes: PendingWrites::default(),
        })
    }

    /// Sends the pending writes, and then `commands` as one pipeline. The deadline applies to each
    /// pipeline.
    pub(crate) async fn run<T: FromRedisValue>(
        &self,
        commands: &Pipeline,
    ) -> Result<T, RedisStateError> {
        let mut connection = self.connection().await?;
        loop {
            let pending_writes = self.pending_writes.take();
            if pending_writes.is_empty() {
                return self.send(&mut connection, commands).await;
            }
            let written: Result<(), _> =
                self.send(&mut connection, &pending_writes.pipeline()).await;
            match written {
                Ok(()) => pending_writes.forget(),
                // A full Redis still serves reads, so these writes must not block them.
                Err(RedisStateError::Failed(error)) if is_full(&error) => pending_writes.forget(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends `command` over a connection of its own. A failure is not logged, and does not affect other calls.
    pub(crate) async fn probe<T: FromRedisValue>(
        &self,
        command: &Cmd,
    ) -> Result<T, RedisStateError> {
        let dialled = timeout(self.connect_timeout, Box::pin(self.connect())).await;
        let mut redis =
            dialled.map_err(|_| RedisStateError::Timeout)?.map_err(RedisStateError::Failed)?;
        command.query_async(&mut redis).await.map_err(RedisStateError::Failed)
    }

    /// Queues `command` until Redis is available again. Its reply is ignored.
    pub(crate) fn write_later(&self, command: Cmd) {
        self.pending_writes.keep(command);
    }

    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.pending_writes.is_empty()
    }

    pub(crate) async fn ping(&self) -> Result<(), RedisStateError> {
        let mut ping = redis::pipe();
        ping.cmd("PING").ignore();
        self.run(&ping).await
    }

    async fn send<T: FromRedisValue>(
        &self,
        connection: &mut Connection,
        commands: &Pipeline,
    ) -> Result<T, RedisStateError> {
        let answer = timeout(self.deadline, commands.query_async(&mut connection.redis)).await;
        let failure = match answer {
            Ok(Ok(value)) => {
                self.state().has_replied = true;
                return Ok(value);
            }
            Ok(Err(error)) if is_full(&error) => return Err(self.warn_full(error)),
            Ok(Err(error)) if error.is_timeout() => RedisStateError::Timeout,
            Ok(Err(error)) => RedisStateError::Failed(error),
            Err(_elapsed) => RedisStateError::Timeout,
        };
        self.disconnect(connection.generation, &failure);
        Err(failure)
    }

    /// Warns that Redis is full, at most once a minute. The connection stays, because reads still
    /// work.
    fn warn_full(&self, error: RedisError) -> RedisStateError {
        let mut state = self.state();
        if state.warned_full_at.is_none_or(|at| at.elapsed() > FULL_WARNING_INTERVAL) {
            state.warned_full_at = Some(Instant::now());
            tracing::warn!("redis is full, completion records and timelines are not kept");
        }
        RedisStateError::Failed(error)
    }

    async fn connection(&self) -> Result<Connection, RedisStateError> {
        if let Some(connection) = self.current()? {
            return Ok(connection);
        }
        let _dialling = timeout(self.deadline, self.dialling.lock())
            .await
            .map_err(|_elapsed| RedisStateError::Unavailable)?;
        match self.current()? {
            Some(connection) => Ok(connection),
            // Boxed, so that this large and rare future does not enlarge every caller's future.
            None => Box::pin(self.dial()).await,
        }
    }

    /// Returns the connection, `None` if it is time to connect, or an error during the pause after
    /// a failure.
    fn current(&self) -> Result<Option<Connection>, RedisStateError> {
        let state = self.state();
        if let Some(connection) = &state.connection {
            return Ok(Some(connection.clone()));
        }
        match state.retry_at {
            Some(until) if Instant::now() < until => Err(RedisStateError::Unavailable),
            Some(_) | None => Ok(None),
        }
    }

    async fn dial(&self) -> Result<Connection, RedisStateError> {
        let dialled = timeout(self.connect_timeout, self.connect()).await;
        self.state().has_replied = false;
        let failure = match dialled {
            Ok(Ok(redis)) => return Ok(self.keep(redis)),
            Ok(Err(error)) => RedisStateError::Failed(error),
            Err(_elapsed) => RedisStateError::Timeout,
        };
        let generation = self.state().generation;
        self.disconnect(generation, &failure);
        Err(failure)
    }

    async fn connect(&self) -> RedisResult<MultiplexedConnection> {
        let client = self.address.primary().await?;
        client.get_multiplexed_async_connection_with_config(&self.config).await
    }

    fn keep(&self, redis: MultiplexedConnection) -> Connection {
        let mut state = self.state();
        state.generation += 1;
        if state.retry_at.take().is_some() {
            tracing::info!("redis responds again, histories are available again");
        }
        let connection = Connection { redis, generation: state.generation };
        state.connection = Some(connection.clone());
        connection
    }

    /// Drops connection number `generation`, if it is still the one in use.
    fn disconnect(&self, generation: u64, failure: &RedisStateError) {
        let mut state = self.state();
        if state.generation != generation {
            return;
        }
        state.connection = None;
        if state.retry_at.is_none() {
            let cause = std::error::Error::source(failure).map(ToString::to_string);
            tracing::warn!(error = %failure, cause, "redis does not respond, continuing without histories");
        }
        // A first timeout may be only a stall of Redis or of this process. Mail that is sent during a
        // pause has no completion records, so reconnect at once.
        let may_be_stall = state.has_replied && matches!(failure, RedisStateError::Timeout);
        let pause = if may_be_stall { Duration::ZERO } else { self.pause };
        state.retry_at = Some(Instant::now() + pause);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Whether Redis refused a write because `maxmemory` is reached.
fn is_full(error: &RedisError) -> bool {
    let refused = error.clone().into_server_errors();
    let mut refused = refused.iter().flat_map(|errors| errors.iter());
    refused.any(|(_, error)| error.code() == "OOM")
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

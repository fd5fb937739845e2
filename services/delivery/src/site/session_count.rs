//! Decides how many connections a site uses: more if more jobs wait, as long as connecting works and there are tokens and CPU
//! time for them. Their number at most doubles in a second, as in TCP's slow start.

use std::time::Duration;

use tokio::time::Instant;

use super::circuit_breaker::CircuitBreaker;
use super::worker_waits::{Bottleneck, WorkerWaits};

/// The connection limit before a site has responded, and during its first second.
const FIRST_CONNECTIONS: u32 = 5;
/// A site gets one connection for this many waiting jobs. Connecting takes about as long as sending them.
const JOBS_PER_CONNECTION: usize = 3;
/// If a job has waited this long, no session was idle during the last measurement of the bottleneck.
const MEASURED_AFTER: Duration = Duration::from_secs(2);
/// How many extra sessions may start because others are slow to connect. If one MX host hangs,
/// another may work.
const MAX_EXTRA_CONNECTS: u32 = 2;
/// For this long after a stall, sessions do not prepare their next message in advance.
const RECENT_STALL: Duration = Duration::from_secs(60);
/// For this long after a delivery, the site counts as accepting mail.
const RECENT_DELIVERY: Duration = Duration::from_secs(10);

/// The sessions of one site. A session counts from before it gets a slot until it has ended.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    count: u32,
    /// The count at the last measurement.
    measured_count: u32,
    /// Sessions that have a connection.
    connected: u32,
    /// Sessions whose current message takes long.
    stalled: u32,
    /// When a session last stalled.
    stalled_at: Option<Instant>,
    /// Sessions that have a slot, and no connection yet.
    connecting: u32,
    /// For how many measurements in a row connections were being made, and none was open.
    unanswered_seconds: u32,
    /// Sessions that have been connecting for a long time.
    slow_to_connect: u32,
    /// When a message was last delivered.
    delivered_at: Option<Instant>,
    reachability: Reachability,
    circuit_breaker: CircuitBreaker,
    worker_waits: WorkerWaits,
    bottleneck: Bottleneck,
}

/// The result of the latest connects. It limits the number of sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Reachability {
    /// No result yet, or all sessions have ended since the last success.
    #[default]
    Untried,
    /// A connect succeeded.
    Answering,
    /// A connect failed while no connection was open.
    Failing,
}

/// The states by which sessions are counted. A stalled session also counts as connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionState {
    /// It has a slot, and no connection yet.
    Connecting,
    /// It has a connection.
    Connected,
    /// Its current message takes long. The waiting jobs may need another session.
    Stalled,
    /// It has been connecting for a long time. Another session may be faster.
    SlowToConnect,
    /// It waits for a step of the worker: a send lock, a signature or a completion record.
    WaitingForWorker,
}

/// Why no further connection is tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectLimit {
    /// The last connection failed, or ended with its first message.
    CircuitBreaker,
    /// The site has its maximum number of sessions.
    AllInUse,
}

impl Sessions {
    /// Adds a session if the `waiting` jobs need one, up to `max` sessions. Only a few are allowed
    /// before the first connection succeeds, and only one after a failure. So a site that is down
    /// gets few connections, however many jobs wait.
    pub(crate) fn try_add(&mut self, waiting: usize, max: u32, now: Instant) -> bool {
        if self.circuit_breaker.is_open(now) {
            return false;
        }
        let limit = match self.reachability {
            Reachability::Untried => max.min(FIRST_CONNECTIONS),
            Reachability::Answering => max,
            Reachability::Failing => max.min(1),
        };
        let is_added = self.serving() < self.target(waiting) && self.count < limit;
        if is_added {
            self.count += 1;
            self.circuit_breaker.tried(now);
        }
        is_added
    }

    /// Whether another session would send nothing sooner while the site's mail queues for the CPU. It would only if
    /// the sessions mostly wait for the receiver. `waited` is the age of the site's next job.
    pub(crate) fn are_enough_for_a_busy_worker(&self, waited: Duration) -> bool {
        let is_receiver_slow = self.bottleneck == Bottleneck::Site && waited >= MEASURED_AFTER;
        self.serving() > 0 && !is_receiver_slow
    }

    /// The sessions that are not stuck.
    fn serving(&self) -> u32 {
        self.count.saturating_sub(self.stalled + self.slow_to_connect.min(MAX_EXTRA_CONNECTS))
    }

    /// How many sessions should serve this many `waiting` jobs.
    fn target(&self, waiting: usize) -> u32 {
        let needed = u32::try_from(waiting.div_ceil(JOBS_PER_CONNECTION)).unwrap_or(u32::MAX);
        needed.min(FIRST_CONNECTIONS.max(2 * self.measured_count))
    }

    /// Removes a session that has ended.
    pub(crate) fn count_ended(&mut self) {
        self.count -= 1;
        if self.count == 0 && self.reachability == Reachability::Answering {
            self.reachability = Reachability::Untried;
        }
    }

    /// Records that a session has entered `state`.
    pub(crate) fn enter(&mut self, state: SessionState, now: Instant) {
        match state {
            SessionState::Connected => {
                self.connected += 1;
                self.reachability = Reachability::Answering;
            }
            SessionState::Stalled => {
                self.stalled += 1;
                self.stalled_at = Some(now);
            }
            SessionState::Connecting => self.connecting += 1,
            SessionState::SlowToConnect => self.slow_to_connect += 1,
            SessionState::WaitingForWorker => self.worker_waits.begin(now),
        }
    }

    /// Records that a session has left `state`.
    pub(crate) fn leave(&mut self, state: SessionState) {
        match state {
            SessionState::Connected => self.connected -= 1,
            SessionState::Stalled => self.stalled -= 1,
            SessionState::Connecting => self.connecting -= 1,
            SessionState::SlowToConnect => self.slow_to_connect -= 1,
            SessionState::WaitingForWorker => self.worker_waits.end(Instant::now()),
        }
    }

    /// What the connections have mostly waited for since the last call. Call it once a second.
    pub(super) fn measure_bottleneck(&mut self, now: Instant) -> Bottleneck {
        self.measured_count = self.count;
        let is_unanswered = self.connected == 0 && self.connecting > 0;
        self.unanswered_seconds = if is_unanswered { self.unanswered_seconds + 1 } else { 0 };
        self.bottleneck = self.worker_waits.measure(self.connected, now);
        self.bottleneck
    }

    /// The result of the last measurement.
    pub(super) fn bottleneck(&self) -> Bottleneck {
        self.bottleneck
    }

    /// Whether connections were being made, and none was open, at the last two measurements.
    pub(super) fn are_only_connecting(&self) -> bool {
        self.unanswered_seconds > 1
    }

    /// Records a failed connect. If other sessions are connected, the site is still reachable, and
    /// new connections only pause.
    pub(crate) fn not_connected(&mut self, now: Instant) {
        if self.connected > 0 {
            self.pause_connecting(now);
        } else {
            self.reachability = Reachability::Failing;
        }
    }

    /// Opens the circuit breaker.
    pub(crate) fn pause_connecting(&mut self, now: Instant) {
        self.circuit_breaker.failed(now);
    }

    /// Closes the circuit breaker, because a new connection works.
    pub(crate) fn resume_connecting(&mut self) {
        self.circuit_breaker.succeeded();
    }

    /// Whether there is no session, and the circuit breaker has no state to keep.
    pub(crate) fn is_unused(&self, now: Instant) -> bool {
        self.count == 0 && !self.circuit_breaker.is_remembered(now)
    }

    /// The number of open connections.
    pub(crate) fn connections(&self) -> u32 {
        self.connected
    }

    /// Whether every connection waits for a reply, and none has delivered recently.
    pub(crate) fn are_all_stalled(&self, now: Instant) -> bool {
        self.connected > 0 && self.stalled >= self.connected && !self.has_delivered_recently(now)
    }

    /// Whether the site is unreachable or unresponsive.
    pub(crate) fn are_failing(&self, now: Instant) -> bool {
        let cannot_connect = self.circuit_breaker.is_remembered(now) || self.slow_to_connect > 0;
        self.connected == 0 && cannot_connect || self.are_all_stalled(now)
    }

    /// What prevents more connections, if `max` are allowed.
    pub(crate) fn connect_limit(&self, max: u32, now: Instant) -> Option<ConnectLimit> {
        if self.circuit_breaker.is_open(now) || self.reachability == Reachability::Failing {
            return Some(ConnectLimit::CircuitBreaker);
        }
        (self.count >= max).then_some(ConnectLimit::AllInUse)
    }

    /// Whether there is a session besides the caller's.
    pub(crate) fn has_others(&self) -> bool {
        self.count > 1
    }

    /// Records a delivered message.
    pub(crate) fn record_delivery(&mut self, now: Instant) {
        self.delivered_at = Some(now);
    }

    /// Whether a message was delivered within [`RECENT_DELIVERY`].
    pub(crate) fn has_delivered_recently(&self, now: Instant) -> bool {
        self.delivered_at.is_some_and(|at| now.saturating_duration_since(at) < RECENT_DELIVERY)
    }

    /// Whether no session stalled within [`RECENT_STALL`].
    pub(crate) fn are_responsive(&self) -> bool {
        self.stalled_at.is_none_or(|at| at.elapsed() > RECENT_STALL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: usize = 1000;

    /// Adds as many sessions as possible, and returns the total.
    fn add_all(sessions: &mut Sessions, now: Instant) -> u32 {
        while sessions.try_add(MANY, 20, now) {}
        sessions.count
    }

    /// The sessions in each of six seconds, if the site answers and allows 100.
    fn growth(waiting: usize, state: &[SessionState]) -> [u32; 6] {
        let mut sessions = Sessions::default();
        let start = Instant::now();
        [0, 1, 2, 3, 4, 5].map(|second| {
            let now = start + Duration::from_secs(second);
            sessions.measure_bottleneck(now);
            while sessions.try_add(waiting, 100, now) {
                state.iter().for_each(|state| sessions.enter(*state, now));
            }
            sessions.count
        })
    }

    #[tokio::test(start_paused = true)]
    async fn connections_double_each_second_as_far_as_they_help() {
        let sending = [SessionState::Connected];
        assert_eq!(growth(MANY, &sending), [5, 10, 20, 40, 80, 100]);
        assert_eq!(growth(1, &sending), [1; 6]);
        assert_eq!(growth(48, &sending), [5, 10, 16, 16, 16, 16]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_worker_adds_connections_only_for_a_slow_receiver() {
        let mut sessions = Sessions::default();
        assert!(!sessions.are_enough_for_a_busy_worker(Duration::ZERO), "every site gets one");
        sessions.try_add(MANY, 20, Instant::now());
        sessions.enter(SessionState::Connected, Instant::now());
        sessions.measure_bottleneck(Instant::now());
        assert!(sessions.are_enough_for_a_busy_worker(Duration::ZERO), "it may have been idle");

        sessions.enter(SessionState::WaitingForWorker, Instant::now());
        tokio::time::advance(MEASURED_AFTER).await;
        sessions.measure_bottleneck(Instant::now());
        assert!(sessions.are_enough_for_a_busy_worker(MEASURED_AFTER));

        sessions.leave(SessionState::WaitingForWorker);
        tokio::time::advance(MEASURED_AFTER).await;
        sessions.measure_bottleneck(Instant::now());
        assert!(!sessions.are_enough_for_a_busy_worker(MEASURED_AFTER));
    }

    #[tokio::test(start_paused = true)]
    async fn a_site_that_cannot_be_reached_is_tried_over_one_connection() {
        let mut sessions = Sessions::default();
        let now = Instant::now();
        assert_eq!(add_all(&mut sessions, now), FIRST_CONNECTIONS);
        for _ in 0..FIRST_CONNECTIONS {
            sessions.not_connected(now);
            sessions.count_ended();
        }
        assert_eq!(add_all(&mut sessions, now), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_connection_does_not_affect_open_connections() {
        let mut sessions = Sessions::default();
        let now = Instant::now();
        add_all(&mut sessions, now);
        sessions.enter(SessionState::Connected, now);
        for expected in [10, 20] {
            sessions.measure_bottleneck(now);
            assert_eq!(add_all(&mut sessions, now), expected);
        }
        (1..20).for_each(|_| sessions.enter(SessionState::Connected, now));
        // Two sessions end, and the first replacement is refused.
        for _ in 0..2 {
            sessions.leave(SessionState::Connected);
            sessions.count_ended();
        }
        assert!(sessions.try_add(MANY, 20, now));
        sessions.not_connected(now);
        sessions.count_ended();
        assert_eq!(add_all(&mut sessions, now), 18, "at once");
        let later = now + Duration::from_secs(1);
        assert_eq!(add_all(&mut sessions, later), 19, "one probe");
        sessions.enter(SessionState::Connected, now);
        sessions.resume_connecting();
        assert_eq!(add_all(&mut sessions, later), 20);
    }

    /// A silent MX host has five minutes for its greeting. The next MX host may work.
    #[tokio::test(start_paused = true)]
    async fn slow_connects_allow_extra_sessions() {
        let now = Instant::now();
        let mut connected = Sessions::default();
        connected.try_add(1, 20, now);
        connected.enter(SessionState::Connected, now);
        connected.enter(SessionState::Stalled, now);
        for (mut sessions, before) in [(Sessions::default(), 0), (connected, 1)] {
            for _ in 0..20 {
                while sessions.try_add(1, 20, now) {}
                sessions.enter(SessionState::SlowToConnect, now);
            }
            assert_eq!(sessions.count - before, 1 + MAX_EXTRA_CONNECTS);
        }
    }

    /// Its connects take longer than the pauses between them, so some are always in progress.
    #[tokio::test(start_paused = true)]
    async fn a_silent_site_is_tried_over_one_connection() {
        let mut sessions = Sessions::default();
        let now = Instant::now();
        add_all(&mut sessions, now);
        sessions.enter(SessionState::Connected, now);
        sessions.leave(SessionState::Connected);
        for _ in 0..FIRST_CONNECTIONS {
            sessions.not_connected(now);
            sessions.count_ended();
            assert!(!sessions.try_add(MANY, 20, now) || !sessions.has_others());
        }
    }
}

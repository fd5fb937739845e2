//! Limits the jobs of one stream that a worker has in progress, by number and by bytes.
//!
//! A job can stay for a long time, because its exchanger does not answer or its provider is at its limit. It must not
//! block the jobs behind it in the stream. So after [`SLOW_AFTER`] it moves to the slow window, which all streams share,
//! if there is room. A job that has to wait behind many others of its site moves there at once.
//!
//! In a lane that belongs to one provider, jobs stay in the window and are never postponed. The jobs behind them go to
//! the same provider, so they block no other mail (ADR 3). While its window is full, such a stream is not pulled.
//! That holds only while there is one pool: otherwise the jobs behind them may have other limits (ADR 51).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The unit in which bytes are counted.
const KIB: usize = 1024;

/// How long a job stays in its stream's window before it moves to the slow window.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(5);

/// What happens to a job that stays in its window for longer than [`SLOW_AFTER`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stay {
    /// It moves to the slow window, or is postponed.
    Bounded,
    /// It stays where it is.
    Unbounded,
}

/// Permits for jobs, and room for their bytes. Each stream has a window, and all streams share the
/// slow window. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Window {
    stay: Stay,
    jobs: Arc<Semaphore>,
    jobs_limit: usize,
    kib: Arc<Semaphore>,
    kib_limit: usize,
    by_age: Arc<Mutex<ByAge>>,
}

/// The jobs that came into a window, and when, the oldest first.
type ByAge = VecDeque<(Instant, Weak<Mutex<OccupiedRoom>>)>;

impl Window {
    /// A window for at most `jobs` jobs and `bytes` bytes. A larger job fits if it is alone.
    pub(crate) fn new(jobs: usize, bytes: u64, stay: Stay) -> Self {
        let kib_limit = usize::try_from(bytes).unwrap_or(usize::MAX) / KIB;
        let kib_limit = kib_limit.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let jobs_limit = jobs.max(1);
        Self {
            stay,
            jobs: Arc::new(Semaphore::new(jobs_limit)),
            jobs_limit,
            kib: Arc::new(Semaphore::new(kib_limit)),
            kib_limit,
            by_age: Arc::default(),
        }
    }

    /// Moves jobs to `slow` as long as there is room, the oldest first: those that have been here for [`SLOW_AFTER`], and
    /// those that were to move before and found no room.
    pub(crate) fn move_slow_jobs(&self, slow: &Self) {
        let now = Instant::now();
        self.by_age.lock().retain(|(since, occupied)| {
            occupied.upgrade().is_some_and(|occupied| {
                let is_new = now.saturating_duration_since(*since) < SLOW_AFTER;
                let stays = is_new && !occupied.lock().should_move;
                stays || !move_to(slow, &occupied)
            })
        });
    }

    /// Whether more than `jobs` permits and more than `bytes` bytes are free.
    pub(crate) fn has_more_than(&self, jobs: usize, bytes: u64) -> bool {
        let kib = usize::try_from(bytes).unwrap_or(usize::MAX) / KIB;
        self.jobs.available_permits() > jobs && self.kib.available_permits() > kib
    }

    fn try_occupy(&self, kib: usize) -> Option<OccupiedRoom> {
        let try_acquire = |semaphore: &Arc<Semaphore>, count| {
            Arc::clone(semaphore).try_acquire_many_owned(to_u32(count)).ok()
        };
        let permit = try_acquire(&self.jobs, 1)?;
        let room = try_acquire(&self.kib, kib.min(self.kib_limit))?;
        Some(OccupiedRoom {
            kib,
            should_move: false,
            has_moved: true,
            _permit: Some(permit),
            _room: Some(room),
        })
    }

    fn occupy(
        &self,
        kib: usize,
        permit: Option<OwnedSemaphorePermit>,
        room: Option<OwnedSemaphorePermit>,
    ) -> Occupancy {
        let occupied = Arc::new(Mutex::new(OccupiedRoom {
            kib,
            should_move: false,
            has_moved: false,
            _permit: permit,
            _room: room,
        }));
        if self.stay == Stay::Bounded {
            let newest = (Instant::now(), Arc::downgrade(&occupied));
            self.by_age.lock().push_back(newest);
        }
        Occupancy { bytes: (kib * KIB) as u64, occupied, stay: self.stay }
    }

    /// Takes all free permits, up to `max`. Waits until a permit and some room are free.
    pub(crate) async fn permits(&self, max: usize) -> Permits {
        drop(acquire(&self.kib, 1).await);
        let mut permits = acquire(&self.jobs, 1).await;
        let more = self.jobs.available_permits().min(max.saturating_sub(1));
        if let Ok(more) = Arc::clone(&self.jobs).try_acquire_many_owned(to_u32(more)) {
            permits.merge(more);
        }
        Permits { permits, window: self.clone() }
    }
}

/// Permits for jobs that are still to be pulled.
#[derive(Debug)]
pub(crate) struct Permits {
    permits: OwnedSemaphorePermit,
    window: Window,
}

impl Permits {
    pub(crate) fn count(&self) -> usize {
        self.permits.num_permits()
    }

    /// How many bytes are free in the window now.
    pub(crate) fn free_bytes(&self) -> usize {
        self.window.kib.available_permits() * KIB
    }

    /// Gives a job of size `bytes` a permit and room. Waits for the room, and for a permit if more
    /// jobs came than permits were taken.
    pub(crate) async fn occupy(&mut self, bytes: usize) -> Occupancy {
        let kib = kib_of(bytes).min(self.window.kib_limit);
        let (permit, room) = self.reserve(1, kib).await;
        self.window.occupy(kib, Some(permit), Some(room))
    }

    /// Like [`Self::occupy`], for the jobs of one batch. None of them can end before all are
    /// admitted, so they must not wait for each other. They take at most half of the window's
    /// permits, and the remaining jobs get none.
    pub(crate) async fn occupy_together(&mut self, bytes: &[usize]) -> Vec<Occupancy> {
        let kibs = bytes.iter().map(|bytes| kib_of(*bytes));
        let (mut permits, mut room) = self.reserve(bytes.len(), kibs.clone().sum()).await;
        let window = &self.window;
        let occupancies = kibs.map(|kib| {
            let kib = kib.min(window.kib_limit);
            window.occupy(kib, part(&mut permits, 1), part(&mut room, kib))
        });
        occupancies.collect()
    }

    /// Waits for `jobs` permits and `kib` of room. Takes at most half of the window's permits, and
    /// at most all of its room.
    async fn reserve(
        &mut self,
        jobs: usize,
        kib: usize,
    ) -> (OwnedSemaphorePermit, OwnedSemaphorePermit) {
        let window = &self.window;
        let needed = jobs.min(window.jobs_limit.div_ceil(2));
        let available = needed.min(self.count());
        let mut permits = acquire(&window.jobs, needed - available).await;
        let room = acquire(&window.kib, kib.min(window.kib_limit)).await;
        if let Some(taken) = self.permits.split(available) {
            permits.merge(taken);
        }
        (permits, room)
    }
}

/// The room that a job takes, in KiB.
fn kib_of(bytes: usize) -> usize {
    bytes.div_ceil(KIB).max(1)
}

/// Splits `count` permits off, or all if there are fewer.
fn part(permits: &mut OwnedSemaphorePermit, count: usize) -> Option<OwnedSemaphorePermit> {
    permits.split(count.min(permits.num_permits()))
}

/// The permit and the room of a job in a window. Dropping this frees them.
#[derive(Debug)]
pub(crate) struct Occupancy {
    bytes: u64,
    occupied: Arc<Mutex<OccupiedRoom>>,
    stay: Stay,
}

impl Occupancy {
    /// How much room the job takes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What happens to the job if it stays for long.
    pub(crate) fn stay(&self) -> Stay {
        self.stay
    }

    /// Moves the job to `slow` if there is room. A job of a provider's own lane stays where it is.
    pub(crate) fn try_move_to(&self, slow: &Window) {
        if self.stay == Stay::Bounded {
            move_to(slow, &self.occupied);
        }
    }

    /// Like [`Self::try_move_to`]. If there is no room now, [`Window::move_slow_jobs`] moves the
    /// job later.
    pub(crate) fn move_to(&self, slow: &Window) {
        self.occupied.lock().should_move = true;
        self.try_move_to(slow);
    }
}

/// Moves a job to `slow` if there is room. Returns whether it is there now.
fn move_to(slow: &Window, occupied: &Mutex<OccupiedRoom>) -> bool {
    let mut occupied = occupied.lock();
    if !occupied.has_moved
        && let Some(elsewhere) = slow.try_occupy(occupied.kib)
    {
        *occupied = elsewhere;
    }
    occupied.has_moved
}

/// What a job occupies at the moment, in the window of its stream or in the slow window.
#[derive(Debug)]
struct OccupiedRoom {
    kib: usize,
    /// Whether the job moves to the slow window as soon as there is room.
    should_move: bool,
    /// Whether the job is in the slow window.
    has_moved: bool,
    _permit: Option<OwnedSemaphorePermit>,
    _room: Option<OwnedSemaphorePermit>,
}

async fn acquire(semaphore: &Arc<Semaphore>, count: usize) -> OwnedSemaphorePermit {
    match Arc::clone(semaphore).acquire_many_owned(to_u32(count)).await {
        Ok(permits) => permits,
        // Only a closed semaphore refuses, and these are never closed.
        Err(_) => std::future::pending().await,
    }
}

fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn bounded(jobs: usize, bytes: u64) -> Window {
        Window::new(jobs, bytes, Stay::Bounded)
    }

    fn unbounded(jobs: usize, bytes: u64) -> Window {
        Window::new(jobs, bytes, Stay::Unbounded)
    }

    #[tokio::test]
    async fn a_window_is_bounded_by_jobs() {
        let window = bounded(3, 1 << 30);
        let mut permits = window.permits(250).await;
        assert_eq!(permits.count(), 3);
        let occupancy = permits.occupy(10).await;
        drop(permits);
        assert_eq!(window.permits(250).await.count(), 2);
        drop(occupancy);
        assert_eq!(window.permits(250).await.count(), 3);
    }

    #[tokio::test]
    async fn large_batches_take_half_of_a_small_window() {
        let window = bounded(5, 1 << 30);
        let mut permits = window.permits(1).await;
        let occupancies = permits.occupy_together(&[10; 64]).await;
        assert_eq!(occupancies.len(), 64, "there is room for each");
        drop(permits);
        let mut others = window.permits(250).await;
        assert_eq!(others.count(), 2);
        let together = others.occupy_together(&[10; 64]).now_or_never();
        assert!(together.is_none(), "there are two permits, and three are needed");
        drop(occupancies);
        assert!(others.occupy_together(&[10; 64]).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn old_jobs_move_to_the_slow_window() {
        let window = bounded(3, 1 << 30);
        let slow = bounded(2, 1 << 30);
        let mut permits = window.permits(250).await;
        let mut occupancies = Vec::new();
        for _ in 0..3 {
            occupancies.push(permits.occupy(10).await);
        }
        drop(permits);
        window.move_slow_jobs(&slow);
        assert!(window.permits(1).now_or_never().is_none(), "not for long yet");
        tokio::time::advance(SLOW_AFTER).await;
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 2, "two of three moved");
        drop(occupancies);
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 3);
        assert_eq!(slow.permits(250).await.count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_jobs_move_once() {
        let window = bounded(3, 1 << 30);
        let slow = bounded(2, 1 << 30);
        let occupancy = window.permits(1).await.occupy(10).await;
        occupancy.move_to(&slow);
        tokio::time::advance(SLOW_AFTER).await;
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 3);
        assert_eq!(slow.permits(250).await.count(), 1);
        drop(occupancy);
        assert_eq!(slow.permits(250).await.count(), 2);
    }

    #[tokio::test]
    async fn waiting_jobs_move_when_there_is_room() {
        let window = bounded(3, 1 << 30);
        let slow = bounded(1, 1 << 30);
        let mut permits = window.permits(250).await;
        let first = permits.occupy(10).await;
        let second = permits.occupy(10).await;
        let third = permits.occupy(10).await;
        drop(permits);
        first.move_to(&slow);
        second.try_move_to(&slow);
        third.move_to(&slow);
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 1);
        drop(first);
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 2, "the third has moved");
        drop(third);
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 2, "the second is new");
        drop(second);
        assert_eq!(slow.permits(250).await.count(), 1);
    }

    #[tokio::test]
    async fn free_capacity_counts_jobs_and_bytes() {
        let window = bounded(2, 4096);
        assert!(window.has_more_than(1, 3072));
        let occupancy = window.permits(1).await.occupy(2000).await;
        assert!(window.has_more_than(0, 1024));
        assert!(!window.has_more_than(1, 0));
        assert!(!window.has_more_than(0, 2048));
        drop(occupancy);
        assert!(!window.has_more_than(2, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_of_a_provider_lane_stays_in_its_window() {
        let window = unbounded(2, 1 << 30);
        let slow = bounded(3, 1 << 30);
        let occupancy = window.permits(1).await.occupy(10).await;
        occupancy.move_to(&slow);
        tokio::time::advance(SLOW_AFTER).await;
        window.move_slow_jobs(&slow);
        assert_eq!(window.permits(250).await.count(), 1);
        assert_eq!(slow.permits(250).await.count(), 3);
    }

    #[tokio::test]
    async fn a_window_is_bounded_by_bytes_and_takes_one_job_of_any_size() {
        let window = bounded(100, 64 * 1024);
        let mut permits = window.permits(250).await;
        let large = permits.occupy(10 << 20).await;
        assert!(permits.occupy(1).now_or_never().is_none(), "no room beside the large one");
        assert!(window.permits(250).now_or_never().is_none(), "nothing is pulled without room");
        drop(large);
        assert!(permits.occupy(1).now_or_never().is_some());
    }
}

//! A site's sources, and a session's claim on one of them.

use std::sync::Arc;

use model::{Class, Path};
use parking_lot::Mutex;
use throttle::Limits;
use tokio::time::Instant;

use super::Site;
use crate::sources::active_source::ActiveSource;

/// A source of a site's pool.
pub(crate) struct SiteSource {
    pub(crate) active_source: Arc<ActiveSource>,
    pub(crate) weight: u32,
    /// Whether the provider is built in or configured.
    pub(crate) is_provider_known: bool,
    /// The path of the site's mail from this source.
    pub(crate) path: Path,
    /// The path's ceilings and starting values. They are refreshed every second.
    pub(crate) limits: Mutex<Limits>,
}

impl SiteSource {
    pub(crate) fn limits(&self) -> Limits {
        *self.limits.lock()
    }

    /// Whether it has a warm-up's cap at the site's provider.
    pub(crate) fn is_warming_up(&self) -> bool {
        self.limits().warm_up(Class::Bulk).is_some()
    }

    /// Replaces the limits, and returns whether they changed.
    pub(crate) fn set_limits(&self, limits: Limits) -> bool {
        std::mem::replace(&mut *self.limits.lock(), limits) != limits
    }
}

impl Site {
    /// The indexes of the working sources.
    pub(super) fn working(&self) -> Vec<usize> {
        let numbers = 0..self.sources.len();
        numbers.filter(|at| self.sources[*at].active_source.works()).collect()
    }

    /// The indexes of the sources that the next connection may use, the best first.
    pub(crate) fn candidates(&self) -> Vec<usize> {
        self.lock().choice.order(self.working(), Instant::now())
    }

    /// Claims the best of the candidates that `is_eligible`.
    pub(crate) fn claim(self: &Arc<Self>, is_eligible: impl Fn(usize) -> bool) -> Option<Claim> {
        let mut state = self.lock();
        let candidates = state.choice.order(self.working(), Instant::now());
        let number = candidates.into_iter().find(|at| is_eligible(*at))?;
        state.choice.claim(number);
        Some(Claim { site: Arc::clone(self), number, is_connected: false })
    }

    /// The site's connection limit: the sum of the working sources' limits, each scaled by its
    /// weight relative to the highest. With more connections, all sources would get the same share
    /// regardless of weight.
    pub(crate) fn max_connections(&self) -> u32 {
        let working = self.sources.iter().filter(|one| one.active_source.works());
        let (weighted, heaviest) = working.fold((0, 1), |(sum, heaviest), one| {
            let weight = u64::from(one.weight);
            (sum + u64::from(one.limits().connections()) * weight, weight.max(heaviest))
        });
        u32::try_from(weighted / heaviest).unwrap_or(u32::MAX)
    }

    /// The messages of `class` that the working sources may send in a day. `None` if one of them is warm.
    pub(crate) fn warm_up_per_day(&self, class: Class) -> Option<u64> {
        let working = self.sources.iter().filter(|one| one.active_source.works());
        working.map(|one| one.limits().warm_up(class).map(u64::from)).sum()
    }

    /// Each source with its open connections.
    pub(crate) fn connections_by_source(&self) -> Vec<(&SiteSource, u32)> {
        let state = self.lock();
        let sources = self.sources.iter().enumerate();
        sources.map(|(at, source)| (source, state.choice.connections(at))).collect()
    }
}

/// Counts a session for its source until it is dropped.
pub(crate) struct Claim {
    site: Arc<Site>,
    pub(crate) number: usize,
    is_connected: bool,
}

impl Claim {
    pub(crate) fn source(&self) -> &SiteSource {
        &self.site.sources[self.number]
    }

    /// The site's open connections from the same source.
    pub(crate) fn connections(&self) -> u32 {
        self.site.lock().choice.connections(self.number)
    }

    /// Whether all connections of the source were in use a moment ago.
    pub(crate) fn is_full(&self) -> bool {
        self.site.lock().choice.is_full(self.number, Instant::now())
    }

    pub(crate) fn record_full(&self) {
        self.site.lock().choice.record_full(self.number, Instant::now());
    }

    pub(crate) fn record_connect(&mut self) {
        self.is_connected = true;
        self.site.lock().choice.record_connect(self.number);
    }

    /// Counts the connection as waiting for a token, until the guard is dropped.
    pub(crate) fn count_token_wait(&self) -> TokenWaitGuard<'_> {
        self.site.lock().choice.begin_token_wait(self.number);
        TokenWaitGuard(self)
    }

    pub(crate) fn record_message(&self) {
        self.site.lock().choice.record_message(self.number);
    }

    /// Records a failed connection. Returns whether another source should try before it counts as an attempt.
    pub(crate) fn record_failure(&self) -> bool {
        let working = self.site.working();
        let choice = &mut self.site.lock().choice;
        choice.record_failure(self.number, &working, Instant::now())
    }

    /// Records that the site has no address in the source's family. Returns whether another source may fit. If those are
    /// all down, the site waits for them.
    pub(crate) fn record_wrong_family(&self) -> bool {
        let fitting = self.site.lock().choice.record_wrong_family(self.number, Instant::now());
        let works = |at: &usize| self.site.sources[*at].active_source.works();
        if !fitting.is_empty() && !fitting.iter().any(works) {
            self.site.pause_connecting();
        }
        !fitting.is_empty()
    }
}

/// See [`Claim::count_token_wait`].
#[must_use]
pub(crate) struct TokenWaitGuard<'claim>(&'claim Claim);

impl Drop for TokenWaitGuard<'_> {
    fn drop(&mut self) {
        self.0.site.lock().choice.end_token_wait(self.0.number);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let choice = &mut self.site.lock().choice;
        choice.release(self.number);
        if self.is_connected {
            choice.record_disconnect(self.number);
        }
    }
}

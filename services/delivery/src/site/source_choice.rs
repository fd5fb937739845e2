//! Decides which source of its pool a site's next connection uses (ADR 51).
//!
//! The source that is furthest behind its weight goes first. A source that has just failed at this site is left out
//! while another has not. Sources are numbered as in their pool.

use std::time::Duration;

use rand::RngExt as _;
use tokio::time::Instant;

/// For balancing, an open connection is assumed to send half of its message limit, but at most this
/// many.
const MAX_MESSAGES_AHEAD: u32 = 50;
/// After all connections of a source were found in use: how long it is skipped, and how long
/// sources of lower weight are held to their share.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(250);
const FULL_TIME: Duration = Duration::from_secs(1);
/// All counts are halved when one reaches this. So a source that was down does not get all mail for long.
const MAX_COUNT: f64 = 2000.0;
/// How long a source is left out after a failed connection.
const AVOID_TIME: Duration = Duration::from_secs(10);
/// How long a source is left out if the site has no address in its family.
const FAMILY_TIME: Duration = Duration::from_secs(300);
/// If this many sources fail in a row, the site is the problem.
const MAX_FAILED_SOURCES: usize = 3;

/// How a site has used the sources of its pool.
#[derive(Debug, Default)]
pub(crate) struct SourceChoice(Vec<SourceUsage>);

#[derive(Debug)]
struct SourceUsage {
    weight: f64,
    /// How many more messages an open connection is expected to send.
    ahead: f64,
    /// Recent messages. Starts at a random value, so that a site's first connection also follows the weights.
    sent: f64,
    /// Sessions that have chosen it, and those of them that are connected.
    claimed: u32,
    connected: u32,
    /// The connected sessions that wait for a token.
    throttled: u32,
    avoided_until: Option<Instant>,
    /// Whether it has failed since the site's last result.
    has_failed: bool,
    unfit_until: Option<Instant>,
    /// When it had no free connection, unless one of this site has closed since.
    full_at: Option<Instant>,
}

impl SourceUsage {
    fn load(&self) -> f64 {
        (self.sent + f64::from(self.claimed) * self.ahead) / self.weight
    }

    fn was_full(&self, within: Duration, now: Instant) -> bool {
        self.full_at.is_some_and(|at| now < at + within)
    }

    /// Whether this source has reached its weighted share of connections, relative to `other`,
    /// which has a higher weight and is at its limit.
    fn has_share_of(&self, other: &Self, now: Instant) -> bool {
        let mut share = f64::from(other.connected.max(1)) * self.weight / other.weight;
        // Each worker has few connections. If all rounded up, a light source would get as many as a heavy one.
        if other.connected > 0 && self.sent / self.weight > other.sent / other.weight {
            share = share.floor();
        }
        other.weight > self.weight
            && other.was_full(FULL_TIME, now)
            && f64::from(self.claimed) >= share
    }

    /// Lower is better: 0 fine, 1 has just failed, 2 has the wrong address family.
    fn rank(&self, now: Instant) -> u8 {
        let is_ahead = |time: Option<Instant>| time.is_some_and(|time| now < time);
        if is_ahead(self.unfit_until) { 2 } else { u8::from(is_ahead(self.avoided_until)) }
    }
}

impl SourceChoice {
    /// Takes the weight of each source, and how many messages one of its connections may send.
    pub(crate) fn new(sources: impl Iterator<Item = (u32, u32)>) -> Self {
        let sources = sources
            .map(|(weight, messages)| (weight, messages.div_ceil(2).min(MAX_MESSAGES_AHEAD)));
        let unused = |(weight, ahead)| SourceUsage {
            weight: f64::from(weight),
            ahead: f64::from(ahead),
            full_at: None,
            // The minimum of exponential variates, each divided by its weight, selects a source in
            // proportion to its weight.
            sent: -(1.0 - rand::rng().random::<f64>()).ln() * f64::from(ahead),
            claimed: 0,
            connected: 0,
            throttled: 0,
            avoided_until: None,
            has_failed: false,
            unfit_until: None,
        };
        Self(sources.map(unused).collect())
    }

    /// The sources to try among those that are `working`, the best first.
    pub(crate) fn order(&self, mut working: Vec<usize>, now: Instant) -> Vec<usize> {
        let best = working.iter().map(|at| self.0[*at].rank(now)).min();
        working.retain(|at| Some(self.0[*at].rank(now)) == best);
        // Without this, busy workers would fill all connections of all sources, whatever their weights.
        let full = self.0.iter().filter(|one| one.was_full(FULL_TIME, now));
        if let Some(heaviest) = full.max_by(|a, b| a.weight.total_cmp(&b.weight)) {
            working.retain(|at| !self.0[*at].has_share_of(heaviest, now));
        }
        working.sort_by(|a, b| self.0[*a].load().total_cmp(&self.0[*b].load()));
        working
    }

    /// Counts a session that uses `source`, from before it has a slot.
    pub(crate) fn claim(&mut self, source: usize) {
        self.0[source].claimed += 1;
    }

    /// Ends a claim.
    pub(crate) fn release(&mut self, source: usize) {
        self.0[source].claimed -= 1;
    }

    pub(crate) fn record_connect(&mut self, source: usize) {
        self.0[source].connected += 1;
        self.0[source].avoided_until = None;
        self.0.iter_mut().for_each(|one| one.has_failed = false);
    }

    pub(crate) fn record_disconnect(&mut self, source: usize) {
        self.0[source].connected -= 1;
        self.0[source].full_at = None;
    }

    pub(crate) fn begin_token_wait(&mut self, source: usize) {
        self.0[source].throttled += 1;
    }

    pub(crate) fn end_token_wait(&mut self, source: usize) {
        self.0[source].throttled -= 1;
    }

    /// Whether a connection of `source` waits for a token. Another would send nothing sooner.
    pub(crate) fn is_throttled(&self, source: usize) -> bool {
        self.0[source].throttled > 0
    }

    /// Records that all connections of `source` are in use, by any site or worker.
    pub(crate) fn record_full(&mut self, source: usize, now: Instant) {
        self.0[source].full_at = Some(now);
    }

    /// Whether all connections of `source` were in use a moment ago, so that a request would be
    /// denied.
    pub(crate) fn is_full(&self, source: usize, now: Instant) -> bool {
        self.0[source].was_full(ASK_AGAIN_AFTER, now)
    }

    /// The open connections of `source`.
    pub(crate) fn connections(&self, source: usize) -> u32 {
        self.0[source].connected
    }

    pub(crate) fn record_message(&mut self, source: usize) {
        self.0[source].sent += 1.0;
        if self.0[source].sent >= MAX_COUNT {
            self.0.iter_mut().for_each(|one| one.sent /= 2.0);
        }
    }

    /// Records a failed connection. Returns whether another of the `working` sources should try before the failure
    /// counts as an attempt.
    pub(crate) fn record_failure(
        &mut self,
        source: usize,
        working: &[usize],
        now: Instant,
    ) -> bool {
        self.0[source].has_failed = true;
        self.0[source].avoided_until = Some(now + AVOID_TIME);
        let failed = self.0.iter().filter(|one| one.has_failed).count();
        let is_untried = |at: &usize| !self.0[*at].has_failed && self.0[*at].rank(now) < 2;
        let tries_another = failed < MAX_FAILED_SOURCES && working.iter().any(is_untried);
        for one in &mut self.0 {
            one.has_failed &= tries_another;
            // Connecting can take longer than `AVOID_TIME`, and must not be repeated from the same source.
            if one.has_failed {
                one.avoided_until = Some(now + AVOID_TIME);
            }
        }
        tries_another
    }

    /// Records that the site has no address in the family of `source`. Returns the sources that may still fit.
    pub(crate) fn record_wrong_family(&mut self, source: usize, now: Instant) -> Vec<usize> {
        self.0[source].unfit_until = Some(now + FAMILY_TIME);
        (0..self.0.len()).filter(|at| self.0[*at].rank(now) < 2).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(weights: &[u32]) -> SourceChoice {
        SourceChoice::new(weights.iter().map(|weight| (*weight, 100)))
    }

    #[tokio::test]
    async fn one_busy_site_follows_the_weights() {
        let mut choice = choice(&[6, 3, 1]);
        let mut sent = [0_u32; 3];
        for _ in 0..1000 {
            let source = choice.order(vec![0, 1, 2], Instant::now())[0];
            (0..100).for_each(|_| choice.record_message(source));
            sent[source] += 1;
        }
        let is_close = |(sent, share): (&u32, u32)| sent.abs_diff(share) <= 30;
        assert!(sent.iter().zip([600, 300, 100]).all(is_close), "{sent:?}");
    }

    /// The standard deviation is 43.
    #[tokio::test]
    async fn sites_with_one_message_follow_the_weights() {
        let first = |_: &u32| choice(&[3, 1]).order(vec![0, 1], Instant::now())[0] == 0;
        let heavy = (0..10_000).filter(first).count();
        assert!(heavy.abs_diff(7500) < 300, "{heavy}");
    }

    /// Its share is two thirds of a connection.
    #[tokio::test]
    async fn a_lighter_source_gets_part_of_a_connection_only_while_it_is_behind() {
        let mut choice = choice(&[3, 2]);
        let now = Instant::now();
        choice.claim(0);
        choice.record_connect(0);
        choice.record_full(0, now);
        for (sent, may_connect) in [([1500.0, 900.0], true), ([1500.0, 1100.0], false)] {
            (choice.0[0].sent, choice.0[1].sent) = sent.into();
            assert_eq!(choice.order(vec![0, 1], now).contains(&1), may_connect);
        }
        choice.record_disconnect(0);
        choice.record_full(0, now);
        let order = choice.order(vec![0, 1], now);
        assert!(order.contains(&1), "a site without a connection gets one");
    }

    #[tokio::test]
    async fn a_failure_counts_after_three_sources_or_all() {
        for (sources, tries) in [(1, 1), (2, 2), (16, 3)] {
            let mut choice = choice(&vec![1; sources]);
            let now = Instant::now();
            let working: Vec<usize> = (0..sources).collect();
            let mut tried = vec![choice.order(working.clone(), now)[0]];
            while choice.record_failure(tried[tried.len() - 1], &working, now) {
                let next = choice.order(working.clone(), now)[0];
                assert!(!tried.contains(&next));
                tried.push(next);
            }
            assert_eq!(tried.len(), tries);
        }
    }
}

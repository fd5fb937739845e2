//! How many tokens a worker takes from Redis at once, and how long they are valid.
//!
//! A token can be used up to `validity` after Redis granted it. So in a time `w`, a path sends what
//! Redis granted in `w + validity`: at most `capacity + rate * (w + validity)`. With
//! `validity * rate <= reserve` and `capacity = burst - reserve`, this is at most `burst + rate * w`,
//! with any number of workers. A token that is used at once needs no reserve, so a lease of one
//! token leaves the whole burst in the bucket. The network delay of the response is not counted.

use std::time::Duration;

use tokio::time::Instant;

use crate::Limits;

/// Leased tokens are valid for this long, if the burst allows it. A path that is below its rate then needs few requests.
const VALIDITY: Duration = Duration::from_millis(500);

/// The parameters of a path's bucket and token leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTerms {
    /// The average time between two tokens.
    pub(crate) interval: Duration,
    /// How many tokens the bucket in Redis holds.
    pub(crate) capacity: u32,
    /// How many tokens may be taken at once.
    pub(crate) chunk: u32,
    /// How long leased tokens are valid.
    pub(crate) validity: Duration,
}

impl LeaseTerms {
    /// Returns `None` if the rate is not limited.
    pub(crate) fn of(limits: &Limits, lease: Duration) -> Option<Self> {
        let interval = limits.rate()?.interval().max(Duration::from_nanos(1));
        let tokens_in = |time: Duration| {
            let tokens = u32::try_from(time.as_nanos() / interval.as_nanos()).unwrap_or(u32::MAX);
            tokens.min(limits.burst() / 2)
        };
        let chunk = tokens_in(lease).max(1);
        let reserve = if chunk > 1 { tokens_in(lease.max(VALIDITY)) } else { 0 };
        Some(Self {
            interval,
            capacity: limits.burst() - reserve,
            chunk,
            validity: interval.saturating_mul(reserve).max(lease.min(interval)),
        })
    }
}

/// This worker's leased tokens for one path, and its recent demand.
#[derive(Debug, Default)]
pub(crate) struct TokenLease {
    tokens: u32,
    granted: u32,
    wanted: u32,
    expires: Option<Instant>,
}

impl TokenLease {
    /// Spends one token. Returns false if no valid token is left.
    pub(crate) fn spend(&mut self, now: Instant) -> bool {
        if self.expires.is_none_or(|expires| expires <= now) || self.tokens == 0 {
            return false;
        }
        self.tokens -= 1;
        true
    }

    /// Puts an unused token back, unless it belongs to an earlier lease.
    pub(crate) fn put_back(&mut self, expires: Instant) {
        self.tokens += u32::from(self.expires == Some(expires));
    }

    /// Adds a token that was granted earlier and not used. If there are no others, it is valid until `expires`.
    pub(crate) fn add(&mut self, now: Instant, expires: Instant) {
        if self.tokens == 0 || self.expires.is_none_or(|expires| expires <= now) {
            self.tokens = 0;
            self.expires = Some(expires);
        }
        self.tokens += 1;
    }

    /// When the tokens expire.
    pub(crate) fn expires(&self) -> Option<Instant> {
        self.expires
    }

    /// How many tokens to request: twice the last request if no token is left, otherwise the number
    /// that was used.
    pub(crate) fn demand(&mut self, chunk: u32) -> u32 {
        let next = match self.tokens {
            0 => self.wanted.saturating_mul(2),
            left => self.granted.saturating_sub(left),
        };
        self.wanted = next.clamp(1, chunk);
        self.wanted
    }

    /// Stores `granted` tokens. The caller uses the first one.
    pub(crate) fn fill(&mut self, granted: u32, expires: Instant) {
        self.tokens = granted.saturating_sub(1);
        self.granted = granted;
        self.expires = Some(expires);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use model::Rate;

    proptest! {
        #[test]
        fn leased_tokens_count_against_the_burst(
            rate in 1_u32..100_000, burst in 1_u32..100_000, lease in 1_u64..1_000,
        ) {
            let limits = Limits::new(Some(Rate::per_second(rate)), 1).with_burst(burst);
            let terms = LeaseTerms::of(&limits, Duration::from_millis(lease)).unwrap();
            prop_assert!(terms.capacity >= 1);
            prop_assert!(terms.capacity >= terms.chunk, "a full bucket fills a lease");
            if terms.chunk > 1 {
                let leased = terms.validity.as_secs_f64() * f64::from(rate);
                prop_assert!(f64::from(terms.capacity) + leased <= f64::from(burst) + 1e-3);
            }
        }
    }

    #[test]
    fn tokens_are_valid_for_longer_than_a_lease_lasts_at_the_full_rate() {
        let limits = Limits::new(Some(Rate::per_second(100)), 1).with_burst(100);
        let terms = LeaseTerms::of(&limits, Duration::from_millis(200)).unwrap();
        assert_eq!((terms.chunk, terms.validity), (20, VALIDITY));
    }

    #[test]
    fn a_path_without_a_rate_has_no_terms() {
        assert_eq!(LeaseTerms::of(&Limits::new(None, 1), Duration::from_millis(200)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn leased_tokens_expire() {
        let mut lease = TokenLease::default();
        lease.fill(3, Instant::now() + Duration::from_millis(200));
        assert!(lease.spend(Instant::now()));
        tokio::time::advance(Duration::from_millis(200)).await;
        assert!(!lease.spend(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_returned_token_keeps_its_expiry() {
        let mut lease = TokenLease::default();
        let soon = Instant::now() + Duration::from_millis(200);
        lease.fill(2, soon);
        assert!(lease.spend(Instant::now()));
        lease.put_back(soon);
        assert!(lease.spend(Instant::now()));
        lease.fill(1, soon + Duration::from_millis(200));
        lease.put_back(soon);
        assert!(!lease.spend(Instant::now()), "the token belongs to the previous lease");
    }

    #[tokio::test(start_paused = true)]
    async fn leases_follow_the_demand() {
        let mut lease = TokenLease::default();
        let later = Instant::now() + Duration::from_secs(1);
        assert_eq!([1, 2, 4, 8], [(); 4].map(|()| lease.demand(20)));
        lease.fill(8, later);
        assert!(lease.spend(Instant::now()));
        assert_eq!(lease.demand(20), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_grant_does_not_lower_the_next_demand() {
        let mut lease = TokenLease::default();
        let later = Instant::now() + Duration::from_secs(1);
        while lease.demand(20) < 20 {}
        lease.fill(1, later);
        assert_eq!(lease.demand(20), 20);
    }
}

//! Waitlist keys. A waitlist holds the jobs of one tenant that have the same cause and about the
//! same deadline.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use model::{Clock as _, SystemClock, Tenant, Timestamp};

/// A deadline is rounded up by at most 2/`ROUNDING` of the wait's length, so that jobs share
/// waitlists.
const ROUNDING: u64 = 64;
/// Rounding delays a timed wait by at most this many seconds.
const MAX_LATE_SECONDS: u64 = 4;
/// Timed waitlists are grouped into periods of this many seconds for listing.
const PERIOD_SECONDS: i64 = 64;

/// A 64-bit hash that identifies a value in a waitlist's name. It is the same in all processes of
/// one build. If builds differ, jobs only change their waitlist once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Tag(u64);

impl Tag {
    /// The tag of `value`.
    pub fn of(value: &impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self(hasher.finish())
    }

    /// Maps the tag to one of `count` tags.
    #[must_use]
    pub fn bucket(self, count: u64) -> Self {
        Self(self.0 % count)
    }
}

/// What jobs wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum WaitReason {
    /// A worker, while fair queuing serves the tenants round-robin.
    Turn,
    /// A time: the next attempt, or the sender's scheduled send time.
    Time,
    /// The end of a suspension.
    Suspension(Tag),
    /// A DNS response.
    Dns,
    /// A response from MX hosts that have accepted no mail recently.
    Connection,
    /// Capacity at a backlogged site, provider or pool, or under the rate limit of the jobs'
    /// sending domain.
    Destination(Tag),
    /// This waitlist has no jobs. Its tickets ask for a [review](crate::Review) of the tenant's other waitlists.
    Review,
}

impl WaitReason {
    /// Whether the wait ends only at its deadline.
    pub fn is_timed(self) -> bool {
        matches!(self, Self::Time | Self::Review)
    }

    pub(crate) fn parse(token: &str) -> Option<Self> {
        let (kind, tag) = token.split_once('-').unwrap_or((token, ""));
        let tag = u64::from_str_radix(tag, 16).ok().map(Tag);
        match kind {
            "turn" => Some(Self::Turn),
            "time" => Some(Self::Time),
            "suspension" => tag.map(Self::Suspension),
            "dns" => Some(Self::Dns),
            "connection" => Some(Self::Connection),
            "destination" => tag.map(Self::Destination),
            "review" => Some(Self::Review),
            _ => None,
        }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Turn => f.write_str("turn"),
            Self::Time => f.write_str("time"),
            Self::Suspension(Tag(tag)) => write!(f, "suspension-{tag:x}"),
            Self::Dns => f.write_str("dns"),
            Self::Connection => f.write_str("connection"),
            Self::Destination(Tag(tag)) => write!(f, "destination-{tag:x}"),
            Self::Review => f.write_str("review"),
        }
    }
}

/// The key of a waitlist. Each waiting stream has its own part of the list.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Waitlist {
    /// The tenant of its jobs.
    pub tenant: Tenant,
    /// What the jobs wait for.
    pub cause: WaitReason,
    /// The deadline, at which the wait ends regardless of the cause. A whole second.
    pub until: Timestamp,
}

impl Waitlist {
    /// The waitlist for a job that waits for `cause`, with the deadline `until`.
    pub(crate) fn new(tenant: &Tenant, cause: WaitReason, until: Timestamp) -> Self {
        Self { tenant: tenant.clone(), cause, until: rounded(cause, until, SystemClock.now()) }
    }

    /// The period in which a waitlist for `time` is listed. All other waitlists are in period 0.
    pub(crate) fn period_of(time: Timestamp) -> i64 {
        time.as_second() / PERIOD_SECONDS
    }

    /// Reads the last three tokens of a subject, or of a header's value.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut tokens = text.rsplit('.');
        let cause = WaitReason::parse(tokens.next()?)?;
        let tenant = tokens.next()?.parse().ok()?;
        let until = Timestamp::from_second(tokens.next()?.parse().ok()?).ok()?;
        Some(Self { tenant, cause, until })
    }
}

/// `<period>.<until>.<tenant>.<cause>`.
impl fmt::Display for Waitlist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tenant, cause, until } = self;
        let period = if cause.is_timed() { Self::period_of(*until) } else { 0 };
        write!(f, "{period}.{}.{tenant}.{cause}", until.as_second())
    }
}

/// Rounds the deadline `until`. The result is never earlier, unless both are in the past.
fn rounded(cause: WaitReason, until: Timestamp, now: Timestamp) -> Timestamp {
    let whole_seconds = |time: Timestamp| time.as_second().unsigned_abs();
    if until <= now {
        return Timestamp::from_second(now.as_second()).unwrap_or(now);
    }
    let step = ((whole_seconds(until) - whole_seconds(now)) / ROUNDING).next_power_of_two();
    let step = if cause.is_timed() { step.min(MAX_LATE_SECONDS) } else { step };
    let second = whole_seconds(until) + u64::from(until.subsec_nanosecond() > 0);
    Timestamp::from_second(second.next_multiple_of(step).cast_signed()).unwrap_or(until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waitlist_is_read_from_its_subject() {
        let tag = Tag::of(&"google");
        let tagged = [WaitReason::Suspension(tag), WaitReason::Destination(tag)];
        let plain = [
            WaitReason::Turn,
            WaitReason::Time,
            WaitReason::Dns,
            WaitReason::Connection,
            WaitReason::Review,
        ];
        for cause in plain.into_iter().chain(tagged) {
            let waitlist = Waitlist::new(&"acme-2".parse().unwrap(), cause, SystemClock.now());
            assert_eq!(Waitlist::parse(&format!("dw.b.h0.{waitlist}")), Some(waitlist));
        }
        assert_eq!(Waitlist::parse("dr.b.h0.gmail_com"), None);
    }

    #[test]
    fn a_wait_is_never_shortened_and_a_time_is_kept_to_a_few_seconds() {
        let at = |millisecond| Timestamp::from_millisecond(millisecond).unwrap();
        let now = at(1_000_500);
        for (cause, until, expected) in [
            (WaitReason::Time, 0, 1000),
            (WaitReason::Time, 1_000_501, 1001),
            (WaitReason::Time, 1_060_000, 1060),
            (WaitReason::Time, 260_201_000, 260_204),
            (WaitReason::Turn, 1_120_001, 1121),
            (WaitReason::Turn, 260_201_000, 262_144),
        ] {
            assert_eq!(rounded(cause, at(until), now).as_second(), expected, "{cause} {until}");
        }
    }
}

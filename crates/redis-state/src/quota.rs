//! Counts what tenants have sent against their quotas, and their mails to invited people, for all ingest processes together.

use std::time::Duration;

use model::{MessageId, Tenant};

use crate::{History, RedisStateError};

/// Checks the quotas and charges them atomically.
const SPEND: &str = include_str!("scripts/spend.lua");
const TAKE_BACK: &str = include_str!("scripts/take_back.lua");
/// How long a day's count is kept: the day, and another day for clock skew.
const DAY_COUNT_TTL: Duration = Duration::from_secs(2 * 86_400);
/// How long the charge for a message with an idempotency key is kept: as long as the key.
const PAID_TTL: Duration = Duration::from_secs(25 * 3600);

/// Messages that a tenant wants to send. A quota of 0 means unlimited.
#[derive(Debug, Clone, Copy)]
pub struct QuotaRequest<'a> {
    /// The tenant whose quotas apply.
    pub tenant: &'a Tenant,
    /// How many: one for each recipient.
    pub count: u64,
    /// The message's id, if a retried call has the same id and must not be charged again.
    pub repeatable: Option<MessageId>,
    /// The day, counted from 1970-01-01.
    pub day: u32,
    /// The quota per day.
    pub per_day: u64,
    /// The quota per second.
    pub per_second: u32,
    /// The last known count of this day. A wiped Redis has a lower one.
    pub known: u64,
    /// The messages since then that Redis has not counted, because it was unavailable.
    pub uncounted: u64,
}

/// The result of a quota check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaResult {
    /// The messages may be sent, and this call was charged for this many of them. Earlier calls
    /// with the same idempotency key have paid for the rest.
    Granted(u64),
    /// The messages exceed the quota per second. Retry after this time.
    TooFast(Duration),
    /// The messages exceed the quota per day.
    DayIsFull,
}

/// The kinds of mail to invited people. Each has its own limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum InviteeMail {
    /// The invitation itself.
    Invitation,
    /// A login link for a person who has never logged in.
    LoginLink,
}

impl History {
    /// Rate-limits a tenant's requests to retry its deferred mail to one per `interval`. Returns
    /// how long to wait if the limit is reached.
    pub async fn claim_retry(
        &self,
        tenant: &Tenant,
        interval: Duration,
    ) -> Result<Option<Duration>, RedisStateError> {
        let key = self.inner.keys.retried(tenant);
        let mut claim = redis::pipe();
        claim.cmd("SET").arg(&key).arg(1);
        claim.arg("EX").arg(interval.as_secs()).arg("NX");
        claim.cmd("TTL").arg(&key);
        let (is_claimed, left): (bool, i64) = self.inner.link.run(&claim).await?;
        Ok((!is_claimed).then(|| Duration::from_secs(left.unsigned_abs())))
    }

    /// How many messages of `tenant` were counted on `day`.
    pub async fn spent(&self, tenant: &Tenant, day: u32) -> Result<u64, RedisStateError> {
        let mut read = redis::pipe();
        read.cmd("GET").arg(self.inner.keys.quota_of_day(tenant, day));
        let (count,): (Option<u64>,) = self.inner.link.run(&read).await?;
        Ok(count.unwrap_or_default())
    }

    /// Charges messages to the tenant's quotas, unless they exceed one. Also returns the day's
    /// count.
    ///
    /// If a message has more recipients than the per-second quota, it is accepted if nothing was
    /// sent just before. Later messages then wait longer.
    pub async fn spend(
        &self,
        spending: &QuotaRequest<'_>,
    ) -> Result<(QuotaResult, u64), RedisStateError> {
        let keys = &self.inner.keys;
        let QuotaRequest { tenant, count, repeatable, day, per_day, per_second, known, uncounted } =
            *spending;
        let paid = repeatable.map(|message| keys.paid(tenant, message));
        let mut spend = redis::pipe();
        spend
            .cmd("EVAL")
            .arg(SPEND)
            .arg(2 + usize::from(paid.is_some()))
            .arg(keys.quota_of_day(tenant, day))
            .arg(keys.quota_of_second(tenant))
            .arg(paid)
            .arg(&[count, per_day, per_second.into(), known, uncounted])
            .arg(&[DAY_COUNT_TTL.as_secs(), PAID_TTL.as_secs()]);
        let ((verdict, counted, wait, charged),): ((u8, u64, u64, u64),) =
            self.inner.link.run(&spend).await?;
        let spent = match verdict {
            0 => QuotaResult::Granted(charged),
            1 => QuotaResult::TooFast(Duration::from_micros(wait)),
            2 => QuotaResult::DayIsFull,
            _ => return Err(RedisStateError::Unreadable("the verdict about a quota")),
        };
        Ok((spent, counted))
    }

    /// Refunds `count` messages that were not sent: at most what [`QuotaResult::Granted`] has charged.
    /// Refunds nothing if a retried call has relied on that charge meanwhile.
    pub async fn take_back(
        &self,
        spending: &QuotaRequest<'_>,
        count: u64,
    ) -> Result<(), RedisStateError> {
        let keys = &self.inner.keys;
        let tenant = spending.tenant;
        let paid = spending.repeatable.map(|message| keys.paid(tenant, message));
        let mut take_back = redis::pipe();
        take_back
            .cmd("EVAL")
            .arg(TAKE_BACK)
            .arg(2 + usize::from(paid.is_some()))
            .arg(keys.quota_of_day(tenant, spending.day))
            .arg(keys.quota_of_second(tenant))
            .arg(paid)
            .arg(&[count, spending.count, spending.per_second.into()])
            .ignore();
        self.inner.link.run(&take_back).await
    }

    /// The id of the person of each such `mail` that `tenant` has caused on `day`, counted from 1970-01-01.
    pub async fn mailed_invitees(
        &self,
        tenant: &Tenant,
        mail: InviteeMail,
        day: i64,
    ) -> Result<Vec<String>, RedisStateError> {
        let mut read = redis::pipe();
        read.cmd("LRANGE").arg(self.inner.keys.invitees(tenant, mail, day)).arg(0).arg(-1);
        let (people,): (Vec<String>,) = self.inner.link.run(&read).await?;
        Ok(people)
    }

    /// Adds `person` to [`Self::mailed_invitees`].
    pub async fn add_mailed_invitee(
        &self,
        tenant: &Tenant,
        mail: InviteeMail,
        day: i64,
        person: &str,
    ) -> Result<(), RedisStateError> {
        let key = self.inner.keys.invitees(tenant, mail, day);
        let mut add = redis::pipe();
        add.cmd("RPUSH").arg(&key).arg(person).ignore();
        add.cmd("EXPIRE").arg(&key).arg(DAY_COUNT_TTL.as_secs()).ignore();
        self.inner.link.run(&add).await
    }
}

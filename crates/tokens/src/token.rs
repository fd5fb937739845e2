//! Encodes, decodes and checks a token.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE32_NOPAD_NOCASE as BASE32;
use model::{JobId, RecipientKey, Sabotage, Tenant, Timestamp};

use crate::keys::MAC_BYTES;
use crate::{Keys, Purpose};

/// The bytes before the MAC.
const PAYLOAD_BYTES: usize = 1 + TENANT_TAG_BYTES + 16 + 8;
const TENANT_TAG_BYTES: usize = 4;
const WEEK_SECONDS: i64 = 7 * 86_400;

/// The tenant in a token: the beginning of a hash of its name. With a thousand tenants, two have the same value with
/// a probability of 1 in 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TenantTag([u8; TENANT_TAG_BYTES]);

impl TenantTag {
    /// The tag of `tenant`.
    pub fn of(tenant: &Tenant) -> Self {
        let mut tag = [0; TENANT_TAG_BYTES];
        let name = digest(&SHA256, tenant.as_str().as_bytes());
        tag.copy_from_slice(&name.as_ref()[..TENANT_TAG_BYTES]);
        Self(tag)
    }
}

/// The job, the tenant and the recipient of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Token {
    tenant: TenantTag,
    job: JobId,
    recipient: RecipientKey,
    /// Counted from 1970.
    week: u32,
}

/// Why a text is not a valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The text is not in the format of a token.
    #[error("not a return-path token")]
    NoToken,
    /// The MAC matches none of our keys.
    #[error("the token was not issued by this installation")]
    Forged,
    /// The token's message is too old.
    #[error("the token is too old")]
    Expired,
}

impl Token {
    /// The token of a job that was to be sent at `due_at`. The same job has the same token in every attempt.
    pub fn new(tenant: &Tenant, job: JobId, recipient: RecipientKey, due_at: Timestamp) -> Self {
        Self { tenant: TenantTag::of(tenant), job, recipient, week: week(due_at) }
    }

    /// The token as text for `purpose`: 63 lower-case letters and digits.
    pub fn mint(&self, purpose: Purpose, keys: &Keys) -> String {
        let mac = keys.mac(purpose, &self.signed(purpose));
        let bytes = [self.payload().as_slice(), &mac].concat();
        BASE32.encode(&bytes).to_ascii_lowercase()
    }

    /// Decodes `text`, in any case, if this installation made it for `purpose` and its job was due no longer than `max_age` ago.
    ///
    /// Ages are counted in whole weeks, and `max_age` may be four years. It does not apply to [`Purpose::Unsubscribe`].
    pub fn check(
        text: &str,
        purpose: Purpose,
        keys: &Keys,
        now: Timestamp,
        max_age: Duration,
    ) -> Result<Self, Invalid> {
        let bytes = BASE32.decode(text.as_bytes());
        let bytes = bytes.map_err(|_| Invalid::NoToken)?;
        let bytes: [u8; PAYLOAD_BYTES + MAC_BYTES] =
            bytes.try_into().map_err(|_| Invalid::NoToken)?;
        let (payload, mac) = bytes.split_at(PAYLOAD_BYTES);
        let this_week = week(now);
        let token = Self::read(payload, this_week).ok_or(Invalid::NoToken)?;
        if !keys.verify(purpose, mac, &token.signed(purpose)) && !Sabotage::ForgedReturnPath.is_on()
        {
            return Err(Invalid::Forged);
        }
        if purpose == Purpose::Unsubscribe {
            return Ok(token);
        }
        let age = u64::from(this_week.saturating_sub(token.week));
        if age > max_age.as_secs().div_ceil(WEEK_SECONDS.unsigned_abs()) {
            return Err(Invalid::Expired);
        }
        Ok(token)
    }

    /// The job.
    pub fn job(&self) -> JobId {
        self.job
    }

    /// The recipient's key.
    pub fn recipient(&self) -> RecipientKey {
        self.recipient
    }

    /// The tenant's tag. Compare it with the tags of the existing tenants.
    pub fn tenant(&self) -> TenantTag {
        self.tenant
    }

    fn payload(&self) -> [u8; PAYLOAD_BYTES] {
        let mut payload = [0; PAYLOAD_BYTES];
        payload[0] = self.week.to_be_bytes()[3];
        payload[1..5].copy_from_slice(&self.tenant.0);
        payload[5..21].copy_from_slice(self.job.as_bytes());
        payload[21..].copy_from_slice(&self.recipient.to_bytes());
        payload
    }

    /// The bytes that the MAC covers.
    pub(crate) fn signed(&self, purpose: Purpose) -> Vec<u8> {
        match purpose {
            Purpose::ReturnPath | Purpose::HeaderField | Purpose::Tracking => self.dated(),
            Purpose::Unsubscribe => self.payload().to_vec(),
        }
    }

    /// The token with the whole number of its week, so that an expired token does not become valid again after 256 weeks.
    fn dated(&self) -> Vec<u8> {
        [self.payload().as_slice(), &self.week.to_be_bytes()].concat()
    }

    fn read(payload: &[u8], this_week: u32) -> Option<Self> {
        let (week, rest) = payload.split_first()?;
        let (tenant, rest) = rest.split_first_chunk()?;
        let (job, recipient) = rest.split_first_chunk()?;
        // Take the latest week with these low bits. Allow one week ahead, for clock skew at the end
        // of a week.
        let latest = this_week.saturating_add(1);
        let weeks_before = latest.to_be_bytes()[3].wrapping_sub(*week);
        Some(Self {
            tenant: TenantTag(*tenant),
            job: JobId::from_bytes(*job),
            recipient: RecipientKey::from_bytes(recipient.try_into().ok()?),
            week: latest.saturating_sub(weeks_before.into()),
        })
    }
}

fn week(at: Timestamp) -> u32 {
    u32::try_from(at.as_second() / WEEK_SECONDS).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::Purpose::{HeaderField, ReturnPath, Unsubscribe};

    const DAY: i64 = 86_400;
    const MAX_AGE: Duration = Duration::from_secs(60 * 86_400);
    /// A week begins.
    const NOW: i64 = 3000 * WEEK_SECONDS;

    fn keys(current: u8) -> Keys {
        Keys::new(&[current; 32], &[])
    }

    fn days_ago(days: i64) -> Timestamp {
        Timestamp::from_second(NOW - days * DAY).unwrap()
    }

    fn token(tenant: &str, recipient: &str, days: i64) -> Token {
        let recipient = RecipientKey::of(&recipient.parse().unwrap());
        let tenant = tenant.parse().unwrap();
        Token::new(&tenant, JobId::fresh(), recipient, days_ago(days))
    }

    fn check(text: &str, keys: &Keys) -> Result<Token, Invalid> {
        Token::check(text, ReturnPath, keys, days_ago(0), MAX_AGE)
    }

    #[test]
    fn a_token_fits_into_an_address_and_any_case() {
        let token = token("acme", "ann@b.example", 3);
        let text = token.mint(ReturnPath, &keys(1));
        assert_eq!(text.len(), 63);
        let address = format!("{text}@bounces.shop.example");
        address.parse::<model::Address>().unwrap();
        for text in [&text, &text.to_uppercase()] {
            assert_eq!(check(text, &keys(1)), Ok(token));
        }
        let tag = |name: &str| TenantTag::of(&name.parse().unwrap());
        assert_eq!(token.tenant(), tag("acme"));
        assert_ne!(token.tenant(), tag("globex"));
    }

    #[test]
    fn a_former_key_is_good_for_checking() {
        let text = token("acme", "ann@b.example", 3).mint(ReturnPath, &keys(1));
        assert_eq!(check(&text, &keys(2)), Err(Invalid::Forged));
        let changed = Keys::new(&[2; 32], &[[1; 32]]);
        assert!(check(&text, &changed).is_ok());
    }

    #[test]
    fn a_token_expires_and_never_comes_back() {
        let at_age =
            |days| check(&token("acme", "a@b.example", days).mint(ReturnPath, &keys(1)), &keys(1));
        // A clock may be ahead.
        for good in [-1, 0, 59, 60] {
            assert!(at_age(good).is_ok(), "{good} days");
        }
        assert_eq!(at_age(71), Err(Invalid::Expired));
        // Its last 8 bits are those of this week.
        assert_eq!(at_age(256 * 7), Err(Invalid::Forged));
    }

    #[test]
    fn a_token_is_valid_only_for_its_purpose() {
        let token = token("acme", "ann@b.example", 3);
        let purposes = [ReturnPath, HeaderField, Unsubscribe, Purpose::Tracking];
        for made in purposes {
            let text = token.mint(made, &keys(1));
            for used in purposes {
                let checked = Token::check(&text, used, &keys(1), days_ago(0), MAX_AGE);
                let expected = (made == used).then_some(token).ok_or(Invalid::Forged);
                assert_eq!(checked, expected, "{made:?} as {used:?}");
            }
        }
    }

    #[test]
    fn a_link_does_not_expire() {
        for days in [71, 256 * 7, 20 * 365] {
            let token = token("acme", "ann@b.example", days);
            let link = token.mint_link("news", &keys(1));
            let (text, list) = link.split_once('-').unwrap();
            let found = Token::check(text, Unsubscribe, &keys(1), days_ago(0), MAX_AGE).unwrap();
            assert_eq!(found.job(), token.job());
            assert_eq!(found.list_in(list, &keys(1)).as_deref(), Some("news"));
        }
    }

    #[test]
    fn no_forged_token_passes() {
        let mut random = StdRng::seed_from_u64(1);
        let ours = keys(1);
        let others = keys(2);
        let good = BASE32
            .decode(token("acme", "ann@b.example", 3).mint(ReturnPath, &ours).as_bytes())
            .unwrap();
        let mut forgeries = Vec::new();
        for count in 0..25_000 {
            let bytes: [u8; PAYLOAD_BYTES + MAC_BYTES] = random.random();
            forgeries.push(BASE32.encode(&bytes));
            // Flip one or more bits of a valid token.
            let mut flipped = good.clone();
            let bit = count % (8 * flipped.len());
            flipped[bit / 8] ^= 1 << (bit % 8);
            if count >= 8 * flipped.len() {
                let other = random.random_range(0..PAYLOAD_BYTES);
                flipped[other] ^= random.random_range(1..=255);
            }
            if flipped != good {
                forgeries.push(BASE32.encode(&flipped));
            }
            forgeries.push(token("globex", "ann@b.example", 3).mint(ReturnPath, &others));
            forgeries.push(
                token("acme", "ann@b.example", 80 + count as i64 % 9000).mint(ReturnPath, &ours),
            );
        }
        // The last character has more bits than are used.
        let text = BASE32.encode(&good);
        forgeries.extend(["A", "B", "7", ""].map(|last| format!("{}{last}", &text[..62])));
        assert!(forgeries.len() > 99_000);
        let passed = forgeries.iter().filter(|text| **text != BASE32.encode(&good));
        assert_eq!(passed.filter(|text| check(text, &ours).is_ok()).count(), 0);
    }
}

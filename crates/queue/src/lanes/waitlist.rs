//! The name of a waitlist: the postponed jobs of one tenant that wait for the same thing (ADR 73).

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use model::Tenant;

/// A short name for anything. It is the same in all processes of one build. If builds differ, jobs only change their
/// waitlist once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Tag(u64);

impl Tag {
    /// The tag of `value`.
    pub fn of(value: &impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self(hasher.finish())
    }

    fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

/// A waitlist. Each deferred stream has its own part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Waitlist {
    /// The thing that its jobs wait for. Only workers know its meaning.
    pub cause: Tag,
    /// The tenant of its jobs.
    pub tenant: Tag,
}

impl Waitlist {
    /// The waitlist of `tenant` for `cause`.
    pub fn new(cause: Tag, tenant: &Tenant) -> Self {
        Self { cause, tenant: Tag::of(&tenant.as_str()) }
    }

    /// Reads the last two tokens of a subject, or of a header's value.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut tokens = text.rsplit('.').map(Tag::parse);
        let tenant = tokens.next()??;
        let cause = tokens.next()??;
        Some(Self { cause, tenant })
    }
}

impl fmt::Display for Waitlist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{:016x}", self.cause.0, self.tenant.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waitlist_is_read_from_its_subject() {
        let waitlist = Waitlist::new(Tag::of(&"google"), &"acme".parse().unwrap());
        assert_eq!(Waitlist::parse(&waitlist.to_string()), Some(waitlist));
        assert_eq!(Waitlist::parse(&format!("dw.b.h0.{waitlist}")), Some(waitlist));
        assert_eq!(Waitlist::parse("dr.b.h0.gmail_com"), None);
    }
}

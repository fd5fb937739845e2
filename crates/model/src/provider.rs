//! Providers, sources, and paths: the pairs of both that limits apply to.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::tenant::{NameError, check_name};

/// The provider that runs the mailboxes of a domain: a known name ("google"), or the name of its MX host set.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Provider(Arc<str>);

impl Provider {
    /// The providers that have no feedback loop for single messages. Complaint rates leave their mail out.
    pub const WITHOUT_FEEDBACK: [&str; 3] = ["google", "icloud", "microsoft365"];

    /// Creates a provider from a known name or a host name: lower-case letters, digits, dots and hyphens.
    ///
    /// Other characters become hyphens, so that the name can be part of a key.
    pub fn new(name: &str) -> Self {
        let safe = |c: char| match c.to_ascii_lowercase() {
            c @ ('a'..='z' | '0'..='9' | '.' | '-') => c,
            _ => '-',
        };
        Self(name.chars().take(253).map(safe).collect::<String>().into())
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The name of a source: an address that we send from, or a relay.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Source(Arc<str>);

impl Source {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Source {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        check_name(text)?;
        Ok(Self(text.into()))
    }
}

/// A provider and a source. Limits apply to a path.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Path {
    /// The provider that receives.
    pub provider: Provider,
    /// The source that sends.
    pub source: Source,
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}|{}", self.provider, self.source)
    }
}

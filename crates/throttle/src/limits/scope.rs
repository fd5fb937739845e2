//! Whose mail a limit applies to.

use std::fmt;
use std::sync::Arc;

use model::{Domain, MessageId, Path, Provider, Tenant};
use serde::{Deserialize, Serialize};

/// Whose mail a limit applies to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Scope {
    /// All mail from one source to a provider.
    Path(Path),
    /// The mail of one sending domain to a provider, from all sources.
    Domain {
        /// The provider that limits it.
        provider: Provider,
        /// The tenant. Another tenant that uses the same name cannot slow this one's mail.
        tenant: Tenant,
        /// The domain of the envelope sender.
        domain: Domain,
    },
}

/// Tells the exchangers of a provider apart. It is only compared, and is part of a key in Redis.
pub type Address = Arc<str>;

/// Where a connection leads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Target {
    /// The path whose limits apply.
    pub path: Path,
    /// The exchanger. Empty if the path has only one, as a relay does.
    pub address: Address,
}

impl From<&Path> for Target {
    fn from(path: &Path) -> Self {
        Self { path: path.clone(), address: Address::default() }
    }
}

impl Scope {
    /// The provider.
    pub fn provider(&self) -> &Provider {
        match self {
            Self::Path(Path { provider, .. }) | Self::Domain { provider, .. } => provider,
        }
    }

    /// An id for use in keys of the queue.
    pub fn id(&self) -> String {
        MessageId::derived(&[self.to_string().as_bytes()]).to_string()
    }

    fn parse(text: &str) -> Option<Self> {
        let (provider, rest) = text.split_once('|')?;
        let provider = Provider::new(provider);
        Some(match rest.split_once('@') {
            Some((tenant, domain)) => Self::Domain {
                provider,
                tenant: tenant.parse().ok()?,
                domain: domain.parse().ok()?,
            },
            None => Self::Path(Path { provider, source: rest.parse().ok()? }),
        })
    }
}

impl From<&Path> for Scope {
    fn from(path: &Path) -> Self {
        Self::Path(path.clone())
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => path.fmt(f),
            Self::Domain { provider, tenant, domain } => write!(f, "{provider}|{tenant}@{domain}"),
        }
    }
}

impl From<Scope> for String {
    fn from(scope: Scope) -> Self {
        scope.to_string()
    }
}

impl TryFrom<String> for Scope {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a path or a sending domain")
    }
}

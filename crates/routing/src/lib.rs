//! Finds the MX hosts of a domain and their order, the provider that runs them, the addresses that
//! Postrider must not connect to, and what DNS says about the TLS that they need (DANE, MTA-STS).
//!
//! Owns the DNS client and its caches. Never connects to a mail server, and does not know the
//! queue. A failed DNS query is a temporary error: see [`RouteError::permanence`].
//!
//! Invariants:
//!
//! - A [`Route`] is never empty. A null MX (RFC 7505) is an error, not a route.
//! - A job fails permanently only because of an answer from DNS, never because an answer is
//!   missing.
//! - The owner of a domain can choose only a limited number of names and addresses, and all of them go through
//!   [`Dialable`].

mod settings;

mod routing;

mod route;

mod dane;
mod dnssec;
mod mta_sts;

mod error;

mod provider;

mod dialable;
mod special_networks;

mod cache;
mod dns;
mod host;
mod query_limit;
mod system;

mod records;
pub mod spf;

pub use dane::TlsaRecords;
pub use dialable::{Dialable, NotDialable, is_private};
pub use dnssec::{ResolverFault, ResolverFeature};
pub use error::RouteError;
#[cfg(any(test, fuzzing))]
pub use mta_sts::fuzz_sts_policy;
pub use mta_sts::{InvalidStsPolicy, StsMode, StsPolicy, StsRecord, registered_domain};
pub use provider::{OWN_DOMAINS, ProviderError, ProviderRule, Providers, is_own_domain};
pub use query_limit::{current_flow, on_behalf_of};
pub use records::{Answer, Records, Resolve};
pub use route::{MxHost, Route, Site};
pub use routing::{Routing, StartError};
pub use settings::Settings;

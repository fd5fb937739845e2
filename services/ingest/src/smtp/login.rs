//! Authenticates SMTP clients, by password or by network, and determines their tenant.

use std::net::IpAddr;
use std::sync::Arc;

use access::keys::{ApiKeyError, Keys, VerifiedKey};
use access::secret::{MIN_KEY_LENGTH, digest};
use ipnet::IpNet;
use model::{Address, ApiKey, Scope, Tenant};
use secrecy::ExposeSecret as _;
use smtp::server::Credentials;

use super::login_throttle::LoginThrottle;
use crate::config::Config;

/// The reason why a login is rejected. Only a client with a valid key learns the details.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoginError {
    #[error(
        "wrong user or password; the user is the tenant's name, and the password one of its API keys"
    )]
    Unknown,
    #[error("the API key is right, but the user is wrong; use the tenant's name as the user: {0}")]
    WrongUser(Tenant),
    #[error(transparent)]
    Key(ApiKeyError),
}

impl From<ApiKeyError> for LoginError {
    fn from(error: ApiKeyError) -> Self {
        match error {
            ApiKeyError::Unknown => Self::Unknown,
            error => Self::Key(error),
        }
    }
}

/// Authenticates SMTP clients.
pub(super) struct Access {
    keys: Arc<Keys>,
    networks: Vec<(IpNet, Tenant)>,
    proxies: Vec<IpNet>,
    /// Failed logins by client address.
    pub(super) guesses: LoginThrottle,
}

impl Access {
    pub(super) fn new(config: &Config, keys: Arc<Keys>) -> Self {
        Self {
            keys,
            networks: config.smtp.networks.clone(),
            proxies: config.smtp.proxies.clone(),
            guesses: LoginThrottle::default(),
        }
    }

    /// Whether `address` is a load balancer that uses the PROXY protocol.
    pub(super) fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies.iter().any(|proxy| proxy.contains(&address))
    }

    /// The tenant for which `address` may send without a password. The most specific network wins.
    pub(super) fn of_network(&self, address: IpAddr) -> Option<&Tenant> {
        let there = self.networks.iter().filter(|(network, _)| network.contains(&address));
        let smallest = there.max_by_key(|(network, _)| network.prefix_len());
        smallest.map(|(_, tenant)| tenant)
    }

    /// Authenticates a client: the user is a tenant's name, and the password is one of its API
    /// keys. Called again for each message. An unknown user takes as long as a wrong password,
    /// because both are one digest lookup.
    pub(super) fn of(
        &self,
        credentials: &Credentials,
        client: IpAddr,
    ) -> Result<VerifiedKey, LoginError> {
        let secret = self.secret(credentials);
        let verified = self.keys.verify(secret, client, &[Scope::Send])?;
        let tenant = verified.tenant();
        let user = credentials.user.trim();
        if tenant.as_str().eq_ignore_ascii_case(user) {
            Ok(verified)
        } else {
            Err(LoginError::WrongUser(tenant.clone()))
        }
    }

    /// The tenant's key in `credentials`, even if it no longer works.
    pub(super) fn recognize(&self, credentials: &Credentials) -> Option<Arc<ApiKey>> {
        self.keys.recognize(self.secret(credentials))
    }

    /// The password, without the prefix that users add for SendGrid's clients. A key that was
    /// imported from SendGrid has the prefix as a part of its secret.
    fn secret<'a>(&self, credentials: &'a Credentials) -> &'a str {
        let password: &str = credentials.password.expose_secret();
        let bare = password.strip_prefix("SG.");
        bare.filter(|_| self.keys.recognize(password).is_none()).unwrap_or(password)
    }

    /// The user for the log. Some people give an API key as the user, so it is shown only if it is too short for a
    /// key, or is a mail address without a key in it.
    pub(super) fn loggable<'a>(&self, user: &'a str) -> &'a str {
        let user = user.trim();
        let is_key = |text: &str| self.keys.is_taken(&digest(text));
        let is_harmless = |address: Address| !is_key(user) && !is_key(address.local());
        if user.len() < MIN_KEY_LENGTH || user.parse().is_ok_and(is_harmless) {
            user
        } else {
            "(hidden, may be an API key)"
        }
    }
}

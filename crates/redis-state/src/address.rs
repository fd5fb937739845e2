//! The address of Redis: one server, or the Sentinels that know the current primary (ADR 77).
//!
//! The Sentinels are queried for each new connection. That is enough to follow a failover, which
//! always ends the old connection: the old primary has failed, the Sentinels disconnect its
//! clients, or it rejects the next write.

use futures_util::FutureExt as _;
use futures_util::future::select_ok;
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Client, ConnectionInfo, IntoConnectionInfo as _, RedisResult, TlsMode};

use crate::RedisStateError;

const SENTINEL_PORT: u16 = 26379;

/// The value of `redis.url`. Its `Debug` and its errors omit the passwords.
#[derive(Clone)]
pub struct Address(Kind);

#[derive(Clone)]
enum Kind {
    Server(Client),
    Sentinels {
        /// Never empty.
        sentinels: Vec<ConnectionInfo>,
        /// The name of the primary in the Sentinels' configuration.
        name: String,
        primary: Box<SentinelNodeConnectionInfo>,
    },
}

impl Address {
    /// Reads `redis://host:6379`, `rediss://…`, `redis+unix:///run/redis.sock`, or
    /// `redis+sentinel://user:password@host1:26379,host2:26379/name/db?sentinel_password=…` and `rediss+sentinel://…`.
    pub fn parse(url: &str) -> Result<Self, RedisStateError> {
        match url.split_once("://") {
            Some(("redis+sentinel", rest)) => sentinels("redis", rest).map(Self),
            Some(("rediss+sentinel", rest)) => sentinels("rediss", rest).map(Self),
            _ => Ok(Self(Kind::Server(
                Client::open(server(url)?).map_err(RedisStateError::Address)?,
            ))),
        }
    }

    /// A client for the current primary. The caller must apply a timeout.
    pub async fn primary(&self) -> RedisResult<Client> {
        match &self.0 {
            Kind::Server(client) => Ok(client.clone()),
            Kind::Sentinels { sentinels, name, primary } => {
                // Query each Sentinel separately. Given all at once, the library would wait for an
                // unresponsive one before it tries the next.
                let mut asking = Vec::new();
                for info in sentinels {
                    let mut sentinel = Sentinel::build(vec![info.clone()])?;
                    let ask = async move { sentinel.async_master_for(name, Some(primary)).await };
                    asking.push(ask.boxed());
                }
                select_ok(asking).await.map(|(client, _)| client)
            }
        }
    }
}

impl std::fmt::Debug for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Address").finish_non_exhaustive()
    }
}

fn server(url: &str) -> Result<ConnectionInfo, RedisStateError> {
    let info = url.into_connection_info().map_err(RedisStateError::Address)?;
    let login = info.redis_settings();
    if login.username().is_some() && login.password().is_none_or(str::is_empty) {
        return Err(RedisStateError::NoPassword);
    }
    Ok(info)
}

/// Reads the part of a URL after its scheme. The library reads each piece as a URL with this `scheme`.
fn sentinels(scheme: &str, rest: &str) -> Result<Kind, RedisStateError> {
    let (rest, sentinel_login) = match rest.split_once("?sentinel_password=") {
        Some((rest, password)) => (rest, format!(":{password}@")),
        None => (rest, String::new()),
    };
    let (login, rest) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (name, database) = path.split_once('/').unwrap_or((path, "0"));
    if name.is_empty() || path.contains('?') || hosts.split(',').any(str::is_empty) {
        return Err(RedisStateError::SentinelAddress);
    }
    let sentinels = hosts.split(',').map(|host| {
        if host.contains(':') && !host.ends_with(']') {
            server(&format!("{scheme}://{sentinel_login}{host}"))
        } else {
            server(&format!("{scheme}://{sentinel_login}{host}:{SENTINEL_PORT}"))
        }
    });
    let login = server(&format!("{scheme}://{login}primary/{database}"))?.redis_settings().clone();
    let mut primary = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
    if scheme == "rediss" {
        primary = primary.set_tls_mode(TlsMode::Secure);
    }
    Ok(Kind::Sentinels {
        sentinels: sentinels.collect::<Result<_, _>>()?,
        name: name.to_owned(),
        primary: Box::new(primary),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentinels_have_their_own_port_and_password() {
        let url = "redis+sentinel://:data@a,b:5000,[::1]/mail/2?sentinel_password=w%40tch";
        let Kind::Sentinels { sentinels, name, .. } = Address::parse(url).unwrap().0 else {
            panic!("{url} names Sentinels");
        };
        let addresses: Vec<String> = sentinels.iter().map(|it| it.addr().to_string()).collect();
        assert_eq!(addresses, ["a:26379", "b:5000", "::1:26379"]);
        assert_eq!((&*name, sentinels[0].redis_settings().password()), ("mail", Some("w@tch")));
    }

    #[test]
    fn a_wrong_address_is_refused_without_its_password() {
        for rest in
            [":secret@a", ":secret@a,/mail", ":secret@a/mail/x", ":secret@a/mail?b=c", "ann@a/mail"]
        {
            let refused = Address::parse(&format!("redis+sentinel://{rest}")).unwrap_err();
            assert!(!format!("{refused} {refused:?}").contains("secret"), "{refused:?}");
        }
    }
}

//! The limits for all providers, and for single ones.

use std::collections::HashMap;

use model::{Provider, Rate};
use runtime::Faults;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{RawConfig, RawProvider, optional};

/// How much one provider is sent from one source, by all workers together.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawLimits {
    /// The most messages in a time: "100/s", "600/min", "5000/h". Empty: no limit.
    pub rate: String,
    /// The most connections that are open at the same time.
    pub connections: u32,
    /// The most messages that are sent over one connection.
    pub messages_per_connection: u32,
}

/// Where other limits hold for one provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawProviderLimits {
    /// As `delivery.limits.rate`, which applies if this is missing. Empty: no limit.
    pub rate: Option<String>,
    /// As `delivery.limits.connections`, which applies if this is missing.
    pub connections: Option<u32>,
    /// As `delivery.limits.messages_per_connection`, which applies if this is missing.
    pub messages_per_connection: Option<u32>,
}

impl Default for RawLimits {
    fn default() -> Self {
        Self {
            rate: String::new(),
            connections: 20,
            messages_per_connection: 100,
        }
    }
}

/// The limits of one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The message rate. `None`: no limit.
    pub rate: Option<Rate>,
    /// Connections open at once, over the whole cluster.
    pub connections: u32,
    /// The most messages that are sent over one connection.
    pub messages_per_connection: u32,
}

impl Limits {
    /// The limits that all workers share: the rate and the connections.
    pub(crate) fn shared(&self) -> throttle::Limits {
        throttle::Limits::new(self.rate, self.connections)
    }
}

/// The limits of every provider.
#[derive(Debug, Clone)]
pub struct LimitTable {
    default: Limits,
    by_provider: HashMap<Provider, Limits>,
}

impl LimitTable {
    /// The providers that have limits of their own.
    pub(crate) fn named(&self) -> impl Iterator<Item = Provider> {
        self.by_provider.keys().cloned()
    }

    /// Parses the limits. Adds errors to `faults`.
    pub(super) fn of_config(faults: &mut Faults, raw: &RawConfig) -> Self {
        let all = Limits {
            rate: optional(faults, "limits.rate", &raw.limits.rate),
            connections: at_least_one(faults, "limits.connections", raw.limits.connections),
            messages_per_connection: at_least_one(
                faults,
                "limits.messages_per_connection",
                raw.limits.messages_per_connection,
            ),
        };
        let own = |(index, provider): (usize, &RawProvider)| {
            let key = format!("providers[{index}].limits");
            let limits = limits(faults, &key, &provider.limits, all);
            (Provider::new(&provider.name), limits)
        };
        Self {
            default: all,
            by_provider: raw.providers.iter().enumerate().map(own).collect(),
        }
    }

    /// The limits that apply to `provider`.
    pub fn of(&self, provider: &Provider) -> Limits {
        self.by_provider
            .get(provider)
            .copied()
            .unwrap_or(self.default)
    }
}

/// The limits of one provider. Missing values come from `all`.
fn limits(faults: &mut Faults, key: &str, raw: &RawProviderLimits, all: Limits) -> Limits {
    let mut count = |name, own: Option<u32>, all| {
        own.map_or(all, |own| {
            at_least_one(faults, &format!("{key}.{name}"), own)
        })
    };
    let connections = count("connections", raw.connections, all.connections);
    let messages_per_connection = count(
        "messages_per_connection",
        raw.messages_per_connection,
        all.messages_per_connection,
    );
    Limits {
        rate: match &raw.rate {
            Some(rate) => optional(faults, &format!("{key}.rate"), rate),
            None => all.rate,
        },
        connections,
        messages_per_connection,
    }
}

fn at_least_one(faults: &mut Faults, key: &str, count: u32) -> u32 {
    if count == 0 {
        faults.add(key, "must be at least 1");
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn provider_limits_override_the_defaults() {
        let own = |name: &str, limits| RawProvider {
            name: name.into(),
            limits,
            ..RawProvider::default()
        };
        let fewer = RawProviderLimits {
            connections: Some(2),
            ..RawProviderLimits::default()
        };
        let unlimited = RawProviderLimits {
            rate: Some(String::new()),
            ..RawProviderLimits::default()
        };
        let raw = RawConfig {
            limits: RawLimits {
                rate: "50/s".into(),
                connections: 10,
                ..RawLimits::default()
            },
            providers: vec![
                own("google", RawProviderLimits::default()),
                own("yahoo", fewer),
                own("mx.example.net", unlimited),
            ],
            ..RawConfig::default()
        };
        let table = Config::try_from(raw).unwrap().limits;
        let limits = ["icloud", "google", "yahoo", "mx.example.net"].map(|name| {
            let limits = table.of(&Provider::new(name));
            (limits.rate.is_some(), limits.connections)
        });
        assert_eq!(limits, [(true, 10), (true, 10), (true, 2), (false, 10)]);
    }
}

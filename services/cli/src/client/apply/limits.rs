//! The limits of the file, and the steps that apply them.
//!
//! If the file has no `limits`, they stay as they are, even with `--prune`.

use std::collections::BTreeMap;

use anyhow::{anyhow, ensure};
use api::v1::{LimitSettings, RemoveLimitsRequest, SetLimitsRequest};
use model::Provider;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::client::ApiClient;
use crate::client::flow::limit::{list, settings_line};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLimits {
    provider: String,
    rate: Option<String>,
    start_rate: Option<String>,
    connections: Option<u32>,
    messages_per_connection: Option<u32>,
    learning: Option<bool>,
}

/// The desired settings by provider, in the form in which the API returns them.
pub(super) struct WantedLimits(Option<BTreeMap<String, LimitSettings>>);

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LimitStep {
    Set(LimitSettings),
    Remove(String),
}

impl WantedLimits {
    pub(super) fn check(raw: Option<Vec<RawLimits>>) -> anyhow::Result<Self> {
        let Some(limits) = raw else {
            return Ok(Self(None));
        };
        let mut wanted = BTreeMap::new();
        for (index, raw) in limits.into_iter().enumerate() {
            let wire = LimitSettings {
                provider: raw.provider,
                rate: raw.rate,
                start_rate: raw.start_rate,
                connections: raw.connections,
                messages_per_connection: raw.messages_per_connection,
                learning: raw.learning,
            };
            let settings = api::limits_from_wire(&wire)
                .map_err(|(field, problem)| anyhow!("limits[{index}].{field}: {problem}"))?;
            let settings = LimitSettings {
                rate: settings.rates.map(|rates| rates.to_string()),
                start_rate: settings.start_rate.map(|rate| rate.to_string()),
                ..wire
            };
            let is_new = wanted.insert(settings.provider.clone(), settings).is_none();
            ensure!(
                is_new,
                "limits[{index}].provider: is listed twice; put all of it into one table"
            );
        }
        Ok(Self(Some(wanted)))
    }

    /// Whether the file says nothing about limits.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The steps to the desired settings. The API has checked them, so that a refusal changes nothing. It cannot
    /// check those of the `relays` in the same file, which may not exist yet.
    pub(super) async fn difference(
        &self,
        client: &ApiClient,
        relays: &[Provider],
    ) -> Result<Vec<LimitStep>, Status> {
        let Some(wanted) = &self.0 else {
            return Ok(Vec::new());
        };
        let (known, mut steps) = (list(client, "").await?.settings, Vec::new());
        for settings in wanted.values().filter(|settings| !known.contains(settings)) {
            let request = SetLimitsRequest {
                settings: Some(settings.clone()),
                validate_only: true,
                merge: false,
            };
            if !relays.iter().any(|relay| relay.as_str() == settings.provider) {
                client.limits().set_limits(request).await?;
            }
            steps.push(LimitStep::Set(settings.clone()));
        }
        let surplus = known.into_iter().filter(|known| !wanted.contains_key(&known.provider));
        steps.extend(surplus.map(|known| LimitStep::Remove(known.provider)));
        Ok(steps)
    }
}

impl LimitStep {
    pub(super) fn text(&self) -> String {
        match self {
            Self::Set(settings) => format!("~ {}", settings_line(settings)),
            Self::Remove(provider) => format!("- limits of {provider}"),
        }
    }

    pub(super) fn json(&self) -> Value {
        match self {
            Self::Set(settings) => json!({ "change": "change", "limits": settings.provider }),
            Self::Remove(provider) => json!({ "change": "remove", "limits": provider }),
        }
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        match self {
            Self::Set(settings) => {
                let request = SetLimitsRequest {
                    settings: Some(settings),
                    validate_only: false,
                    merge: false,
                };
                client.limits().set_limits(request).await.map(drop)
            }
            Self::Remove(provider) => {
                client.limits().remove_limits(RemoveLimitsRequest { provider }).await.map(drop)
            }
        }
    }
}

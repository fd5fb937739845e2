//! The TLS exemptions of the file, and the steps that apply them.
//!
//! If the file has no `tls_exemptions`, they stay as they are, even with `--prune`.

use std::collections::BTreeMap;

use anyhow::{anyhow, ensure};
use api::v1::SetTlsExemptionRequest;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::client::ApiClient;
use crate::client::flow::tls::{list, remove};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawExemption {
    domain: String,
    #[serde(default)]
    reason: String,
}

/// The reason for each domain that is to be exempt.
pub(super) struct WantedExemptions(Option<BTreeMap<String, String>>);

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum TlsStep {
    Set(SetTlsExemptionRequest),
    Remove(String),
}

impl WantedExemptions {
    pub(super) fn check(raw: Option<Vec<RawExemption>>) -> anyhow::Result<Self> {
        let Some(listed) = raw else {
            return Ok(Self(None));
        };
        let mut wanted = BTreeMap::new();
        for (index, RawExemption { domain, reason }) in listed.into_iter().enumerate() {
            let request = SetTlsExemptionRequest { domain, reason };
            let domain = api::check_tls_exemption(&request).map_err(|error| {
                anyhow!("tls_exemptions[{index}].{}: {}", error.field, error.problem)
            })?;
            let is_new = wanted.insert(domain.to_string(), request.reason).is_none();
            ensure!(is_new, "tls_exemptions[{index}].domain: is listed twice; list it once");
        }
        Ok(Self(Some(wanted)))
    }

    /// Whether the file says nothing about exemptions.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The steps to the desired exemptions.
    pub(super) async fn difference(&self, client: &ApiClient) -> Result<Vec<TlsStep>, Status> {
        let Some(mut missing) = self.0.clone() else {
            return Ok(Vec::new());
        };
        let mut steps = Vec::new();
        for known in list(client).await?.exemptions {
            match missing.get(&known.domain) {
                Some(reason) if *reason == known.reason => drop(missing.remove(&known.domain)),
                Some(_) => {}
                None => steps.push(TlsStep::Remove(known.domain)),
            }
        }
        let set = |(domain, reason)| TlsStep::Set(SetTlsExemptionRequest { domain, reason });
        steps.extend(missing.into_iter().map(set));
        Ok(steps)
    }
}

impl TlsStep {
    pub(super) fn text(&self) -> String {
        match self {
            Self::Set(request) => format!("~ TLS exemption of {}", request.domain),
            Self::Remove(domain) => format!("- TLS exemption of {domain}"),
        }
    }

    pub(super) fn json(&self) -> Value {
        match self {
            Self::Set(request) => json!({ "change": "change", "tls_exemption": request.domain }),
            Self::Remove(domain) => json!({ "change": "remove", "tls_exemption": domain }),
        }
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        match self {
            Self::Set(request) => client.tls().set_tls_exemption(request).await.map(drop),
            Self::Remove(domain) => remove(client, domain).await,
        }
    }
}

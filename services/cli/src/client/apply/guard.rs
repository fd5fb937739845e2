//! The guard's policies in the file, and the steps that apply them.
//!
//! If the file has no `guard`, they stay as they are, even with `--prune`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use api::v1::{GuardPolicy, SetGuardPolicyRequest};
use model::{Tenant, parse_duration};
use reputation::guard::Settings;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::client::ApiClient;
use crate::client::reputation::guard::{ActionArg, list, name, remove, set};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPolicy {
    /// Missing for the default policy.
    tenant: Option<String>,
    action: Option<ActionArg>,
    dead_address_percent: Option<f64>,
    complaint_percent: Option<f64>,
    first_portion: Option<u32>,
    first_portion_wait: Option<String>,
}

/// The desired policies by tenant.
pub(super) struct WantedGuard(Option<BTreeMap<String, GuardPolicy>>);

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum GuardStep {
    Set(GuardPolicy),
    Remove(String),
}

impl WantedGuard {
    pub(super) fn check(raw: Option<Vec<RawPolicy>>) -> anyhow::Result<Self> {
        let Some(policies) = raw else {
            return Ok(Self(None));
        };
        let mut wanted = BTreeMap::new();
        for (index, raw) in policies.into_iter().enumerate() {
            let at = format!("guard[{index}]");
            let policy = policy(raw, &at)?;
            let is_new = wanted.insert(policy.tenant.clone(), policy).is_none();
            ensure!(is_new, "{at}.tenant: is listed twice; put all of it into one table");
        }
        Ok(Self(Some(wanted)))
    }

    /// Whether the file says nothing about the guard.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The steps to the desired policies.
    pub(super) async fn difference(&self, client: &ApiClient) -> Result<Vec<GuardStep>, Status> {
        let Some(wanted) = &self.0 else {
            return Ok(Vec::new());
        };
        let known = list(client).await?.policies;
        let changed = wanted.values().filter(|policy| !known.contains(policy));
        let surplus = known.iter().filter(|known| !wanted.contains_key(&known.tenant));
        let surplus = surplus.map(|known| GuardStep::Remove(known.tenant.clone()));
        Ok(changed.cloned().map(GuardStep::Set).chain(surplus).collect())
    }
}

fn policy(raw: RawPolicy, at: &str) -> anyhow::Result<GuardPolicy> {
    let tenant = raw.tenant.as_deref().map(str::parse::<Tenant>).transpose();
    tenant.with_context(|| format!("{at}.tenant"))?;
    let wait = raw.first_portion_wait.as_deref().map(parse_duration).transpose();
    let settings = Settings {
        action: None,
        dead_address_percent: raw.dead_address_percent,
        complaint_percent: raw.complaint_percent,
        first_portion: raw.first_portion,
        first_portion_wait: wait.with_context(|| format!("{at}.first_portion_wait"))?,
    };
    if let Some((field, problem)) = settings.faults().next() {
        bail!("{at}.{field}: {problem}");
    }
    Ok(GuardPolicy {
        tenant: raw.tenant.unwrap_or_default(),
        action: raw.action.map_or(0, i32::from),
        dead_address_percent: raw.dead_address_percent,
        complaint_percent: raw.complaint_percent,
        first_portion: raw.first_portion,
        first_portion_wait: settings.first_portion_wait.and_then(|wait| wait.try_into().ok()),
    })
}

impl GuardStep {
    pub(super) fn text(&self) -> String {
        match self {
            Self::Set(policy) => format!("~ {}", name(&policy.tenant)),
            Self::Remove(tenant) => format!("- {}", name(tenant)),
        }
    }

    pub(super) fn json(&self) -> Value {
        match self {
            Self::Set(policy) => json!({ "change": "change", "guard": policy.tenant }),
            Self::Remove(tenant) => json!({ "change": "remove", "guard": tenant }),
        }
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        match self {
            Self::Set(policy) => {
                let (policy, merge) = (Some(policy), false);
                set(client, SetGuardPolicyRequest { policy, merge }).await.map(drop)
            }
            Self::Remove(tenant) => remove(client, tenant).await,
        }
    }
}

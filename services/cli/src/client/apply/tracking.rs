//! The tracking settings and tracking hosts in the file, and the steps that apply them.

use anyhow::{Context as _, bail};
use api::v1::{SetTrackingHostRequest, SetTrackingRequest};
use model::{Domain, TrackingSettings};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use super::file::Installation;
use super::step::Known;
use crate::client::api_client::ApiClient;

/// The table `tracking` of a tenant. What it leaves out is off.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawTracking {
    opens: bool,
    clicks: bool,
    mode: Option<String>,
    exempt_hosts: Vec<String>,
}

impl RawTracking {
    /// Checks the table of the tenant `at` this place in the file.
    pub(super) fn read(&self, at: &str) -> anyhow::Result<TrackingSettings> {
        let is_individual = match self.mode.as_deref() {
            None | Some("anonymous") => false,
            Some("individual") => true,
            Some(other) => {
                bail!("{at}.tracking.mode: {other:?} is not a mode; write anonymous or individual")
            }
        };
        let host = |host: &String| {
            let read = host.parse::<Domain>();
            read.with_context(|| format!("{at}.tracking.exempt_hosts: {host:?}"))
        };
        Ok(TrackingSettings {
            opens: self.opens,
            clicks: self.clicks,
            is_individual,
            exempt_hosts: self.exempt_hosts.iter().map(host).collect::<Result<_, _>>()?,
        })
    }
}

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum TrackingStep {
    Settings(SetTrackingRequest),
    Host(SetTrackingHostRequest),
}

/// The steps from the `known` settings and hosts to the `wanted` ones.
pub(super) fn difference(wanted: &Installation, known: &Known) -> Vec<TrackingStep> {
    let (mut steps, off) = (Vec::new(), api::tracking_to_wire(&TrackingSettings::default()));
    for (tenant, wanted) in wanted {
        let own = known.tenants.iter().find(|own| own.name == tenant.as_str());
        let own = own.and_then(|own| own.tracking.as_ref()).unwrap_or(&off);
        let settings = wanted.tracking.as_ref().map(api::tracking_to_wire);
        if settings.as_ref().is_some_and(|settings| settings != own) {
            let tenant = tenant.to_string();
            steps.push(TrackingStep::Settings(SetTrackingRequest {
                tenant,
                settings,
                revision: 0,
            }));
        }
        for (name, domain) in &wanted.domains {
            let mut domains = known.domains.iter();
            let own =
                domains.find(|own| own.tenant == tenant.as_str() && own.name == name.as_str());
            let own = own.map_or("", |own| own.tracking_label.as_str());
            if let Some(label) = domain.tracking_label.clone().filter(|label| label != own) {
                let (tenant, name) = (tenant.to_string(), name.to_string());
                steps.push(TrackingStep::Host(SetTrackingHostRequest { tenant, name, label }));
            }
        }
    }
    steps
}

impl TrackingStep {
    pub(super) fn text(&self) -> String {
        match self {
            Self::Settings(SetTrackingRequest { tenant, .. }) => {
                format!("~ tracking of tenant {tenant}")
            }
            Self::Host(SetTrackingHostRequest { tenant, name, label }) => {
                let host =
                    if label.is_empty() { "none".to_owned() } else { format!("{label}.{name}") };
                format!("~ tracking host of domain {name} of tenant {tenant}: {host}")
            }
        }
    }

    pub(super) fn json(&self) -> Value {
        match self {
            Self::Settings(request) => {
                json!({ "change": "change", "tenant": request.tenant, "tracking": true })
            }
            Self::Host(SetTrackingHostRequest { tenant, name, label }) => {
                json!({ "change": "change", "tenant": tenant, "domain": name, "tracking_label": label })
            }
        }
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        match self {
            Self::Settings(request) => client.tracking().set_tracking(request).await.map(drop),
            Self::Host(request) => client.tracking().set_tracking_host(request).await.map(drop),
        }
    }
}

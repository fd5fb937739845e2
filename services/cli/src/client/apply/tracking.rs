//! The tracking hosts in the file, and the steps that apply them.

use api::v1::SetTrackingHostRequest;
use serde_json::{Value, json};
use tonic::Status;

use super::file::Installation;
use super::step::Known;
use crate::client::api_client::ApiClient;

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TrackingStep(SetTrackingHostRequest);

/// The steps from the `known` hosts to the `wanted` ones.
pub(super) fn difference(wanted: &Installation, known: &Known) -> Vec<TrackingStep> {
    let mut steps = Vec::new();
    for (tenant, wanted) in wanted {
        for (name, domain) in &wanted.domains {
            let mut domains = known.domains.iter();
            let own =
                domains.find(|own| own.tenant == tenant.as_str() && own.name == name.as_str());
            let own = own.map_or("", |own| own.tracking_label.as_str());
            if let Some(label) = domain.tracking_label.clone().filter(|label| label != own) {
                let (tenant, name) = (tenant.to_string(), name.to_string());
                steps.push(TrackingStep(SetTrackingHostRequest { tenant, name, label }));
            }
        }
    }
    steps
}

impl TrackingStep {
    pub(super) fn text(&self) -> String {
        let SetTrackingHostRequest { tenant, name, label } = &self.0;
        let host = if label.is_empty() { "none".to_owned() } else { format!("{label}.{name}") };
        format!("~ tracking host of domain {name} of tenant {tenant}: {host}")
    }

    pub(super) fn json(&self) -> Value {
        let SetTrackingHostRequest { tenant, name, label } = &self.0;
        json!({ "change": "change", "tenant": tenant, "domain": name, "tracking_label": label })
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        client.tracking().set_tracking_host(self.0).await.map(drop)
    }
}

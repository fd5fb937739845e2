//! The webhooks in the file, and the steps that apply them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use api::v1::{
    AddWebhookRequest, ChangeWebhookRequest, RemoveWebhookRequest, Webhook, WebhookSettings,
};
use model::KeyName;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::file::Installation;
use super::step::Known;
use crate::client::api_client::ApiClient;
use crate::client::webhook::settings::Settings;

/// The desired webhooks of a tenant, by name.
pub(super) type WantedWebhooks = BTreeMap<String, WebhookSettings>;

/// One step for a tenant.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct WebhookStep {
    tenant: String,
    /// The name of the webhook.
    name: String,
    change: Change,
}

#[derive(Debug, Clone, PartialEq)]
enum Change {
    Add(WebhookSettings),
    Replace(WebhookSettings),
    Remove,
}

/// Reads the tables of one tenant. Files that they name are relative to `directory`.
pub(super) fn read(
    tables: Vec<toml::Table>,
    directory: &Path,
    at: &str,
) -> anyhow::Result<WantedWebhooks> {
    let mut webhooks = WantedWebhooks::new();
    for (index, mut table) in tables.into_iter().enumerate() {
        let at = format!("{at}.webhooks[{index}]");
        let name = table.remove("name");
        let name = name.as_ref().and_then(toml::Value::as_str).unwrap_or_default();
        let name: KeyName = name.parse().with_context(|| format!("{at}.name"))?;
        let settings: Settings = table.try_into().with_context(|| at.clone())?;
        let settings = settings.read(directory).with_context(|| at.clone())?;
        let is_new = webhooks.insert(name.to_string(), settings).is_none();
        ensure!(is_new, "{at}.name: is listed twice; give each webhook its own");
    }
    Ok(webhooks)
}

/// The existing webhooks. If the file has none, it also works with a key that may not list them.
pub(super) async fn known(
    client: &ApiClient,
    wanted: &Installation,
) -> Result<Vec<Webhook>, Status> {
    let has_none = wanted.values().all(|tenant| tenant.webhooks.is_empty());
    match client.all_webhooks("").await {
        Err(status)
            if has_none
                && matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) =>
        {
            Ok(Vec::new())
        }
        listed => listed,
    }
}

/// The steps for the tenants in the file.
pub(super) fn difference(wanted: &Installation, known: &Known) -> Vec<WebhookStep> {
    let mut steps = Vec::new();
    for (tenant, wanted) in wanted {
        let mut step = |name: &str, change| {
            steps.push(WebhookStep { tenant: tenant.to_string(), name: name.to_owned(), change })
        };
        let own = || known.webhooks.iter().filter(|own| own.tenant == tenant.as_str());
        for (name, settings) in &wanted.webhooks {
            match own().find(|own| own.name == *name) {
                None => step(name, Change::Add(settings.clone())),
                Some(own) if own.settings_sha256 == api::webhook_digest(&own.id, settings) => {}
                Some(_) => step(name, Change::Replace(settings.clone())),
            }
        }
        for surplus in own().filter(|own| !wanted.webhooks.contains_key(&own.name)) {
            step(&surplus.name, Change::Remove);
        }
    }
    steps
}

impl WebhookStep {
    pub(super) fn removes(&self) -> bool {
        self.change == Change::Remove
    }

    pub(super) fn text(&self) -> String {
        let Self { tenant, name, change } = self;
        match change {
            Change::Add(_) => format!("+ webhook {name} of tenant {tenant}"),
            Change::Replace(_) => format!("~ webhook {name} of tenant {tenant}"),
            Change::Remove => {
                format!("- webhook {name} of tenant {tenant}, with its waiting requests")
            }
        }
    }

    pub(super) fn json(&self) -> Value {
        let Self { tenant, name, change } = self;
        match change {
            Change::Add(_) => json!({ "change": "add", "tenant": tenant, "webhook": name }),
            Change::Replace(_) => json!({ "change": "change", "tenant": tenant, "webhook": name }),
            Change::Remove => json!({ "change": "remove", "tenant": tenant, "webhook": name }),
        }
    }

    /// Runs the step. Returns the secret if it created one.
    pub(super) async fn make(self, client: &ApiClient) -> Result<Option<super::Secret>, Status> {
        let (Self { tenant, name, change }, mut webhooks) = (self, client.webhooks());
        match change {
            Change::Add(settings) => {
                let request = AddWebhookRequest {
                    tenant: tenant.clone(),
                    name: name.clone(),
                    settings: Some(settings),
                };
                let secret = webhooks.add(request).await?.into_inner().secret;
                let of = ("webhook", "webhook");
                return Ok((!secret.is_empty()).then_some(super::Secret {
                    of,
                    tenant,
                    name,
                    secret,
                }));
            }
            Change::Replace(settings) => {
                webhooks
                    .change(ChangeWebhookRequest { tenant, name, settings: Some(settings) })
                    .await?;
            }
            Change::Remove => {
                webhooks.remove(RemoveWebhookRequest { tenant, name }).await?;
            }
        }
        Ok(None)
    }
}

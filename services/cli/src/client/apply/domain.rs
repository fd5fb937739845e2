//! A sending domain in the file, and the steps that give an installation that domain.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use api::v1::{
    AddDomainRequest, DkimOptions, DnsRecord, RecordPurpose, RotateDkimRequest, SendingDomain,
    SetReturnPathRequest,
};
use model::{DkimAlgorithm, Domain, ReturnPathLabel, Tenant};
use serde::Deserialize;
use signing::{ImportError, NewKey};

use super::step::Step;
use crate::client::domain::dkim_options;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawDomain {
    name: String,
    return_path_label: Option<String>,
    tracking_label: Option<String>,
    #[serde(default)]
    dkim_algorithms: Vec<String>,
    dkim_selector: Option<String>,
    dkim_key_file: Option<PathBuf>,
}

/// A domain's settings. Settings that the file leaves out stay unchanged.
#[derive(Debug)]
pub(super) struct WantedDomain {
    label: Option<ReturnPathLabel>,
    /// The first label of its tracking host. Empty: it has none.
    pub(super) tracking_label: Option<String>,
    keys: WantedKeys,
    dkim: DkimOptions,
}

#[derive(Debug)]
enum WantedKeys {
    Any,
    Algorithms(BTreeSet<DkimAlgorithm>),
    Imported(NewKey),
}

impl WantedDomain {
    /// Reads a name, or a table with a name and settings. Key files are relative to `directory`.
    pub(super) fn read(value: &toml::Value, directory: &Path) -> anyhow::Result<(Domain, Self)> {
        let raw = match value.as_str() {
            Some(name) => RawDomain { name: name.to_owned(), ..RawDomain::default() },
            None => value.clone().try_into()?,
        };
        let name = raw.name.parse().with_context(|| format!("{:?}", raw.name))?;
        let label = raw.return_path_label.as_deref().map(str::parse).transpose();
        let algorithms = raw.dkim_algorithms.iter().map(|text| text.parse());
        let algorithms: Result<Vec<DkimAlgorithm>, _> = algorithms.collect();
        let algorithms = algorithms.map_err(|problem| anyhow!("dkim_algorithms: {problem}"))?;
        let file = raw.dkim_key_file.map(|file| directory.join(file));
        let dkim = dkim_options(&algorithms, raw.dkim_selector.as_deref(), file.as_deref())
            .context("dkim_key_file")?;
        let keys = match (raw.dkim_selector, file, algorithms.is_empty()) {
            (None, None, true) => WantedKeys::Any,
            (None, None, false) => WantedKeys::Algorithms(algorithms.into_iter().collect()),
            (Some(selector), Some(_), true) => match NewKey::import(&selector, &dkim.private_key) {
                Ok(key) => WantedKeys::Imported(key),
                Err(error @ ImportError::Selector) => bail!("dkim_selector: {error}"),
                Err(error) => bail!("dkim_key_file: {error}"),
            },
            _ => bail!("give either dkim_algorithms, or both dkim_selector and dkim_key_file"),
        };
        let label = label.context("return_path_label")?;
        let tracking_label = raw.tracking_label.map(|label| label.to_ascii_lowercase());
        if let Some(label) = tracking_label.as_ref().filter(|label| !label.is_empty()) {
            label.parse::<ReturnPathLabel>().context("tracking_label")?;
        }
        Ok((name, Self { label, tracking_label, keys, dkim }))
    }

    /// The step that adds the domain.
    pub(super) fn add(&self, tenant: &Tenant, name: &Domain) -> Step {
        Step::AddDomain(AddDomainRequest {
            tenant: tenant.to_string(),
            name: name.to_string(),
            dkim: Some(self.dkim.clone()),
            return_path_label: self.label.as_ref().map(ToString::to_string).unwrap_or_default(),
        })
    }

    /// The steps that give `own` these settings. Each step changes its revision, so only the first is bound to it.
    pub(super) fn change(&self, own: &SendingDomain) -> Vec<Step> {
        let label = self.label.as_ref().map(ToString::to_string);
        let label = label.filter(|label| *label != own.return_path_label);
        let revision = if label.is_some() { 0 } else { own.revision };
        let set_return_path = label.map(|label| {
            Step::SetReturnPath(SetReturnPathRequest {
                tenant: own.tenant.clone(),
                name: own.name.clone(),
                label,
                revision: own.revision,
            })
        });
        let rotate = (!self.has_keys(own)).then(|| {
            Step::RotateDkim(RotateDkimRequest {
                tenant: own.tenant.clone(),
                name: own.name.clone(),
                revision,
                dkim: Some(self.dkim.clone()),
            })
        });
        set_return_path.into_iter().chain(rotate).collect()
    }

    /// Whether the keys that sign for `own`, or those that will once their records are found, are the wanted ones.
    fn has_keys(&self, own: &SendingDomain) -> bool {
        let is_key = |record: &&DnsRecord| {
            record.purpose() == RecordPurpose::Dkim && record.remove_after.is_none()
        };
        let (next, active): (Vec<_>, Vec<_>) =
            own.records.iter().filter(is_key).partition(|record| record.is_new);
        [active, next].iter().any(|records| match &self.keys {
            WantedKeys::Any => true,
            WantedKeys::Algorithms(wanted) => {
                *wanted == records.iter().filter_map(|record| algorithm(record)).collect()
            }
            WantedKeys::Imported(key) => {
                let name = format!("{}._domainkey.{}", key.selector(), own.name);
                records.iter().any(|record| record.name == name && record.value == key.record())
            }
        })
    }
}

/// The algorithm in the record of a DKIM key.
fn algorithm(record: &DnsRecord) -> Option<DkimAlgorithm> {
    let mut tags = record.value.split("; ");
    tags.find_map(|tag| tag.strip_prefix("k=")?.parse().ok())
}

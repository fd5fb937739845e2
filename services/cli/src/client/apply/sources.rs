//! The sources, pools and rules of the file, and the steps that apply them.
//!
//! A kind that the file does not mention stays as it is, even with `--prune`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use api::v1::{
    Class, ListPoolsRequest, ListSourcesRequest, Pool, PoolRule, RelayTls, RemovePoolRequest,
    RemoveSourceRequest, SetPoolRequest, SetPoolRulesRequest, SetSourceRequest, SetWarmUpRequest,
    Source,
};
use clap::ValueEnum as _;
use model::{Provider, Way, parse_nonzero_duration};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use super::warm_ups::{self, RawWarmUp, WarmUpStep, warm_up};
use crate::client::sources::pool::member;
use crate::client::sources::relay::TlsArg;
use crate::client::sources::{conditions, read_password};
use crate::client::{ApiClient, ClassArg};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawSource {
    name: String,
    ehlo_name: String,
    address: String,
    proxy: String,
    relay: String,
    tls: Option<TlsArg>,
    username: String,
    /// Relative to the file. If missing, the stored password stays.
    password_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawPool {
    name: String,
    /// "mta-1", or "mta-1=3" with a weight.
    sources: Vec<String>,
    fallback: String,
    fallback_after: Option<String>,
    tenants: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawRule {
    pool: String,
    tenant: String,
    class: Option<String>,
    sender_domain: String,
    provider: String,
    domain: String,
}

/// The desired sources, pools and rules, in the form in which the API returns them.
pub(super) struct WantedSources {
    sources: Option<Vec<SetSourceRequest>>,
    warm_ups: Option<Vec<SetWarmUpRequest>>,
    pools: Option<Vec<Pool>>,
    rules: Option<Vec<PoolRule>>,
}

impl WantedSources {
    /// Password files are relative to `directory`.
    pub(super) fn check(
        sources: Option<Vec<RawSource>>,
        warm_ups: Option<Vec<RawWarmUp>>,
        pools: Option<Vec<RawPool>>,
        rules: Option<Vec<RawRule>>,
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let sources = each("sources", sources, |raw| source(raw, directory))?;
        let warm_ups = each("warm_ups", warm_ups, warm_up)?;
        let pools = each("pools", pools, pool)?;
        let rules = each("pool_rules", rules, rule)?;
        check_unique("sources", sources.iter().flatten().map(name))?;
        check_unique("pools", pools.iter().flatten().map(|pool| &*pool.name))?;
        check_unique("warm_ups", warm_ups.iter().flatten().map(|one| &*one.source))?;
        Ok(Self { sources, warm_ups, pools, rules })
    }

    /// Whether the file mentions none of them.
    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_none()
            && self.warm_ups.is_none()
            && self.pools.is_none()
            && self.rules.is_none()
    }

    /// The relays, by the names that their limits have.
    pub(super) fn relays(&self) -> Vec<Provider> {
        let sources = self.sources.iter().flatten();
        let host =
            |request: &SetSourceRequest| match api::source_from_wire(request.source.as_ref()?, &[])
                .ok()?
                .way
            {
                Way::Relay { endpoint, .. } => Some(Provider::new(endpoint.host())),
                Way::Local(_) | Way::Proxy { .. } => None,
            };
        sources.filter_map(host).collect()
    }

    /// The steps, in an order in which every name exists while it is used.
    pub(super) async fn difference(&self, client: &ApiClient) -> Result<Vec<SourceStep>, Status> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let (mut api, mut steps) = (client.sources(), Vec::new());
        let sources = api.list_sources(ListSourcesRequest {}).await?.into_inner().sources;
        let known = api.list_pools(ListPoolsRequest {}).await?.into_inner();
        for wanted in self.sources.iter().flatten() {
            // Only the server can compare passwords.
            let asking = SetSourceRequest { validate_only: true, ..wanted.clone() };
            if api.set_source(asking).await?.into_inner().changed {
                let exists = sources.iter().any(|known| known.name == name(wanted));
                steps.push(SourceStep::SetSource(Change::of(exists), wanted.clone().into()));
            }
        }
        if let Some(wanted) = &self.warm_ups {
            let changes = warm_ups::difference(wanted, client).await?;
            steps.extend(changes.into_iter().map(SourceStep::WarmUp));
        }
        for wanted in self.pools.iter().flatten().filter(|pool| !known.pools.contains(pool)) {
            let exists = known.pools.iter().any(|known| known.name == wanted.name);
            steps.push(SourceStep::SetPool(Change::of(exists), wanted.clone()));
        }
        let rules = self.rules.clone().filter(|rules| *rules != known.rules);
        steps.extend(rules.map(SourceStep::SetRules));
        if let Some(wanted) = &self.pools {
            let names = known.pools.into_iter().map(|pool| pool.name);
            let surplus = names.filter(|known| wanted.iter().all(|pool| pool.name != *known));
            steps.extend(surplus.map(SourceStep::RemovePool));
        }
        if let Some(wanted) = &self.sources {
            let names = sources.into_iter().map(|source| source.name);
            let surplus = names.filter(|known| wanted.iter().all(|source| name(source) != known));
            steps.extend(surplus.map(SourceStep::RemoveSource));
        }
        Ok(steps)
    }
}

/// Checks each table under `key`. The error names the table.
fn each<R, T>(
    key: &str,
    raw: Option<Vec<R>>,
    check: impl Fn(R) -> anyhow::Result<T>,
) -> anyhow::Result<Option<Vec<T>>> {
    let check = |(index, raw)| check(raw).with_context(|| format!("{key}[{index}]"));
    raw.map(|raw| raw.into_iter().enumerate().map(check).collect()).transpose()
}

fn check_unique<'a>(key: &str, names: impl Iterator<Item = &'a str>) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        ensure!(seen.insert(name), "{key}: {name} is listed twice; list it once");
    }
    Ok(())
}

fn name(request: &SetSourceRequest) -> &str {
    request.source.as_ref().map_or("", |source| &source.name)
}

fn source(raw: RawSource, directory: &Path) -> anyhow::Result<SetSourceRequest> {
    let password = raw.password_file.map(|file| read_password(&directory.join(file)));
    let source = Source {
        name: raw.name,
        ehlo_name: raw.ehlo_name,
        address: raw.address,
        proxy: raw.proxy,
        relay: raw.relay,
        tls: raw.tls.map(RelayTls::from).unwrap_or_default().into(),
        username: raw.username,
        ..Source::default()
    };
    api::source_from_wire(&source, &[])?;
    Ok(SetSourceRequest {
        source: Some(source),
        password: password.transpose()?.unwrap_or_default(),
        validate_only: false,
    })
}

fn pool(raw: RawPool) -> anyhow::Result<Pool> {
    let sources: Result<_, _> = raw.sources.iter().map(|text| member(text)).collect();
    let after = raw.fallback_after.as_deref().map(parse_nonzero_duration);
    let after = after.transpose().context("fallback_after")?;
    let pool = Pool {
        name: raw.name,
        sources: sources.map_err(|problem| anyhow!("sources: {problem}"))?,
        fallback: raw.fallback,
        fallback_after: after.and_then(|after| after.try_into().ok()),
        tenants: raw.tenants,
    };
    Ok(api::pool_to_wire(&api::pool_from_wire(&pool)?))
}

fn rule(raw: RawRule) -> anyhow::Result<PoolRule> {
    let class = raw.class.map(|class| ClassArg::from_str(&class, false)).transpose();
    let class = class.map_err(|_| anyhow!("class: write transactional or bulk"))?;
    let rule = PoolRule {
        pool: raw.pool,
        tenant: raw.tenant,
        class: class.map(Class::from).unwrap_or_default().into(),
        sender_domain: raw.sender_domain,
        provider: raw.provider,
        domain: raw.domain,
    };
    Ok(api::rule_to_wire(&api::rule_from_wire(&rule)?))
}

/// Whether a step adds something, or changes it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Change {
    sign: char,
    word: &'static str,
}

impl Change {
    fn of(exists: bool) -> Self {
        let (sign, word) = if exists { ('~', "change") } else { ('+', "add") };
        Self { sign, word }
    }
}

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum SourceStep {
    SetSource(Change, Box<SetSourceRequest>),
    WarmUp(WarmUpStep),
    SetPool(Change, Pool),
    SetRules(Vec<PoolRule>),
    RemovePool(String),
    RemoveSource(String),
}

impl SourceStep {
    pub(super) fn removes(&self) -> bool {
        matches!(
            self,
            Self::RemovePool(_) | Self::RemoveSource(_) | Self::WarmUp(WarmUpStep::Stop(_))
        )
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::SetSource(change, source) => format!("{} source {}", change.sign, name(source)),
            Self::SetPool(change, pool) => format!("{} pool {}", change.sign, pool.name),
            Self::SetRules(rules) if rules.is_empty() => "~ pool rules: none".to_owned(),
            Self::SetRules(rules) => {
                let line = |rule: &PoolRule| format!("\n    {}: {}", rule.pool, conditions(rule));
                format!("~ pool rules:{}", rules.iter().map(line).collect::<String>())
            }
            Self::WarmUp(step) => step.text(),
            Self::RemovePool(name) => format!("- pool {name}"),
            Self::RemoveSource(name) => format!("- source {name}"),
        }
    }

    pub(super) fn json(&self) -> Value {
        match self {
            Self::SetSource(change, source) => {
                json!({ "change": change.word, "source": name(source) })
            }
            Self::SetPool(change, pool) => json!({ "change": change.word, "pool": pool.name }),
            Self::SetRules(rules) => json!({ "change": "change", "pool_rules": rules.len() }),
            Self::WarmUp(step) => step.json(),
            Self::RemovePool(name) => json!({ "change": "remove", "pool": name }),
            Self::RemoveSource(name) => json!({ "change": "remove", "source": name }),
        }
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        let (mut api, revision) = (client.sources(), 0);
        match self {
            Self::WarmUp(step) => step.make(client).await,
            Self::SetSource(_, request) => api.set_source(*request).await.map(drop),
            Self::SetPool(_, pool) => {
                let pool = Some(pool);
                api.set_pool(SetPoolRequest { pool, revision }).await.map(drop)
            }
            Self::SetRules(rules) => {
                api.set_pool_rules(SetPoolRulesRequest { rules, revision }).await.map(drop)
            }
            Self::RemovePool(name) => api.remove_pool(RemovePoolRequest { name }).await.map(drop),
            Self::RemoveSource(name) => {
                api.remove_source(RemoveSourceRequest { name }).await.map(drop)
            }
        }
    }
}

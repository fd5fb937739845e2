//! The warm-ups of the file, and the steps that apply them. A warm-up that stays the same keeps its progress.

use anyhow::ensure;
use api::v1::{SetWarmUpRequest, StopWarmUpRequest};
use model::Source;
use reputation::Schedule;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::client::ApiClient;
use crate::client::sources::warm_up::list;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawWarmUp {
    source: String,
    schedule: Option<Vec<u32>>,
    first_stage: Option<u32>,
}

/// The warm-up with its defaults, as the API returns it.
pub(super) fn warm_up(raw: RawWarmUp) -> anyhow::Result<SetWarmUpRequest> {
    let source: Source = raw.source.parse().map_err(|why| anyhow::anyhow!("source: {why}"))?;
    let schedule = raw.schedule.map(Schedule::new).transpose();
    let schedule = schedule.map_err(|why| anyhow::anyhow!("schedule: {why}"))?;
    let (schedule, first_stage) = (schedule.unwrap_or_default(), raw.first_stage.unwrap_or(1));
    let stages = schedule.stages();
    ensure!((1..=stages).contains(&first_stage), "first_stage: must be from 1 to {stages}");
    Ok(SetWarmUpRequest {
        source: source.to_string(),
        schedule: schedule.caps().to_vec(),
        first_stage,
        merge: false,
    })
}

/// One step.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum WarmUpStep {
    Start(SetWarmUpRequest),
    Change(SetWarmUpRequest),
    Stop(String),
}

/// The steps from the server's warm-ups to the `wanted` ones.
pub(super) async fn difference(
    wanted: &[SetWarmUpRequest],
    client: &ApiClient,
) -> Result<Vec<WarmUpStep>, Status> {
    let (known, mut steps) = (list(client).await?, Vec::new());
    for wanted in wanted {
        match known.iter().find(|known| known.source == wanted.source) {
            None => steps.push(WarmUpStep::Start(wanted.clone())),
            Some(known)
                if known.schedule == wanted.schedule && known.first_stage == wanted.first_stage => {
            }
            Some(_) => steps.push(WarmUpStep::Change(wanted.clone())),
        }
    }
    let names = known.into_iter().map(|known| known.source);
    let surplus = names.filter(|known| wanted.iter().all(|wanted| wanted.source != *known));
    steps.extend(surplus.map(WarmUpStep::Stop));
    Ok(steps)
}

impl WarmUpStep {
    fn parts(&self) -> (char, &'static str, &str) {
        match self {
            Self::Start(request) => ('+', "add", &request.source),
            Self::Change(request) => ('~', "change", &request.source),
            Self::Stop(source) => ('-', "remove", source),
        }
    }

    pub(super) fn text(&self) -> String {
        let (sign, _, source) = self.parts();
        format!("{sign} warm-up of {source}")
    }

    pub(super) fn json(&self) -> Value {
        let (_, change, source) = self.parts();
        json!({ "change": change, "warm_up": source })
    }

    pub(super) async fn make(self, client: &ApiClient) -> Result<(), Status> {
        let mut api = client.warm_ups();
        match self {
            Self::Start(request) | Self::Change(request) => {
                api.set_warm_up(request).await.map(drop)
            }
            Self::Stop(source) => api.stop_warm_up(StopWarmUpRequest { source }).await.map(drop),
        }
    }
}

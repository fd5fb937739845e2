//! Finds domains that share a lane.

use anyhow::Context as _;
use model::{Domain, JobId};
use queue::LaneMap;

/// The default number of lanes.
const LANES: u32 = 4;

/// `count` provider names `{stem}{number}` whose domains share a lane with the provider `other`,
/// with the default number of lanes.
pub(crate) fn beside(other: &str, stem: &str, count: usize) -> anyhow::Result<Vec<String>> {
    let lanes = LaneMap::new(LANES, &[]);
    let job = JobId::fresh();
    let lane_of = |name: &str| {
        let domain: Domain = format!("{name}.example").parse().context("no domain")?;
        anyhow::Ok(lanes.lane(&domain, job))
    };
    let lane = lane_of(other)?;
    lane_of(stem)?;
    let names = (0..).map(|number| format!("{stem}{number}"));
    let beside = names.filter(|name| lane_of(name).is_ok_and(|own| own == lane));
    Ok(beside.take(count).collect())
}

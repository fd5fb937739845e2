//! Decides which lane a job waits in. All processes with the same settings get the same result.
//!
//! Domains are spread over the hashed lanes, and tenants over the overflow lanes. If a provider has its own lanes,
//! its jobs are spread over these one by one, because the provider may have a single domain (ADR 3). All of this uses
//! rendezvous hashing: a new lane moves as few jobs as possible.
//!
//! Invariant: the lane follows only from the domain and the id of the job, so that a waiting job can be found.

use std::collections::HashMap;

use model::{Domain, JobId, Tenant};
use sha2::{Digest as _, Sha256};

use crate::{Lane, OwnLanes};

/// Assigns jobs to lanes. Every process of an installation must use the same map.
#[derive(Debug, Clone)]
pub struct LaneMap {
    hashed: Vec<Lane>,
    overflow: Vec<Lane>,
    /// The lanes of each provider that has any.
    own: Vec<Vec<Lane>>,
    /// The position in `own` of each domain's provider.
    owners: HashMap<Domain, usize>,
}

impl LaneMap {
    /// Creates the lanes: `hashed` hashed lanes (at least one), half as many overflow
    /// lanes (rounded up), and the providers' `own` lanes.
    pub fn new(hashed: u32, own: &[OwnLanes]) -> Self {
        let hashed = hashed.max(1);
        let mut map = Self {
            hashed: (0..hashed).map(Lane::hashed).collect(),
            overflow: (0..hashed.div_ceil(2)).map(Lane::overflow).collect(),
            own: Vec::new(),
            owners: HashMap::new(),
        };
        for provider in own {
            map.add_provider(provider);
        }
        map
    }

    fn add_provider(&mut self, provider: &OwnLanes) {
        let Some(owner) = provider.domains.first() else {
            return;
        };
        let lane = |number| Lane::own(&provider.name, number, owner);
        let domains = provider.domains.iter().cloned();
        self.owners.extend(domains.map(|domain| (domain, self.own.len())));
        self.own.push((0..provider.lanes.max(1)).map(lane).collect());
    }

    /// The lane of a job: one of its provider's own lanes if there are any, or else a hashed lane.
    pub fn lane(&self, to: &Domain, job: JobId) -> &Lane {
        match self.own_lanes(to) {
            Some(lanes) => heaviest(lanes, &job.to_string()),
            None => heaviest(&self.hashed, to.as_str()),
        }
    }

    /// The lanes in which a job may wait, in this order: its current lane, its lanes from when its
    /// provider had fewer, and its domain's hashed lane.
    pub(crate) fn candidate_lanes(&self, to: &Domain, job: JobId) -> Vec<&Lane> {
        let own = self.own_lanes(to).unwrap_or_default();
        let mut candidate_lanes = current_and_former(own, &job.to_string());
        candidate_lanes.push(heaviest(&self.hashed, to.as_str()));
        candidate_lanes
    }

    fn own_lanes(&self, to: &Domain) -> Option<&[Lane]> {
        let owner = self.owners.get(to)?;
        self.own.get(*owner).map(Vec::as_slice)
    }

    /// The overflow lane for jobs of `tenant` that would delay other tenants' jobs.
    pub fn overflow(&self, tenant: &Tenant) -> &Lane {
        heaviest(&self.overflow, tenant.as_str())
    }

    /// All lanes. The lanes of one provider are adjacent.
    pub fn lanes(&self) -> impl Iterator<Item = &Lane> {
        let own = self.own.iter().flatten();
        self.hashed.iter().chain(&self.overflow).chain(own)
    }
}

/// The lane with the highest weight for `key`.
fn heaviest<'a>(lanes: &'a [Lane], key: &str) -> &'a Lane {
    let weight = |lane: &&Lane| weight(lane.key(), key);
    // `lanes` is never empty.
    lanes.iter().max_by_key(weight).unwrap_or(&lanes[0])
}

/// The current lane of `key`, then the lanes that it had when there were fewer, newest first.
fn current_and_former<'a>(lanes: &'a [Lane], key: &str) -> Vec<&'a Lane> {
    let mut history = Vec::new();
    let mut max = None;
    for lane in lanes {
        let weight = weight(lane.key(), key);
        if max.is_none_or(|max| weight > max) {
            max = Some(weight);
            history.insert(0, lane);
        }
    }
    history
}

/// The rendezvous weight of `node` for `key`. It is the same in every build and on every machine.
pub(crate) fn weight(node: &str, key: &str) -> [u8; 32] {
    Sha256::new().chain_update(node).chain_update(b"/").chain_update(key).finalize().into()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn domain(number: u32) -> Domain {
        format!("d{number}.example").parse().unwrap()
    }

    /// Four hashed lanes, and `lanes` for the mail to gmail.com and googlemail.com.
    fn with_own(lanes: u32) -> LaneMap {
        let own = OwnLanes {
            name: "gmail".parse().unwrap(),
            domains: ["gmail.com", "googlemail.com"].map(|name| name.parse().unwrap()).into(),
            lanes,
        };
        LaneMap::new(4, &[own])
    }

    fn gmail() -> Domain {
        "gmail.com".parse().unwrap()
    }

    #[test]
    fn domains_spread_over_the_lanes_and_few_move_when_one_is_added() {
        let four = LaneMap::new(4, &[]);
        let five = LaneMap::new(5, &[]);
        let mut sizes: HashMap<&Lane, u32> = HashMap::new();
        let mut moved: u32 = 0;
        for number in 0..2000 {
            let domain = domain(number);
            let job = JobId::fresh();
            *sizes.entry(four.lane(&domain, job)).or_default() += 1;
            moved += u32::from(four.lane(&domain, job) != five.lane(&domain, job));
        }
        assert!(
            sizes.len() == 4 && sizes.values().all(|size| (400..600).contains(size)),
            "{sizes:?}"
        );
        assert!((300..500).contains(&moved), "{moved}");
    }

    #[test]
    fn there_are_half_as_many_overflow_lanes() {
        let map = LaneMap::new(3, &[]);
        assert!(map.overflow(&"acme".parse().unwrap()).is_overflow());
        assert_eq!(map.lanes().filter(|lane| lane.is_overflow()).count(), 2);
        assert_eq!(map.lanes().count(), 5);
    }

    #[test]
    fn few_jobs_move_when_a_lane_is_added() {
        let four = with_own(4);
        let five = with_own(5);
        let mut sizes: HashMap<&Lane, u32> = HashMap::new();
        let mut moved: u32 = 0;
        for _ in 0..2000 {
            let job = JobId::fresh();
            let lane = four.lane(&gmail(), job);
            *sizes.entry(lane).or_default() += 1;
            moved += u32::from(lane != five.lane(&gmail(), job));
        }
        assert!(
            sizes.len() == 4 && sizes.values().all(|size| (400..600).contains(size)),
            "{sizes:?}"
        );
        assert!(sizes.keys().all(|lane| lane.owner() == Some(&gmail())));
        assert!((300..500).contains(&moved), "{moved}");
    }

    #[test]
    fn a_providers_domains_share_its_lanes_and_no_other_domain_does() {
        let map = with_own(2);
        let before = LaneMap::new(4, &[]);
        let job = JobId::fresh();
        let lane = map.lane(&"googlemail.com".parse().unwrap(), job);
        assert_eq!(lane, map.lane(&gmail(), job));
        for other in ["mail.gmail.com", "gmail.co", "d1.example"] {
            let other = other.parse().unwrap();
            assert_eq!(map.lane(&other, job), before.lane(&other, job));
        }
    }

    #[test]
    fn candidate_lanes_include_former_lanes() {
        let now = with_own(5);
        let then = with_own(2);
        let at_first = LaneMap::new(4, &[]);
        let mut has_moved = HashSet::new();
        for _ in 0..100 {
            let job = JobId::fresh();
            let candidate_lanes = now.candidate_lanes(&gmail(), job);
            assert_eq!(candidate_lanes.first(), Some(&now.lane(&gmail(), job)));
            assert!(candidate_lanes.contains(&then.lane(&gmail(), job)));
            assert_eq!(candidate_lanes.last(), Some(&at_first.lane(&gmail(), job)));
            has_moved.insert(now.lane(&gmail(), job) != then.lane(&gmail(), job));
        }
        assert_eq!(has_moved.len(), 2, "some jobs moved and some did not");
        let other = domain(1);
        let job = JobId::fresh();
        assert_eq!(now.candidate_lanes(&other, job), [now.lane(&other, job)]);
    }
}

//! Decides which worker pulls which lane. All workers that know the same workers get the same result (ADR 3).

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use super::map::weight;
use crate::{Lane, LaneMap};

impl LaneMap {
    /// The lanes of `worker` while `workers` are alive.
    ///
    /// Workers have nearly the same number of lanes, and every worker has at least one. Workers share a lane only if
    /// there are more workers than lanes. When a worker starts or stops, few lanes move. The own lanes of a provider
    /// have one worker each, and are spread over as many workers as possible.
    pub fn owned_by(&self, worker: &str, workers: &BTreeSet<String>) -> Vec<&Lane> {
        let (own, shared): (Vec<&Lane>, Vec<&Lane>) =
            self.lanes().partition(|lane| lane.owner().is_some());
        let (overflow, hashed): (Vec<&Lane>, Vec<&Lane>) =
            shared.into_iter().partition(|lane| lane.is_overflow());
        let mut owned = distribute(&hashed, worker, workers);
        owned.extend(distribute(&overflow, worker, workers));
        owned.extend(spread(&own, worker, workers));
        owned
    }
}

/// Returns `worker`'s part of the providers' own lanes. Each lane goes to the worker with the
/// fewest lanes of that provider. Ties go to the worker with the fewest of `lanes`, then to the
/// highest rendezvous weight.
fn spread<'a>(lanes: &[&'a Lane], worker: &str, workers: &BTreeSet<String>) -> Vec<&'a Lane> {
    let mut assigned: Vec<(&'a Lane, &str)> = Vec::new();
    for lane in lanes {
        let rank = |worker: &String| {
            let own = assigned.iter().filter(|(_, assignee)| assignee == worker);
            let same = own.clone().filter(|(own, _)| own.owner() == lane.owner());
            let priority = Reverse(weight(worker, lane.key()));
            (same.count(), own.count(), priority)
        };
        if let Some(assignee) = workers.iter().min_by_key(|worker| rank(worker)) {
            assigned.push((*lane, assignee.as_str()));
        }
    }
    let own = assigned.into_iter().filter(|(_, assignee)| *assignee == worker);
    own.map(|(lane, _)| lane).collect()
}

/// Returns `worker`'s part of `lanes`. Pairs lanes with workers, highest rendezvous weight first.
/// The first round assigns equal shares, and the second assigns the remainder.
fn distribute<'a>(lanes: &[&'a Lane], worker: &str, workers: &BTreeSet<String>) -> Vec<&'a Lane> {
    let mut pairs: Vec<(&'a Lane, &str)> = lanes
        .iter()
        .flat_map(|lane| workers.iter().map(|worker| (*lane, worker.as_str())))
        .collect();
    pairs.sort_by_cached_key(|(lane, worker)| Reverse(weight(worker, lane.key())));
    let lanes = lanes.len().max(1);
    let workers = workers.len().max(1);
    let rounds = [
        ((workers / lanes).max(1), (lanes / workers).max(1)),
        (workers.div_ceil(lanes), lanes.div_ceil(workers)),
    ];
    let mut pullers: HashMap<&str, usize> = HashMap::new();
    let mut lane_counts: HashMap<&str, usize> = HashMap::new();
    let mut assigned: HashSet<(&str, &str)> = HashSet::new();
    for (per_lane, per_worker) in rounds {
        for (lane, puller) in &pairs {
            let pulled_by = pullers.entry(lane.key()).or_default();
            let pulls = lane_counts.entry(puller).or_default();
            let is_new = !assigned.contains(&(lane.key(), *puller));
            if is_new && *pulled_by < per_lane && *pulls < per_worker {
                *pulled_by += 1;
                *pulls += 1;
                assigned.insert((lane.key(), puller));
            }
        }
    }
    let own = pairs
        .iter()
        .filter(|(lane, puller)| *puller == worker && assigned.contains(&(lane.key(), *puller)));
    own.map(|(lane, _)| *lane).collect()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::OwnLanes;

    fn workers(count: usize) -> BTreeSet<String> {
        (0..count).map(|number| format!("worker{number}")).collect()
    }

    /// Each worker's hashed lanes.
    fn assignment(lanes: u32, workers: &BTreeSet<String>) -> Vec<Vec<String>> {
        let map = LaneMap::new(lanes, &[]);
        let hashed = |worker: &String| {
            let owned = map.owned_by(worker, workers).into_iter();
            let hashed = owned.filter(|lane| !lane.is_overflow());
            hashed.map(|lane| lane.key().to_owned()).collect()
        };
        workers.iter().map(hashed).collect()
    }

    #[test]
    fn every_lane_has_a_worker_and_every_worker_a_lane() {
        for lanes in 1..=12 {
            for count in 1..=12 {
                let assignment = assignment(lanes, &workers(count));
                let lanes = lanes as usize;
                let all: BTreeSet<&String> = assignment.iter().flatten().collect();
                assert_eq!(all.len(), lanes, "{lanes} lanes, {count} workers");
                assert!(assignment.iter().all(|owned| !owned.is_empty()));
                let most = assignment.iter().map(Vec::len).max().unwrap();
                let least = assignment.iter().map(Vec::len).min().unwrap();
                assert!(most - least <= 1, "{assignment:?}");
                if count <= lanes {
                    assert_eq!(assignment.iter().flatten().count(), lanes, "one worker a lane");
                }
            }
        }
    }

    /// Each worker's lanes of three providers, which have one, two and three own lanes.
    fn provider_assignment(workers: &BTreeSet<String>) -> Vec<Vec<String>> {
        let provider = |lanes| OwnLanes {
            name: format!("p{lanes}").parse().unwrap(),
            domains: vec![format!("p{lanes}.example").parse().unwrap()],
            lanes,
        };
        let own = [1, 2, 3].map(provider);
        let map = LaneMap::new(4, &own);
        let own = |worker: &String| {
            let owned = map.owned_by(worker, workers).into_iter();
            let own = owned.filter(|lane| lane.owner().is_some());
            own.map(|lane| lane.key().to_owned()).collect()
        };
        workers.iter().map(own).collect()
    }

    #[test]
    fn own_lanes_spread_over_workers() {
        for count in 1..=12 {
            let assignment = provider_assignment(&workers(count));
            let all: Vec<&String> = assignment.iter().flatten().collect();
            let different: BTreeSet<&String> = all.iter().copied().collect();
            assert_eq!((all.len(), different.len()), (6, 6), "{assignment:?}");
            for (provider, lanes) in [("p1-", 1), ("p2-", 2), ("p3-", 3)] {
                let of = |owned: &&Vec<String>| owned.iter().any(|lane| lane.starts_with(provider));
                assert_eq!(
                    assignment.iter().filter(of).count(),
                    lanes.min(count),
                    "{assignment:?}"
                );
            }
            let most = assignment.iter().map(Vec::len).max();
            assert!(most <= Some(6_usize.div_ceil(count) + 1), "{assignment:?}");
        }
    }

    #[test]
    fn other_workers_keep_most_lanes_when_one_leaves() {
        let before = workers(4);
        let mut after = before.clone();
        after.remove("worker3");
        let had = assignment(8, &before);
        let has = assignment(8, &after);
        let kept = |(had, has): (&Vec<String>, &Vec<String>)| {
            had.iter().filter(|lane| has.contains(lane)).count()
        };
        let kept: usize = had.iter().zip(&has).map(kept).sum();
        assert!(kept >= 5, "{had:?} then {has:?}");
    }
}

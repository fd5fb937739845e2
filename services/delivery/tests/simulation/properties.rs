//! What must hold in every world. Each check returns its violations, in words.

use std::collections::BTreeSet;
use std::time::Duration;

use model::EventKind;

use crate::run::Outcome;
use crate::world::{BLOCKS_END, Behaviour, Campaign, GOOGLE, World};

/// "A few seconds": a worker takes 5 s to find that a job cannot proceed, and lists the waitlists once a second.
const FEW_SECONDS: Duration = Duration::from_secs(10);
/// The longest that a destination is idle while mail waits for it and the worker has time.
const LONGEST_IDLE: Duration = Duration::from_secs(20);
/// Of two tenants with a backlog for the same bottleneck, neither gets more than this multiple of the other.
const LARGEST_RATIO: f64 = 1.5;
/// A backlog takes at most this multiple of the time that its provider's rate limit requires.
const LARGEST_SLOWDOWN: f64 = 1.3;
/// A rate-limited site gets its first five connections, and may double them once. Its limit is 20.
const MOST_THROTTLED_CONNECTIONS: usize = 10;
/// The attempts that one worker may make for one campaign at a domain that blocks it.
const BLOCKED_ATTEMPTS: u32 = 100;
/// A domain is paused after this many refusals.
const MIN_BACKLOG: u32 = 10;
/// With its jitter. The jobs of named campaigns begin with their second attempt.
const SECOND_RETRY_DELAY: Duration = Duration::from_secs(360);
/// The jobs that ingest can make ready without a worker: five credits, the reserve, and those in flight.
const MOST_UNPULLED: usize = 6 * 128 + 512;

pub(crate) fn violations(world: &World, outcome: &Outcome, control: &Outcome) -> Vec<String> {
    let checks = [
        ("isolation", isolation(world, outcome, control)),
        ("fairness", fairness(world, outcome)),
        ("work conservation", work_conservation(world, outcome)),
        ("throughput", throughput(world, outcome)),
        ("backoff", backoff(world, outcome)),
        ("safety", safety(world, outcome)),
    ];
    let named = checks.into_iter().flat_map(|(property, violations)| {
        violations.into_iter().take(3).map(move |violation| format!("{property}: {violation}"))
    });
    named.collect()
}

/// A probe arrives at most a few seconds later than without all campaigns.
fn isolation(world: &World, outcome: &Outcome, control: &Outcome) -> Vec<String> {
    let arrivals = outcome.accepted[world.campaigns.len()..].iter().zip(&control.accepted);
    let late = world.probes.iter().zip(arrivals).filter_map(|(probe, (arrived, alone))| {
        let Campaign { tenant, submitted_at, group, .. } = probe;
        let how = match (arrived.first(), alone.first()) {
            (Some((_, at)), Some((_, alone))) if *at <= *alone + FEW_SECONDS => return None,
            (Some((_, at)), Some((_, alone))) => {
                format!("arrived {:.0?} later than alone", *at - *alone)
            }
            (None, _) | (_, None) => "did not arrive".to_owned(),
        };
        Some(format!("the message of tenant {tenant} to group {group} at {submitted_at:.0?} {how}"))
    });
    late.collect()
}

/// Two tenants get equal shares while both have a backlog of one class for the same bottleneck.
fn fairness(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    let campaigns = || world.campaigns.iter().zip(&outcome.accepted);
    let is_alone = |campaign: &Campaign| {
        world.campaigns.iter().filter(|other| other.tenant == campaign.tenant).count() == 1
    };
    for ((one, of_one), (other, of_other)) in
        campaigns().flat_map(|one| campaigns().map(move |other| (one, other)))
    {
        let is_pair = one.tenant < other.tenant && one.class == other.class;
        if !(is_pair && is_alone(one) && is_alone(other) && share_bottleneck(world, one, other)) {
            continue;
        }
        // The last jobs of a campaign are no backlog.
        let end =
            |accepted: &[(u32, Duration)]| accepted.get(accepted.len() * 3 / 4).map(|it| it.1);
        let from = start(world, one).max(start(world, other)) + FEW_SECONDS;
        let until = end(of_one).min(end(of_other)).unwrap_or_default();
        let counts = [of_one, of_other].map(|accepted| count(accepted, from, until) as f64);
        if until >= from + FEW_SECONDS
            && counts[0].max(counts[1]) > LARGEST_RATIO * counts[0].min(counts[1])
        {
            violations.push(format!(
                "from {from:.0?} to {until:.0?}, tenants {} and {} sent {} and {} messages",
                one.tenant, other.tenant, counts[0], counts[1]
            ));
        }
    }
    violations
}

/// Whether both wait for one provider's limit, or for the only worker.
fn share_bottleneck(world: &World, one: &Campaign, other: &Campaign) -> bool {
    let is_fast = |campaign: &Campaign| {
        let group = &world.groups[campaign.group];
        group.behaviour == Behaviour::Works && !group.is_at_google
    };
    let is_limited = matches!(world.groups[one.group].behaviour, Behaviour::Limited(_));
    one.group == other.group && is_limited
        || is_fast(one) && is_fast(other) && world.workers.len() == 1 && world.capacity < 200
}

/// A group that works is not idle while mail waits for it, unless the worker is busy.
fn work_conservation(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    for (campaign, own) in world.campaigns.iter().zip(&outcome.accepted) {
        let group = &world.groups[campaign.group];
        if !matches!(group.behaviour, Behaviour::Works | Behaviour::Limited(_)) {
            continue;
        }
        let to_group = world.campaigns.iter().zip(&outcome.accepted);
        let to_group = to_group.filter(|(other, _)| other.group == campaign.group);
        let mut times: Vec<Duration> = to_group.flat_map(|(_, all)| all).map(|it| it.1).collect();
        let waiting = start(world, campaign)..=own.last().map_or(Duration::ZERO, |it| it.1);
        times.retain(|at| waiting.contains(at));
        times.push(*waiting.start());
        times.sort_unstable();
        for gap in times.windows(2).filter(|gap| gap[1] - gap[0] > LONGEST_IDLE) {
            let others: usize = outcome.accepted.iter().map(|all| count(all, gap[0], gap[1])).sum();
            // Refused attempts take the worker's time, too, and are not in the ledger.
            let is_refusing = |other: &Campaign| {
                let behaviour = world.groups[other.group].behaviour;
                behaviour == Behaviour::Greylists && other.tenant == campaign.tenant
            };
            let possible = (gap[1] - gap[0]).as_secs_f64() * f64::from(world.capacity);
            let google = |other: &Campaign| world.groups[other.group].is_at_google;
            let shares_provider = |other: &Campaign| {
                other.group != campaign.group && google(campaign) && google(other)
            };
            let is_excused =
                world.campaigns.iter().any(|it| is_refusing(it) || shares_provider(it));
            if (others as f64) < possible / 2.0 && !is_excused {
                violations.push(format!(
                    "group {} was idle from {:.0?} to {:.0?}, while mail of tenant {} waited",
                    campaign.group, gap[0], gap[1], campaign.tenant
                ));
            }
        }
    }
    violations
}

/// A backlog that waits only for a rate limit returns from its waitlist as fast as the limit allows, and needs few
/// connections.
fn throughput(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    if let [campaign] = &world.campaigns[..]
        && let Behaviour::Limited(rate) = world.groups[campaign.group].behaviour
        && let [(_, first), .., (_, last)] = outcome.accepted[0][..]
    {
        let connections = outcome.most_connections[campaign.group];
        let allowed = MOST_THROTTLED_CONNECTIONS * world.workers.len();
        if world.groups[campaign.group].domains == 1 && connections > allowed {
            violations.push(format!("{connections} connections for {rate} messages a second"));
        }
        let ideal = Duration::from_secs(1) * campaign.messages / rate;
        if last - first > ideal.mul_f64(LARGEST_SLOWDOWN) {
            violations
                .push(format!("the campaign took {:.0?} instead of {ideal:.0?}", last - first));
        }
    }
    violations
}

/// A domain that blocks mail sees few attempts, and gets mail again soon after the block. So does one that
/// has replaced a dead MX host.
fn backoff(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    for (number, group) in world.groups.iter().enumerate() {
        let campaigns = world.campaigns.iter().zip(&outcome.accepted);
        let campaigns: Vec<_> = campaigns.filter(|(it, _)| it.group == number).collect();
        let senders = (campaigns.len() * world.workers.len()) as u32;
        let blocked = outcome.blocked[number];
        if blocked > BLOCKED_ATTEMPTS * senders * group.domains {
            violations.push(format!("group {number} has refused {blocked} attempts"));
        }
        let first = campaigns.iter().filter_map(|(_, all)| Some(all.first()?.1)).min();
        // A few messages for each domain show no block, and follow the retry schedule.
        let is_paused = campaigns.iter().any(|(it, _)| it.messages >= MIN_BACKLOG * group.domains);
        let latest = BLOCKS_END + if is_paused { BLOCKS_END } else { SECOND_RETRY_DELAY };
        if let Some(first) = first.filter(|first| blocked > 0 && *first > latest) {
            violations.push(format!("group {number} got its first mail at {first:.0?}"));
        }
    }
    for (campaign, accepted) in world.campaigns.iter().zip(&outcome.accepted) {
        let half = accepted.get(campaign.messages as usize / 2);
        let is_late = match world.groups[campaign.group].behaviour {
            Behaviour::Moves => half.is_none_or(|(_, at)| *at > 10 * BLOCKS_END),
            Behaviour::MovesFromBlock => {
                accepted.last().is_none_or(|(_, at)| *at > 15 * BLOCKS_END)
            }
            _ => false,
        };
        if is_late {
            violations
                .push(format!("the backlog of group {} stayed at its old MX host", campaign.group));
        }
    }
    violations
}

/// Every job has one outcome, mail to working destinations arrives once, limits hold, and memory is bounded.
fn safety(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    let all = || world.campaigns.iter().chain(&world.probes).zip(&outcome.accepted);
    for (number, (campaign, accepted)) in all().enumerate() {
        let different = accepted.iter().map(|it| it.0).collect::<BTreeSet<_>>().len();
        let expected = match world.groups[campaign.group].behaviour {
            Behaviour::Hostile(_) => different,
            behaviour if behaviour.is_failing() => 0,
            _ => campaign.messages as usize,
        };
        if (different, accepted.len()) != (expected, expected) {
            let copies = accepted.len();
            violations.push(format!(
                "{different} of the {expected} messages of campaign {number} arrived, in {copies} copies"
            ));
        }
    }
    let jobs: usize = all().map(|(campaign, _)| campaign.messages as usize).sum();
    let delivered =
        outcome.events.iter().filter(|event| event.kind == EventKind::Delivered).count();
    let ledger: usize = outcome.accepted.iter().map(Vec::len).sum();
    if (outcome.events.len(), delivered, outcome.left) != (jobs, ledger, 0) {
        violations.push(format!(
            "{} of {jobs} jobs have ended, {delivered} as delivered; the ledger has {ledger}, and the queue {} messages",
            outcome.events.len(),
            outcome.left
        ));
    }
    for (number, group) in world.groups.iter().enumerate().skip(GOOGLE + 1) {
        let Behaviour::Limited(rate) = group.behaviour else {
            continue;
        };
        let to_group = all().filter(|(campaign, _)| campaign.group == number);
        let mut times: Vec<Duration> = to_group.flat_map(|(_, all)| all).map(|it| it.1).collect();
        times.sort_unstable();
        // A second's burst, and the messages whose tokens are a moment older.
        let allowed = rate as usize * (FEW_SECONDS.as_secs() as usize + 4);
        if let Some(run) =
            times.windows(allowed).find(|run| run[allowed - 1] - run[0] < FEW_SECONDS)
        {
            violations.push(format!("group {number} got over {rate} a second at {:.0?}", run[0]));
        }
    }
    // A worker that stops gives its jobs back.
    if outcome.most_unpulled > MOST_UNPULLED + world.window {
        violations.push(format!("a stream had a backlog of {} ready jobs", outcome.most_unpulled));
    }
    // A pull can bring one more batch of 64 jobs for each stream.
    if outcome.most_in_progress > world.window + 64 * 4 * world.lanes as usize {
        violations.push(format!("a worker had {} jobs in progress", outcome.most_in_progress));
    }
    violations
}

/// From when on the mail of `campaign` can leave.
fn start(world: &World, campaign: &Campaign) -> Duration {
    campaign.due_at().max(world.workers[0].0)
}

fn count(accepted: &[(u32, Duration)], from: Duration, until: Duration) -> usize {
    accepted.iter().filter(|(_, at)| (from..until).contains(at)).count()
}

/// The world, and how many messages of each campaign were accepted in each 5 seconds.
pub(crate) fn timeline(world: &World, outcome: &Outcome) -> String {
    const STEP: Duration = Duration::from_secs(5);
    let World { window, capacity, lanes, workers, dns_delay, .. } = world;
    let mut lines = vec![format!(
        "window {window}, {capacity} messages a second, {lanes} lanes, workers {workers:?}, DNS {dns_delay:?}"
    )];
    for (campaign, accepted) in world.campaigns.iter().zip(&outcome.accepted) {
        let counts =
            (0..24).map(|step| count(accepted, STEP * step, STEP * (step + 1)).to_string());
        lines.push(format!("{campaign:?}\n  {:?}", world.groups[campaign.group]));
        lines.push(format!("  accepted: {}", counts.collect::<Vec<_>>().join(" ")));
    }
    lines.join("\n")
}

//! Decides in which lane a job waits: in its own, unless its tenant has more than its share there (ADR 11).
//!
//! Jobs leave a lane in order. A campaign that arrives faster than it can be sent would delay all later mail in the
//! lane, also of other tenants and for other domains. So if a lane holds more than it sends in a second, a tenant's
//! further jobs for a domain go to an overflow lane (ADR 11).

use std::collections::HashMap;

use model::{Class, Domain, Job, Tenant};
use parking_lot::Mutex;
use queue::{Backlog, Backlogs, Lane, LaneMap};
use tokio::time::Instant;

/// A lane is long if it has more ready jobs than leave it in a second. That threshold is clamped to
/// these two values.
const MIN_LONG_BACKLOG: f64 = 250.0;
const MAX_SHORT_BACKLOG: f64 = 2000.0;
/// The cap on a measured rate, in jobs per second.
const MAX_RATE: f64 = 10_000.0;
/// The half-life of the rate's moving average, in seconds. Jobs leave in bursts, up to a second
/// apart.
const RATE_HALF_LIFE: f64 = 1.0;
/// While a lane is short, its rate decays to [`MIN_LONG_BACKLOG`] with this half-life, in seconds.
/// The next destination may be slower.
const IDLE_HALF_LIFE: f64 = 10.0;
/// Departures are extrapolated for at most this many seconds after the last report.
const MAX_EXTRAPOLATION: f64 = 1.0;
/// The jobs that one tenant may have in a long lane for one domain.
const TENANT_SHARE: f64 = 500.0;

/// Chooses each job's lane; one for the whole service.
pub(crate) struct LaneChooser {
    lanes: LaneMap,
    backlogs: Backlogs,
    loads: Mutex<HashMap<(String, Class), LaneLoad>>,
}

/// This process's estimate of the load of one lane and class.
struct LaneLoad {
    /// The last backlog that nats-server reported.
    reported: Option<Backlog>,
    /// Jobs that this process has added since then.
    added: f64,
    /// Jobs that leave the lane per second.
    rate: f64,
    /// An estimate of this process's jobs that are still in the lane, by tenant and domain.
    shares: HashMap<(Tenant, Domain), f64>,
}

impl LaneLoad {
    /// The load before the first report.
    fn new() -> Self {
        Self { reported: None, added: 0.0, rate: MIN_LONG_BACKLOG, shares: HashMap::new() }
    }

    /// Updates the estimates from a reported backlog. Ignores a stale one.
    fn update(&mut self, backlog: Backlog) {
        let before = self.reported;
        if before.is_some_and(|before| before.at >= backlog.at) {
            return;
        }
        self.reported = Some(backlog);
        self.added = 0.0;
        let Some(before) = before else {
            return;
        };
        let jobs = backlog.jobs as f64;
        let left = backlog.left.saturating_sub(before.left) as f64;
        let seconds = backlog.at.saturating_duration_since(before.at).as_secs_f64();
        let rate = (left / seconds).min(MAX_RATE);
        if rate > self.rate || before.jobs as f64 >= MIN_LONG_BACKLOG {
            self.rate += (rate - self.rate) * (1.0 - 0.5_f64.powf(seconds / RATE_HALF_LIFE));
        } else {
            // The lane was short, so the sample understates its capacity. Decay slowly.
            self.rate += (MIN_LONG_BACKLOG - self.rate).min(0.0)
                * (1.0 - 0.5_f64.powf(seconds / IDLE_HALF_LIFE));
        }
        self.scale_shares(jobs / (jobs + left).max(1.0));
    }

    /// Scales all shares by `factor`, the fraction of jobs that is still in the lane.
    fn scale_shares(&mut self, factor: f64) {
        self.shares.retain(|_, share| {
            *share *= factor;
            *share >= 0.5
        });
    }

    /// Admits and counts a job, unless the lane is long and the tenant has used its share.
    fn admits(&mut self, tenant: &Tenant, to: &Domain, now: Instant) -> bool {
        let is_long = self.jobs(now) > self.rate.clamp(MIN_LONG_BACKLOG, MAX_SHORT_BACKLOG);
        let share = self.shares.entry((tenant.clone(), to.clone())).or_default();
        if is_long && *share >= TENANT_SHARE {
            return false;
        }
        *share += 1.0;
        self.added += 1.0;
        true
    }

    /// Estimates the number of ready jobs.
    fn jobs(&self, now: Instant) -> f64 {
        let Some(reported) = self.reported else {
            return self.added;
        };
        let seconds = now.saturating_duration_since(reported.at).as_secs_f64();
        (reported.jobs as f64 + self.added - self.rate * seconds.min(MAX_EXTRAPOLATION)).max(0.0)
    }
}

impl LaneChooser {
    pub(crate) fn new(lanes: LaneMap, backlogs: Backlogs) -> Self {
        Self { lanes, backlogs, loads: Mutex::default() }
    }

    /// Chooses the lane for `job` and counts it there. Call it once for each job.
    pub(crate) fn choose(&self, job: &Job) -> &Lane {
        let to = job.destination();
        let lane = self.lanes.lane(to, job.id);
        let backlog = self.backlogs.of(lane, job.class);
        let mut loads = self.loads.lock();
        let load = loads.entry((lane.key().to_owned(), job.class)).or_insert_with(LaneLoad::new);
        if let Some(backlog) = backlog {
            load.update(backlog);
        }
        if load.admits(&job.tenant, to, Instant::now()) { lane } else { self.overflow(job) }
    }

    /// The regular lane of `job`, regardless of its backlog.
    pub(crate) fn regular_lane(&self, job: &Job) -> &Lane {
        self.lanes.lane(job.destination(), job.id)
    }

    /// The overflow lane for `job`.
    fn overflow(&self, job: &Job) -> &Lane {
        self.lanes.overflow(&job.tenant)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use bytes::Bytes;
    use model::{Body, Dsn, JobId, Labels, MessageId, Packing, RecipientKey, Timestamp};
    use queue::OwnLanes;

    use super::*;

    /// A bulk message of `tenant` to `domain`.
    fn job(tenant: &str, domain: &str) -> Job {
        Job {
            id: JobId::fresh(),
            message_id: MessageId::fresh(),
            tenant: tenant.parse().unwrap(),
            class: Class::Bulk,
            sender: None,
            from_domain: "shop.example".parse().unwrap(),
            recipient: format!("ann@{domain}").parse().unwrap(),
            recipient_key: RecipientKey::from_bytes([0; 8]),
            attempt: 0,
            accepted_at: Timestamp::UNIX_EPOCH,
            send_at: None,
            expires_at: Timestamp::UNIX_EPOCH,
            labels: Labels::default(),
            pool: None,
            dsn: Dsn::default(),
            require_tls: false,
            tls_optional: false,
            wants_bounce_mail: false,
            traceparent: String::new(),
            checksum: [0; 16],
            recipient_header: Bytes::new(),
            body_size: 0,
            is_tracked: false,
            values: Vec::new(),
            postponed_for: None,
            summary: std::sync::Arc::default(),
            packing: Packing::Plain,
            body: Body::Inline(Bytes::new()),
        }
    }

    /// In how many of `count` cases each lane was chosen.
    fn chosen(
        chooser: &LaneChooser,
        tenant: &str,
        domain: &str,
        count: u64,
    ) -> BTreeMap<String, u64> {
        let mut chosen = BTreeMap::new();
        for _ in 0..count {
            let lane = chooser.choose(&job(tenant, domain)).key().to_owned();
            *chosen.entry(lane).or_default() += 1;
        }
        chosen
    }

    #[test]
    fn own_lanes_overflow_one_by_one() {
        let own = OwnLanes {
            name: "gmail".parse().unwrap(),
            domains: vec!["gmail.example".parse().unwrap()],
            lanes: 2,
        };
        let lanes = LaneMap::new(1, &[own]);
        let chooser = LaneChooser::new(lanes, Backlogs::default());
        let many = chosen(&chooser, "many", "gmail.example", 5000);
        let room = TENANT_SHARE as u64;
        let expected = [
            ("gmail-0".to_owned(), room),
            ("gmail-1".to_owned(), room),
            ("o0".to_owned(), 5000 - 2 * room),
        ];
        assert_eq!(many, expected.into());
        let few = chosen(&chooser, "few", "gmail.example", 100);
        assert!(!few.contains_key("o0"), "{few:?}");
        let elsewhere = chosen(&chooser, "many", "a.example", 100);
        assert_eq!(elsewhere, [("h0".to_owned(), 100)].into());
    }

    /// A lane whose backlog is polled twice a second.
    struct PolledLane {
        load: LaneLoad,
        last: Backlog,
        now: Instant,
    }

    impl PolledLane {
        /// A lane that was empty at the first poll.
        fn new() -> Self {
            let now = Instant::now();
            let last = Backlog { at: now, jobs: 0, left: 0 };
            let mut load = LaneLoad::new();
            load.update(last);
            Self { load, last, now }
        }

        /// The next poll: `jobs` wait, and `left` have left since the last one.
        fn update(&mut self, jobs: u64, left: u64) {
            self.last = Backlog {
                at: self.last.at + Duration::from_millis(500),
                jobs,
                left: self.last.left + left,
            };
            self.now = self.last.at;
            self.load.update(self.last);
        }

        /// How many of `count` it admits now.
        fn admitted(&mut self, tenant: &str, domain: &str, count: u64) -> u64 {
            let tenant = tenant.parse().unwrap();
            let domain = domain.parse().unwrap();
            let admitted = (0..count).filter(|_| self.load.admits(&tenant, &domain, self.now));
            admitted.count() as u64
        }
    }

    #[test]
    fn a_lane_that_keeps_up_admits_every_job() {
        let mut lane = PolledLane::new();
        for second in 0..100 {
            let mut came = 0;
            for _ in 0..10 {
                came += lane.admitted("acme", "a.example", 90);
                lane.now += Duration::from_millis(50);
            }
            assert!(came == 900 || second < 12, "{came} after {second} times");
            lane.update(came, came);
        }
    }

    #[test]
    fn each_tenant_and_domain_has_its_own_share_of_a_long_lane() {
        let mut lane = PolledLane::new();
        let many = lane.admitted("many", "a.example", 1_000_000);
        assert_eq!(many, 500, "it is long by then");
        lane.update(5000, 0);
        assert_eq!(lane.admitted("many", "a.example", 100), 0);
        assert_eq!(lane.admitted("few", "a.example", 1000), 500);
        assert_eq!(lane.admitted("many", "b.example", 100), 100);
    }

    #[test]
    fn a_campaign_keeps_to_its_share_of_a_slow_lane() {
        let mut lane = PolledLane::new();
        let mut jobs = lane.admitted("many", "a.example", 2500);
        for second in 0..100 {
            let left = jobs.min(75);
            jobs -= left;
            lane.update(jobs, left);
            jobs += lane.admitted("many", "a.example", 2500);
            assert!((400..=510).contains(&jobs), "{jobs} after {second} times");
        }
    }

    #[test]
    fn small_senders_never_overflow() {
        let mut lane = PolledLane::new();
        for _ in 0..5000 {
            lane.update(300, 5);
            assert_eq!(lane.admitted("few", "a.example", 1), 1);
        }
    }

    #[test]
    fn departed_jobs_are_not_counted() {
        let mut lane = PolledLane::new();
        lane.update(5000, 1000);
        lane.load.rate = 2000.0;
        let jobs = |ms| {
            let later = lane.last.at + Duration::from_millis(ms);
            lane.load.jobs(later)
        };
        let estimates = [jobs(0), jobs(250), jobs(1000), jobs(5000)];
        assert_eq!(estimates, [5000.0, 4500.0, 3000.0, 3000.0]);
    }

    #[test]
    fn the_rate_averages_out_bursts() {
        let mut lane = PolledLane::new();
        for _ in 0..20 {
            lane.update(1000, 200);
        }
        assert!((395.0..405.0).contains(&lane.load.rate));
        for _ in 0..20 {
            lane.update(1000, 0);
            lane.update(1000, 400);
        }
        assert!((300.0..500.0).contains(&lane.load.rate));
    }

    #[test]
    fn the_rate_of_a_short_lane_decays_slowly() {
        let mut lane = PolledLane::new();
        lane.update(10, 1_000_000);
        let fast = lane.load.rate;
        assert!((2000.0..MAX_RATE).contains(&fast));
        for _ in 0..10 {
            lane.update(10, 10);
        }
        assert!((0.7 * fast..0.8 * fast).contains(&lane.load.rate));
        for _ in 0..1000 {
            lane.update(10, 10);
        }
        assert!((MIN_LONG_BACKLOG..MIN_LONG_BACKLOG + 1.0).contains(&lane.load.rate));
    }

    #[test]
    fn a_stale_backlog_is_ignored() {
        let mut lane = PolledLane::new();
        lane.update(500, 0);
        let earlier = lane.last;
        lane.update(400, 100);
        lane.admitted("acme", "a.example", 7);
        lane.load.update(earlier);
        assert_eq!(lane.load.jobs(lane.last.at), 407.0);
    }
}

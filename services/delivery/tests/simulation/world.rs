//! Draws a world from a seed: destinations, the tenants' mail, and workers.
//!
//! Most worlds are scale models: the window and a worker's speed are a tenth or less of the real ones, so that a few
//! thousand messages are a backlog of half a minute.

use std::net::Ipv4Addr;
use std::time::Duration;

use model::Class;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// The group of a provider with a name and few connections, and that of any other. Both always work.
pub(crate) const GOOGLE: usize = 0;
const OTHER: usize = 1;
/// Single messages are submitted during this time.
const PROBING: Duration = Duration::from_secs(60);
pub(crate) const BLOCKS_END: Duration = Duration::from_secs(60);
/// Added to the number of a group, in the address of an MX host that the group has left.
pub(crate) const OLD_HOST: usize = 50;
pub(crate) const BODY: &[u8] = b"From: shop@sender.test\r\nSubject: Hello\r\n\r\nHello\r\n";
pub(crate) const ADDRESS_BLOCKED: &str = "554 5.7.1 your IP address is on our block list\r\n";
pub(crate) const TOO_FAST: &str = "450 4.7.1 rate limit exceeded, too many messages, slow down\r\n";

#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) window: usize,
    /// The messages that one worker can send in a second.
    pub(crate) capacity: u32,
    pub(crate) lanes: u32,
    /// When each worker starts and stops.
    pub(crate) workers: Vec<(Duration, Option<Duration>)>,
    pub(crate) dns_delay: Duration,
    pub(crate) groups: Vec<Group>,
    pub(crate) campaigns: Vec<Campaign>,
    /// Single messages to working destinations, from tenants that are below their fair share.
    pub(crate) probes: Vec<Campaign>,
}

/// Domains that behave alike. Each has an MX host of its own.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) behaviour: Behaviour,
    pub(crate) domains: u32,
    /// Whether the MX hosts are named like those of [`GOOGLE`], and so share its limits.
    pub(crate) is_at_google: bool,
    pub(crate) round_trip: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Works,
    /// The operator allows this many messages a second.
    Limited(u32),
    /// It refuses the messages beyond this many a second.
    HiddenLimit(u32),
    Greylists,
    /// It refuses all mail until [`BLOCKS_END`].
    Blocks(Block),
    /// A tenant's own domains at Google. Each accepts one message, and answers all others with this reply.
    Hostile(&'static str),
    /// Its MX record names a host that refuses connections, until [`BLOCKS_END`].
    Moves,
    /// The same with a host that blocks the sending domain for ever.
    MovesFromBlock,
    /// It never answers the final dot.
    Stalls,
    RefusesConnections,
    DropsPackets,
    SilentDns,
}

/// What a destination objects to, and when it says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Block {
    SourceAtGreeting,
    SourceAtRecipient,
    SendingDomain,
    Campaign,
}

/// Messages that are submitted together.
#[derive(Debug, Clone)]
pub(crate) struct Campaign {
    pub(crate) tenant: usize,
    pub(crate) class: Class,
    pub(crate) group: usize,
    pub(crate) messages: u32,
    pub(crate) submitted_at: Duration,
    pub(crate) start: Start,
    pub(crate) lifetime: Duration,
}

/// When a campaign may leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    AtOnce,
    Scheduled(Duration),
    /// It is suspended until this time.
    Resumed(Duration),
    /// It was deferred for long, and is retried at this time.
    Retried(Duration),
}

/// One domain of a group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Destination {
    pub(crate) group: usize,
    pub(crate) number: u32,
}

impl Behaviour {
    /// Whether it never accepts a message.
    pub(crate) fn is_failing(self) -> bool {
        matches!(
            self,
            Self::Stalls | Self::RefusesConnections | Self::DropsPackets | Self::SilentDns
        )
    }
}

impl Destination {
    /// The destination that `name` is the domain or the MX host of.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let (group, number) = name.split('.').next()?.strip_prefix('g')?.split_once('-')?;
        Some(Self { group: group.parse().ok()?, number: number.parse().ok()? })
    }

    pub(crate) fn domain(self) -> String {
        format!("g{}-{}.test", self.group, self.number)
    }

    pub(crate) fn mx_host(self, group: &Group) -> String {
        let zone = match group.behaviour {
            _ if group.is_at_google => "google.com".to_owned(),
            Behaviour::Blocks(_) => self.domain(),
            _ => format!("mx{}.test", self.group),
        };
        format!("g{}-{}.{zone}", self.group, self.number)
    }

    /// `kernel.c` reads the second byte.
    pub(crate) fn address(self, group: &Group) -> Ipv4Addr {
        let first = match group.behaviour {
            Behaviour::RefusesConnections => 100,
            Behaviour::DropsPackets => 200,
            _ => 0,
        };
        Ipv4Addr::from(10 << 24 | (first + self.group as u32) << 16 | (self.number + 1))
    }
}

impl Campaign {
    /// From when on its mail may be sent.
    pub(crate) fn due_at(&self) -> Duration {
        match self.start {
            Start::AtOnce => self.submitted_at,
            Start::Scheduled(at) | Start::Resumed(at) | Start::Retried(at) => at,
        }
    }
}

impl World {
    pub(crate) fn draw(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let window = one_of(rng, &[600, 600, 900, 10_000]);
        let first_worker = (seconds(one_of(rng, &[0, 0, 12])), None);
        let mut world = Self {
            window,
            capacity: window as u32 / 8,
            lanes: one_of(rng, &[1, 1, 1, 2, 4]),
            workers: vec![first_worker],
            dns_delay: Duration::from_millis(one_of(rng, &[1, 20, 80])),
            groups: vec![Group::working(1, rng), Group::working(3, rng)],
            campaigns: Vec::new(),
            probes: Vec::new(),
        };
        world.groups[GOOGLE].is_at_google = true;
        for _ in 0..one_of(rng, &[0, 0, 0, 1, 2]) {
            let start = seconds(rng.random_range(12..30));
            let stop = rng.random_bool(0.5).then(|| start + seconds(rng.random_range(5..30)));
            world.workers.push((start, stop));
        }
        let usual_class = one_of(rng, &Class::ALL);
        for _ in 0..rng.random_range(1..=3) {
            let class = if rng.random_bool(0.8) { usual_class } else { one_of(rng, &Class::ALL) };
            world.add_campaign(class, rng);
        }
        world.add_probes(usual_class, rng);
        world.add_blocks(rng);
        for campaign in &mut world.campaigns {
            if let Start::Scheduled(at) | Start::Resumed(at) = campaign.start
                && rng.random_bool(0.3)
            {
                campaign.start = Start::Retried(at);
            }
        }
        if rng.random_bool(0.1) {
            world.add_hostile_tenant(rng);
        }
        for group in &mut world.groups[OTHER + 1..] {
            if group.behaviour == Behaviour::Works && rng.random_bool(0.05) {
                // Only a domain with much mail is paused.
                group.behaviour =
                    if group.domains == 1 { Behaviour::MovesFromBlock } else { Behaviour::Moves };
            }
        }
        world
    }

    /// Turns some of the working groups into ones that block mail.
    fn add_blocks(&mut self, rng: &mut StdRng) {
        for group in &mut self.groups[OTHER + 1..] {
            if group.behaviour == Behaviour::Works && rng.random_bool(0.3) {
                let blocks =
                    [Block::SourceAtGreeting, Block::SourceAtRecipient, Block::SendingDomain];
                group.behaviour = Behaviour::Blocks(one_of(rng, &blocks));
                // At Google, these are customers with rules of their own.
                group.is_at_google |= rng.random_bool(0.3);
            }
        }
        // Content pauses only bulk mail.
        if self.campaigns.iter().all(|campaign| campaign.class == Class::Bulk) {
            for group in &mut self.groups[OTHER + 1..] {
                if group.behaviour == Behaviour::Works && rng.random_bool(0.15) {
                    group.behaviour = Behaviour::Blocks(Block::Campaign);
                }
            }
        }
    }

    /// Adds a tenant that tries to get the source paused at Google, while the others send nothing there.
    fn add_hostile_tenant(&mut self, rng: &mut StdRng) {
        let behaviour = Behaviour::Hostile(one_of(rng, &[ADDRESS_BLOCKED, TOO_FAST]));
        let domains = one_of(rng, &[4, 40]);
        self.groups.push(Group { behaviour, is_at_google: true, ..Group::working(domains, rng) });
        let class = one_of(rng, &Class::ALL);
        for (second, messages) in [(0, domains), (4, 200)] {
            self.campaigns.push(Campaign {
                tenant: 4,
                class,
                group: self.groups.len() - 1,
                messages,
                submitted_at: self.workers[0].0 + seconds(second),
                start: Start::AtOnce,
                lifetime: seconds(150),
            });
        }
        for probe in self.probes.iter_mut().filter(|probe| probe.group == GOOGLE) {
            probe.submitted_at += seconds(90);
        }
    }

    /// The same world with only the probes.
    pub(crate) fn control(&self) -> Self {
        Self { campaigns: Vec::new(), ..self.clone() }
    }

    fn add_campaign(&mut self, class: Class, rng: &mut StdRng) {
        let group = match self.campaigns.last() {
            Some(last) if rng.random_bool(0.3) => last.group,
            Some(_) | None => {
                self.groups.push(Group::draw(rng));
                self.groups.len() - 1
            }
        };
        let Group { behaviour, is_at_google, .. } = self.groups[group];
        let most = match behaviour {
            Behaviour::Limited(rate) | Behaviour::HiddenLimit(rate) => 50 * rate,
            Behaviour::Works | Behaviour::Greylists if is_at_google => 600,
            _ => 3000,
        };
        let submitted_at = seconds(rng.random_range(4..12));
        let later = submitted_at + seconds(rng.random_range(8..20));
        let starts = [Start::AtOnce, Start::AtOnce, Start::Scheduled(later), Start::Resumed(later)];
        self.campaigns.push(Campaign {
            tenant: rng.random_range(1..=3),
            class,
            group,
            messages: rng.random_range(most / 3..=most),
            submitted_at,
            start: one_of(rng, &starts),
            lifetime: seconds(if behaviour.is_failing() { 100 } else { 3600 }),
        });
    }

    /// Tenant 0 has no campaign. Another tenant sends probes if all its campaigns go to failing destinations.
    fn add_probes(&mut self, class: Class, rng: &mut StdRng) {
        let is_sent = |campaign: &&Campaign| !self.groups[campaign.group].behaviour.is_failing();
        let busy: Vec<usize> = self.campaigns.iter().filter(is_sent).map(|it| it.tenant).collect();
        let mut tenants: Vec<usize> =
            self.campaigns.iter().map(|it| it.tenant).chain([0]).collect();
        tenants.retain(|tenant| !busy.contains(tenant));
        tenants.dedup();
        for tenant in tenants {
            for second in (0..PROBING.as_secs()).step_by(3) {
                self.probes.push(Campaign {
                    tenant,
                    class,
                    group: if second % 2 == 0 { GOOGLE } else { OTHER },
                    messages: 1,
                    submitted_at: seconds(second) + Duration::from_millis(rng.random_range(0..900)),
                    start: Start::AtOnce,
                    lifetime: seconds(120),
                });
            }
        }
    }
}

impl Group {
    fn working(domains: u32, rng: &mut StdRng) -> Self {
        let round_trip = Duration::from_millis(one_of(rng, &[1, 10, 40]));
        Self { behaviour: Behaviour::Works, domains, is_at_google: false, round_trip }
    }

    fn draw(rng: &mut StdRng) -> Self {
        let rate = one_of(rng, &[5, 20]);
        let behaviours = [
            Behaviour::Works,
            Behaviour::Works,
            Behaviour::Works,
            Behaviour::Limited(rate),
            Behaviour::Limited(rate),
            Behaviour::HiddenLimit(rate),
            Behaviour::Greylists,
            Behaviour::Stalls,
            Behaviour::RefusesConnections,
            Behaviour::DropsPackets,
            Behaviour::DropsPackets,
            Behaviour::SilentDns,
        ];
        let behaviour = one_of(rng, &behaviours);
        let is_at_google = match behaviour {
            Behaviour::Works => rng.random_bool(0.2),
            Behaviour::RefusesConnections | Behaviour::DropsPackets => rng.random_bool(0.5),
            _ => false,
        };
        let domains = one_of(rng, &[1, 4, 40, 400, 30_000]);
        Self { behaviour, is_at_google, ..Self::working(domains, rng) }
    }
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    *values.choose(rng).unwrap()
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

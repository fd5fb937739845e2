use queue::Waitlist;

use super::*;

const ROOM: Room = Room { all: 800, still: 100, moving: 1000 };

/// The waitlists of `tenants` for one cause. They never end.
struct World {
    recalls: Recalls,
    demand: Arc<Demand>,
    tenants: Vec<Tag>,
    here: Vec<Recalled>,
}

impl World {
    fn new(tenants: u8) -> Self {
        let recalls = Recalls::new(ROOM);
        let demand = recalls.demand(&"DB-h0".into(), Tag::of(&"google"));
        let tenants = (0..tenants).map(|number| Tag::of(&number)).collect();
        Self { recalls, demand, tenants, here: Vec::new() }
    }

    fn next(&self) -> Option<(usize, usize)> {
        self.demand.next(self.tenants.iter().copied())
    }

    fn arrive(&mut self, tenant: usize, jobs: usize) {
        let waitlist = Waitlist { cause: self.demand.cause, tenant: self.tenants[tenant] };
        let recall = Recall { stream: "DB-h0".into(), waitlist };
        self.here.extend((0..jobs).map(|_| self.recalls.arrived(&recall)));
    }

    /// Recalls until enough jobs wait, and returns their number for each tenant.
    fn fill(&mut self) -> Vec<usize> {
        let mut recalled = vec![0; self.tenants.len()];
        while let Some((tenant, jobs)) = self.next() {
            self.arrive(tenant, jobs);
            self.demand.expect(self.tenants[tenant], jobs);
            recalled[tenant] += jobs;
        }
        recalled
    }
}

#[test]
fn nothing_is_recalled_while_nothing_leaves() {
    let mut world = World::new(1);
    assert_eq!(world.fill(), [100]);
    for _ in 0..60 {
        assert_eq!((world.recalls.measure(), world.fill()), (100, vec![0]));
    }
    world.here.truncate(75);
    assert_eq!(world.fill(), [25]);
}

#[test]
fn more_jobs_wait_while_they_leave_fast() {
    let mut world = World::new(1);
    let rounds = [(); 5].map(|()| {
        let recalled = world.fill()[0];
        world.here.clear();
        world.recalls.measure();
        recalled
    });
    assert_eq!(rounds, [100, 300, 900, 1000, 1000]);
}

#[test]
fn jobs_on_their_way_are_not_recalled_again() {
    let world = World::new(1);
    world.demand.expect(world.tenants[0], 100);
    assert!(world.next().is_none() && world.demand.is_expecting());
    world.demand.expect_nothing();
    assert_eq!(world.next(), Some((0, 100)));
}

#[test]
fn tenants_take_turns() {
    let mut world = World::new(2);
    assert_eq!(world.fill(), [50, 50]);
    world.here.clear();
    world.arrive(0, 100);
    assert_eq!(world.fill(), [0, 1], "the second does not wait for the jobs of the first");
}

#[test]
fn jobs_that_are_postponed_again_bring_no_others_back() {
    let mut world = World::new(1);
    world.arrive(0, 1000);
    world.here.retain(|job| !job.release_if_excess());
    assert_eq!((world.recalls.measure(), world.fill()), (200, vec![0]));
}

#[test]
fn many_causes_share_the_room() {
    let mut world = World::new(1);
    let mut others = Vec::new();
    while world.recalls.has_room() {
        others.push(world.recalls.demand(&"DB-h0".into(), Tag::of(&others.len())));
    }
    world.recalls.measure();
    assert_eq!((others.len(), world.fill()), (399, vec![2]));
}

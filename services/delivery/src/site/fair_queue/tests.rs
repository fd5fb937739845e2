use super::*;

struct Job {
    class: Class,
    tenant: Tenant,
    size: u64,
    is_postponable: bool,
    was_scheduled: bool,
}

impl Waiting for Job {
    fn class(&self) -> Class {
        self.class
    }

    fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn memory(&self) -> u64 {
        self.size
    }

    fn is_postponable(&self) -> bool {
        self.is_postponable
    }

    fn was_scheduled(&self) -> bool {
        self.was_scheduled
    }
}

fn queue(jobs: &[(Class, &str, u64, usize)]) -> FairQueue<Job> {
    let mut queue = FairQueue::default();
    for (class, tenant, size, count) in jobs {
        for _ in 0..*count {
            let job = Job {
                class: *class,
                tenant: tenant.parse().unwrap(),
                size: *size,
                is_postponable: !tenant.starts_with("own"),
                was_scheduled: false,
            };
            queue.push(job, Instant::now());
        }
    }
    queue
}

fn tenants(queue: &mut FairQueue<Job>, count: usize) -> HashMap<String, usize> {
    let mut served = HashMap::new();
    for _ in 0..count {
        *served.entry(queue.pop().unwrap().tenant.to_string()).or_default() += 1;
    }
    served
}

#[tokio::test]
async fn a_tenant_with_a_million_jobs_does_not_delay_one_with_ten() {
    let jobs = [(Class::Bulk, "many", 10_000, 100_000), (Class::Bulk, "few", 10_000, 10)];
    let mut queue = queue(&jobs);
    assert_eq!(tenants(&mut queue, 30)["few"], 10);
}

#[tokio::test]
async fn tenants_share_bytes_and_not_messages() {
    let jobs = [(Class::Bulk, "large", 200_000, 1000), (Class::Bulk, "small", 10_000, 1000)];
    let mut queue = queue(&jobs);
    let served = tenants(&mut queue, 300);
    assert!(served["small"] > 10 * served["large"], "{served:?}");
    assert!(served["large"] > 5, "{served:?}");
}

#[tokio::test]
async fn transactional_goes_first_and_bulk_does_not_starve() {
    let jobs = [(Class::Bulk, "bulk", 10_000, 100), (Class::Transactional, "urgent", 10_000, 100)];
    let mut queue = queue(&jobs);
    let served = tenants(&mut queue, 90);
    assert_eq!((served["urgent"], served["bulk"]), (80, 10));
}

#[tokio::test]
async fn the_largest_tenants_bulk_is_shed_first() {
    let jobs = [
        (Class::Transactional, "urgent", 1, 20),
        (Class::Bulk, "many", 1, 100),
        (Class::Bulk, "few", 1, 5),
    ];
    let mut queue = queue(&jobs);
    let shed = queue.shed(40);
    assert_eq!((shed.len(), queue.len(), queue.memory()), (85, 40, 40));
    assert!(shed.iter().all(|job| job.tenant.as_str() == "many"));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_fresh_jobs_are_shed_first() {
    let mut queue = FairQueue::default();
    let job = |number, was_scheduled| Job {
        class: Class::Bulk,
        tenant: "many".parse().unwrap(),
        size: number,
        is_postponable: true,
        was_scheduled,
    };
    let sizes = |jobs: Vec<Job>| jobs.iter().map(|job| job.size).collect::<Vec<_>>();
    for number in 1..=9 {
        queue.push(job(number, number % 3 == 0), Instant::now());
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    assert_eq!(sizes(queue.shed(5)), [1, 2, 4, 5]);
    assert_eq!(queue.pop().unwrap().size, 3, "jobs leave in order of arrival");
    queue.push_front(job(3, true), Instant::now());
    queue.push_front(job(2, false), Instant::now());
    let first = [queue.pop(), queue.pop()].map(|job| job.unwrap().size);
    assert_eq!(first, [2, 3]);
    assert_eq!(sizes(queue.shed(1)), [7, 8, 9]);
    assert_eq!(queue.pop().unwrap().size, 6);
    assert_eq!((queue.len(), queue.memory()), (0, 0));
}

#[tokio::test]
async fn only_postponable_jobs_are_shed() {
    let jobs = [
        (Class::Bulk, "own", 1, 100),
        (Class::Bulk, "other", 1, 30),
        (Class::Transactional, "own", 1, 10),
    ];
    let mut queue = queue(&jobs);
    let shed = queue.shed(20);
    assert!(shed.iter().all(|job| job.is_postponable));
    assert_eq!((shed.len(), queue.len(), queue.memory()), (10, 130, 130));
    assert!(queue.shed(20).is_empty());
    let postponable = queue.postponable();
    assert_eq!(queue.shed(0).len(), postponable);
    assert_eq!(queue.take(|_| true).len(), 130 - postponable);
    assert_eq!((queue.len(), queue.memory()), (0, 0));
}

use fair_queue::Flow;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use model::Tenant;
use queue::{LaneMap, Tag, WaitReason};
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::*;

/// A job has the size 1 in it.
fn window() -> Arc<Window> {
    Window::new(9600, 9600)
}

fn key(tenant: &str, cause: WaitReason) -> BufferKey {
    let lane = LaneMap::new(1, &[]).lanes().next().unwrap();
    BufferKey { lane, class: Class::Bulk, tenant: tenant.parse().unwrap(), cause }
}

fn destination(number: u32) -> WaitReason {
    WaitReason::Destination(Tag::of(&number))
}

fn job(window: &Arc<Window>, promoted_for: Option<(Tenant, WaitReason)>) -> WindowPermit {
    WindowPermit::new(
        Arc::clone(window),
        key("any", WaitReason::Turn).lane,
        Class::Bulk,
        1,
        promoted_for,
    )
}

/// As many jobs as the buffer `key` takes.
fn fill(window: &Arc<Window>, key: &BufferKey) -> Vec<WindowPermit> {
    let jobs = std::iter::repeat_with(|| job(window, None));
    jobs.take_while(|job| job.wait_for(&key.tenant, key.cause)).collect()
}

/// The jobs that the scheduler would promote now.
fn promote(window: &Arc<Window>, key: &BufferKey) -> Vec<WindowPermit> {
    let count = if window.needs_refill(key) { window.demand(key).bytes } else { 0 };
    (0..count).map(|_| job(window, Some((key.tenant.clone(), key.cause)))).collect()
}

#[tokio::test]
async fn a_backlog_stands_still_until_jobs_leave_and_then_follows_their_rate() {
    let window = window();
    let key = key("acme", destination(1));
    let mut jobs = promote(&window, &key);
    assert_eq!((jobs.len(), promote(&window, &key).len()), (120, 0));
    for (left, level) in [(10, 110), (100, 300), (200, 600)] {
        jobs.truncate(jobs.len() - left);
        window.measure();
        jobs.extend(promote(&window, &key));
        assert_eq!(jobs.len(), level);
    }
}

#[tokio::test]
async fn a_new_job_gets_in_line_behind_a_backlog() {
    let window = window();
    let key = key("acme", destination(1));
    let mut jobs = fill(&window, &key);
    assert_eq!(jobs.len(), 240);
    jobs.truncate(100);
    assert!(fill(&window, &key).is_empty());
    jobs.truncate(50);
    assert_eq!(fill(&window, &key).len(), 10, "the backlog has ended");
}

#[tokio::test]
async fn jobs_that_another_worker_has_promoted_do_not_overfill_the_buffers() {
    let window = window();
    let key = key("acme", WaitReason::Connection);
    let mut kept = Vec::new();
    for _ in 0..9000 {
        let job = job(&window, Some((key.tenant.clone(), key.cause)));
        let admitted = job.admit(Flow::of_class(key.class), &key.tenant, Duration::ZERO).await;
        job.release_admission();
        kept.extend(admitted.ok().map(|()| job));
    }
    assert_eq!(kept.len(), 3200);
}

#[tokio::test]
async fn no_number_of_stuck_buffers_takes_the_room_of_another_tenant() {
    let window = window();
    let causes =
        [WaitReason::Dns, WaitReason::Connection].into_iter().chain((0..1000).map(destination));
    let _stuck: Vec<_> = causes.map(|cause| fill(&window, &key("rival", cause))).collect();
    assert_eq!(fill(&window, &key("acme", destination(1))).len(), 240);
    assert!(
        !promote(&window, &key("rival", WaitReason::Turn)).is_empty(),
        "its other mail moves on"
    );
}

#[tokio::test]
async fn jobs_that_went_to_another_worker_are_not_expected_for_long() {
    let window = window();
    let key = key("acme", WaitReason::Turn);
    window.demand(&key);
    for needs_refill in [false, false, true] {
        assert_eq!(window.needs_refill(&key), needs_refill);
        window.measure();
    }
}

#[tokio::test(start_paused = true)]
async fn new_jobs_that_are_not_admitted_do_not_hold_up_their_stream() {
    let window = window();
    let BufferKey { lane, class, tenant, .. } = key("acme", WaitReason::Turn);
    let flow = Flow { tenant: Some(tenant.clone()), ..Flow::of_class(class) };
    let admit = async |age| {
        let job = job(&window, None);
        job.admit(flow.clone(), &tenant, age).await.is_ok().then_some(job)
    };
    let admitted = std::iter::from_fn(|| unconstrained(admit(Duration::ZERO)).now_or_never()?);
    let admitted: Vec<_> = admitted.collect();
    assert_eq!(admitted.len(), 2134);
    let in_line: Vec<_> = (0..480).map(|_| job(&window, None)).collect();
    assert_eq!(window.room_now(lane, class, Stage::Ready), None);
    assert!(window.room_now(lane, Class::Transactional, Stage::Ready).is_some());
    let asking = in_line.iter().map(|job| job.admit(flow.clone(), &tenant, Duration::ZERO));
    let waiting = timeout(Duration::from_millis(2100), join_all(asking));
    assert!(waiting.await.is_err());
    assert!(window.room_now(lane, class, Stage::Ready).is_some(), "they are in their buffer");
    drop(in_line);

    let _backlog = promote(&window, &key("acme", WaitReason::Turn));
    let began = tokio::time::Instant::now();
    assert!(admit(Duration::from_millis(500)).await.is_none());
    assert_eq!(began.elapsed(), Duration::from_millis(1500));
}

#[tokio::test]
async fn some_hanging_destinations_do_not_stop_their_tenants_mail_to_new_domains() {
    let window = window();
    let tenant = "acme".parse().unwrap();
    let backlogs = (0..20).map(|number| fill(&window, &key("acme", destination(number))));
    let _backlogs: Vec<_> = backlogs.collect();
    let flow = Flow { tenant: Some(Tenant::clone(&tenant)), ..Flow::of_class(Class::Bulk) };
    let new_job = job(&window, None);
    new_job.admit(Flow { is_proven: false, ..flow }, &tenant, Duration::ZERO).await.unwrap();
    let stalled: Vec<_> = (0..20 * 20).map(|_| job(&window, None)).collect();
    stalled.iter().for_each(|job| job.stall(&tenant));
    assert!(!new_job.is_behind_stalled());
    let more: Vec<_> = (0..400).map(|_| job(&window, None)).collect();
    more.iter().for_each(|job| job.stall(&tenant));
    assert!(new_job.is_behind_stalled());
}

#[tokio::test(start_paused = true)]
async fn mail_to_new_domains_goes_on_although_stalled_sessions_hold_all_admissions() {
    let window = window();
    let BufferKey { class, tenant, .. } = key("acme", WaitReason::Turn);
    let flow = Flow { class, tenant: Some(tenant.clone()), is_proven: false };
    let admit = async || {
        let job = job(&window, None);
        job.admit(flow.clone(), &tenant, Duration::ZERO).await.is_ok().then_some(job)
    };
    let _buffered = fill(&window, &key("acme", WaitReason::Connection));
    // Its waitlist has emptied, so only the stalled sessions count.
    (0..3).for_each(|_| window.measure());
    let mut stalled: Vec<_> =
        std::iter::from_fn(|| unconstrained(admit()).now_or_never()?).collect();
    stalled.iter().for_each(|job| job.stall(&tenant));

    let job = tokio::time::timeout(PATIENCE / 5, admit()).await.unwrap().unwrap();
    assert!(job.wait_for(&tenant, destination(1)));
    stalled.truncate(1000);
    job.proceed();
    assert_eq!(
        job.cause(),
        Some(destination(1)),
        "it takes no admission, because it may stall, too"
    );
}

#[tokio::test]
async fn a_backlog_whose_sessions_stall_leaves_room_for_other_tenants() {
    let window = window();
    let key = key("rival", destination(1));
    let flow = Flow { tenant: Some(key.tenant.clone()), ..Flow::of_class(key.class) };
    let mut stalled = Vec::new();
    for _ in 0..200 {
        for job in promote(&window, &key) {
            // As a site does: the job waits there without its admission, and is then taken by a session.
            let admitted =
                unconstrained(job.admit(flow.clone(), &key.tenant, Duration::ZERO)).now_or_never();
            job.release_admission();
            if admitted.is_some() {
                job.proceed();
                job.stall(&key.tenant);
            }
            stalled.push(job);
        }
        window.measure();
    }
    assert!(stalled.len() < 9600 * 2 / 3, "{} jobs are stalled", stalled.len());
    assert!(window.room_now(key.lane, Class::Transactional, Stage::Ready).is_some());
    assert!(!promote(&window, &self::key("acme", destination(2))).is_empty());
}

use std::collections::HashSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_site_that_keeps_up_postpones_nothing() {
    let mut postponing = Postponing::default();
    let now = Instant::now();
    assert_eq!(postponing.update_delay(None, 0, now), None);
    assert_eq!(postponing.update_delay(Some(now), 1, now + Duration::from_secs(4)), None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_site_is_noticed_early() {
    let now = Instant::now();
    let update_delay =
        |postponing: &mut Postponing, waiting| postponing.update_delay(Some(now), waiting, now);
    assert_eq!(update_delay(&mut sending(50, 2), 501), Some(INITIAL_DELAY));
    assert_eq!(update_delay(&mut sending(50, 2), 500), None);
    assert_eq!(update_delay(&mut sending(50, 1), 2000), None, "too early to say");
    assert_eq!(update_delay(&mut sending(0, 4), 2000), None, "no rate measured");
}

#[tokio::test(start_paused = true)]
async fn postponed_jobs_return_at_the_send_rate() {
    let mut postponing = sending(100, 60);
    let (base, min_delay, now) = (INITIAL_DELAY, Duration::from_secs(60), Instant::now());
    assert!((7000..=7600).contains(&postponing.capacity_until_return(min_delay, now)));
    let delays: Vec<Duration> =
        (0..1250).map(|_| postponing.next_delay(Class::Bulk, base, min_delay, now)).collect();
    assert!(delays.is_sorted() && delays[0] == min_delay, "{:?}", delays[0]);
    let last = (delays[1249] - min_delay).as_secs_f64();
    assert!((9.5..10.5).contains(&last), "1,250 in {last} s");
    measure(&mut postponing, 0, 60);
    assert_eq!(postponing.capacity_until_return(min_delay, now), 0);
}

#[tokio::test(start_paused = true)]
async fn the_send_rate_is_correct_from_the_first_second() {
    for seconds in [1, 2, 5] {
        let sends = capacity_until_return(&sending(100, seconds), 0);
        assert!((7400..=7600).contains(&sends), "{sends} after {seconds} s");
    }
    let mut late = sending(0, 20);
    measure(&mut late, 100, 1);
    assert_eq!(capacity_until_return(&late, 0), 7500);
}

#[tokio::test(start_paused = true)]
async fn a_slow_site_keeps_enough_jobs_until_postponed_jobs_return() {
    let mut postponing = sending(100, 60);
    let keeps = |postponing: &Postponing, seconds| {
        let keeps = capacity_until_return(postponing, seconds) as f64 / 125.0;
        keeps.round()
    };
    assert_eq!(keeps(&postponing, 0), 60.0, "no job is postponed");
    for seconds in 0..30 {
        postpone(&mut postponing, 1000, seconds);
    }
    assert_eq!(keeps(&postponing, 20), 40.0);
    assert_eq!(keeps(&postponing, 70), 10.0, "they come in batches");
    assert_eq!(keeps(&postponing, 294), 10.0);
    assert_eq!(keeps(&postponing, 296), 60.0, "the last are back in 4 s");
    postpone(&mut postponing, 1, 290);
    assert_eq!(keeps(&postponing, 290), 60.0, "the next come 50 s behind the last");
    postpone(&mut postponing, 1, 291);
    assert_eq!(keeps(&postponing, 300), 50.0);
}

#[tokio::test(start_paused = true)]
async fn a_site_that_still_postpones_is_still_slow() {
    let (mut postponing, start) = (Postponing::default(), Instant::now());
    let min_delay = Duration::from_secs(60);
    let mut at = start + SLOW_AFTER;
    let base = postponing.update_delay(Some(start), 300, at);
    assert_eq!(base, Some(INITIAL_DELAY));
    // The jobs that the site keeps are always new.
    for _ in 0..100 {
        postponing.next_delay(Class::Bulk, INITIAL_DELAY, min_delay, at);
        at += Duration::from_secs(1);
        assert!(postponing.update_delay(Some(at), 250, at).is_some());
    }
    at += SLOW_STATE_TTL;
    assert_eq!(postponing.update_delay(Some(at), 250, at), None);
}

#[tokio::test(start_paused = true)]
async fn a_busy_site_that_postpones_a_few_jobs_recovers() {
    let mut postponing = sending(100, 60);
    let mut at = measured_at(&postponing);
    assert!(postponing.update_delay(Some(at - SLOW_AFTER), 250, at).is_some());
    let end = at + INITIAL_DELAY * 2;
    while at < end {
        postpone(&mut postponing, 60, 0);
        at += Duration::from_secs(1);
        postponing.update_delay(Some(at), 250, at);
    }
    assert_eq!(postponing.known_delay(at), None);
}

fn capacity_until_return(postponing: &Postponing, seconds: u64) -> usize {
    let now = measured_at(postponing) + Duration::from_secs(seconds);
    postponing.capacity_until_return(Duration::from_secs(60), now)
}

/// Postpones `count` jobs, `seconds` after the last measurement.
fn postpone(postponing: &mut Postponing, count: usize, seconds: u64) {
    let now = measured_at(postponing) + Duration::from_secs(seconds);
    for _ in 0..count {
        postponing.next_delay(Class::Bulk, INITIAL_DELAY, Duration::from_secs(60), now);
    }
}

#[tokio::test(start_paused = true)]
async fn a_faster_site_has_its_jobs_back_earlier() {
    let mut postponing = long_slow(sending(4, 2));
    let min_delay = Duration::from_secs(60);
    let delay = |postponing: &mut Postponing| {
        let now = measured_at(postponing);
        postponing.next_delay(Class::Bulk, INITIAL_DELAY, min_delay, now)
    };
    let far = (0..1000).map(|_| delay(&mut postponing)).max();
    assert!(far > Some(Duration::from_secs(240)), "{far:?}");
    measure(&mut postponing, 100, 30);
    let near = delay(&mut postponing);
    assert!(near < min_delay + Duration::from_secs(10), "{near:?}");
}

#[tokio::test(start_paused = true)]
async fn a_site_that_is_slow_for_a_moment_has_its_jobs_back_soon() {
    let mut postponing = sending(1, 3);
    let (min_delay, now) = (INITIAL_DELAY, measured_at(&postponing));
    let longest = |postponing: &mut Postponing| {
        let base = postponing.update_delay(Some(now - SLOW_AFTER), 900, now).unwrap();
        let delays = (0..900).map(|_| postponing.next_delay(Class::Bulk, base, min_delay, now));
        delays.max().unwrap()
    };
    let first = longest(&mut postponing);
    assert!(first < min_delay + Duration::from_secs(16), "{first:?}");
    let then = longest(&mut long_slow(sending(1, 3)));
    assert!(then > Duration::from_secs(600), "{then:?}");
}

/// A site that has been slow for an hour.
fn long_slow(postponing: Postponing) -> Postponing {
    Postponing { doublings: MAX_DOUBLINGS, ..postponing }
}

/// A site that has sent `send_rate` jobs in each of its first seconds.
fn sending(send_rate: usize, seconds: usize) -> Postponing {
    let mut postponing = Postponing::default();
    postponing.measure(0, Instant::now() - Duration::from_secs(seconds as u64));
    measure(&mut postponing, send_rate, seconds);
    postponing
}

/// Measures `send_rate` jobs in each of the next `seconds`.
fn measure(postponing: &mut Postponing, send_rate: usize, seconds: usize) {
    for _ in 0..seconds {
        let second_later = measured_at(postponing) + Duration::from_secs(1);
        postponing.measure(postponing.send_rate.taken + send_rate as u64, second_later);
    }
}

fn measured_at(postponing: &Postponing) -> Instant {
    postponing.send_rate.measured_at.unwrap_or_else(Instant::now)
}

#[tokio::test(start_paused = true)]
async fn jobs_of_a_silent_site_come_back_slowly() {
    let mut postponing = Postponing::default();
    let (min_delay, now) = (Duration::from_secs(60), Instant::now());
    let mut delays: Vec<f64> = (0..500_000)
        .map(|_| postponing.next_delay(Class::Bulk, INITIAL_DELAY, min_delay, now).as_secs_f64())
        .collect();
    delays.sort_by(f64::total_cmp);
    let most = delays.chunk_by(|a, b| a.floor() == b.floor()).map(<[f64]>::len);
    assert!(most.max() <= Some(PROBE_RATE as usize + 1));
    assert!(delays[0] >= 60.0 && delays[499_999] < 4100.0);
    assert!(postponing.has_pending_returns(now + Duration::from_secs(4000)));
    assert!(!postponing.has_pending_returns(now + Duration::from_secs(4100)));
}

#[tokio::test(start_paused = true)]
async fn a_small_backlog_of_a_silent_site_returns_after_the_base_delay() {
    let mut postponing = Postponing::default();
    let (base, now) = (INITIAL_DELAY * 32, Instant::now());
    for _ in 0..100 {
        let delay = postponing.next_delay(Class::Bulk, base, Duration::from_secs(60), now);
        assert!(delay >= base / 2 && delay <= base * 3 / 2, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_postponements_are_spread() {
    let mut postponing = long_slow(sending(2, 1));
    let (min_delay, now) = (Duration::from_secs(60), Instant::now());
    let delays: Vec<Duration> = (0..100_000)
        .map(|_| postponing.next_delay(Class::Bulk, INITIAL_DELAY, min_delay, now))
        .collect();
    assert!(delays.iter().max() <= Some(&MAX_DELAY));
    // These jobs are all far beyond the maximum delay.
    let random = &delays[100_000 - 500 * GROUP_SIZE..];
    let moments: HashSet<&Duration> = random.iter().collect();
    assert!((490..=501).contains(&moments.len()), "{}", moments.len());
}

#[tokio::test(start_paused = true)]
async fn a_slow_site_postpones_new_jobs_until_it_recovers() {
    let mut postponing = Postponing::default();
    let start = Instant::now();
    assert_eq!(postponing.known_delay(start), None);
    let slow = start + SLOW_AFTER;
    assert_eq!(postponing.update_delay(Some(start), 1, slow), Some(INITIAL_DELAY));
    assert_eq!(postponing.known_delay(slow), Some(2 * INITIAL_DELAY));
    assert_eq!(postponing.known_delay(slow + 2 * INITIAL_DELAY), None);
}

#[tokio::test(start_paused = true)]
async fn the_delay_doubles_and_resets_after_recovery() {
    let mut postponing = Postponing::default();
    let start = Instant::now();
    let mut at = start + Duration::from_secs(6);
    let mut delays = Vec::new();
    for _ in 0..20 {
        let delay = postponing.update_delay(Some(start), 1, at).unwrap();
        delays.push(delay.as_secs());
        at += delay;
    }
    assert!(delays.is_sorted(), "{delays:?}");
    assert_eq!((delays[0], delays[1], delays[19]), (15, 30, 1920));
    assert_eq!(postponing.known_delay(at - Duration::from_secs(1910)), Some(INITIAL_DELAY * 128));
    at += Duration::from_secs(3600);
    assert_eq!(postponing.known_delay(at), None);
    assert_eq!(postponing.update_delay(Some(at), 1, at), None);
    assert_eq!(postponing.update_delay(Some(at), 1, at + SLOW_AFTER), Some(INITIAL_DELAY));
}

#[tokio::test(start_paused = true)]
async fn transactional_jobs_return_before_bulk_jobs() {
    let mut postponing = sending(5, 60);
    let (min_delay, now) = (Duration::from_secs(10), Instant::now());
    let campaign =
        (0..10_000).map(|_| postponing.next_delay(Class::Bulk, INITIAL_DELAY, min_delay, now));
    assert!(campaign.max().unwrap() > Duration::from_secs(80));
    let urgent = (0..100)
        .map(|_| postponing.next_delay(Class::Transactional, INITIAL_DELAY, min_delay, now));
    assert!(urgent.max().unwrap() < Duration::from_secs(12));
}

#[tokio::test(start_paused = true)]
async fn a_site_is_judged_by_its_own_speed_after_the_worker_was_slow() {
    let (mut postponing, since) = (sending(10, 1), Instant::now());
    let second = |postponing: &mut Postponing, sent, is_worker_slow| {
        measure(postponing, sent, 1);
        let now = measured_at(postponing);
        if is_worker_slow {
            postponing.start_over(now);
        }
        postponing.update_delay(Some(since), 3000, now)
    };
    for _ in 0..60 {
        assert_eq!(second(&mut postponing, 10, true), None);
    }
    assert_eq!(postponing.jobs_per_second().round(), 10.0);
    assert_eq!(second(&mut postponing, 200, false), None);
    assert_eq!(second(&mut postponing, 200, false), Some(INITIAL_DELAY));
    assert_eq!(postponing.jobs_per_second().round(), 200.0);
}

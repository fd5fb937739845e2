//! Timelines of jobs and messages.

use std::time::Duration;

use model::{JobId, MessageId, Timestamp};
use redis_state::{Settings, TimelineEntry};

use crate::entries::{entry, history, numbers, tenant};
use crate::server::RedisServer;

const WEEK: i64 = 7 * 86_400;

#[tokio::test]
async fn a_timeline_is_in_order_of_time() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let job = JobId::fresh();
    for batch in [vec![3, 1], vec![2, 3], vec![1]] {
        let entries: Vec<_> = batch.into_iter().map(|second| entry(message, job, second)).collect();
        history.append(&entries).await.unwrap();
    }
    let timeline = history.job(&tenant("acme"), job).await.unwrap().unwrap();
    assert_eq!(timeline.message, message);
    assert_eq!(numbers(&timeline.events), [1, 2, 3]);
}

#[tokio::test]
async fn an_event_id_of_any_form_is_kept_apart_from_the_others() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let job = JobId::fresh();
    let ids = ["m", "", ":1:deferred", &format!("{job}:1:deferred"), &format!("{job}m")];
    for (second, id) in (1..).zip(ids) {
        let event_id = id.to_owned();
        let entry = redis_state::TimelineEntry { event_id, ..entry(message, job, second) };
        history.append(&[entry]).await.unwrap();
    }
    let timeline = history.job(&tenant("acme"), job).await.unwrap().unwrap();
    assert_eq!(numbers(&timeline.events), [1, 2, 3, 4, 5]);
    assert_eq!(timeline.message, message);
}

#[tokio::test]
async fn a_timeline_of_an_earlier_version_is_read_and_continued() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::from_bytes([b'm'; 16]);
    let job = JobId::fresh();
    let hash = format!("{{test}}:job:acme:{job}");
    let id = "m".repeat(16);
    let time = "\0".repeat(8);
    let _: i64 =
        server.run(&format!("HSET {hash} m {id} :0:deferred {time}0 :1:deferred {time}1")).await;
    let read = async || history.job(&tenant("acme"), job).await.unwrap().unwrap();
    assert_eq!((read().await.message, numbers(&read().await.events)), (message, vec![0, 1]));
    history.append(&[1, 2].map(|second| entry(message, job, second))).await.unwrap();
    assert_eq!(numbers(&read().await.events), [0, 1, 2]);
    assert!(server.run::<i64>(&format!("TTL {hash}")).await > 0);
}

#[tokio::test]
async fn processes_that_write_to_one_timeline_at_once_lose_no_event() {
    let server = RedisServer::start();
    let processes = [0, 1, 2, 3].map(|second| (second, history(&server)));
    let message = MessageId::fresh();
    for job in (0..20).map(|_| JobId::fresh()) {
        let writes = processes.iter().map(async |(second, history)| {
            history.append(&[entry(message, job, *second)]).await.unwrap();
        });
        futures_util::future::join_all(writes).await;
        let timeline = processes[0].1.job(&tenant("acme"), job).await.unwrap().unwrap();
        assert_eq!(numbers(&timeline.events), [0, 1, 2, 3]);
    }
}

#[tokio::test]
async fn a_late_event_renews_the_early_ones() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let job = JobId::fresh();
    history.append(&[entry(message, job, 1)]).await.unwrap();
    let _: i64 = server.run(&format!("EXPIRE {{test}}:log:acme:{job} 600")).await;
    history.append(&[entry(message, job, 9)]).await.unwrap();
    for part in ["log", "job"] {
        let left: i64 = server.run(&format!("TTL {{test}}:{part}:acme:{job}")).await;
        assert!(left > 86_400, "{part}: {left}");
    }
}

#[tokio::test]
async fn a_message_lists_its_jobs_in_order() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let jobs = [JobId::fresh(), JobId::fresh(), JobId::fresh()];
    let accepted =
        [entry(message, jobs[2], 1), entry(message, jobs[0], 2), entry(message, jobs[1], 3)];
    let later = [entry(message, jobs[2], 9), entry(message, jobs[0], 7)];
    history.append(&later).await.unwrap();
    history.append(&accepted).await.unwrap();
    let listed = history.jobs(&tenant("acme"), message).await.unwrap();
    let listed = history.timelines(&tenant("acme"), &listed).await.unwrap();
    let order: Vec<_> =
        listed.iter().map(|(job, timeline)| (*job, numbers(&timeline.events))).collect();
    assert_eq!(order, [(jobs[2], vec![1, 9]), (jobs[0], vec![2, 7]), (jobs[1], vec![3])]);
}

#[tokio::test]
async fn a_message_finds_its_first_job_without_a_list() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let first = message.first_job_id();
    let second = JobId::fresh();
    let jobs = async || history.jobs(&tenant("acme"), message).await.unwrap();
    assert_eq!(jobs().await, [first], "the first job id derives from the message id");
    history.append(&[entry(message, first, 2)]).await.unwrap();
    assert_eq!(jobs().await, [first]);
    let keys: Vec<String> = server.run("KEYS *").await;
    assert_eq!(keys, [format!("{{test}}:log:acme:{first}")]);
    history.append(&[entry(message, second, 1)]).await.unwrap();
    assert_eq!(jobs().await, [first, second]);
}

#[tokio::test]
async fn another_tenants_ids_are_simply_not_found() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let job = JobId::fresh();
    history.append(&[entry(message, job, 1)]).await.unwrap();
    assert_eq!(history.job(&tenant("other"), job).await.unwrap(), None);
    let jobs = async |name| history.jobs(&tenant(name), message).await.unwrap();
    assert!(!jobs("other").await.contains(&job));
    assert!(jobs("acme").await.contains(&job));
}

#[tokio::test]
async fn a_message_to_very_many_lists_its_first_thousand_jobs() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let entries: Vec<_> = (1..=1200).map(|second| entry(message, JobId::fresh(), second)).collect();
    history.append(&entries).await.unwrap();
    let listed = history.jobs(&tenant("acme"), message).await.unwrap();
    let listed = history.timelines(&tenant("acme"), &listed).await.unwrap();
    let first: Vec<JobId> = entries[..1000].iter().map(|entry| entry.job).collect();
    assert_eq!(listed.iter().map(|(job, _)| *job).collect::<Vec<_>>(), first);
    assert!(history.job(&tenant("acme"), entries[1100].job).await.unwrap().is_some());
}

#[tokio::test]
async fn a_long_timeline_keeps_both_ends() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let job = JobId::fresh();
    for second in 1..=300 {
        history.append(&[entry(message, job, second)]).await.unwrap();
    }
    let timeline = history.job(&tenant("acme"), job).await.unwrap().unwrap();
    let kept = numbers(&timeline.events);
    assert!((64..=80).contains(&kept.len()), "{} kept", kept.len());
    assert_eq!(kept[..32], (1..=32).collect::<Vec<_>>());
    assert_eq!(kept[kept.len() - 32..], (269..=300).collect::<Vec<_>>());
}

#[tokio::test]
async fn every_key_expires() {
    let server = RedisServer::start();
    let history = history(&server);
    let job = JobId::fresh();
    history.append(&[entry(MessageId::fresh(), job, 1)]).await.unwrap();
    history.mark_done(job, b"", Duration::from_secs(60)).await.unwrap();
    let keys: Vec<String> = server.run("KEYS *").await;
    assert_eq!(keys.len(), 3, "{keys:?}");
    for key in keys {
        assert!(server.run::<i64>(&format!("PTTL {key}")).await > 0, "{key} stays for ever");
    }
}

#[tokio::test]
async fn retention_begins_when_a_job_is_due() {
    let server = RedisServer::start();
    let history = history(&server);
    let message = MessageId::fresh();
    let planned = JobId::fresh();
    let ended = JobId::fresh();
    let due = |second| TimelineEntry {
        due: Some(Timestamp::from_second(second + WEEK).unwrap()),
        ..entry(message, planned, second)
    };
    history.append(&[due(1)]).await.unwrap();
    history.append(&[entry(message, ended, 2)]).await.unwrap();
    let retention = Settings::default().retention.as_secs() as i64;
    let left = async |key: String| server.run::<i64>(&format!("TTL {key}")).await;
    let week = retention + WEEK;
    let day = 86_400;
    assert!((week - day..=week).contains(&left(format!("{{test}}:log:acme:{planned}")).await));
    assert!((week - day..=week).contains(&left(format!("{{test}}:msg:acme:{message}")).await));
    let ended = left(format!("{{test}}:log:acme:{ended}")).await;
    assert!((retention - day..=retention).contains(&ended));
}

#[tokio::test]
async fn unknown_ids_are_counted_for_each_tenant_for_a_day() {
    let server = RedisServer::start();
    let history = history(&server);
    let count = async |name| history.count_unknown(&tenant(name)).await.unwrap();
    assert_eq!((count("acme").await, count("acme").await), (1, 2));
    assert_eq!(count("other").await, 1);
    let seconds: i64 = server.run("TTL {test}:unknown:acme").await;
    assert!((86_000..=86_400).contains(&seconds), "{seconds}");
}

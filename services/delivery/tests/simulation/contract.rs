//! The simulated NATS behaves like a real nats-server, in everything that the scheduler relies on.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use model::{Class, Clock as _, Domain, JobId, SystemClock, Tenant, Timestamp};
use queue::{
    Batching, JobRef, PromotionRequest, Publisher, Pulled, Puller, Queue, Recipients, Stage,
    WaitReason, WaitlistReader, Waitlists,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::edges::nats;
use crate::run::queue_settings;

const CLASS: Class = Class::Bulk;
const ACK_WAIT: Duration = Duration::from_secs(3);

#[tokio::test]
async fn the_simulated_server_keeps_the_contract() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    nats::Server::start(listener);
    check_contract(&address).await
}

#[tokio::test]
async fn a_real_server_keeps_the_contract() -> anyhow::Result<()> {
    let store = tempfile::tempdir()?;
    let mut server =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.tools/bin/nats-server"))
            .args(["--jetstream", "--addr", "127.0.0.1", "--port", "-1", "--store_dir"])
            .arg(store.path())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("start nats-server; `make tools` installs it")?;
    let mut log = BufReader::new(server.stderr.take().unwrap()).lines();
    while let Some(line) = log.next_line().await? {
        if let Some((_, address)) = line.split_once("Listening for client connections on ") {
            return check_contract(address).await;
        }
    }
    anyhow::bail!("nats-server has ended")
}

async fn check_contract(server: &str) -> anyhow::Result<()> {
    let queue =
        Queue::connect(queue::Settings { ack_wait: ACK_WAIT, ..queue_settings(server, 1) }).await?;
    queue.set_up().await?;
    let lane = queue.lanes().lanes().next().unwrap();
    let (leases, renewing) = queue.job_leases();
    tokio::spawn(renewing);
    let mut client = Client {
        publisher: queue.publisher(),
        waitlists: queue.publisher().waitlists(lane, CLASS),
        ready: queue.puller(lane, CLASS, Stage::Ready, &leases),
        promoted: queue.puller(lane, CLASS, Stage::Waiting, &leases),
        tenant: "acme".parse()?,
        domain: "example.test".parse()?,
    };
    client.ready_jobs_come_in_order_until_they_are_settled().await?;
    client.a_promotion_moves_each_job_once().await?;
    client.a_review_wakes_only_the_chosen_jobs().await?;
    client.a_backlog_waits_for_its_turn().await
}

struct Client {
    publisher: Publisher,
    waitlists: Waitlists,
    ready: Puller,
    promoted: Puller,
    tenant: Tenant,
    domain: Domain,
}

impl Client {
    async fn ready_jobs_come_in_order_until_they_are_settled(&self) -> anyhow::Result<()> {
        let first = self.new_job();
        for (job, name) in
            [(first, "a"), (first, "again"), (self.new_job(), "b"), (self.new_job(), "c")]
        {
            self.publisher.ready(job, name.into()).await?;
        }
        let [settled, released, dropped] = pull(&self.ready, 3).await?.try_into().unwrap();
        assert_eq!([&settled, &released, &dropped].map(|job| job.payload.clone()), ["a", "b", "c"]);
        assert!(!released.redelivered);
        settled.lease.settle_now().await;
        released.lease.release().await;
        drop(dropped);
        for name in ["b", "c"] {
            let again = pull(&self.ready, 1).await?.remove(0);
            assert_eq!((again.payload, again.redelivered), (name.into(), true));
            again.lease.settle_now().await;
        }
        Ok(())
    }

    async fn a_promotion_moves_each_job_once(&mut self) -> anyhow::Result<()> {
        for name in ["a", "b", "c"] {
            self.wait(WaitReason::Dns, name).await?;
        }
        let [waitlist] = self.waitlists.list().await?.try_into().unwrap();
        let [mut one, mut other] = [waitlist.clone(), waitlist].map(WaitlistReader::new);
        let demand = |bytes| PromotionRequest {
            cause: WaitReason::Dns,
            bytes,
            max_bytes: u64::MAX,
            min_job_bytes: 1,
        };
        assert_eq!(self.waitlists.promote(&mut one, demand(1)).await?.bytes, 1);
        let (by_one, by_other) = tokio::try_join!(
            self.waitlists.promote(&mut one, demand(9)),
            self.waitlists.promote(&mut other, demand(9))
        )?;
        assert_eq!(by_one.bytes + by_other.bytes, 2);
        assert_eq!(self.settle_promoted(3, WaitReason::Dns).await?, ["a", "b", "c"]);
        assert_eq!(self.waitlists.list().await?, []);
        Ok(())
    }

    async fn a_review_wakes_only_the_chosen_jobs(&mut self) -> anyhow::Result<()> {
        let names = ["a", "b", "c", "d"];
        let jobs = try_join_all(names.map(|name| self.wait(WaitReason::Time, name))).await?;
        assert_eq!(self.waitlists.list().await?, [], "their time has not come");

        self.publisher.request_review(None, Timestamp::UNIX_EPOCH, "c".into()).await?;
        let requests = self.waitlists.list().await?;
        let is_chosen = async |job: queue::Review| job.notes.contains(&job.payload);
        self.waitlists.review(&self.tenant, &requests, is_chosen).await?;
        let [woken] = self.waitlists.list().await?.try_into().unwrap();
        let demand = PromotionRequest {
            cause: WaitReason::Time,
            bytes: 9,
            max_bytes: u64::MAX,
            min_job_bytes: 1,
        };
        self.waitlists.promote(&mut WaitlistReader::new(woken), demand).await?;
        assert_eq!(self.settle_promoted(1, WaitReason::Time).await?, ["c"]);
        for (id, name) in jobs.into_iter().zip(names) {
            let waiting = self.publisher.find_waiting(JobRef { id, ..self.new_job() }).await?;
            assert_eq!(waiting.is_some(), name != "c", "{name}");
        }
        Ok(())
    }

    async fn a_backlog_waits_for_its_turn(&mut self) -> anyhow::Result<()> {
        let submissions = futures_util::stream::iter(0..2000).map(|_| {
            self.publisher.submit(self.new_job(), Recipients::Many, in_an_hour(), Bytes::from("a"))
        });
        submissions.buffered(50).try_collect::<()>().await?;
        let listed = self.waitlists.list().await?;
        assert!(
            !listed.is_empty() && listed.iter().all(|it| it.cause == WaitReason::Turn),
            "{listed:?}"
        );
        Ok(())
    }

    fn new_job(&self) -> JobRef<'_> {
        JobRef { id: JobId::fresh(), tenant: &self.tenant, class: CLASS, to: &self.domain }
    }

    async fn wait(&self, cause: WaitReason, name: &'static str) -> anyhow::Result<JobId> {
        let job = self.new_job();
        self.publisher.wait(job, cause, in_an_hour(), name.into(), Batching::Allowed).await?;
        Ok(job.id)
    }

    /// Settles this many promoted jobs, and returns their names in order.
    async fn settle_promoted(&self, count: usize, cause: WaitReason) -> anyhow::Result<Vec<Bytes>> {
        let mut names = Vec::new();
        for job in pull(&self.promoted, count).await? {
            assert_eq!(job.promoted_for, Some((self.tenant.clone(), cause)));
            names.push(job.payload);
            job.lease.settle_now().await;
        }
        names.sort();
        Ok(names)
    }
}

/// The same time in every call, so that jobs share a waitlist.
fn in_an_hour() -> Timestamp {
    static TIME: std::sync::OnceLock<Timestamp> = std::sync::OnceLock::new();
    *TIME.get_or_init(|| SystemClock.now() + Duration::from_secs(3600))
}

/// Pulls until `count` jobs have come.
async fn pull(puller: &Puller, count: usize) -> anyhow::Result<Vec<Pulled>> {
    let mut jobs = Vec::new();
    for _ in 0..10 {
        jobs.extend(puller.pull(count - jobs.len(), usize::MAX).await?.try_concat().await?);
        if jobs.len() >= count {
            return Ok(jobs);
        }
    }
    anyhow::bail!("only {} of {count} jobs came", jobs.len())
}

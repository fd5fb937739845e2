//! The only nats-server is killed repeatedly, and restarts with its data. No acknowledged job is
//! lost, and each has one outcome.

use tests::{Setup, messages, sized};

use crate::PROGRAM;
use crate::support::under_fire::{Clients, survive};

const MESSAGES: usize = 600;
const WORKERS: usize = 3;
const CONNECTIONS: u32 = 6;
/// The log messages that are expected while the queue is down.
pub(crate) const LOGGED_WITHOUT_A_QUEUE: [&str; 15] = [
    "events not stored yet, publishing again",
    "job lease lost, leaving the job to redelivery",
    "job leases not confirmed by the nats-server",
    "job not settled, leaving it to redelivery",
    "message not accepted",
    "no nats-server reported its state",
    "no nats-server is connected, refusing mail",
    "list of workers not followed, trying again",
    "postponed job not settled, leaving it to redelivery",
    "pull failed, trying again",
    "cancellations not followed, trying again",
    "suppression list not followed, trying again",
    "records not followed, trying again",
    "guard interrupted, trying again",
    "lease of the leader not stored, trying again",
];

#[tokio::test]
async fn a_killed_queue_loses_nothing() -> anyhow::Result<()> {
    let mut setup = Setup::new(PROGRAM)
        .with_cluster_lanes()
        .configured(|config| config.delivery.limits.connections = CONNECTIONS);
    for message in LOGGED_WITHOUT_A_QUEUE {
        setup = setup.allowing(message);
    }
    let mut cluster = setup.start_with(WORKERS).await?;
    let count = messages(MESSAGES);
    let kills = sized(2, 3);
    let survived = survive(&mut cluster, Clients::Call, count, kills, async |cluster, _| {
        cluster.stack()?.nats_mut()[0].kill_and_restart().await
    })
    .await?;
    let cut = kills * CONNECTIONS as usize;
    assert!(survived.duplicates.len() <= cut, "{survived:#?}");
    cluster.finish().await
}

//! Damages and replaces one of three nats-servers.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use tests::{Cluster, PATIENCE, eventually, get};
use tokio::process::Command;

/// What a bad disk does to each file of messages.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Damage {
    FlippedBit,
    Truncated,
}

/// Restarts server `number` with damaged streams.
///
/// nats-server 2.15.1 rarely hangs while it restores a damaged stream. Such a server is simply down, which other tests
/// cover. So it is replaced, and damaged again.
pub(crate) async fn damage(
    cluster: &mut Cluster,
    number: usize,
    how: Damage,
) -> anyhow::Result<()> {
    if let Err(error) = restart_damaged(cluster, number, how).await {
        println!("replacing the damaged server: {error}");
        replace(cluster, number).await?;
        restart_damaged(cluster, number, how).await?;
    }
    Ok(())
}

async fn restart_damaged(cluster: &mut Cluster, number: usize, how: Damage) -> anyhow::Result<()> {
    let server = &mut cluster.stack()?.nats_mut()[number];
    server.stop_gracefully().await?;
    for file in blocks(&server.store().join("jetstream/$G/streams"))? {
        let mut bytes = std::fs::read(&file)?;
        let middle = bytes.len() / 2;
        match how {
            Damage::FlippedBit => bytes.iter_mut().skip(middle).take(1).for_each(|it| *it ^= 16),
            Damage::Truncated => bytes.truncate(middle),
        }
        std::fs::write(&file, bytes)?;
    }
    // It may never report that it is healthy: a write to a corrupt block stops that stream's replica.
    server.start_again().await
}

/// Restarts server `number`, and then again with the disk that it had before that.
pub(crate) async fn roll_back(cluster: &mut Cluster, number: usize) -> anyhow::Result<()> {
    let old = cluster.file("old-store");
    let server = &mut cluster.stack()?.nats_mut()[number];
    server.stop_gracefully().await?;
    let copied = Command::new("cp").arg("--archive").arg(server.store()).arg(&old).status().await?;
    ensure!(copied.success(), "the store was not copied");
    server.start_again().await?;
    healthy(cluster, number).await?;
    let server = &mut cluster.stack()?.nats_mut()[number];
    server.stop_gracefully().await?;
    server.wipe()?;
    std::fs::rename(old, server.store())?;
    server.start_again().await?;
    healthy(cluster, number).await
}

/// Follows docs/operations/replace-a-server.md.
pub(crate) async fn replace(cluster: &mut Cluster, number: usize) -> anyhow::Result<()> {
    let name = cluster.stack()?.nats()[number].name();
    for other in (0..3).filter(|other| *other != number) {
        healthy(cluster, other).await?;
    }
    let server = &mut cluster.stack()?.nats_mut()[number];
    server.stop_gracefully().await?;
    server.wipe()?;
    server.start_again().await?;
    healthy(cluster, number).await?;
    eventually(&format!("no problem names {name}"), PATIENCE, async || {
        Ok(reported(cluster).await?.filter(Vec::is_empty).map(drop))
    })
    .await
}

/// Waits until the problem `replica_damaged` is listed, and returns the servers that it names.
pub(crate) async fn found_damaged(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    eventually("a problem names a server", PATIENCE, async || {
        Ok(reported(cluster).await?.filter(|servers| !servers.is_empty()))
    })
    .await
}

/// The servers that are listed as damaged. `None` if ingest does not respond.
async fn reported(cluster: &Cluster) -> anyhow::Result<Option<Vec<String>>> {
    Ok(cluster.admin()?.current_problems().await.ok().map(|problems| {
        let damaged = problems.into_iter().filter(|problem| problem.kind == "replica_damaged");
        damaged.map(|problem| problem.subject).collect()
    }))
}

/// Waits until server `number` has caught up.
pub(crate) async fn healthy(cluster: &mut Cluster, number: usize) -> anyhow::Result<()> {
    let address = cluster.stack()?.nats()[number].monitor.replace("http://", "");
    eventually("the nats-server is healthy", PATIENCE, async || {
        Ok(matches!(get(&address, "/healthz").await, Ok((200, _))).then_some(()))
    })
    .await
}

fn blocks(streams: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for stream in std::fs::read_dir(streams)? {
        for file in std::fs::read_dir(stream?.path().join("msgs"))? {
            files.push(file?.path());
        }
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "blk"));
    Ok(files)
}

//! `events --since` ends, and leads to `status`. The admin key can run both for a named tenant.

use anyhow::Context as _;
use tests::{ADMIN_KEY, PATIENCE, Setup, Verbs, eventually, letter};

use crate::PROGRAM;

#[tokio::test]
async fn past_events_can_be_searched() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().tenant("globex");
    let cluster = setup.start_with(0).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let globex = cluster.verbs_of(1)?;
    cluster.api(1)?.submit(letter("eve@gmail.example")).await?;
    cluster.api(0)?.submit(letter("ann@gmail.example")).await?;

    let events = ["events", "--since", "1h", "--tenant", "acme"];
    let listed = eventually("the event is recorded", PATIENCE, async || {
        let printed = admin.run(&events).await?;
        assert_eq!(printed.code, Some(0), "{printed:?}");
        Ok(Some(printed.out).filter(|out| !out.is_empty()))
    });
    let listed = listed.await?;
    assert_eq!(listed.lines().count(), 1, "{listed}");
    let earlier = admin.run(&[&events[..], &["--until", "30m"]].concat()).await?;
    assert_eq!((earlier.code, earlier.out.as_str()), (Some(0), ""));

    let id = listed.split(' ').next().context("no id")?;
    let status = ["status", id, "--tenant", "acme"];
    eventually("the id has a status", PATIENCE, async || {
        let printed = admin.run(&status).await?;
        Ok(printed.out.contains("ann@gmail.example").then_some(()))
    })
    .await?;

    for command in [&events[..], &status] {
        is_refused(&globex, command, "only for the tenant globex").await?;
        is_refused(&admin, &command[..command.len() - 2], "name the tenant").await?;
    }
    let hint = format!("postrider events --since 7d --id {id}");
    is_refused(&admin, &["status", id, "--tenant", "globex"], &hint).await?;
    is_refused(&admin, &["cancel", id], "name the tenant").await?;
    is_refused(&admin, &["cancel", "--tenant", "acme"], "add --all").await?;
    cluster.finish().await
}

/// Waits until `command` is refused with `text`. On a busy machine, it may fail temporarily first.
async fn is_refused(verbs: &Verbs, command: &[&str], text: &str) -> anyhow::Result<()> {
    let printed = eventually("an answer", PATIENCE, async || {
        Ok(Some(verbs.run(command).await?).filter(|printed| printed.code != Some(75)))
    });
    let printed = printed.await?;
    assert_eq!(printed.code, Some(2), "{printed:?}");
    assert!(printed.err.contains(text), "{printed:?}");
    Ok(())
}

//! Exit code 75 means that a script can retry the command. Code 2 means that it must change the
//! command first. Exit codes are also right if the output is not read.

use anyhow::Context as _;
use tests::{PATIENCE, Setup, eventually, letter};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::time::timeout;

use crate::PROGRAM;

#[tokio::test]
async fn exit_codes_tell_whether_to_try_again() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let verbs = cluster.verbs()?;
    let to = ["--to", "ann@gmail.example", "--from", "shop@example.com"];
    let nobody = ["--server", "http://127.0.0.1:1"];
    let stranger = ["--api-key", "a-key-that-is-not-known"];
    let elsewhere = ["--server", "ftp://localhost:50051"];
    let verify = ["verify", "--since", "2026-01-01T00:00:00Z"];
    let load = ["load", "--messages", "1"];
    let batch = ["load", "--messages", "1", "--batch", "1"];
    let sent = cluster.api(0)?.submit(letter("ann@gmail.example")).await?;
    eventually("its status is known", PATIENCE, async || {
        let status = verbs.run(&["status", &sent.message_id]).await?;
        Ok((status.code == Some(0)).then_some(()))
    })
    .await?;
    for (args, code) in [
        (vec![&["status", &sent.message_id][..]], 0),
        (vec![&["cancel", &sent.message_id][..]], 0),
        (vec![&["config-reference"][..]], 0),
        (vec![&["ingest", "--check-config"][..]], 0),
        (vec![&["feedback", "--check-config"][..]], 2),
        (vec![&["send", "--text", "hi"][..], &to], 0),
        (vec![&load[..]], 0),
        (vec![&load[..], &nobody], 75),
        (vec![&batch[..], &nobody], 75),
        (vec![&load[..], &stranger], 2),
        (vec![&load[..], &["--streams", "0"]], 2),
        (vec![&["send"][..], &to, &nobody], 75),
        (vec![&["send"][..], &to, &elsewhere], 2),
        (vec![&["send"][..], &to, &["--header", "no-value"]], 2),
        (vec![&["send"][..], &to, &["--attach", "/nowhere"]], 2),
        (vec![&verify[..]], 0),
        (vec![&verify[..], &["--ledger", "/nowhere"]], 2),
    ] {
        let args = args.concat();
        let printed = verbs.run(&args).await?;
        assert_eq!(printed.code, Some(code), "{args:?}: {printed:?}");
        let unread = verbs.run_unread(&args).await?;
        assert_eq!(unread, Some(code), "{args:?} while nobody reads on");
    }
    cluster.finish().await
}

/// As in `postrider events | head -1`.
#[tokio::test]
async fn events_exits_cleanly_on_a_closed_pipe() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).start_with(0).await?;
    let api = cluster.api(0)?;
    let verbs = cluster.verbs()?;
    let mut events =
        verbs.command(&["events", "--since", "2026-01-01T00:00:00Z", "--follow"]).spawn()?;
    api.submit(letter("ann@gmail.example")).await?;
    let mut lines = BufReader::new(events.stdout.take().context("read events")?).lines();
    assert!(lines.next_line().await?.is_some());
    drop(lines);
    api.submit(letter("bob@gmail.example")).await?;
    let ended = timeout(PATIENCE, events.wait_with_output()).await??;
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
    cluster.finish().await
}

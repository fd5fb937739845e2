//! `postrider verify` ends even while new mail arrives. It does not report mail in progress as a
//! fault.

use std::time::Duration;

use model::{Clock as _, SystemClock};
use tests::{PATIENCE, Setup, deliver_all, letter};

use crate::PROGRAM;

const MESSAGES: usize = 200;
/// The interval between messages of the continuing load.
const GAP: Duration = Duration::from_millis(50);

#[tokio::test]
async fn verify_ends_under_load() -> anyhow::Result<()> {
    let setup =
        Setup::new(PROGRAM).configured(|config| config.delivery.retry_delays = vec!["1h".into()]);
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let verbs = cluster.verbs()?;
    let before = (0..10).map(|number| letter(&format!("before{number}@gmail.example")));
    deliver_all(&api, before.collect(), PATIENCE).await?;
    // Makes sure that the events so far are older than `since`.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let since = SystemClock.now().to_string();
    let letters = (0..MESSAGES).map(|number| letter(&format!("m{number}@gmail.example")));
    deliver_all(&api, letters.collect(), PATIENCE).await?;
    api.submit(letter("defer@gmail.example")).await?;

    let ledger = cluster.ledger_file()?;
    let ledger = ledger.to_string_lossy();
    let args = ["verify", "--since", &since, "--ledger", &ledger];
    let verifying = tokio::time::timeout(PATIENCE, verbs.run(&args));
    let going_on = async {
        for number in 0.. {
            api.submit(letter(&format!("later{number}@gmail.example"))).await?;
            tokio::time::sleep(GAP).await;
        }
        anyhow::Ok(())
    };
    let printed = tokio::select! {
        printed = verifying => printed??,
        going_on = going_on => return going_on,
    };
    assert_eq!(printed.code, Some(0), "{printed:?}");
    let told = |what: &str| -> Option<usize> {
        let line = printed.out.lines().find(|line| line.starts_with(what))?;
        line.split_whitespace().last()?.parse().ok()
    };
    assert!(told("accepted") > Some(MESSAGES), "{printed:?}");
    assert_eq!(told("faults"), Some(0), "{printed:?}");
    assert!(printed.out.contains("defer@gmail.example"), "{printed:?}");
    cluster.finish().await
}

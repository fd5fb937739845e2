//! A provider refuses the first message of each connection. Workers make few attempts until it
//! accepts mail again.

use std::time::Duration;

use api::v1::EventKind;
use futures_util::{StreamExt as _, TryStreamExt as _};
use mailsim::config::Tls;
use tests::{PATIENCE, Setup, deliver_all, letter, odd_provider, submit_all};
use tokio::time::sleep;

use crate::PROGRAM;

const MESSAGES: usize = 300;
/// The connections that are open when the first gets its reply, and a few later ones.
const TURNED_AWAY: usize = 20 + 8;
const SPAN: Duration = Duration::from_secs(10);

#[tokio::test]
async fn workers_back_off_from_a_refusing_provider() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.retry_delays = vec!["1h".into()];
        let manners = "mail: close 421 4.7.0 too much of your mail is unwanted";
        config.mailsim.providers = vec![odd_provider("strict", Tls::Off, manners)];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let letters = (0..MESSAGES).map(|number| letter(&format!("reader{number}@strict.example")));
    submit_all(&api, letters, drop).await?;
    let events = api.events().await?.take_until(Box::pin(sleep(SPAN)));
    let turned_away = events.try_fold(0, async |count, event| {
        Ok(count + usize::from(event.kind() == EventKind::Deferred))
    });
    let turned_away = turned_away.await?;
    println!("{turned_away} of {MESSAGES} were turned away within {SPAN:?}");
    assert!((1..=TURNED_AWAY).contains(&turned_away), "{turned_away}");
    cluster.finish().await
}

/// The connections whose first message is refused: consecutive ones, unless they open together.
const REFUSED: usize = 2;

#[tokio::test]
async fn a_recovered_provider_gets_its_mail_soon() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.retry_delays = vec!["1s".into()];
        let manners = format!("mail first {REFUSED}: close 421 4.7.0 too much");
        config.mailsim.providers = vec![odd_provider("strict", Tls::Off, &manners)];
    });
    let cluster = setup.start_with(1).await?;
    let letters = (0..MESSAGES).map(|number| letter(&format!("reader{number}@strict.example")));
    let ended = deliver_all(&cluster.api(0)?, letters.collect(), PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered));
    cluster.finish().await
}

/// Some providers answer 421 to one sender's messages. Other senders' mail continues.
#[tokio::test]
async fn some_421_do_not_delay_other_mail() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.retry_delays = vec!["1s".into()];
        // This is about the circuit breaker. Learning would slow down the one sender of this test.
        config.delivery.limits.learning = false;
        let manners = "dot each 2: close 421 4.7.28 links in this message are unwanted";
        config.mailsim.providers = vec![odd_provider("picky", Tls::Off, manners)];
    });
    let cluster = setup.start_with(1).await?;
    let letters = (0..MESSAGES).map(|number| letter(&format!("reader{number}@picky.example")));
    let ended = deliver_all(&cluster.api(0)?, letters.collect(), PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered));
    cluster.finish().await
}

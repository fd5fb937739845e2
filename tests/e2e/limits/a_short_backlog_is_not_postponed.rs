//! Two providers each have a backlog of almost a minute, which is more than slow sites keep (ADR
//! 11). The jobs stay while no other mail needs the window. Postponing them would only cost writes.

use std::time::Duration;

use tests::{Setup, bulk, limited, provider, submit_all};

use crate::PROGRAM;
use crate::support::broker;

const PROVIDERS: [&str; 2] = ["slow", "slower"];
/// Messages per second that each takes.
const RATE: u32 = 3;
/// Per provider. When it is found slow, this exceeds its half of what slow sites keep of this
/// window (125), and is below its half of their capacity (166).
const MESSAGES: usize = 162;
const WINDOW: usize = 1000;
/// It takes five seconds to notice that a site is slow, and one to postpone.
const NOTICED: Duration = Duration::from_secs(8);

#[tokio::test]
async fn a_short_backlog_is_not_postponed() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.nats.lanes = 1;
        config.nats.ack_wait = "30s".into();
        config.delivery.window = WINDOW;
        config.delivery.providers = PROVIDERS.map(|name| limited(name, RATE)).into();
        config.mailsim.providers = PROVIDERS.map(provider).into();
    });
    let cluster = setup.start_with(1).await?;
    let letters = (0..MESSAGES).flat_map(|number| {
        PROVIDERS.map(|provider| bulk(&format!("customer{number}@{provider}.example")))
    });
    submit_all(&cluster.api(0)?, letters, drop).await?;
    tokio::time::sleep(NOTICED).await;
    let postponed = broker::messages(cluster.nats_url()?, &["DB-"]).await?;
    assert_eq!(postponed, 0);
    cluster.finish().await
}

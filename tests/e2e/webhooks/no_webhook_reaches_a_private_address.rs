//! A tenant cannot make Postrider call into its own network, however the address is written.

use postrider::local::Service;
use tests::Receiver;

use super::{setup, start_events, try_webhook, webhook};

const LOOPBACK: [&str; 6] =
    ["127.0.0.1", "2130706433", "0x7f.1", "0177.0.0.1", "[::ffff:127.0.0.1]", "localhost"];
const OTHERS: [&str; 9] = [
    "0.0.0.0",
    "10.0.0.1",
    "100.64.0.1",
    "169.254.169.254",
    "[::1]",
    "[fd00::1]",
    "[64:ff9b::7f00:1]",
    "[2002:7f00:1::]",
    "[2001::1]",
];

#[tokio::test]
async fn no_webhook_reaches_a_private_address() -> anyhow::Result<()> {
    let mut cluster = setup().start_with(0).await?;
    let receiver = Receiver::start().await?;
    for host in OTHERS {
        let refused = try_webhook(&cluster, &format!("add bad http://{host}/")).await?;
        assert!(
            refused.code == Some(2) && refused.err.contains("allowed_networks"),
            "{host}: {refused:?}"
        );
    }
    start_events(&mut cluster, "allowing").await?;
    for (number, host) in LOOPBACK.iter().enumerate() {
        let url = receiver.url("private").replace("127.0.0.1", host);
        webhook(&cluster, &format!("add w{number} {url}")).await?;
    }
    // The control: with the operator's consent, an address and a name both reach the receiver.
    for name in ["w1", "w5"] {
        webhook(&cluster, &format!("test {name}")).await?;
    }
    assert_eq!(receiver.take("private").len(), 2);
    cluster.kill("allowing").await?;

    // These webhooks passed the check of ingest, as a name does that changes its address later.
    cluster.reconfigure(|config| config.events.webhooks.allowed_networks.clear())?;
    let proxy = receiver.url("");
    cluster.start_service(&Service {
        environment: &[("HTTP_PROXY", &proxy), ("NO_PROXY", ""), ("no_proxy", "")],
        ..Service::new("refusing", "events-service")
    })?;
    cluster.logged("refusing", "events service running").await?;
    for (number, host) in LOOPBACK.iter().enumerate() {
        let refused = try_webhook(&cluster, &format!("test w{number} -o json")).await?;
        assert!(
            refused.code == Some(1) && refused.out.contains("is not public"),
            "{host}: {refused:?}"
        );
    }
    assert_eq!(receiver.take("private").len(), 0);
    cluster.finish().await
}

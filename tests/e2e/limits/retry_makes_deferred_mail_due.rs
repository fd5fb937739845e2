//! `postrider retry` makes deferred mail due now, and touches nothing else.

use std::time::Duration;

use api::v1::{EventKind, SubmitRequest};
use model::{Clock as _, SystemClock};
use tests::{ADMIN_KEY, PATIENCE, Setup, eventually, letter};

use crate::PROGRAM;

#[tokio::test]
async fn only_the_tenants_deferred_mail_is_retried() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().tenant("globex");
    let setup = setup.configured(|config| config.delivery.retry_delays = vec!["1h".into()]);
    let cluster = setup.start_with(1).await?;
    let of = |campaign: &str| SubmitRequest {
        campaign: campaign.into(),
        ..letter(&format!("defer+{campaign}@gmail.example"))
    };
    for (tenant, campaign) in [(0, "own"), (0, "held"), (1, "other")] {
        let api = cluster.api(tenant)?;
        let accepted = api.submit(of(campaign)).await?;
        api.has_event(&accepted.message_id, EventKind::Deferred).await?;
    }
    let send_at = Some(api::timestamp_to_wire(SystemClock.now() + Duration::from_secs(3600)));
    cluster.api(0)?.submit(SubmitRequest { send_at, ..of("later") }).await?;
    let acme = cluster.verbs()?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let suspended =
        admin.run(&["suspend", "--campaign", "held", "--for", "1h", "--reason", "a test"]).await?;
    assert_eq!(suspended.code, Some(0), "{suspended:?}");

    let retry = ["retry", "--domain", "gmail.example"];
    assert_eq!(acme.run(&retry).await?.out, "1 deferred message can be sent now\n");
    let ledger = eventually("there is a second attempt", PATIENCE, async || {
        Ok(Some(cluster.ledger()?).filter(|ledger| ledger.len() > 3))
    })
    .await?;
    let retried: Vec<&str> = ledger[3..].iter().map(|entry| entry.recipient.as_str()).collect();
    assert_eq!(retried, ["defer+own@gmail.example"]);

    let again = acme.run(&retry).await?;
    assert!(again.code != Some(0) && again.err.contains("once in 5 minutes"), "{again:?}");
    for _ in 0..2 {
        assert_eq!(admin.run(&["retry", "--tenant", "globex"]).await?.code, Some(0));
    }
    cluster.finish().await
}

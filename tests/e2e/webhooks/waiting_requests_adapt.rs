//! A request is built when it is sent: in a size that the endpoint takes, and without erased recipients.

use api::v1::SubmitRequest;
use tests::{PATIENCE, Receiver, eventually, letter, letter_to};

use super::{ids, setup, start_events, state, webhook};

/// So many single requests pass through the tenant's inbox.
const RECIPIENTS: usize = 300;
const ANN: &str = "ann@gmail.example";

#[tokio::test]
async fn a_burst_arrives_once_in_batches_that_the_endpoint_takes() -> anyhow::Result<()> {
    let mut cluster = setup().start_with(0).await?;
    let receiver = Receiver::start().await?;
    receiver.limit(20_000);
    for (name, size) in [("single", 1), ("batches", 500)] {
        webhook(&cluster, &format!("add {name} {} --batch-size {size}", receiver.url(name)))
            .await?;
    }
    let to: Vec<String> = (0..RECIPIENTS).map(|n| format!("r{n}@gmail.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    cluster.api(0)?.submit(letter_to(&to)).await?;
    start_events(&mut cluster, "events").await?;
    for (name, max_requests) in [("single", RECIPIENTS), ("batches", RECIPIENTS / 4)] {
        let mut hooks = Vec::new();
        eventually("every event arrives", PATIENCE, async || {
            hooks.extend(receiver.take(name));
            Ok((ids(&hooks).len() == RECIPIENTS).then_some(()))
        })
        .await?;
        state(&cluster, name, |webhook| webhook["waiting_requests"] == 0).await?;
        hooks.extend(receiver.take(name));
        let accepted = hooks.iter().filter(|hook| hook.is_accepted);
        assert_eq!(accepted.flat_map(|hook| hook.objects()).count(), RECIPIENTS);
        assert!(hooks.len() <= max_requests, "{name}: {}", hooks.len());
    }
    cluster.finish().await
}

/// Stored singly, not all of these events would fit. One in a hundred is too large for the endpoint, and holds up no other.
#[tokio::test]
async fn a_webhook_without_batches_keeps_a_large_burst() -> anyhow::Result<()> {
    const CALLS: usize = 5;
    const EACH: usize = 1000;
    let setup = setup().configured(|config| config.nats.event_bytes = "56MiB".into());
    let mut cluster = setup.start_with(0).await?;
    let mut receiver = Receiver::start().await?;
    receiver.answer("shop", None);
    webhook(&cluster, &format!("add shop {} --kind accepted", receiver.url("shop"))).await?;
    let long = "r".repeat(50);
    for call in 0..CALLS {
        let name = |n| if n % 100 == 7 { &long } else { "r" };
        let to = (0..EACH).map(|n| format!("{}{call}-{n}@gmail.example", name(n)));
        cluster.api(0)?.submit(SubmitRequest { recipients: to.collect(), ..letter(ANN) }).await?;
    }
    start_events(&mut cluster, "events").await?;
    state(&cluster, "shop", |webhook| webhook["waiting_requests"] == CALLS * EACH).await?;
    let sizes = receiver.receive("shop", 3).await?.into_iter().map(|hook| hook.body.len());
    receiver.limit(sizes.min().unwrap_or_default() + 25);
    receiver.answer("shop", Some("200 OK"));
    receiver.restart().await?;

    let mut hooks = Vec::new();
    eventually("the endpoint has all that it takes", PATIENCE, async || {
        hooks.extend(receiver.take("shop").into_iter().filter(|hook| hook.is_accepted));
        Ok((hooks.len() >= CALLS * EACH / 100 * 99).then_some(()))
    })
    .await?;
    assert!(hooks.iter().all(|hook| !hook.body.contains(&long)));

    receiver.limit(usize::MAX);
    webhook(&cluster, &format!("change shop {}", receiver.url("new"))).await?;
    let done = state(&cluster, "shop", |webhook| webhook["waiting_requests"] == 0).await?;
    assert!(done["missed_since"].is_null(), "{done}");
    hooks.extend([receiver.take("shop"), receiver.take("new")].concat());
    hooks.retain(|hook| hook.is_accepted);
    assert_eq!((hooks.len(), ids(&hooks).len()), (CALLS * EACH, CALLS * EACH));
    cluster.finish().await
}

#[tokio::test]
async fn an_erased_address_leaves_requests_and_attempts() -> anyhow::Result<()> {
    let mut cluster = setup().start_with(0).await?;
    let receiver = Receiver::start().await?;
    receiver.answer("old", Some(&format!("307 Moved\r\nlocation: /?{ANN}")));
    webhook(&cluster, &format!("add shop {}", receiver.url("old"))).await?;
    start_events(&mut cluster, "events").await?;
    cluster.api(0)?.submit(letter(ANN)).await?;
    assert!(receiver.receive("old", 1).await?[0].body.contains(ANN));

    cluster.administer(&format!("erase {ANN} --tenant acme")).await?;
    webhook(&cluster, &format!("change shop {}", receiver.url("new"))).await?;
    let hook = receiver.receive("new", 1).await?.remove(0);
    assert!(hook.objects()[0]["data"]["is_erased"] == true && !hook.body.contains(ANN), "{hook:?}");
    let attempts = webhook(&cluster, "attempts shop -o json").await?;
    assert!(attempts.contains("[address]") && !attempts.contains(ANN), "{attempts}");
    cluster.finish().await
}

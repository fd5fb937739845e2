//! `postrider limit` and `postrider apply` change limits while mail is sent. A cap holds whatever is lost.

use api::v1::ListLimitsRequest;
use tests::{
    ADMIN_KEY, Cluster, PATIENCE, Setup, Verbs, eventually, flush_all, letter, submit_all,
};

use crate::PROGRAM;

const GMAIL: &str = "mx1.gmail.example";

async fn run(verbs: &Verbs, line: &str, code: i32) -> anyhow::Result<String> {
    let printed = verbs.run(&line.split(' ').collect::<Vec<_>>()).await?;
    assert_eq!(printed.code, Some(code), "{line}: {printed:?}");
    Ok(printed.out + &printed.err)
}

async fn shows(verbs: &Verbs, line: &str, text: &str) -> anyhow::Result<()> {
    eventually(&format!("{line} shows {text}"), PATIENCE, async || {
        Ok(verbs.run(&line.split(' ').collect::<Vec<_>>()).await?.out.contains(text).then_some(()))
    })
    .await
}

/// Waits until the cap stops mail, and `count` attempts are stored as counted. Checks the ledger.
async fn stops_at(cluster: &Cluster, count: u32) -> anyhow::Result<()> {
    shows(&cluster.verbs_with(ADMIN_KEY)?, "top", &format!("our cap: {count}/d")).await?;
    eventually("the attempts are counted", PATIENCE, async || {
        let listed = cluster.admin()?.limits().list_limits(ListLimitsRequest::default()).await?;
        let counted = listed.get_ref().learned.first().map(|row| row.sent_last_day);
        Ok((counted == Some(count) && cluster.ledger()?.len() >= count as usize - 2).then_some(()))
    })
    .await?;
    assert!(cluster.ledger()?.len() <= count as usize);
    Ok(())
}

#[tokio::test]
async fn a_daily_cap_survives_the_loss_of_redis_and_its_worker() -> anyhow::Result<()> {
    let mut cluster = Setup::new(PROGRAM).administered().saying_anything().start_with(1).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    eventually("the worker knows the provider", PATIENCE, async || {
        let set = admin.run(&["limit", "set", GMAIL, "--rate", "10/d"]).await?;
        Ok((set.code == Some(0)).then_some(()))
    })
    .await?;
    shows(&admin, "limit list", "10/d (set)").await?;
    let letters = |name: &'static str| {
        (0..30).map(move |number| letter(&format!("{name}+{number}@gmail.example")))
    };
    submit_all(&cluster.api(0)?, letters("ann"), drop).await?;
    stops_at(&cluster, 10).await?;

    cluster.kill("worker-1").await?;
    flush_all(&cluster.stack()?.redis().url).await?;
    cluster.stack()?.start_worker("worker-2")?;
    submit_all(&cluster.api(0)?, letters("bob"), drop).await?;
    stops_at(&cluster, 10).await?;

    run(&admin, &format!("limit set {GMAIL} --rate 15/d"), 0).await?;
    stops_at(&cluster, 15).await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_wrong_limit_is_refused_and_the_old_one_stays() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(1).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    // No change is lost to one that is made at the same time.
    tokio::try_join!(
        run(&admin, "limit set yahoo --rate 900/d", 0),
        run(&admin, "limit set yahoo --rate 90/h", 0),
        run(&admin, "limit set yahoo --connections 3", 0),
        run(&admin, "guard set --complaint-percent 0.7", 0),
        run(&admin, "guard set --dead-address-percent 9", 0),
    )?;
    let guard = run(&admin, "guard list", 0).await?;
    assert!(guard.contains("0.7 %") && guard.contains("9 %"), "{guard}");
    let set = run(&admin, "limit set yahoo --rate 5/s", 0).await?;
    assert!(set.contains("rate 5/s, 90/h, 900/d; connections 3"), "{set}");
    for (line, remedy) in [
        ("limit set yahoo --connections 0", "postrider suspend"),
        ("limit set yahoo --messages-per-connection 21", "set 20 or less"),
        ("limit set yahoo --start-rate 6/s", "set 5/s or less"),
        ("limit set yahoo --rate 5/week", "is not a rate such as"),
        ("limit remove google", "no limits were set"),
    ] {
        let refused = run(&admin, line, 2).await?;
        assert!(refused.contains(remedy), "{line}: {refused}");
    }
    for (name, remedy) in [("gmail", "such as google"), ("gmail.example", GMAIL)] {
        // The worker may need a moment for DNS.
        eventually("an unknown provider is refused", PATIENCE, async || {
            let refused = admin.run(&["limit", "set", name, "--rate", "5/s"]).await?;
            assert_ne!(refused.code, Some(0));
            Ok(refused.err.contains(remedy).then_some(()))
        })
        .await?;
    }
    let tenant = run(&cluster.verbs()?, "limit list", 2).await?;
    assert!(tenant.contains("admin key"), "{tenant}");
    shows(&admin, "limit list yahoo", "900/d (set)").await?;

    let file = cluster.file("limits.toml");
    std::fs::write(&file, "[[limits]]\nprovider = 'google'\nrate = '7/second'\nlearning = true")?;
    let apply = format!("apply --prune --file {}", file.display());
    let applied = run(&admin, &apply, 0).await?;
    assert_eq!(applied, "~ limits of google: rate 7/s; learning on\n- limits of yahoo\n");
    assert_eq!(run(&admin, &apply, 0).await?, "nothing to change\n");
    shows(&admin, "limit list google", "7/s (set)").await?;
    cluster.finish().await
}

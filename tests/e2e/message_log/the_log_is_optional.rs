//! Without a database, the log's commands say what to set. A tenant still sees the use of its quota.

use tests::{Setup, letter_to};

use crate::PROGRAM;

#[tokio::test]
async fn the_log_is_optional() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    for command in ["log", "stats"] {
        let refused = cluster.verbs()?.run(&[command]).await?;
        assert_eq!(refused.code, Some(2), "{refused:?}");
        assert!(refused.err.contains("message_log.url"), "{refused:?}");
    }

    let quota = "tenant quota acme --messages-per-day 10";
    cluster.administer(quota).await?;
    let letter = letter_to(&["ann@gmail.example", "bob@gmail.example"]);
    cluster.api(0)?.submit(letter).await?;
    let usage = cluster.verbs()?.run(&["usage"]).await?;
    let expected = "acme has used 2 of 10 messages today (20 %)";
    assert!(usage.out.starts_with(expected), "{usage:?}");
    assert_eq!(cluster.administer("usage --tenant acme").await?, usage.out);
    let typo = cluster.administer("usage --tenant acne").await.unwrap_err();
    assert!(typo.to_string().contains("no tenant acne"), "{typo}");
    cluster.finish().await
}

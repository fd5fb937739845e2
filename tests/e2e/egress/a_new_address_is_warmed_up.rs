//! A source in warm-up keeps to its caps, also after Redis has lost its data. Bad results step it back at one
//! provider. crates/reputation tests weeks of warm-up under a simulated clock.

use std::net::IpAddr;

use api::v1::warm_ups_client::WarmUpsClient;
use api::v1::{ListWarmUpsRequest, SubmitRequest, WarmUpProgress};
use delivery::config::{RawProvider, RawProviderLimits};
use feedback::config::RawComplaintReporter;
use mailsim::ledger::Outcome;
use model::{Clock as _, SystemClock};
use tests::{
    ADMIN_KEY, Cluster, PATIENCE, Setup, bulk, eventually, flush_all, letter, limited, provider,
    submit_all,
};

use super::succeed;
use crate::PROGRAM;

const COLD: &str = "127.0.0.2";
const WARM: &str = "127.0.0.3";
/// A daily cap of 240 allows 20 messages in an hour, and 16 of them may be bulk mail. Transactional mail may add 48.
const HOUR: usize = 68;
const BULK_HOUR: usize = 16;

/// Two providers with a name, and two without.
fn setup() -> Setup {
    let named = |name| RawProvider { limits: RawProviderLimits::default(), ..limited(name, 1) };
    Setup::new(PROGRAM).administered().configured(|config| {
        config.mailsim.providers = ["gmail", "yahoo", "one", "two"].map(provider).into();
        config.delivery.providers = vec![named("gmail"), named("yahoo")];
    })
}

/// Applies `file`, and then starts the workers, so that they know it.
async fn start(setup: Setup, file: &str, workers: &[&str]) -> anyhow::Result<Cluster> {
    // The counts of a day begin anew at midnight UTC.
    eventually("midnight is not near", PATIENCE * 2, async || {
        Ok((SystemClock.now().as_second() % 86_400 < 86_400 - 180).then_some(()))
    })
    .await?;
    let mut cluster = setup.start_with(0).await?;
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    let path = cluster.file("sources.toml");
    let sources = format!(
        r#"sources = [{{ name = "cold", address = "{COLD}" }}, {{ name = "warm", address = "{WARM}" }}]"#
    );
    std::fs::write(&path, format!("{sources}\n{file}"))?;
    let apply = format!("apply --file {}", path.display());
    assert!(succeed(&admin, &apply).await?.out.contains("+ warm-up of"));
    assert!(!succeed(&admin, &apply).await?.out.contains("warm-up"));
    for worker in workers {
        cluster.stack()?.start_worker(worker)?;
    }
    cluster.shared_out(workers, PATIENCE).await?;
    Ok(cluster)
}

async fn submit(
    cluster: &Cluster,
    make: fn(&str) -> SubmitRequest,
    count: usize,
    to: &str,
) -> anyhow::Result<()> {
    let mail = (0..count).map(|number| make(&to.replace('@', &format!("+{number}@"))));
    submit_all(&cluster.api(0)?, mail.collect::<Vec<_>>(), drop).await.map(drop)
}

/// The messages that `providers` have accepted from `address`.
fn accepted(cluster: &Cluster, address: &str, providers: &[&str]) -> anyhow::Result<usize> {
    let address: IpAddr = address.parse()?;
    let ledger = cluster.ledger()?;
    let entries = ledger.iter().filter(|entry| entry.client == address);
    let entries = entries.filter(|entry| providers.contains(&entry.provider.as_str()));
    Ok(entries.filter(|entry| entry.outcome == Outcome::Accepted).count())
}

async fn has_accepted(
    cluster: &Cluster,
    address: &str,
    providers: &[&str],
    count: usize,
) -> anyhow::Result<()> {
    let what = format!("{providers:?} accept {count} from {address}");
    eventually(&what, PATIENCE, async || {
        Ok((accepted(cluster, address, providers)? >= count).then_some(()))
    })
    .await
}

/// Waits until the warm-up's progress at `provider` meets a condition.
async fn progress(
    cluster: &Cluster,
    provider: &str,
    is_met: impl Fn(&WarmUpProgress) -> bool,
) -> anyhow::Result<WarmUpProgress> {
    let mut client = WarmUpsClient::new(cluster.admin()?.channel());
    eventually(&format!("progress at {provider}"), PATIENCE, async || {
        let mut request = tonic::Request::new(ListWarmUpsRequest {});
        request.metadata_mut().insert("authorization", format!("Bearer {ADMIN_KEY}").parse()?);
        let warm_ups = client.list_warm_ups(request).await?.into_inner().warm_ups;
        let mut all = warm_ups.into_iter().flat_map(|warm_up| warm_up.providers);
        Ok(all.find(|progress| progress.provider == provider && is_met(progress)))
    })
    .await
}

#[tokio::test]
async fn mail_above_the_cap_waits_also_after_redis_is_flushed() -> anyhow::Result<()> {
    let file = r#"pools = [{ name = "default", sources = ["cold"] }]
        warm_ups = [{ source = "cold", schedule = [240, 480] }]"#;
    let mut cluster = start(setup().saying_anything(), file, &["worker-1"]).await?;
    submit(&cluster, bulk, 800, "ann@gmail.example").await?;
    has_accepted(&cluster, COLD, &["gmail"], BULK_HOUR).await?;
    let last = cluster.api(0)?.submit(bulk("last@gmail.example")).await?;
    let verbs = cluster.verbs()?;
    eventually("why forecasts", PATIENCE, async || {
        let why = verbs.run(&["why", &last.message_id, "-o", "json"]).await?.out;
        Ok(why.contains("needs 5 days, but expires in 3").then_some(()))
    })
    .await?;
    assert!(succeed(&verbs, "top").await?.out.contains("warm-up"));
    progress(&cluster, "gmail", |gmail| gmail.delivered > 0).await?;

    // Only JetStream remembers the day.
    cluster.take("worker-1")?.stop(PATIENCE).await?;
    flush_all(&cluster.stack()?.redis().url).await?;
    cluster.stack()?.start_worker("worker-2")?;
    submit(&cluster, letter, HOUR, "bob@gmail.example").await?;
    has_accepted(&cluster, COLD, &["gmail"], HOUR).await?;
    // The control: by now, another provider gets its whole hour from the same source.
    submit(&cluster, letter, HOUR, "bob@yahoo.example").await?;
    has_accepted(&cluster, COLD, &["yahoo"], HOUR).await?;
    progress(&cluster, "yahoo", |yahoo| yahoo.delivered == HOUR as u64).await?;
    let ledger = cluster.ledger()?;
    let is_bulk = |recipient: &str| !recipient.starts_with("bob");
    assert_eq!(ledger.iter().filter(|entry| is_bulk(&entry.recipient)).count(), BULK_HOUR);
    assert_eq!(accepted(&cluster, COLD, &["gmail"])?, HOUR);
    assert_eq!(progress(&cluster, "gmail", |_| true).await?.delivered, HOUR as u64);
    cluster.finish().await
}

#[tokio::test]
async fn warm_sources_take_the_rest_and_small_providers_share_a_cap() -> anyhow::Result<()> {
    let file = r#"pools = [{ name = "default", sources = ["cold", "warm=1000"] }]
        warm_ups = [{ source = "cold", schedule = [240] }]"#;
    // The workers' own source has the same name, and no warm-up.
    let setup = setup().configured(|config| config.delivery.source = "cold".into());
    let cluster = start(setup, file, &["worker-1", "worker-2"]).await?;
    for to in ["ann@gmail.example", "ann@one.example", "ann@two.example"] {
        submit(&cluster, bulk, 50, to).await?;
    }
    eventually("all mail arrives", PATIENCE, async || {
        Ok((cluster.ledger()?.len() >= 150).then_some(()))
    })
    .await?;
    for providers in [&["gmail"][..], &["one", "two"]] {
        let cold = accepted(&cluster, COLD, providers)?;
        assert!((1..=BULK_HOUR).contains(&cold), "{cold} at {providers:?}");
    }
    cluster.finish().await
}

#[tokio::test]
async fn complaints_step_back_at_one_provider_and_count_once() -> anyhow::Result<()> {
    let file = r#"warm_ups = [{ source = "default", schedule = [12, 24, 600], first_stage = 3 }]"#;
    let setup = setup().configured(|config| {
        let address = "complaints@mx1.yahoo.example".into();
        config.feedback.complaint_reporters =
            vec![RawComplaintReporter { provider: "yahoo".into(), address }];
    });
    let mut cluster = start(setup, file, &["worker-1"]).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    cluster.another_ingest().await?;
    submit(&cluster, letter, 5, "complaint@yahoo.example").await?;
    submit(&cluster, letter, 7, "ann@gmail.example").await?;
    let yahoo = progress(&cluster, "yahoo", |yahoo| yahoo.stage < 3).await?;
    assert_eq!((yahoo.stage, yahoo.daily_cap), (1, 12));
    assert_eq!((yahoo.delivered, yahoo.complaints), (5, 5));
    assert_eq!(yahoo.last_step, "stepped back because of complaints");

    // The worker keeps to the new cap, which is used up, and to the old one elsewhere.
    cluster.take("worker-1")?.stop(PATIENCE).await?;
    cluster.stack()?.start_worker("worker-2")?;
    submit(&cluster, letter, 3, "ann@yahoo.example").await?;
    submit(&cluster, letter, 13, "bob@gmail.example").await?;
    let gmail = progress(&cluster, "gmail", |gmail| gmail.delivered >= 20).await?;
    assert_eq!((gmail.stage, gmail.delivered), (3, 20));
    assert_eq!(cluster.ledger()?.len(), 25);

    let watch = ["events", "--kind", "warm_up_changed", "--since", "1h"];
    let mut events = cluster.verbs_with(ADMIN_KEY)?.command(&watch).spawn()?;
    let out = events.stdout.take().ok_or_else(|| anyhow::anyhow!("no output"))?;
    let mut lines = tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(out));
    let line = tokio::time::timeout(PATIENCE, lines.next_line()).await??.unwrap_or_default();
    assert!(line.starts_with("default at yahoo") && line.contains("complaints"), "{line}");
    assert!(cluster.verbs()?.run(&watch).await?.err.contains("admin key"));
    cluster.finish().await
}

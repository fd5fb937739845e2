//! After an erasure and a replay of all events, no answer of the API and no dump of the database has the recipient. The
//! same holds if the database was away, and for a removed tenant. Bob and the tenant globex are the controls.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use model::{Clock as _, SystemClock};
use serde_json::{Value, json};
use tests::{Cluster, Http, HttpAnswer, PATIENCE, Receiver, eventually};

use super::{create_key, dump_has, setup, wait_for};
use crate::webhooks::start_events;

/// Her mail bounces after it was accepted, with a text that quotes her address.
const ANN: &str = "latebounce+ann@gmail.example";
const BOB: &str = "bob@gmail.example";
/// She gets mail from both tenants. Only acme erases her.
const CAROL: &str = "carol@gmail.example";
/// He is erased while the database is away.
const DAVE: &str = "dave@gmail.example";
/// She gets mail from the tenant that is removed.
const EVE: &str = "eve@gmail.example";

/// Makes each erasure seem to take over a minute: PostgreSQL then closes a writer's connection that is silent.
const SLOW_ERASURES: &str = "
    CREATE FUNCTION close_silent_writer() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      PERFORM pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND objid = 2 AND pid <> pg_backend_pid();
      RETURN NULL;
    END $$;
    CREATE TRIGGER slow BEFORE UPDATE ON mail EXECUTE FUNCTION close_silent_writer()";

#[tokio::test]
async fn erased_data_stays_erased() -> anyhow::Result<()> {
    // The pool of connections reports a killed database in words that vary.
    let mut cluster = setup().saying_anything().start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    start_events(&mut cluster, "events").await?;
    let scopes = "--scope send --scope read --scope erase --scope content";
    let key = create_key(&cluster, &format!("legal --tenant acme {scopes}")).await?;
    let acme = Http::new(&cluster.url()?, &key)?;
    let shop = add_shop(&cluster).await?;
    let globex = Http::new(&cluster.url()?, cluster.key(1)?)?;
    cluster.administer("tenant content acme on").await?;
    cluster.administer("tenant content shop on").await?;

    let tomorrow = (SystemClock.now() + Duration::from_secs(86_400)).to_string();
    let mut ids = vec![send(&acme, ANN, Some(&tomorrow)).await?];
    for to in [BOB, CAROL, DAVE, ANN] {
        ids.push(send(&acme, to, None).await?);
    }
    let of_globex = send(&globex, CAROL, None).await?;
    send(&shop, EVE, None).await?;
    let has_all = |it: &Value| it["total"]["delivered"] == 3 && it["total"]["bounced_late"] == 1;
    wait_for(&acme, "/v1/statistics", has_all).await?;
    wait_for(&acme, "/v1/suppressions", |it| it.to_string().contains(ANN)).await?;
    wait_for(&acme, &format!("/v1/messages/{}/content", ids[4]), |_| true).await?;
    wait_for(&shop, "/v1/statistics", |it| it["total"]["delivered"] == 1).await?;
    let dump = cluster.postgres()?.dump().await?;
    assert!([ANN, DAVE, EVE].iter().all(|it| dump_has(&dump, it)));
    eventually("all timelines are written", PATIENCE, async || {
        Ok((timelines(&mut cluster).await? == 5).then_some(()))
    })
    .await?;

    let refused = cluster.verbs()?.run(&["erase", ANN]).await?;
    assert!(refused.err.contains("scope erase"), "{refused:?}");
    let states = erase(&cluster, &key, &[&ANN.to_uppercase(), CAROL], 0).await?;
    assert_eq!(states[..4], ["log gone", "content gone", "timelines gone", "suppressions gone"]);
    assert!(!dump_has(&cluster.postgres()?.dump().await?, ANN));
    assert_eq!(timelines(&mut cluster).await?, 2);
    let counted = wait_for(&acme, "/v1/statistics", |it| it["total"]["cancelled"] == 1).await?;
    assert!(has_all(&counted), "{counted}");

    cluster.postgres()?.kill().await?;
    let removing = cluster.administer("tenant remove shop --with-everything");
    let (states, _) = tokio::try_join!(erase(&cluster, &key, &[DAVE], 75), removing)?;
    assert_eq!(states[..3], ["log pending", "content pending", "timelines gone"]);
    let shop = add_shop(&cluster).await?;
    send(&shop, BOB, None).await?;
    replay(&mut cluster, &shop).await?;

    nothing_has_the_erased(&mut cluster, &acme, &ids).await?;
    assert_eq!(get(&acme, "/v1/statistics").await?["total"], counted["total"]);
    assert_eq!(get(&shop, "/v1/statistics").await?["total"]["recipients"], 1);
    assert!(get(&globex, "/v1/log").await?.to_string().contains(CAROL));
    assert_eq!(
        get(&globex, &format!("/v1/messages/{of_globex}")).await?["jobs"][0]["recipient"],
        CAROL
    );

    only_suppressions_stop_new_mail(&cluster, &acme).await?;
    erasure_needs_no_database(&mut cluster, &key).await?;
    cluster.finish().await
}

/// Adds a tenant without sending domains. It sends from another domain than acme.
async fn add_shop(cluster: &Cluster) -> anyhow::Result<Http> {
    cluster.administer("tenant add shop").await?;
    Http::new(&cluster.url()?, &create_key(cluster, "first --tenant shop").await?)
}

/// Sends a message that has the address in every place where senders put it, and returns its id.
async fn send(http: &Http, to: &str, send_at: Option<&str>) -> anyhow::Result<String> {
    let tenant = get(http, "/v1/identity").await?;
    let message = json!({
        "from": format!("orders@{}.example", tenant["tenant"].as_str().context("no tenant")?), "to": to,
        "subject": format!("For {to}"), "text": format!("Hello {to}"), "tags": { "customer": to }, "send_at": send_at,
    });
    let sent = http.call("POST /v1/messages", &message).await?;
    Ok(sent["message_id"].as_str().context("no id")?.to_owned())
}

async fn get(http: &Http, path: &str) -> anyhow::Result<Value> {
    http.call(&format!("GET {path}"), &Value::Null).await
}

/// Runs `postrider erase`, and returns each store of the receipt with its state.
async fn erase(
    cluster: &Cluster,
    key: &str,
    addresses: &[&str],
    exit_code: i32,
) -> anyhow::Result<Vec<String>> {
    let printed =
        cluster.verbs_with(key)?.run(&[&["erase", "-o", "json"], addresses].concat()).await?;
    ensure!(printed.code == Some(exit_code) && !printed.out.contains('@'), "{printed:?}");
    let receipt = printed.json()?;
    let stores = receipt["stores"].as_array().context("no stores")?;
    ensure!(stores.iter().all(|it| (it["state"] == "expires") == it["gone_by"].is_string()));
    let state = |it: &Value| format!("{} {}", it["store"], it["state"]).replace('"', "");
    Ok(stores.iter().map(state).collect())
}

/// The number of acme's timelines, as Redis itself counts them.
async fn timelines(cluster: &mut Cluster) -> anyhow::Result<usize> {
    let url = cluster.stack()?.redis().url.clone();
    tests::evaluate(&url, "return #redis.call('KEYS', '*:log:acme:*')").await
}

/// Brings the database back, and makes the log read all events again.
async fn replay(cluster: &mut Cluster, shop: &Http) -> anyhow::Result<()> {
    cluster.kill("events").await?;
    let database = cluster.postgres()?;
    database.start_again().await?;
    database.query("UPDATE progress SET cursor = NULL").await?;
    database.query(SLOW_ERASURES).await?;
    let now = SystemClock.now();
    start_events(cluster, "replay").await?;
    wait_for(shop, "/v1/statistics", |it| {
        let written_until = it["coverage"]["written_until"].as_str();
        written_until.and_then(|time| time.parse().ok()) >= Some(now)
    })
    .await?;
    Ok(())
}

async fn nothing_has_the_erased(
    cluster: &mut Cluster,
    acme: &Http,
    ids: &[String],
) -> anyhow::Result<()> {
    let dump = cluster.postgres()?.dump().await?;
    let answers = all_answers(cluster, acme, ids).await?;
    assert!(dump_has(&dump, BOB) && answers.iter().all(|it| it.contains(BOB)), "{answers:#?}");
    for erased in [ANN, DAVE, EVE] {
        assert!(!dump_has(&dump, erased), "the database has {erased}");
    }
    for erased in [ANN, CAROL, DAVE] {
        assert!(answers.iter().all(|it| !it.contains(erased)), "{erased}: {answers:#?}");
    }
    Ok(())
}

/// Everything that acme can read, from each way to read it.
async fn all_answers(
    cluster: &Cluster,
    acme: &Http,
    ids: &[String],
) -> anyhow::Result<Vec<String>> {
    cluster.administer(&format!("suppression add {BOB} --tenant acme")).await?;
    let mut answers = vec![cluster.administer("events --since 1h --tenant acme -o json").await?];
    for path in ["/v1/log", "/v1/log/events", "/v1/suppressions"] {
        answers.push(get(acme, path).await?.to_string());
    }
    for suffix in ["", "/content"] {
        let mut answer = String::new();
        for id in ids {
            let request = acme.request(&format!("GET /v1/messages/{id}{suffix}"))?;
            answer += &HttpAnswer::to(request).await?.json.to_string();
        }
        answers.push(answer);
    }
    let receiver = Receiver::start().await?;
    let add = format!(
        "webhook add all {} --kind accepted --kind bounced --tenant acme",
        receiver.url("all")
    );
    cluster.administer(&add).await?;
    cluster.administer("webhook replay all --since 1h --tenant acme").await?;
    let hooks = receiver.receive("all", ids.len() + 1).await?;
    answers.push(hooks.into_iter().map(|hook| hook.body).collect());
    cluster.administer("webhook remove all --tenant acme").await?;
    Ok(answers)
}

async fn only_suppressions_stop_new_mail(cluster: &Cluster, acme: &Http) -> anyhow::Result<()> {
    let id = send(acme, CAROL, None).await?;
    wait_for(acme, &format!("/v1/messages/{id}"), |it| it["jobs"][0]["state"] == "delivered")
        .await?;
    // The call may be refused. Ann gets neither this message nor her scheduled one.
    drop(send(acme, ANN, None).await);
    wait_for(acme, "/v1/statistics", |it| it["total"]["suppressed"] == 1).await?;
    let ledger = cluster.ledger()?;
    assert_eq!(ledger.iter().filter(|entry| entry.recipient == ANN).count(), 1);
    wait_for(acme, "/v1/log", |it| it.to_string().contains(CAROL)).await?;
    Ok(())
}

async fn erasure_needs_no_database(cluster: &mut Cluster, key: &str) -> anyhow::Result<()> {
    cluster.kill("replay").await?;
    cluster.take("ingest")?.stop(PATIENCE).await?;
    cluster.reconfigure(|config| config.message_log = Default::default())?;
    cluster.stack()?.start_ingest().await?;
    let before = timelines(cluster).await?;
    let states = erase(cluster, key, &[BOB], 0).await?;
    assert_eq!(states[2], "timelines gone");
    assert_eq!(timelines(cluster).await?, before - 1);
    let events = cluster.administer("events --since 1h --tenant acme").await?;
    assert!(events.contains("(erased)") && !events.contains(BOB), "{events}");
    Ok(())
}

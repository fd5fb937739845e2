//! A million recipients of one newsletter are due in the same second, in which the nats-server is killed. The queue and the
//! server stay small, another tenant's mail is not delayed, and each recipient gets the newsletter once.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::ensure;
use api::v1::submit_request::Content;
use api::v1::{Class, MessageParts, Personalization, SubmitRequest};
use futures_util::future::join_all;
use mailsim::config::{RawDownWindow, RawMx, RawProvider};
use mailsim::ledger::{Entry, Outcome};
use model::{Clock as _, SystemClock, Timestamp};
use runtime::{Shutdown, Tasks};
use tests::{
    Api, Arrivals, Books, Cluster, keyed, meter, provider, sized, submit_all, submit_stubbornly,
};
use tokio::time::{Instant, sleep};

use super::{
    PROVIDERS, after_submitting, count, nats_peak, newsletter, queued_bytes, setup, sleep_until,
    timeout,
};
use crate::support::drained::drained;
use crate::support::under_fire::read_stubbornly;

/// The most bytes in the queue for each recipient.
const JOB_BYTES: u64 = 1000;
const NATS_MEMORY: f64 = 1e9;
const P99_SECONDS: f64 = 2.0;
/// The distance to every provider. With 20 connections and two round trips for each message, a large provider gets its
/// share in a quarter of an hour. With a real provider's 0.4 s for the final dot, it would need the whole hour.
const ROUND_TRIP: &str = "60ms";
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The prefix of the other tenant's recipients.
const PROBE: &str = "probe";
/// The placeholders in the newsletter.
const NAME: &str = "{{name}}";
const CODE: &str = "{{code}}";

#[tokio::test]
async fn a_campaign_leaves_a_small_queue() -> anyhow::Result<()> {
    let setup = setup().tenant("globex").configured(|config| {
        let forever = RawDownWindow { from: "0s".into(), until: "1000h".into() };
        config.mailsim.providers.extend([
            RawProvider { greylist: Some(sized("1s", "50s").into()), ..provider("greylists") },
            RawProvider { down: vec![forever], ..provider("dead") },
            RawProvider { mx: RawMx::Null, ..provider("nullmx") },
        ]);
        for simulated in &mut config.mailsim.providers {
            simulated.rtt = ROUND_TRIP.into();
        }
    });
    let mut cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let mut arrivals = cluster.arrivals()?;
    let mut books = Books::default();
    let recipients = Vec::from_iter((0..count(900, 1_000_000)).map(recipient));
    let at = |domain: &str| recipients.iter().filter(|to| to.ends_with(domain)).count();
    let dead = at(".dead.example");
    let refused = at(".nullmx.example");
    let reachable = recipients.len() - dead - refused;

    let due = after_submitting(recipients.len(), 2000)?;
    let html = newsletter(0);
    let calls = recipients.chunks(sized(300, 1000)).map(|to| call(to, &html, due));
    submit_all(&api, calls, |answer| books.accepted(answer)).await?;
    let early = due.duration_since(SystemClock.now());
    println!("accepted {early:#} before they are due");
    ensure!(sized(true, early.is_positive()), "the campaign was not scheduled in time");

    let probes = Tasks::new(Shutdown::default());
    let probing = probes.spawn("probe", probe(cluster.api(1)?, probes.clone()));
    sleep_until(due).await;
    let scheduled = queued_bytes(&cluster).await?;
    let before = nats_peak(&cluster)?;
    cluster.stack()?.nats_mut()[0].kill_and_restart().await?;
    let queued = scheduled.max(watch(&cluster, &mut arrivals, reachable).await?);
    probes.shutdown().request();
    let submitted = probing.await??;

    cluster.administer("cancel --tenant acme --campaign spring").await?;
    read_stubbornly(&mut books, recipients.len(), &api).await?;
    drained(cluster.nats_url()?).await?;
    let (others, own) =
        cluster.ledger()?.into_iter().partition(|it| it.recipient.starts_with(PROBE));
    let p99 = p99(&submitted, others)?;
    let memory = before.max(nats_peak(&cluster)?);
    let reconciled = books.reconcile(own);
    println!(
        "queue {} MB, nats-server {:.0} MB, p99 of other mail {p99:.2} s, {:?}",
        queued / 1_000_000,
        memory / 1e6,
        reconciled.endings
    );
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    assert!(reconciled.duplicates.is_empty(), "{:#?}", reconciled.duplicates);
    let endings = [
        ("EVENT_KIND_BOUNCED", refused),
        ("EVENT_KIND_CANCELLED", dead),
        ("EVENT_KIND_DELIVERED", reachable),
    ];
    assert_eq!(reconciled.endings, endings.into());
    ensure!(scheduled < JOB_BYTES * recipients.len() as u64, "{scheduled} bytes are scheduled");
    // The other tenant's messages wait in the queue, too, if the machine stalls.
    let jobs = recipients.len() + submitted.len();
    ensure!(queued < JOB_BYTES * jobs as u64, "{queued} bytes in the queue");
    ensure!(memory < NATS_MEMORY, "the nats-server took {memory} bytes");
    ensure!(sized(true, p99 < P99_SECONDS), "other mail took {p99} s");
    cluster.finish().await
}

/// Recipient `number`. Two fifths are at three large providers. The others are at 30,000 domains, of which some greylist,
/// never answer or take no mail.
fn recipient(number: usize) -> String {
    if number % 5 < 2 {
        return format!("reader{number}@p{}.example", number % 3);
    }
    let domain = number / 5 % 10_000 * 3 + (number % 5 - 2);
    let provider = match domain % 200 {
        0 => "nullmx".to_owned(),
        1..3 => "dead".to_owned(),
        3..9 => "greylists".to_owned(),
        _ => format!("p{}", 3 + domain % (PROVIDERS - 3)),
    };
    format!("reader{number}@d{domain}.{provider}.example")
}

fn call(to: &[String], html: &str, due: Timestamp) -> SubmitRequest {
    let personalization = |to: &String| {
        let name = to.split('@').next().unwrap_or_default();
        let values = [(NAME, name.to_owned()), (CODE, name.replace("reader", "SPRING-"))];
        let values = values.into_iter().map(|(placeholder, value)| (placeholder.to_owned(), value));
        Personalization { to: to.clone(), values: values.collect(), ..Personalization::default() }
    };
    SubmitRequest {
        class: Class::Bulk.into(),
        campaign: "spring".into(),
        send_at: Some(api::timestamp_to_wire(due)),
        personalizations: to.iter().map(personalization).collect(),
        content: Some(Content::Parts(MessageParts {
            from: "Acme Shop <news@acme.example>".into(),
            subject: "Spring".into(),
            html: format!("<p>Dear {NAME}, your code is {CODE}.</p>{html}"),
            ..MessageParts::default()
        })),
        ..SubmitRequest::default()
    }
}

/// Waits until `count` newsletters have arrived. Returns the most bytes that the queue has held.
async fn watch(cluster: &Cluster, arrivals: &mut Arrivals, count: usize) -> anyhow::Result<u64> {
    let began = Instant::now();
    let mut arrived = 0;
    let mut most = 0;
    while arrived < count {
        ensure!(began.elapsed() < timeout(), "{arrived} of {count} have arrived");
        sleep(Duration::from_secs(sized(1, 10))).await;
        let new = arrivals.more()?.into_iter();
        arrived += new
            .filter(|it| it.outcome == Outcome::Accepted && !it.recipient.starts_with(PROBE))
            .count();
        // The server may still be starting.
        let queued = queued_bytes(cluster).await.unwrap_or_default();
        most = most.max(queued);
        println!("{:>5} s: {arrived} arrived, {queued} bytes queued", began.elapsed().as_secs());
    }
    Ok(most)
}

/// Submits transactional mail to a large provider at a steady rate, until `tasks` are shut down. Returns when each
/// recipient's first call began.
async fn probe(api: Api, tasks: Tasks) -> anyhow::Result<HashMap<String, Timestamp>> {
    let mut submitted = HashMap::new();
    let mut calls = Vec::new();
    while !tasks.shutdown().is_requested() {
        let to = format!("{PROBE}{}@p0.example", submitted.len());
        let api = api.clone();
        let request = keyed(&to, &to);
        submitted.insert(to, SystemClock.now());
        calls.push(
            tasks.spawn("call", async move { submit_stubbornly(&api, [request], drop).await }),
        );
        sleep(PROBE_INTERVAL).await;
    }
    for call in join_all(calls).await {
        call??;
    }
    Ok(submitted)
}

/// The 99th percentile of the seconds from submission to arrival.
fn p99(submitted: &HashMap<String, Timestamp>, ledger: Vec<Entry>) -> anyhow::Result<f64> {
    let mut seconds = HashMap::new();
    for entry in ledger.into_iter().filter(|it| it.outcome == Outcome::Accepted) {
        let took = entry.time.duration_since(submitted[&entry.recipient]);
        seconds.entry(entry.recipient).or_insert(took.as_secs_f64());
    }
    ensure!(seconds.len() == submitted.len(), "{} of {} arrived", seconds.len(), submitted.len());
    Ok(meter::quantile(&mut Vec::from_iter(seconds.into_values()), 0.99))
}

//! Search and statistics equal the simulator's ledger, although the writer and the database are killed, and all events
//! are replayed. Mail does not wait for the database, and no tenant sees another's mail.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::submit_request::Content;
use api::v1::{
    BounceClass, Dimension, EventKind, Interval, JobState, ListEventsRequest, LogStatus,
    SearchRequest, StatisticsRequest, SubmitRequest,
};
use mailsim::ledger::{Entry, Outcome};
use serde_json::Value;
use tests::{
    Api, Cluster, Dialogue, Http, PATIENCE, Setup, eventually, flush_all, letter, letter_to,
    limited, patience, sized, submit_all,
};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tonic::Code;

use super::{caught_up, replay, search, start_events, statistics, total};
use crate::PROGRAM;

const RECIPIENTS: usize = 10;
const FORMULA: &str = "=HYPERLINK(\"https://evil.example\") Ärger";

#[tokio::test]
async fn the_log_equals_the_ledger() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").administered();
    let setup = setup.configured(|it| it.delivery.providers = vec![limited("gmail", 100_000)]);
    let mut cluster = setup.with_postgres().saying_anything().start_with(1).await?;
    cluster.stack()?.start_feedback().await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    cluster.administer("tenant counted-tags acme plan").await?;
    // A tenth of the addresses are dead, and the guard would hold a backlog of them.
    cluster.administer("guard set --action off").await?;
    start_events(&mut cluster, "events-1").await?;
    cluster.logged("events-1", "this process writes").await?;
    start_events(&mut cluster, "events-2").await?;
    globex.submit(of_globex()).await?;

    let control = campaign(&cluster, "control").await?;
    cluster.kill("events-1").await?;
    campaign(&cluster, "takeover").await?;
    cluster.postgres()?.kill().await?;
    let outage = campaign(&cluster, "outage").await?;
    println!("a campaign takes {control:?} with the database, and {outage:?} without");
    ensure!(sized(true, outage < control * 3 / 2), "mail waited");
    let refused = acme.log().search(SearchRequest::default()).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
    cluster.postgres()?.start_again().await?;
    caught_up(&acme).await?;

    compare_with_the_ledger(&cluster).await?;
    replay(&mut cluster, "events-2").await?;
    compare_with_the_ledger(&cluster).await?;
    each_filter_finds_its_mail(&cluster).await?;
    events_are_listed_in_pages(&cluster, &acme).await?;
    tenants_see_only_their_own(&cluster, &acme, &globex).await?;
    the_log_outlasts_redis(&mut cluster, &acme).await?;
    cluster.finish().await
}

fn of_globex() -> SubmitRequest {
    let mut request = letter("control-0-0@gmail.example");
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.from = "news@globex.example".into();
        parts.subject = FORMULA.into();
    }
    request
}

/// Sends a campaign of acme, and returns how long it took until the simulator had its last word on each recipient.
async fn campaign(cluster: &Cluster, name: &str) -> anyhow::Result<Duration> {
    let count = sized(6, 6000);
    let began = Instant::now();
    let message = |number: usize| {
        let to = (0..RECIPIENTS).map(|index| match index {
            1 => format!("bounce+{name}-{number}@gmail.example"),
            2 if number < 2 => format!("greylist+{name}-{number}@gmail.example"),
            3 => format!("{name}-{number}@slow.example"),
            _ => format!("{name}-{number}-{index}@gmail.example"),
        });
        let plan = ["free", "pro"][number % 2];
        SubmitRequest {
            recipients: to.collect(),
            campaign: name.to_owned(),
            tags: [("plan".to_owned(), plan.to_owned())].into(),
            // The ids of such messages tell no time.
            idempotency_key: format!("{name}-{number}").repeat(number % 2),
            ..letter_to(&[])
        }
    };
    let api = cluster.api(0)?;
    let mut last = Vec::new();
    submit_all(&api, (0..count).map(message), |it| last.push(it.message_id)).await?;
    for id in last {
        eventually("the mail ends", patience(PATIENCE), async || {
            let jobs = api.get(&id).await.map(|it| it.jobs).unwrap_or_default();
            let ended = [JobState::Delivered, JobState::Bounced];
            let ended = jobs.iter().filter(|job| ended.contains(&job.state()));
            Ok((ended.count() == RECIPIENTS).then_some(()))
        })
        .await?;
    }
    Ok(began.elapsed())
}

/// The simulator's last words on acme's recipients.
fn ledger(cluster: &Cluster) -> anyhow::Result<Vec<Entry>> {
    let mut ledger = cluster.ledger()?;
    ledger.retain(|it| it.outcome != Outcome::Deferred && it.sender.ends_with("acme.example"));
    Ok(ledger)
}

async fn compare_with_the_ledger(cluster: &Cluster) -> anyhow::Result<()> {
    let api = cluster.api(0)?;
    let ledger = ledger(cluster)?;
    let grouped = StatisticsRequest {
        group_by: vec![Dimension::Campaign.into(), Dimension::Provider.into()],
        ..StatisticsRequest::default()
    };
    let answer = statistics(&api, grouped).await?;
    assert_eq!(answer.rows.len(), 3 * 2, "{answer:?}");
    for row in &answer.rows {
        let counts = row.counts.as_ref().context("no counts")?;
        assert_eq!(counts.accepted, counts.delivered + counts.bounced);
        for (status, outcome, count) in [
            (LogStatus::Delivered, Outcome::Accepted, counts.delivered),
            (LogStatus::Bounced, Outcome::Rejected, counts.bounced),
        ] {
            let is_in_row = |it: &&Entry| {
                let is_named = it.provider == "gmail";
                it.recipient.contains(&row.campaign) && is_named == (row.provider == "gmail")
            };
            let truth = ledger.iter().filter(is_in_row);
            let truth = truth.filter(|it| it.outcome == outcome);
            let truth = Vec::from_iter(BTreeSet::from_iter(truth.map(|it| it.recipient.clone())));
            let same_filter = SearchRequest {
                campaign: Some(row.campaign.clone()),
                provider: Some(row.provider.clone()),
                statuses: vec![status.into()],
                // The recipients of a message have the same time, and a page ends among them.
                page_size: sized(7, 997),
                ..SearchRequest::default()
            };
            let found = search(&api, same_filter).await?.into_iter();
            let mut found = Vec::from_iter(found.map(|it| it.recipient));
            found.sort();
            assert_eq!((count, found), (truth.len() as u64, truth), "{row:?}");
        }
    }
    let all = answer.total.context("no total")?;
    assert_eq!(all.recipients, ledger.len() as u64);
    let reasons = all.bounce_reasons.iter();
    let reasons = Vec::from_iter(reasons.map(|it| (it.bounce_class(), it.recipients)));
    assert_eq!(reasons, [(BounceClass::InvalidRecipient, all.bounced)]);
    let times = all.delivery_times.iter().map(|it| it.recipients);
    assert_eq!(times.sum::<u64>(), all.delivered);
    let pro = StatisticsRequest {
        tags: vec!["plan=pro".into()],
        interval: Interval::Hour.into(),
        ..StatisticsRequest::default()
    };
    assert_eq!(total(&api, pro).await?.recipients, all.recipients / 2);
    Ok(())
}

async fn each_filter_finds_its_mail(cluster: &Cluster) -> anyhow::Result<()> {
    let ledger = ledger(cluster)?;
    let header = ledger.iter().find_map(|it| it.message_id.as_ref());
    let header = header.context("no Message-ID")?;
    let all = ledger.len();
    for (flags, expected) in [
        ("--to CONTROL-0-0@gmail.example", 1),
        ("--to @slow.example", all / RECIPIENTS),
        (&format!("--message-id {header}"), RECIPIENTS),
        ("--from Orders@acme.example --subject RECEI --since 1d", all),
        ("--domain acme.example --class transactional", all),
        ("--tag plan=pro --campaign outage", all / 6),
        ("--reason invalid_recipient", all / RECIPIENTS),
        ("--status queued,deferred", 0),
        ("--from news@globex.example", 0),
        ("--subject %", 0),
        ("--key other", 0),
        ("--until 1d", 0),
    ] {
        let command = format!("log --tenant acme --all -o json {flags}");
        let found = cluster.administer(&command).await?;
        assert_eq!(found.lines().count(), expected, "{flags}");
    }
    let shown = cluster.administer("log --tenant acme --status bounced -n 1");
    let shown = shown.await?;
    assert!(shown.contains("550 5.1.1"), "{shown}");
    let csv = cluster.administer("log --tenant globex --subject äRGER --csv");
    let csv = csv.await?;
    assert!(csv.contains(",\"'=HYPERLINK("), "{csv}");
    assert_eq!(csv.lines().count(), 2, "{csv}");
    let by_tag = cluster.administer("stats --tenant acme --by tag:plan");
    let by_tag = by_tag.await?;
    println!("{shown}\n{csv}\n{by_tag}");
    let row = by_tag.lines().find(|line| line.starts_with("plan=pro"));
    let accepted = row.and_then(|row| row.split_whitespace().nth(1));
    assert_eq!(accepted, Some(&*(all / 2).to_string()), "{by_tag}");
    Ok(())
}

async fn events_are_listed_in_pages(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let list = async |mut request: ListEventsRequest| {
        // The events `accepted` of a message have the same time, so pages end between such.
        request.page_size = sized(7, 997);
        let mut all = Vec::new();
        loop {
            let page = api.log().list_events(request.clone()).await?.into_inner();
            all.extend(page.events);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return anyhow::Ok(all);
            }
        }
    };
    let ledger = ledger(cluster)?;
    let all = list(ListEventsRequest::default()).await?;
    let microsecond =
        |time: Option<prost_types::Timestamp>| time.map(|it| (it.seconds, it.nanos / 1000));
    assert!(all.is_sorted_by_key(|event| microsecond(event.occurred_at)));
    assert!(
        all.iter()
            .all(|event| event.message.as_ref().is_some_and(|it| it.subject == "Your receipt"))
    );
    let recipients = |kinds: &[EventKind]| {
        let events = all.iter().filter(|event| kinds.contains(&event.kind()));
        let mut recipients = Vec::from_iter(events.map(|event| &event.recipient));
        recipients.sort();
        recipients
    };
    let mut expected = Vec::from_iter(ledger.iter().map(|it| &it.recipient));
    expected.sort();
    assert_eq!(recipients(&[EventKind::Accepted]), expected);
    assert_eq!(recipients(&[EventKind::Delivered, EventKind::Bounced]), expected);

    let backwards = list(ListEventsRequest { newest_first: true, ..Default::default() }).await?;
    assert!(backwards.iter().rev().eq(&all));
    let middle = all[all.len() / 2].occurred_at;
    let earlier = list(ListEventsRequest { until: middle, ..Default::default() }).await?;
    let later = list(ListEventsRequest { since: middle, ..Default::default() }).await?;
    assert!(!earlier.is_empty() && !later.is_empty() && [earlier, later].concat() == all);
    for (tag, share) in [("plan", 2), ("plan=pro", 1), ("other", 0)] {
        let command = format!("events --tenant acme --log --since 1d --kind bounced --tag {tag}");
        let found = cluster.administer(&command).await?.lines().count();
        assert_eq!(found, ledger.len() / RECIPIENTS / 2 * share, "{tag}");
    }
    Ok(())
}

async fn tenants_see_only_their_own(
    cluster: &Cluster,
    acme: &Api,
    globex: &Api,
) -> anyhow::Result<()> {
    let http = Http::new(&cluster.url()?, cluster.key(1)?)?;
    let route = "GET /v1/log?recipient=control-0-0@gmail.example&statuses=delivered&campaign=";
    let found = http.call(route, &Value::Null).await?;
    assert_eq!(found["entries"].as_array().map(Vec::len), Some(1));
    assert_eq!(found["entries"][0]["message"]["subject"], FORMULA);
    assert_eq!(search(globex, SearchRequest::default()).await?.len(), 1);
    let route = "GET /v1/statistics?group_by=tenant&interval=day";
    let counted = http.call(route, &Value::Null).await?;
    assert_eq!(counted["rows"].as_array().map(Vec::len), Some(1));
    assert_eq!(counted["rows"][0]["tenant"], "globex");
    let all = cluster.administer("stats --by tenant --csv").await?;
    assert_eq!(all.lines().count(), 1 + 2, "{all}");

    let id = found["entries"][0]["job_id"].as_str().context("no id")?;
    let refused = acme.get(id).await.err().map(|status| status.code());
    assert_eq!(refused, Some(Code::NotFound));
    for command in ["log", "stats", "usage"] {
        let verbs = cluster.verbs_of(1)?;
        let refused = verbs.run(&[command, "--tenant", "acme"]).await?;
        let is_refused = refused.err.contains("only for the tenant globex");
        assert!(is_refused && refused.out.is_empty(), "{refused:?}");
    }
    Ok(())
}

/// `Messages.Get` answers as before, and a bounce that comes later has the details of its message.
async fn the_log_outlasts_redis(cluster: &mut Cluster, api: &Api) -> anyhow::Result<()> {
    const LATE: &str = "greylist+control-1@gmail.example";
    let of_recipient = SearchRequest { recipient: LATE.into(), ..SearchRequest::default() };
    let found = search(api, of_recipient.clone()).await?.remove(0);
    let history = async || {
        let jobs = api.get(&found.message_id).await?.jobs.into_iter();
        let events = jobs.flat_map(|job| job.events);
        let facts =
            events.map(|it| format!("{:?}", (it.id, it.recipient, it.reply, it.hop, it.message)));
        anyhow::Ok(BTreeSet::from_iter(facts))
    };
    let before = history().await?;
    flush_all(&cluster.stack()?.redis().url).await?;
    assert_eq!(history().await?, before);

    let arrival = ledger(cluster)?.into_iter().find(|it| it.recipient == LATE);
    bounce(cluster, &arrival.context("it did not arrive")?).await?;
    let late = api.reported(1).await?.remove(0);
    assert_eq!((&*late.recipient, &*late.campaign), (LATE, "control"));
    assert!(late.message.is_some() && late.message == found.message, "{late:?}");
    assert_eq!(late.hop.context("no hop")?.provider, "gmail");
    caught_up(api).await?;
    let job = api.get(&found.job_id).await?.jobs.remove(0);
    let kinds = Vec::from_iter(job.events.iter().map(|event| event.kind()));
    assert_eq!(kinds[..2], [EventKind::Accepted, EventKind::Deferred]);
    assert!(kinds.ends_with(&[EventKind::Delivered, EventKind::Bounced]));
    assert_eq!(search(api, of_recipient).await?[0].state(), JobState::Bounced);
    let counts = total(api, StatisticsRequest::default()).await?;
    assert_eq!(counts.bounced_late, 1);
    assert_eq!(counts.delivered + counts.bounced, counts.recipients);
    Ok(())
}

/// Sends a bounce for a message that has arrived.
async fn bounce(cluster: &mut Cluster, arrival: &Entry) -> anyhow::Result<()> {
    let return_path = &arrival.sender;
    let recipient = &arrival.recipient;
    let connection = TcpStream::connect(cluster.stack()?.feedback_address()?).await?;
    let mut server = Dialogue::begin(connection).await?;
    let report = format!(
        "From: MAILER-DAEMON@gmail.example\r\nSubject: Undelivered\r\nMIME-Version: 1.0\r\n\
         Content-Type: multipart/report; report-type=delivery-status; boundary=b\r\n\r\n\
         --b\r\nContent-Type: message/delivery-status\r\n\r\nReporting-MTA: dns; gmail.example\r\n\r\n\
         Final-Recipient: rfc822; {recipient}\r\nAction: failed\r\nStatus: 5.1.1\r\n\r\n--b--\r\n.\r\n"
    );
    server.grant("EHLO mx.gmail.example\r\n").await?;
    server.grant("MAIL FROM:<>\r\n").await?;
    server.grant(format!("RCPT TO:<{return_path}>\r\n")).await?;
    server.ask("DATA\r\n").await?;
    server.grant(report).await.map(drop)
}

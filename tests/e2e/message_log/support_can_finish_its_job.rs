//! Mail is found by what people know of it. One message can be retried, cancelled and sent again, and a campaign's
//! activity equals the simulator's ledger.

use anyhow::Context as _;
use api::v1::submit_request::Content;
use api::v1::{
    Dimension, EventKind, GetCampaignActivityRequest, Interval, Personalization, ResendRequest,
    RetryMessageRequest, SearchRequest, StatisticsRequest, SubmitRequest, SubmitResponse,
};
use mailsim::ledger::{Entry, Outcome};
use tests::{Api, Cluster, PATIENCE, Setup, eventually, letter};
use tonic::{Code, Status};

use super::{caught_up, search, start_events, statistics};
use crate::PROGRAM;

const ANN: &str = "Ann.Lee@gmail.example";
const DEFERRED: &str = "defer@gmail.example";

#[tokio::test]
async fn support_can_finish_its_job() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").administered();
    let mut cluster = setup.with_postgres().start_with(1).await?;
    cluster.administer("tenant content acme on").await?;
    start_events(&mut cluster, "events").await?;
    let acme = cluster.api(0)?;
    let mut ids = Vec::new();
    for (to, kind) in [
        (ANN, EventKind::Delivered),
        ("anna@gmail.example", EventKind::Delivered),
        ("bounce+joann@gmail.example", EventKind::Bounced),
    ] {
        let id = acme
            .submit(SubmitRequest { campaign: "spring".into(), ..letter(to) })
            .await?
            .message_id;
        acme.has_event(&id, kind).await?;
        ids.push(id);
    }
    caught_up(&acme).await?;

    mail_is_found_by_its_beginning(&cluster, &acme, &ids[0]).await?;
    the_campaign_equals_the_ledger(&cluster, &acme).await?;
    days_begin_at_the_midnight_of_their_zone(&acme).await?;
    a_copy_is_a_new_message(&cluster, &acme, &ids[0]).await?;
    a_copy_is_never_wrong(&cluster, &acme, &ids[2]).await?;
    one_message_is_retried_and_cancelled(&cluster, &acme).await?;
    cluster.finish().await
}

fn ledger(cluster: &Cluster, recipient: &str) -> anyhow::Result<Vec<Entry>> {
    let mut ledger = cluster.ledger()?;
    ledger.retain(|entry| entry.recipient.eq_ignore_ascii_case(recipient));
    Ok(ledger)
}

async fn resend(api: &Api, id: &str) -> Result<SubmitResponse, Status> {
    let request = ResendRequest {
        id: id.into(),
        idempotency_key: format!("again/{id}"),
        ..Default::default()
    };
    Ok(api.submission().resend(request).await?.into_inner())
}

async fn mail_is_found_by_its_beginning(
    cluster: &Cluster,
    acme: &Api,
    id: &str,
) -> anyhow::Result<()> {
    for (prefix, expected) in
        [("a", 2), ("ANN", 2), ("ann.lee@gm", 1), ("an_", 0), ("%", 0), ("lee", 0)]
    {
        let request = SearchRequest { recipient_prefix: prefix.into(), ..Default::default() };
        assert_eq!(search(acme, request).await?.len(), expected, "{prefix}");
    }
    let by_id = SearchRequest { id: id.into(), ..Default::default() };
    assert!(search(&cluster.api(1)?, by_id.clone()).await?.is_empty());
    let in_any_tenant = search(&cluster.admin()?, by_id).await?;
    assert_eq!(Vec::from_iter(in_any_tenant.iter().map(|it| it.tenant.as_str())), ["acme"]);
    assert_eq!(cluster.administer("log --to ann -o json").await?.lines().count(), 2);
    Ok(())
}

async fn the_campaign_equals_the_ledger(cluster: &Cluster, acme: &Api) -> anyhow::Result<()> {
    let request = GetCampaignActivityRequest { campaign: "spring".into(), ..Default::default() };
    let activity = acme.log().get_campaign_activity(request.clone()).await?.into_inner();
    let arrived = cluster.ledger()?.iter().filter(|it| it.outcome == Outcome::Accepted).count();
    assert_eq!(activity.hours.iter().map(|hour| hour.delivered).sum::<u64>(), arrived as u64);
    let of_globex = cluster.api(1)?.log().get_campaign_activity(request).await?.into_inner();
    assert!(of_globex.hours.is_empty());
    let request =
        StatisticsRequest { group_by: vec![Dimension::Campaign.into()], ..Default::default() };
    let row = statistics(acme, request).await?.rows.pop().context("no campaign")?;
    assert_eq!(row.campaign_start.context("no first message")?.subject, "Your receipt");
    assert!(cluster.administer("stats --by campaign").await?.contains("Your receipt"));
    Ok(())
}

async fn days_begin_at_the_midnight_of_their_zone(acme: &Api) -> anyhow::Result<()> {
    const DAY: i64 = 86_400;
    let mail = search(acme, SearchRequest::default()).await?;
    for (zone, offset) in [("+13:00", 13 * 3600), ("-11:00", -11 * 3600)] {
        let request = StatisticsRequest {
            interval: Interval::Day.into(),
            time_zone: zone.into(),
            ..Default::default()
        };
        let mut counted = Vec::new();
        for row in statistics(acme, request).await?.rows {
            let recipients = row.counts.context("no counts")?.recipients;
            counted.extend((0..recipients).map(|_| row.period.map(|start| start.seconds)));
        }
        let midnight = |at: prost_types::Timestamp| (at.seconds + offset) / DAY * DAY - offset;
        assert_eq!(
            counted,
            Vec::from_iter(mail.iter().rev().map(|it| it.accepted_at.map(midnight))),
            "{zone}"
        );
    }
    Ok(())
}

async fn a_copy_is_a_new_message(cluster: &Cluster, acme: &Api, id: &str) -> anyhow::Result<()> {
    let copy =
        eventually("the content is kept", PATIENCE, async || Ok(resend(acme, id).await.ok()))
            .await?;
    assert!(resend(acme, id).await?.replayed);
    acme.has_event(&copy.message_id, EventKind::Delivered).await?;
    let arrived = ledger(cluster, ANN)?;
    assert!(arrived.len() == 2 && arrived[0].message_id != arrived[1].message_id, "{arrived:?}");
    let first = acme.get(id).await?.jobs.remove(0).job_id;
    let accepted = acme.get(&copy.message_id).await?.jobs.remove(0).events.remove(0);
    assert_eq!(
        (accepted.tags.get("resend_of"), accepted.campaign.as_str()),
        (Some(&first), "spring")
    );
    let refused = resend(&cluster.api(1)?, id).await.err();
    assert_eq!(refused.map(|status| status.code()), Some(Code::NotFound));
    Ok(())
}

/// No copy goes to a suppressed address, or has a placeholder for a value.
async fn a_copy_is_never_wrong(cluster: &Cluster, acme: &Api, bounced: &str) -> anyhow::Result<()> {
    let dry_run = || SubmitRequest { dry_run: true, ..letter("bounce+joann@gmail.example") };
    eventually("the address is suppressed", PATIENCE, async || {
        Ok(acme.submit(dry_run()).await?.recipients.remove(0).error)
    })
    .await?;
    let mut copy =
        eventually("the content is kept", PATIENCE, async || Ok(resend(acme, bounced).await.ok()))
            .await?;
    assert_eq!(copy.recipients.remove(0).error.context("it was queued")?.reason, "SUPPRESSED");
    assert_eq!(ledger(cluster, "bounce+joann@gmail.example")?.len(), 1);

    // The copy that was suppressed can be sent when the suppression is lifted.
    cluster.administer("suppression remove bounce+joann@gmail.example --tenant acme").await?;
    let queued = eventually("the copy is queued", PATIENCE, async || {
        let answer = resend(acme, &copy.message_id).await.ok();
        Ok(answer.filter(|answer| answer.recipients[0].error.is_none()))
    })
    .await?;
    acme.has_event(&queued.message_id, EventKind::Bounced).await?;
    assert_eq!(ledger(cluster, "bounce+joann@gmail.example")?.len(), 2);

    let values = [("{{name}}".to_owned(), "Bob".to_owned())].into();
    let bob = Personalization { to: "bob@gmail.example".into(), values, ..Default::default() };
    let mut request =
        SubmitRequest { recipients: Vec::new(), personalizations: vec![bob], ..letter(ANN) };
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.text = "Hello {{name}}".into();
    }
    let id = acme.submit(request).await?.message_id;
    acme.has_event(&id, EventKind::Delivered).await?;
    eventually("the copy is refused", PATIENCE, async || {
        let refused = resend(acme, &id).await.err().context("a copy was sent")?;
        Ok(refused.message().contains("personalized").then_some(()))
    })
    .await
}

async fn one_message_is_retried_and_cancelled(cluster: &Cluster, acme: &Api) -> anyhow::Result<()> {
    let id = acme.submit(letter(DEFERRED)).await?.message_id;
    acme.has_event(&id, EventKind::Deferred).await?;
    caught_up(acme).await?;
    let refused = resend(acme, &id).await.err().context("waiting mail was sent again")?;
    assert!(refused.message().contains("still waits"), "{refused}");
    let request = RetryMessageRequest { id: id.clone(), ..Default::default() };
    let refused = cluster.api(1)?.operations().retry_message(request).await.err();
    assert_eq!(refused.map(|status| status.code()), Some(Code::NotFound));

    let attempts = ledger(cluster, DEFERRED)?.len();
    eventually("it is tried again", PATIENCE, async || {
        let said = cluster.administer(&format!("retry {id}")).await?;
        let is_tried = ledger(cluster, DEFERRED)?.len() > attempts;
        Ok((is_tried && said.contains("1 deferred message")).then_some(()))
    })
    .await?;
    cluster.administer(&format!("cancel {id} --tenant acme")).await?;
    acme.has_event(&id, EventKind::Cancelled).await
}

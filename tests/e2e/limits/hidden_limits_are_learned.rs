//! Workers learn a provider's hidden limits from its refusals, and slow only the mail that a refusal is about.

use api::v1::submit_request::Content;
use api::v1::{ListLimitsRequest, ListLimitsResponse, SubmitRequest};
use mailsim::config::{RawHiddenLimit, RawProvider, Tls};
use mailsim::ledger::Outcome;
use tests::{
    ADMIN_KEY, Cluster, PATIENCE, Setup, eventually, letter, odd_provider, provider, submit_all,
};

use crate::PROGRAM;

/// A cluster that learns, and in which the retry schedule is of no use.
async fn start(hiding: RawProvider) -> anyhow::Result<Cluster> {
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().tenant("globex");
    let setup = setup.configured(|config| {
        config.delivery.retry_delays = vec!["1h".into()];
        config.mailsim.providers = vec![hiding];
    });
    setup.start_with(2).await
}

/// Mail to many domains, so that both workers send.
fn letters(name: &str, count: usize) -> impl Iterator<Item = SubmitRequest> {
    (0..count)
        .map(move |number| letter(&format!("{name}+{number}@d{}.hiding.example", number % 16)))
}

fn count(cluster: &Cluster, name: &str, outcome: Outcome) -> anyhow::Result<usize> {
    let ledger = cluster.ledger()?.into_iter();
    Ok(ledger.filter(|entry| entry.recipient.starts_with(name) && entry.outcome == outcome).count())
}

async fn delivered(cluster: &Cluster, name: &str, at_least: usize) -> anyhow::Result<()> {
    eventually(&format!("{at_least} of {name} arrive"), PATIENCE * 2, async || {
        Ok((count(cluster, name, Outcome::Accepted)? >= at_least).then_some(()))
    })
    .await
}

/// Waits until a cut is listed, and its pause is over.
async fn listed_cut(cluster: &Cluster) -> anyhow::Result<api::v1::LearnedLimits> {
    eventually("a cut is listed", PATIENCE, async || {
        let mut limits = cluster.admin()?.limits();
        let listed: ListLimitsResponse =
            limits.list_limits(ListLimitsRequest::default()).await?.into_inner();
        Ok(listed.learned.into_iter().find(|row| row.cut_at.is_some()))
    })
    .await
}

#[tokio::test]
async fn refused_mail_goes_out_at_the_learned_rate() -> anyhow::Result<()> {
    let limit = RawHiddenLimit { messages: 2, ..RawHiddenLimit::default() };
    let cluster = start(RawProvider { hidden_limits: vec![limit], ..provider("hiding") }).await?;
    submit_all(&cluster.api(0)?, letters("ann", 30), drop).await?;
    // A message that is refused four times waits for the schedule.
    delivered(&cluster, "ann", 24).await?;
    let cut = listed_cut(&cluster).await?;
    assert!(cut.reply.contains("TSS04") && cut.source == "default", "{cut:?}");
    assert!(cut.messages_per_second < 20.0, "it started at 20/s: {cut:?}");
    let listed = cluster.verbs_with(ADMIN_KEY)?.run(&["limit", "list"]).await?;
    println!("{}", listed.out);
    assert!(listed.out.contains("TSS04") && listed.out.contains("20 (published)"), "{listed:?}");
    cluster.finish().await
}

#[tokio::test]
async fn a_limit_is_learned_from_refusals_that_name_none() -> anyhow::Result<()> {
    let limit = RawHiddenLimit {
        messages: 5,
        text: Some("temporary system problem".into()),
        ..RawHiddenLimit::default()
    };
    let cluster = start(RawProvider { hidden_limits: vec![limit], ..provider("hiding") }).await?;
    // A stall can spoil the first trial of a lower rate. The mail must last until the next, about a minute later.
    submit_all(&cluster.api(0)?, letters("ann", 2000), drop).await?;
    let cut = listed_cut(&cluster).await?;
    assert!(
        cut.reply.contains("system problem") && cut.messages_per_second < 10.0,
        "it started at 20/s: {cut:?}"
    );
    cluster.finish().await
}

#[tokio::test]
async fn a_refused_connection_costs_no_message_an_attempt() -> anyhow::Result<()> {
    let few =
        RawProvider { max_connections: Some(2), latency: "30ms".into(), ..provider("hiding") };
    let cluster = start(few).await?;
    submit_all(&cluster.api(0)?, letters("ann", 60), drop).await?;
    delivered(&cluster, "ann", 60).await?;
    let cut = listed_cut(&cluster).await?;
    assert!(cut.reply.contains("too many connections") && cut.connections < 20, "{cut:?}");
    cluster.finish().await
}

#[tokio::test]
async fn a_limited_sending_domain_slows_no_other_tenant() -> anyhow::Result<()> {
    let limit = RawHiddenLimit {
        messages: 2,
        per: "1h".into(),
        sender_domain: Some("acme.example".into()),
        ..RawHiddenLimit::default()
    };
    let cluster = start(RawProvider { hidden_limits: vec![limit], ..provider("hiding") }).await?;
    submit_all(&cluster.api(0)?, letters("ann", 120), drop).await?;
    let cut = listed_cut(&cluster).await?;
    assert_eq!((cut.tenant.as_str(), cut.sending_domain.as_str()), ("acme", "acme.example"));
    let others = letters("bob", 40).map(|mut letter| {
        if let Some(Content::Parts(parts)) = &mut letter.content {
            parts.from = "news@globex.example".into();
        }
        letter
    });
    submit_all(&cluster.api(1)?, others, drop).await?;
    delivered(&cluster, "bob", 40).await?;
    let refused = count(&cluster, "ann", Outcome::Deferred)?;
    assert!(refused < 100, "the domain is paused, but had {refused} refusals");
    let admin = cluster.verbs_with(ADMIN_KEY)?;
    eventually("top names the domain", PATIENCE, async || {
        let top = admin.run(&["top", "--by", "tenant"]).await?.out;
        Ok(top.contains("for a tenant: mail from acme.example").then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn a_hosted_domain_does_not_shorten_the_connections_to_its_provider() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().saying_anything().configured(|config| {
        let manners = "rcpt each 3: say 452 4.5.3 Too many recipients";
        let mut host = odd_provider("hiding", Tls::Off, manners);
        host.domains.push("customer.example".to_owned());
        config.mailsim.providers = vec![host];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    submit_all(&api, letters("first", 1), drop).await?;
    delivered(&cluster, "first", 1).await?;

    let hosted = (0..120).map(|number| letter(&format!("hosted{number}@customer.example")));
    submit_all(&api, hosted, drop).await?;
    delivered(&cluster, "hosted", 70).await?;
    let listed = cluster.admin()?.limits().list_limits(ListLimitsRequest::default()).await?;
    let learned = listed.into_inner().learned;
    assert!(learned.iter().all(|row| row.messages_per_connection == 0), "{learned:?}");

    // The control: the provider's own domain teaches the limit.
    let own = (0..60).map(|number| letter(&format!("own{number}@hiding.example")));
    submit_all(&api, own, drop).await?;
    assert!(listed_cut(&cluster).await?.messages_per_connection > 0);
    cluster.finish().await
}

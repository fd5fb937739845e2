//! Tracked mail is signed, each recipient has links of her own, and her opens and clicks become events.

use std::io::Write as _;
use std::net::Ipv4Addr;

use anyhow::Context as _;
use api::v1::submit_request::Content;
use api::v1::{Attachment, Class, Event, EventKind, SubmitRequest, SubmitResponse};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::BoxStream;
use ingest::config::ListenerTls;
use model::{Clock as _, SystemClock};
use postrider::local::Service;
use reqwest::Method;
use serde_json::json;
use tests::{ADMIN_KEY, Cluster, Http, PATIENCE, Receiver, eventually};
use tonic::Status;

use super::reader::{BROWSER, HTML, Reader, TARGET, Urls, newsletter};

const ANN: &str = "ann@gmail.example";
const BOB: &str = "bob@gmail.example";
const SETTINGS: &str = r#"
    [[tenants]]
    name = "acme"
    tracking = { opens = true, clicks = true, mode = "individual", exempt_hosts = ["app.example"] }
    domains = [{ name = "acme.example", tracking_label = "links" }]
"#;

#[tokio::test]
async fn opens_and_clicks_become_events() -> anyhow::Result<()> {
    let reader = Reader::new()?;
    let receiver = Receiver::start().await?;
    let setup = reader.setup().tenant("globex");
    let setup = setup.taking_smtp(&[ListenerTls::Starttls]);
    let setup = setup
        .configured(|config| config.events.webhooks.allowed_networks = vec!["127.0.0.0/8".into()]);
    let mut cluster = setup.start_with(1).await?;
    cluster.start_service(&Service::new("events", "events-service"))?;
    a_tenant_without_a_domain_gets_no_redirect(&cluster, &reader).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    let api = cluster.api(0)?;
    let http = Http::new(&cluster.url()?, cluster.key(0)?)?;
    let webhook = json!({ "tenant": "acme", "name": "app", "settings": { "url": receiver.url("app"), "kinds": "opened" } });
    let admin = Http::new(&cluster.url()?, ADMIN_KEY)?;
    admin.call("POST /v1/webhooks", &webhook).await?;

    api.submit(newsletter("off", &[ANN])).await?;
    let untracked = reader.open("off", ANN).await?;
    assert!(untracked.pixels.is_empty() && untracked.links[1] == "https://shop.example/b");

    switch_on(&mut cluster, &reader).await?;
    let sent = api.submit(large_campaign()).await?;
    let ann = reader.open("spring", ANN).await?;
    let bob = reader.open("spring", BOB).await?;
    let own_host = format!("http://links.acme.example:{}/t/", reader.web.port());
    assert!(
        ann.links[..3].iter().chain(&ann.pixels).all(|url| url.starts_with(&own_host)),
        "{ann:?}"
    );
    assert_eq!(ann.links[3..], untracked.links[3..]);
    let anonymous = other_protocols(&cluster, &reader, &http).await?;
    let mut events = Engagements(api.events().await?.boxed());

    machines_are_flagged(&cluster, &reader, &mut events, &sent, [&ann, &bob]).await?;
    reader.follow(&anonymous.pixels[0]).await?;
    assert_eq!(events.next_shown().await?, "opened anonymous first");
    an_opt_out_covers_sent_mail(&cluster, &reader, &mut events, &sent, &bob).await?;

    let hooks = receiver.receive("app", 5).await?;
    assert!(
        hooks.iter().flat_map(|hook| hook.objects()).all(|event| event["type"] == "message.opened")
    );
    a_job_has_few_events(&cluster, &reader, &ann, &sent.recipients[0].job_id).await?;
    the_mode_covers_sent_mail(&cluster, &reader, &mut events, &bob).await?;
    cluster.stack()?.add_domain(1, "globex.example").await?;
    a_host_serves_only_its_tenant(&cluster, &reader).await?;
    cluster.finish().await
}

/// Otherwise one tenant could make another's domain redirect anywhere. Adding that domain does not help.
async fn a_host_serves_only_its_tenant(cluster: &Cluster, reader: &Reader) -> anyhow::Result<()> {
    let message = json!({ "from": "eve@globex.example", "to": ANN, "subject": "eve", "html": HTML, "tracking": { "clicks": true } });
    let http = Http::new(&cluster.url()?, cluster.key(1)?)?;
    http.call("POST /v1/messages", &message).await?;
    let link = &reader.open("eve", ANN).await?.links[0];
    for command in ["domain add acme.example", "tracking host acme.example links"] {
        cluster.administer(&format!("{command} --tenant globex")).await?;
    }
    assert_eq!(reader.follow(link).await?, format!("302 {TARGET}"));
    for host in ["links.acme.example", "links.acme.example."] {
        let moved = link.replace("localhost", host);
        assert_eq!(reader.follow(&moved).await?, "404", "{moved}");
    }
    Ok(())
}

/// Machines are flagged, and are never the first.
async fn machines_are_flagged(
    cluster: &Cluster,
    reader: &Reader,
    events: &mut Engagements,
    sent: &SubmitResponse,
    [ann, bob]: [&Urls; 2],
) -> anyhow::Result<()> {
    reader.ask(Method::GET, &ann.pixels[0], "Mozilla/5.0").await?;
    assert_eq!(events.next_shown().await?, format!("opened {ANN} apple_prefetch"));
    let pixel = reader.ask(Method::GET, &ann.pixels[0], BROWSER).await?;
    assert_eq!(pixel.headers()["cache-control"], "no-store");
    assert!(pixel.bytes().await?.starts_with(b"GIF89a"));
    assert_eq!(events.next_shown().await?, format!("opened {ANN} first"));
    reader.ask(Method::HEAD, &ann.links[1], BROWSER).await?;
    assert_eq!(
        events.next_shown().await?,
        format!("clicked {ANN} head_request https://shop.example/b")
    );
    a_person_could_click(cluster).await?;
    assert_eq!(reader.follow(&ann.links[0]).await?, format!("302 {TARGET}"));
    let click = events.next().await?;
    assert_eq!(shown(&click), format!("clicked {ANN} first {TARGET}"));
    assert_eq!((&click.message_id, &*click.tags["order"]), (&sent.message_id, "7"));
    try_join_all(bob.links[..3].iter().map(|link| reader.follow(link))).await?;
    for _ in 0..3 {
        let scanned = events.next_shown().await?;
        assert!(scanned.starts_with(&format!("clicked {BOB} many_links")), "{scanned}");
    }
    Ok(())
}

/// After an opt-out, events have only what totals need.
async fn an_opt_out_covers_sent_mail(
    cluster: &Cluster,
    reader: &Reader,
    events: &mut Engagements,
    sent: &SubmitResponse,
    bob: &Urls,
) -> anyhow::Result<()> {
    let http = Http::new(&cluster.url()?, cluster.key(0)?)?;
    http.call(&format!("PUT /v1/tracking/opt-outs/{BOB}"), &json!({ "opted_out": true })).await?;
    reader.follow(&bob.pixels[0]).await?;
    let open = events.next().await?;
    assert_eq!(
        (shown(&open).as_str(), &*open.campaign, open.class()),
        ("opened anonymous first", "spring", Class::Bulk)
    );
    let text = format!("{open:?}");
    let bobs_job = &sent.recipients[1].job_id;
    assert!(
        ![BOB, bobs_job, &sent.message_id, "order", "Firefox"]
            .iter()
            .any(|private| text.contains(private)),
        "{text}"
    );
    assert!(open.recipient_key.is_empty());
    cluster.administer(&format!("tracking opt-in {BOB} --tenant acme")).await?;
    reader.follow(&bob.pixels[0]).await?;
    assert_eq!(events.next_shown().await?, format!("opened {BOB}"));
    Ok(())
}

/// When the tenant changes to totals only, the opens of earlier mail become anonymous too.
async fn the_mode_covers_sent_mail(
    cluster: &Cluster,
    reader: &Reader,
    events: &mut Engagements,
    bob: &Urls,
) -> anyhow::Result<()> {
    cluster.administer("tracking set --mode anonymous --tenant acme").await?;
    // Feedback may take a moment to learn of it. Bob has four opens left.
    for _ in 0..4 {
        reader.follow(&bob.pixels[0]).await?;
        let mut event = events.next().await?;
        while event.recipient == ANN {
            event = events.next().await?;
        }
        if shown(&event) == "opened anonymous" {
            return Ok(());
        }
    }
    anyhow::bail!("events still name the recipient")
}

/// Applies [`SETTINGS`], and makes the tracking host work step by step.
async fn switch_on(cluster: &mut Cluster, reader: &Reader) -> anyhow::Result<()> {
    let file = cluster.file("tenants.toml");
    std::fs::write(&file, SETTINGS)?;
    let apply = format!("apply --file {}", file.display());
    cluster.administer(&apply).await?;
    assert_eq!(cluster.administer(&apply).await?, "nothing to change\n");

    let mut zone = std::fs::File::options().append(true).open(cluster.stack()?.zone_file())?;
    zone.write_all(b"links.acme.example. 60 IN CNAME localhost.\n")?;
    let findings = cluster.administer("tracking host acme.example links").await?;
    assert!(
        findings.contains("verified") && findings.contains("the record is right"),
        "{findings}"
    );
    cluster.api(0)?.submit(newsletter("shared host", &[ANN])).await?;
    let urls = reader.open("shared host", ANN).await?;
    assert!(urls.links[0].starts_with("http://localhost:"), "{urls:?}");

    cluster.stack()?.start_feedback().await?;
    reader.gets(&urls.links[0].replace("/t/", "/t/x"), &format!("302 {TARGET}")).await?;
    cluster.administer("domain verify acme.example").await.map(drop)
}

/// A message to two recipients that is stored once, outside its jobs.
fn large_campaign() -> SubmitRequest {
    let mut request = SubmitRequest {
        class: Class::Bulk.into(),
        campaign: "spring".into(),
        tags: [("order".into(), "7".into())].into(),
        ..newsletter("spring", &[ANN, BOB])
    };
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.attachments.push(Attachment {
            filename: "catalogue.pdf".into(),
            content: vec![7; 300 << 10].into(),
            ..Attachment::default()
        });
    }
    request
}

/// Messages by SMTP and HTTP choose what is tracked. Returns the URLs of the second, which is anonymous.
async fn other_protocols(cluster: &Cluster, reader: &Reader, http: &Http) -> anyhow::Result<Urls> {
    let mut smtp = cluster.dialogue(Ipv4Addr::LOCALHOST).await?;
    smtp.log_in("acme", cluster.key(0)?).await?;
    smtp.grant("MAIL FROM:<shop@acme.example>\r\n").await?;
    smtp.grant(format!("RCPT TO:<{ANN}>\r\n")).await?;
    smtp.grant("DATA\r\n").await?;
    let header = format!(
        "From: shop@acme.example\r\nTo: {ANN}\r\nSubject: smtp\r\nContent-Type: text/html\r\nX-Postrider-Track: clicks\r\n"
    );
    smtp.grant(format!("{header}\r\n{}\r\n.\r\n", HTML.replace('\n', "\r\n"))).await?;
    let clicks = reader.open("smtp", ANN).await?;
    assert!(clicks.pixels.is_empty() && clicks.links[0].contains("/t/"), "{clicks:?}");

    let headers = json!([{ "name": "X-Postrider-Track", "value": "none" }]);
    let message = json!({ "from": "shop@acme.example", "to": ANN, "subject": "none", "html": HTML, "headers": headers });
    http.call("POST /v1/messages", &message).await?;
    let none = reader.open("none", ANN).await?;
    assert!(none.pixels.is_empty() && !none.links[0].contains("/t/"), "{none:?}");

    let tracking = json!({ "clicks": false, "anonymous": true });
    let message = json!({ "from": "shop@acme.example", "to": ANN, "subject": "http", "html": HTML, "tracking": tracking });
    http.call("POST /v1/messages", &message).await?;
    let opens = reader.open("http", ANN).await?;
    assert!(opens.pixels.len() == 1 && !opens.links[0].contains("/t/"), "{opens:?}");
    Ok(opens)
}

/// Checks the signatures of the seven messages from the verified domain, and waits until a click on one is no longer too soon.
async fn a_person_could_click(cluster: &Cluster) -> anyhow::Result<()> {
    let ledger = eventually("the last message is five seconds old", PATIENCE, async || {
        let ledger = cluster.ledger()?;
        let now = SystemClock.now();
        let is_old = ledger.iter().all(|entry| now.duration_since(entry.time).as_secs() > 5);
        Ok((ledger.len() == 8 && is_old).then_some(ledger))
    })
    .await?;
    for entry in &ledger[1..] {
        let dkim = &entry.authentication.as_ref().context("not authenticated")?.dkim;
        assert!(dkim == "pass", "{entry:?}");
    }
    Ok(())
}

/// However often the pixel is loaded, six opens of a person are recorded. `status` shows them.
async fn a_job_has_few_events(
    cluster: &Cluster,
    reader: &Reader,
    urls: &Urls,
    job: &str,
) -> anyhow::Result<()> {
    let count = async |outcome| {
        let labels = ["kind=\"opened\"", outcome];
        let count = cluster.metric("feedback", "postrider_tracking_events_total", &labels);
        anyhow::Ok(count.await?.unwrap_or_default())
    };
    // Four were recorded before, one of them for this job.
    for opens in 5..=11 {
        reader.follow(&urls.pixels[0]).await?;
        eventually("the open is counted", PATIENCE, async || {
            let counted = count("\"person\"").await? + count("\"over_limit\"").await?;
            Ok((counted == f64::from(opens)).then_some(()))
        })
        .await?;
    }
    assert_eq!(count("\"over_limit\"").await?, 2.0);
    let status = eventually("status shows the opens", PATIENCE, async || {
        let status = cluster.verbs()?.run(&["status", job]).await?.out;
        Ok((status.matches("opened").count() == 7).then_some(status))
    })
    .await?;
    assert!(status.contains(TARGET) && status.contains("(machine: apple_prefetch)"), "{status}");
    Ok(())
}

/// The opens and clicks among a tenant's events.
struct Engagements(BoxStream<'static, Result<Event, Status>>);

impl Engagements {
    async fn next(&mut self) -> anyhow::Result<Event> {
        loop {
            let event = tokio::time::timeout(PATIENCE, self.0.next()).await;
            let event = event.context("no open or click")?.context("the watch ended")??;
            if matches!(event.kind(), EventKind::Opened | EventKind::Clicked) {
                return Ok(event);
            }
        }
    }

    async fn next_shown(&mut self) -> anyhow::Result<String> {
        Ok(shown(&self.next().await?))
    }
}

/// An open or a click in words: "clicked ann@gmail.example first https://...".
fn shown(event: &Event) -> String {
    let engagement = event.engagement.clone().unwrap_or_default();
    let kind = api::json::short(event.kind().as_str_name(), "EVENT_KIND_");
    let word = |is_set, word| if is_set { word } else { "" };
    let mut words = vec![
        &*kind,
        &event.recipient,
        word(engagement.is_anonymous, "anonymous"),
        word(engagement.is_first, "first"),
        &engagement.machine,
        &engagement.url,
    ];
    words.retain(|word| !word.is_empty());
    words.join(" ")
}

async fn a_tenant_without_a_domain_gets_no_redirect(
    cluster: &Cluster,
    reader: &Reader,
) -> anyhow::Result<()> {
    let request =
        SubmitRequest { tracking: "opens, clicks".parse().ok(), ..newsletter("stranger", &[ANN]) };
    let warnings = cluster.api(1)?.submit(request).await?.warnings;
    assert!(warnings.concat().contains("not tracked"), "{warnings:?}");
    let urls = reader.open("stranger", ANN).await?;
    assert!(urls.pixels.is_empty() && urls.links[1] == "https://shop.example/b", "{urls:?}");
    Ok(())
}

//! The console shows and changes only what its key allows, and only for its own pages. It works without the log.

use anyhow::{Context as _, ensure};
use api::v1::submit_request::Content;
use api::v1::{CreateKeyRequest, EventKind, ListKeysRequest, RevokeKeyRequest, Scope};
use futures_util::future::select_all;
use postrider::local::Service;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use tests::{ADMIN_KEY, Cluster, PATIENCE, Setup, eventually, letter};

use crate::PROGRAM;

const HOSTILE: &str = "<img src=x onerror=alert(1)>";

/// A browser with a session.
struct Browser {
    client: Client,
    url: String,
    cookie: String,
}

impl Browser {
    fn new(url: &str) -> anyhow::Result<Self> {
        let client = Client::builder().no_proxy().tls_certs_only([]);
        Ok(Self {
            client: client.redirect(Policy::none()).timeout(PATIENCE).build()?,
            url: url.into(),
            cookie: String::new(),
        })
    }

    async fn log_in(url: &str, key: &str) -> anyhow::Result<Self> {
        let mut browser = Self::new(url)?;
        let form = format!("key={}", key.replace(' ', "+"));
        let answer = browser.form("/login", &form).header("origin", url);
        let answer = answer.send().await?;
        let cookie = answer.headers().get("set-cookie").context("not logged in")?;
        browser.cookie = cookie.to_str()?.split(';').take(1).collect();
        ensure!(!browser.cookie.contains(key), "the cookie shows the key");
        Ok(browser)
    }

    fn form(&self, path: &str, fields: &str) -> RequestBuilder {
        let request = self.client.post(format!("{}{path}", self.url));
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        request.header("cookie", &self.cookie).body(fields.to_owned())
    }

    /// The status of a form that is sent from the console's own page.
    async fn post(&self, path: &str, fields: &str) -> anyhow::Result<u16> {
        let request = self.form(path, fields).header("origin", &self.url);
        Ok(request.send().await?.status().as_u16())
    }

    async fn get(&self, path: &str) -> anyhow::Result<(u16, String)> {
        let request = self.client.get(format!("{}{path}", self.url));
        let answer = request.header("cookie", &self.cookie).send().await?;
        Ok((answer.status().as_u16(), answer.text().await?))
    }
}

async fn start_console(
    cluster: &mut Cluster,
    name: &'static str,
    environment: &[(&str, &str)],
) -> anyhow::Result<String> {
    let listen = [("POSTRIDER__CONSOLE__LISTEN", "127.0.0.1:0")];
    cluster.start_service(&Service {
        environment: &[&listen[..], environment].concat(),
        ..Service::new(name, "console")
    })?;
    cluster.logged(name, "console is listening").await?;
    let log = cluster.log(name)?;
    let line = log.lines().find(|line| line.contains("console is listening"));
    let (_, rest) = line.and_then(|line| line.split_once("127.0.0.1:")).context("no address")?;
    let port: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Ok(format!("http://127.0.0.1:{port}"))
}

async fn key_names(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let listed = cluster.admin()?.admin().list_keys(ListKeysRequest::default()).await?;
    Ok(listed.into_inner().keys.into_iter().map(|key| key.name).collect())
}

async fn mail_is_shown_only_to_its_tenant(cluster: &Cluster, url: &str) -> anyhow::Result<()> {
    let mut request = letter("bounce@gmail.example");
    if let Some(Content::Parts(parts)) = &mut request.content {
        parts.subject = HOSTILE.into();
    }
    let api = cluster.api(0)?;
    let id = api.submit(request).await?.message_id;
    api.has_event(&id, EventKind::Bounced).await?;
    let own = Browser::log_in(url, cluster.key(0)?).await?;
    let (_, page) = own.get(&format!("/messages/{id}")).await?;
    ensure!(page.contains("This address does not exist"), "{page}");
    ensure!(page.contains("onerror") && !page.contains(HOSTILE), "{page}");
    for path in ["/", "/messages", "/campaigns", "/statistics", "/audit"] {
        let (status, page) = own.get(path).await?;
        ensure!(status == 200 && page.contains("needs the message log"), "{path}: {page}");
    }

    let other = Browser::log_in(url, cluster.key(1)?).await?;
    for (path, expected) in [
        (format!("/messages/{id}"), 404),
        (format!("/messages/{id}?tenant=acme"), 403),
        ("/recipient?address=bounce@gmail.example&tenant=acme".into(), 403),
        ("/live/events?since=0&tenant=acme".into(), 403),
        ("/domains?tenant=acme".into(), 403),
        ("/limits".into(), 403),
    ] {
        let (status, page) = other.get(&path).await?;
        ensure!(status == expected && !page.contains("onerror"), "{path}: {status} {page}");
    }
    let lift = "owner=acme&address=bounce@gmail.example";
    ensure!(other.post("/recipient/lift", lift).await? == 403);
    Ok(())
}

async fn a_forged_form_changes_nothing(cluster: &Cluster, url: &str) -> anyhow::Result<()> {
    let admin = Browser::log_in(url, ADMIN_KEY).await?;
    let forged = || admin.form("/keys?tenant=acme", "name=forged&scopes=1");
    for request in [
        forged(),
        forged().header("origin", "null"),
        forged().header("origin", "http://127.0.0.1:1"),
        forged().header("origin", format!("{url}.evil.example")),
        forged().header("origin", url).header("sec-fetch-site", "same-site"),
    ] {
        ensure!(request.send().await?.status() == 403);
    }
    ensure!(admin.post("/keys?tenant=acme", "name=own&scopes=1").await? == 200);
    let names = key_names(cluster).await?;
    ensure!(names.contains(&"own".into()) && !names.contains(&"forged".into()), "{names:?}");
    ensure!(admin.post("/keys?tenant=acme", &"x".repeat(100_000)).await? == 413);
    Ok(())
}

async fn a_session_has_the_scopes_and_the_end_of_its_key(
    cluster: &Cluster,
    url: &str,
) -> anyhow::Result<()> {
    let tenant = "acme".to_owned();
    let name = "ann".to_owned();
    let request = CreateKeyRequest {
        tenant: tenant.clone(),
        name: name.clone(),
        scopes: vec![Scope::Read.into()],
        ..Default::default()
    };
    let secret = cluster.admin()?.admin().create_key(request).await?.into_inner().secret;
    let ann = eventually("the key is known", PATIENCE, async || {
        Ok(Browser::log_in(url, &secret).await.ok())
    })
    .await?;
    ensure!(ann.get("/queue").await?.0 == 200);
    ensure!(ann.get("/keys").await?.0 == 403);
    ensure!(ann.post("/queue/suspend", "owner=acme&reason=none").await? == 403);

    let request = RevokeKeyRequest { tenant, name, revision: 0 };
    cluster.admin()?.admin().revoke_key(request).await?;
    // This page needs no call of its own, so only the check of the key can refuse it.
    let refused = async || Ok((ann.get("/live").await? == (303, String::new())).then_some(()));
    eventually("the session ends", PATIENCE, refused).await?;
    ensure!(Browser::log_in(url, &secret).await.is_err());
    Ok(())
}

/// `Browser` keeps its cookie, as a thief would. Other sessions of the same key go on.
async fn logging_out_ends_the_session(cluster: &mut Cluster, url: &str) -> anyhow::Result<()> {
    let mut browsers = Vec::new();
    for key in [ADMIN_KEY, cluster.key(0)?] {
        let ended = Browser::log_in(url, key).await?;
        let other = Browser::log_in(url, key).await?;
        ensure!(ended.post("/logout", "").await? == 303);
        ensure!(ended.get("/live").await?.0 == 303);
        browsers.push((ended, other));
    }
    cluster.kill("ingest").await?;
    cluster.start_service(&Service::new("ingest-2", "ingest"))?;
    for (ended, other) in browsers {
        let answers = async || Ok((other.get("/live").await?.0 == 200).then_some(()));
        eventually("the other session goes on", PATIENCE, answers).await?;
        ensure!(ended.get("/live").await?.0 == 303);
    }
    Ok(())
}

/// Logins that wait for the API must not take all connections of the console.
async fn one_address_has_few_logins_in_progress(cluster: &mut Cluster) -> anyhow::Result<()> {
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let api = format!("http://{}", silent.local_addr()?);
    let url =
        start_console(cluster, "waiting-console", &[("POSTRIDER__CONSOLE__API_URL", api.as_str())])
            .await?;
    let stranger = Browser::new(&url)?;
    let logins = (0..5).map(|_| Box::pin(stranger.post("/login", "key=wrong")));
    let (first, ..) = select_all(logins).await;
    ensure!(first? == 429);
    Ok(())
}

#[tokio::test]
async fn strangers_forged_forms_and_revoked_keys_get_nothing() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).administered().tenant("globex");
    let mut cluster = setup.start_with(1).await?;
    let url = start_console(&mut cluster, "console", &[]).await?;
    mail_is_shown_only_to_its_tenant(&cluster, &url).await?;
    a_forged_form_changes_nothing(&cluster, &url).await?;
    a_session_has_the_scopes_and_the_end_of_its_key(&cluster, &url).await?;
    logging_out_ends_the_session(&mut cluster, &url).await?;
    one_address_has_few_logins_in_progress(&mut cluster).await?;
    cluster.finish().await
}

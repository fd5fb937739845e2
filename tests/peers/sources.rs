//! Mail leaves through third-party programs: Postfix as a relay with a login, and Dante and microsocks as proxies.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use api::v1::EventKind;
use jiff::SignedDuration;
use model::{Clock as _, SystemClock};
use postrider::local::{Child, free_port};
use tests::{
    Books, Cluster, PATIENCE, Setup, bulk, eventually, first_attempts, letter, provider, raw,
    submit_all,
};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::PROGRAM;
use crate::peer::Peer;

const DOWN: &str = "source does not work, skipping it";
/// The password that `peer.sh` gives the relay's user "ann".
const PASSWORD: &str = "correct horse";

/// Postfix offers PLAIN with STARTTLS, and LOGIN with implicit TLS. It takes no mail without a login.
#[tokio::test]
async fn postfix_relays_after_a_login() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let made =
        rcgen::generate_simple_self_signed(["127.0.2.1".to_owned(), "127.0.2.5".to_owned()])?;
    let certificate = dir.path().join("relay.pem");
    std::fs::write(&certificate, made.signing_key.serialize_pem() + &made.cert.pem())?;
    let peer = Peer::start("postfix", dir.path(), 0).await?;
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().allowing(DOWN);
    let setup = setup.configured(|config| config.delivery.trusted_roots = vec![certificate]);
    let mut cluster = setup.start_with(0).await?;
    let port = peer.socket().port();
    let plain = format!("relay set plain 127.0.2.1:{port} --all-mail");
    let login =
        format!("relay set login 127.0.2.5:{port} --tls implicit --domain sub.postfix.example");
    with_login(&cluster, &plain, "wrong").await?;
    with_login(&cluster, &login, PASSWORD).await?;
    cluster.stack()?.start_worker("worker")?;

    // DNS knows neither domain.
    let recipients = ["ann@postfix.example", "bob@sub.postfix.example"];
    let mail = recipients.map(|to| raw(to, b"From: ann@acme.example\r\n\r\nHello\r\n".to_vec()));
    let correcting = async {
        shows(&cluster, "top", "login refused: 535 5.7.8").await?;
        with_login(&cluster, &plain, PASSWORD).await
    };
    let api = cluster.api(0)?;
    let sent = tokio::try_join!(first_attempts(&api, mail.into(), PATIENCE), correcting);
    let (first, ()) = sent.with_context(|| peer.log())?;
    assert!(first.values().all(|event| event.kind() == EventKind::Delivered), "{first:?}");
    assert_eq!(peer.kept(2).await?.len(), 2);
    peer.logs("sasl_method=PLAIN, sasl_username=ann").await?;
    peer.logs("sasl_method=LOGIN, sasl_username=ann").await?;
    peer.stop().await?;
    cluster.finish().await
}

/// microsocks is killed under load, and started again. Dante takes over meanwhile.
#[tokio::test]
async fn a_killed_proxy_loses_nothing_and_returns() -> anyhow::Result<()> {
    const MESSAGES: usize = 3000;
    let setup = Setup::new(PROGRAM).with_cluster_lanes().administered().allowing(DOWN).configured(
        |config| {
            let mut slow = provider("gmail");
            slow.latency = "50ms".into();
            config.mailsim.providers = vec![slow];
            // Dante needs the address of an interface. Mail that bypasses the proxies must have another.
            config.delivery.source_address = "127.0.9.9".into();
        },
    );
    let mut cluster = setup.start_with(0).await?;
    let first: IpAddr = "127.0.9.1".parse()?;
    let second: IpAddr = "127.0.0.1".parse()?;
    let first_at = free_port()?;
    let second_at = SocketAddr::new(second, free_port()?.port());
    let microsocks = start_microsocks(&cluster, first_at, first).await?;
    let dante = start_dante(&cluster, second_at).await?;
    with_login(&cluster, &format!("source set first --proxy {first_at}"), PASSWORD).await?;
    cluster.administer(&format!("source set second --proxy {second_at}")).await?;
    cluster.administer("pool set default first=1000 second").await?;
    cluster.stack()?.start_worker("worker")?;
    let api = cluster.api(0)?;
    let mut books = Books::default();
    let mail = (0..MESSAGES).map(|n| letter(&format!("m{n}@gmail.example")));
    submit_all(&api, mail, |answer| books.accepted(answer)).await?;
    eventually("mail flows", PATIENCE, async || Ok((cluster.ledger()?.len() > 200).then_some(())))
        .await?;

    microsocks.kill().await?;
    let killed = SystemClock.now();
    shows(&cluster, "source list", "down").await?;
    books.read_until_ended(MESSAGES, &mut api.events().await?, Duration::from_secs(300)).await?;
    let ledger = cluster.ledger()?;
    assert!(ledger.iter().all(|entry| [first, second].contains(&entry.client)));
    let taken_over = ledger.iter().find(|entry| entry.client == second && entry.time > killed);
    let pause = taken_over.context("nothing was left to send")?.time.duration_since(killed);
    let reconciled = books.reconcile(ledger);
    println!("taken over after {pause:#}, with {} duplicates", reconciled.duplicates.len());
    assert!(pause < SignedDuration::from_secs(10), "{pause:#}");
    assert_eq!(reconciled.endings, [("EVENT_KIND_DELIVERED", MESSAGES)].into());
    assert!(reconciled.faults.is_empty(), "{:#?}", reconciled.faults);
    // A message is sent again only if the kill took the reply to it: once for each connection.
    assert!(
        reconciled.duplicates.len() <= 20
            && reconciled.duplicates.iter().all(|one| one.follows_cuts())
    );

    let microsocks = start_microsocks(&cluster, first_at, first).await?;
    dante.stop(PATIENCE).await?;
    let last = api.submit(bulk("last@gmail.example")).await?;
    api.has_event(&last.message_id, EventKind::Delivered).await?;
    cluster.logged("worker", "source works again").await?;
    cluster.finish().await?;
    microsocks.kill().await
}

async fn with_login(cluster: &Cluster, command: &str, password: &str) -> anyhow::Result<()> {
    let file = cluster.file("password");
    std::fs::write(&file, password)?;
    let command = format!("{command} --username ann --password-file {}", file.display());
    cluster.administer(&command).await.map(drop)
}

async fn shows(cluster: &Cluster, command: &str, text: &str) -> anyhow::Result<()> {
    eventually(&format!("{command} shows {text}"), PATIENCE, async || {
        Ok(cluster.administer(command).await?.contains(text).then_some(()))
    })
    .await
}

async fn start_microsocks(
    cluster: &Cluster,
    listen: SocketAddr,
    from: IpAddr,
) -> anyhow::Result<Child> {
    let flags = format!("-i {} -p {} -b {from} -u ann -P", listen.ip(), listen.port());
    let args: Vec<&str> = flags.split(' ').chain([PASSWORD]).collect();
    start(cluster, "bin/microsocks", &args, listen).await
}

/// It sends from the address that it listens on.
async fn start_dante(cluster: &Cluster, listen: SocketAddr) -> anyhow::Result<Child> {
    let file = cluster.file("danted.conf");
    let pid = cluster.file("danted.pid");
    let address = listen.ip();
    let port = listen.port();
    let all = "{ from: 127.0.0.0/8 to: 0.0.0.0/0 }";
    let text = format!(
        "logoutput: stderr\ninternal: {address} port = {port}\nexternal: {address}\nclientmethod: none\n\
         socksmethod: none\nuser.unprivileged: nobody\nclient pass {all}\nsocks pass {all}\n"
    );
    std::fs::write(&file, text)?;
    let args = ["-f", &file.to_string_lossy(), "-p", &pid.to_string_lossy()];
    start(cluster, "sbin/danted", &args, listen).await
}

async fn start(
    cluster: &Cluster,
    program: &str,
    args: &[&str],
    listen: SocketAddr,
) -> anyhow::Result<Child> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools/peers/proxies/usr");
    let mut command = Command::new(root.join(program));
    let libraries = root.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH));
    command.args(args).env("LD_LIBRARY_PATH", libraries);
    let child =
        Child::start(program, &mut command, &cluster.file(&format!("{}.txt", listen.port())))?;
    eventually(&format!("{program} listens"), PATIENCE, async || {
        Ok(TcpStream::connect(listen).await.ok().map(drop))
    })
    .await?;
    Ok(child)
}

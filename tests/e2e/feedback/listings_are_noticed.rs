//! Sources and sending domains are checked against a real blocklist server. A listing and its end are one event each,
//! whatever happens to the list in between, and the list's key is never shown.

use std::fs::{File, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use api::v1::EventKind;
use feedback::config::{ListKind, RawBlocklist};
use mailsim::config::Tls;
use postrider::local::{Child, Service, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    ADMIN_KEY, Cluster, Http, PATIENCE, Setup, eventually, install_tool, letter, odd_provider,
    provider,
};
use tokio::process::Command;

use crate::PROGRAM;

const KEY: &str = "k3yof0urs";
const REFUSAL: &str =
    "rcpt: say 554 5.7.1 <ann@wary.example> client host blocked using zen.spamhaus.org";
const WORKERS_ADDRESS: &str = "127.0.0.7";
const FEEDBACKS: [&str; 2] = ["feedback-1", "feedback-2"];

/// The files of a list that works, and has only its test entries: IPv4, IPv6 and domains.
const CLEAN: [&str; 3] = ["127.0.0.2", "::ffff:7f00:2", "test"];
/// The first explanation repeats the key.
const LISTED: [&str; 3] = [
    "127.0.0.2\n127.0.0.7 :127.0.0.3:See https://lists.example/remove?ip=$&key=K3YOF0URS",
    "::ffff:7f00:2\n2001:db8::/64",
    "test\nacme.example :127.0.1.2:Seen in spam",
];

/// rbldnsd, with a zone of addresses and a zone of domains.
struct Server {
    process: Child,
    dir: TempDir,
    versions: u64,
}

#[tokio::test]
async fn listings_are_noticed() -> anyhow::Result<()> {
    let address = free_port()?;
    let mut server = Server::start(address).await?;
    let mut cluster = start(address, &server).await?;
    assert_eq!(states(&check(&cluster).await?), "default clean, six clean, others clean");
    let rounds = server.queries("7.0.0.127.")?;
    check(&cluster).await?;
    assert_eq!(server.queries("7.0.0.127.")?, rounds + 1, "two processes, one round");

    for (tenant, to, kind) in [
        (0, "ann@wary.example", EventKind::Deferred),
        (0, "ann@gmail.example", EventKind::Delivered),
    ] {
        let api = cluster.api(tenant)?;
        api.has_event(&api.submit(letter(to)).await?.message_id, kind).await?;
    }
    server.serve(LISTED)?;
    a_listing_is_explained(&cluster).await?;

    // Neither a dead list nor an error code ends a listing.
    for (files, problem) in [
        (["192.0.2.9", "2001:db8:9::9", "other.example"], "does not list its test entry 127.0.0.2"),
        (
            ["0.0.0.0/1 :127.255.255.254:", "::/0 :127.255.255.254:", "test\ninvalid"],
            "public resolvers",
        ),
    ] {
        server.serve(files)?;
        let status = check(&cluster).await?;
        assert_eq!(
            states(&status),
            "default listed, six listed, acme.example listed, others unknown"
        );
        assert!(status["lists"][0]["problem"].to_string().contains(problem), "{status}");
    }
    restart_feedback(&mut cluster).await?;
    server.serve(LISTED)?;
    check(&cluster).await?;
    server.serve(CLEAN)?;
    assert_eq!(states(&check(&cluster).await?), "default clean, six clean, others clean");

    // An error code for one entry, or for a list that answers everything, begins no listing.
    server.serve([
        "127.0.0.2\n127.0.0.7 :127.255.255.255:",
        CLEAN[1],
        "test\nacme.example :127.0.1.255:",
    ])?;
    assert_eq!(
        states(&check(&cluster).await?),
        "default unknown, six clean, acme.example unknown, others clean"
    );
    server.serve(["127.0.0.0/8 :192.0.2.80:", CLEAN[1], CLEAN[2]])?;
    assert!(states(&check(&cluster).await?).starts_with("default unknown"));

    each_change_is_one_event(&cluster).await?;
    for name in FEEDBACKS {
        let log = cluster.log(name)?;
        let (_, metrics) = cluster.ask_health(name, "/metrics").await?;
        assert!(!format!("{log}{metrics}").to_lowercase().contains(KEY), "{log}{metrics}");
    }
    cluster.finish().await
}

async fn start(dns: SocketAddr, server: &Server) -> anyhow::Result<Cluster> {
    let key_file = server.dir.path().join("key");
    std::fs::write(&key_file, format!("{KEY}\n"))?;
    let list = |name: &str, zone: &str| RawBlocklist {
        name: name.into(),
        zone: zone.into(),
        ..RawBlocklist::default()
    };
    let setup = Setup::new(PROGRAM).administered().configured(|config| {
        config.delivery.source_address = WORKERS_ADDRESS.into();
        config.delivery.retry_delays = vec!["1h".into()];
        config.mailsim.providers = vec![provider("gmail"), odd_provider("wary", Tls::Off, REFUSAL)];
        config.feedback.blocklists.dns_servers = vec![dns.to_string()];
        config.feedback.blocklists.lists = vec![
            RawBlocklist {
                key_file: Some(key_file),
                ..list("spamhaus", "{key}.zen.lists.example")
            },
            RawBlocklist {
                kind: ListKind::Domain,
                removal_url: "https://lists.example/domains".into(),
                ..list("dbl", "dbl.lists.example")
            },
        ];
    });
    let mut cluster = setup.saying_anything().start_with(1).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    cluster.administer("source set six --address 2001:db8::25").await?;
    let unchecked = cluster.administer("blocklist check").await.err();
    let unchecked = unchecked.context("a check without feedback is refused")?;
    assert!(unchecked.to_string().contains("feedback.blocklists.lists"), "{unchecked}");
    start_feedback(&mut cluster).await?;
    eventually("the first round has ended", PATIENCE, async || {
        Ok(cluster.administer("blocklist list").await?.contains("works").then_some(()))
    })
    .await?;
    Ok(cluster)
}

async fn start_feedback(cluster: &mut Cluster) -> anyhow::Result<()> {
    for name in FEEDBACKS {
        let listen = free_port()?.to_string();
        let environment = [
            ("POSTRIDER__FEEDBACK__LISTEN", listen.as_str()),
            (
                "POSTRIDER__LOG__FILTER",
                "info,hickory_net=trace,hickory_proto=trace,hickory_resolver=trace",
            ),
        ];
        cluster.start_service(&Service {
            environment: &environment,
            ..Service::new(name, "feedback")
        })?;
    }
    for name in FEEDBACKS {
        cluster.logged(name, "feedback listening").await?;
    }
    Ok(())
}

async fn restart_feedback(cluster: &mut Cluster) -> anyhow::Result<()> {
    for name in FEEDBACKS {
        cluster.take(name)?.stop(PATIENCE).await?;
    }
    assert!(cluster.administer("blocklist list").await?.contains("listed by: spamhaus"));
    start_feedback(cluster).await
}

async fn a_listing_is_explained(cluster: &Cluster) -> anyhow::Result<()> {
    let status = check(cluster).await?;
    assert_eq!(states(&status), "default listed, six listed, acme.example listed, others clean");
    let listing = &status["sources"][0]["listings"][0];
    assert_eq!(listing["codes"], json!(["127.0.0.3"]));
    assert_eq!(listing["removal_url"], "https://lists.example/remove?ip=127.0.0.7&key={key}");
    let printed = cluster.verbs_with(ADMIN_KEY)?.run(&["blocklist", "check"]).await?;
    println!("{}", printed.out);
    assert_eq!(printed.code, Some(1), "{printed:?}");
    for line in [
        "refused: 1 attempt by",
        "<[address]> client host blocked using zen.spamhaus.org",
        "used by: acme, with 2 attempts",
        "ask for removal: https://lists.example/domains",
    ] {
        assert_eq!(printed.out.matches(line).count(), 1, "{line}: {}", printed.out);
    }
    assert_eq!(
        cluster.ledger()?.iter().filter(|entry| entry.recipient == "ann@gmail.example").count(),
        1
    );
    for (metric, label) in [("addresses", "source=\"default\""), ("domains", "tenant=\"acme\"")] {
        let metric = format!("postrider_blocklist_listed_{metric}");
        assert_eq!(cluster.metric(FEEDBACKS[0], &metric, &[label]).await?, Some(1.0));
    }
    let refused = cluster.verbs()?.run(&["blocklist", "list"]).await?;
    assert!(refused.err.contains("admin key"), "{refused:?}");
    Ok(())
}

async fn each_change_is_one_event(cluster: &Cluster) -> anyhow::Result<()> {
    let command = "events --kind blocklist_listed --kind blocklist_delisted --since 1h -o json";
    let of_admin = cluster.administer(command).await?;
    let of_tenant = cluster.verbs()?.run(&command.split(' ').collect::<Vec<_>>()).await?.out;
    assert_eq!(of_tenant.lines().count(), 2, "{of_tenant}");
    assert!(!of_tenant.contains("spamhaus"), "{of_tenant}");
    let events = of_admin.lines().map(serde_json::from_str);
    let events: Vec<Value> = events.collect::<Result<_, _>>()?;
    let details: Vec<&str> = events.iter().filter_map(|event| event["detail"].as_str()).collect();
    expect_test::expect![[r#"
        spamhaus lists 127.0.0.7 of the source default (127.0.0.3); reason: See https://lists.example/remove?ip=127.0.0.7&key={key}; refusals that name it: 1 from mx1.wary.example; attempts by tenant: acme (2); ask for removal at: https://lists.example/remove?ip=127.0.0.7&key={key}
        spamhaus lists 2001:db8::25 of the source six (127.0.0.2)
        dbl lists acme.example (127.0.1.2); reason: Seen in spam; ask for removal at: https://lists.example/domains
        spamhaus no longer lists 127.0.0.7 of the source default
        spamhaus no longer lists 2001:db8::25 of the source six
        dbl no longer lists acme.example"#]]
    .assert_eq(&details.join("\n"));
    Ok(())
}

/// Runs a round, and returns its results.
async fn check(cluster: &Cluster) -> anyhow::Result<Value> {
    let http = Http::new(&cluster.url()?, ADMIN_KEY)?;
    let status = eventually("a round ends in time", PATIENCE, async || {
        let status = http.call("POST /v1/blocklists/check", &json!({})).await?;
        Ok((status["is_due"] == false).then_some(status))
    })
    .await?;
    assert!(!status.to_string().to_lowercase().contains(KEY), "{status}");
    Ok(status)
}

/// "default clean, six listed, others clean"
fn states(status: &Value) -> String {
    let results =
        ["sources", "domains"].into_iter().flat_map(|name| status[name].as_array()).flatten();
    let named: String =
        results.map(|result| format!("{} {}, ", result["name"], result["state"])).collect();
    format!("{named}others {}", status["other_domains_state"]).replace('"', "")
}

impl Server {
    async fn start(address: SocketAddr) -> anyhow::Result<Self> {
        install_tool("rbldnsd")?;
        // If root starts rbldnsd, it becomes another user.
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
        write_files(&dir, CLEAN, 1)?;
        let mut command = Command::new("/usr/sbin/rbldnsd");
        command
            .args(["-n", "-l", "+-", "-b", &format!("{}/{}", address.ip(), address.port()), "-w"])
            .arg(dir.path());
        command.args(
            ["ip4trie:ipv4", "ip6trie:ipv6"]
                .map(|files| format!("{KEY}.zen.lists.example:{files}")),
        );
        command.arg("dbl.lists.example:dnset:domains");
        let process = Child::start("rbldnsd", &mut command, &dir.path().join("log"))?;
        let server = Self { process, dir, versions: 1 };
        let is_up = eventually("rbldnsd has started", PATIENCE, async || {
            Ok(server.log()?.contains("started").then_some(()))
        });
        is_up.await.with_context(|| server.log().unwrap_or_default())?;
        Ok(server)
    }

    /// Replaces the entries. rbldnsd reads them before it answers again.
    fn serve(&mut self, files: [&str; 3]) -> anyhow::Result<()> {
        self.versions += 1;
        write_files(&self.dir, files, self.versions)?;
        self.process.signal(Signal::HUP)
    }

    fn log(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(self.dir.path().join("log"))?)
    }

    /// How many queries have begun with `entry`.
    fn queries(&self, entry: &str) -> anyhow::Result<usize> {
        Ok(self.log()?.matches(&format!(" {entry}")).count())
    }
}

/// rbldnsd notices a change by the second in which a file was modified.
fn write_files(dir: &TempDir, files: [&str; 3], version: u64) -> anyhow::Result<()> {
    for (name, entries) in ["ipv4", "ipv6", "domains"].into_iter().zip(files) {
        let path = dir.path().join(name);
        std::fs::write(&path, format!("{entries}\n"))?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        File::open(path)?.set_modified(UNIX_EPOCH + Duration::from_secs(version))?;
    }
    Ok(())
}

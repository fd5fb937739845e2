//! unbound with zones that ldns has signed, and an attacker between it and the workers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_proto::serialize::txt::Parser;
use parking_lot::Mutex;
use postrider::local::{Child, free_port};
use runtime::Tasks;
use tests::{PATIENCE, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::process::Command;

/// Each zone before its parent, with its algorithm and the flags that sign it. `-n` is NSEC3, and `-p` is opt-out.
const ZONES: [(&str, Option<(&str, &str)>); 10] = [
    ("signed.example.", Some(("ECDSAP256SHA256", ""))),
    ("hashed.example.", Some(("ED25519", "-n -t 1 -s ab"))),
    ("sha1.example.", Some(("RSASHA1-NSEC3-SHA1 -b 1024", "-n -t 0"))),
    ("expired.example.", Some(("ECDSAP256SHA256", "-i 20200101 -e 20200201"))),
    ("short.example.", Some(("RSASHA256 -b 512", ""))),
    ("disowned.example.", Some(("ECDSAP256SHA256", ""))),
    ("plain.example.", None),
    ("example.", Some(("ECDSAP256SHA256", "-n -t 0 -p"))),
    ("test.", None),
    (".", Some(("RSASHA256 -b 1024", ""))),
];
/// A digest that is changed after its zone is signed.
pub(super) const DAMAGED: &str = "d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0";

/// What the attacker does to an answer.
#[derive(Clone)]
pub(super) enum Attack {
    Fail,
    Drop,
    /// Removes everything that belongs to DNSSEC.
    Strip,
    /// Replaces the records with this one, and keeps the signatures.
    Forge(String),
    /// Sends the true answer about this other name.
    Replay(String),
}

/// The attacks by "name TYPE". "name TYPE plain" is only a query that asks for no signatures. The other questions are
/// "* TYPE", "by TCP", "too large" if the answer is likely to be truncated, and "*".
#[derive(Clone, Default)]
pub(super) struct Attacker(Arc<Mutex<HashMap<String, Attack>>>);

impl Attacker {
    pub(super) fn set(&self, question: &str, attack: Attack) {
        self.0.lock().insert(question.to_owned(), attack);
    }

    pub(super) fn stop(&self) {
        self.0.lock().clear();
    }

    /// Passes queries to `resolver`. With `always`, that also happens to every answer.
    pub(super) async fn listen(
        &self,
        resolver: SocketAddr,
        always: Option<Attack>,
        tasks: &Tasks,
    ) -> anyhow::Result<SocketAddr> {
        let (socket, listener) = loop {
            let socket = UdpSocket::bind("127.0.0.1:0").await?;
            if let Ok(listener) = TcpListener::bind(socket.local_addr()?).await {
                break (Arc::new(socket), listener);
            }
        };
        let this = self.clone();
        let spawner = tasks.clone();
        let attack = always.clone();
        tasks.spawn("attack by TCP", async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawner.spawn("answer", this.clone().serve(stream, resolver, attack.clone()));
            }
        });
        let address = socket.local_addr()?;
        let this = self.clone();
        let spawner = tasks.clone();
        tasks.spawn("attack", async move {
            let mut buffer = [0; 1500];
            while let Ok((size, client)) = socket.recv_from(&mut buffer).await {
                let query = buffer[..size].to_vec();
                let socket = Arc::clone(&socket);
                let this = this.clone();
                let always = always.clone();
                spawner.spawn("answer", async move {
                    let answer = this.answer(resolver, &query, "by UDP", always).await?;
                    anyhow::Ok(socket.send_to(&answer, client).await?)
                });
            }
        });
        Ok(address)
    }

    async fn serve(
        self,
        mut stream: TcpStream,
        resolver: SocketAddr,
        always: Option<Attack>,
    ) -> anyhow::Result<()> {
        loop {
            let mut query = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut query).await?;
            let answer = self.answer(resolver, &query, "by TCP", always.clone()).await?;
            stream.write_u16(answer.len().try_into()?).await?;
            stream.write_all(&answer).await?;
        }
    }

    async fn answer(
        &self,
        resolver: SocketAddr,
        query: &[u8],
        mut way: &str,
        always: Option<Attack>,
    ) -> anyhow::Result<Vec<u8>> {
        let mut query = Message::from_vec(query)?;
        let asked = query.queries[0].clone();
        let name = asked.name().to_lowercase().to_ascii();
        let question = format!("{} {}", name.trim_end_matches('.'), asked.query_type());
        let wants_signatures = (query.edns.as_ref()).is_some_and(|edns| edns.flags().dnssec_ok);
        let exact = format!("{question} {}", if wants_signatures { "signed" } else { "plain" });
        match &mut query.edns {
            Some(edns) if way == "by TCP" => {
                edns.set_max_payload(4096);
            }
            Some(edns) if edns.max_payload() == 512 => way = "too large",
            Some(_) | None => {}
        }
        let any_name = format!("* {}", asked.query_type());
        let attack = [exact.as_str(), &question, &any_name, way, "*"]
            .into_iter()
            .find_map(|key| self.0.lock().get(key).cloned());
        if let Some(Attack::Replay(other)) = &attack {
            query.queries[0].set_name(Name::from_ascii(format!("{other}."))?);
        }
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let mut buffer = [0; 4096];
        socket.send_to(&query.to_vec()?, resolver).await?;
        let size = socket.recv(&mut buffer).await?;
        let mut answer = Message::from_vec(&buffer[..size])?;
        answer.queries = vec![asked];
        for attack in attack.into_iter().chain(always) {
            tamper(&mut answer, &attack)?;
        }
        Ok(answer.to_vec()?)
    }
}

/// Fails if there is to be no answer. Leaves the AD bit as it is.
fn tamper(answer: &mut Message, attack: &Attack) -> anyhow::Result<()> {
    match attack {
        Attack::Drop => anyhow::bail!("dropped"),
        Attack::Fail => {
            answer.metadata.response_code = ResponseCode::ServFail;
            answer.answers.clear();
        }
        Attack::Strip => {
            let is_plain = |record: &Record| !record.record_type().is_dnssec();
            answer.answers.retain(is_plain);
            answer.authorities.retain(is_plain);
        }
        Attack::Forge(data) => {
            let name = answer.queries[0].name();
            let kind = answer.queries[0].query_type();
            let line = format!("{name} 300 IN {kind} {data}\n");
            let (_, sets) = Parser::new(line, None, Some(Name::root())).parse()?;
            answer.answers.retain(|record| record.record_type() == RecordType::RRSIG);
            answer
                .answers
                .extend(sets.values().flat_map(|set| set.records_without_rrsigs().cloned()));
        }
        Attack::Replay(_) => {}
    }
    Ok(())
}

/// A validating resolver that has all zones itself. It leaves the expired signatures for the workers to find.
pub(super) struct Unbound {
    pub(super) address: SocketAddr,
    /// The file with the root zone's key.
    pub(super) anchor: PathBuf,
    _process: Child,
}

impl Unbound {
    /// `records` are lines of a zone file, with full names.
    pub(super) async fn start(dir: &Path, mut records: Vec<String>) -> anyhow::Result<Self> {
        let address = free_port()?;
        let mut anchor = PathBuf::new();
        let mut zones = String::new();
        for (apex, signing) in ZONES {
            let is_inside = |line: &String| {
                format!(".{}", line.split(' ').next().unwrap_or_default())
                    .ends_with(&format!(".{}", apex.trim_start_matches('.')))
            };
            let (own, others): (Vec<String>, Vec<String>) =
                records.into_iter().partition(is_inside);
            records = others;
            let file = format!("zone.{apex}txt");
            let own = own.join("\n");
            let head = format!(
                "$TTL 300\n{apex} SOA ns.test. root.test. 1 3600 600 86400 300\n{apex} NS ns.test."
            );
            std::fs::write(dir.join(&file), format!("{head}\n{own}\n"))?;
            if let Some((algorithm, flags)) = signing {
                let key = sign(dir, apex, &file, algorithm, flags).await?;
                records.push(
                    std::fs::read_to_string(dir.join(format!("{key}.ds")))?
                        .trim()
                        .replace('\t', " "),
                );
                anchor = dir.join(format!("{key}.key"));
            }
            // Under opt-out, an unsigned delegation leaves no trace in the chain.
            if apex != "plain.example." {
                records.push(format!("{apex} NS ns.test."));
            }
            zones += &format!(
                "auth-zone:\n name: \"{apex}\"\n zonefile: \"{file}\"\n for-downstream: no\n for-upstream: yes\n"
            );
        }
        let config = format!(
            "server:\n interface: 127.0.0.1@{}\n directory: \"{}\"\n chroot: \"\"\n username: \"\"\n pidfile: \"\"\n use-syslog: no\n \
             do-ip6: no\n outgoing-interface: 127.0.0.1\n local-zone: \"test.\" nodefault\n \
             domain-insecure: \"expired.example.\"\n trust-anchor-file: \"{}\"\n{zones}",
            address.port(),
            dir.display(),
            anchor.display(),
        );
        std::fs::write(dir.join("unbound.conf"), config)?;
        let mut command = Command::new("/usr/sbin/unbound");
        command.arg("-dc").arg(dir.join("unbound.conf"));
        let process = Child::start("unbound", &mut command, &dir.join("unbound.txt"))?;
        eventually("unbound listens", PATIENCE, async || {
            Ok(TcpStream::connect(address).await.ok())
        })
        .await?;
        Ok(Self { address, anchor, _process: process })
    }
}

/// Signs the zone in `file` with two new keys. Returns the name of the key that the parent is to name.
async fn sign(
    dir: &Path,
    apex: &str,
    file: &str,
    algorithm: &str,
    flags: &str,
) -> anyhow::Result<String> {
    let keygen = format!("ldns-keygen -a {algorithm}");
    let entry = run(dir, &format!("{keygen} -k {apex}")).await?;
    let zone = run(dir, &format!("{keygen} {apex}")).await?;
    run(dir, &format!("ldns-signzone {flags} -f {file}.signed {file} {entry} {zone}")).await?;
    let signed = std::fs::read_to_string(dir.join(format!("{file}.signed")))?;
    std::fs::write(dir.join(file), signed.replace(DAMAGED, &DAMAGED.replace('0', "1")))?;
    Ok(entry)
}

async fn run(dir: &Path, line: &str) -> anyhow::Result<String> {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    let ran = command.args(words).current_dir(dir).output().await;
    let ran = ran.with_context(|| format!("run {line}"))?;
    ensure!(ran.status.success(), "{line}: {}", String::from_utf8_lossy(&ran.stderr));
    Ok(String::from_utf8(ran.stdout)?.trim().to_owned())
}

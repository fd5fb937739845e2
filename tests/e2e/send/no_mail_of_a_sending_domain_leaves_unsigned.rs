//! Mail of a sending domain never leaves without a valid signature. This holds during key rotation,
//! while keys are unusable, and for unusual messages. `make interop WHAT=peers` checks 2,000 unusual messages
//! with dkimpy.

use std::io::Write as _;

use anyhow::Context as _;
use api::v1::EventKind;
use mailsim::config::RawProvider;
use mailsim::ledger::Entry;
use model::{DirectoryRecord, domain_prefix};
use queue::Queue;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use records::{Directory, Records};
use tests::{
    Api, Cluster, PATIENCE, Setup, deliver_all, eventually, letter, odd_message, provider, raw,
};

use crate::PROGRAM;
use crate::support::broker;

const AT_START: &str =
    "mail of sending domains waits: set domains.secret_file to the secret of their DKIM keys";
/// Odd messages, half of them to a server without 8BITMIME.
const ODD: usize = 60;
/// Every process logs this, because one has a different secret.
const DIFFERS: &str =
    "a setting differs between processes, and mail may wait until it is the same in all";
const WHEN_DUE: &str = "mail of this domain waits: it cannot be signed";

#[tokio::test]
async fn no_mail_of_a_sending_domain_leaves_unsigned() -> anyhow::Result<()> {
    // Records are checked every second while they are expected to appear.
    let setup = Setup::new(PROGRAM).with_cluster_lanes().configured(|config| {
        config.domains.check_interval = "60s".into();
        config.mailsim.providers.push(RawProvider {
            extensions: Some(vec!["PIPELINING".into(), "SIZE".into()]),
            ..provider("sevenbit")
        });
    });
    let setup = setup.allowing(AT_START).allowing(WHEN_DUE).allowing(DIFFERS);
    let mut cluster = setup.start_with(1).await?;
    let both = ["domain", "add", "acme.example", "--dkim-algorithms", "rsa,ed25519"];
    assert_eq!(cluster.verbs()?.run(&both).await?.code, Some(0));
    cluster.stack()?.add_domain(0, "acme.example").await?;
    let verbs = cluster.verbs()?;
    let api = cluster.api(0)?;
    deliver_odd(&api).await?;
    all_are_believed(&cluster, ODD).await?;

    let rotated = verbs.run(&["domain", "rotate-dkim", "acme.example", "-o", "zone"]).await?;
    assert_eq!(rotated.code, Some(0), "{rotated:?}");
    submit(&api, "before", 50).await?;
    let zone = cluster.stack()?.zone_file();
    let published = std::fs::read_to_string(&zone)?;
    let is_new = |line: &&str| line.contains("_domainkey") && !published.contains(*line);
    let new: Vec<&str> = rotated.out.lines().filter(is_new).collect();
    assert_eq!(new.len(), 2, "{rotated:?}");
    let mut file = std::fs::OpenOptions::new().append(true).open(&zone)?;
    writeln!(file, "{}", new.join("\n"))?;
    let selector = new[0].split('.').next().unwrap_or_default();
    let mut round = 0;
    eventually("the new keys sign", PATIENCE, async || {
        round += 1;
        submit(&api, &format!("round{round}"), 10).await?;
        let entries = cluster.ledger()?;
        let is_new = |entry: &Entry| signatures(entry).any(|(name, _)| name.starts_with(selector));
        Ok(entries.iter().any(is_new).then_some(()))
    })
    .await?;
    all_are_believed(&cluster, ODD + 50 + 10 * round).await?;

    // A worker with another secret sends nothing, and says why.
    cluster.stack()?.take("worker-1")?.stop(PATIENCE).await?;
    let secret = cluster.stack()?.reconfigure(|_| {})?.domains.secret_file.clone();
    let other = cluster.file("other-secret");
    std::fs::write(&other, "ab".repeat(32))?;
    let other = other.to_string_lossy().into_owned();
    cluster.reconfigure(|config| config.domains.secret_file = other)?;
    cluster.stack()?.start_worker("worker-2")?;
    let waiting = api.submit(letter("waits@gmail.example")).await?;
    eventually("it waits with a reason", PATIENCE, async || {
        let Ok(found) = api.get(&waiting.message_id).await else {
            return Ok(None);
        };
        let mut events = found.jobs.into_iter().flat_map(|job| job.events);
        Ok(events.find(|event| event.detail.contains("domains.secret_file")))
    })
    .await?;
    cluster.logged("worker-2", AT_START).await?;
    cluster.stack()?.take("worker-2")?.stop(PATIENCE).await?;
    cluster.reconfigure(|config| config.domains.secret_file = secret)?;
    cluster.stack()?.start_worker("worker-3")?;
    all_are_believed(&cluster, ODD + 51 + 10 * round).await?;
    cluster.finish().await
}

#[tokio::test]
async fn mail_waits_while_its_keys_are_unusable() -> anyhow::Result<()> {
    let mut cluster =
        Setup::new(PROGRAM).with_cluster_lanes().allowing(WHEN_DUE).start_with(1).await?;
    cluster.stack()?.add_domain(0, "acme.example").await?;
    let queue = Queue::connect(broker::settings(cluster.nats_url()?)).await?;
    damage_keys(&cluster, &Records::read_once(&queue).await).await?;
    cluster.finish().await
}

/// Damages the keys of a domain, and then removes them: none of its mail leaves unsigned.
async fn damage_keys(
    cluster: &Cluster,
    directory: &Directory<DirectoryRecord>,
) -> anyhow::Result<()> {
    let (key, record) = directory.list(&domain_prefix(None)).remove(0);
    let intact = record.value.map_err(anyhow::Error::msg)?;
    let intact = intact.domain().context("it is a domain's")?;

    let mut damaged = intact.clone();
    for key in &mut damaged.keys {
        let mut sealed = key.sealed.to_vec();
        *sealed.last_mut().context("there is a key")? ^= 1;
        key.sealed = sealed.into();
    }
    let mut missing = intact.clone();
    missing.keys.clear();
    let api = cluster.api(0)?;
    let mut revision = record.revision;
    for (domain, recipient) in
        [(damaged, "damaged@gmail.example"), (missing, "missing@gmail.example")]
    {
        revision = directory.put(&key, &DirectoryRecord::Domain(domain), Some(revision)).await?;
        // The worker may see the change a moment later.
        eventually("its mail waits with a reason", PATIENCE, async || {
            let submitted = api.submit(letter(recipient)).await?;
            let waits = has_event(&api, &submitted.message_id, "DKIM key").await?;
            Ok(waits.then_some(()))
        })
        .await?;
    }
    for entry in cluster.ledger()? {
        let results: Vec<&str> = signatures(&entry).map(|(_, result)| result).collect();
        assert_eq!(results, ["pass"], "{entry:?}");
    }
    Ok(())
}

/// Whether a message's first attempt was deferred for a reason that has `words`.
async fn has_event(api: &Api, id: &str, words: &str) -> anyhow::Result<bool> {
    let events = eventually("it was tried", PATIENCE, async || {
        let Ok(found) = api.get(id).await else {
            return Ok(None);
        };
        let events = found.jobs.into_iter().flat_map(|job| job.events);
        let events: Vec<_> = events.filter(|event| event.kind() != EventKind::Accepted).collect();
        Ok((!events.is_empty()).then_some(events))
    })
    .await?;
    Ok(events.iter().any(|event| event.detail.contains(words)))
}

async fn deliver_odd(api: &Api) -> anyhow::Result<()> {
    let mut random = StdRng::seed_from_u64(1);
    let request = |id: usize| {
        let name = ["gmail", "sevenbit"][id % 2];
        let content = odd_message(&mut random, "acme.example", id);
        raw(&format!("odd-{id}@{name}.example"), content)
    };
    let ended = deliver_all(api, (0..ODD).map(request).collect(), PATIENCE).await?;
    let delivered = ended.values().filter(|kind| **kind == EventKind::Delivered);
    assert_eq!(delivered.count(), ODD);
    Ok(())
}

async fn submit(api: &Api, name: &str, count: usize) -> anyhow::Result<()> {
    for number in 0..count {
        let to = format!("{name}-{number}@gmail.example");
        api.submit(letter(&to)).await?;
    }
    Ok(())
}

/// Waits for `count` messages, and checks that no signature fails.
async fn all_are_believed(cluster: &Cluster, count: usize) -> anyhow::Result<()> {
    let entries = eventually("all have arrived", PATIENCE, async || {
        let entries = cluster.ledger()?;
        Ok((entries.len() >= count).then_some(entries))
    })
    .await?;
    for entry in &entries {
        let results: Vec<&str> = signatures(entry).map(|(_, result)| result).collect();
        assert_eq!(results, ["pass"; 2], "{entry:?}");
    }
    Ok(())
}

/// The domain's own signatures. Unusual messages carry others too.
fn signatures(entry: &Entry) -> impl Iterator<Item = (&str, &str)> {
    let results = entry.authentication.iter();
    let signatures = results.flat_map(|results| &results.signatures);
    let signatures = signatures.map(|(name, result)| (name.as_str(), result.as_str()));
    signatures.filter(|(name, _)| name.ends_with("acme.example"))
}

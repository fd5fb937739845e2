//! Sessions use only the features that the server supports: enhanced status codes, BDAT, and EHLO
//! itself. They respect its limits (RFC 9422).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use api::v1::{BounceClass, EventKind};
use delivery::config::{RawChunking, RawProvider as Known};
use futures_util::StreamExt as _;
use mailsim::config::{RawProvider, RawSessionLimits, Tls};
use mailsim::ledger::Outcome;
use tests::{
    PATIENCE, Setup, deliver_all, first_attempts, letter, odd_provider, provider, submit_all,
};
use tokio::time::timeout;

use crate::PROGRAM;

#[tokio::test]
async fn sessions_respect_announced_limits() -> anyhow::Result<()> {
    let limits = |mail, rcpt_domain| RawSessionLimits { mail, rcpt: Some(1), rcpt_domain };
    let providers = [
        ("few", limits(Some(2), None)),
        ("narrow", limits(None, Some(2))),
        ("both", limits(Some(3), Some(1))),
    ];
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.limits.connections = 2;
        let limited = |(name, limits)| RawProvider { limits, ..provider(name) };
        config.mailsim.providers = providers.map(limited).into();
    });
    let cluster = setup.start_with(1).await?;
    let mut letters = Vec::new();
    for (name, _) in providers {
        // Domains of one provider share connections, and come mixed.
        for number in 0..40 {
            letters.push(letter(&format!("m{number}@d{}.{name}.example", number % 5)));
        }
    }
    let count = letters.len();
    let ended = deliver_all(&cluster.api(0)?, letters, PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered));
    let ledger = cluster.ledger()?;
    // Nothing was deferred, so no limit was exceeded.
    assert!(ledger.iter().all(|entry| entry.outcome == Outcome::Accepted));
    assert_eq!(ledger.len(), count);
    let mut sessions: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for entry in ledger {
        let session = sessions.entry((entry.provider, entry.session)).or_default();
        session.push(entry.recipient);
    }
    for ((provider, session), recipients) in sessions {
        let (_, limits) =
            providers.iter().find(|(name, _)| *name == provider).context("a provider")?;
        let domain = |recipient: &String| recipient.split('@').nth(1).map(str::to_owned);
        let domains: BTreeSet<_> = recipients.iter().filter_map(domain).collect();
        let within =
            |limit: Option<u32>, number: usize| limit.is_none_or(|limit| number <= limit as usize);
        assert!(within(limits.mail, recipients.len()), "{provider} {session}: {recipients:?}");
        assert!(within(limits.rcpt_domain, domains.len()), "{provider} {session}: {recipients:?}");
    }
    cluster.finish().await
}

/// Without ENHANCEDSTATUSCODES the same mailbox is refused with a plain 550, which has the same
/// meaning.
#[tokio::test]
async fn enhanced_codes_are_optional() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.mailsim.providers = vec![
            provider("enhanced"),
            RawProvider { extensions: Some(vec!["PIPELINING".into()]), ..provider("plain") },
        ];
    });
    let cluster = setup.start_with(1).await?;
    let api = cluster.api(0)?;
    let letters = ["enhanced", "plain"].map(|name| letter(&format!("bounce@{name}.example")));
    submit_all(&api, letters, |_| ()).await?;
    let mut events = api.events().await?;
    let mut said = BTreeMap::new();
    while said.len() < 2 {
        let next = timeout(PATIENCE, events.next()).await.context("nothing more happens")?;
        let event = next.context("the server ended the watch")??;
        if event.kind() == EventKind::Bounced {
            assert_eq!(event.bounce_class(), BounceClass::InvalidRecipient, "{event:?}");
            let reply = event.reply.context("a reply")?;
            said.insert(event.recipient, (reply.code, reply.enhanced_code));
        }
    }
    assert_eq!(said["bounce@enhanced.example"], (550, "5.1.1".into()));
    assert_eq!(said["bounce@plain.example"], (550, String::new()));
    cluster.finish().await
}

/// Checks the commands that each provider gets: DATA or BDAT, after EHLO or HELO.
#[tokio::test]
async fn bdat_is_used_where_offered() -> anyhow::Result<()> {
    let record = tempfile::tempdir()?;
    let odd = |name: &str, manner: &str| RawProvider {
        tls: Tls::Off,
        manners: vec![manner.into()],
        ..provider(name)
    };
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.delivery.chunking = RawChunking::Offered;
        config.delivery.providers = vec![Known {
            name: "careful".into(),
            mx: vec!["mx1.never.example".into()],
            chunking: Some(RawChunking::Never),
            ..Known::default()
        }];
        config.mailsim.record = Some(record.path().to_owned());
        config.mailsim.providers = vec![
            RawProvider { tls: Tls::Off, ..provider("offered") },
            RawProvider { tls: Tls::Off, ..provider("never") },
            RawProvider {
                tls: Tls::Off,
                extensions: Some(vec!["PIPELINING".into()]),
                ..provider("unoffered")
            },
            odd("refuses", "ehlo first 1: say 502 5.5.1 what"),
            odd("hangsup", "ehlo first 1: cut"),
            odd("resets", "ehlo first 1: cut 2"),
        ];
    });
    let expected = [
        ("offered", "EHLO", "BDAT"),
        ("never", "EHLO", "DATA"),
        ("unoffered", "EHLO", "DATA"),
        ("refuses", "HELO", "DATA"),
        ("hangsup", "HELO", "DATA"),
        ("resets", "HELO", "DATA"),
    ];
    let cluster = setup.start_with(1).await?;
    let letters = expected.map(|(name, ..)| letter(&format!("ann@{name}.example"))).into();
    let ended = deliver_all(&cluster.api(0)?, letters, PATIENCE).await?;
    assert!(ended.values().all(|kind| *kind == EventKind::Delivered), "{ended:?}");
    let ledger = cluster.ledger()?;
    for (name, hello, framing) in expected {
        let own: Vec<_> = ledger.iter().filter(|entry| entry.provider == name).collect();
        assert_eq!(own.len(), 1, "{name}: {own:?}");
        let file = record.path().join(format!("{name}-{}.in", own[0].session));
        let said = String::from_utf8(std::fs::read(file)?)?;
        let lines: Vec<&str> = said.lines().collect();
        let is_said = |word: &str| lines.iter().any(|line| line.split(' ').next() == Some(word));
        assert!(is_said(hello) && is_said(framing), "{name}: {said}");
        assert_eq!(is_said("BDAT"), framing == "BDAT", "{name}: {said}");
    }
    cluster.finish().await
}

/// A server that hangs up on EHLO once, as during a restart, is greeted with HELO and so offers no
/// extensions. That is no reason to bounce mail that needs one.
#[tokio::test]
async fn mail_waits_for_a_missing_extension() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).configured(|config| {
        config.mailsim.providers = vec![odd_provider("hasty", Tls::Off, "ehlo first 1: cut")];
    });
    let cluster = setup.start_with(1).await?;
    let to = "jörg@hasty.example";
    let first = first_attempts(&cluster.api(0)?, vec![letter(to)], PATIENCE).await?;
    let said = first[to].reply.as_ref().context("it has a reply")?;
    assert!(said.text.contains("SMTPUTF8"), "{said:?}");
    assert_eq!(first[to].kind(), EventKind::Deferred);
    cluster.finish().await
}

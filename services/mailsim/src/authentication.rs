//! Checks SPF, DKIM and DMARC of a message, like a mailbox provider.
//!
//! Uses the simulator's own DNS. Does not decide about the message.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use mail_auth::dmarc::verify::DmarcParameters;
use mail_auth::hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use mail_auth::spf::verify::SpfParameters;
use mail_auth::{
    AuthenticatedMessage, DkimOutput, DkimResult, DmarcResult, MessageAuthenticator, SpfResult,
};
use serde::{Deserialize, Serialize};
use smtp::server::Message;

/// The DNS cache time. Short, so that newly published records count.
const DNS_CACHE_TTL: Duration = Duration::from_secs(1);

/// The results for one message, in the words of RFC 8601: "pass", "fail", "none", "temperror" and so on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authentication {
    /// The best of the signatures.
    pub dkim: String,
    /// Whether the client may send for the reverse-path's domain.
    pub spf: String,
    /// Whether one of them passed for the domain in From.
    pub dmarc: String,
    /// Each signature's result by its domain and selector: "s1._domainkey.example.com".
    pub signatures: BTreeMap<String, String>,
}

impl Authentication {
    /// Whether the message passes DMARC.
    pub fn is_passed(&self) -> bool {
        self.dmarc == "pass"
    }
}

/// Whether a message declares itself bulk mail, by Precedence or a List field.
pub(crate) fn is_bulk(message: &Message) -> bool {
    let Some(parsed) = AuthenticatedMessage::parse(&message.content) else {
        return false;
    };
    let mut fields = parsed.raw_parsed_headers().iter();
    fields.any(|(name, value)| {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let value = String::from_utf8_lossy(value).to_ascii_lowercase();
        match name.trim() {
            "list-unsubscribe" | "list-id" => true,
            "precedence" => matches!(value.trim(), "bulk" | "list"),
            _ => false,
        }
    })
}

/// Verifies messages.
pub(crate) struct Authenticator(MessageAuthenticator);

impl Authenticator {
    /// An authenticator that queries the DNS server at `dns`.
    pub(crate) fn new(dns: SocketAddr) -> anyhow::Result<Self> {
        let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()];
        let connections = connections.map(|mut connection| {
            connection.port = dns.port();
            connection
        });
        let server = NameServerConfig::new(dns.ip(), true, connections.into());
        let mut options = ResolverOpts::default();
        options.use_hosts_file = ResolveHosts::Never;
        options.positive_max_ttl = Some(DNS_CACHE_TTL);
        options.negative_max_ttl = Some(DNS_CACHE_TTL);
        let config = ResolverConfig::from_parts(None, vec![], vec![server]);
        let authenticator = MessageAuthenticator::new(config, options);
        Ok(Self(authenticator.context("prepare to ask for senders' records")?))
    }

    /// The results for `message` from `client`, which called itself `hello`.
    pub(crate) async fn judge(
        &self,
        client: IpAddr,
        hello: &str,
        message: &Message,
    ) -> Authentication {
        let sender = message.envelope.sender.address.as_ref();
        let address = sender.map(ToString::to_string).unwrap_or_default();
        let spf = SpfParameters::verify_mail_from(client, hello, hello, &address);
        let spf = self.0.verify_spf(spf).await;
        let Some(parsed) = AuthenticatedMessage::parse(&message.content) else {
            return Authentication {
                dkim: "none".into(),
                spf: spf_word(spf.result()).into(),
                dmarc: "none".into(),
                signatures: BTreeMap::new(),
            };
        };
        let dkim = self.0.verify_dkim(&parsed).await;
        let domain = sender.map_or(hello, |sender| sender.domain().as_str());
        let dmarc = DmarcParameters::new(&parsed, &dkim, domain, &spf);
        let dmarc = self.0.verify_dmarc(dmarc).await;
        let passes = [dmarc.dkim_result(), dmarc.spf_result()].contains(&&DmarcResult::Pass);
        Authentication {
            dkim: best(&dkim).into(),
            spf: spf_word(spf.result()).into(),
            dmarc: if passes { "pass" } else { dmarc_word(&dmarc.result()) }.into(),
            signatures: dkim.iter().filter_map(signature).collect(),
        }
    }
}

fn best(signatures: &[DkimOutput<'_>]) -> &'static str {
    let mut words = signatures.iter().map(|one| dkim_word(one.result()));
    let first = words.next().unwrap_or("none");
    if words.any(|word| word == "pass") {
        return "pass";
    }
    first
}

fn signature(output: &DkimOutput<'_>) -> Option<(String, String)> {
    let signature = output.signature()?;
    let name = format!("{}._domainkey.{}", signature.s, signature.d);
    Some((name, dkim_word(output.result()).to_owned()))
}

fn dkim_word(result: &DkimResult) -> &'static str {
    match result {
        DkimResult::Pass => "pass",
        DkimResult::Neutral(_) => "neutral",
        DkimResult::Fail(_) => "fail",
        DkimResult::PermError(_) => "permerror",
        DkimResult::TempError(_) => "temperror",
        DkimResult::None => "none",
    }
}

fn spf_word(result: SpfResult) -> &'static str {
    match result {
        SpfResult::Pass => "pass",
        SpfResult::Fail => "fail",
        SpfResult::SoftFail => "softfail",
        SpfResult::Neutral => "neutral",
        SpfResult::TempError => "temperror",
        SpfResult::PermError => "permerror",
        SpfResult::None => "none",
    }
}

fn dmarc_word(result: &DmarcResult) -> &'static str {
    match result {
        DmarcResult::Pass => "pass",
        DmarcResult::Fail(_) => "fail",
        DmarcResult::TempError(_) => "temperror",
        DmarcResult::PermError(_) => "permerror",
        DmarcResult::None => "none",
    }
}

//! The configuration of one provider.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use model::{AddressError, ByteSize, Domain, Rate, parse_duration};
use runtime::Faults;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smtp::server::{Extension, Extensions};

use super::FaultRule;
use super::hidden::{HiddenLimit, RawHiddenLimit, hidden_limits};

/// A mailbox provider: its domains, its MX hosts and its behaviour.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawProvider {
    /// Its name in the ledger and in the log.
    pub name: String,
    /// The domains that it accepts mail for, each with all subdomains.
    pub domains: Vec<String>,
    /// Its MX hosts, the most preferred first. By default "mx1." before the first domain.
    pub mx_hosts: Vec<String>,
    /// "hosts": its domains have MX hosts. "null": its domains have a null MX and accept no mail (RFC 7505).
    pub mx: RawMx,
    /// The loopback address its MX hosts listen on; 127.0.1.1 for the first provider, 127.0.1.2 for the second, by default.
    pub address: Option<String>,
    /// Whether another program listens at its address. The simulator then only answers DNS queries for it.
    pub elsewhere: bool,
    /// DNS answers for the addresses of its MX hosts. The first query gets the first line, the second query the
    /// second line, and all later queries the last line. A line has addresses, separated by spaces, or a host name
    /// (an alias). By default the answer is `address`.
    pub answers: Vec<String>,
    /// Whether it offers STARTTLS, and with which certificate. "offered": self-signed. "verified", "expired" and
    /// "wrong-name": issued by the CA in `authority`, and valid, expired or for another host. "off": no STARTTLS.
    pub tls: Tls,
    /// "accept": the recipient's local part decides the reply. "reject" or "defer": all recipients get this reply.
    pub policy: Policy,
    /// The treatment of bulk mail that fails DMARC: "accept", or "refuse" with 550 5.7.26, as
    /// Google does. Mail counts as bulk if it has List-Unsubscribe, List-ID, or Precedence with
    /// "bulk" or "list".
    pub unauthenticated_bulk: UnauthenticatedBulk,
    /// How long every reply takes, including the greeting.
    pub latency: String,
    /// How long it defers a new sender after the first attempt for a recipient. No greylisting by default.
    pub greylist: Option<String>,
    /// The rate of messages that it accepts from one client address, with bursts of one second.
    /// Above it, MAIL gets 421. No limit by default.
    pub rate_limit: Option<String>,
    /// Rate limits that are not plain token buckets, or that apply to one sending domain.
    pub hidden_limits: Vec<RawHiddenLimit>,
    /// The maximum open connections per client address. Further ones are greeted with 421. No limit
    /// by default.
    pub max_connections: Option<u32>,
    /// The maximum message size.
    pub max_message: String,
    /// When it refuses connections.
    pub down: Vec<RawDownWindow>,
    /// Simulated faults, each as "state: action". If several are due in one state, the first one applies. States:
    /// connect, greeting, ehlo, starttls, tls, mail, rcpt, data, content, dot, rset, quit, followed by "first 3" or
    /// "each 10" to limit how often. Actions: hang, cut, cut OCTETS, drip DURATION, wait DURATION, say REPLY, close
    /// REPLY, mute REPLY, also REPLY, raw OCTETS, long COUNT, lines COUNT, with escapes as in Rust.
    pub manners: Vec<String>,
    /// The simulated round-trip time. Half of it passes before data arrives on either side.
    pub rtt: String,
    /// The SMTP extensions that it offers, by keyword. By default it offers all. `tls` controls STARTTLS.
    pub extensions: Option<Vec<String>>,
    /// Further lines of its reply to EHLO, such as "XCLIENT NAME". They have no effect.
    pub ehlo_lines: Vec<String>,
    /// Its limits for one session, which it announces (RFC 9422).
    pub limits: RawSessionLimits,
    /// The maximum messages per connection. After that, MAIL gets 421. No limit by default.
    pub messages_per_connection: Option<u32>,
}

impl Default for RawProvider {
    fn default() -> Self {
        Self {
            name: String::new(),
            domains: Vec::new(),
            mx_hosts: Vec::new(),
            mx: RawMx::Hosts,
            address: None,
            elsewhere: false,
            answers: Vec::new(),
            tls: Tls::Offered,
            policy: Policy::Accept,
            unauthenticated_bulk: UnauthenticatedBulk::Accept,
            latency: "0ms".into(),
            greylist: None,
            rate_limit: None,
            hidden_limits: Vec::new(),
            max_connections: None,
            max_message: "25MiB".into(),
            down: Vec::new(),
            manners: Vec::new(),
            rtt: "0ms".into(),
            extensions: None,
            ehlo_lines: Vec::new(),
            limits: RawSessionLimits::default(),
            messages_per_connection: None,
        }
    }
}

/// The kind of a provider's MX records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RawMx {
    /// Ordinary MX records.
    Hosts,
    /// A null MX.
    Null,
}

/// Whether STARTTLS is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Tls {
    /// Offered, with a self-signed certificate.
    Offered,
    /// Offered, with a valid certificate from the simulator's CA.
    Verified,
    /// Not offered.
    Off,
    /// Offered, with an expired certificate.
    Expired,
    /// Offered, with a certificate for another host.
    WrongName,
}

/// The limits of a provider for one session. EHLO announces them with LIMITS (RFC 9422). Commands beyond them get 452
/// 4.5.3.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawSessionLimits {
    /// MAILMAX: MAIL commands in one session. No limit by default.
    pub mail: Option<u32>,
    /// RCPTMAX: recipients of one message. Not announced by default, and then 1000.
    pub rcpt: Option<u32>,
    /// RCPTDOMAINMAX: different domains of the recipients of one session. No limit by default.
    pub rcpt_domain: Option<u32>,
}

/// The reply to a recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Policy {
    /// Accepted.
    Accept,
    /// Refused with 550 5.1.1.
    Reject,
    /// Deferred with 451 4.3.0.
    Defer,
}

/// The treatment of bulk mail that fails DMARC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UnauthenticatedBulk {
    /// It is treated like other mail.
    Accept,
    /// It is refused with 550 5.7.26.
    Refuse,
}

/// A time in which a provider refuses connections.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RawDownWindow {
    /// The beginning, counted from the start of mailsim.
    pub from: String,
    /// The end, counted from the start of mailsim.
    pub until: String,
}

impl Default for RawDownWindow {
    fn default() -> Self {
        Self { from: "0s".into(), until: "10s".into() }
    }
}

/// The validated configuration of a provider.
#[derive(Debug, Clone)]
pub struct Provider {
    /// Its name.
    pub name: String,
    /// Its domains, at least one.
    pub domains: Vec<Domain>,
    /// Whether it also accepts the domains that have no provider, except those under `.invalid`.
    pub is_catch_all: bool,
    /// Its MX hosts.
    pub mx: Mx,
    /// The address of its MX hosts.
    pub address: IpAddr,
    /// Whether another program listens there.
    pub elsewhere: bool,
    /// The successive DNS answers for their addresses; at least one.
    pub answers: Vec<HostAnswer>,
    /// How they behave.
    pub conduct: SessionBehaviour,
    /// When it refuses connections: in order, not overlapping.
    pub down: Vec<DownWindow>,
}

/// A provider's MX hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mx {
    /// Host names, the most preferred first, at least one.
    Hosts(Vec<Domain>),
    /// A null MX (RFC 7505).
    Null,
}

/// A DNS answer for an MX host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostAnswer {
    /// It has these addresses.
    Addresses(Vec<IpAddr>),
    /// It is another name for this host.
    Alias(Domain),
}

impl FromStr for HostAnswer {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let addresses: Result<Vec<IpAddr>, _> = text.split(' ').map(str::parse).collect();
        match addresses {
            Ok(addresses) => Ok(Self::Addresses(addresses)),
            Err(_) => text.parse().map(Self::Alias),
        }
    }
}

/// How a provider's MX hosts behave in a session.
#[derive(Debug, Clone)]
pub struct SessionBehaviour {
    /// Whether STARTTLS is offered.
    pub tls: Tls,
    /// The reply to recipients, unless their name selects another.
    pub policy: Policy,
    /// The treatment of bulk mail that fails DMARC.
    pub unauthenticated_bulk: UnauthenticatedBulk,
    /// How long every reply takes.
    pub latency: Duration,
    /// How long a first attempt is deferred.
    pub greylist: Option<Duration>,
    /// Messages from one client address.
    pub rate_limit: Option<Rate>,
    /// Its other limits for messages.
    pub hidden_limits: Vec<HiddenLimit>,
    /// Open connections from one client address.
    pub max_connections: Option<NonZeroU32>,
    /// The largest message.
    pub max_message: ByteSize,
    /// Its simulated faults. At each stage, the first that is due applies.
    pub fault_rules: Vec<FaultRule>,
    /// The simulated round-trip time.
    pub rtt: Duration,
    /// The extensions that it offers besides STARTTLS.
    pub extensions: Extensions,
    /// Further lines of its reply to EHLO.
    pub ehlo_lines: Vec<String>,
    /// Its limits per session.
    pub limits: SessionLimits,
    /// Messages on one connection.
    pub messages_per_connection: Option<NonZeroU32>,
}

/// The limits of one session (RFC 9422).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionLimits {
    /// MAIL commands.
    pub mail: Option<NonZeroU32>,
    /// Recipients of one message.
    pub rcpt: Option<NonZeroU32>,
    /// Different domains of recipients.
    pub rcpt_domain: Option<NonZeroU32>,
}

impl SessionLimits {
    /// The LIMITS line for EHLO. `None` if there are no limits.
    pub(crate) fn line(&self) -> Option<String> {
        let limits =
            [("MAILMAX", self.mail), ("RCPTMAX", self.rcpt), ("RCPTDOMAINMAX", self.rcpt_domain)];
        let said =
            limits.into_iter().filter_map(|(name, limit)| Some(format!(" {name}={}", limit?)));
        let said: String = said.collect();
        (!said.is_empty()).then(|| format!("LIMITS{said}"))
    }
}

/// A time in which connections are refused, counted from the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownWindow {
    /// Its beginning.
    pub from: Duration,
    /// Its end, later than its beginning.
    pub until: Duration,
}

impl RawProvider {
    /// Validates this provider. Records errors under `key`.
    pub(super) fn validate(
        self,
        faults: &mut Faults,
        key: &str,
        default_address: IpAddr,
    ) -> Option<Provider> {
        let field = |name: &str| format!("{key}.{name}");
        if self.name.is_empty() {
            faults.add(&field("name"), "must not be empty");
        }
        if self.domains.is_empty() {
            faults.add(&field("domains"), "name at least one domain");
        }
        let domains: Vec<Domain> = faults.parse_all(&field("domains"), &self.domains);
        let hosts: Vec<Domain> = faults.parse_all(&field("mx_hosts"), &self.mx_hosts);
        let address = address(faults, &field("address"), self.address.as_deref(), default_address);
        let conduct = self.session_behaviour(faults, key);
        let down = down(faults, &field("down"), &self.down);
        let mx = match self.mx {
            RawMx::Null => Mx::Null,
            RawMx::Hosts if self.mx_hosts.is_empty() => {
                Mx::Hosts(vec![format!("mx1.{}", domains.first()?).parse().ok()?])
            }
            RawMx::Hosts => Mx::Hosts(hosts),
        };
        let mut answers = faults.parse_all(&field("answers"), &self.answers);
        if answers.is_empty() {
            answers.push(HostAnswer::Addresses(vec![address?]));
        }
        Some(Provider {
            name: self.name,
            domains,
            is_catch_all: false,
            mx,
            address: address?,
            elsewhere: self.elsewhere,
            answers,
            conduct: conduct?,
            down,
        })
    }

    fn session_behaviour(&self, faults: &mut Faults, key: &str) -> Option<SessionBehaviour> {
        let field = |name: &str| format!("{key}.{name}");
        let latency = faults.check(&field("latency"), parse_duration(&self.latency));
        let greylist = self.greylist.as_deref().map(parse_duration).transpose();
        let greylist = faults.check(&field("greylist"), greylist);
        let rate_limit = self.rate_limit.as_deref().map(str::parse).transpose();
        let rate_limit = faults.check(&field("rate_limit"), rate_limit);
        let max_message = faults.parse(&field("max_message"), &self.max_message);
        let max_connections = at_least_one(faults, &field("max_connections"), self.max_connections);
        let per_connection = &field("messages_per_connection");
        let messages_per_connection =
            at_least_one(faults, per_connection, self.messages_per_connection);
        let limits = self.session_limits(faults, &field("limits"));
        let rtt = faults.check(&field("rtt"), parse_duration(&self.rtt));
        let extensions = extensions(faults, &field("extensions"), self.extensions.as_deref());
        let fault_rules = faults.parse_all(&field("manners"), &self.manners);
        let hidden_limits = hidden_limits(faults, &field("hidden_limits"), &self.hidden_limits);
        Some(SessionBehaviour {
            hidden_limits,
            tls: self.tls,
            policy: self.policy,
            unauthenticated_bulk: self.unauthenticated_bulk,
            latency: latency?,
            greylist: greylist?,
            rate_limit: rate_limit?,
            max_connections,
            max_message: max_message?,
            fault_rules,
            rtt: rtt?,
            extensions,
            ehlo_lines: self.ehlo_lines.clone(),
            limits,
            messages_per_connection,
        })
    }
}

impl RawProvider {
    fn session_limits(&self, faults: &mut Faults, key: &str) -> SessionLimits {
        let mut limit = |name, number| at_least_one(faults, &format!("{key}.{name}"), number);
        SessionLimits {
            mail: limit("mail", self.limits.mail),
            rcpt: limit("rcpt", self.limits.rcpt),
            rcpt_domain: limit("rcpt_domain", self.limits.rcpt_domain),
        }
    }
}

fn at_least_one(faults: &mut Faults, key: &str, number: Option<u32>) -> Option<NonZeroU32> {
    let number = number.map(NonZeroU32::new);
    if number == Some(None) {
        faults.add(key, "must be at least 1, or left out");
    }
    number.flatten()
}

/// The extensions named by `keywords`. All of them by default.
fn extensions(faults: &mut Faults, key: &str, keywords: Option<&[String]>) -> Extensions {
    let Some(keywords) = keywords else {
        return Extensions::all();
    };
    let known: Vec<Extension> = Extensions::all().iter().collect();
    let mut offered = Vec::new();
    for keyword in keywords {
        let named = |extension: &&Extension| extension.keyword().eq_ignore_ascii_case(keyword);
        match known.iter().find(named) {
            Some(extension) => offered.push(*extension),
            None => {
                let keywords: Vec<&str> = known.iter().map(|known| known.keyword()).collect();
                let choice = keywords.join(", ");
                faults.add(key, format_args!("{keyword:?} is not one of {choice}"));
            }
        }
    }
    offered.into_iter().collect()
}

fn address(faults: &mut Faults, key: &str, text: Option<&str>, default: IpAddr) -> Option<IpAddr> {
    let Some(text) = text else {
        return Some(default);
    };
    let address = text.parse().ok();
    if address.is_none() {
        let problem = format_args!("{text:?} is not an IP address such as \"127.0.1.1\"");
        faults.add(key, problem);
    }
    address
}

fn down(faults: &mut Faults, key: &str, raw: &[RawDownWindow]) -> Vec<DownWindow> {
    let mut windows: Vec<DownWindow> = Vec::new();
    for (index, raw) in raw.iter().enumerate() {
        let field = |name: &str| format!("{key}[{index}].{name}");
        let from = faults.check(&field("from"), parse_duration(&raw.from));
        let until = faults.check(&field("until"), parse_duration(&raw.until));
        let (Some(from), Some(until)) = (from, until) else {
            continue;
        };
        if until <= from {
            faults.add(&field("until"), "must be later than from");
        }
        if windows.last().is_some_and(|last| from < last.until) {
            faults.add(&field("from"), "must not be earlier than the end of the window before");
        }
        windows.push(DownWindow { from, until });
    }
    windows
}

//! The MX hosts of one provider: the shared state of their sessions, and the decisions about recipients and
//! messages.

pub(crate) mod behaviour;
pub(crate) mod clients;
pub(crate) mod counters;
mod hidden;
mod memory;

use std::net::IpAddr;
use std::path::PathBuf;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use mail_parser::{HeaderName, MessageParser};
use model::{Address, Clock, EnhancedCode, Reply};
use smtp::server::{ConnectionAction, Envelope, Limits, Message, Sender, Settings};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use self::behaviour::Behaviour;
use self::clients::{ClientLimits, ConnectionGuard};
use self::counters::Counters;
use self::hidden::HiddenCounts;
use self::memory::GreylistMemory;
use crate::authentication::Authenticator;
use crate::config::{Config, Mx, Policy, Provider, UnauthenticatedBulk};
use crate::ledger::Ledger;
use crate::returns::OutgoingReport;
use crate::session::fault_injector::FaultInjector;
use crate::tls::CertificateAuthority;
use crate::world::Domains;

/// The MX hosts of one provider.
pub(crate) struct MxHost {
    pub(crate) provider: Provider,
    pub(crate) settings: Settings,
    pub(crate) slow: Duration,
    pub(crate) counters: Arc<Counters>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) injector: FaultInjector,
    pub(crate) record: Option<PathBuf>,
    pub(crate) authenticator: Arc<Authenticator>,
    returns: UnboundedSender<OutgoingReport>,
    greylist: Duration,
    domains: Domains,
    clients: ClientLimits,
    hidden: HiddenCounts,
    greylisted: GreylistMemory,
    dropped: GreylistMemory,
    parser: MessageParser,
}

impl MxHost {
    /// The MX hosts of `provider`; `None` if it has none.
    pub(crate) fn of(
        provider: &Provider,
        config: &Config,
        ca: &CertificateAuthority,
        ledger: Arc<Ledger>,
        clock: Arc<dyn Clock>,
        authenticator: Arc<Authenticator>,
        returns: UnboundedSender<OutgoingReport>,
    ) -> anyhow::Result<Option<Self>> {
        let Mx::Hosts(hosts) = &provider.mx else {
            return Ok(None);
        };
        let hostname = hosts.first().context("a provider without MX hosts")?;
        let conduct = &provider.conduct;
        let tls = ca.offered(conduct.tls, hosts)?;
        let mut limits = Limits::default();
        if let Some(max) = conduct.limits.rcpt {
            limits.recipients = max.get() as usize;
        }
        let ehlo_lines = conduct.limits.line().into_iter().chain(conduct.ehlo_lines.clone());
        Ok(Some(Self {
            settings: Settings {
                hostname: hostname.clone(),
                extensions: conduct.extensions,
                ehlo_lines: ehlo_lines.collect(),
                max_message: conduct.max_message,
                tls,
                limits,
            },
            slow: config.slow,
            counters: Arc::default(),
            ledger,
            clock,
            record: config.record.clone(),
            authenticator,
            returns,
            injector: FaultInjector::new(&conduct.fault_rules),
            greylist: config.greylist,
            domains: Domains::of(slice::from_ref(provider)),
            clients: ClientLimits::default(),
            hidden: HiddenCounts::default(),
            greylisted: GreylistMemory::default(),
            dropped: GreylistMemory::default(),
            parser: MessageParser::new().header_id(HeaderName::MessageId).default_header_ignore(),
            provider: provider.clone(),
        }))
    }

    /// Admits a connection, unless its client has too many.
    pub(crate) fn enter(&self, client: IpAddr) -> Option<ConnectionGuard> {
        self.clients.enter(client, self.provider.conduct.max_connections)
    }

    /// Whether `client` may begin one more message now.
    pub(crate) fn admits(&self, client: IpAddr, now: Instant) -> bool {
        match self.provider.conduct.rate_limit {
            Some(rate) => self.clients.admit(client, rate, now),
            None => true,
        }
    }

    /// Counts a recipient of `sender` against the hidden limits. Returns the refusal if it is above one.
    pub(crate) fn hidden_refusal(&self, client: IpAddr, sender: &Sender) -> Option<Reply> {
        let limits = &self.provider.conduct.hidden_limits;
        self.hidden.refusal(limits, client, sender.address.as_ref(), Instant::now())
    }

    /// Whether bulk mail that fails DMARC is refused.
    pub(crate) fn refuses_unauthenticated(&self) -> bool {
        match self.provider.conduct.unauthenticated_bulk {
            UnauthenticatedBulk::Refuse => true,
            UnauthenticatedBulk::Accept => false,
        }
    }

    /// Decides the reply to RCPT.
    pub(crate) fn judge_recipient(
        &self,
        sender: &Sender,
        recipient: &Address,
        now: Instant,
    ) -> ConnectionAction {
        let is_own = self.domains.find(recipient.domain().as_str()).is_some();
        if !is_own && !self.provider.is_catch_all {
            return say(550, (5, 7, 1), "relaying denied");
        }
        match self.provider.conduct.policy {
            Policy::Reject => return say(550, (5, 1, 1), "no such user"),
            Policy::Defer => return say(451, (4, 3, 0), "temporary system problem"),
            Policy::Accept => {}
        }
        let greylist = match Behaviour::of(recipient) {
            Behaviour::Bounce => return say(550, (5, 1, 1), "no such user"),
            Behaviour::Full => return say(452, (4, 2, 2), "mailbox full"),
            Behaviour::Defer => return say(451, (4, 3, 0), "temporary system problem"),
            Behaviour::MxDown => {
                return ConnectionAction::ReplyAndClose(reply(421, (4, 3, 2), "system going down"));
            }
            Behaviour::Greylist => Some(self.greylist),
            Behaviour::Ordinary
            | Behaviour::Spam
            | Behaviour::Slow
            | Behaviour::Drop
            | Behaviour::Hang
            | Behaviour::LateBounce
            | Behaviour::LateFull
            | Behaviour::Complaint
            | Behaviour::Vacation => self.provider.conduct.greylist,
        };
        if greylist.is_some_and(|delay| self.is_greylisted(sender, recipient, delay, now)) {
            return say(451, (4, 7, 1), "greylisted, try again later");
        }
        say(250, (2, 1, 5), "recipient ok")
    }

    fn is_greylisted(
        &self,
        sender: &Sender,
        recipient: &Address,
        delay: Duration,
        now: Instant,
    ) -> bool {
        let first = self.greylisted.first_attempt((&sender.address, recipient), now);
        first.is_none_or(|first| now < first + delay)
    }

    /// Decides the reply to a message with this Message-ID, for all its recipients.
    pub(crate) fn judge_message(
        &self,
        envelope: &Envelope,
        message_id: Option<&str>,
        now: Instant,
    ) -> ConnectionAction {
        let has = |wanted| {
            let mut recipients = envelope.recipients.iter();
            recipients.any(|recipient| Behaviour::of(&recipient.address) == wanted)
        };
        if has(Behaviour::Hang) {
            return ConnectionAction::Hang;
        }
        if has(Behaviour::Drop) && self.is_to_be_dropped(envelope, message_id, now) {
            return ConnectionAction::Close;
        }
        if has(Behaviour::Spam) {
            return say(554, (5, 7, 1), "message looks like spam");
        }
        say(250, (2, 0, 0), "message accepted")
    }

    /// A message is dropped once: the next attempt carries the same Message-ID to the same recipients.
    fn is_to_be_dropped(
        &self,
        envelope: &Envelope,
        message_id: Option<&str>,
        now: Instant,
    ) -> bool {
        let recipients: Vec<&Address> =
            envelope.recipients.iter().map(|recipient| &recipient.address).collect();
        self.dropped.first_attempt((message_id, recipients), now).is_none()
    }

    /// Queues the late bounces, complaints and automatic replies that an accepted message causes.
    pub(crate) fn queue_reports(&self, message: &Message) {
        let Some(to) = &message.envelope.sender.address else {
            return;
        };
        let content = &message.content;
        let header = memchr::memmem::find(content, b"\r\n\r\n").map_or(content.len(), |at| at + 2);
        for recipient in &message.envelope.recipients {
            let behaviour = Behaviour::of(&recipient.address);
            if behaviour.sends_report() {
                // The receiver is gone during shutdown.
                let _ = self.returns.send(OutgoingReport {
                    host: self.settings.hostname.to_string(),
                    to: to.clone(),
                    recipient: recipient.address.clone(),
                    behaviour,
                    header: String::from_utf8_lossy(&content[..header]).into_owned(),
                });
            }
        }
    }

    /// The Message-ID header field of `message`, without brackets.
    pub(crate) fn message_id(&self, message: &Message) -> Option<String> {
        let parsed = self.parser.parse_headers(&message.content)?;
        parsed.message_id().map(str::to_owned)
    }
}

/// A reply with its enhanced status code.
pub(crate) fn reply(code: u16, enhanced: (u8, u16, u16), text: &str) -> Reply {
    let (class, subject, detail) = enhanced;
    Reply::new(code, Some(EnhancedCode(class, subject, detail)), text)
}

fn say(code: u16, enhanced: (u8, u16, u16), text: &str) -> ConnectionAction {
    ConnectionAction::Reply(reply(code, enhanced, text))
}

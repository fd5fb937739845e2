//! One client's session: replies to each command, and writes each decision to the ledger.

pub(crate) mod distance;
pub(crate) mod fault_injector;
pub(crate) mod misbehave;
mod recorder;

use std::collections::HashSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::{Address, Domain, Reply};
use sha2::{Digest, Sha256};
use smtp::server::{
    Answer, ConnectionAction, Envelope, Handler, Hello, HookResult, Link, Message, Recipient,
    Sender, Stage, Stop, TlsFacts,
};
use tokio::time::Instant;
use uuid::Uuid;

use self::misbehave::InjectedFault;
use self::recorder::Recorder;
use crate::authentication::{Authentication, is_bulk};
use crate::config::from_recipient_name;
use crate::ledger::{Entry, Outcome};
use crate::mx_host::behaviour::Behaviour;
use crate::mx_host::clients::ConnectionGuard;
use crate::mx_host::{MxHost, reply};

/// The ledger's facts about a message's content.
#[derive(Debug, Default, Clone)]
struct ContentDigest {
    message_id: Option<String>,
    size: Option<u64>,
    sha256: Option<String>,
    authentication: Option<Authentication>,
}

/// A session with one client.
pub(crate) struct Session {
    mx_host: Arc<MxHost>,
    client: IpAddr,
    id: Uuid,
    /// The client's name from EHLO or HELO.
    hello: String,
    tls: Option<String>,
    /// Counts the connection for as long as the session lasts.
    guard: Option<ConnectionGuard>,
    /// How much longer replies take in this transaction.
    slowed: Duration,
    /// The faults that this transaction's recipients select by their names.
    asked: Vec<(Stage, InjectedFault)>,
    /// The fault that was already chosen and recorded for the next stage.
    chosen: Option<(Stage, Option<InjectedFault>)>,
    /// How many messages were begun.
    begun: u32,
    /// The domains of the recipients named so far, where they are limited.
    domains: HashSet<Domain>,
    /// Keeps the content of messages, where that is wanted.
    recorder: Option<Recorder>,
}

impl Session {
    pub(crate) fn new(mx_host: Arc<MxHost>, client: IpAddr) -> Self {
        Self {
            mx_host,
            client,
            id: Uuid::now_v7(),
            hello: String::new(),
            tls: None,
            guard: None,
            slowed: Duration::ZERO,
            asked: Vec::new(),
            chosen: None,
            begun: 0,
            domains: HashSet::new(),
            recorder: None,
        }
        .recording()
    }

    fn recording(mut self) -> Self {
        let name = self.mx_host.provider.name.as_str();
        let recorder = |directory: &PathBuf| Recorder::new(directory, name, self.id);
        self.recorder = self.mx_host.record.as_ref().map(recorder);
        self
    }

    /// The session's recorder, if recording is on.
    pub(crate) fn recorder(&self) -> Option<Recorder> {
        self.recorder.clone()
    }

    /// Chooses the fault for `stage`. Recipients' faults take precedence over the provider's.
    fn choose(&mut self, stage: Stage) -> Option<InjectedFault> {
        let asked = self.asked.iter().find(|(at, _)| *at == stage);
        let chosen = match asked {
            Some((_, fault)) => Some(fault.clone()),
            None => self.mx_host.injector.at(stage),
        };
        self.chosen = Some((stage, chosen.clone()));
        chosen
    }

    /// The fault for `stage`, if any. Uses the recorded choice if there is one.
    fn fault(&mut self, stage: Stage) -> Option<InjectedFault> {
        match self.chosen.take() {
            Some((at, chosen)) if at == stage => chosen,
            Some(_) | None => {
                let chosen = self.choose(stage);
                self.chosen = None;
                chosen
            }
        }
    }

    /// The reply that the client gets at `stage` in place of `act`. `None` if it gets no complete
    /// reply.
    fn actual_reply(&mut self, stage: Stage, act: &ConnectionAction) -> Option<Reply> {
        let honest = act.reply()?;
        match self.choose(stage) {
            Some(InjectedFault::Hang | InjectedFault::Cut(_)) => None,
            Some(
                InjectedFault::Replace(octets)
                | InjectedFault::ReplaceAndClose(octets)
                | InjectedFault::ReplaceAndHang(octets),
            ) => parse_reply(&octets),
            Some(InjectedFault::Drip(_) | InjectedFault::Wait(_) | InjectedFault::Also(_))
            | None => Some(honest.clone()),
        }
    }

    /// Records the domain of `recipient`, unless it exceeds the session's limit.
    fn is_one_domain_too_many(&mut self, recipient: &Address) -> bool {
        let Some(limit) = self.mx_host.provider.conduct.limits.rcpt_domain else {
            return false;
        };
        let domain = recipient.domain();
        if self.domains.contains(domain) {
            return false;
        }
        if self.domains.len() >= limit.get() as usize {
            return true;
        }
        self.domains.insert(domain.clone());
        false
    }

    fn answer(&self, act: ConnectionAction) -> Answer {
        Answer::from(act).after(self.mx_host.provider.conduct.latency + self.slowed)
    }

    /// Answers with `act` if the ledger was written, and otherwise defers.
    fn answer_if(&self, written: io::Result<()>, act: ConnectionAction) -> Answer {
        match written {
            Ok(()) => self.answer(act),
            Err(error) => {
                tracing::error!(%error, "ledger not written");
                self.answer(ConnectionAction::Reply(reply(
                    451,
                    (4, 3, 0),
                    "cannot write the ledger",
                )))
            }
        }
    }

    /// Writes the outcome for `recipients` to the ledger. If that fails, nothing may be
    /// acknowledged.
    fn record<'a>(
        &self,
        sender: &Sender,
        recipients: impl Iterator<Item = &'a Address>,
        digested: &ContentDigest,
        said: Option<&Reply>,
    ) -> io::Result<()> {
        let outcome = match said {
            None => Outcome::Cut,
            Some(reply) if reply.is_positive() => Outcome::Accepted,
            Some(reply) if reply.is_permanent() => Outcome::Rejected,
            Some(_) => Outcome::Deferred,
        };
        let time = self.mx_host.clock.now();
        let entry = |recipient: &Address| Entry {
            time,
            provider: self.mx_host.provider.name.clone(),
            session: self.id.to_string(),
            client: self.client,
            ehlo_name: self.hello.clone(),
            sender: text(sender.address.as_ref()),
            recipient: recipient.to_string(),
            message_id: digested.message_id.clone(),
            size: digested.size,
            sha256: digested.sha256.clone(),
            authentication: digested.authentication.clone(),
            tls: self.tls.clone(),
            require_tls: sender.require_tls,
            code: said.map(Reply::code),
            reply: said.map(Reply::to_string).unwrap_or_default(),
            outcome,
        };
        let entries: Vec<Entry> = recipients.map(entry).collect();
        self.mx_host.ledger.write(&entries)?;
        let counters = &self.mx_host.counters;
        counters.count_recipients(outcome, entries.len());
        Ok(())
    }
}

/// The reply that `octets` begin with, if they do.
fn parse_reply(octets: &[u8]) -> Option<Reply> {
    let text = std::str::from_utf8(octets).ok()?;
    let code = text.get(..3)?.parse().ok()?;
    let said = text.get(4..)?.lines().next()?;
    (200..600).contains(&code).then(|| Reply::new(code, None, said))
}

/// In Google's words.
fn unauthenticated(digested: &ContentDigest) -> Reply {
    let results = digested.authentication.as_ref();
    let (dkim, spf) = results.map_or(("none", "none"), |results| (&results.dkim, &results.spf));
    let text = format!(
        "Your email has been blocked because the sender is unauthenticated. Authentication results: DKIM = {dkim}, SPF = {spf}"
    );
    reply(550, (5, 7, 26), &text)
}

fn hexadecimal(octets: &[u8]) -> String {
    let digit = |value| char::from_digit(u32::from(value), 16);
    let digits = octets.iter().flat_map(|octet| [digit(octet >> 4), digit(octet & 15)]);
    digits.flatten().collect()
}

fn text(address: Option<&Address>) -> String {
    address.map(Address::to_string).unwrap_or_default()
}

fn addresses(envelope: &Envelope) -> impl Iterator<Item = &Address> {
    envelope.recipients.iter().map(|recipient| &recipient.address)
}

impl Handler for Session {
    async fn greet(&mut self) -> Answer {
        self.mx_host.counters.count_connection();
        self.guard = self.mx_host.enter(self.client);
        if self.guard.is_none() {
            self.mx_host.counters.count_rejected_connection();
            tracing::info!(provider = self.mx_host.provider.name, "connection rejected");
            let refusal = reply(421, (4, 7, 0), "too many connections from your address");
            return self.answer(ConnectionAction::ReplyAndClose(refusal));
        }
        self.answer(ConnectionAction::Reply(Reply::new(220, None, "ESMTP mailsim")))
    }

    async fn hello(&mut self, hello: &Hello) -> Answer {
        self.slowed = Duration::ZERO;
        self.hello = hello.name().to_string();
        let greeting = format!("greets {}", hello.name());
        self.answer(ConnectionAction::Reply(Reply::new(250, None, &greeting)))
    }

    fn tls_established(&mut self, tls: &TlsFacts) {
        self.tls = Some(tls.version.clone());
    }

    async fn mail(&mut self, _sender: &Sender) -> Answer {
        self.slowed = Duration::ZERO;
        self.asked.clear();
        let max = self.mx_host.provider.conduct.messages_per_connection;
        if max.is_some_and(|max| self.begun >= max.get()) {
            let refusal = reply(421, (4, 7, 0), "too many messages on this connection");
            return self.answer(ConnectionAction::ReplyAndClose(refusal));
        }
        let limit = self.mx_host.provider.conduct.limits.mail;
        if limit.is_some_and(|limit| self.begun >= limit.get()) {
            let text = "more messages than MAILMAX in one session";
            return self.answer(ConnectionAction::Reply(reply(452, (4, 5, 3), text)));
        }
        self.begun += 1;
        if !self.mx_host.admits(self.client, Instant::now()) {
            self.mx_host.counters.count_throttled();
            let text = "[TSS04] messages temporarily deferred due to unexpected volume";
            return self.answer(ConnectionAction::ReplyAndClose(reply(421, (4, 7, 0), text)));
        }
        self.answer(ConnectionAction::Reply(reply(250, (2, 1, 0), "sender ok")))
    }

    async fn rcpt(&mut self, sender: &Sender, recipient: &Recipient) -> Answer {
        let address = &recipient.address;
        let act = if self.is_one_domain_too_many(address) {
            let text = "more domains than RCPTDOMAINMAX in one session";
            ConnectionAction::Reply(reply(452, (4, 5, 3), text))
        } else if let Some(refusal) = self.mx_host.hidden_refusal(self.client, sender) {
            match refusal.code() {
                421 => ConnectionAction::ReplyAndClose(refusal),
                _ => ConnectionAction::Reply(refusal),
            }
        } else {
            self.mx_host.judge_recipient(sender, address, Instant::now())
        };
        let name = address.local().split('+').next().unwrap_or_default();
        self.asked.extend(from_recipient_name(&name.to_ascii_lowercase()));
        let actual_reply = self.actual_reply(Stage::Rcpt, &act);
        if actual_reply.as_ref().is_some_and(Reply::is_positive) {
            if Behaviour::of(address) == Behaviour::Slow {
                self.slowed = self.mx_host.slow;
            }
            return self.answer(act);
        }
        let nothing = ContentDigest::default();
        let written =
            self.record(sender, std::iter::once(address), &nothing, actual_reply.as_ref());
        self.answer_if(written, act)
    }

    async fn message(&mut self, message: Message) -> Answer {
        // As strict as the strictest receivers, so that tests notice a sender's bare line ends.
        if let Err(error) = smtp::client::Content::new(&[&message.content]) {
            let refusal = reply(550, (5, 6, 0), &error.to_string());
            self.refused(&message.envelope, &refusal);
            return Answer::reply_and_close(refusal);
        }
        let authenticator = &self.mx_host.authenticator;
        let judging = authenticator.judge(self.client, &self.hello, &message);
        let authentication = judging.await;
        let is_refused = self.mx_host.refuses_unauthenticated()
            && !authentication.is_passed()
            && is_bulk(&message);
        let digested = ContentDigest {
            message_id: self.mx_host.message_id(&message),
            size: Some(message.content.len() as u64),
            sha256: Some(hexadecimal(&Sha256::digest(&message.content))),
            authentication: Some(authentication),
        };
        let kept = match &self.recorder {
            Some(recorder) => recorder.keep(self.begun, &message.content),
            None => Ok(()),
        };
        let envelope = &message.envelope;
        let message_id = digested.message_id.as_deref();
        let act = if is_refused {
            ConnectionAction::Reply(unauthenticated(&digested))
        } else {
            self.mx_host.judge_message(envelope, message_id, Instant::now())
        };
        let actual_reply = self.actual_reply(Stage::EndOfData, &act);
        let written =
            self.record(&envelope.sender, addresses(envelope), &digested, actual_reply.as_ref());
        if actual_reply.as_ref().is_some_and(Reply::is_positive) {
            self.mx_host.queue_reports(&message);
        }
        self.answer_if(kept.and(written), act)
    }

    async fn take_over(&mut self, stage: Stage, link: &mut impl Link) -> Result<HookResult, Stop> {
        match self.fault(stage) {
            Some(fault) => fault.show(stage, link).await,
            None => Ok(HookResult::Unchanged),
        }
    }

    fn refused(&mut self, envelope: &Envelope, reply: &Reply) {
        let nothing = ContentDigest::default();
        let written = self.record(&envelope.sender, addresses(envelope), &nothing, Some(reply));
        if let Err(error) = written {
            tracing::error!(%error, "ledger not written");
        }
    }
}

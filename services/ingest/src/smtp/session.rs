//! One client's session: its login, and what it may do.

use std::net::IpAddr;
use std::sync::Arc;

use access::memory::acquire_or_busy;
use access::refusal::Refusal;
use api::v1::SubmitRequest;
use api::v1::submit_request::Content;
use model::{Address, Domain, EnhancedCode, KeyName, Reply, Tenant};
use smtp::server::{
    Answer, Credentials, Envelope, Handler, Hello, Message, Recipient, Sender, Syntax, TlsFacts,
};

use super::login::LoginError;
use super::message_memory::MessageMemory;
use super::sessions::OpenSession;
use super::{SmtpServer, submit};
use crate::accept::origin::{Origin, SmtpOrigin};
use crate::accept::quotas::QuotaSnapshot;
use crate::content::options::with_options;
use crate::content::received::Received;
use crate::problems::submissions::Fault;

/// The number of failed logins that end a session.
const MAX_FAILED_LOGINS: u32 = 3;
/// The reply to a wrong login, which has a log line of its own.
const WRONG_LOGIN: u16 = 535;

/// The session of one client.
pub(super) struct Session {
    server: Arc<SmtpServer>,
    client: IpAddr,
    /// The name of this server.
    by: Domain,
    /// `None` if the session limit is reached.
    open_session: Option<OpenSession>,
    hello: Option<Hello>,
    is_encrypted: bool,
    login: Option<Login>,
    /// The tenant of the login, for the log.
    tenant: Option<Tenant>,
    /// The name of the login's API key, for events.
    key: Option<KeyName>,
    wrong_passwords: u32,
    /// The memory of the current message.
    message_memory: Option<MessageMemory>,
    /// The quotas for the current message, and its number of recipients so far.
    quota_snapshot: QuotaSnapshot,
    recipients: u64,
}

/// The way a client has authenticated.
enum Login {
    Network(Tenant),
    Password(Credentials),
}

fn reply(code: u16, (class, subject, detail): (u8, u16, u16), text: &str) -> Reply {
    Reply::new(code, Some(EnhancedCode(class, subject, detail)), text)
}

impl Session {
    pub(super) fn new(
        server: Arc<SmtpServer>,
        client: IpAddr,
        by: Domain,
        mut open_session: Option<OpenSession>,
    ) -> Self {
        let network = server.access.of_network(client).cloned();
        if let Some((session, tenant)) = open_session.as_mut().zip(network.as_ref()) {
            session.set_tenant(tenant);
        }
        Self {
            server,
            client,
            by,
            open_session,
            hello: None,
            is_encrypted: false,
            tenant: network.clone(),
            login: network.map(Login::Network),
            key: None,
            wrong_passwords: 0,
            message_memory: None,
            quota_snapshot: QuotaSnapshot::default(),
            recipients: 0,
        }
    }

    /// The tenant for which the client may submit now. The refusal says what it must do first.
    fn authorized_tenant(&self) -> Result<Tenant, Answer> {
        match &self.login {
            Some(Login::Network(tenant)) => Ok(tenant.clone()),
            Some(Login::Password(credentials)) => {
                let key = self.server.access.of(credentials, self.client);
                key.map(|key| key.tenant().clone()).map_err(|refused| {
                    let text = format!("your login is no longer valid: {refused}");
                    Answer::reply_and_close(reply(530, (5, 7, 0), &text))
                })
            }
            None if self.is_encrypted => {
                let text = "authentication required; log in with AUTH PLAIN or AUTH LOGIN";
                Err(reply(530, (5, 7, 0), text).into())
            }
            None => {
                let text = "must issue a STARTTLS command first, and then log in";
                Err(reply(530, (5, 7, 0), text).into())
            }
        }
    }

    /// Replies to a failed login, with a delay after many failures.
    async fn refuse_login(&mut self, user: &str, refused: LoginError) -> Answer {
        let client = self.client;
        let Some(wait) = self.server.access.guesses.record_failure(client) else {
            let text = "too many failed logins from your address; correct the password";
            return Answer::reply_and_close(reply(421, (4, 7, 0), text));
        };
        let user = self.server.access.loggable(user);
        let text = refused.to_string();
        if let Some(omitted) = self.server.refused_strangers.admit(client, (user, &text)) {
            tracing::info!(%client, user, %refused, omitted, "client not logged in");
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        self.wrong_passwords += 1;
        let refusal = reply(WRONG_LOGIN, (5, 7, 8), &text);
        if self.wrong_passwords >= MAX_FAILED_LOGINS {
            Answer::reply_and_close(refusal)
        } else {
            refusal.into()
        }
    }

    /// Logs why the client is rejected, because devices such as printers rarely show the reply.
    pub(super) fn log_refusal(&self, reason: &str) {
        let log = match self.tenant {
            Some(_) => &self.server.refused_clients,
            None => &self.server.refused_strangers,
        };
        if let Some(omitted) = log.admit(self.client, reason) {
            let tenant = self.tenant.as_ref().map(Tenant::as_str);
            tracing::info!(client = %self.client, tenant, reason, omitted, "client refused");
        }
    }

    /// The data for the message's Received field.
    fn received(&self, sender: &Sender) -> Received {
        let has_login = matches!(self.login, Some(Login::Password(_)));
        let has_ehlo = matches!(self.hello, Some(Hello::Ehlo(_)));
        let with = match (sender.smtp_utf8, self.is_encrypted, has_login) {
            (false, false, _) if !has_ehlo => "SMTP",
            (false, false, _) => "ESMTP",
            (false, true, false) => "ESMTPS",
            (false, true, true) => "ESMTPSA",
            (true, false, _) => "UTF8SMTP",
            (true, true, false) => "UTF8SMTPS",
            (true, true, true) => "UTF8SMTPSA",
        };
        Received {
            name: self.hello.as_ref().map_or_else(String::new, |hello| hello.name().to_owned()),
            address: (!self.server.hides_client_address).then_some(self.client),
            by: self.by.clone(),
            with,
        }
    }

    fn origin(&self, envelope: &Envelope) -> Origin {
        let wants_no_bounce_mail = |recipient: &&Recipient| {
            !recipient.notify.is_empty() && !recipient.notify.iter().any(|when| when == "FAILURE")
        };
        let without_bounce_mail = envelope.recipients.iter().filter(wants_no_bounce_mail);
        Origin::Smtp(Arc::new(SmtpOrigin {
            received: self.received(&envelope.sender),
            has_unqualified_sender: envelope.sender.is_unqualified,
            without_bounce_mail: without_bounce_mail.map(|one| one.address.clone()).collect(),
        }))
    }

    /// Takes a snapshot of the quotas for a new message, and reserves memory for it.
    async fn begin(&mut self, tenant: Tenant, sender: &Sender) -> Result<(), Refusal> {
        let agent = &self.server.agent;
        self.quota_snapshot = agent.acceptor.quotas.quota_snapshot(&tenant).await;
        self.recipients = 0;
        if let Some(Err(refusal)) = sender.size.map(|size| self.quota_snapshot.check_size(size)) {
            agent.metrics.count_early_rejection(&refusal);
            return Err(refusal);
        }
        // Every RCPT will be rejected. The message counts once.
        if let Err(refusal) = self.quota_snapshot.check_day() {
            agent.metrics.count_early_rejection(&refusal);
        }
        self.message_memory = Some(MessageMemory::open(&self.server.memory, tenant)?);
        Ok(())
    }

    async fn accept(&mut self, tenant: Tenant, message: Message) -> Result<Answer, Refusal> {
        let Message { envelope, content } = message;
        let origin = self.origin(&envelope);
        let memory = &self.server.memory;
        let bytes = content.len();
        let in_progress = memory.in_progress(&tenant, bytes, envelope.recipients.len());
        let in_progress = acquire_or_busy(in_progress).await?;
        self.message_memory = None;
        let request = request(envelope, content)?;
        let mut agent = self.server.agent.clone();
        agent.key.clone_from(&self.key);
        Ok(submit::submit(&agent, &tenant, request, origin, in_progress).await)
    }
}

/// Converts an SMTP transaction to the equivalent gRPC request.
fn request(envelope: Envelope, content: Vec<u8>) -> Result<SubmitRequest, Refusal> {
    let sender = envelope.sender.address;
    let recipients = envelope.recipients.iter();
    with_options(SubmitRequest {
        content: Some(Content::Raw(content.into())),
        sender: sender.map_or_else(|| "<>".to_owned(), |address| address.to_string()),
        recipients: recipients.map(|one| one.address.to_string()).collect(),
        require_tls: envelope.sender.require_tls,
        ..SubmitRequest::default()
    })
}

impl Handler for Session {
    /// Liberal even before login: an unauthenticated client cannot send, whatever its syntax.
    fn syntax(&self) -> Syntax {
        Syntax::Liberal
    }

    async fn greet(&mut self) -> Answer {
        if self.open_session.is_none() {
            let text = "too many sessions; try again later, or raise ingest.smtp.max_sessions";
            return Answer::reply_and_close(reply(421, (4, 3, 2), text));
        }
        Reply::new(220, None, "ESMTP Postrider").into()
    }

    async fn hello(&mut self, hello: &Hello) -> Answer {
        // EHLO aborts the current message (RFC 5321 section 4.1.4).
        self.message_memory = None;
        self.hello = Some(hello.clone());
        Reply::new(250, None, "").into()
    }

    fn tls_established(&mut self, _: &TlsFacts) {
        self.is_encrypted = true;
    }

    async fn authenticate(&mut self, credentials: Credentials) -> Answer {
        // Check the password first: a correct one is accepted despite any failures from the same address.
        let (tenant, key) = match self.server.access.of(&credentials, self.client) {
            Ok(key) => (key.tenant().clone(), key.name().clone()),
            Err(refused) => {
                // Password guessing is constant, so report only failures with a current or former API key.
                if let Some(key) = self.server.access.recognize(&credentials) {
                    let submitter = (key.tenant.clone(), Some(key.name.clone()));
                    self.server.agent.submissions.refused(
                        Some(submitter),
                        Fault::Key,
                        &refused.to_string(),
                    );
                }
                return self.refuse_login(&credentials.user, refused).await;
            }
        };
        tracing::debug!(client = %self.client, %tenant, "client logged in");
        self.login = Some(Login::Password(credentials));
        if let Some(session) = &mut self.open_session {
            session.set_tenant(&tenant);
        }
        self.tenant = Some(tenant);
        self.key = Some(key);
        reply(235, (2, 7, 0), "logged in").into()
    }

    async fn mail(&mut self, sender: &Sender) -> Answer {
        self.message_memory = None;
        let tenant = match self.authorized_tenant() {
            Ok(tenant) => tenant,
            Err(refusal) => return refusal,
        };
        if let Some(Err(problem)) = sender.address.as_ref().map(accept) {
            return reply(553, (5, 1, 7), &format!("sender: {problem}")).into();
        }
        match self.begin(tenant, sender).await {
            Ok(()) => reply(250, (2, 1, 0), "sender ok").into(),
            Err(refusal) => Reply::from(refusal).into(),
        }
    }

    async fn rcpt(&mut self, _: &Sender, recipient: &Recipient) -> Answer {
        if let Err(problem) = accept(&recipient.address) {
            return reply(553, (5, 1, 3), &format!("recipient: {problem}")).into();
        }
        if let Err(refusal) = self.quota_snapshot.check_recipient(self.recipients) {
            return refusal.into();
        }
        if let Some(memory) = &mut self.message_memory
            && let Err(refusal) = memory.add(&recipient.address).await
        {
            return Reply::from(refusal).into();
        }
        self.recipients += 1;
        reply(250, (2, 1, 5), "recipient ok").into()
    }

    async fn has_room(&mut self, bytes: usize) -> bool {
        match &mut self.message_memory {
            Some(memory) => memory.hold(bytes).await.is_ok(),
            None => false,
        }
    }

    async fn message(&mut self, message: Message) -> Answer {
        // The API key may have been revoked while the message arrived.
        let tenant = match self.authorized_tenant() {
            Ok(tenant) => tenant,
            Err(refusal) => return refusal,
        };
        let accepted = self.accept(tenant, message).await;
        accepted.unwrap_or_else(|refusal| Reply::from(refusal).into())
    }

    fn note_refusal(&mut self, reply: &Reply) {
        if reply.code() != WRONG_LOGIN {
            let text = reply.to_string();
            self.log_refusal(&text);
            if let Some(tenant) = self.tenant.clone() {
                let fault = if reply.is_permanent() { Fault::Message } else { Fault::Temporary };
                self.server.agent.submissions.refused(
                    Some((tenant, self.key.clone())),
                    fault,
                    &text,
                );
            }
        }
    }

    fn reset(&mut self) {
        self.message_memory = None;
    }

    fn refused(&mut self, _: &Envelope, _: &Reply) {
        self.message_memory = None;
    }
}

/// Applies the stricter rules for newly submitted addresses.
fn accept(address: &Address) -> Result<Address, model::AddressError> {
    Address::accept(&address.to_string())
}

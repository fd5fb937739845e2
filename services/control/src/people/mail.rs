//! Emails invitations and login links. It runs in the background, so that no response reveals who has an account.
//!
//! Invariant: the rate limits never leave a user who has logged in before without a working link.

use std::collections::HashMap;

use access::people::{person_id, valid_until};
use access::system_mail::{SystemMail, SystemMessage};
use anyhow::Context as _;
use api::internal::PersonRecord;
use model::{Address, Tenant, Timestamp};
use redis_state::{History, InviteeMail};
use runtime::Tasks;
use tokio::sync::mpsc;
use tonic::Status;

use super::user_store::{LINK_LIFETIME, Token, UserStore};
use super::{link_url, new_secret};

/// The maximum number of unused login mails per user. Until the user logs in, a further mail is sent only after the
/// links have expired.
const MAX_UNUSED_MAILS: u32 = 3;
/// The maximum number of mails per day (UTC) to a tenant's invited users who have never logged in. An owner can invite
/// any address.
const MAX_FIRST_MAILS: usize = 20;
const SECONDS_PER_DAY: i64 = 24 * 3600;
/// The requests that can wait for their mail.
const MAX_WAITING: usize = 256;

/// Passes requests to the task that mails links.
#[derive(Clone)]
pub(super) struct Mailer {
    staff: UserStore,
    waiting: mpsc::Sender<Mail>,
}

enum Mail {
    /// A link for the person with this id.
    Link(String),
    /// An invitation of this address to a tenant.
    Invitation(String, Tenant),
}

/// The state of that task.
struct Sender {
    staff: UserStore,
    console_url: String,
    system_mail: SystemMail,
    first_mails: FirstMails,
}

/// The mails to people who have never logged in, by tenant. All processes share them in Redis.
struct FirstMails {
    history: History,
    day: i64,
    /// The id of the person of each mail, as last known. It keeps the limit while Redis is down or has lost its data.
    known: HashMap<(Tenant, InviteeMail), Vec<String>>,
}

impl Mailer {
    pub(super) fn start(
        staff: UserStore,
        console_url: String,
        system_mail: SystemMail,
        history: History,
        tasks: &Tasks,
    ) -> Self {
        let (waiting, mails) = mpsc::channel(MAX_WAITING);
        let sender = Sender {
            staff: staff.clone(),
            console_url,
            system_mail,
            first_mails: FirstMails { history, day: 0, known: HashMap::new() },
        };
        tasks.spawn_until_shutdown("mail login links", sender.run(mails));
        Self { staff, waiting }
    }

    /// Queues a login link for the user with this id, if that user exists and is within the limits. Does not wait.
    pub(super) fn queue_login_link(&self, id: String) {
        let now = self.staff.clock.now();
        let is_due = self.staff.people.get(&id).is_some_and(|person| may_get_mail(&person, now));
        if is_due && self.waiting.try_send(Mail::Link(id)).is_err() {
            tracing::debug!("login link not mailed, too many are waiting");
        }
    }

    /// Queues an invitation from `tenant` to `address`. Does not wait.
    pub(super) fn invite(&self, address: String, tenant: Tenant) {
        if self.waiting.try_send(Mail::Invitation(address, tenant)).is_err() {
            tracing::debug!("invitation not mailed, too many are waiting");
        }
    }
}

impl Sender {
    async fn run(mut self, mut mails: mpsc::Receiver<Mail>) {
        while let Some(mail) = mails.recv().await {
            let sent = match mail {
                Mail::Link(id) => self.send_link(&id).await,
                Mail::Invitation(address, tenant) => self.send_invitation(&address, &tenant).await,
            };
            if let Err(error) = sent {
                tracing::warn!(error = format!("{error:#}"), "login link or invitation not mailed");
            }
        }
    }

    /// Sends an invitation. Each one counts against the tenant's limit, because an owner can remove a user and invite
    /// them again.
    async fn send_invitation(&mut self, address: &str, tenant: &Tenant) -> anyhow::Result<()> {
        let now = self.staff.clock.now();
        let id = person_id(address);
        if self.console_url.is_empty()
            || !self.first_mails.admit(tenant, InviteeMail::Invitation, &id, now, |_| false).await
        {
            return Ok(());
        }
        let to = Address::accept(address).context("read the address")?;
        let text = format!(
            "You are invited to the tenant \"{tenant}\" in Postrider. To accept or decline, log in with this address:\n\n\
             {}/login\n\nIf you did not expect this, you can ignore this mail.\n",
            self.console_url
        );
        self.system_mail
            .send(system_message(to, "You are invited to Postrider", text))
            .await
            .context("queue the mail")
    }

    async fn send_link(&mut self, id: &str) -> anyhow::Result<()> {
        let now = self.staff.clock.now();
        let Some(person) = self.staff.people.get(id).filter(|person| may_get_mail(person, now))
        else {
            return Ok(());
        };
        let is_stranger =
            person.last_login_at.is_none() && self.staff.people.roles(&person).is_empty();
        if is_stranger && !self.admit_first_link(id, &person, now).await {
            return Ok(());
        }
        let link = Token::link(id, now);
        let add = |person: &mut PersonRecord| {
            if person.roles.is_empty() || !may_get_mail(person, now) {
                return Err(Status::cancelled("another process was first"));
            }
            person.unused_mails = person.unused_mails.saturating_add(1);
            link.add_to(&mut person.links, now);
            Ok(())
        };
        match self.staff.change(id, add).await {
            Err(status) if status.code() == tonic::Code::Cancelled => return Ok(()),
            stored => stored.context("store the link")?,
        };
        let to = Address::accept(&person.address).context("read the address")?;
        let letter = system_message(
            to,
            "Log in to Postrider",
            link_text(&link_url(&self.console_url, &link.text)),
        );
        self.system_mail.send(letter).await.context("queue the mail")
    }

    /// Counts a link against the limit of any tenant that has invited `person`. Otherwise a hostile owner could invite
    /// the user first, and then use up that tenant's limit.
    async fn admit_first_link(&mut self, id: &str, person: &PersonRecord, now: Timestamp) -> bool {
        let people = &self.staff.people;
        let has_logged_in = |id: &str| people.get(id).is_some_and(|it| it.last_login_at.is_some());
        for role in &person.roles {
            if let Some((tenant, ..)) = people.in_force(role)
                && self
                    .first_mails
                    .admit(&tenant, InviteeMail::LoginLink, id, now, has_logged_in)
                    .await
            {
                return true;
            }
        }
        false
    }
}

impl FirstMails {
    /// Counts a `mail` to the person with this id. Returns false if the tenant has reached its daily limit. The mails
    /// to those who have logged in since then no longer count, so a large team can join in one day.
    ///
    /// Processes that admit a tenant's last mail at the same moment each send theirs.
    async fn admit(
        &mut self,
        tenant: &Tenant,
        mail: InviteeMail,
        id: &str,
        now: Timestamp,
        has_logged_in: impl Fn(&str) -> bool,
    ) -> bool {
        let day = now.as_second() / SECONDS_PER_DAY;
        if day != self.day {
            self.day = day;
            self.known.clear();
        }
        let shared = self.history.mailed_invitees(tenant, mail, day).await.unwrap_or_default();
        let mailed = self.known.entry((tenant.clone(), mail)).or_default();
        if shared.len() > mailed.len() {
            *mailed = shared;
        }
        let counted = mailed.iter().filter(|id| !has_logged_in(id)).count();
        if counted >= MAX_FIRST_MAILS {
            return false;
        }
        if counted + 1 == MAX_FIRST_MAILS {
            tracing::warn!(%tenant, "too many mails to invited people, mailing no more for up to a day");
        }
        mailed.push(id.to_owned());
        if let Err(error) = self.history.add_mailed_invitee(tenant, mail, day, id).await {
            tracing::debug!(%error, "mail to an invited person counted only in this process");
        }
        true
    }
}

fn may_get_mail(person: &PersonRecord, now: Timestamp) -> bool {
    person.unused_mails < MAX_UNUSED_MAILS
        || person.links.iter().all(|link| valid_until(link, now).is_none())
}

fn link_text(url: &str) -> String {
    let minutes = LINK_LIFETIME.as_secs() / 60;
    format!(
        "Open this link to log in to Postrider:\n\n{url}\n\n\
         It works once, for {minutes} minutes. If you did not ask for it, you can ignore this mail.\n"
    )
}

fn system_message(to: Address, subject: &str, text: String) -> SystemMessage {
    SystemMessage {
        key: format!("login-{}", new_secret()),
        // From a tenant's domain, a bounce or an automatic reply could bring the link to that tenant's mail server.
        tenant: Tenant::operator(),
        to: vec![to],
        subject: subject.to_owned(),
        text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranger_neither_floods_a_mailbox_nor_locks_its_owner_out() {
        let mut person = PersonRecord::default();
        for second in 0..3600 {
            let now = Timestamp::from_second(second).unwrap();
            if may_get_mail(&person, now) {
                person.unused_mails += 1;
                Token::link("id", now).add_to(&mut person.links, now);
            }
            assert!(person.links.iter().any(|link| valid_until(link, now).is_some()));
        }
        assert_eq!(person.unused_mails, 6);
    }

    #[tokio::test]
    async fn each_tenant_has_its_share_of_mails_to_new_people_even_without_redis() {
        let history =
            History::connect("redis://127.0.0.1:1", redis_state::Settings::default()).unwrap();
        let mut mails = FirstMails { history, day: 0, known: HashMap::new() };
        let mut admitted = async |tenant: &str, hour: i64, joined: &str| {
            let tenant = tenant.parse().unwrap();
            let now = Timestamp::from_second(hour * 3600).unwrap();
            let mut admitted = 0;
            for id in (0..30).map(|number| format!("{hour}-{number}")) {
                let admit =
                    mails.admit(&tenant, InviteeMail::LoginLink, &id, now, |id| id == joined);
                admitted += usize::from(admit.await);
            }
            admitted
        };
        assert_eq!([admitted("acme", 0, "").await, admitted("globex", 0, "").await], [20, 20]);
        assert_eq!(admitted("acme", 23, "").await, 0);
        assert_eq!(admitted("acme", 23, "0-3").await, 1);
        assert_eq!(admitted("acme", 24, "").await, 20);
    }
}

//! The notification channels, and who is notified of which problem on each.

use std::fmt;

use access::system_mail::SystemMessage;
use anyhow::Context as _;
use api::internal::Notice;
use api::v1::{self, Event, EventKind};
use model::{Problem, Reply, Severity, Tenant};
use prost::Message as _;
use records::problems::kinds::{VOLUME_SPIKE, WEBHOOK_FAILS, WEBHOOK_MISSED};

use super::http::PostResult;
use super::receipts::Receipt;
use super::{Notifier, http, outage, text};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    /// To the contacts of a tenant.
    Mail,
    /// To `notices.slack_url`.
    Slack,
    /// To the stream of events, and so to the tenant's webhooks.
    Events,
}

impl Channel {
    pub(super) const ALL: [Self; 3] = [Self::Mail, Self::Slack, Self::Events];

    /// The key of the ledger of `tenant` on this channel.
    pub(super) fn ledger_key(self, tenant: &Tenant) -> String {
        format!("{self}.{tenant}")
    }

    /// Whether `problem` is about the notices on this channel. Reporting it on that channel would only make it worse.
    fn is_subject_of(self, problem: &Problem) -> bool {
        // The mail and the events of this tenant are notices.
        let is_of_notices = problem.tenant.as_ref().is_some_and(Tenant::is_operator);
        let is_of_webhook = [WEBHOOK_FAILS.name, WEBHOOK_MISSED.name].contains(&&*problem.kind);
        match self {
            Self::Mail => is_of_notices && !is_of_webhook,
            Self::Events => is_of_notices,
            // Its own failure is posted too, and so is tried again with each reminder.
            Self::Slack => false,
        }
    }
}

impl fmt::Display for Channel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Mail => "mail",
            Self::Slack => "slack",
            Self::Events => "events",
        })
    }
}

impl Notifier {
    /// The tenants that are notified of `problem` on `channel`.
    pub(super) fn tenants_to_notify(&self, channel: Channel, problem: &Problem) -> Vec<Tenant> {
        let owner = problem.tenant.clone();
        let operator = Tenant::operator();
        if channel.is_subject_of(problem) {
            return Vec::new();
        }
        let has_contacts = |tenant: &Tenant| !self.contacts.reachable(tenant).is_empty();
        let told = owner.clone().filter(|owner| !owner.is_operator() && has_contacts(owner));
        // The operator is also notified if no tenant would be, or if the fix may need the admin key. A volume spike may
        // be the tenant's own abuse.
        let needs_operator = told.is_none()
            || problem.severity == Severity::Critical
            || problem.kind == VOLUME_SPIKE.name;
        match channel {
            Channel::Events => vec![owner.unwrap_or(operator)],
            Channel::Mail => {
                let operator = Some(operator).filter(|it| needs_operator && has_contacts(it));
                told.into_iter().chain(operator).collect()
            }
            Channel::Slack => {
                let is_wanted = self.slack_url.is_some() && !outage::is_outage(problem);
                Vec::from_iter((is_wanted && needs_operator).then_some(operator))
            }
        }
    }

    /// Sends `notice`, or drops it if that can never succeed. Only Slack shows a retry as a duplicate.
    pub(super) async fn send(
        &self,
        channel: Channel,
        tenant: &Tenant,
        notice: &Notice,
    ) -> anyhow::Result<Receipt> {
        match channel {
            Channel::Mail => self.mail(tenant, notice).await,
            Channel::Slack => self.post(notice).await,
            Channel::Events => self.record(tenant, notice).await.map(|()| Receipt::None),
        }
    }

    async fn post(&self, notice: &Notice) -> anyhow::Result<Receipt> {
        let posted = http::post(self.slack_url.as_ref(), notice).await;
        let fault = match &posted {
            Ok(PostResult::Accepted) => None,
            Ok(PostResult::Refused(status)) => Some(format!("it answers {status}")),
            Err(error) => Some(error.root_cause().to_string()),
        };
        self.slack_health.set(fault.map(|fault| http::problem("slack_url", &fault)));
        Ok(match posted? {
            PostResult::Accepted if self.slack_url.is_some() => Receipt::Delivered,
            PostResult::Accepted | PostResult::Refused(_) => Receipt::None,
        })
    }

    async fn mail(&self, tenant: &Tenant, notice: &Notice) -> anyhow::Result<Receipt> {
        let letter = SystemMessage {
            key: format!("notice/{tenant}/{}", notice.written_at),
            tenant: tenant.clone(),
            to: self.contacts.reachable(tenant),
            subject: text::subject(notice),
            text: text::mail(notice, tenant),
        };
        if letter.to.is_empty() {
            return Ok(Receipt::None);
        }
        match self.system_mail.submit(letter).await {
            Ok(message_id) => {
                tracing::info!(%tenant, "notice queued");
                Ok(Receipt::Queued(message_id))
            }
            Err(refusal) if Reply::from(refusal.clone()).is_permanent() => {
                tracing::error!(%tenant, %refusal, "notice refused, dropping it");
                Ok(Receipt::None)
            }
            Err(refusal) => Err(refusal).context("queue a mail"),
        }
    }

    async fn record(&self, tenant: &Tenant, notice: &Notice) -> anyhow::Result<()> {
        let begun = notice.begun.iter().map(|problem| (EventKind::ProblemBegan, problem));
        let ended = notice.ended.iter().map(|problem| (EventKind::ProblemEnded, problem));
        let events = begun.chain(ended);
        let events = events.map(|(kind, problem)| event(kind, problem, tenant, notice.written_at));
        let mut receipts = Vec::new();
        for event in Vec::from_iter(events) {
            receipts.push(self.events.record(event.encode_to_vec()).await?);
        }
        for receipt in receipts {
            receipt.await.context("record an event")?;
        }
        Ok(())
    }
}

fn event(kind: EventKind, problem: &v1::Problem, tenant: &Tenant, seconds: i64) -> Event {
    let name = api::json::short(kind.as_str_name(), "EVENT_KIND_");
    Event {
        id: format!("{}:{seconds}:{name}", problem.id),
        kind: kind.into(),
        occurred_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
        tenant: tenant.to_string(),
        detail: problem.summary.clone(),
        problem: Some(Box::new(problem.clone())),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use records::problems::kinds::MAIL_STUCK;

    use super::*;

    #[test]
    fn a_failing_notice_channel_is_reported_on_another() {
        let channels = |problem: Problem| {
            Vec::from_iter(Channel::ALL.into_iter().filter(|it| !it.is_subject_of(&problem)))
        };
        let pager = WEBHOOK_FAILS.about("pager", "");
        let stuck = MAIL_STUCK.about("", "");
        assert_eq!(channels(pager.of(Tenant::operator())), [Channel::Mail, Channel::Slack]);
        assert_eq!(channels(stuck.clone().of(Tenant::operator())), [Channel::Slack]);
        assert_eq!(channels(stuck.of("acme".parse().unwrap())), Channel::ALL);
    }
}

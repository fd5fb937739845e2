//! The ways in which a notice is sent, and who gets which problem on each.

use std::fmt;

use access::own_mail::Letter;
use anyhow::Context as _;
use api::internal::Notice;
use api::v1::{self, Event, EventKind};
use model::{Address, Problem, Reply, Severity, Tenant};
use prost::Message as _;

use super::{Notifier, http, outage, text};
use crate::tenants::contacts;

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
    /// The tenants that are told of `problem` on `channel`.
    pub(super) fn readers(&self, channel: Channel, problem: &Problem) -> Vec<Tenant> {
        let (owner, operator) = (problem.tenant.clone(), Tenant::operator());
        // The mail and the events of this tenant are notices, which must cause no others.
        if owner.as_ref() == Some(&operator) {
            return Vec::new();
        }
        let has_contacts = |tenant: &Tenant| !self.contacts(tenant).is_empty();
        let told = owner.clone().filter(has_contacts);
        // The operator also hears what no tenant would, and what only the admin key may be able to mend.
        let needs_operator = told.is_none() || problem.severity == Severity::Critical;
        match channel {
            Channel::Events => vec![owner.unwrap_or(operator)],
            Channel::Mail => {
                let operator = Some(operator).filter(|it| needs_operator && has_contacts(it));
                told.into_iter().chain(operator).collect()
            }
            Channel::Slack => {
                let is_wanted = self.settings.slack_url.is_some() && !outage::is_outage(problem);
                Vec::from_iter((is_wanted && needs_operator).then_some(operator))
            }
        }
    }

    /// Sends `notice`, or drops it if that can never succeed. Only Slack shows a repetition.
    pub(super) async fn send(
        &self,
        channel: Channel,
        tenant: &Tenant,
        notice: &Notice,
    ) -> anyhow::Result<()> {
        match channel {
            Channel::Mail => self.mail(tenant, notice).await,
            Channel::Slack => http::post(self.settings.slack_url.as_ref(), notice).await,
            Channel::Events => self.record(tenant, notice).await,
        }
    }

    fn contacts(&self, tenant: &Tenant) -> Vec<Address> {
        let mut contacts = contacts::of(tenant, &self.directory);
        let configured = self.settings.contacts.iter().filter(|_| tenant.is_operator());
        let configured = Vec::from_iter(configured.filter(|it| !contacts.contains(it)).cloned());
        contacts.extend(configured);
        contacts
    }

    async fn mail(&self, tenant: &Tenant, notice: &Notice) -> anyhow::Result<()> {
        let letter = Letter {
            key: format!("notice/{tenant}/{}", notice.written_at),
            tenant: tenant.clone(),
            to: self.contacts(tenant),
            subject: text::subject(notice),
            text: text::mail(notice, tenant),
        };
        if letter.to.is_empty() {
            return Ok(());
        }
        match self.own_mail.send(letter).await {
            Ok(()) => tracing::info!(%tenant, "notice queued"),
            Err(refusal) if Reply::from(refusal.clone()).is_permanent() => {
                tracing::error!(%tenant, %refusal, "notice refused, dropping it");
            }
            Err(refusal) => return Err(refusal).context("queue a mail"),
        }
        Ok(())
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

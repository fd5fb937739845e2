//! The events of generated mail: 2.5 for each message, with the fields that real events have.

use std::collections::HashMap;
use std::time::Duration;

use api::v1::{BounceClass, Class, Event, EventKind, Hop, MessageSummary, Reply};
use model::{Address, MessageId, RecipientKey, Timestamp};

pub(super) const TENANT: &str = "bench";
/// Each recipient gets this many messages.
pub(super) const MAIL_PER_RECIPIENT: usize = 5;
const PROVIDERS: [&str; 6] = ["google", "google", "outlook", "yahoo", "icloud", "other"];
const CAMPAIGNS: usize = 50;

/// `messages` messages, spread evenly over the `period` after `start`.
pub(super) struct Mail {
    pub(super) messages: usize,
    pub(super) start: Timestamp,
    pub(super) period: Duration,
}

impl Mail {
    /// Half of the ids are random, like those of messages with an idempotency key.
    pub(super) fn id(&self, number: usize) -> MessageId {
        let random = MessageId::derived(&[&number.to_be_bytes()]);
        if number.is_multiple_of(2) {
            return random;
        }
        let mut bytes = *random.as_bytes();
        bytes[..6].copy_from_slice(&self.accepted_at(number).as_millisecond().to_be_bytes()[2..]);
        bytes[6] = 0x70 | bytes[6] & 0x0f;
        MessageId::from_bytes(bytes)
    }

    pub(super) fn recipient(&self, number: usize) -> String {
        let customer = number % (self.messages / MAIL_PER_RECIPIENT);
        format!("customer{customer}@d{}.example", customer % 200)
    }

    /// A part of only this message's subject.
    pub(super) fn order(number: usize) -> String {
        format!("A{number:08}")
    }

    pub(super) fn is_bounced(number: usize) -> bool {
        number.is_multiple_of(47)
    }

    fn accepted_at(&self, number: usize) -> Timestamp {
        self.start + self.period.mul_f64(number as f64 / self.messages as f64)
    }

    /// The events of one message, in order. Every second message is deferred once.
    pub(super) fn events(&self, number: usize) -> anyhow::Result<Vec<Event>> {
        let accepted = self.accepted(number)?;
        let mut replies = Vec::new();
        if number.is_multiple_of(2) {
            replies.push((EventKind::Deferred, 451, "4.7.1 Try again later".to_owned()));
        }
        replies.push(if Self::is_bounced(number) {
            (EventKind::Bounced, 550, "5.1.1 No such user".to_owned())
        } else {
            let text = format!("2.0.0 OK queued as {}", accepted.job_id);
            (EventKind::Delivered, 250, text)
        });
        let provider = PROVIDERS[number / 7 % PROVIDERS.len()];
        let mut events = vec![accepted.clone()];
        for (attempt, (kind, code, text)) in (1..).zip(replies) {
            let at = self.accepted_at(number) + Duration::from_secs(attempt.into());
            let bounce_class = match kind {
                EventKind::Bounced => BounceClass::InvalidRecipient,
                _ => BounceClass::Unspecified,
            };
            let name = api::json::short(kind.as_str_name(), "EVENT_KIND_");
            events.push(Event {
                id: format!("{}:{attempt}:{name}", accepted.job_id),
                kind: kind.into(),
                occurred_at: Some(api::timestamp_to_wire(at)),
                attempt,
                reply: Some(Reply { code, text, ..Reply::default() }),
                bounce_class: bounce_class.into(),
                hop: Some(Hop {
                    provider: provider.into(),
                    mx_host: format!("mx{}.{provider}.example", number % 5),
                    address: format!("198.51.100.{}", number % 200),
                    source: format!("source-{}", number / 3 % 4),
                    tls: "TLSv1.3".into(),
                    ..Hop::default()
                }),
                message: None,
                ..accepted.clone()
            });
        }
        Ok(events)
    }

    fn accepted(&self, number: usize) -> anyhow::Result<Event> {
        let id = self.id(number);
        let order = Self::order(number);
        let recipient: Address = self.recipient(number).parse()?;
        let at = Some(api::timestamp_to_wire(self.accepted_at(number)));
        Ok(Event {
            id: format!("{}:0:accepted", id.first_job_id()),
            kind: EventKind::Accepted.into(),
            occurred_at: at,
            accepted_at: at,
            tenant: TENANT.into(),
            class: Class::Bulk.into(),
            message_id: id.to_string(),
            job_id: id.first_job_id().to_string(),
            recipient: recipient.to_string(),
            recipient_key: RecipientKey::of(&recipient).to_bytes().to_vec().into(),
            campaign: format!("campaign-{}", number / 11 % CAMPAIGNS),
            tags: HashMap::from([
                ("order".to_owned(), order.clone()),
                ("template".to_owned(), format!("template-{}", number % 10)),
            ]),
            from_domain: "shop.example".into(),
            message: Some(MessageSummary {
                subject: format!("Your order {order} is on its way"),
                from: "orders@shop.example".into(),
                header_message_id: format!("{id}@shop.example"),
                size_bytes: 10_240,
                api_key: "shop".into(),
                ..MessageSummary::default()
            }),
            ..Event::default()
        })
    }
}

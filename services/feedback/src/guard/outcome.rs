//! Reads what an event says about the recipients of its sender. Has no I/O.

use api::v1::{Event, EventKind};
use model::Timestamp;
use reputation::guard::{Counts, Mail, Outcome};

/// An event as the guard counts it.
pub(super) struct Counted<'a> {
    pub(super) mail: Mail<'a>,
    pub(super) counts: Counts,
    /// When the message was accepted, or else the time of the event.
    pub(super) began_at: Timestamp,
}

impl<'a> Counted<'a> {
    /// `None` if the event says nothing about the recipients.
    pub(super) fn of(event: &'a Event, now: Timestamp) -> Option<Self> {
        let outcome = outcome(event)?;
        let occurred_at = api::timestamp_from_wire(event.occurred_at.as_ref()?)?;
        let sent_at = match event.report_id.is_empty() {
            true => Some(occurred_at),
            false => event
                .delivered_at
                .as_ref()
                .and_then(api::timestamp_from_wire),
        };
        let provider = event.hop.as_ref().map_or("", |hop| &hop.provider);
        let accepted_at = event
            .accepted_at
            .as_ref()
            .and_then(api::timestamp_from_wire);
        Some(Self {
            mail: Mail {
                sent_at: sent_at.unwrap_or(occurred_at).min(now),
                class: sent_at.and(api::class_from_wire(event.class)),
                campaign: &event.campaign,
                from_domain: &event.from_domain,
            },
            counts: Counts::of(outcome, event.attempt, provider),
            began_at: accepted_at.unwrap_or(occurred_at),
        })
    }
}

/// A failure without a reply says nothing. No provider learns of a domain that does not exist, and such jobs fail at
/// once while the others wait for their turn, which would make any list look dead.
fn outcome(event: &Event) -> Option<Outcome> {
    let has_tls = event.hop.as_ref().is_some_and(|hop| !hop.tls.is_empty());
    Some(match event.kind() {
        EventKind::Delivered if has_tls => Outcome::Delivered,
        EventKind::Delivered => Outcome::DeliveredWithoutTls,
        EventKind::Complained => Outcome::Complaint,
        _ if !event.report_id.is_empty() => {
            return event.is_dead_address.then_some(Outcome::LateDeadAddress);
        }
        _ if event.reply.is_none() => return None,
        EventKind::Bounced if event.is_dead_address => Outcome::DeadAddress,
        EventKind::Bounced => Outcome::Refused,
        EventKind::Deferred => Outcome::Deferred,
        _ => return None,
    })
}

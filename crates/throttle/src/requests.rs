//! The requests to Redis: a slot, and tokens.

use model::Class;

use crate::gate::Gate;
use crate::lease::LeaseTerms;
use crate::link::{Connection, Unavailable};
use crate::scripts::{AdmitReply, AdmitRequest, Decision, SlotRequest, TokenRequest};
use crate::slot::OwnedSlot;
use crate::throttle::Inner;
use crate::{Limits, Wait};

impl Inner {
    /// Takes a token for mail of `class`: from the token lease, from Redis, or from the local
    /// share. Concurrent callers share one request.
    pub(crate) async fn take_for(
        &self,
        gate: &Gate,
        limits: &Limits,
        class: Class,
    ) -> Result<(), Wait> {
        let Some(terms) = LeaseTerms::of(limits, self.settings.lease) else {
            return Ok(());
        };
        let share = self.share(gate, limits);
        if let Some(cached) = gate.take_cached(limits, &share, self.link.mode(), class) {
            return cached;
        }
        let _request_lock = gate.request_lock.lock().await;
        if let Some(cached) = gate.take_cached(limits, &share, self.link.mode(), class) {
            return cached;
        }
        let decision = match self.link.connection() {
            Some(connection) => self.request_tokens(&connection, gate, terms, class).await,
            None => Err(Unavailable),
        };
        match decision {
            Ok(decision) => gate.apply_decision(limits, &share, &terms, class, decision),
            Err(Unavailable) => gate.take_from_share(&share, self.settings.return_jitter),
        }
    }

    /// Asks for `slot`, and tokens with it.
    pub(crate) async fn request_slot(
        &self,
        connection: &Connection,
        slot: &OwnedSlot,
        connections: u32,
        tokens: Option<TokenRequest>,
    ) -> Result<Decision, Unavailable> {
        let member = self.member(slot.id);
        let replaces = slot
            .gate
            .slot_table()
            .released_recently(self.settings.slot_ttl);
        let is_first = slot.gate.slot_table().len() == 0;
        let request = AdmitRequest {
            rate_key: &slot.gate.rate_key,
            slots_key: &slot.gate.slots_key,
            slot: Some(SlotRequest {
                member: &member,
                connections,
                replaces,
                is_first,
            }),
            tokens,
            known_users: slot.gate.outdated_users(),
        };
        self.admit(connection, &slot.gate, &request).await
    }

    async fn request_tokens(
        &self,
        connection: &Connection,
        gate: &Gate,
        terms: LeaseTerms,
        class: Class,
    ) -> Result<Decision, Unavailable> {
        let request = AdmitRequest {
            rate_key: &gate.rate_key,
            slots_key: &gate.slots_key,
            slot: None,
            tokens: Some(TokenRequest {
                terms,
                wanted: gate.demand(&terms),
                class,
            }),
            known_users: gate.outdated_users(),
        };
        self.admit(connection, gate, &request).await
    }

    async fn admit(
        &self,
        connection: &Connection,
        gate: &Gate,
        request: &AdmitRequest<'_>,
    ) -> Result<Decision, Unavailable> {
        let epoch = self.epoch();
        let script = self.scripts.admit(self.caller(&epoch), request);
        let reply: AdmitReply = self.link.run_script(connection, &script).await?;
        self.remember_epoch(&reply.3);
        gate.set_users(reply.4);
        Decision::read(&reply).ok_or(Unavailable)
    }
}

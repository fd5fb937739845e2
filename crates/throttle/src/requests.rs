//! The requests to Redis: a slot, and tokens.

use std::sync::Arc;

use model::Class;

use crate::lease::LeaseTerms;
use crate::link::{Connection, Unavailable};
use crate::path_limiter::PathLimiter;
use crate::scripts::{AdmitReply, AdmitRequest, Decision, SlotRequest, TokenRequest};
use crate::slot::OwnedSlot;
use crate::throttle::Inner;
use crate::{Wait, Waiter};

impl Inner {
    /// Fast path: takes a token if a leased one is available, or if none is needed.
    pub(crate) fn take_at_once(&self, limiter: &PathLimiter) -> bool {
        let is_plain = limiter.tracker().is_plain();
        is_plain
            && (limiter.limits().rate().is_none()
                || limiter.token_queue.is_empty() && limiter.spend().is_some())
    }

    /// Admits one message of `waiter` now, unless it is the turn of waiters of the other class.
    pub(crate) async fn take(
        &self,
        limiter: &Arc<PathLimiter>,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<(), Wait> {
        if self.take_at_once(limiter) {
            return Ok(());
        }
        let class = waiter.class();
        if let Some(rate) =
            limiter.limits().rate().filter(|_| !limiter.token_queue.may_skip_queue(class))
        {
            return Err(Wait::for_token(rate.interval()));
        }
        self.admit_message(limiter, waiter).await?;
        limiter.token_queue.served(waiter);
        Ok(())
    }

    /// Takes a token, and counts the message against the caps.
    pub(crate) async fn admit_message(
        &self,
        limiter: &Arc<PathLimiter>,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<(), Wait> {
        self.mark_active(limiter);
        limiter.check_open(waiter)?;
        let taken = self.take_for(limiter, waiter.class()).await;
        taken.inspect_err(|wait| limiter.record_refusal(wait.reason))?;
        self.count_message(limiter, waiter).await
    }

    /// Counts one message of `waiter` against the caps, unless the path is paused or a cap is used up.
    pub(crate) async fn count_message(
        &self,
        limiter: &Arc<PathLimiter>,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<(), Wait> {
        self.count_at(limiter, waiter).await?;
        match limiter.group() {
            Some(group) => self.count_at(group, waiter).await,
            None => Ok(()),
        }
    }

    async fn count_at(
        &self,
        limiter: &Arc<PathLimiter>,
        waiter: &Arc<dyn Waiter>,
    ) -> Result<(), Wait> {
        loop {
            limiter.check_open(waiter)?;
            let class = waiter.class();
            // The next synchronization round returns the unused part of a reservation.
            self.mark_active(limiter);
            if limiter.tracker().spend(class) {
                return Ok(());
            }
            Box::pin(self.share_state(limiter, Some(class))).await;
        }
    }

    /// Takes a token for mail of `class`: from the token lease, from Redis, or from the local
    /// share. Concurrent callers share one request.
    async fn take_for(&self, limiter: &PathLimiter, class: Class) -> Result<(), Wait> {
        let limits = &limiter.limits();
        let Some(terms) = LeaseTerms::of(limits, self.settings.lease) else {
            return Ok(());
        };
        let share = self.share(limiter, limits);
        if let Some(cached) = limiter.take_cached(limits, &share, self.link.mode(), class) {
            return cached;
        }
        let _request_lock = limiter.request_lock.lock().await;
        if let Some(cached) = limiter.take_cached(limits, &share, self.link.mode(), class) {
            return cached;
        }
        let decision = match self.link.connection() {
            Some(connection) => self.request_tokens(&connection, limiter, terms, class).await,
            None => Err(Unavailable),
        };
        match decision {
            Ok(decision) => limiter.apply_decision(limits, &share, &terms, class, decision),
            Err(Unavailable) => limiter.take_from_share(&share, self.settings.return_jitter),
        }
    }

    /// Requests `slot` from Redis, together with tokens.
    pub(crate) async fn request_slot(
        &self,
        connection: &Connection,
        slot: &OwnedSlot,
        waiter: &Arc<dyn Waiter>,
        connections: u32,
        tokens: Option<TokenRequest>,
    ) -> Result<Decision, Unavailable> {
        let member = self.member(slot.id());
        let aside_key = slot.limiter.aside_key(&slot.address);
        let replaces = slot.limiter.slot_table().released_recently(self.settings.slot_ttl);
        let is_first = slot.limiter.slot_table().len() == 0;
        let request = AdmitRequest {
            rate_key: &slot.limiter.rate_key,
            slots_key: &slot.limiter.slots_key,
            slot: Some(SlotRequest {
                member: &member,
                connections,
                replaces,
                is_first,
                aside_key: &aside_key,
                waiter: Arc::as_ptr(waiter).addr(),
            }),
            tokens,
            known_users: slot.limiter.outdated_users(),
        };
        self.admit(connection, &slot.limiter, &request).await
    }

    async fn request_tokens(
        &self,
        connection: &Connection,
        limiter: &PathLimiter,
        terms: LeaseTerms,
        class: Class,
    ) -> Result<Decision, Unavailable> {
        let request = AdmitRequest {
            rate_key: &limiter.rate_key,
            slots_key: &limiter.slots_key,
            slot: None,
            tokens: Some(TokenRequest { terms, wanted: limiter.demand(&terms), class }),
            known_users: limiter.outdated_users(),
        };
        self.admit(connection, limiter, &request).await
    }

    async fn admit(
        &self,
        connection: &Connection,
        limiter: &PathLimiter,
        request: &AdmitRequest<'_>,
    ) -> Result<Decision, Unavailable> {
        let epoch = self.epoch();
        let class = request.tokens.map(|tokens| tokens.class);
        let tenants = class.map(|class| limiter.token_queue.tenants(class)).unwrap_or_default();
        let script = self.scripts.admit(self.caller(&epoch), request, &tenants);
        let reply: AdmitReply = self.link.run_script(connection, &script).await?;
        self.remember_epoch(&reply.3);
        limiter.set_users(reply.4);
        let decision = Decision::read(&reply).ok_or(Unavailable)?;
        if let (Some(class), Decision::Granted { .. }) = (class, decision) {
            limiter.token_queue.set_costs(class, tenants.into_iter().zip(reply.5).collect());
        }
        Ok(decision)
    }
}

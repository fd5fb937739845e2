//! Attributes a block reply to each scope that could have caused it (docs/deliverability/blocks.md, ADR 92).
//!
//! Invariant: a rejection that an outsider could have provoked counts only against that tenant's mail, as long as other
//! tenants' mail is accepted and none of it is refused.

use classify::{Refusal, SmtpStage, Subject};
use model::{Class, Provider, Reply, Timestamp};
use throttle::{Answer, Waiter as _, Witness};

use super::peer::Permit;
use super::sender::Sender;
use crate::job::ActiveJob;
use crate::job::scopes::ScopeKind;
use crate::judge::Reaction;
use crate::site::Site;

/// An SMTP reply that indicates that the provider blocks our mail.
pub(super) struct Block<'a> {
    pub(super) sender: &'a Sender,
    pub(super) site: &'a Site,
    pub(super) permit: &'a Permit,
    pub(super) mx_host: &'a str,
    pub(super) stage: SmtpStage,
    pub(super) reply: &'a Reply,
    /// When the refused attempt began.
    pub(super) began: Timestamp,
}

impl Block<'_> {
    /// Records a rejection of the session, and attributes it to the site's next job.
    pub(super) async fn record_for_session(&self) -> Option<Reaction> {
        let (class, witness) = self.site.peek(|next| (next.job.class, self.witness(next)))?;
        // A notice to the operator is attempted even during a pause, so only its retry schedule
        // holds it back.
        let has_notice = self.site.next_messages().iter().any(|(flow, _)| flow.is_notice());
        let is_paused = self.record_for_source(class, witness).await && !has_notice;
        Some(if is_paused { Reaction::Paused } else { Reaction::Counted })
    }

    /// Records the rejection of `active`. `subject` is what the reply blames. Returns `None` if it
    /// cannot count towards a block.
    pub(super) async fn record_for_message(
        &self,
        active: &ActiveJob,
        subject: Subject,
    ) -> Option<Reaction> {
        let job = &*active.job;
        let subject = match subject {
            // A customer's own rule against one campaign must not pause other mail to that customer.
            Subject::Policy if !self.is_own_domain(active) => return None,
            Subject::Policy => Subject::Content,
            named @ (Subject::Source | Subject::SendingDomain | Subject::Content) => named,
        };
        // An outsider can control part of a transactional message, such as a name from a sign-up
        // form.
        let is_one_message = subject == Subject::Content && job.class == Class::Transactional;
        if is_one_message || job.tenant.is_operator() {
            return None;
        }
        let witness = self.witness(active);
        let is_sources = subject == Subject::Source && !self.may_be_about_tenant(active);
        if is_sources && self.record_for_source(job.class, witness).await {
            return Some(Reaction::Paused);
        }
        // A rejection after the final dot may be caused by the content, whatever the reply says.
        let may_be_tenants = !is_sources || self.stage == SmtpStage::EndOfData;
        let mailbox = Some(Witness::mailbox(&job.recipient));
        let witnesses = [
            (ScopeKind::RecipientDomain, mailbox.filter(|_| !self.is_own_domain(active))),
            (ScopeKind::Campaign, witness.filter(|_| may_be_tenants)),
            (
                ScopeKind::SendingDomain,
                witness.filter(|_| may_be_tenants && subject != Subject::Content),
            ),
        ];
        let mut is_paused = false;
        for (kind, witness) in witnesses {
            if let Some((scope, witness)) = kind.of(self.provider(), job).zip(witness) {
                let refusal = Answer::Blocked(self.reply, job.class, witness);
                let scopes = &self.sender.limiter.tenant_scopes;
                scopes.record_refusal(scope.clone(), refusal, self.began).await;
                is_paused |= self.sender.throttle.is_blocked(scope);
            }
        }
        // Jobs wait only for scopes at their site's provider, not for those at another provider's
        // backup MX host.
        let is_held = is_paused && self.provider() == self.site.provider();
        Some(if is_held { Reaction::Paused } else { Reaction::Counted })
    }

    /// Counts the rejection against the source. Returns whether it was counted and the source is
    /// paused.
    async fn record_for_source(&self, class: Class, witness: Option<Witness>) -> bool {
        let Some(witness) = witness else {
            return false;
        };
        self.permit.slot.record(Answer::Blocked(self.reply, class, witness), self.began).await;
        self.sender.throttle.is_blocked(&self.permit.target.path)
    }

    /// Whether the tenant's recipients may have written a rejection that blames the source. Not during the source's pause:
    /// each of its probes must count.
    fn may_be_about_tenant(&self, active: &ActiveJob) -> bool {
        let path = &self.permit.target.path;
        let refusal = Refusal::from_reply(self.stage, self.reply, self.provider());
        self.stage.knows_the_recipient()
            && !self.is_own_domain(active)
            && !refusal.is_providers_own_block()
            && self.sender.hosted_refusals.record_tenant_refusal(path, &active.job.tenant)
            && !self.sender.throttle.is_blocked(path)
    }

    /// The party that the rejection of `active` is attributed to. `None` if anybody could have
    /// caused it, because any domain can point its MX at a provider's host.
    fn witness(&self, active: &ActiveJob) -> Option<Witness> {
        let is_own_domain = self.is_own_domain(active);
        let is_small_provider = || {
            !self.sender.limiter.knows(self.provider())
                && self.sender.host_health.represents_provider(&self.permit.target)
        };
        let refusal = Refusal::from_reply(self.stage, self.reply, self.provider());
        if !self.stage.knows_the_recipient() && (is_own_domain || is_small_provider()) {
            Some(Witness::PROVIDER)
        } else if is_own_domain || refusal.is_providers_own_block() {
            Some(Witness::mailbox(&active.job.recipient))
        } else {
            let customer = routing::registered_domain(active.job.destination());
            active.has_proven_domain().then(|| Witness::customer(customer))
        }
    }

    fn is_own_domain(&self, active: &ActiveJob) -> bool {
        routing::is_own_domain(active.job.destination().as_str(), self.mx_host)
    }

    fn provider(&self) -> &Provider {
        self.site.route.provider_of(self.mx_host)
    }
}

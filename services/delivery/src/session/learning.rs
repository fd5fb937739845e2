//! Reports a provider's replies to the throttle, so that it learns the provider's limits and
//! blocks.
//!
//! A refusal is *paced* if the throttle reacts to it by sending more slowly. Its message is retried soon, and needs
//! no circuit breaker and no other MX host: the limit applies to all of them.

use classify::{LimitKind, Refusal, SmtpStage, Subject};
use model::{Address, BounceClass, Provider, Reply, Timestamp};
use smtp::client::{Outcome, Party};
use throttle::{Answer, Attempt, SlotGuard};

use super::block::Block;
use super::peer::Permit;
use super::sender::Sender;
use crate::connect::{Blame, Connection, NotConnected};
use crate::job::ActiveJob;
use crate::job::scopes::ScopeKind;
use crate::judge::{Reaction, stage};
use crate::limiter::tenant_scopes::TenantScopes;
use crate::site::{DequeuePermit, Site};

/// Records the outcome of a transaction.
pub(super) async fn record_outcome(
    sender: &Sender,
    site: &Site,
    permit: &Permit,
    connection: &mut Connection,
    active: &ActiveJob,
    outcome: &Outcome,
) -> Option<Reaction> {
    let carried = connection.transactions;
    connection.transactions += 1;
    let began = active.times.taken.filter(|_| permit.slot.is_learning())?;
    let hop = &connection.hop;
    let transaction = Transaction {
        sender,
        scopes: &sender.limiter.tenant_scopes,
        permit,
        active,
        provider: site.route.provider_of(&hop.mx_host),
        began,
        mx_host: &hop.mx_host,
        is_relayed: site
            .pool
            .active_source(&hop.source)
            .is_some_and(|it| it.connector.relay().is_some()),
    };
    let refusal = match outcome {
        Outcome::Delivered(_) => {
            let job = &active.job;
            let path = &permit.target.path;
            sender.hosted_refusals.record_delivery(path, &job.tenant, job.destination());
            transaction.record(Answer::Accepted(transaction.attempt())).await;
            return None;
        }
        Outcome::Refused(refusal) => refusal,
    };
    if refusal.by == Party::Us {
        return None;
    }
    let stage = stage(refusal.verb);
    let read = |reply: &Reply| RefusalEffect::of(sender, &hop.provider, stage, reply);
    let meaning = read(&refusal.reply);
    if meaning != RefusalEffect::Other {
        permit.slot.record_refused_mail(&active.flow(), active.job.destination());
    } else if transaction.record_probe(stage, &refusal.reply).await {
        return None;
    }
    let addresses = active.job.sender.iter().chain([&active.job.recipient]);
    // Servers quote addresses, and a tenant can write "rate limited" into one.
    if meaning != RefusalEffect::Other && read(&without(addresses, &refusal.reply)) != meaning {
        return None;
    }
    let reply = &refusal.reply.without_recipient(&active.job.recipient);
    let is_permanent_for_recipient = reply.is_permanent() && stage.knows_the_recipient();
    let reaction = match meaning {
        RefusalEffect::Block(subject) if !transaction.is_relayed => {
            let block = Block { sender, site, permit, mx_host: &hop.mx_host, stage, reply, began };
            let reaction = block.record_for_message(active, subject).await;
            let domain = active.job.destination();
            reaction.inspect(|it| site.record_block(domain, *it == Reaction::Paused))
        }
        RefusalEffect::Block(_) | RefusalEffect::Limit(_) | RefusalEffect::Other => None,
    };
    if !sender.host_health.represents_provider(&permit.target) {
        return reaction;
    }
    match meaning {
        RefusalEffect::Limit(limited @ LimitKind::MessagesPerConnection) => {
            if connection.delivered == 0 || is_permanent_for_recipient {
                return None;
            }
            connection.is_retired = true;
            if !transaction.may_be_customers_limit(limited, stage, reply)
                && !transaction.may_be_tenants_limit(stage)
            {
                permit.slot.record(Answer::TooManyMessages(reply, carried), began).await;
            }
            return None;
        }
        RefusalEffect::Limit(LimitKind::Mailbox)
        | RefusalEffect::Block(_)
        | RefusalEffect::Other => {}
        // A relay's permanent rejection concerns our account, not our sending rate
        // (`judge::relay`).
        RefusalEffect::Limit(_) if transaction.is_relayed && is_permanent_for_recipient => {}
        RefusalEffect::Limit(limited) => {
            let is_recorded = transaction.record_limit(limited, stage, reply).await;
            connection.is_retired |= limited == LimitKind::Connections;
            return is_recorded.then_some(Reaction::Paced);
        }
    }
    let is_suspect = meaning != RefusalEffect::Limit(LimitKind::Mailbox)
        && may_hide_limit(sender, &hop.provider, stage, &refusal.reply);
    let attempt = transaction.attempt();
    permit.slot.record(Answer::Unnamed(attempt, is_suspect.then_some(reply)), began).await;
    let answer = Answer::Unnamed(attempt, None);
    transaction.scopes.record(transaction.provider, &active.job, answer, began).await;
    let is_paced = is_suspect && permit.slot.has_implicit_limit();
    is_paced.then_some(Reaction::Paced).or(reaction)
}

/// What a refusal means for other mail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RefusalEffect {
    Limit(LimitKind),
    Block(Subject),
    Other,
}

impl RefusalEffect {
    fn of(sender: &Sender, provider: &Provider, stage: SmtpStage, reply: &Reply) -> Self {
        let classifier = &sender.judge.classifier;
        let refusal = Refusal::from_reply(stage, reply, provider);
        match classifier.limited(&refusal) {
            Some(limited) => Self::Limit(limited),
            None => classifier.blocked(&refusal).map_or(Self::Other, Self::Block),
        }
    }
}

/// A completed SMTP transaction.
struct Transaction<'a> {
    sender: &'a Sender,
    scopes: &'a TenantScopes,
    permit: &'a Permit,
    active: &'a ActiveJob,
    provider: &'a Provider,
    began: Timestamp,
    mx_host: &'a str,
    is_relayed: bool,
}

impl Transaction<'_> {
    fn attempt(&self) -> Attempt<'_> {
        let job = &self.active.job;
        match job.attempt {
            0 => Attempt::First(&job.tenant),
            _ => Attempt::Retry(&job.tenant),
        }
    }

    /// Records `answer` for the path, and for the tenant's scopes.
    async fn record(&self, answer: Answer<'_>) {
        self.permit.slot.record(answer, self.began).await;
        self.scopes.record(self.provider, &self.active.job, answer, self.began).await;
    }

    /// Records a refusal that names no block or limit, if the job has probed a block. Returns whether that probe was greylisted.
    async fn record_probe(&self, stage: SmtpStage, reply: &Reply) -> bool {
        let Permit { slot, target } = self.permit;
        let job = &self.active.job;
        let is_source_blocked = self.sender.throttle.is_blocked(&target.path);
        if !is_source_blocked && !self.scopes.is_blocked(self.provider, job) {
            return false;
        }
        let class = self.sender.judge.classifier.judge(stage, reply, self.provider).class;
        match class {
            BounceClass::Greylisted => self.record(Answer::Greylisted).await,
            BounceClass::InvalidRecipient
            | BounceClass::InactiveMailbox
            | BounceClass::MailboxFull => {}
            _ => slot.record_refused_mail(&self.active.flow(), job.destination()),
        }
        class == BounceClass::Greylisted
    }

    /// Records `refusal` for the job's scope of this `kind`. Returns whether it has one.
    async fn record_refusal(&self, kind: ScopeKind, refusal: Answer<'_>) -> bool {
        let Some(scope) = kind.of(self.provider, &self.active.job) else {
            return false;
        };
        self.scopes.record_refusal(scope, refusal, self.began).await;
        true
    }

    /// Whether the limit that `reply` names may be only that of the recipient's domain.
    fn may_be_customers_limit(&self, limited: LimitKind, stage: SmtpStage, reply: &Reply) -> bool {
        if !stage.knows_the_recipient() {
            return false;
        }
        let domain = self.active.job.destination();
        let is_own_domain = routing::is_own_domain(domain.as_str(), self.mx_host);
        if !reply.is_permanent() {
            let path = &self.permit.target.path;
            return !(is_own_domain
                || self.sender.hosted_refusals.record_domain_refusal(path, domain));
        }
        // Customers can write permanent refusals of their own, and a limit without a subject may be the sender's.
        let refusal = Refusal::from_reply(stage, reply, self.provider);
        let is_explicit = limited == LimitKind::SendingDomain
            || self.sender.judge.classifier.subject(&refusal) == Some(Subject::Source);
        !(is_explicit && is_own_domain)
    }

    /// Whether a throttling reply may have been written by the tenant's own recipients.
    fn may_be_tenants_limit(&self, stage: SmtpStage) -> bool {
        let job = &self.active.job;
        let path = &self.permit.target.path;
        let refusals = &self.sender.hosted_refusals;
        stage.knows_the_recipient()
            && !self.is_relayed
            && !routing::is_own_domain(job.destination().as_str(), self.mx_host)
            && refusals.record_tenant_limit(path, &job.tenant)
    }

    /// Records a throttling reply. Returns whether it limits a scope.
    async fn record_limit(&self, limited: LimitKind, stage: SmtpStage, reply: &Reply) -> bool {
        let Permit { slot, target } = self.permit;
        let too_fast = Answer::TooFast(reply);
        if self.may_be_customers_limit(limited, stage, reply) {
            return self.record_refusal(ScopeKind::RecipientDomain, too_fast).await;
        }
        if limited == LimitKind::SendingDomain || self.may_be_tenants_limit(stage) {
            return self.record_refusal(ScopeKind::SendingDomain, too_fast).await;
        }
        self.sender.host_health.record_limit(target);
        if limited == LimitKind::Connections {
            record_too_many_connections(slot, reply, self.began).await;
        } else {
            slot.record(too_fast, self.began).await;
        }
        true
    }
}

/// Records a failed connection. A throttling reply is fully handled here: at most one job is
/// deferred, so that operators see the reply, and the others keep waiting.
pub(super) async fn record_failure(
    sender: &Sender,
    site: &Site,
    permit: &Permit,
    failure: &NotConnected,
    began: Timestamp,
) -> Option<Reaction> {
    let Permit { slot, target } = permit;
    let refusal = failure.refused_at.zip(failure.reply.as_ref());
    let hop = failure.hop.as_ref();
    let provider = &target.path.provider;
    let is_provider = hop.is_none_or(|hop| hop.provider == *provider);
    let (stage, reply) = refusal.filter(|_| slot.is_learning() && is_provider)?;
    let meaning = RefusalEffect::of(sender, provider, stage, reply);
    let mut reaction = None;
    // If a relay rejects the source, the source counts as down and is probed instead.
    if matches!(meaning, RefusalEffect::Block(_)) && failure.blame != Blame::Source {
        let mx_host = hop.map_or("", |hop| &hop.mx_host);
        let block = Block { sender, site, permit, mx_host, stage, reply, began };
        reaction = block.record_for_session().await;
    }
    if !sender.host_health.represents_provider(target) {
        return reaction;
    }
    match meaning {
        RefusalEffect::Limit(LimitKind::Connections) => {
            sender.host_health.record_limit(target);
            if record_too_many_connections(slot, reply, began).await > 0 {
                return Some(Reaction::Paced);
            }
        }
        RefusalEffect::Limit(LimitKind::Rate) => {
            sender.host_health.record_limit(target);
            slot.record(Answer::TooFast(reply), began).await;
        }
        RefusalEffect::Limit(_) => return None,
        RefusalEffect::Block(_) | RefusalEffect::Other => {
            if may_hide_limit(sender, provider, stage, reply) {
                slot.record(Answer::Unnamed(Attempt::Connection, Some(reply)), began).await;
            }
            return reaction;
        }
    }
    let reaction = Some(Reaction::Paced);
    if let Some(active) = site.turn().and_then(DequeuePermit::take) {
        site.not_sent();
        let judgement = super::open::judge_failure(sender, site, &active, failure, reaction);
        sender.settle(active, Box::new(judgement));
    }
    reaction
}

/// Records a "too many connections" reply, and returns how many other connections are open. If
/// there are none, only a pause can help.
async fn record_too_many_connections(slot: &SlotGuard, reply: &Reply, began: Timestamp) -> u32 {
    let open = slot.record_too_many_connections(reply).await;
    if open == 0 {
        slot.record(Answer::TooFast(reply), began).await;
    }
    open
}

/// Whether `reply` could be a throttling reply although it names no limit.
fn may_hide_limit(sender: &Sender, provider: &Provider, stage: SmtpStage, reply: &Reply) -> bool {
    sender.judge.classifier.may_hide_limit(&Refusal::from_reply(stage, reply, provider))
}

/// Masks the local parts and domains of `addresses` in `reply` if they could be classified as
/// words.
fn without<'a>(addresses: impl Iterator<Item = &'a Address>, reply: &Reply) -> Reply {
    let mut text = reply.text().to_owned();
    for address in addresses {
        let unquoted = address.local().replace(['"', '\\'], "");
        let domain = address.domain().as_str();
        for part in [address.local(), unquoted.as_str(), domain] {
            if part.contains(|c: char| !c.is_alphanumeric() && c != '.') {
                text = text.replace(part, "x");
            }
        }
    }
    Reply::new(reply.code(), reply.enhanced(), &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_an_address_are_not_the_servers() {
        for (address, said, left) in [
            (r#""slow down"@a.test"#, r#"<"slow down"@a.test>"#, "<x@a.test>"),
            (r#""slow down"@a.test"#, "<slow down@a.test>", "<x@a.test>"),
            ("ann@slow-down.test", "no slow-down.test", "no x"),
            ("slow@a.test", "slow down", "slow down"),
        ] {
            let address = Address::accept(address).unwrap();
            let reply = without([&address].into_iter(), &Reply::new(450, None, said));
            assert_eq!(reply.text(), left);
        }
    }
}

//! Tells the throttle what a provider has answered, so that it learns the provider's limits.
//!
//! A refusal is *paced* if the throttle reacts to it by sending more slowly. Its message is retried soon, and needs
//! no circuit breaker and no other mail exchanger: the limit applies to all of them.

use classify::{Limited, Refusal, SmtpStage};
use model::{Address, Provider, Reply, Timestamp};
use smtp::client::{Outcome, Party};
use throttle::{Answer, Attempt, Limits, SlotGuard};

use super::peer::Permit;
use super::sender::Sender;
use crate::connect::{Connection, NotConnected};
use crate::job::ActiveJob;
use crate::judge::stage;
use crate::limiter::domains::scope_of;
use crate::site::{Site, Turn};

/// Records the outcome of a transaction. Returns whether it is a paced refusal.
pub(super) async fn record_outcome(
    sender: &Sender,
    site: &Site,
    Permit { slot, target }: &Permit,
    connection: &mut Connection,
    active: &ActiveJob,
    outcome: &Outcome,
) -> bool {
    let carried = connection.transactions;
    connection.transactions += 1;
    let Some(began) = active.times.taken.filter(|_| slot.is_learning()) else {
        return false;
    };
    let stored;
    let refusal = match outcome {
        Outcome::Refused(refusal) if refusal.by == Party::Us => return false,
        Outcome::Refused(_) if !sender.standings.speaks_for_provider(target) => {
            return false;
        }
        Outcome::Refused(refusal) => {
            let provider = &connection.hop.provider;
            let job = &active.job;
            let read = |reply: &Reply| limited(sender, provider, stage(refusal.verb), reply);
            let limited = read(&refusal.reply);
            let addresses = job.sender.iter().chain([&job.recipient]);
            // Servers quote addresses, and a tenant can write "rate limited" into one.
            if limited.is_some() && read(&without(addresses, &refusal.reply)) != limited {
                return false;
            }
            stored = refusal.reply.without_recipient(&job.recipient);
            limited.map(|limited| (limited, &stored))
        }
        Outcome::Delivered(_) => None,
    };
    if let Some((Limited::Rate | Limited::Connections, _)) = refusal {
        sender.standings.record_limit(target);
    }
    let domains = &sender.limiter.domains;
    let provider = site.route.provider_of(&connection.hop.mx_host);
    match refusal {
        None | Some((Limited::Mailbox, _)) => {
            let suspect = match outcome {
                Outcome::Refused(refused) if refusal.is_none() => {
                    let provider = &connection.hop.provider;
                    suspect(sender, provider, stage(refused.verb), &refused.reply)
                        .map(|reply| reply.without_recipient(&active.job.recipient))
                }
                Outcome::Refused(_) | Outcome::Delivered(_) => None,
            };
            let attempt = match active.job.attempt {
                0 => Attempt::First(&active.job.tenant),
                _ => Attempt::Retry(&active.job.tenant),
            };
            slot.record(Answer::Unnamed(attempt, suspect.as_ref()), began).await;
            if let Some(scope) = domains.watched(provider, &active.job) {
                sender.throttle.record(scope, &Limits::of_domain(), Answer::Passed, began).await;
            }
            return suspect.is_some() && slot.has_unnamed_limit();
        }
        Some((Limited::MessagesPerConnection, reply)) => {
            if connection.delivered > 0 {
                slot.record(Answer::TooManyMessages(reply, carried), began).await;
            }
            return false;
        }
        Some((Limited::Rate, reply)) => slot.record(Answer::TooFast(reply), began).await,
        Some((Limited::Connections, reply)) => {
            connection.is_retired = true;
            record_too_many_connections(slot, reply, began).await;
        }
        Some((Limited::SendingDomain, reply)) => {
            let Some(scope) = scope_of(provider, &active.job) else {
                return false;
            };
            domains.watch(scope.clone());
            sender
                .throttle
                .record(scope, &Limits::of_domain(), Answer::TooFast(reply), began)
                .await;
            sender.limiter.domain_refused.notify_one();
        }
    }
    true
}

/// Records a connection that failed. Returns whether it is a paced refusal, which has been dealt with: at most one
/// job loses an attempt, so that operators see the reply, and the others wait.
pub(super) async fn record_failure(
    sender: &Sender,
    site: &Site,
    Permit { slot, target }: &Permit,
    failure: &NotConnected,
    began: Timestamp,
) -> bool {
    let refusal = failure.refused_at.zip(failure.reply.as_ref());
    let hop = failure.hop.as_ref();
    let is_provider = hop.is_none_or(|hop| hop.provider == target.path.provider)
        && sender.standings.speaks_for_provider(target);
    let Some((stage, reply)) = refusal.filter(|_| slot.is_learning() && is_provider) else {
        return false;
    };
    let limited = limited(sender, &target.path.provider, stage, reply);
    if let Some(Limited::Rate | Limited::Connections) = limited {
        sender.standings.record_limit(target);
    }
    match limited {
        Some(Limited::Connections) => {
            if record_too_many_connections(slot, reply, began).await > 0 {
                return true;
            }
        }
        Some(Limited::Rate) => slot.record(Answer::TooFast(reply), began).await,
        Some(_) => return false,
        None => {
            if let Some(reply) = suspect(sender, &target.path.provider, stage, reply) {
                slot.record(Answer::Unnamed(Attempt::Connection, Some(reply)), began).await;
            }
            return false;
        }
    }
    if let Some(active) = site.turn().and_then(Turn::take) {
        site.not_sent();
        let judgement = super::open::judge_failure(sender, site, &active, failure);
        let judgement = sender.judge.paced(&active.job, judgement);
        sender.settle(active, Box::new(judgement));
    }
    true
}

/// Returns how many other connections are open. If there are none, only a pause can help.
async fn record_too_many_connections(slot: &SlotGuard, reply: &Reply, began: Timestamp) -> u32 {
    let open = slot.record_too_many_connections(reply).await;
    if open == 0 {
        slot.record(Answer::TooFast(reply), began).await;
    }
    open
}

fn limited(
    sender: &Sender,
    provider: &Provider,
    stage: SmtpStage,
    reply: &Reply,
) -> Option<Limited> {
    let refusal = Refusal::from_reply(stage, reply, provider);
    sender.judge.classifier.limited(&refusal)
}

/// `reply`, if it could be about our pace although it names no limit.
fn suspect<'a>(
    sender: &Sender,
    provider: &Provider,
    stage: SmtpStage,
    reply: &'a Reply,
) -> Option<&'a Reply> {
    let refusal = Refusal::from_reply(stage, reply, provider);
    Some(reply).filter(|_| sender.judge.classifier.may_hide_limit(&refusal))
}

/// `reply` without those parts of `addresses` that can be read as several words.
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

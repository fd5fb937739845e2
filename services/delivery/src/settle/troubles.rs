//! Finds problems in the results of attempts: blocked sources, failing lookups and quarantined mail (ADR 78).
//!
//! Some small domain always refuses a large sender. So a block counts only if it is by a well-known provider, or
//! concerns a good part of all that the source sends.

use std::collections::HashMap;

use classify::{Classifier, Subject};
use model::{
    BounceClass, Event, EventKind, Path, Problem, Provider, Reply, Severity, Source, Tenant,
    Timestamp,
};
use parking_lot::Mutex;
use records::problems::kinds;
use records::problems::memory::{BLOCK_SHOWN, INCIDENT_SHOWN};
use records::problems::words::{sentence, time};

/// A block needs this many refusals, and a quarter of the latest results.
const MIN_REFUSALS: u32 = 3;
/// A block ends when its provider has accepted this many messages in a row.
const MIN_DELIVERIES: u32 = 3;

/// The troubles of a worker.
#[derive(Debug, Default)]
pub(crate) struct Troubles(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// At most one for each source, and one for each source and well-known provider.
    blocks: Vec<Block>,
    /// The time of each tenant's last quarantine.
    quarantines: HashMap<Tenant, Timestamp>,
    has_failed_lookup: bool,
}

/// The results of a source since it was refused for its reputation.
#[derive(Debug)]
struct Block {
    source: Source,
    /// `None`: at all providers together.
    only: Option<Provider>,
    /// One bit for each of the latest results, which is set for a refusal.
    results: u64,
    count: u32,
    last: Refusal,
}

#[derive(Debug, Clone)]
struct Refusal {
    provider: Provider,
    reply: String,
    at: Timestamp,
    /// The deliveries to that provider since then.
    deliveries: u32,
}

impl Troubles {
    /// Notes the `event` that settles a job.
    pub(crate) fn record(&self, event: &Event, is_well_known: impl Fn(&Provider) -> bool) {
        let mut state = self.0.lock();
        match (event.kind, event.bounce_class, &event.hop, &event.reply) {
            (EventKind::Quarantined, ..) => {
                state.quarantines.insert(event.tenant.clone(), event.occurred_at);
            }
            (EventKind::Delivered, _, Some(hop), _) => state.delivered(&hop.source, &hop.provider),
            // A refused notice must cause no other (ADR 79).
            (_, Some(BounceClass::Reputation), Some(hop), Some(reply))
                if !event.tenant.is_operator() && may_be_about_source(reply) =>
            {
                let path = Path { provider: hop.provider.clone(), source: hop.source.clone() };
                let reply = reply.without_recipient(&event.recipient).to_string();
                state.refused(&path, is_well_known(&hop.provider), reply, event.occurred_at);
            }
            (_, Some(BounceClass::Dns), ..) => state.has_failed_lookup = true,
            _ => {}
        }
    }

    /// Whether a lookup has failed since the last call.
    pub(crate) fn take_failed_lookup(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_failed_lookup)
    }

    /// The blocked sources, and the tenants with quarantined mail.
    pub(crate) fn problems(&self, now: Timestamp) -> Vec<Problem> {
        let mut state = self.0.lock();
        state.blocks.retain(|block| now < block.last.at + BLOCK_SHOWN);
        state.quarantines.retain(|_, at| now < *at + INCIDENT_SHOWN);
        let quarantines = state.quarantines.iter().map(|(tenant, at)| {
            let summary = format!("A message was quarantined at {}.", time(*at));
            kinds::MAIL_QUARANTINED.about("", summary).of(tenant.clone())
        });
        state.blocks.iter().filter_map(Block::problem).chain(quarantines).collect()
    }
}

fn may_be_about_source(reply: &Reply) -> bool {
    let subject = Classifier::builtin().subject(&classify::Refusal::read(&reply.to_string()));
    subject.is_none_or(|subject| subject == Subject::Source)
}

impl State {
    fn delivered(&mut self, source: &Source, provider: &Provider) {
        self.blocks.retain_mut(|block| {
            if block.source == *source && block.only.as_ref().is_none_or(|only| only == provider) {
                block.add(0);
                block.last.deliveries += u32::from(block.last.provider == *provider);
            }
            block.results != 0 && block.last.deliveries < MIN_DELIVERIES
        });
    }

    fn refused(&mut self, path: &Path, is_well_known: bool, reply: String, at: Timestamp) {
        let last = Refusal { provider: path.provider.clone(), reply, at, deliveries: 0 };
        let at_provider = is_well_known.then(|| Some(path.provider.clone()));
        for only in at_provider.into_iter().chain([None]) {
            let source = path.source.clone();
            let last = last.clone();
            match self.blocks.iter_mut().find(|it| it.source == source && it.only == only) {
                Some(block) => {
                    block.add(1);
                    block.last = last;
                }
                None => self.blocks.push(Block { source, only, results: 1, count: 1, last }),
            }
        }
    }
}

impl Block {
    fn add(&mut self, bit: u64) {
        self.results = self.results << 1 | bit;
        self.count = u64::BITS.min(self.count + 1);
    }

    fn problem(&self) -> Option<Problem> {
        let Self { source, count, last: Refusal { provider, reply, .. }, .. } = self;
        let refusals = self.results.count_ones();
        (refusals >= MIN_REFUSALS && refusals * 4 >= *count).then(|| {
            let summary = format!(
                "{refusals} of the last {count} attempts from the source {source} were refused for its \
                 reputation, the last by {provider}: {reply}"
            );
            // A tenant's own server can say so. As a warning, that cannot hide a later block by a large provider.
            let severity = self.only.as_ref().map_or(Severity::Warning, |_| Severity::Critical);
            Problem { severity, ..kinds::SOURCE_BLOCKED.about(source, sentence(&summary)) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    /// Plays `results` from one source: a small letter is a delivery, and a capital a refusal. Only g is well known.
    fn play(results: &str) -> Troubles {
        let troubles = Troubles::default();
        let source = "eu-1".parse::<Source>().unwrap();
        for result in results.chars() {
            let provider = Provider::new(&result.to_ascii_lowercase().to_string());
            let mut state = troubles.0.lock();
            if result.is_lowercase() {
                state.delivered(&source, &provider)
            } else {
                let path = Path { provider, source: source.clone() };
                state.refused(&path, result == 'G', "554 blocked".to_owned(), NOW);
            }
        }
        troubles
    }

    fn is_blocked(results: &str) -> bool {
        !play(results).problems(NOW).is_empty()
    }

    #[test]
    fn a_block_needs_a_well_known_provider_or_a_quarter_of_the_mail() {
        let among_much_mail = |refusal: &str| format!("{refusal}{}", "y".repeat(20)).repeat(10);
        assert!(is_blocked(&among_much_mail("G")));
        assert!(!is_blocked(&among_much_mail("S")));
        assert!(is_blocked("SySySy"));
        assert!(!is_blocked("GG"));
    }

    #[test]
    fn a_block_ends_with_deliveries_to_its_provider_or_with_time() {
        assert!(is_blocked("GGGGGGyyyy") && is_blocked("GGGGGGgg"));
        assert!(!is_blocked("GGGGGGggg"));
        assert_eq!(play("GGGGGG").problems(NOW + BLOCK_SHOWN), []);
    }

    #[test]
    fn only_a_well_known_provider_makes_a_block_critical() {
        let worst = |results: &str| play(results).problems(NOW).iter().map(|it| it.severity).max();
        assert_eq!(worst("SSSSSS"), Some(Severity::Warning));
        assert_eq!(worst("SSSSSSGGG"), Some(Severity::Critical));
    }

    #[test]
    fn a_quarantine_is_its_tenants_problem_for_a_day() {
        let troubles = Troubles::default();
        troubles.0.lock().quarantines.insert("acme".parse().unwrap(), NOW);
        assert_eq!(troubles.problems(NOW)[0].id(), "mail_quarantined/acme/");
        assert_eq!(troubles.problems(NOW + INCIDENT_SHOWN), []);
    }
}

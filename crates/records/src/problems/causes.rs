//! Replaces a problem by a more specific one, so that one cause gives one notice (ADR 94). Has no I/O.

use std::collections::HashMap;

use model::{Problem, Timestamp};

use super::kinds::is_old_enough_to_list;
use super::memory::REFUSAL_SHOWN;

/// Until when each cause explains its symptoms. They outlast it, because only new attempts can end them.
#[derive(Debug, Default)]
pub(super) struct CauseExpiries(HashMap<String, Timestamp>);

impl CauseExpiries {
    /// Removes each of `problems` that another explains, which inherits its severity. Returns those that their tenants
    /// must still see, because the cause is hidden from them.
    pub(super) fn replace(&mut self, problems: &mut Vec<Problem>, now: Timestamp) -> Vec<Problem> {
        self.0.retain(|_, until| now < *until);
        let (symptoms, mut causes): (Vec<Problem>, Vec<Problem>) =
            std::mem::take(problems).into_iter().partition(|it| !it.possible_causes.is_empty());
        let index = by_id(&causes);
        let mut hidden = Vec::new();
        for symptom in symptoms {
            let found = symptom
                .possible_causes
                .iter()
                .filter_map(|id| index.get_key_value(id))
                .find(|&(_, &position)| may_replace(&causes[position], &symptom, now));
            let Some((id, position)) = found else {
                if !symptom.possible_causes.iter().any(|id| self.0.contains_key(id)) {
                    problems.push(symptom);
                }
                continue;
            };
            self.0.insert(id.clone(), now + REFUSAL_SHOWN);
            let cause = &mut causes[*position];
            cause.severity = cause.severity.max(symptom.severity);
            if cause.tenant == symptom.tenant {
                cause.effect = format!("{} {}", cause.effect, symptom.summary);
            } else if !cause.stops_mail {
                hidden.push(symptom.remedy("The cause is in the installation. Tell its operator, who sees it in `postrider problems`."));
            }
        }
        problems.extend(causes);
        hidden
    }
}

/// A symptom that was listed before its cause began stays until that is listed too. Otherwise the list would have neither.
fn may_replace(cause: &Problem, symptom: &Problem, now: Timestamp) -> bool {
    is_old_enough_to_list(cause, now) || !is_old_enough_to_list(symptom, cause.since.min(now))
}

/// The position of each problem by its id, and of the first of each kind and tenant by the id without a subject.
fn by_id(problems: &[Problem]) -> HashMap<String, usize> {
    let mut index = HashMap::new();
    for (position, problem) in problems.iter().enumerate() {
        let id = problem.id();
        let any_subject = id[..id.len() - problem.subject.len()].to_owned();
        index.entry(any_subject).or_insert(position);
        index.insert(id, position);
    }
    index
}

#[cfg(test)]
mod tests {
    use model::{Severity, Tenant};

    use super::*;
    use crate::problems::kinds::{DOMAIN_DEGRADED, MAIL_NOT_ACCEPTED, SOURCE_BLOCKED};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn acme() -> Tenant {
        "acme".parse().unwrap()
    }

    fn symptom(cause: String) -> Problem {
        MAIL_NOT_ACCEPTED.about("google", "550 no.").of(acme()).critical().caused_by([cause])
    }

    #[test]
    fn a_problem_of_the_installation_replaces_a_symptom_except_for_its_tenant() {
        let block = SOURCE_BLOCKED.about("eu-1", "Blocked.");
        for (subject, is_replaced) in [("eu-1", true), ("", true), ("eu", false)] {
            let mut problems = vec![symptom(SOURCE_BLOCKED.id(subject)), block.clone()];
            let hidden = CauseExpiries::default().replace(&mut problems, NOW);
            assert_eq!((problems.len(), hidden.len()), if is_replaced { (1, 1) } else { (2, 0) });
        }
    }

    #[test]
    fn a_cause_inherits_the_severity_and_the_reply() {
        let domain = DOMAIN_DEGRADED.about("shop.example", "No key.").of(acme());
        let mut problems = vec![symptom(domain.id()), domain];
        assert_eq!(CauseExpiries::default().replace(&mut problems, NOW), []);
        let [cause] = &problems[..] else { panic!("{problems:?}") };
        assert!(cause.severity == Severity::Critical && cause.effect.ends_with("550 no."));
    }

    #[test]
    fn a_listed_symptom_stays_until_its_cause_is_listed() {
        let listed_at = NOW + MAIL_NOT_ACCEPTED.delay;
        let remaining = |began: Timestamp, now: Timestamp| {
            let block = SOURCE_BLOCKED.about("eu-1", "Blocked.").since(began);
            let mut problems = vec![symptom(block.id()).since(NOW), block];
            CauseExpiries::default().replace(&mut problems, now);
            problems.len()
        };
        assert_eq!(remaining(NOW, NOW), 1);
        assert_eq!(remaining(listed_at, listed_at), 2);
        assert_eq!(remaining(listed_at, listed_at + SOURCE_BLOCKED.delay), 1);
    }

    #[test]
    fn a_symptom_has_time_to_end_after_its_cause() {
        let block = SOURCE_BLOCKED.about("eu-1", "Blocked.");
        let mut causes = CauseExpiries::default();
        causes.replace(&mut vec![symptom(block.id()), block.clone()], NOW);
        for (now, listed) in [(NOW + REFUSAL_SHOWN / 2, 0), (NOW + REFUSAL_SHOWN, 1)] {
            let mut problems = vec![symptom(block.id())];
            causes.replace(&mut problems, now);
            assert_eq!(problems.len(), listed);
        }
    }
}

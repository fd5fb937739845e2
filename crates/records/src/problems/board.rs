//! Merges what checks and other processes report into one list. Has no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use model::{Problem, Timestamp, escape_line};
use uuid::Uuid;

use super::ProblemList;
use super::causes::CauseExpiries;
use super::kinds::{CERTIFICATE_NOT_ISSUED, DNS_RECORD_WRONG, is_old_enough_to_list};
use super::memory::{SeenProblems, is_lost_on_restart};

/// The problems of another process end this long after its last report.
const REPORT_TTL: Duration = Duration::from_secs(15);
/// The longest text in a problem, in bytes. Texts quote receivers and tenants.
const MAX_TEXT: usize = 600;

/// The kinds that every new installation has, until its DNS records are published.
const SETUP_STEPS: [&str; 2] = [DNS_RECORD_WRONG.name, CERTIFICATE_NOT_ISSUED.name];

/// Who has reported some problems. If several report the same problem, the first has the best words for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A check of this process.
    Check(Uuid),
    /// Another process.
    Process(String),
    /// A check of this process, whose problems are not published to other processes.
    Local(Uuid),
}

/// All that is reported.
#[derive(Debug, Default)]
pub(super) struct ProblemAggregator {
    /// The last report of each origin.
    reports: BTreeMap<Origin, Report>,
    memory: SeenProblems,
    causes: CauseExpiries,
    pub(super) is_setting_up: bool,
    /// The last time at which the installation was setting up.
    setting_up_at: Option<Timestamp>,
    /// The remedies that replace the usual ones of their kinds.
    pub(super) remedies: Vec<(&'static super::kinds::Kind, String)>,
}

#[derive(Debug)]
struct Report {
    at: Timestamp,
    /// By id.
    problems: HashMap<String, Problem>,
}

impl ProblemAggregator {
    /// Replaces the report of `origin`. A problem that it had before keeps its beginning.
    pub(super) fn set(
        &mut self,
        origin: Origin,
        problems: impl IntoIterator<Item = Problem>,
        now: Timestamp,
    ) {
        let before = self.reports.remove(&origin).map(|report| report.problems).unwrap_or_default();
        let problems = merge(problems.into_iter().map(|problem| {
            let problem = printable(self.with_local_remedy(problem));
            let known = before.get(&problem.id()).map_or(now, |known| known.since);
            let since = problem.since.min(known);
            problem.since(since)
        }));
        for id in before.keys().filter(|id| !problems.contains_key(*id)) {
            self.memory.withdrawn(id, now);
        }
        if !problems.is_empty() {
            self.reports.insert(origin, Report { at: now, problems });
        }
    }

    fn with_local_remedy(&self, problem: Problem) -> Problem {
        let mut remedies = self.remedies.iter();
        match remedies.find(|(kind, _)| kind.name == problem.kind && kind.remedy == problem.remedy)
        {
            Some((_, remedy)) => problem.remedy(remedy),
            None => problem,
        }
    }

    /// Ends the problems of a check that has stopped. A shutdown does not withdraw those that no later check would find.
    pub(super) fn abandon(&mut self, origin: &Origin) {
        if let Some(report) = self.reports.get_mut(origin) {
            report.problems.retain(|id, _| is_lost_on_restart(id));
        }
        self.reports.retain(|_, report| !report.problems.is_empty());
    }

    /// Forgets the causes of `origin` that have not lasted long enough to be listed.
    pub(super) fn drop_unlisted_causes(&mut self, origin: &Origin, now: Timestamp) {
        if let Some(report) = self.reports.get_mut(origin) {
            report.problems.retain(|_, problem| is_old_enough_to_list(problem, now));
        }
    }

    /// Forgets the processes that have fallen silent, and returns the list.
    pub(super) fn list(&mut self, now: Timestamp) -> ProblemList {
        let is_own = |origin: &Origin| !matches!(origin, Origin::Process(_));
        self.reports.retain(|origin, report| is_own(origin) || now < report.at + REPORT_TTL);
        let own = self.reports.iter().filter(|(origin, _)| is_own(origin));
        let own = own.flat_map(|(_, report)| report.problems.keys().cloned()).collect();
        let mut current = self.causes();
        let seen: HashSet<String> = current.iter().map(Problem::id).collect();
        self.memory.record_seen(&seen, now);
        let mut symptoms = self.causes.replace(&mut current, now);
        let setup_steps = self.take_setup_steps(&mut current, now);
        for problems in [&mut current, &mut symptoms] {
            problems.retain(|problem| is_old_enough_to_list(problem, now));
            sort(problems);
        }
        let memory = self.memory.clone();
        ProblemList { current, symptoms, setup_steps, seen, own, is_complete: false, memory }
    }

    /// Removes the steps of the setup from `problems`. Those that outlast the setup begin with its end.
    fn take_setup_steps(
        &mut self,
        problems: &mut Vec<Problem>,
        now: Timestamp,
    ) -> Option<Vec<Problem>> {
        let is_step = |problem: &Problem| SETUP_STEPS.contains(&problem.kind.as_str());
        if self.is_setting_up {
            self.setting_up_at = Some(now);
            return Some(problems.extract_if(.., |problem| is_step(problem)).collect());
        }
        let end = self.setting_up_at?;
        for problem in problems.iter_mut().filter(|problem| is_step(problem)) {
            problem.since = problem.since.max(end);
        }
        None
    }

    /// Every cause, listed or not.
    pub(super) fn causes(&self) -> Vec<Problem> {
        self.sorted(|_| true)
    }

    /// The causes that are published to other processes.
    pub(super) fn to_report(&self) -> Vec<Problem> {
        self.sorted(|origin| matches!(origin, Origin::Check(_)))
    }

    fn sorted(&self, is_wanted: impl Fn(&Origin) -> bool) -> Vec<Problem> {
        let reports = self.reports.iter().filter(|(origin, _)| is_wanted(origin));
        let merged = merge(reports.flat_map(|(_, report)| report.problems.values().cloned()));
        let mut problems = Vec::from_iter(merged.into_values());
        sort(&mut problems);
        problems
    }
}

fn sort(problems: &mut [Problem]) {
    problems.sort_by_cached_key(|problem| {
        // Reports and answers are cut off, and thousands of tenants may have the same warning.
        let urgency = (problem.severity, problem.stops_mail, problem.tenant.is_none());
        (Reverse(urgency), problem.since, problem.id())
    });
}

/// One problem for each id: the first of the most severe, since the earliest beginning, with the possible causes of all.
fn merge(problems: impl Iterator<Item = Problem>) -> HashMap<String, Problem> {
    let mut merged: HashMap<String, Problem> = HashMap::new();
    for problem in problems {
        let id = problem.id();
        let problem = match merged.remove(&id) {
            None => problem,
            Some(known) => {
                let since = known.since.min(problem.since);
                let (kept, mut other) = if problem.severity > known.severity {
                    (problem, known)
                } else {
                    (known, problem)
                };
                other.possible_causes.retain(|id| !kept.possible_causes.contains(id));
                kept.since(since).caused_by(other.possible_causes)
            }
        };
        merged.insert(id, problem);
    }
    merged
}

/// The problem with each text as one line of limited length.
fn printable(mut problem: Problem) -> Problem {
    let Problem { subject, summary, effect, remedy, .. } = &mut problem;
    for text in [subject, summary, effect, remedy] {
        *text = escape_line(text);
        text.truncate(text.floor_char_boundary(MAX_TEXT));
    }
    problem
}

#[cfg(test)]
mod tests {
    use model::Severity;

    use super::*;
    use crate::problems::kinds::{NATS_DOWN, QUOTA_FILLS, SOURCE_BLOCKED, SOURCE_DOWN};
    use crate::problems::memory::BLOCK_SHOWN;

    const CHECK: Origin = Origin::Check(Uuid::nil());

    fn at(seconds: u64) -> Timestamp {
        Timestamp::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn down() -> Problem {
        NATS_DOWN.about("", "No nats-server is connected.")
    }

    #[test]
    fn a_cause_is_listed_once_it_has_lasted_and_ends_with_it() {
        let mut board = ProblemAggregator::default();
        let delay = NATS_DOWN.delay.as_secs();
        board.set(CHECK, [down()], at(0));
        let early = board.list(at(delay - 1));
        assert!(early.current.is_empty() && early.is_mail_flowing());
        assert!(!ProblemList { is_complete: true, ..early }.has_ended(&down().id()));
        board.set(CHECK, [down()], at(delay));
        let list = board.list(at(delay));
        assert_eq!(list.current, [down().since(at(0))]);
        assert!(!list.is_mail_flowing());
        board.set(CHECK, [], at(delay));
        let list = board.list(at(delay));
        assert!(!list.has_ended(&down().id()), "a process that has just started cannot know");
        assert!(ProblemList { is_complete: true, ..list }.has_ended(&down().id()));
    }

    #[test]
    fn a_cause_that_comes_and_goes_is_never_listed() {
        let mut board = ProblemAggregator::default();
        for second in 0..600 {
            board.set(CHECK, (second % 5 > 0).then(down), at(second));
            assert_eq!(board.list(at(second)).current, []);
        }
    }

    #[test]
    fn a_failed_check_keeps_only_what_was_listed() {
        let mut board = ProblemAggregator::default();
        let old = SOURCE_DOWN.about("a", "Down.").since(at(0));
        board.set(CHECK, [old.clone(), down()], at(1000));
        board.drop_unlisted_causes(&CHECK, at(1001));
        assert_eq!(board.list(at(2000)).current, [old]);
    }

    #[test]
    fn processes_that_see_the_same_cause_share_a_problem_until_they_fall_silent() {
        let mut board = ProblemAggregator::default();
        let source = SOURCE_DOWN.about("eu-1", "Down.");
        board.set(Origin::Process("a".into()), [source.clone().since(at(0))], at(1000));
        board.set(Origin::Process("b".into()), [source.critical().since(at(9))], at(1000));
        let list = board.list(at(1001));
        let found = Vec::from_iter(list.current.iter().map(|one| (one.severity, one.since)));
        assert_eq!(found, [(Severity::Critical, at(0))]);
        assert_eq!((list.own().count(), board.to_report().len()), (0, 0));
        assert_eq!(board.list(at(1000) + REPORT_TTL).current, []);
    }

    #[test]
    fn a_restart_does_not_end_a_block() {
        let block = SOURCE_BLOCKED.about("eu-1", "Refused.");
        let worker = Origin::Process("a".into());
        let has_ended = |board: &mut ProblemAggregator, now: Timestamp| {
            ProblemList { is_complete: true, ..board.list(now) }.has_ended(&block.id())
        };
        let blocked = |origin: &Origin| {
            let mut board = ProblemAggregator::default();
            board.set(origin.clone(), [block.clone(), down()], at(0));
            board.list(at(0));
            board
        };
        let mut repaired = blocked(&worker);
        repaired.set(worker.clone(), [], at(5));
        assert!(has_ended(&mut repaired, at(5)));

        // The worker has fallen silent, or this process is new itself.
        for mut board in [blocked(&worker), ProblemAggregator::default()] {
            assert!(!has_ended(&mut board, at(100)));
            assert!(has_ended(&mut board, at(100) + BLOCK_SHOWN));
        }

        let mut stopping = blocked(&CHECK);
        stopping.abandon(&CHECK);
        assert_eq!(stopping.to_report(), [block.clone().since(at(0))]);
    }

    #[test]
    fn a_missing_record_is_a_step_of_the_setup_and_a_problem_only_later() {
        let mut board = ProblemAggregator { is_setting_up: true, ..ProblemAggregator::default() };
        let record = DNS_RECORD_WRONG.about("TXT", "Missing.").since(at(0));
        board.set(CHECK, [record.clone()], at(0));
        let list = board.list(at(1000));
        assert_eq!((list.current, list.setup_steps), (vec![], Some(vec![record])));
        board.is_setting_up = false;
        let list = board.list(at(1001));
        assert_eq!((list.current, list.setup_steps), (vec![], None));
        assert_eq!(board.list(at(1000) + DNS_RECORD_WRONG.delay).current.len(), 1);
    }

    #[test]
    fn a_quoted_reply_becomes_one_short_line() {
        let mut board = ProblemAggregator::default();
        board.set(CHECK, [SOURCE_DOWN.about("a", "é\r\n\u{1b}".repeat(500))], at(0));
        let summary = &board.causes()[0].summary;
        assert!(summary.len() <= MAX_TEXT && !summary.contains(char::is_control), "{summary}");
    }

    #[test]
    fn the_installation_comes_before_older_problems_of_tenants() {
        let mut board = ProblemAggregator::default();
        let old = QUOTA_FILLS.about("", "Used.").of("acme".parse().unwrap()).since(at(0));
        board.set(CHECK, [old, SOURCE_DOWN.about("a", "Down.")], at(1000));
        assert_eq!(board.to_report()[0].kind, SOURCE_DOWN.name);
    }
}

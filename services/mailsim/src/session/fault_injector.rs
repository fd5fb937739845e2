//! Selects the simulated fault that is due now.

use std::sync::atomic::{AtomicU64, Ordering};

use smtp::server::Stage;

use super::misbehave::InjectedFault;
use crate::config::{FaultPoint, FaultRule, Frequency};

/// A provider's faults, each with a count of its opportunities.
#[derive(Debug)]
pub(crate) struct FaultInjector(Vec<(FaultRule, AtomicU64)>);

impl FaultInjector {
    pub(crate) fn new(rules: &[FaultRule]) -> Self {
        let fresh = |rule: &FaultRule| (rule.clone(), AtomicU64::new(0));
        Self(rules.iter().map(fresh).collect())
    }

    /// The first fault that is due at `stage`.
    pub(crate) fn at(&self, stage: Stage) -> Option<InjectedFault> {
        self.due(FaultPoint::Stage(stage))
    }

    /// The fault that is due before the greeting.
    pub(crate) fn at_connect(&self) -> Option<InjectedFault> {
        self.due(FaultPoint::Connect)
    }

    fn due(&self, at: FaultPoint) -> Option<InjectedFault> {
        let mut there = self.0.iter().filter(|(rule, _)| rule.at == at);
        let due = there.find(|(rule, occasions)| {
            let before = occasions.fetch_add(1, Ordering::Relaxed);
            match rule.frequency {
                Frequency::Always => true,
                Frequency::First(count) => before < count.get(),
                Frequency::Each(count) => before.is_multiple_of(count.get()),
            }
        });
        due.map(|(rule, _)| rule.fault.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_follow_one_another() {
        let rules = ["mail first 2: hang", "mail each 3: cut", "rcpt: hang"];
        let injector = FaultInjector::new(&rules.map(|rule| rule.parse().unwrap()));
        let shown: Vec<Option<InjectedFault>> = (0..7).map(|_| injector.at(Stage::Mail)).collect();
        let hang = Some(InjectedFault::Hang);
        let cut = Some(InjectedFault::Cut(0));
        assert_eq!(shown, [hang.clone(), hang.clone(), cut.clone(), None, None, cut, None]);
        assert_eq!(injector.at(Stage::Rcpt), hang);
        assert_eq!(injector.at_connect(), None);
    }
}

//! Decides whether a job must still be sent.

use std::sync::Arc;

use model::{Clock, Job, Sabotage};
use queue::Cancellations;
use records::Erasures;
use suppression::{Mail, Suppressions};

use super::mail_rules::MailRules;
use crate::judge::{Judge, Judgement};

/// Finds the jobs that must end without being sent. One per worker.
#[derive(Clone)]
pub(crate) struct Screen {
    pub(crate) cancellations: Cancellations,
    pub(crate) erasures: Erasures,
    pub(crate) suppressions: Suppressions,
    pub(crate) rules: MailRules,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Screen {
    /// Whether `job` was cancelled, or its recipient erased.
    pub(crate) fn is_cancelled(&self, job: &Job) -> bool {
        self.cancellations.contains(&job.tenant, job.message_id, job.id)
            || self.erasures.covers(job)
            || self.rules.current().cancels(job)
    }

    /// The judgement for `job` if it was cancelled or erased, has expired, or its recipient is suppressed.
    pub(crate) fn screen(&self, job: &Job) -> Option<Box<Judgement>> {
        let now = self.clock.now();
        if self.is_cancelled(job) {
            return Some(Box::new(Judge::cancelled(job, now)));
        }
        if now >= job.expires_at {
            let rules = self.rules.current();
            let suspension = rules.at_expiry(job, None);
            return Some(Box::new(Judge::expired(job, suspension, now)));
        }
        if Sabotage::SuppressedMail.is_on() {
            return None;
        }
        let suppressed = self.suppressions.find(&Mail::of(job), now)?;
        Some(Box::new(Judge::suppressed(job, &suppressed, now)))
    }
}

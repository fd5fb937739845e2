//! The errors of changes to records.

use std::fmt::Display;

use access::refusal::violations::status;
use queue::ChangeError;
use tonic::{Code, Status};

/// Refuses a change if the record is no longer at the revision that was `read`. 0 skips the check.
pub(crate) fn check_revision(name: impl Display, read: u64, now: u64) -> Result<(), Status> {
    match read == 0 || read == now {
        true => Ok(()),
        false => Err(outdated(name)),
    }
}

/// The status for a change that the directory did not store.
pub(crate) fn not_changed(name: impl Display, error: &ChangeError) -> Status {
    match error {
        ChangeError::Outdated => outdated(name),
        ChangeError::Unreadable { key, problem } => unreadable(key, problem),
        ChangeError::Queue(_) => {
            tracing::warn!(%error, "directory not changed");
            let problem = "the change could not be stored; try again";
            status(Code::Unavailable, "QUEUE_NOT_WRITABLE", problem)
        }
    }
}

/// The status for a record that a newer build has written.
pub(crate) fn unreadable(key: &str, problem: &str) -> Status {
    let problem = format!("the directory's record {key} cannot be read: {problem}; upgrade ingest");
    status(Code::FailedPrecondition, "RECORD_UNREADABLE", &problem)
}

fn outdated(name: impl Display) -> Status {
    let problem =
        format!("another call has changed {name} in the meantime; check it, and repeat the call");
    status(Code::Aborted, "OUTDATED", &problem)
}

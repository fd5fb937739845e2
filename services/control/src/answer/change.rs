//! Changes to the directory that lose no concurrent change, and their errors.

use std::fmt::Display;
use std::time::Duration;

use access::refusal::violations::{status, unavailable};
use queue::{ChangeError, Directory, Record};
use tonic::{Code, Status};

/// How often a change is repeated after a concurrent one, and how long this process gets to learn of it.
const RETRIES: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Replaces the record of `key` with the bytes that `edit` makes of it, and returns the result of `edit`. Begins again
/// if another writer was first.
pub(crate) async fn update<T: Send + Sync + 'static, R>(
    directory: &Directory<T>,
    key: &str,
    edit: impl Fn(Option<&Record<T>>) -> Result<(Vec<u8>, R), Status>,
) -> Result<R, Status> {
    for _ in 0..RETRIES {
        let stored = directory.get(key);
        let (bytes, result) = edit(stored.as_ref())?;
        let revision = stored.map(|record| record.revision);
        match directory.put(key, bytes, revision).await {
            Ok(_) => return Ok(result),
            Err(ChangeError::Outdated) => tokio::time::sleep(RETRY_DELAY).await,
            Err(error) => return Err(not_changed(key, &error)),
        }
    }
    Err(outdated(key))
}

/// The value of the record of `key`, if there is one.
pub(crate) fn value<'a, T>(
    key: &str,
    record: Option<&'a Record<T>>,
) -> Result<Option<&'a T>, Status> {
    let value = record.map(|record| record.value.as_deref()).transpose();
    value.map_err(|problem| unreadable(key, problem))
}

/// Refuses a change if the record is no longer at the revision that was `read`. 0 skips the check.
pub(crate) fn check_revision(name: impl Display, read: u64, now: u64) -> Result<(), Status> {
    match read == 0 || read == now {
        true => Ok(()),
        false => Err(outdated(name)),
    }
}

/// The status for a change that the directory did not store.
pub(crate) fn not_changed(name: impl Display, error: &ChangeError) -> Status {
    if matches!(error, ChangeError::Outdated) {
        return outdated(name);
    }
    unavailable(error)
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

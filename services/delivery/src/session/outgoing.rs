//! Prepares a job for sending: its body, envelope, send lock and signatures.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use model::{Address, Body, BounceClass, DirectoryRecord, Job, Sabotage};
use rand::RngExt as _;
use smtp::client::{Content, ContentFacts, Envelope, NotCanonical};

use super::sender::Sender;
use crate::connect::Connection;
use crate::job::ActiveJob;
use crate::job::poison::{GuardDecision, GuardedAttempt};
use crate::job::send_locks::SendLock;
use crate::judge::{AttemptResult, Disposition, Judge};
use crate::message::bodies::{BodyError, is_large};
use crate::message::body_cache::unpack;
use crate::message::return_path::ReportFields;
use crate::message::signatures::{CoveringDomain, Signature};
use crate::site::Site;
use crate::site::session_count::SessionState;

/// The delay before a job is retried if its body could not be read.
const BODY_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The delay before a job whose body is gone is screened again.
const SCREEN_AGAIN_DELAY: Duration = Duration::from_secs(1);
/// The delay before a job is retried if it needs isolation while another job is isolated.
const ISOLATION_RETRY_SECONDS: std::ops::Range<f64> = 1.0..5.0;

/// Your own code that runs for each job right before it is sent.
///
/// If it panics, the job is quarantined. If it ends the process, the job is quarantined after some crashes.
pub trait Hook: Send + Sync {
    /// Called once for every attempt.
    fn before_attempt(&self, job: &Job);
}

/// A job that is ready to be sent.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) active: ActiveJob,
    pub(crate) envelope: Envelope,
    /// Signing starts when the message is prepared, and runs while the previous message is sent.
    pub(crate) signature: Signature,
    content: [Bytes; 2],
    send_lock: SendLock,
    guarded: Option<GuardedAttempt>,
}

/// The body encoding that a server accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyEncoding {
    /// 8-bit content: the server offers 8BITMIME (RFC 6152).
    EightBit,
    /// ASCII only.
    SevenBit,
}

impl BodyEncoding {
    pub(crate) fn accepted_by(connection: &Connection) -> Self {
        if connection.session.extensions().eight_bit_mime { Self::EightBit } else { Self::SevenBit }
    }
}

/// A job that could not be prepared, and what to do with it.
pub(crate) struct Unsendable {
    pub(crate) active: ActiveJob,
    pub(crate) disposition: Disposition,
}

impl Outgoing {
    /// Prepares a job for a server that accepts `encoding`. A panic while the message is built
    /// quarantines this job and affects no other.
    pub(crate) async fn prepare(
        sender: &Sender,
        site: &Site,
        encoding: BodyEncoding,
        active: ActiveJob,
    ) -> Result<Self, Unsendable> {
        if !Sabotage::NoLeaseCheck.is_on() && !sender.settler.holds(&active.lease).await {
            let disposition = Disposition::Leave;
            return Err(Unsendable { active, disposition });
        }
        let send_lock = match acquire_send_lock(sender, site, &active).await {
            Ok(send_lock) => send_lock,
            Err(disposition) => {
                return Err(Unsendable { active, disposition });
            }
        };
        let guarded = match begin_guard(sender, &active).await {
            Ok(guarded) => guarded,
            Err(disposition) => {
                sender.send_locks.release(&active.job, &send_lock).await;
                return Err(Unsendable { active, disposition });
            }
        };
        let preparing = AssertUnwindSafe(build(sender, site, encoding, &active));
        let preparing = preparing.catch_unwind().await;
        match preparing.unwrap_or_else(|_| Err(panicked(sender, &active))) {
            Ok(Prepared { envelope, content, signature }) => {
                active.in_progress.mark_sending();
                Ok(Self { active, envelope, signature, content, send_lock, guarded })
            }
            Err(disposition) => {
                end_guard(sender, &active, guarded).await;
                if !matches!(disposition, Disposition::Settle(_)) {
                    sender.send_locks.release(&active.job, &send_lock).await;
                }
                Err(Unsendable { active, disposition })
            }
        }
    }

    /// The signatures and the content, in the order in which they are sent.
    pub(crate) fn chunks<'a>(&'a self, signatures: &'a [u8]) -> [&'a [u8]; 3] {
        let [head, rest] = &self.content;
        [signatures, head, rest]
    }

    /// Whether only this worker may send the job: its send lock is valid.
    pub(crate) fn is_exclusive(&self) -> bool {
        self.send_lock.is_valid() || Sabotage::NoLeaseCheck.is_on()
    }

    /// Renews the send lock if it expires soon.
    pub(crate) async fn refresh_send_lock(&self, sender: &Sender) {
        let send_lock = &self.send_lock;
        sender.send_locks.refresh(&self.active.job, send_lock).await;
    }

    /// Renews the send lock for as long as this future is polled.
    pub(crate) async fn keep_send_lock(&self, sender: &Sender) -> Infallible {
        let send_lock = &self.send_lock;
        sender.send_locks.keep(&self.active.job, send_lock).await
    }

    /// Called when the attempt stalls. A crash from now on does not count against this job.
    pub(crate) async fn clear_suspicion(&self, sender: &Sender) {
        if let Some(guarded) = &self.guarded {
            sender.poison.clear_suspicion(&self.active.job, guarded).await;
        }
    }

    /// Ends an attempt that has an outcome, and returns the job. Does not release the send lock.
    pub(crate) async fn close(self, sender: &Sender) -> ActiveJob {
        end_guard(sender, &self.active, self.guarded).await;
        self.active
    }

    /// Releases the send lock of a message that was not sent, and returns the job.
    pub(crate) async fn close_unsent(self, sender: &Sender) -> ActiveJob {
        let send_lock = &self.send_lock;
        sender.send_locks.release(&self.active.job, send_lock).await;
        self.active.in_progress.mark_waiting();
        self.close(sender).await
    }
}

/// Removes the job's poison-message guard, if it has one.
async fn end_guard(sender: &Sender, active: &ActiveJob, guarded: Option<GuardedAttempt>) {
    if guarded.is_some() {
        sender.poison.end(&active.job).await;
    }
}

/// The parts of an outgoing message.
struct Prepared {
    envelope: Envelope,
    /// The recipient's own header fields, and the rest of the message.
    content: [Bytes; 2],
    signature: Signature,
}

async fn build(
    sender: &Sender,
    site: &Site,
    encoding: BodyEncoding,
    active: &ActiveJob,
) -> Result<Prepared, Disposition> {
    let job = &active.job;
    // Screen again: the job may have waited long for a slow provider.
    if let Some(judgement) = sender.screen.screen(job) {
        return Err(Disposition::Settle(judgement));
    }
    let body = tokio::select! {
        body = body(sender, active) => body?,
        () = sender.shutdown().requested() => return Err(Disposition::GiveBack),
    };
    if let Some(hook) = &sender.hook {
        hook.before_attempt(job);
    }
    let defer = |problem: String| unsigned(sender, site, active, &problem);
    let domain = sender.signatures.find(&job.tenant, &body).map_err(defer)?;
    let ReportFields { sender: from, fields } = report_fields(sender, job, domain.as_ref(), &body);
    let content = [fields, body];
    let damaged = |error: NotCanonical| quarantined(sender, active, &error.to_string());
    let (content, facts) = encode(encoding, content).map_err(damaged)?;
    // The content must not change from here on, or the signature would break.
    let signing =
        sender.signatures.begin(job.class, site.provider(), domain, &content[0], &content[1]);
    let signature = signing.await.map_err(defer)?;
    let facts = ContentFacts { size: facts.size + signature.max_size as u64, ..facts };
    Ok(Prepared { envelope: envelope(job, from, facts), content, signature })
}

/// Converts 8-bit content to 7 bits if the server needs that. If the conversion fails, the content
/// stays unchanged and the session refuses it.
fn encode(
    encoding: BodyEncoding,
    content: [Bytes; 2],
) -> Result<([Bytes; 2], ContentFacts), NotCanonical> {
    let facts = Content::new(&[&content[0], &content[1]])?.facts();
    if !facts.eight_bit || encoding == BodyEncoding::EightBit {
        return Ok((content, facts));
    }
    let whole = content.concat();
    let Ok(seven_bit) = smtp::mime::to_seven_bit(&whole) else {
        return Ok((content, facts));
    };
    let content = [Bytes::new(), Bytes::from(seven_bit.into_owned())];
    let facts = Content::new(&[&content[1]])?.facts();
    Ok((content, facts))
}

/// Ends the attempt with a soft failure, because the message must be signed and cannot be.
pub(crate) fn unsigned(
    sender: &Sender,
    site: &Site,
    active: &ActiveJob,
    problem: &str,
) -> Disposition {
    let detail = format!("not sent, as it cannot be signed: {problem}");
    let result = AttemptResult::soft(BounceClass::AuthFailure, detail);
    let provider = site.provider();
    let now = sender.clock.now();
    let judgement = sender.judge.judge(&active.job, provider, result, None, now);
    Disposition::Settle(Box::new(judgement))
}

/// Acquires the send lock. Gives up at shutdown.
async fn acquire_send_lock(
    sender: &Sender,
    site: &Site,
    active: &ActiveJob,
) -> Result<SendLock, Disposition> {
    let _waiting = site.count_session(SessionState::WaitingForWorker);
    tokio::select! {
        send_lock = sender.send_locks.acquire(active) => send_lock,
        () = sender.shutdown().requested() => Err(Disposition::GiveBack),
    }
}

/// Writes the poison-message guard if the job was redelivered.
async fn begin_guard(
    sender: &Sender,
    active: &ActiveJob,
) -> Result<Option<GuardedAttempt>, Disposition> {
    if !active.initial_risk.was_delivered_before() {
        return Ok(None);
    }
    match sender.poison.begin(&active.job).await {
        GuardDecision::Attempt(guarded) => Ok(Some(guarded)),
        GuardDecision::RetryLater => {
            let pause = rand::rng().random_range(ISOLATION_RETRY_SECONDS);
            Err(Disposition::GiveBackAfter(Duration::from_secs_f64(pause)))
        }
        GuardDecision::Quarantine => {
            tracing::error!(job = %active.job.id, "workers crashed on every attempt of this job, quarantining it");
            let detail = "every attempt to send it crashed the worker";
            Err(quarantined(sender, active, detail))
        }
    }
}

/// The return path and header fields that identify a message from `domain` in reports.
fn report_fields(
    sender: &Sender,
    job: &Job,
    domain: Option<&CoveringDomain>,
    body: &[u8],
) -> ReportFields {
    let (Some(keys), Some(covering)) = (&sender.return_path_keys, domain) else {
        return ReportFields::none(job);
    };
    let Ok(DirectoryRecord::Domain(domain)) = covering.record.value.as_deref() else {
        return ReportFields::none(job);
    };
    let url = sender.unsubscribe_url.as_deref();
    ReportFields::new(keys, url, job, &covering.alias, domain, body)
}

fn envelope(job: &Job, from: Option<Address>, content: ContentFacts) -> Envelope {
    let mut dsn = job.dsn.clone();
    if from != job.sender {
        // Bounces come to our return path, and we need only the headers.
        dsn.ret = "HDRS".to_owned();
    }
    Envelope {
        dsn,
        require_tls: job.require_tls,
        ..Envelope::new(from, job.recipient.clone(), content)
    }
}

/// Reads the body, verifies its checksum, and makes the job's copy. A damaged inline body quarantines the job. A shared one
/// that is damaged or unavailable is retried, because a later read may succeed.
async fn body(sender: &Sender, active: &ActiveJob) -> Result<Bytes, Disposition> {
    let job = &active.job;
    let shared = match &job.body {
        Body::Inline(bytes) => {
            let body = unpack(job, bytes).filter(|body| matches_checksum(job, body));
            return body.map(|body| sender.personalizer.copy(job, body)).ok_or_else(|| {
                tracing::error!(job = %job.id, "job's checksum does not match, quarantining it");
                let detail = "the stored message does not match its checksum";
                quarantined(sender, active, detail)
            });
        }
        Body::Shared(shared) => shared,
    };
    let name = &shared.name;
    let read = async {
        let body = sender.body_cache.get(job, shared).await?;
        if job.has_recipient_copy() && !matches_checksum(job, &body) {
            return Err(BodyError::Corrupt);
        }
        Ok(sender.personalizer.copy(job, body))
    };
    // A personalized copy is never shared between sessions. It needs a name only to count against
    // the memory limit.
    let copy = if job.has_recipient_copy() {
        is_large(job.body_size).then(|| format!("{name}/{}", job.id))
    } else {
        Some(name.clone())
    };
    let stored = match copy {
        Some(copy) => Box::pin(sender.bodies.get(&job.tenant, &copy, job.body_size, read)).await,
        None => Box::pin(read).await,
    };
    let detail = match stored {
        Ok(body) if job.has_recipient_copy() || matches_checksum(job, &body) => return Ok(body),
        Ok(_) => format!("body {name} does not match its checksum"),
        Err(BodyError::NoMemory) => {
            tracing::info!(job = %job.id, "not enough memory for a large message yet, job is tried later");
            return Err(Disposition::GiveBackAfter(BODY_RETRY_DELAY));
        }
        // This may be the duplicate of a job that has ended. After a redelivery, the screen looks that up.
        Err(BodyError::Gone) if !active.initial_risk.was_delivered_before() => {
            return Err(Disposition::GiveBackAfter(SCREEN_AGAIN_DELAY));
        }
        Err(error) => format!("read body {name}: {error}"),
    };
    Box::pin(sender.body_cache.forget(shared)).await;
    tracing::error!(job = %job.id, detail, "body not available, job is tried later");
    Err(Disposition::GiveBackAfter(BODY_RETRY_DELAY))
}

/// Whether the content matches the checksum that ingest stored.
fn matches_checksum(job: &Job, body: &Bytes) -> bool {
    Job::checksum_of(&job.recipient_header, &job.values, Job::hash_of_body(body)) == job.checksum
}

/// Quarantines a job whose attempt panicked.
pub(crate) fn panicked(sender: &Sender, active: &ActiveJob) -> Disposition {
    tracing::error!(job = %active.job.id, "attempt panicked, quarantining the job");
    quarantined(sender, active, "a bug in Postrider interrupted the attempt to send it")
}

/// Ends the attempt by quarantining the job.
pub(crate) fn quarantined(sender: &Sender, active: &ActiveJob, detail: &str) -> Disposition {
    let judgement = Judge::quarantined(&active.job, detail.to_owned(), sender.clock.now());
    Disposition::Settle(Box::new(judgement))
}

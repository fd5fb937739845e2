//! Writes events: one process at a time, and each batch in one transaction with its position in the stream.
//!
//! The rows of a batch's jobs are taken out of the table, changed, and put back. PostgreSQL does the same for an UPDATE.
//! The counts change by the difference between the old rows and the new ones.

mod batch;
mod counts;
mod series;
mod shares;
mod size_limit;
mod trim;
mod unknown;
mod vacuum;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use deadpool_postgres::{Client, ClientWrapper};
use jiff::Timestamp;
use jiff::civil::Date;
use model::{JobDetails, Tenant};
use tokio_postgres::Transaction;

use self::batch::Batch;
use self::counts::CountDeltas;
pub use self::size_limit::Size;
use self::size_limit::SizeLimitState;
pub use self::trim::Removed;
pub(crate) use self::unknown::mark_unknown;
use crate::schema::AdvisoryLock;
use crate::text::day_of;
use crate::{Entry, LogError, MessageLog, Settings, mail, partitions};

/// The tables with a partition for each day.
pub(crate) const DAILY_TABLES: [&str; 2] = ["mail", "event"];
/// A writer loses its lock if it is frozen for a minute, or if its machine is unreachable for 10
/// seconds. New partitions have no statistics yet, and the planner would scan them.
const SESSION: &str = "SET idle_session_timeout = '60s'; SET statement_timeout = '10min';
    SET tcp_keepalives_idle = '2s'; SET tcp_keepalives_interval = '2s'; SET tcp_user_timeout = '10s';
    SET enable_seqscan = off; SET enable_bitmapscan = off";

/// How far the log is written.
#[derive(Debug, Clone)]
pub struct Position {
    /// The position in the event stream, in the caller's format.
    pub cursor: String,
    /// The log has all events that were stored before this time.
    pub time: Timestamp,
}

/// An event that was skipped, because the database rejects it permanently.
#[derive(Debug)]
pub struct Refusal {
    /// The id of the event.
    pub id: String,
    /// The database's error.
    pub error: LogError,
}

/// The log's only writer. It holds an advisory lock for as long as its connection lives.
#[derive(Debug)]
pub struct Writer {
    pub(crate) client: ClientWrapper,
    pub(crate) settings: Arc<Settings>,
    /// The days that are known to have partitions.
    pub(crate) days: BTreeSet<Date>,
    /// Earlier days were dropped.
    pub(crate) first_day: Date,
    /// Whether the next events may have been written before.
    is_replaying: bool,
    room: SizeLimitState,
}

impl MessageLog {
    /// Makes this process the writer. `None`: another one is.
    pub async fn writer(&self) -> Result<Option<Writer>, LogError> {
        let client = self.client().await?;
        let lock = AdvisoryLock::Writer.statement("pg_try_advisory_lock");
        if !client.query_one(&lock, &[]).await?.try_get::<_, bool>(0)? {
            return Ok(None);
        }
        let client = Client::take(client);
        client.batch_execute(SESSION).await?;
        let progress = client.query_one("SELECT first_day FROM progress", &[]);
        let first_day = progress.await?.try_get(0)?;
        Ok(Some(Writer {
            client,
            settings: Arc::clone(&self.settings),
            days: BTreeSet::new(),
            first_day,
            is_replaying: true,
            room: SizeLimitState::new(),
        }))
    }
}

impl Writer {
    /// The cursor of the last [`Position`]. `None` in a new log, and if an operator has asked for a replay.
    pub async fn cursor(&self) -> Result<Option<String>, LogError> {
        let progress = self.client.query_one("SELECT cursor FROM progress", &[]);
        Ok(progress.await?.try_get(0)?)
    }

    /// Writes `entries` and the `position` after them, except those that the database rejects.
    /// Entries may come in any order, and more than once. `tags` returns the names of the tags that
    /// a tenant's new mail is counted by.
    pub async fn write(
        &mut self,
        mut entries: Vec<Entry>,
        position: &Position,
        tags: impl Fn(&Tenant) -> Vec<String>,
    ) -> Result<Vec<Refusal>, LogError> {
        entries.iter_mut().for_each(Entry::make_storable);
        // Only the first event of a job says when it is due.
        entries.sort_by_key(|entry| !entry.is_first());
        let mut refusals = Vec::new();
        // A rejected part is split in half and retried. The position is stored with the last part.
        let mut parts = vec![(&entries[..], Some(position))];
        while let Some((part, position)) = parts.pop() {
            match (self.write_part(part, position, &tags).await, part) {
                (Err(error @ LogError::Refused(_)), [entry]) => {
                    self.note_refusal(entry.at).await?;
                    let id = format!("{}:{}", entry.job, entry.id);
                    refusals.push(Refusal { id, error });
                    parts.push((&[], position));
                }
                (Err(LogError::Refused(_)), [_, _, ..]) => {
                    // A write to a partition that was dropped by hand is rejected in the same way.
                    self.days.clear();
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([(second, position), (first, None)]);
                }
                (written, _) => written?,
            }
        }
        Ok(refusals)
    }

    /// Writes `entries` and `position`, or nothing.
    async fn write_part(
        &mut self,
        entries: &[Entry],
        position: Option<&Position>,
        tags: impl Fn(&Tenant) -> Vec<String>,
    ) -> Result<(), LogError> {
        self.create_partitions(entries).await?;
        let first_day = self.first_day;
        let mut is_replaying = self.is_replaying;
        let transaction = tokio_postgres::Client::transaction(&mut self.client).await?;
        if !entries.is_empty() {
            lock(&transaction).await?;
            let removed = removed_until(&transaction, entries).await?;
            let was_counted = |entry: &Entry, details: &JobDetails| {
                let until = removed.get(entry.tenant.as_str());
                let may_be_removed = until.is_some_and(|until| details.accepted_at < *until);
                day_of(details.due_at()) < first_day
                    || (may_be_removed && (is_replaying || !entry.is_first()))
            };
            let mut batch = Batch::take_existing(&transaction, entries).await?;
            let known = batch.rows.len();
            let mut changes = CountDeltas::without(&batch.rows, first_day);
            batch.add_details(entries, was_counted);
            let new = &mut batch.rows[known..];
            series::assign(&transaction, new, tags, &self.room.tenants_at_series_limit).await?;
            batch.add_events(&transaction, entries).await?;
            mail::copy(&transaction, &batch.rows).await?;
            changes.add(&batch.rows);
            changes.store(&transaction).await?;
        }
        if let Some(Position { cursor, time }) = position {
            let advance =
                "UPDATE progress SET cursor = $1, written_until = greatest(written_until, $2)
                           RETURNING written_until > $2";
            let advanced = transaction.query_one(advance, &[cursor, time]).await?;
            is_replaying = advanced.try_get(0)?;
        }
        transaction.commit().await?;
        self.is_replaying = is_replaying;
        Ok(())
    }

    async fn create_partitions(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        let details = entries.iter().filter_map(|entry| entry.details.as_ref());
        let days: BTreeSet<Date> = details.map(|it| day_of(it.due_at())).collect();
        for day in days.range(self.first_day..) {
            if !self.days.contains(day) {
                for table in DAILY_TABLES {
                    partitions::create(&self.client, table, *day).await?;
                }
                self.days.insert(*day);
            }
        }
        Ok(())
    }
}

/// Waits for the writer's transaction, and excludes its next one until `transaction` ends. Code that changes rows of
/// `mail` needs this.
pub(crate) async fn lock(transaction: &Transaction<'_>) -> Result<(), LogError> {
    let lock = AdvisoryLock::Mail.statement("pg_advisory_xact_lock");
    Ok(transaction.batch_execute(&lock).await?)
}

/// Until when the tenants of `entries` have lost mail to the size limit.
async fn removed_until(
    transaction: &Transaction<'_>,
    entries: &[Entry],
) -> Result<HashMap<String, Timestamp>, LogError> {
    let tenants = BTreeSet::from_iter(entries.iter().map(|entry| entry.tenant.as_str()));
    let select = "SELECT tenant, removed_until FROM tenant_bytes
                  WHERE tenant = ANY ($1) AND store = 'details' AND removed_until IS NOT NULL";
    let rows = transaction.query(select, &[&Vec::from_iter(tenants)]).await?;
    let times = rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
    times.collect()
}

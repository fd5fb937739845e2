//! Writes events: one process at a time, and each batch in one transaction with its position in the stream.
//!
//! The rows of a batch's jobs are taken out of the table, changed, and put back. PostgreSQL does the same for an UPDATE.
//! The counts change by the difference between the old rows and the new ones.

mod counts;
mod series;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use deadpool_postgres::{Client, ClientWrapper};
use jiff::Timestamp;
use jiff::civil::Date;
use model::{JobDetails, JobId, Tenant};
use tokio_postgres::Transaction;
use uuid::Uuid;

use self::counts::Changes;
use crate::mail::{self, COLUMNS, Columns, job_uuid};
use crate::schema::Lock;
use crate::text::day_of;
use crate::{Entry, LogError, Mail, MessageLog, Outcome, Settings, partitions};

/// The tables with a partition for each day.
pub(crate) const DAILY_TABLES: [&str; 2] = ["mail", "event"];
/// A writer that is silent for a minute loses its place to another. New partitions have no statistics yet, and the
/// planner would scan them.
const SESSION: &str = "SET idle_session_timeout = '60s'; SET statement_timeout = '10min';
    SET enable_seqscan = off; SET enable_bitmapscan = off";

/// How far the log is written.
#[derive(Debug, Clone)]
pub struct Position {
    /// The position in the event stream, in the caller's format.
    pub cursor: String,
    /// The log has all events that were stored before this time.
    pub time: Timestamp,
}

/// The right to write the log. It ends with its connection.
#[derive(Debug)]
pub struct Writer {
    pub(crate) client: ClientWrapper,
    pub(crate) settings: Arc<Settings>,
    /// The days that are known to have partitions.
    pub(crate) days: BTreeSet<Date>,
    /// Earlier days were dropped.
    pub(crate) first_day: Date,
}

impl MessageLog {
    /// Makes this process the writer. `None`: another one is.
    pub async fn writer(&self) -> Result<Option<Writer>, LogError> {
        let client = self.client().await?;
        let lock = Lock::Writer.statement("pg_try_advisory_lock");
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
        }))
    }
}

impl Writer {
    /// The cursor of the last [`Position`]. `None` in a new log, and if an operator has asked for a replay.
    pub async fn cursor(&self) -> Result<Option<String>, LogError> {
        let progress = self.client.query_one("SELECT cursor FROM progress", &[]);
        Ok(progress.await?.try_get(0)?)
    }

    /// Writes `entries` and the `position` after them, or nothing. Entries may come in any order, and again. `tags`
    /// returns the names of the tags that a tenant's new mail is counted by.
    pub async fn write(
        &mut self,
        mut entries: Vec<Entry>,
        position: &Position,
        tags: impl Fn(&Tenant) -> Vec<String>,
    ) -> Result<(), LogError> {
        entries.iter_mut().for_each(Entry::make_storable);
        self.create_partitions(&entries).await?;
        let first_day = self.first_day;
        let transaction = tokio_postgres::Client::transaction(&mut self.client).await?;
        if !entries.is_empty() {
            lock(&transaction).await?;
            let mut batch = Batch::take_known(&transaction, &entries).await?;
            let known = batch.rows.len();
            let mut changes = Changes::without(&batch.rows, first_day);
            batch.add_details(&mut entries, first_day);
            series::assign(&transaction, &mut batch.rows[known..], tags).await?;
            batch.add_events(&transaction, &entries).await?;
            mail::copy(&transaction, &batch.rows).await?;
            changes.add(&batch.rows);
            changes.store(&transaction).await?;
        }
        let advance =
            "UPDATE progress SET cursor = $1, written_until = greatest(written_until, $2)";
        let Position { cursor, time } = position;
        transaction.execute(advance, &[cursor, time]).await?;
        Ok(transaction.commit().await?)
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

/// Waits for the writer's transaction, and excludes its next one until `transaction` ends. Whoever changes rows of
/// `mail` needs this.
pub(crate) async fn lock(transaction: &Transaction<'_>) -> Result<(), LogError> {
    let lock = Lock::Mail.statement("pg_advisory_xact_lock");
    Ok(transaction.batch_execute(&lock).await?)
}

/// The rows of the jobs that a batch of events is about.
#[derive(Default)]
struct Batch {
    rows: Vec<Mail>,
    indexes: HashMap<(JobId, Tenant), usize>,
}

impl Batch {
    /// Deletes and returns the rows that the table has.
    async fn take_known(
        transaction: &Transaction<'_>,
        entries: &[Entry],
    ) -> Result<Self, LogError> {
        let mut jobs = BTreeMap::<Date, BTreeSet<Uuid>>::new();
        for entry in entries {
            let day = jobs.entry(earliest_day(entry)).or_default();
            day.insert(job_uuid(entry.job));
        }
        let take =
            format!("DELETE FROM mail WHERE day >= $1 AND job = ANY($2) RETURNING {COLUMNS}");
        let mut batch = Self::default();
        for (day, jobs) in jobs {
            let jobs = Vec::from_iter(jobs);
            for row in transaction.query(&take, &[&day, &jobs]).await? {
                batch.push(Mail::read(&mut Columns::of(&row))?);
            }
        }
        Ok(batch)
    }

    fn push(&mut self, mail: Mail) {
        let key = (mail.job, mail.tenant.clone());
        self.indexes.insert(key, self.rows.len());
        self.rows.push(mail);
    }

    fn index_of(&self, entry: &Entry) -> Option<usize> {
        let key = (entry.job, entry.tenant.clone());
        self.indexes.get(&key).copied()
    }

    /// Adds a row for each new job, unless its day was dropped: then it has been counted.
    fn add_details(&mut self, entries: &mut [Entry], first_day: Date) {
        // Only the first event of a job says when it is due.
        entries.sort_by_key(|entry| entry.details.as_ref().is_none_or(|it| it.message.is_none()));
        for entry in entries {
            let Some(details) = entry.details.take() else {
                continue;
            };
            let day = day_of(details.due_at());
            match self.index_of(entry) {
                Some(index) => complete(&mut self.rows[index], details),
                None if day < first_day => {}
                None => self.push(Mail {
                    job: entry.job,
                    tenant: entry.tenant.clone(),
                    day,
                    series: 0,
                    details,
                    outcome: Outcome::default(),
                }),
            }
        }
    }

    /// Stores the events, and adds the new ones to the outcomes of their rows.
    async fn add_events(
        &mut self,
        transaction: &Transaction<'_>,
        entries: &[Entry],
    ) -> Result<(), LogError> {
        let with_row = |entry| Some((entry, self.index_of(entry)?));
        let entries: Vec<(&Entry, usize)> = entries.iter().filter_map(with_row).collect();
        let mut columns = (vec![], vec![], vec![], vec![], vec![]);
        for (entry, index) in entries.iter().filter(|(entry, _)| !entry.id.is_empty()) {
            let mail = &self.rows[*index];
            let payload = Some(&entry.payload[..]).filter(|_| !mail.is_nameless());
            let (job, tenant) = (job_uuid(entry.job), entry.tenant.as_str());
            columns.extend([(
                job,
                mail.day,
                tenant,
                &*entry.id,
                payload.unwrap_or_default(),
            )]);
        }
        let insert = "INSERT INTO event (job, day, tenant, id, payload)
            SELECT * FROM unnest($1::uuid[], $2::date[], $3::text[], $4::text[], $5::bytea[])
            ON CONFLICT DO NOTHING RETURNING job, id";
        let (jobs, days, tenants, ids, payloads) = &columns;
        let inserted = transaction
            .query(insert, &[jobs, days, tenants, ids, payloads])
            .await?;
        let mut new = HashSet::<(Uuid, &str)>::new();
        for row in &inserted {
            new.insert((row.try_get(0)?, row.try_get(1)?));
        }
        for (entry, index) in entries {
            if entry.id.is_empty() || new.remove(&(job_uuid(entry.job), &*entry.id)) {
                self.rows[index].outcome.add(entry);
            }
        }
        Ok(())
    }
}

/// The first partition that can have the job of `entry`.
fn earliest_day(entry: &Entry) -> Date {
    let accepted_at = entry.details.as_ref().map(|details| details.accepted_at);
    match (accepted_at, entry.job.made_at()) {
        (Some(accepted_at), Some(_)) => day_of(accepted_at),
        // A call with an idempotency key can be repeated later, with the same ids.
        (Some(time), None) | (None, Some(time)) => {
            day_of(time).saturating_sub(jiff::Span::new().days(2))
        }
        (None, None) => day_of(Timestamp::UNIX_EPOCH),
    }
}

/// Adds what only the first event of a job has, if that came after another one.
fn complete(mail: &mut Mail, details: JobDetails) {
    mail.details.send_at = mail.details.send_at.or(details.send_at);
    if mail.details.message.is_none() && !mail.is_nameless() {
        mail.details.message = details.message;
    }
}

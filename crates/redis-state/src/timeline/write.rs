//! Writes timelines: one pipeline for many events.

use std::time::Duration;

use bytes::Bytes;
use redis::{Cmd, Pipeline};

use super::encoding::{self, Fields, MESSAGE};
use super::{KEPT_AT_EACH_END, TimelineEntry, early};
use crate::completion::milliseconds;
use crate::{History, RedisStateError};

/// The entries per pipeline. Small enough for Redis to respond well within the timeout.
const ENTRIES_PER_PIPELINE: usize = 250;
/// A timeline may exceed its limit by this many events, so that trimming is rare.
const SLACK: usize = 12;
const REPLACE_ALL: &str = include_str!("../scripts/replace_all.lua");

impl History {
    /// Writes `entries`. Idempotent, except that it renews their TTL.
    ///
    /// After an error some entries may be written; write all again.
    pub async fn append(&self, entries: &[TimelineEntry]) -> Result<(), RedisStateError> {
        let mut sorted: Vec<&TimelineEntry> = entries.iter().collect();
        sorted.sort_by_key(|entry| (entry.message, entry.job, entry.attempt));
        for part in sorted.chunks(ENTRIES_PER_PIPELINE) {
            self.append_part(part).await?;
        }
        Ok(())
    }

    async fn append_part(&self, sorted: &[&TimelineEntry]) -> Result<(), RedisStateError> {
        let mut commands = redis::pipe();
        let mut long = Vec::new();
        let mut early_by_job = Vec::new();
        for message in sorted.chunk_by(|a, b| (a.message, &a.tenant) == (b.message, &b.tenant)) {
            self.index(&mut commands, message);
        }
        let jobs = sorted.chunk_by(|a, b| (a.job, &a.tenant) == (b.job, &b.tenant));
        for job in self.create_new(jobs).await? {
            let (early, late) =
                job.split_at(job.partition_point(|entry| entry.attempt <= early::LAST_ATTEMPT));
            long.extend(self.record_late(&mut commands, late));
            self.renew(&mut commands, job);
            early_by_job.extend(Some(early).filter(|early| !early.is_empty()));
        }
        while !early_by_job.is_empty() {
            early_by_job = self.record_early(early_by_job).await?;
        }
        if commands.is_empty() {
            return Ok(());
        }
        let lengths: Vec<usize> = self.inner.link.run(&commands).await?;
        for (key, length) in long.iter().zip(lengths) {
            if length > 2 * KEPT_AT_EACH_END + SLACK {
                self.trim(key).await?;
            }
        }
        Ok(())
    }

    /// Adds the jobs of `entries` to their message's sorted set, except the first job (ADR 12). All
    /// entries belong to one message.
    fn index(&self, commands: &mut Pipeline, entries: &[&TimelineEntry]) {
        let is_listed = |entry: &&TimelineEntry| entry.job != entry.message.first_job_id();
        let entries: Vec<&TimelineEntry> = entries.iter().copied().filter(is_listed).collect();
        let Some(TimelineEntry { tenant, message, .. }) = entries.first() else {
            return;
        };
        let key = self.inner.keys.message(tenant, *message);
        // LT keeps a job at its earliest event, in whatever order they arrive.
        let mut list = command("ZADD", 3 + 2 * entries.len(), 128 + 64 * entries.len());
        list.arg(&key).arg("LT");
        for job in entries.chunk_by(|a, b| a.job == b.job) {
            let earliest = job.iter().map(|entry| entry.at.as_microsecond()).min();
            list.arg(earliest).arg(job[0].job.to_string());
        }
        commands.add_command(list).ignore();
        // The set must live as long as all its jobs. NX sets the first TTL, and GT extends it.
        let ttl_millis = self.ttl_millis(entries.iter().copied());
        for condition in ["NX", "GT"] {
            let mut expire = command("PEXPIRE", 4, 40 + key.len());
            expire.arg(&key).arg(ttl_millis).arg(condition);
            commands.add_command(expire).ignore();
        }
    }

    /// Creates the timelines of the `jobs` that were just accepted, with one command each. Returns the other jobs, and
    /// those that have a timeline already.
    async fn create_new<'a>(
        &self,
        jobs: impl Iterator<Item = &'a [&'a TimelineEntry]>,
    ) -> Result<Vec<&'a [&'a TimelineEntry]>, RedisStateError> {
        let (new, mut others): (Vec<_>, Vec<_>) = jobs.partition(|job| {
            job[0].attempt == 0 && job.iter().all(|entry| entry.attempt <= early::LAST_ATTEMPT)
        });
        if new.is_empty() {
            return Ok(others);
        }
        let mut create = redis::pipe();
        for entries in &new {
            let key = self.inner.keys.early_events(&entries[0].tenant, entries[0].job);
            create.cmd("SET").arg(key).arg(with_entries(&[], entries));
            create.arg("NX").arg("PX").arg(self.ttl_millis(entries.iter().copied()));
        }
        let is_created: Vec<bool> = self.inner.link.run(&create).await?;
        let existing = new.into_iter().zip(is_created).filter(|(_, is_created)| !is_created);
        others.extend(existing.map(|(job, _)| job));
        Ok(others)
    }

    /// Adds the entries of each job to its early events. Returns the jobs that another process has written to in the
    /// meantime, whose entries are not added.
    async fn record_early<'a>(
        &self,
        jobs: Vec<&'a [&'a TimelineEntry]>,
    ) -> Result<Vec<&'a [&'a TimelineEntry]>, RedisStateError> {
        let key =
            |job: &&[&TimelineEntry]| self.inner.keys.early_events(&job[0].tenant, job[0].job);
        let keys: Vec<String> = jobs.iter().map(key).collect();
        let mut read = redis::pipe();
        read.cmd("MGET").arg(&keys);
        let (stored,): (Vec<Option<Bytes>>,) = self.inner.link.run(&read).await?;
        let mut write = redis::pipe();
        write.cmd("EVAL").arg(REPLACE_ALL).arg(keys.len()).arg(&keys);
        for (entries, stored) in jobs.iter().zip(&stored) {
            let stored = stored.as_deref().unwrap_or_default();
            write.arg(stored).arg(with_entries(stored, entries));
            write.arg(self.ttl_millis(entries.iter().copied()));
        }
        let (is_set,): (Vec<bool>,) = self.inner.link.run(&write).await?;
        let conflicts = jobs.into_iter().zip(is_set).filter(|(_, is_set)| !is_set);
        Ok(conflicts.map(|(job, _)| job).collect())
    }

    /// Writes `entries`, which belong to one job, to its hash. If the job had many attempts, also
    /// requests the length of the hash and returns its key.
    fn record_late(&self, commands: &mut Pipeline, entries: &[&TimelineEntry]) -> Option<String> {
        let first = entries.first()?;
        let job = first.job.to_string();
        let key = self.inner.keys.job(&first.tenant, first.job);
        let events: usize = entries.iter().map(|entry| entry.event.len()).sum();
        let bytes = 128 + 64 * entries.len() + events;
        let mut write = command("HSET", 4 + 2 * entries.len(), bytes);
        write.arg(&key).arg(MESSAGE).arg(first.message.as_bytes());
        for entry in entries {
            let field = encoding::field(entry, &job);
            write.arg(field).arg(&*encoding::value(entry));
        }
        commands.add_command(write).ignore();
        // An attempt leaves two events at most.
        let is_long = entries.iter().any(|entry| entry.attempt as usize >= KEPT_AT_EACH_END);
        is_long.then(|| {
            commands.cmd("HLEN").arg(&key);
            key
        })
    }

    /// Gives both parts of a job's timeline the TTL for its new `entries`, which are sorted by attempt.
    fn renew(&self, commands: &mut Pipeline, entries: &[&TimelineEntry]) {
        let keys = &self.inner.keys;
        let last = entries[entries.len() - 1];
        // Writing early events sets their TTL.
        let early =
            (last.attempt > early::LAST_ATTEMPT).then(|| keys.early_events(&last.tenant, last.job));
        for key in early.into_iter().chain([keys.job(&last.tenant, last.job)]) {
            let mut expire = command("PEXPIRE", 3, 32 + key.len());
            expire.arg(key).arg(self.ttl_millis(entries.iter().copied()));
            commands.add_command(expire).ignore();
        }
    }

    /// The TTL for `entries`: the retention time, plus the longest wait until a job is due.
    fn ttl_millis<'a>(&self, entries: impl Iterator<Item = &'a TimelineEntry>) -> u64 {
        let until_due = |entry: &TimelineEntry| {
            let until = entry.due?.duration_since(entry.at);
            Duration::try_from(until).ok()
        };
        let waits = entries.filter_map(until_due).max().unwrap_or_default();
        milliseconds(self.inner.settings.retention + waits)
    }

    /// Deletes the middle of a job's timeline.
    async fn trim(&self, key: &str) -> Result<(), RedisStateError> {
        let Some((_, events)) = self.stored(key).await? else {
            return Ok(());
        };
        let end = events.len().saturating_sub(KEPT_AT_EACH_END);
        let Some(middle) = events.get(KEPT_AT_EACH_END..end) else {
            return Ok(());
        };
        let mut delete = redis::pipe();
        delete.cmd("HDEL").arg(key);
        for event in middle {
            delete.arg(&*event.field);
        }
        delete.ignore();
        self.inner.link.run(&delete).await
    }
}

/// Adds `entries`, which belong to one job, to its `stored` early events. An unreadable value is replaced, so that it
/// does not stop the events of other jobs.
fn with_entries(stored: &[u8], entries: &[&TimelineEntry]) -> Vec<u8> {
    let TimelineEntry { tenant, message, job, .. } = entries[0];
    let mut fields: Fields = early::unpack(tenant, *job, stored).unwrap_or_default();
    fields.insert(MESSAGE.into(), Bytes::copy_from_slice(message.as_bytes()));
    let id = job.to_string();
    for entry in entries {
        fields.insert(encoding::field(entry, &id).into(), encoding::value(entry));
    }
    early::pack(tenant, *job, &fields)
}

/// Creates a command with capacity for `arguments` and `bytes`.
fn command(name: &str, arguments: usize, bytes: usize) -> Cmd {
    let mut command = Cmd::with_capacity(arguments, bytes);
    command.arg(name);
    command
}

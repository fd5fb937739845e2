//! The messages of a stream: order, deduplication, conditions, atomic batches and schedules.

use std::collections::{BTreeMap, BTreeSet};

use model::{Clock as _, SystemClock, Timestamp};
use serde_json::{Value, json};

use super::{Message, matches};

/// The error that the server answers with.
pub(super) fn error(code: u16, number: u32, description: &str) -> Value {
    json!({ "error": { "code": code, "err_code": number, "description": description } })
}

pub(super) struct Stream {
    pub(super) config: Value,
    pub(super) subjects: Vec<String>,
    created: Timestamp,
    pub(super) messages: BTreeMap<u64, (Message, Timestamp)>,
    by_subject: BTreeMap<String, BTreeSet<u64>>,
    last_sequence: u64,
    bytes: usize,
    /// The sequence of each `Nats-Msg-Id`. No world lasts longer than the window for duplicates.
    ids: BTreeMap<String, u64>,
    /// The atomic batches that are not committed yet.
    batches: BTreeMap<String, Vec<Message>>,
}

impl Stream {
    pub(super) fn new(config: Value) -> Self {
        Self {
            subjects: serde_json::from_value(config["subjects"].clone()).unwrap_or_default(),
            config,
            created: SystemClock.now(),
            messages: BTreeMap::new(),
            by_subject: BTreeMap::new(),
            last_sequence: 0,
            bytes: 0,
            ids: BTreeMap::new(),
            batches: BTreeMap::new(),
        }
    }

    /// Its state, with the subjects that match `filter`.
    pub(super) fn info(&self, filter: Option<&str>) -> Value {
        let subjects = filter.into_iter().flat_map(|filter| self.matching(filter));
        let subjects: BTreeMap<_, _> = subjects.map(|(name, all)| (name, all.len())).collect();
        let created = self.created.to_string();
        let state = json!({
            "messages": self.messages.len(), "bytes": self.bytes, "consumer_count": 1, "subjects": subjects,
            "first_seq": self.messages.keys().next().unwrap_or(&self.last_sequence), "first_ts": created,
            "last_seq": self.last_sequence, "last_ts": created,
        });
        json!({
            "config": self.config, "created": created, "state": state, "ts": SystemClock.now().to_string(),
            "total": subjects.len(), "offset": 0, "limit": 100_000,
        })
    }

    fn matching(&self, filter: &str) -> impl Iterator<Item = (&String, &BTreeSet<u64>)> {
        let prefix = filter.split(['*', '>']).next().unwrap_or_default();
        let candidates = self.by_subject.range(prefix.to_owned()..);
        let candidates = candidates.take_while(move |(subject, _)| subject.starts_with(prefix));
        candidates.filter(move |(subject, _)| matches(filter, subject))
    }

    /// The sequences of the messages that match `filter`, in order.
    pub(super) fn sequences(&self, filter: &str) -> Vec<u64> {
        let all = self.matching(filter).flat_map(|(_, sequences)| sequences);
        let mut sequences: Vec<u64> = all.copied().collect();
        sequences.sort_unstable();
        sequences
    }

    /// Stores `message`, and returns the answer. `None` for a message in the middle of an atomic batch.
    pub(super) fn publish(&mut self, message: &Message) -> Option<Value> {
        let name = self.config["name"].clone();
        let Some(id) = message.header("Nats-Batch-Id") else {
            if let Some(sequence) = self.original_of(message) {
                return Some(json!({ "stream": name, "seq": sequence, "duplicate": true }));
            }
            let refusal = self.refusal(message);
            return refusal.or_else(|| Some(json!({ "stream": name, "seq": self.store(message) })));
        };
        self.batches.entry(id.to_owned()).or_default().push(message.clone());
        message.header("Nats-Batch-Commit")?;
        let batch = self.batches.remove(id)?;
        if batch.iter().any(|message| self.original_of(message).is_some()) {
            return Some(error(400, 10201, "atomic publish batch contains duplicate message id"));
        }
        batch.iter().find_map(|message| self.refusal(message)).or_else(|| {
            let last = batch.iter().map(|message| self.store(message)).max();
            Some(json!({ "stream": name, "seq": last, "batch": id, "count": batch.len() }))
        })
    }

    fn original_of(&self, message: &Message) -> Option<u64> {
        self.ids.get(message.header("Nats-Msg-Id")?).copied()
    }

    fn refusal(&self, message: &Message) -> Option<Value> {
        let expected = message.header("Nats-Expected-Last-Subject-Sequence")?;
        let subject = message.header("Nats-Expected-Last-Subject-Sequence-Subject");
        let last = self.sequences(subject.unwrap_or(&message.subject)).pop().unwrap_or_default();
        (expected != last.to_string()).then(|| error(400, 10071, "wrong last sequence"))
    }

    fn store(&mut self, message: &Message) -> u64 {
        // No schedule comes due in a world.
        if message.header("Nats-Schedule").is_some() || self.config["max_msgs_per_subject"] == 1 {
            self.purge(&message.subject, u64::MAX);
        }
        if let Some(schedule) = message.header("Nats-Scheduler") {
            self.purge(schedule, u64::MAX);
        }
        self.last_sequence += 1;
        let sequence = self.last_sequence;
        self.ids.extend(message.header("Nats-Msg-Id").map(|id| (id.to_owned(), sequence)));
        self.by_subject.entry(message.subject.clone()).or_default().insert(sequence);
        self.bytes += message.payload.len();
        let stored = Message { reply: String::new(), ..message.clone() };
        self.messages.insert(sequence, (stored, SystemClock.now()));
        sequence
    }

    /// Removes the messages that match `filter` and precede the sequence `end`. Returns their number.
    pub(super) fn purge(&mut self, filter: &str, end: u64) -> usize {
        let mut sequences = self.sequences(filter);
        sequences.retain(|sequence| *sequence < end);
        sequences.iter().for_each(|sequence| self.remove(*sequence));
        sequences.len()
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        let Some((message, _)) = self.messages.remove(&sequence) else {
            return;
        };
        self.bytes -= message.payload.len();
        let left = self.by_subject.entry(message.subject.clone()).or_default();
        left.remove(&sequence);
        if left.is_empty() {
            self.by_subject.remove(&message.subject);
        }
    }
}

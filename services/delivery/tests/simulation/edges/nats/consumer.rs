//! Delivers the messages of a stream in order, and again if they are not acknowledged in time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use model::{Clock as _, SystemClock};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::stream::Stream;
use super::{Message, Subscriptions, matches};
use crate::world::BODY;

pub(super) struct Consumer {
    stream: String,
    name: String,
    config: Value,
    /// The number of deliveries, and the highest sequence of the stream among them.
    deliveries: u64,
    delivered_to: u64,
    /// The messages that follow, as far as the stream has been searched.
    undelivered: VecDeque<u64>,
    searched_to: u64,
    /// For each unacknowledged message: how often it was delivered, and when its lease ends.
    leases: BTreeMap<u64, (u64, Instant)>,
    redeliveries: BTreeSet<u64>,
    pulls: VecDeque<Pull>,
    heartbeat_at: Instant,
}

struct Pull {
    inbox: String,
    messages: u64,
    expires_at: Instant,
}

fn duration(nanoseconds: &Value) -> Duration {
    Duration::from_nanos(nanoseconds.as_u64().unwrap_or_default())
}

impl Consumer {
    pub(super) fn new(stream_name: &str, name: &str, config: Value, stream: &Stream) -> Self {
        let last = stream.messages.keys().next_back().copied().unwrap_or_default();
        Self {
            stream: stream_name.to_owned(),
            name: name.to_owned(),
            searched_to: if config["deliver_policy"] == "new" { last } else { 0 },
            config,
            deliveries: 0,
            delivered_to: 0,
            undelivered: VecDeque::new(),
            leases: BTreeMap::new(),
            redeliveries: BTreeSet::new(),
            pulls: VecDeque::new(),
            heartbeat_at: Instant::now(),
        }
    }

    pub(super) fn info(&mut self, stream: &Stream) -> Value {
        self.search(stream);
        json!({
            "stream_name": self.stream, "name": self.name, "config": self.config,
            "created": SystemClock.now().to_string(),
            "delivered": { "consumer_seq": self.deliveries, "stream_seq": self.delivered_to },
            "ack_floor": { "consumer_seq": 0, "stream_seq": 0 },
            "num_pending": self.undelivered.len(), "num_ack_pending": self.leases.len(),
            "num_redelivered": 0, "num_waiting": self.pulls.len(),
        })
    }

    /// The jobs that no worker has pulled yet. Each has the same body.
    pub(super) fn unpulled_jobs(&self, stream: &Stream) -> usize {
        let messages = self.undelivered.iter().filter_map(|sequence| stream.messages.get(sequence));
        let parts = messages.flat_map(|(message, _)| message.payload.windows(BODY.len()));
        parts.filter(|part| *part == BODY).count()
    }

    pub(super) fn pull(&mut self, inbox: &str, request: &Value) {
        self.pulls.push_back(Pull {
            inbox: inbox.to_owned(),
            messages: request["batch"].as_u64().unwrap_or(1),
            expires_at: Instant::now() + duration(&request["expires"]),
        });
    }

    /// Applies an acknowledgement of any kind.
    pub(super) fn acknowledge(&mut self, stream: &mut Stream, sequence: u64, kind: &str) {
        let Some((_, ends_at)) = self.leases.get_mut(&sequence) else {
            return;
        };
        if kind == "+WPI" {
            *ends_at = Instant::now() + duration(&self.config["ack_wait"]);
        } else if let Some(options) = kind.strip_prefix("-NAK") {
            let options: Value = serde_json::from_str(options).unwrap_or_default();
            *ends_at = Instant::now() + duration(&options["delay"]);
        } else {
            self.leases.remove(&sequence);
            self.redeliveries.remove(&sequence);
            stream.remove(sequence);
        }
    }

    /// Ends the leases and the pulls whose time is over, and sends heartbeats.
    pub(super) fn tick(&mut self, out: &Subscriptions) {
        let now = Instant::now();
        let ended = self.leases.iter().filter(|(_, (_, ends_at))| *ends_at <= now);
        self.redeliveries.extend(ended.map(|(sequence, _)| sequence));
        for pull in self.pulls.iter().filter(|pull| pull.expires_at <= now) {
            let end = Message::status("408 Request Timeout");
            out.send(&pull.inbox, &end.with("Nats-Pending-Messages", pull.messages));
        }
        self.pulls.retain(|pull| pull.expires_at > now);
        if let Some(inbox) = self.config["deliver_subject"].as_str()
            && self.heartbeat_at <= now
        {
            self.heartbeat_at = now + duration(&self.config["idle_heartbeat"]);
            let heartbeat = Message::status("100 Idle Heartbeat");
            out.send(inbox, &heartbeat.with("Nats-Last-Consumer", self.deliveries));
        }
    }

    /// Delivers all that has been asked for.
    pub(super) fn deliver(&mut self, stream: &Stream, out: &Subscriptions) {
        self.search(stream);
        while let Some(inbox) = self.inbox()
            && let Some(sequence) =
                self.redeliveries.pop_first().or_else(|| self.undelivered.pop_front())
        {
            let Some((message, stored_at)) = stream.messages.get(&sequence) else {
                self.leases.remove(&sequence);
                continue;
            };
            let count = self.leases.get(&sequence).map_or(1, |(count, _)| count + 1);
            let Self { stream, name, deliveries, undelivered, .. } = &*self;
            let time = stored_at.as_nanosecond();
            let pending = undelivered.len();
            let delivery = deliveries + 1;
            let reply =
                format!("$JS.ACK.{stream}.{name}.{count}.{sequence}.{delivery}.{time}.{pending}");
            if !out.send(&inbox, &Message { reply, ..message.clone() }) {
                // The client has gone, or has not subscribed yet.
                self.undelivered.push_front(sequence);
                match self.pulls.pop_front() {
                    Some(_) => continue,
                    None => return,
                }
            }
            self.count_delivery(sequence, count);
        }
    }

    fn inbox(&self) -> Option<String> {
        let pull = self.pulls.front().map(|pull| pull.inbox.as_str());
        self.config["deliver_subject"].as_str().or(pull).map(String::from)
    }

    /// The pulls take turns.
    fn count_delivery(&mut self, sequence: u64, count: u64) {
        self.deliveries += 1;
        self.delivered_to = self.delivered_to.max(sequence);
        if let Some(mut pull) = self.pulls.pop_front() {
            let ends_at = Instant::now() + duration(&self.config["ack_wait"]);
            self.leases.insert(sequence, (count, ends_at));
            pull.messages -= 1;
            self.pulls.extend(Some(pull).filter(|pull| pull.messages > 0));
        }
    }

    fn search(&mut self, stream: &Stream) {
        let filter = self.config["filter_subject"].as_str().filter(|filter| !filter.is_empty());
        for (sequence, (message, _)) in stream.messages.range(self.searched_to + 1..) {
            self.searched_to = *sequence;
            if filter.is_none_or(|filter| matches(filter, &message.subject)) {
                self.undelivered.push_back(*sequence);
            }
        }
    }
}

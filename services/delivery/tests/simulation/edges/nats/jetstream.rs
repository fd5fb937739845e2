//! The API of JetStream: finds the stream or the consumer that a message is for.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::consumer::Consumer;
use super::stream::{Stream, error};
use super::{Message, Subscriptions, matches};

/// Each stream with its consumers, by their names.
#[derive(Default)]
pub(super) struct JetStream(BTreeMap<String, (Stream, Consumers)>);

type Consumers = BTreeMap<String, Consumer>;

impl JetStream {
    pub(super) fn messages(&self, filter: &str) -> usize {
        self.0.values().map(|(stream, _)| stream.sequences(filter).len()).sum()
    }

    pub(super) fn most_unpulled_jobs(&self) -> usize {
        let counts = self.0.values().flat_map(|(stream, consumers)| {
            consumers.get("workers").map(|workers| workers.unpulled_jobs(stream))
        });
        counts.max().unwrap_or_default()
    }

    pub(super) fn tick(&mut self, out: &Subscriptions) {
        for (stream, consumers) in self.0.values_mut() {
            for consumer in consumers.values_mut() {
                consumer.tick(out);
                consumer.deliver(stream, out);
            }
        }
    }

    /// Acts on `message`. Returns false if it is not for JetStream.
    pub(super) fn take(&mut self, message: &Message, out: &Subscriptions) -> bool {
        let tokens: Vec<&str> = message.subject.split('.').collect();
        let answer = match &tokens[..] {
            ["$JS", "ACK", stream, consumer, _, sequence, ..] => {
                if let Some((stream, consumers)) = self.0.get_mut(*stream)
                    && let Some(consumer) = consumers.get_mut(*consumer)
                {
                    let kind = String::from_utf8_lossy(&message.payload);
                    consumer.acknowledge(stream, sequence.parse().unwrap(), &kind);
                }
                Some(json!({}))
            }
            ["$JS", "API", call @ ..] => self.call(call, message, out),
            _ => {
                let takes = |stream: &Stream| {
                    stream.subjects.iter().any(|filter| matches(filter, &message.subject))
                };
                let Some((stream, consumers)) = self.0.values_mut().find(|(one, _)| takes(one))
                else {
                    return false;
                };
                let answer = stream.publish(message);
                consumers.values_mut().for_each(|consumer| consumer.deliver(stream, out));
                answer
            }
        };
        if let Some(answer) = answer.filter(|_| !message.reply.is_empty()) {
            let payload = answer.to_string().into();
            out.send(&message.reply, &Message { payload, ..Message::default() });
        }
        true
    }

    /// The answer to a `call` of the API, unless it is answered with messages.
    fn call(&mut self, call: &[&str], message: &Message, out: &Subscriptions) -> Option<Value> {
        let request: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        let name = match call {
            ["INFO"] => return Some(account()),
            ["STREAM", "LIST"] => return Some(json!({ "total": 0, "streams": null })),
            ["STREAM", "CREATE" | "UPDATE", name] => {
                let new = || (Stream::new(request), Consumers::new());
                return Some(self.0.entry((*name).to_owned()).or_insert_with(new).0.info(None));
            }
            [_, "MSG", _, name, ..] | [_, _, name, ..] => *name,
            _ => panic!("{call:?} is not simulated"),
        };
        let Some((stream, consumers)) = self.0.get_mut(name) else {
            return Some(error(404, 10059, "stream not found"));
        };
        match call {
            ["STREAM", "INFO", _] => Some(stream.info(request["subjects_filter"].as_str())),
            ["STREAM", "PURGE", _] => {
                let filter = request["filter"].as_str().unwrap_or(">");
                let purged = stream.purge(filter, request["seq"].as_u64().unwrap_or(u64::MAX));
                Some(json!({ "success": true, "purged": purged }))
            }
            ["STREAM", "MSG", "GET", _] => Some(last(stream, request["last_by_subj"].as_str()?)),
            ["DIRECT", "GET", _, subject @ ..] => {
                for answer in direct_get(stream, &subject.join("."), &request) {
                    out.send(&message.reply, &answer);
                }
                None
            }
            ["CONSUMER", "CREATE", _, own @ ..] => {
                let own = own.first().map_or(consumers.len().to_string(), |own| (*own).to_owned());
                let new = Consumer::new(name, &own, request["config"].clone(), stream);
                Some(consumers.entry(own).or_insert(new).info(stream))
            }
            ["CONSUMER", "INFO", _, own] => Some(match consumers.get_mut(*own) {
                Some(consumer) => consumer.info(stream),
                None => error(404, 10014, "consumer not found"),
            }),
            ["CONSUMER", "DELETE", ..] => Some(json!({ "success": true })),
            ["CONSUMER", "MSG", "NEXT", _, own] => {
                let consumer = consumers.get_mut(*own)?;
                consumer.pull(&message.reply, &request);
                consumer.deliver(stream, out);
                None
            }
            _ => panic!("{call:?} is not simulated"),
        }
    }
}

fn account() -> Value {
    json!({
        "memory": 0, "storage": 0, "reserved_memory": 0, "reserved_storage": 0, "streams": 0, "consumers": 0,
        "api": { "total": 0, "errors": 0, "level": 4 },
        "limits": {
            "max_memory": -1, "max_storage": -1, "max_streams": -1, "max_consumers": -1, "max_ack_pending": -1,
            "memory_max_stream_bytes": -1, "storage_max_stream_bytes": -1, "max_bytes_required": false,
        },
    })
}

fn last(stream: &Stream, subject: &str) -> Value {
    let Some(sequence) = stream.sequences(subject).pop() else {
        return error(404, 10037, "no message found");
    };
    let (message, stored_at) = &stream.messages[&sequence];
    let headers = Some(message.header_block()).filter(|block| !block.is_empty());
    json!({ "message": {
        "subject": message.subject, "seq": sequence, "time": stored_at.to_string(),
        "hdrs": headers.map(|block| BASE64_STANDARD.encode(block)),
        "data": BASE64_STANDARD.encode(&message.payload),
    } })
}

/// The answers to a request for the last message on `subject`, or else for a page of messages.
fn direct_get(stream: &Stream, subject: &str, request: &Value) -> Vec<Message> {
    let answer = |sequence: &u64| {
        let (message, stored_at) = &stream.messages[sequence];
        let answer = Message { subject: String::new(), ..message.clone() };
        let answer = answer.with("Nats-Subject", &message.subject).with("Nats-Sequence", sequence);
        answer.with("Nats-Time-Stamp", stored_at)
    };
    let not_found = || Message::status("404 Message Not Found");
    let Some(filter) = request["next_by_subj"].as_str() else {
        return vec![stream.sequences(subject).last().map_or_else(not_found, answer)];
    };
    let mut sequences = stream.sequences(filter);
    sequences.retain(|sequence| Some(*sequence) >= request["seq"].as_u64());
    let page = sequences.iter().take(request["batch"].as_u64().unwrap_or(1) as usize);
    let pending = (0..sequences.len()).rev();
    let page =
        page.zip(pending).map(|(one, pending)| answer(one).with("Nats-Num-Pending", pending));
    let end = if sequences.is_empty() { not_found() } else { Message::status("204 EOB") };
    page.chain([end]).collect()
}

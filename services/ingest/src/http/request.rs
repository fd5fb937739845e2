//! Builds the gRPC call for an HTTP request. Its message comes from the body, the path, the query and two headers.

use std::sync::Arc;

use api::json::{JsonError, read_message};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use bytes::Bytes;
use prost_reflect::{DynamicMessage, Kind};
use serde_json::{Map, Value};
use tonic::Status;

use super::problem::Problem;
use super::routes::{self, Endpoint, Exchange};
use crate::accept::idempotency::KEY_LIMIT;
use crate::access::keys::FORWARDED_FOR;
use crate::grpc::admission::{Framing, JsonBody};
use crate::refusal::violations::{Violations, quoted};

/// The headers that the call keeps.
const FORWARDED: [HeaderName; 3] = [
    header::AUTHORIZATION,
    FORWARDED_FOR,
    HeaderName::from_static("traceparent"),
];
const KEY_FIELD: &str = "idempotency_key";
/// The maximum bytes of the query of a call with a body. Such a call is charged memory only for its body.
const MAX_QUERY_BYTES: usize = 256;

type Object = Map<String, Value>;

/// Everything but the body that a request's message is made of.
struct Head {
    endpoint: &'static Endpoint,
    uri: Uri,
    idempotency_key: Option<String>,
    last_event_id: Option<String>,
}

/// Finds the endpoint of `request`, and builds its call. The body is not read: admission does that.
pub(super) fn to_grpc(request: Request) -> Result<(&'static Endpoint, Request), Problem> {
    let (mut parts, body) = request.into_parts();
    let endpoint = routes::find(&parts.method, parts.uri.path())?;
    if text(&parts.headers, "content-encoding").is_some_and(|name| name != "identity") {
        return Err(Problem::compressed());
    }
    let head = Head {
        endpoint,
        uri: std::mem::replace(&mut parts.uri, Uri::from_static(&endpoint.grpc_path)),
        idempotency_key: text(&parts.headers, "idempotency-key"),
        last_event_id: text(&parts.headers, "last-event-id"),
    };
    parts.extensions.insert(JsonBody {
        framing: match endpoint.exchange {
            Exchange::Lines => Framing::Lines,
            Exchange::Objects | Exchange::Events => Framing::Whole,
        },
        convert: Arc::new(move |body, index| {
            head.message(body, index)
                .map_err(|error| head.refusal(error, index))
        }),
    });
    let forwarded = FORWARDED.into_iter().filter_map(|name| {
        let value = parts.headers.remove(&name)?;
        Some((name, value))
    });
    let content_type = (
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    );
    parts.headers = forwarded.chain([content_type]).collect();
    parts.method = Method::POST;
    Ok((endpoint, Request::from_parts(parts, body)))
}

/// The value of a header, unless it is empty.
fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(String::from_utf8_lossy(value.as_bytes()).into())
}

impl Head {
    /// Builds message number `index` of the call.
    fn message(&self, body: Bytes, index: usize) -> Result<DynamicMessage, JsonError> {
        let mut object = parse(body)?;
        for (name, value) in self.query()? {
            set(&mut object, &name, value, "the query")?;
        }
        for (name, value) in self.endpoint.path_values(self.uri.path()) {
            set(&mut object, name, value.into(), "the path")?;
        }
        if let Some(key) = &self.idempotency_key {
            self.set_idempotency_keys(&mut object, key, index)?;
        }
        if let (Some(cursor), Exchange::Events) = (&self.last_event_id, self.endpoint.exchange) {
            // A client that reconnects repeats the URL with its first starting point.
            object.remove("since");
            object.insert("after_cursor".into(), cursor.as_str().into());
        }
        read_message(&self.endpoint.call.input(), Value::Object(object))
    }

    /// The fields in the query. A list is given by repeating its name, or with commas.
    fn query(&self) -> Result<Object, JsonError> {
        let (mut object, request) = (Object::new(), self.endpoint.call.input());
        let query = self.uri.query().unwrap_or_default();
        if self.endpoint.has_body() && query.len() > MAX_QUERY_BYTES {
            let field = String::new();
            let problem = "has too long a query; give the fields in the JSON body".to_owned();
            return Err(JsonError { field, problem });
        }
        for (name, text) in url::form_urlencoded::parse(query.as_bytes()) {
            let value = match request.get_field_by_name(&name) {
                Some(field) if field.is_list() => {
                    let list = object
                        .entry(name)
                        .or_insert_with(|| Value::Array(Vec::new()));
                    if let Value::Array(items) = list {
                        items.extend(text.split(',').map(Value::from));
                    }
                    continue;
                }
                Some(field) if field.kind() == Kind::Bool => {
                    text.parse().map_or(Value::from(&*text), Value::Bool)
                }
                Some(_) | None => text.into(),
            };
            set(&mut object, &name, value, "the query")?;
        }
        Ok(object)
    }

    /// Gives a message the key of the header. Of several messages, each one without a key of its own gets
    /// `<key>/<index>`. Other calls need no key.
    fn set_idempotency_keys(
        &self,
        object: &mut Object,
        key: &str,
        index: usize,
    ) -> Result<(), JsonError> {
        // It is copied into each message, so its length is checked before the service does.
        if key.len() > KEY_LIMIT {
            let (field, problem) = (
                KEY_FIELD.to_owned(),
                format!("must be at most {KEY_LIMIT} characters"),
            );
            return Err(JsonError { field, problem });
        }
        let derive = |(index, message): (usize, &mut Value)| {
            if let Value::Object(message) = message {
                let has = |name| {
                    message
                        .get(name)
                        .is_some_and(|own| !own.is_null() && own != "")
                };
                if !has(KEY_FIELD) && !has("idempotencyKey") {
                    message.remove("idempotencyKey");
                    message.insert(KEY_FIELD.into(), format!("{key}/{index}").into());
                }
            }
        };
        match self.endpoint.call.input().name() {
            "SubmitRequest" => set(object, KEY_FIELD, key.into(), "the header Idempotency-Key")?,
            "SubmitBatchRequest" => {
                let messages = object.get_mut("messages").and_then(Value::as_array_mut);
                messages.into_iter().flatten().enumerate().for_each(derive);
            }
            "SubmitStreamRequest" => (index..).zip(object.get_mut("message")).for_each(derive),
            _ => {}
        }
        Ok(())
    }

    fn refusal(&self, error: JsonError, index: usize) -> Status {
        let field = match (self.endpoint.exchange, error.field.as_str()) {
            (Exchange::Lines, "") => format!("lines[{index}]"),
            (Exchange::Lines, field) => format!("lines[{index}].{field}"),
            (_, "") => "request".to_owned(),
            (_, field) => field.to_owned(),
        };
        let mut violations = Violations::default();
        violations.add(field, error.problem);
        violations.into_refusal().into()
    }
}

/// Parses a body as JSON, whatever its Content-Type says: `curl -d` calls it a form.
fn parse(body: Bytes) -> Result<Object, JsonError> {
    let problem = match body.trim_ascii_start() {
        [] => return Ok(Object::new()),
        [b'{', ..] => match serde_json::from_slice(&body) {
            Ok(object) => return Ok(object),
            Err(error) => format!("is not valid JSON: {error}; correct it there"),
        },
        _ => "must be a JSON object, such as {\"name\": \"value\"}; forms and arrays are not supported".to_owned(),
    };
    let field = String::new();
    Err(JsonError { field, problem })
}

/// Sets a field, unless it already has another value. `source` says where `value` comes from.
fn set(object: &mut Object, name: &str, value: Value, source: &str) -> Result<(), JsonError> {
    let known = object.entry(name).or_insert(Value::Null);
    if !known.is_null() && *known != "" && *known != value {
        let problem = format!(
            "{} is given twice, with another value in {source}; give it once",
            quoted(name)
        );
        let field = String::new();
        return Err(JsonError { field, problem });
    }
    *known = value;
    Ok(())
}

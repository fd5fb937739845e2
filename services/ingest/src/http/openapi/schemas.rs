//! The JSON schemas of the API's messages, in the form that `api::json` reads and writes.

use std::collections::{BTreeMap, HashSet};

use api::json::{input_fields, is_plain, short_name};
use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

/// Every list of strings can be given as one string. The document says so only where users expect it.
const ADDRESS_LISTS: [&str; 4] = ["to", "cc", "bcc", "reply_to"];

/// Collects the schemas that the document refers to.
pub(super) struct Schemas {
    named: BTreeMap<String, Value>,
    /// The messages that occur in requests. Their fields are optional, while answers have all of theirs.
    in_requests: HashSet<String>,
}

impl Schemas {
    pub(super) fn for_requests(requests: impl Iterator<Item = MessageDescriptor>) -> Self {
        let mut in_requests = HashSet::new();
        let mut open: Vec<_> = requests.collect();
        while let Some(message) = open.pop() {
            if in_requests.insert(message.full_name().to_owned()) {
                open.extend(
                    input_fields(&message)
                        .iter()
                        .filter_map(|field| field.kind().as_message().cloned()),
                );
            }
        }
        let named = BTreeMap::new();
        Self { named, in_requests }
    }

    /// All schemas that were referred to, by name.
    pub(super) fn finish(self) -> Value {
        Value::from_iter(self.named)
    }

    /// A reference to the schema of `message`.
    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Value {
        let name = schema_name(message.full_name());
        if !self.named.contains_key(&name) {
            // The entry ends the recursion if the message contains itself.
            self.named.insert(name.clone(), Value::Null);
            let schema = self.object(message, &[]);
            self.named.insert(name.clone(), schema);
        }
        reference(&name)
    }

    /// The schema of `message`, without the fields in `except`.
    pub(super) fn object(&mut self, message: &MessageDescriptor, except: &[&str]) -> Value {
        let mut fields = input_fields(message);
        fields.retain(|field| !except.contains(&field.name()));
        let is_request = self.in_requests.contains(message.full_name());
        let property =
            |field: &FieldDescriptor| (field.name().to_owned(), self.property(field, message));
        let properties: Map<String, Value> = fields.iter().map(property).collect();
        let title = schema_name(message.full_name());
        let mut schema = json!({ "type": "object", "title": title, "properties": properties });
        if is_request {
            schema["additionalProperties"] = false.into();
        } else {
            let always = fields.iter().filter(|it| it.containing_oneof().is_none());
            schema["required"] = always.map(FieldDescriptor::name).collect();
        }
        described(schema, comment(&message.parent_file(), message.path()))
    }

    fn property(&mut self, field: &FieldDescriptor, message: &MessageDescriptor) -> Value {
        let value = self.value(field);
        let is_single = !field.is_list() && !field.is_map();
        let nullable = |value| json!({ "anyOf": [value, { "type": "null" }] });
        let schema = match field.kind() {
            Kind::Message(known) if known.name() == "FieldMask" => value,
            Kind::Message(_) | Kind::Enum(_) if is_single => nullable(value),
            _ if field.field_descriptor_proto().proto3_optional() => nullable(value),
            _ if message.name() == "SubmitRequest" && ADDRESS_LISTS.contains(&field.name()) => {
                json!({ "anyOf": [{ "type": "string" }, value] })
            }
            _ => value,
        };
        described(schema, comment(&field.parent_file(), field.path()))
    }

    /// The schema of a field that is set.
    pub(super) fn value(&mut self, field: &FieldDescriptor) -> Value {
        let item = match field.kind() {
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Float | Kind::Double => json!({ "type": "number" }),
            Kind::Uint32 | Kind::Fixed32 => {
                json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX })
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "integer", "format": "uint64", "minimum": 0 })
            }
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                json!({ "type": "integer", "format": "int32" })
            }
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({ "type": "integer", "format": "int64" })
            }
            Kind::Enum(values) => self.enumeration(&values),
            Kind::Message(message) if is_plain(&message) => self.message(&message),
            Kind::Message(map) if map.is_map_entry() => {
                json!({ "type": "object", "additionalProperties": self.value(&map.map_entry_value_field()) })
            }
            Kind::Message(known) => match known.name() {
                "FieldMask" => json!({ "type": "string" }),
                "Timestamp" => json!({ "type": "string", "format": "date-time" }),
                "Duration" => json!({ "type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$" }),
                _ => json!({}),
            },
        };
        if field.is_list() { json!({ "type": "array", "items": item }) } else { item }
    }

    fn enumeration(&mut self, values: &EnumDescriptor) -> Value {
        let file = values.parent_file();
        let name = schema_name(values.full_name());
        let names: Vec<String> = values.values().filter_map(|it| short_name(&it)).collect();
        let meanings = values.values().filter_map(|value| {
            Some(format!("- `{}`: {}", short_name(&value)?, comment(&file, value.path())?))
        });
        let lines: Vec<String> =
            comment(&file, values.path()).into_iter().chain(meanings).collect();
        let description = (!lines.is_empty()).then(|| lines.join("\n"));
        let schema = described(json!({ "type": "string", "enum": names }), description);
        self.named.insert(name.clone(), schema);
        reference(&name)
    }
}

/// "Event" for `postrider.v1.Event`. A nested message is prefixed with the name of its parent.
fn schema_name(full_name: &str) -> String {
    full_name.trim_start_matches("postrider.v1.").replace('.', "")
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn described(mut schema: Value, description: Option<String>) -> Value {
    if let Some(description) = description {
        schema["description"] = description.into();
    }
    schema
}

/// The comment above the definition at `path` in `file`.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
    let location = locations.iter().find(|location| location.path == path)?;
    let lines = location.leading_comments.as_ref()?.lines();
    let lines: Vec<&str> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    Some(lines.join("\n"))
}

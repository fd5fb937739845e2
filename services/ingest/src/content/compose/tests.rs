mod attachments;
mod header_fields;
mod message;
mod names;

use api::v1::HeaderField;

use super::*;

fn parts() -> MessageParts {
    MessageParts {
        from: "Änn <ann@example.com>".into(),
        subject: "Grüße".into(),
        text: "hello\n".into(),
        ..MessageParts::default()
    }
}

fn composed(parts: &MessageParts) -> Result<String, String> {
    let id = MessageId::from_bytes([7; 16]);
    let now = Timestamp::from_second(1_700_000_000).unwrap();
    let mut violations = Violations::default();
    let made = compose(parts, id, now, &mut violations);
    let made = violations.finish(made).map_err(|status| status.message().to_owned())?;
    Ok(String::from_utf8(made.bytes).unwrap())
}

/// The values of all fields called `name`, unfolded.
fn fields(made: &str, name: &str) -> Vec<String> {
    let header = made.split("\r\n\r\n").next().unwrap().replace("\r\n ", " ");
    let values = header.split("\r\n").filter_map(|line| line.split_once(": "));
    let named = values.filter(|(said, _)| *said == name);
    named.map(|(_, value)| value.to_owned()).collect()
}

fn with_fields(fields: &[(&str, &str)]) -> MessageParts {
    let field =
        |(name, value): &(&str, &str)| HeaderField { name: (*name).into(), value: (*value).into() };
    MessageParts { headers: fields.iter().map(field).collect(), ..parts() }
}

//! Checks the header fields in which SendGrid's and Mailgun's SMTP clients describe a batch.
//!
//! They are never sent, because they can hold other recipients' addresses and values. They are not
//! obeyed either, so a message that depends on them is rejected.

use serde_json::Value;

use super::raw::{MAILGUN_OPTIONS, SENDGRID_OPTIONS};

const SEND_FINISHED: &str = "send each recipient a finished message";
const SCHEDULE: &str = "use X-Postrider-Send-At";
/// The options of X-SMTPAPI that decide who gets what, or when: a JSON pointer, and the remedy.
const UNSUPPORTED: [(&str, &str); 8] = [
    ("/to", "name the recipients in RCPT TO"),
    ("/sub", SEND_FINISHED),
    ("/section", SEND_FINISHED),
    ("/filters/template/settings/enable", SEND_FINISHED),
    ("/filters/templates/settings/enable", SEND_FINISHED),
    ("/asm_group_id", "name the group in X-Postrider-List"),
    ("/send_at", SCHEDULE),
    ("/send_each_at", SCHEDULE),
];

/// Checks that the field `name` can be ignored. `None` if it is not one of these fields.
pub(super) fn check(name: &str, text: &str) -> Option<Result<(), String>> {
    if name.eq_ignore_ascii_case(SENDGRID_OPTIONS) {
        Some(check_sendgrid(text))
    } else {
        name.eq_ignore_ascii_case(MAILGUN_OPTIONS).then(|| check_mailgun(text))
    }
}

fn check_sendgrid(text: &str) -> Result<(), String> {
    let options = parse(text)?;
    for (pointer, remedy) in UNSUPPORTED {
        if options.pointer(pointer).is_some_and(is_set) {
            let option = pointer[1..].replace('/', ".");
            return Err(format!("{option:?} is not supported; remove it, and {remedy}"));
        }
    }
    Ok(())
}

fn check_mailgun(text: &str) -> Result<(), String> {
    if is_set(&parse(text)?) {
        return Err(format!("is not supported; remove it, and {SEND_FINISHED}"));
    }
    Ok(())
}

fn parse(text: &str) -> Result<Value, String> {
    // A client may have folded the field in the middle of a name or a number.
    let json: String = text.split_whitespace().collect();
    if json.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(&json).map_err(|_| "is not valid JSON; remove it".to_owned())
}

/// Libraries write the options that are not used as empty values, or as zero.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !matches!(text.as_str(), "" | "0"),
        Value::Array(items) => !items.is_empty(),
        Value::Object(members) => !members.is_empty(),
    }
}

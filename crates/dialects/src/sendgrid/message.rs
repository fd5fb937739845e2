//! Reads the JSON of a request: what all its copies share, and each personalization.

use std::collections::BTreeMap;

use api::v1::{Attachment, MessageParts, SubmitRequest};

use super::settings;
use crate::Error;
use crate::json::Field;
use crate::mail::{add_field, add_label, add_metadata, check_recipients};

/// A request.
pub(super) struct Mail {
    /// Without content.
    pub(super) options: SubmitRequest,
    /// Without recipients.
    pub(super) parts: MessageParts,
    pub(super) envelopes: Vec<Envelope>,
}

/// One of SendGrid's personalizations: the recipients of a copy, and what differs in it.
pub(super) struct Envelope {
    pub(super) from: String,
    pub(super) to: Vec<String>,
    pub(super) cc: Vec<String>,
    pub(super) bcc: Vec<String>,
    pub(super) subject: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) substitutions: BTreeMap<String, String>,
    pub(super) custom_args: Vec<(String, String)>,
    pub(super) send_at: Option<prost_types::Timestamp>,
}

pub(super) fn read(body: Field) -> Result<Mail, Error> {
    let mut mail = body.object()?;
    mail.refuse("template_id", Error::template)?;
    mail.ignore(&["batch_id"]);
    let mut parts = MessageParts {
        from: mailbox(mail.take("from"))?,
        subject: mail.text("subject")?,
        attachments: mail.take("attachments").list(attachment)?,
        ..MessageParts::default()
    };
    for name in ["reply_to", "reply_to_list"] {
        parts.reply_to.extend(mail.take(name).list(mailbox)?);
    }
    mail.take("content").list(|content| add_content(&mut parts, content))?;
    for (name, value) in headers(mail.take("headers"))? {
        add_field(&mut parts, name, value);
    }
    let mut options = SubmitRequest {
        send_at: time(mail.take("send_at"))?,
        pool: mail.text("ip_pool_name")?,
        ..settings::read(&mut mail, &parts)?
    };
    for (name, value) in mail.take("custom_args").pairs()? {
        add_metadata(&mut options.tags, name, value);
    }
    for category in mail.take("categories").list(Field::text)? {
        add_label(&mut options.tags, category);
    }
    let envelopes = mail.take("personalizations").list(envelope)?;
    if envelopes.is_empty() {
        return Err(Error::invalid("personalizations", "is empty; give at least one, with to"));
    }
    if let [only] = &envelopes[..] {
        for (name, list) in [("to", &only.to), ("cc", &only.cc), ("bcc", &only.bcc)] {
            check_recipients(&format!("personalizations[0].{name}"), list)?;
        }
    }
    mail.finish(Mail { options, parts, envelopes })
}

fn envelope(field: Field) -> Result<Envelope, Error> {
    let mut envelope = field.object()?;
    envelope.refuse("dynamic_template_data", Error::template)?;
    let read = Envelope {
        from: mailbox(envelope.take("from"))?,
        to: envelope.take("to").list(mailbox)?,
        cc: envelope.take("cc").list(mailbox)?,
        bcc: envelope.take("bcc").list(mailbox)?,
        subject: envelope.text("subject")?,
        headers: headers(envelope.take("headers"))?,
        substitutions: envelope.take("substitutions").pairs()?.into_iter().collect(),
        custom_args: envelope.take("custom_args").pairs()?,
        send_at: time(envelope.take("send_at"))?,
    };
    envelope.finish(read)
}

/// Writes `{"email", "name"}` as in a header field.
fn mailbox(field: Field) -> Result<String, Error> {
    let mut mailbox = field.object()?;
    let address = mailbox.text("email")?;
    let name = mailbox.text("name")?;
    // Some clients quote a name with a comma themselves.
    let name = name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).unwrap_or(&name);
    mailbox.finish(match name {
        "" => address,
        name => format!("\"{}\" <{address}>", name.replace('\\', "\\\\").replace('"', "\\\"")),
    })
}

fn headers(field: Field) -> Result<Vec<(String, String)>, Error> {
    let path = field.path.clone();
    let headers = field.pairs()?;
    match headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("x-smtpapi")) {
        Some((name, _)) => Err(Error::unsupported(&format!("{path}.{name}"))),
        None => Ok(headers),
    }
}

fn add_content(parts: &mut MessageParts, field: Field) -> Result<(), Error> {
    let unknown =
        field.invalid("must have the type text/plain, text/html or text/calendar, each once");
    let mut content = field.object()?;
    let content_type = content.text("type")?;
    let value = content.text("value")?;
    let media_type = content_type.split(';').next().unwrap_or_default();
    match &*media_type.trim().to_ascii_lowercase() {
        "text/plain" if parts.text.is_empty() => parts.text = value,
        "text/html" if parts.html.is_empty() => parts.html = value,
        "text/calendar" => parts.attachments.push(Attachment {
            filename: "invite.ics".into(),
            content_type,
            content: value.into(),
            content_id: String::new(),
        }),
        _ => return Err(unknown),
    }
    content.finish(())
}

fn attachment(field: Field) -> Result<Attachment, Error> {
    let mut file = field.object()?;
    // A file is inline if the HTML shows it. But SendGrid's examples give other files invalid ids with spaces.
    let is_inline = file.text("disposition")?.eq_ignore_ascii_case("inline");
    let content_id = Some(file.text("content_id")?).filter(|id| is_inline || !id.contains(' '));
    // The client for Go has this field besides `filename`.
    file.ignore(&["name"]);
    let attachment = Attachment {
        filename: file.text("filename")?,
        content_type: file.text("type")?,
        content: file.take("content").bytes()?,
        content_id: content_id.unwrap_or_default(),
    };
    file.finish(attachment)
}

fn time(field: Field) -> Result<Option<prost_types::Timestamp>, Error> {
    match field.value.as_i64() {
        Some(0) => Ok(None),
        Some(seconds) => Ok(Some(prost_types::Timestamp { seconds, nanos: 0 })),
        None if !field.is_set() => Ok(None),
        None => Err(field.invalid("must be a number of seconds since 1970")),
    }
}

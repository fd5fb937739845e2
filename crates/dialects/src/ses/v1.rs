//! The first API of SES: a form with the name of an action, and a response in XML.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::MessageParts;
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use memchr::{memchr, memchr_iter, memmem};
use quick_xml::escape::escape;

use super::{Fault, Mail, Quota, get_quota, identities, invocation_key, with_request_id};
use crate::call::response;
use crate::error::{FieldNames, NO_ROUTE};
use crate::form::{Entry, Form};
use crate::mail::{from_base64, outcome, recipient, single};
use crate::{Call, Error, Weight};

const NAMESPACE: &str = "http://ses.amazonaws.com/doc/2010-12-01/";
const SUPPORTED: &str = "the actions SendEmail, SendRawEmail, GetSendQuota, GetAccountSendingEnabled, ListIdentities and \
                         GetIdentityVerificationAttributes";
/// As at SES, one call can request this many.
const MAX_IDENTITIES: usize = 100;
/// These change no mail. Text is always sent as UTF-8, and bounces become events.
const IGNORED: [&str; 11] = [
    "Action",
    "Version",
    "AWSAccessKeyId",
    "Timestamp",
    "FromArn",
    "SourceArn",
    "ReturnPath",
    "ReturnPathArn",
    "Message.Subject.Charset",
    "Message.Body.Text.Charset",
    "Message.Body.Html.Charset",
];
const FIELDS: FieldNames = &[
    ("from", "Source"),
    ("sender", "Source"),
    ("recipients", "Destination"),
    ("to", "Destination.ToAddresses"),
    ("cc", "Destination.CcAddresses"),
    ("reply_to", "ReplyToAddresses"),
    ("subject", "Message.Subject"),
    ("raw", "RawMessage"),
    ("tags", "Tags"),
];

/// The fields of a form that were not taken yet.
struct Fields(BTreeMap<String, Entry>);

pub(crate) fn translate(head: &Parts, body: &Bytes) -> Result<Call, Error> {
    let query = head.uri.query().unwrap_or_default().as_bytes();
    match action(query).or_else(|| action(body)).unwrap_or_default() {
        b"SendEmail" => send(head, "SendEmail", in_parts),
        b"SendRawEmail" => send(head, "SendRawEmail", raw),
        b"GetSendQuota" => Ok(get_quota(|Quota { per_day, per_second }| {
            let result = format!(
                "<Max24HourSend>{per_day:.1}</Max24HourSend><MaxSendRate>{per_second:.1}</MaxSendRate>\
                 <SentLast24Hours>0.0</SentLast24Hours>"
            );
            success("GetSendQuota", &result)
        })),
        b"GetAccountSendingEnabled" => {
            Ok(get_quota(|_| success("GetAccountSendingEnabled", "<Enabled>true</Enabled>")))
        }
        b"ListIdentities" => Ok(identities::names()),
        b"GetIdentityVerificationAttributes" => {
            let fields = Form::of(head)?.entries(body).flatten();
            let asked = fields.filter(|field| field.name.starts_with("Identities.member."));
            let asked = asked.take(MAX_IDENTITIES).map(|field| field.text());
            Ok(identities::statuses(asked.collect::<Result<_, _>>()?))
        }
        other => Err(Error::no_route(&String::from_utf8_lossy(other), SUPPORTED)),
    }
}

pub(crate) fn refuse(error: &Error) -> Response<String> {
    let (fault, status) = Fault::of(error);
    let (code, status) = match fault {
        Fault::Unsigned => ("MissingAuthenticationToken", status),
        Fault::UnknownKey => ("InvalidClientTokenId", status),
        Fault::WrongSignature => ("SignatureDoesNotMatch", status),
        Fault::Denied => ("AccessDenied", status),
        Fault::Throttled => ("Throttling", StatusCode::BAD_REQUEST),
        Fault::Timeout => ("RequestTimeout", status),
        Fault::Unavailable => ("ServiceUnavailable", status),
        Fault::Internal => ("InternalFailure", status),
        Fault::Invalid if error.reason == NO_ROUTE => ("InvalidAction", status),
        Fault::Invalid | Fault::NotFound => ("MessageRejected", StatusCode::BAD_REQUEST),
    };
    let side = if status.is_server_error() { "Receiver" } else { "Sender" };
    let message = error.message_with(FIELDS).replace(char::is_control, " ");
    with_request_id(|id| {
        let xml = format!(
            "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>{side}</Type><Code>{code}</Code><Message>{}</Message>\
             </Error><RequestId>{id}</RequestId></ErrorResponse>",
            escape(message.as_str())
        );
        response(status, "text/xml", xml)
    })
}

/// Finds the action without decoding the form, which may be large.
fn action(form: &[u8]) -> Option<&[u8]> {
    const NAME: &[u8] = b"&Action=";
    let later = || Some(&form[memmem::find(form, NAME)? + NAME.len()..]);
    let rest = form.strip_prefix(&NAME[1..]).or_else(later)?;
    Some(&rest[..memchr(b'&', rest).unwrap_or(rest.len())])
}

fn send(
    head: &Parts,
    action: &'static str,
    read: fn(&mut Fields) -> Result<Mail, Error>,
) -> Result<Call, Error> {
    let form = Form::of(head)?;
    let key = invocation_key(head);
    let weigh =
        |body: &Bytes| Weight { bytes: body.len(), entries: memchr_iter(b'=', body).count() };
    let request = move |body: &Bytes| {
        let mut fields = Fields::of(&form, body)?;
        let mut mail = read(&mut fields)?;
        mail.parts.from = fields.text("Source")?;
        mail.configuration_set = fields.text("ConfigurationSetName")?;
        for member in fields.members("Tags") {
            let [name, value] = ["Name", "Value"].map(|it| fields.text(&format!("{member}.{it}")));
            mail.tags.push((name?, value?));
        }
        match fields.0.keys().find(|name| !IGNORED.contains(&name.as_str())) {
            Some(name) => Err(Error::unsupported(name)),
            None => mail.into_request(key.clone()).map(single),
        }
    };
    Ok(Call::submit(weigh, request, move |batch| {
        outcome::answer(batch, FIELDS, |sent| {
            success(action, &format!("<MessageId>{}</MessageId>", sent.message_id))
        })
    }))
}

fn in_parts(fields: &mut Fields) -> Result<Mail, Error> {
    let reply_to = fields.members("ReplyToAddresses");
    let parts = MessageParts {
        to: fields.recipients("Destination.ToAddresses")?,
        cc: fields.recipients("Destination.CcAddresses")?,
        bcc: fields.recipients("Destination.BccAddresses")?,
        reply_to: reply_to.iter().map(|member| fields.text(member)).collect::<Result<_, _>>()?,
        subject: fields.text("Message.Subject.Data")?,
        text: fields.text("Message.Body.Text.Data")?,
        html: fields.text("Message.Body.Html.Data")?,
        ..MessageParts::default()
    };
    Ok(Mail { parts, ..Mail::default() })
}

fn raw(fields: &mut Fields) -> Result<Mail, Error> {
    const DATA: &str = "RawMessage.Data";
    let raw = from_base64(DATA, &fields.0.remove(DATA).unwrap_or_default().value)?;
    let parts = MessageParts { to: fields.recipients("Destinations")?, ..MessageParts::default() };
    Ok(Mail { parts, raw: Some(raw), ..Mail::default() })
}

pub(super) fn success(action: &str, result: &str) -> Response<String> {
    with_request_id(|id| {
        let xml = format!(
            "<{action}Response xmlns=\"{NAMESPACE}\"><{action}Result>{result}</{action}Result>\
             <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata></{action}Response>"
        );
        response(StatusCode::OK, "text/xml", xml)
    })
}

impl Fields {
    /// Leaves out empty fields, such as `Destination.CcAddresses=` for an empty list.
    fn of(form: &Form, body: &Bytes) -> Result<Self, Error> {
        let mut fields = BTreeMap::new();
        for entry in form.entries(body) {
            let entry = entry?;
            if !entry.value.is_empty()
                && let Some(earlier) = fields.insert(entry.name.clone(), entry)
                && !IGNORED.contains(&earlier.name.as_str())
            {
                return Err(Error::invalid(&earlier.name, "is given twice; give it once"));
            }
        }
        Ok(Self(fields))
    }

    fn text(&mut self, name: &str) -> Result<String, Error> {
        self.0.remove(name).unwrap_or_default().text()
    }

    /// The names of the items of `list`, in their order: `Tags.member.1`, `Tags.member.2`.
    fn members(&self, list: &str) -> Vec<String> {
        let prefix = format!("{list}.member.");
        let number = |name: &String| name.strip_prefix(&prefix)?.split('.').next()?.parse().ok();
        let numbers: BTreeSet<u32> = self.0.keys().filter_map(number).collect();
        numbers.into_iter().map(|number| format!("{prefix}{number}")).collect()
    }

    fn recipients(&mut self, list: &str) -> Result<Vec<String>, Error> {
        self.members(list).iter().map(|member| recipient(member, self.text(member)?)).collect()
    }
}

//! The second API of SES: JSON below `/v2/email`.

use api::v1::{Attachment, HeaderField, MessageParts, Personalization};
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode, Uri};
use model::Timestamp;
use serde_json::{Value, json};

use super::template::Template;
use super::{
    Fault, Mail, Quota, get_quota, identities, invocation_key, suppressions, with_request_id,
};
use crate::call::{add_header, json_response};
use crate::dialect::route;
use crate::error::{FieldNames, INVALID_FIELD};
use crate::json::{self, Field, Object};
use crate::mail::{add_field, outcome, recipients, single};
use crate::{Batch, Call, Error};

const SEND: &str = "outbound-emails";
const SUPPORTED: &str = "SendEmail, SendBulkEmail, GetAccount, GetEmailIdentity, ListEmailIdentities, and the calls for suppressed destinations";
/// These change no mail. Bounces become events.
const IGNORED: [&str; 4] = [
    "EndpointId",
    "FeedbackForwardingEmailAddress",
    "FeedbackForwardingEmailAddressIdentityArn",
    "FromEmailAddressIdentityArn",
];
const FIELDS: FieldNames = &[
    ("from", "FromEmailAddress"),
    ("sender", "FromEmailAddress"),
    ("recipients", "Destination"),
    ("recipient", "EmailAddress"),
    ("to", "Destination.ToAddresses"),
    ("cc", "Destination.CcAddresses"),
    ("reply_to", "ReplyToAddresses"),
    ("subject", "Content.Simple.Subject"),
    ("headers", "Content.Simple.Headers"),
    ("attachments", "Content.Simple.Attachments"),
    ("raw", "Content.Raw"),
    ("tags", "EmailTags"),
    ("page_token", "NextToken"),
];

pub(crate) fn translate(head: &Parts, path: &[&str], now: Timestamp) -> Result<Call, Error> {
    match (head.method.as_str(), path.get(2..).unwrap_or_default()) {
        ("POST", [SEND]) => Ok(send(invocation_key(head))),
        ("POST", ["outbound-bulk-emails"]) => Ok(send_bulk(invocation_key(head))),
        ("GET", ["account"]) => Ok(get_quota(account)),
        ("GET", ["identities"]) => Ok(identities::list()),
        ("GET", ["identities", identity]) => Ok(identities::get(identity)),
        ("GET", ["suppression", "addresses"]) => suppressions::list(head),
        ("PUT", ["suppression", "addresses"]) => Ok(suppressions::put()),
        ("GET", ["suppression", "addresses", address]) => Ok(suppressions::get(address, now)),
        ("DELETE", ["suppression", "addresses", address]) => Ok(suppressions::delete(address)),
        _ => Err(Error::no_route(&route(head), SUPPORTED)),
    }
}

pub(crate) fn refuse(uri: &Uri, error: &Error) -> Response<String> {
    let (fault, status) = Fault::of(error);
    let name = match fault {
        Fault::Unsigned => "MissingAuthenticationTokenException",
        Fault::UnknownKey => "UnrecognizedClientException",
        Fault::WrongSignature => "InvalidSignatureException",
        Fault::Denied => "AccessDeniedException",
        Fault::NotFound => "NotFoundException",
        Fault::Throttled => "TooManyRequestsException",
        Fault::Timeout => "RequestTimeoutException",
        Fault::Unavailable => "ServiceUnavailable",
        Fault::Internal => "InternalFailure",
        // Nodemailer checks its credentials with an invalid message, and expects this name.
        Fault::Invalid if uri.path().contains(SEND) => "MessageRejected",
        Fault::Invalid => "BadRequestException",
    };
    let body = json!({ "message": error.message_with(FIELDS) });
    let mut response = with_request_id(|_| json_response(status, &body));
    add_header(&mut response, "x-amzn-errortype", name);
    response
}

pub(super) fn success(body: &Value) -> Response<String> {
    with_request_id(|_| json_response(StatusCode::OK, body))
}

fn account(Quota { per_day, per_second }: &Quota) -> Response<String> {
    success(&json!({
        "SendingEnabled": true,
        "ProductionAccessEnabled": true,
        "EnforcementStatus": "HEALTHY",
        "SendQuota": { "Max24HourSend": per_day, "MaxSendRate": per_second, "SentLast24Hours": 0.0 },
        "SuppressionAttributes": { "SuppressedReasons": ["BOUNCE", "COMPLAINT"] },
    }))
}

fn send(key: String) -> Call {
    let request =
        move |body: &Bytes| mail(json::parse(body)?)?.into_request(key.clone()).map(single);
    Call::submit(json::weigh, request, |batch| {
        outcome::answer(batch, FIELDS, |sent| success(&json!({ "MessageId": sent.message_id })))
    })
}

/// Each entry has a result of its own, but all have the id of their one message.
fn send_bulk(key: String) -> Call {
    let request =
        move |body: &Bytes| bulk_mail(json::parse(body)?)?.into_request(key.clone()).map(single);
    let call = Call::submit(json::weigh, request, |mut batch| {
        let sent = outcome::answered(batch.results.pop().unwrap_or_default())?;
        let results = sent.recipients.iter().map(|one| match &one.error {
            Some(error) if error.reason != outcome::SUPPRESSED => {
                let status = if error.reason == INVALID_FIELD {
                    "INVALID_PARAMETER"
                } else {
                    "TRANSIENT_FAILURE"
                };
                let message = Error::from(error.clone()).message_with(FIELDS);
                json!({ "Status": status, "Error": message })
            }
            Some(_) | None => json!({ "Status": "SUCCESS", "MessageId": sent.message_id }),
        });
        let response = success(&json!({ "BulkEmailEntryResults": Value::from_iter(results) }));
        Ok(outcome::with_warnings(response, &[sent]))
    });
    call.with_batch(Batch::Independent)
}

fn mail(body: Field) -> Result<Mail, Error> {
    let mut email = body.object()?;
    let mut content = email.take("Content").object()?;
    let destination = email.take("Destination");
    let [simple, raw, template] = ["Simple", "Raw", "Template"].map(|name| content.take(name));
    let mut mail = Mail::default();
    match (simple.is_set(), raw.is_set(), template.is_set()) {
        (true, false, false) => mail.parts = in_parts(simple.object()?)?,
        (false, true, false) => mail.raw = Some(data(raw)?.bytes()?),
        (false, false, true) => {
            let (parts, template) = templated(template)?;
            mail = Mail { parts, template: Some(template), ..mail };
        }
        _ => return Err(Error::invalid("Content", "must have one of Simple, Raw and Template")),
    }
    if let Some(template) = &mut mail.template {
        template.copies.push(Personalization {
            to: only_recipient(destination)?,
            ..Personalization::default()
        });
    } else {
        let mut to = destination.object()?;
        mail.parts.to = recipients(to.take("ToAddresses"))?;
        mail.parts.cc = recipients(to.take("CcAddresses"))?;
        mail.parts.bcc = recipients(to.take("BccAddresses"))?;
        to.finish(())?;
    }
    mail.tags = email.take("EmailTags").list(pair)?;
    with_sender(content.finish(mail)?, email)
}

fn bulk_mail(body: Field) -> Result<Mail, Error> {
    let mut email = body.object()?;
    let mut content = email.take("DefaultContent").object()?;
    let (parts, mut template) = templated(content.take("Template"))?;
    template.copies = email.take("BulkEmailEntries").list(|entry| bulk_entry(entry, &template))?;
    let tags = email.take("DefaultEmailTags").list(pair)?;
    with_sender(
        content.finish(Mail { parts, template: Some(template), tags, ..Mail::default() })?,
        email,
    )
}

fn bulk_entry(field: Field, template: &Template) -> Result<Personalization, Error> {
    let mut entry = field.object()?;
    let mut content = entry.take("ReplacementEmailContent").object()?;
    let mut replacement = content.take("ReplacementTemplate").object()?;
    let headers = entry.take("ReplacementHeaders").list(pair)?.into_iter();
    let copy = Personalization {
        to: only_recipient(entry.take("Destination"))?,
        values: template.values(replacement.take("ReplacementTemplateData"))?,
        tags: entry.take("ReplacementTags").list(pair)?.into_iter().collect(),
        headers: headers.map(|(name, value)| HeaderField { name, value }).collect(),
        subject: String::new(),
    };
    entry.finish(content.finish(replacement.finish(copy)?)?)
}

/// Takes the last fields of a request, which both calls have.
fn with_sender(mut mail: Mail, mut email: Object) -> Result<Mail, Error> {
    email.ignore(&IGNORED);
    mail.parts.from = email.text("FromEmailAddress")?;
    mail.parts.reply_to.extend(email.take("ReplyToAddresses").list(Field::text)?);
    mail.configuration_set = email.text("ConfigurationSetName")?;
    email.finish(mail)
}

/// The address of a copy, which can show no other.
fn only_recipient(destination: Field) -> Result<String, Error> {
    let invalid = destination
        .invalid("must have one address in ToAddresses and no other, because of the template");
    let mut destination = destination.object()?;
    let to = destination.take("ToAddresses").list(Field::text)?;
    let only = destination.finish(to).ok().filter(|to| to.len() <= 1);
    Ok(only.ok_or(invalid)?.concat())
}

fn templated(field: Field) -> Result<(MessageParts, Template), Error> {
    let mut template = field.object()?;
    template.refuse("TemplateName", Error::template)?;
    template.refuse("TemplateArn", Error::template)?;
    let mut content = template.take("TemplateContent").object()?;
    let parts = MessageParts {
        subject: content.text("Subject")?,
        text: content.text("Text")?,
        html: content.text("Html")?,
        ..files_and_fields(&mut template)?
    };
    let read = Template::new(&parts, template.take("TemplateData"))?;
    template.finish(content.finish((parts, read))?)
}

fn in_parts(mut simple: Object) -> Result<MessageParts, Error> {
    let mut body = simple.take("Body").object()?;
    let parts = MessageParts {
        subject: data(simple.take("Subject"))?.text()?,
        text: data(body.take("Text"))?.text()?,
        html: data(body.take("Html"))?.text()?,
        ..files_and_fields(&mut simple)?
    };
    simple.finish(body.finish(parts)?)
}

fn files_and_fields(content: &mut Object) -> Result<MessageParts, Error> {
    let attachments = content.take("Attachments").list(attachment)?;
    let mut parts = MessageParts { attachments, ..MessageParts::default() };
    for (name, value) in content.take("Headers").list(pair)? {
        add_field(&mut parts, name, value);
    }
    Ok(parts)
}

/// The field `Data` of an object. Text is always sent as UTF-8, which has the characters of every other charset.
fn data(field: Field) -> Result<Field, Error> {
    let mut content = field.object()?;
    content.ignore(&["Charset"]);
    let data = content.take("Data");
    content.finish(data)
}

fn pair(field: Field) -> Result<(String, String), Error> {
    let mut pair = field.object()?;
    let read = (pair.text("Name")?, pair.text("Value")?);
    pair.finish(read)
}

fn attachment(field: Field) -> Result<Attachment, Error> {
    let mut file = field.object()?;
    file.ignore(&["ContentDescription", "ContentDisposition", "ContentTransferEncoding"]);
    let attachment = Attachment {
        filename: file.text("FileName")?,
        content_type: file.text("ContentType")?,
        content: file.take("RawContent").bytes()?,
        content_id: file.text("ContentId")?,
    };
    file.finish(attachment)
}

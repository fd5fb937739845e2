//! The second API of SES: JSON below `/v2/email`.

use api::v1::{Attachment, MessageParts};
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode, Uri};
use model::Timestamp;
use serde_json::{Value, json};

use super::{
    Fault, Mail, Quota, get_quota, identities, invocation_key, suppressions, with_request_id,
};
use crate::call::{add_header, json_response};
use crate::dialect::route;
use crate::error::FieldNames;
use crate::json::{self, Field, Object};
use crate::mail::{add_field, outcome, recipients, single};
use crate::{Call, Error};

const SEND: &str = "outbound-emails";
const SUPPORTED: &str = "SendEmail, GetAccount, GetEmailIdentity, ListEmailIdentities, and the calls for suppressed destinations";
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
        outcome::answer(batch, |sent| success(&json!({ "MessageId": sent.message_id })))
    })
}

fn mail(body: Field) -> Result<Mail, Error> {
    let mut email = body.object()?;
    email.ignore(&IGNORED);
    let mut content = email.take("Content").object()?;
    let mut to = email.take("Destination").object()?;
    content.refuse("Template", Error::template)?;
    let simple = content.take("Simple");
    let raw = content.take("Raw");
    let (mut parts, raw) = match (simple.is_set(), raw.is_set()) {
        (true, false) => (in_parts(simple.object()?)?, None),
        (false, true) => (MessageParts::default(), Some(data(raw)?.bytes()?)),
        _ => return Err(Error::invalid("Content", "must have either Simple or Raw")),
    };
    parts.from = email.text("FromEmailAddress")?;
    parts.to = recipients(to.take("ToAddresses"))?;
    parts.cc = recipients(to.take("CcAddresses"))?;
    parts.bcc = recipients(to.take("BccAddresses"))?;
    parts.reply_to.extend(email.take("ReplyToAddresses").list(Field::text)?);
    let tags = email.take("EmailTags").list(pair)?;
    let configuration_set = email.text("ConfigurationSetName")?;
    content.finish(())?;
    to.finish(())?;
    email.finish(Mail { parts, raw, tags, configuration_set })
}

fn in_parts(mut simple: Object) -> Result<MessageParts, Error> {
    let mut body = simple.take("Body").object()?;
    let mut parts = MessageParts {
        subject: data(simple.take("Subject"))?.text()?,
        text: data(body.take("Text"))?.text()?,
        html: data(body.take("Html"))?.text()?,
        attachments: simple.take("Attachments").list(attachment)?,
        ..MessageParts::default()
    };
    for (name, value) in simple.take("Headers").list(pair)? {
        add_field(&mut parts, name, value);
    }
    simple.finish(body.finish(parts)?)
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

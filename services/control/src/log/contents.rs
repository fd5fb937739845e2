//! The service `Contents`: returns kept messages with their parts.

use std::sync::Arc;

use access::caller::Caller;
use access::memory::Memory;
use access::refusal::violations::{invalid, status};
use api::v1;
use api::v1::contents_server::Contents;
use mail_parser::{MessageParser, MessagePart, MimeHeaders as _, PartType};
use message_log::{Content, MessageLog};
use model::MessageId;
use records::Erasures;
use tonic::{Code, Request, Response, Status};

use crate::log;
use crate::tenants::Tenants;

const MAX_ATTACHMENTS: usize = 100;

pub(crate) struct ContentsService {
    pub(crate) log: Option<MessageLog>,
    pub(crate) tenants: Tenants,
    pub(crate) erasures: Erasures,
    pub(crate) memory: Arc<Memory>,
}

#[tonic::async_trait]
impl Contents for ContentsService {
    async fn get_content(
        &self,
        request: Request<v1::GetContentRequest>,
    ) -> Result<Response<v1::KeptContent>, Status> {
        let tenant = Caller::of(&request).one_tenant(&request.get_ref().tenant)?;
        let id =
            request.get_ref().id.parse::<MessageId>().map_err(|problem| invalid("id", problem))?;
        let database = self.log.as_ref().ok_or_else(log::no_database)?;
        let found = database.content(&tenant, id, self.tenants.clock.now());
        let found = found.await.map_err(log::status)?;
        let directory = &self.tenants.directory;
        let found = found.filter(|found| !directory.was_removed_since(&tenant, found.accepted_at));
        let found = found.filter(|found| {
            let is_erased = |key: &_| self.erasures.erased_since(&tenant, *key, found.accepted_at);
            !found.recipients.iter().any(is_erased)
        });
        let Some(content) = found else {
            let problem = format!(
                "id: no content is kept for it: the message is unknown, too old or erased, it gave way to the log's size \
                 limit, or the tenant did not keep content. To keep that of new messages: postrider tenant content {tenant} on"
            );
            return Err(status(Code::NotFound, "CONTENT_NOT_FOUND", &problem));
        };
        let kept_until = database.kept_until(&content);
        let wanted = request.get_ref().attachment;
        let described = self.memory.compute(&tenant, move || describe(content, wanted));
        Ok(Response::new(v1::KeptContent {
            kept_until: Some(api::timestamp_to_wire(kept_until)),
            ..described.await?
        }))
    }
}

/// The message with its decoded parts, and with the bytes of the attachment whose number is `wanted`.
fn describe(content: Content, wanted: u32) -> v1::KeptContent {
    let kept = reports::with_stack_for(&content.raw, || decoded_parts(&content.raw, wanted));
    v1::KeptContent {
        message_id: content.message.to_string(),
        accepted_at: Some(api::timestamp_to_wire(content.accepted_at)),
        size_bytes: content.size,
        is_truncated: content.raw.len() < content.size as usize,
        raw: content.raw.into(),
        ..kept
    }
}

fn decoded_parts(raw: &[u8], wanted: u32) -> v1::KeptContent {
    let mut kept = v1::KeptContent::default();
    if let Some(message) = MessageParser::default().parse(raw) {
        kept.subject = message.subject().unwrap_or_default().to_owned();
        // Each list has the parts of the other kind, too, if the message has only that kind.
        for part in message.text_bodies() {
            if let PartType::Text(text) = &part.body {
                kept.text += text;
            }
        }
        for part in message.html_bodies() {
            if let PartType::Html(html) = &part.body {
                kept.html += html;
            }
        }
        for (part, number) in message.attachments().take(MAX_ATTACHMENTS).zip(1_u32..) {
            let content = if number == wanted { part.contents().to_vec() } else { Vec::new() };
            kept.attachments
                .push(v1::KeptAttachment { content: content.into(), ..attachment(part) });
        }
    }
    kept
}

fn attachment(part: &MessagePart<'_>) -> v1::KeptAttachment {
    let content_type = part.content_type().map(|kind| {
        let subtype = kind.subtype().unwrap_or_default();
        format!("{}/{subtype}", kind.ctype())
    });
    v1::KeptAttachment {
        filename: part.attachment_name().unwrap_or_default().to_owned(),
        // The default of RFC 2045 section 5.2.
        content_type: content_type.unwrap_or_else(|| "text/plain".to_owned()),
        size_bytes: u32::try_from(part.len()).unwrap_or(u32::MAX),
        content_id: part.content_id().unwrap_or_default().to_owned(),
        ..Default::default()
    }
}

//! Personalizes a stored body for one recipient: puts the recipient's token into tracked links
//! (ADR 59), and the recipient's values into the template's blanks (placeholders, ADR 75).
//!
//! Invariant: a copy depends only on its job, and the values are inserted last, so that they are
//! never parsed again.

#[cfg(test)]
mod tests;

use api::internal::blank_piece::Content;
use api::internal::{Blank, BlankLink};
use bytes::Bytes;
use model::{DirectoryRecord, Job, RecipientKey, TrackingSettings};
use prost::Message as _;
use records::Directory;
use smtp::mime::{escape_html, fill_blanks};
use tokens::{Keys, Purpose, Token};
use tracking::{LinkKeys, Mail, PLACEHOLDER, Rewriter};

/// Personalizes bodies. One per worker.
pub(crate) struct Personalizer {
    /// Without these keys, tracked links still redirect, but no clicks are recorded.
    pub(crate) token_keys: Option<Keys>,
    /// Without these keys, links that contain template values are not tracked.
    pub(crate) link_keys: Option<LinkKeys>,
    pub(crate) directory: Directory<DirectoryRecord>,
}

impl Personalizer {
    /// The copy of `body` for `job`. If a blank cannot be read, the blanks stay open, and the copy cannot be sent.
    pub(crate) fn copy(&self, job: &Job, body: Bytes) -> Bytes {
        if !job.has_recipient_copy() {
            return body;
        }
        let token = self.token(job);
        let mut body = body;
        if let Some(token) = &token {
            // Copies only if the bytes are shared.
            let mut own = Vec::from(body);
            tracking::fill(&mut own, token);
            body = own.into();
        }
        if job.values.is_empty() {
            return body;
        }
        let rewriter = |link: &BlankLink| {
            let settings = self.directory.tenant(&job.tenant, |tenant| tenant.tracking.clone());
            rewriter(job, link, self.link_keys.clone()?, settings.unwrap_or_default())
        };
        let filled = with_values(&body, job, token.as_deref().unwrap_or(PLACEHOLDER), rewriter);
        filled.map_or(body, Bytes::from)
    }

    fn token(&self, job: &Job) -> Option<String> {
        let keys = self.token_keys.as_ref().filter(|_| job.is_tracked)?;
        let alias = self.directory.alias(&job.tenant);
        let due_at = job.send_at.unwrap_or(job.accepted_at);
        let token = Token::new(&alias, job.id, RecipientKey::of(&job.recipient), due_at);
        Some(token.mint(Purpose::Tracking, keys))
    }
}

/// Fills the blanks of `body`. `new_rewriter` is called for the first link, because all links of a message have the same options.
fn with_values(
    body: &[u8],
    job: &Job,
    token: &str,
    new_rewriter: impl Fn(&BlankLink) -> Option<Rewriter>,
) -> Option<Vec<u8>> {
    let mut rewriter = None;
    fill_blanks(body, |label| {
        let blank = Blank::decode(label).ok()?;
        let text = text(&blank, &job.values)?;
        let tracked = blank.link.and_then(|link| {
            let rewriter = rewriter.get_or_insert_with(|| new_rewriter(&link)).as_ref()?;
            rewriter.link(&text, link.quote.first().copied(), "utf-8", token)
        });
        Some(tracked.map_or(text, String::into_bytes))
    })
}

/// The pieces of `blank`, joined.
fn text(blank: &Blank, values: &[Bytes]) -> Option<Vec<u8>> {
    let value = |index: &u32| values.get(*index as usize);
    let mut joined = Vec::new();
    for piece in &blank.pieces {
        match piece.content.as_ref()? {
            Content::Text(text) => joined.extend_from_slice(text),
            Content::Value(index) => joined.extend_from_slice(value(index)?),
            Content::EscapedValue(index) => joined.extend_from_slice(&escape_html(value(index)?)),
        }
    }
    Some(joined)
}

/// The link rewriter for `job`. It signs links in the same way as ingest signs those without
/// template values.
fn rewriter(
    job: &Job,
    link: &BlankLink,
    keys: LinkKeys,
    settings: TrackingSettings,
) -> Option<Rewriter> {
    let mail = Mail {
        tenant: job.tenant.clone(),
        due_at: job.send_at.unwrap_or(job.accepted_at),
        class: job.class,
        campaign: job.labels.campaign.clone(),
        is_individual: link.is_individual,
    };
    let unsubscribe = list_unsubscribe(&job.recipient_header);
    Some(Rewriter::new(link.base_url.parse().ok()?, keys, mail, settings, &unsubscribe))
}

/// The field List-Unsubscribe of `header`, unfolded. Empty if there is none.
fn list_unsubscribe(header: &[u8]) -> String {
    let header = String::from_utf8_lossy(header).replace("\r\n ", " ");
    let is_it = |field: &&str| {
        field.split_once(':').is_some_and(|(name, _)| name.eq_ignore_ascii_case("List-Unsubscribe"))
    };
    header.lines().find(is_it).unwrap_or_default().to_owned()
}

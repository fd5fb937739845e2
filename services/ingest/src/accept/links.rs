//! Rewrites the HTML of a message for open and click tracking, once for all its recipients (ADR 59).
//!
//! Invariant: tracking never causes a refusal. A message that cannot be tracked is sent as it is.

use model::{TrackingSettings, covering_domain};
use smtp::mime::rewrite_html;
use telemetry::{Counter, Metrics};
use tracking::{BaseUrl, LinkKeys, Mail, PLACEHOLDER, Rewriter};

use super::draft::Draft;
use super::origin::Origin;
use super::{Acceptor, LARGE_REQUEST};
use crate::content::raw::{end_of_header, fields, is, value};
use crate::metrics::TRACKED_MESSAGES;

/// What the installation needs to write tracked links.
pub(crate) struct Links {
    base: BaseUrl,
    keys: LinkKeys,
    messages: Counter,
}

impl Links {
    pub(crate) fn new(base: BaseUrl, keys: LinkKeys, metrics: &Metrics) -> Self {
        let messages = metrics.counter(&TRACKED_MESSAGES);
        for outcome in ["rewritten", "unchanged"] {
            messages.add(0, &[outcome]);
        }
        Self { base, keys, messages }
    }
}

impl Acceptor {
    /// Adds the pixel and tracked links to `draft`, if the message or its tenant asks for them. Returns a warning if the
    /// installation cannot track, or the sender may not.
    pub(super) async fn track(&self, draft: &mut Draft, origin: &Origin) -> Option<String> {
        let settings = self.tracking_settings(draft);
        if !settings.opens && !settings.clicks
            || matches!(origin, Origin::BounceMail | Origin::OwnMail)
        {
            return None;
        }
        let Some(links) = &self.links else {
            return Some(
                "opens and clicks are not tracked: the operator has to set feedback.tracking_url"
                    .to_owned(),
            );
        };
        // The check of the From domain has already warned, with the remedy that fits.
        if !self.alignment.may_track(&draft.tenant, &draft.author) {
            links.messages.add(1, &["unchanged"]);
            let author = &draft.author;
            return Some(format!(
                "opens and clicks are not tracked: {author} is not a verified sending domain"
            ));
        }
        let (mut rewriter, content) =
            (self.rewriter(links, draft, settings), draft.content.clone());
        let mut rewrite = move || {
            let word = PLACEHOLDER.as_bytes();
            rewrite_html(&content, word, |html, charset| rewriter.rewrite(html, charset))
        };
        let rewritten = match draft.content.len() >= LARGE_REQUEST {
            true => self.memory.compute(&draft.tenant, rewrite).await.ok().flatten(),
            false => rewrite(),
        };
        match rewritten.filter(|content| content.len() as u64 <= self.config.max_message_size.0) {
            Some(content) => {
                draft.set_tracked(content.into());
                links.messages.add(1, &["rewritten"]);
            }
            None => links.messages.add(1, &["unchanged"]),
        }
        None
    }

    /// The tenant's settings, as the message changes them.
    fn tracking_settings(&self, draft: &Draft) -> TrackingSettings {
        let settings = self
            .directory
            .tenant(&draft.tenant, |tenant| tenant.tracking.clone())
            .unwrap_or_default();
        TrackingSettings {
            opens: draft.tracking.opens.unwrap_or(settings.opens),
            clicks: draft.tracking.clicks.unwrap_or(settings.clicks),
            is_individual: settings.is_individual && !draft.tracking.anonymous,
            ..settings
        }
    }

    fn rewriter(&self, links: &Links, draft: &Draft, settings: TrackingSettings) -> Rewriter {
        let base = match self.own_tracking_host(draft) {
            Some(host) => links.base.with_host(host),
            None => links.base.clone(),
        };
        let mail = Mail {
            tenant: draft.tenant.clone(),
            due_at: draft.send_at.unwrap_or(draft.accepted_at),
            class: draft.class,
            campaign: draft.labels.campaign.clone(),
            is_individual: settings.is_individual,
        };
        let header = &draft.content[..end_of_header(&draft.content)];
        let unsubscribe = fields(header).find(|field| is(field, "List-Unsubscribe"));
        let unsubscribe = String::from_utf8_lossy(unsubscribe.map(value).unwrap_or_default());
        Rewriter::new(base, links.keys.clone(), mail, settings, &unsubscribe)
    }

    /// The tracking host of the message's sending domain, if it has one that works.
    fn own_tracking_host(&self, draft: &Draft) -> Option<String> {
        let get = |key: &str| self.directory.get(key)?.value.ok();
        let (_, record) = covering_domain(&draft.tenant, &draft.author, get, |record| {
            record.is_verified_domain()
        })?;
        let domain =
            record.domain().filter(|domain| domain.is_proven() && domain.tracking_host_works)?;
        domain.tracking_host()
    }
}

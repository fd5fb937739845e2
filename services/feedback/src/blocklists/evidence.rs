//! Adds evidence from recent events to listings: the SMTP failure replies that mention the list, and the tenants that
//! used the source.
//!
//! Reads no events while nothing is listed. Counts increasingly long periods until its time limit, and keeps the
//! longest that it has finished. So the figures are complete for the period that they name, however busy the
//! installation is.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use api::v1::{BlocklistResult, BounceClass, Event, EventKind, ListingRefusals, ListingTenant};
use futures_util::TryStreamExt as _;
use model::{Timestamp, without_addresses};
use queue::{QueueError, Since};
use records::Feed;
use tokio::time::{Instant, timeout_at};

use super::list::List;
use super::results::is_source;

/// The periods, in minutes.
const PERIODS: [u64; 4] = [1, 15, 180, 1440];
/// The time for all periods together.
const TIME: Duration = Duration::from_secs(10);
/// The limits on the details that a listing shows.
const MAX_PROVIDERS: usize = 5;
const MAX_TENANTS: usize = 10;
const MAX_EXAMPLE: usize = 250;
/// The maximum number of (list, provider) pairs that are counted per source or domain. A domain's owner can create any
/// number of provider names.
const MAX_COUNTED: usize = 500;

/// What the events say about one source or domain.
#[derive(Default)]
struct EventCounts {
    tenants: HashMap<String, ListingTenant>,
    /// By list and provider.
    refusals: HashMap<(String, String), ListingRefusals>,
}

/// By tenant and domain. A source has no tenant.
type CountsByTenant = HashMap<String, HashMap<String, EventCounts>>;

/// Fills in the refusals and tenants of all listings. Without events, a listing is still reported.
pub(super) async fn add(
    results: &mut [BlocklistResult],
    lists: &[List],
    feed: &Feed,
    now: Timestamp,
) {
    let mut listed: Vec<_> =
        results.iter_mut().filter(|result| !result.listings.is_empty()).collect();
    if listed.is_empty() {
        return;
    }
    let deadline = Instant::now() + TIME;
    for minutes in PERIODS {
        let since = now - Duration::from_secs(minutes * 60);
        let mut by_tenant = CountsByTenant::new();
        for result in &listed {
            by_tenant
                .entry(result.tenant.clone())
                .or_default()
                .entry(result.name.clone())
                .or_default();
        }
        let oldest = match timeout_at(deadline, count(&mut by_tenant, lists, feed, since)).await {
            Ok(Ok(oldest)) => oldest,
            Ok(Err(error)) => {
                return tracing::warn!(%error, "events about listed sources and domains not read");
            }
            Err(_) => return,
        };
        for result in &mut listed {
            if let Some(counts) =
                by_tenant.get(&result.tenant).and_then(|by_name| by_name.get(&result.name))
            {
                counts.fill_in(result, since.max(oldest.unwrap_or(since)));
            }
        }
    }
}

/// Counts the events from `since` on. Returns the time of the oldest one, if the stream has lost any.
async fn count(
    by_tenant: &mut CountsByTenant,
    lists: &[List],
    feed: &Feed,
    since: Timestamp,
) -> Result<Option<Timestamp>, QueueError> {
    let oldest = feed.stream().oldest().await?;
    let mut batches = feed.recorded(Since::Time(since)).await?;
    while let Some(batch) = batches.try_next().await? {
        for event in batch.decode().current {
            let Some(hop) = event.hop.as_ref().filter(|_| !event.job_id.is_empty()) else {
                continue;
            };
            for (tenant, name) in [("", &hop.source), (event.tenant.as_str(), &event.from_domain)] {
                // A sending domain covers its subdomains.
                let names = std::iter::successors(Some(name.as_str()), |name| {
                    Some(name.split_once('.')?.1)
                });
                for name in names {
                    if let Some(counts) =
                        by_tenant.get_mut(tenant).and_then(|by_name| by_name.get_mut(name))
                    {
                        counts.count_tenant(&event);
                        counts.count_refusal(&event, &hop.provider, lists);
                    }
                }
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(oldest)
}

impl EventCounts {
    fn count_tenant(&mut self, event: &Event) {
        let tenant = self.tenants.entry(event.tenant.clone()).or_default();
        tenant.attempts += u64::from(event.reply.is_some() && event.report_id.is_empty());
        tenant.dead_addresses += u64::from(event.is_dead_address);
        tenant.complaints += u64::from(event.kind() == EventKind::Complained);
    }

    fn count_refusal(&mut self, event: &Event, provider: &str, lists: &[List]) {
        let is_refusal = matches!(event.kind(), EventKind::Deferred | EventKind::Bounced);
        if !is_refusal || event.is_dead_address || event.bounce_class() == BounceClass::MailboxFull
        {
            return;
        }
        let text = event.reply.as_ref().map_or(&event.detail, |reply| &reply.text);
        let text = without_addresses(text);
        let lower = text.to_ascii_lowercase();
        for list in lists.iter().filter(|list| list.is_named_in(&lower)) {
            let key = (list.name.clone(), provider.to_owned());
            if self.refusals.len() < MAX_COUNTED || self.refusals.contains_key(&key) {
                let refusals = self.refusals.entry(key).or_default();
                refusals.count += 1;
                refusals.example = text[..text.floor_char_boundary(MAX_EXAMPLE)].to_owned();
            }
        }
    }

    fn fill_in(&self, result: &mut BlocklistResult, since: Timestamp) {
        let tenants = self
            .tenants
            .iter()
            .filter(|(_, counts)| is_source(result) && **counts != ListingTenant::default());
        let tenants =
            tenants.map(|(name, counts)| ListingTenant { tenant: name.clone(), ..counts.clone() });
        let mut tenants: Vec<_> = tenants.collect();
        tenants.sort_by_cached_key(|tenant| (Reverse(tenant.attempts), tenant.tenant.clone()));
        tenants.truncate(MAX_TENANTS);
        for listing in &mut result.listings {
            let refusals = self.refusals.iter().filter(|((list, _), _)| *list == listing.list);
            let refusals = refusals.map(|((_, provider), counts)| ListingRefusals {
                provider: provider.clone(),
                ..counts.clone()
            });
            listing.refusals = refusals.collect();
            listing.refusals.sort_by_cached_key(|refusals| {
                (Reverse(refusals.count), refusals.provider.clone())
            });
            listing.refusals.truncate(MAX_PROVIDERS);
            listing.tenants.clone_from(&tenants);
            listing.counted_since = Some(api::timestamp_to_wire(since));
        }
    }
}

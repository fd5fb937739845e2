//! Computes the rows of `Top`. Has no I/O.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use api::internal::{ProviderTraffic, Traffic};
use api::v1::{Grouping, Limit, TopOrder, TopResponse, TopRow};
use model::{Order, Selection, Tenant, Timestamp};

use super::overview::{Snapshot, has_failed_last, refusal};

/// The parameters of a `Top` request.
pub(super) struct TopQuery {
    pub(super) by: Grouping,
    pub(super) order: TopOrder,
    /// Limits the rows to this tenant's mail.
    pub(super) tenant: Option<Tenant>,
    /// In lower case.
    pub(super) filter: String,
    pub(super) rows: u32,
    pub(super) suspensions: Vec<Arc<Order>>,
}

/// The totals of one row.
#[derive(Clone, Copy, Default)]
struct Sum<'a> {
    waiting: u64,
    /// The scheduled part of `waiting`, as far as is known.
    scheduled: u64,
    oldest: Option<Timestamp>,
    sent: u64,
    deferred: u64,
    bounced: u64,
    /// The provider with the most waiting mail, and its count.
    provider: Option<(&'a str, u64)>,
    /// An order that may hold some of it back. If there are several, the first to end.
    suspension: Option<&'a Arc<Order>>,
}

impl<'a> Sum<'a> {
    /// The totals for a worker's `traffic`, with `scheduled` more jobs in the queue.
    fn of(traffic: &'a Traffic, scheduled: u64, suspension: Option<&'a Arc<Order>>) -> Self {
        let waiting = traffic.waiting + scheduled;
        Self {
            waiting,
            scheduled,
            oldest: traffic.oldest.as_ref().and_then(api::timestamp_from_wire),
            sent: traffic.sent,
            deferred: traffic.deferred,
            bounced: traffic.bounced,
            provider: Some((traffic.provider.as_str(), waiting))
                .filter(|(provider, _)| !provider.is_empty()),
            suspension,
        }
    }

    fn add(&mut self, other: &Sum<'a>) {
        self.waiting += other.waiting;
        self.scheduled += other.scheduled;
        self.oldest = self.oldest.into_iter().chain(other.oldest).min();
        self.sent += other.sent;
        self.deferred += other.deferred;
        self.bounced += other.bounced;
        if self.provider.map(|(_, waiting)| waiting) < other.provider.map(|(_, waiting)| waiting) {
            self.provider = other.provider;
        }
        let suspensions = self.suspension.into_iter().chain(other.suspension);
        self.suspension = suspensions.min_by_key(|order| order.until);
    }
}

impl TopQuery {
    pub(super) fn answer(&self, snapshot: &Snapshot) -> TopResponse {
        let sums = match self.by {
            Grouping::Tenant => self.by_tenant(snapshot),
            Grouping::Domain => self.by_domain(snapshot),
            Grouping::Unspecified | Grouping::Provider => {
                let mut providers = HashMap::new();
                for (domain, sum) in self.by_domain(snapshot) {
                    let name = sum.provider.map_or(domain, |(provider, _)| provider);
                    let provider: &mut Sum<'_> = providers.entry(name).or_default();
                    provider.add(&sum);
                }
                providers
            }
        };
        let rows = sums.into_iter();
        let rows = rows.filter(|(name, _)| name.contains(&self.filter));
        let mut rows: Vec<TopRow> = rows
            .map(|(name, sum)| self.row(snapshot, name, &sum))
            .collect();
        let total = total(&rows);
        self.sort(&mut rows);
        let more = rows.len().saturating_sub(self.rows as usize);
        rows.truncate(self.rows as usize);
        TopResponse {
            rows,
            total: Some(total),
            more_rows: more as u32,
            workers: snapshot.reports.workers as u32,
            silent_workers: snapshot.reports.silent as u32,
            suspensions: Vec::new(),
            problems: Vec::new(),
            as_of: Some(api::timestamp_to_wire(snapshot.as_of)),
            // The queue counts only by domain, not by tenant.
            only_seen: self.tenant.is_some() || self.by == Grouping::Tenant,
        }
    }

    fn by_domain<'a>(&'a self, snapshot: &'a Snapshot) -> HashMap<&'a str, Sum<'a>> {
        let mut domains: HashMap<&str, Sum<'_>> = HashMap::new();
        let rescheduled = rescheduled(snapshot);
        for traffic in &snapshot.reports.traffic {
            let is_wanted = self
                .tenant
                .as_ref()
                .is_none_or(|own| own.as_str() == traffic.tenant);
            // A row without a tenant only names the domain's provider.
            if !is_wanted && !traffic.tenant.is_empty() {
                continue;
            }
            let scheduled = match self.tenant {
                Some(_) => scheduled(snapshot, &rescheduled, traffic),
                // The queue's own count is added below.
                None => 0,
            };
            let sum = domains.entry(&traffic.domain).or_default();
            sum.add(&Sum::of(traffic, scheduled, self.may_suspend(traffic)));
        }
        if self.tenant.is_none() {
            for (domain, waiting) in &snapshot.waiting {
                let sum = domains.entry(domain).or_default();
                sum.waiting = sum.waiting.max(waiting.jobs);
                sum.scheduled = waiting.scheduled;
                sum.oldest = sum.oldest.into_iter().chain(waiting.oldest).min();
            }
        }
        for sum in domains.values_mut() {
            if let Some((_, waiting)) = &mut sum.provider {
                *waiting = sum.waiting;
            }
        }
        domains.retain(|_, sum| sum.waiting + sum.sent + sum.deferred + sum.bounced > 0);
        domains
    }

    fn by_tenant<'a>(&'a self, snapshot: &'a Snapshot) -> HashMap<&'a str, Sum<'a>> {
        let mut tenants: HashMap<&str, Sum<'_>> = HashMap::new();
        let rescheduled = rescheduled(snapshot);
        let traffic = snapshot
            .reports
            .traffic
            .iter()
            .filter(|traffic| !traffic.tenant.is_empty());
        let is_wanted = |name: &str| self.tenant.as_ref().is_none_or(|own| own.as_str() == name);
        for traffic in traffic.filter(|traffic| is_wanted(&traffic.tenant)) {
            let sum = tenants.entry(&traffic.tenant).or_default();
            let scheduled = scheduled(snapshot, &rescheduled, traffic);
            sum.add(&Sum::of(traffic, scheduled, self.may_suspend(traffic)));
        }
        tenants
    }

    fn row(&self, snapshot: &Snapshot, name: &str, sum: &Sum<'_>) -> TopRow {
        let provider = sum
            .provider
            .and_then(|(name, _)| snapshot.reports.providers.get(name));
        let provider_name = sum.provider.map(|(provider, _)| provider);
        let judged = match self.by {
            // A tenant's totals include other providers, so they say nothing about this one.
            Grouping::Tenant => Sum {
                sent: 0,
                deferred: 0,
                ..*sum
            },
            Grouping::Domain | Grouping::Provider | Grouping::Unspecified => *sum,
        };
        let (limit, detail) = match self.suspended(name, provider_name) {
            Some(order) if sum.waiting > 0 => (Limit::Suspended, order.reason.clone()),
            Some(_) | None => limit(snapshot, &judged, provider),
        };
        let is_own = self.tenant.is_some();
        let is_refused = matches!(limit, Limit::CircuitBreaker | Limit::Provider);
        TopRow {
            name: name.to_owned(),
            waiting: sum.waiting,
            oldest: sum.oldest.map(api::timestamp_to_wire),
            sent: sum.sent,
            deferred: sum.deferred,
            bounced: sum.bounced,
            connections: provider
                .filter(|_| !is_own && self.by != Grouping::Tenant)
                .map_or(0, |provider| provider.connections),
            limit: limit.into(),
            // The provider's reply may be about another tenant's mail.
            detail: match limit {
                Limit::CircuitBreaker
                | Limit::Provider
                | Limit::Suspended
                | Limit::NoConnection
                | Limit::SilentServer
                    if is_own =>
                {
                    String::new()
                }
                _ => detail,
            },
            failed_at: provider
                .filter(|_| is_refused && !is_own)
                .and_then(|provider| provider.failed_at),
        }
    }

    /// The order that suspends all mail of the row `name`, whose provider is `provider`.
    fn suspended(&self, name: &str, provider: Option<&str>) -> Option<&Arc<Order>> {
        let nothing = Selection::default();
        let of_provider = provider.map(|provider| Selection {
            provider: Some(model::Provider::new(provider)),
            ..nothing.clone()
        });
        let of_row = match self.by {
            Grouping::Tenant => Selection {
                tenant: name.parse().ok(),
                ..nothing
            },
            Grouping::Domain | Grouping::Provider | Grouping::Unspecified => Selection {
                domain: name.parse().ok(),
                ..nothing
            },
        };
        let is_whole = |order: &&Arc<Order>| {
            let selection = Some(&order.selection);
            selection == Some(&of_row)
                || self.by != Grouping::Tenant && selection == of_provider.as_ref()
        };
        self.suspensions.iter().find(is_whole)
    }

    /// The order that may suspend some of `traffic`. If there are several, the first to end.
    fn may_suspend(&self, traffic: &Traffic) -> Option<&Arc<Order>> {
        if traffic.waiting + traffic.scheduled == 0 {
            return None;
        }
        let mut suspensions = self.suspensions.iter();
        suspensions.find(|order| may_select(&order.selection, traffic))
    }

    fn sort(&self, rows: &mut [TopRow]) {
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        match self.order {
            TopOrder::Unspecified | TopOrder::Waiting => {
                rows.sort_by_key(|row| Reverse(row.waiting));
            }
            TopOrder::Oldest => rows.sort_by_key(|row| {
                let oldest = row.oldest.as_ref();
                oldest.map_or((i64::MAX, 0), |oldest| (oldest.seconds, oldest.nanos))
            }),
            TopOrder::Sent => rows.sort_by_key(|row| Reverse(row.sent)),
            TopOrder::Deferred => rows.sort_by_key(|row| Reverse(row.deferred)),
            TopOrder::Connections => rows.sort_by_key(|row| Reverse(row.connections)),
            TopOrder::Name => {}
        }
    }
}

/// The rows of all providers, for all tenants.
pub(super) fn providers(snapshot: &Snapshot) -> Vec<TopRow> {
    let query = TopQuery {
        by: Grouping::Provider,
        order: TopOrder::Name,
        tenant: None,
        filter: String::new(),
        rows: u32::MAX,
        suspensions: Vec::new(),
    };
    query.answer(snapshot).rows
}

/// Whether `selection` may match some of `traffic`. Workers do not report campaigns.
fn may_select(selection: &Selection, traffic: &Traffic) -> bool {
    let (tenant, domain) = (selection.tenant.as_ref(), selection.domain.as_ref());
    let provider = selection.provider.as_ref();
    tenant.is_none_or(|tenant| tenant.as_str() == traffic.tenant)
        && domain.is_none_or(|domain| domain.as_str() == traffic.domain)
        && provider.is_none_or(|provider| provider.as_str() == traffic.provider)
}

/// The number of messages that workers have scheduled, by domain.
fn rescheduled(snapshot: &Snapshot) -> HashMap<&str, u64> {
    let mut domains: HashMap<&str, u64> = HashMap::new();
    for traffic in &snapshot.reports.traffic {
        *domains.entry(&traffic.domain).or_default() += traffic.scheduled;
    }
    domains
}

/// Estimates how much of `traffic` is still scheduled. Jobs that an operator made due early have
/// left the queue, and their tenant is unknown. So the rest is divided among the tenants, rounded
/// up.
fn scheduled(snapshot: &Snapshot, rescheduled: &HashMap<&str, u64>, traffic: &Traffic) -> u64 {
    let in_queue = snapshot.waiting.get(&traffic.domain);
    let in_queue = in_queue.map_or(0, |waiting| waiting.scheduled);
    match rescheduled.get(traffic.domain.as_str()) {
        Some(of_all) if *of_all > in_queue => (traffic.scheduled * in_queue).div_ceil(*of_all),
        Some(_) | None => traffic.scheduled,
    }
}

/// The limit on the mail of a row, most of which goes to `provider`.
fn limit(
    snapshot: &Snapshot,
    sum: &Sum<'_>,
    provider: Option<&ProviderTraffic>,
) -> (Limit, String) {
    if sum.waiting == 0 {
        return (Limit::Unspecified, String::new());
    }
    let nothing = match (sum.scheduled > sum.waiting / 2, sum.suspension) {
        // Suspended mail is scheduled too, for the end of its suspension.
        (true, Some(order)) => (Limit::Suspended, reason(order)),
        (true, None) => (Limit::Time, String::new()),
        (false, _) => (Limit::Unspecified, String::new()),
    };
    if snapshot.reports.workers + snapshot.reports.silent == 0 {
        return (Limit::NoWorker, String::new());
    }
    let Some(provider) = provider else {
        return nothing;
    };
    let is_refused = match sum.sent + sum.deferred {
        0 => has_failed_last(provider),
        _ => sum.deferred > sum.sent,
    };
    match provider.limit() {
        Limit::CircuitBreaker => (refusal(provider), provider.failure.clone()),
        limit @ (Limit::NoConnection | Limit::SilentServer) => (limit, provider.detail.clone()),
        _ if is_refused => (refusal(provider), provider.failure.clone()),
        Limit::Unspecified => nothing,
        limit => (limit, provider.detail.clone()),
    }
}

/// The reason for a suspension. Names its campaign, because a row can include other campaigns.
fn reason(order: &Order) -> String {
    match &order.selection.campaign {
        Some(campaign) if order.reason.is_empty() => format!("campaign {campaign}"),
        Some(campaign) => format!("campaign {campaign}: {}", order.reason),
        None => order.reason.clone(),
    }
}

fn total(rows: &[TopRow]) -> TopRow {
    let oldest = rows.iter().filter_map(|row| row.oldest);
    TopRow {
        waiting: rows.iter().map(|row| row.waiting).sum(),
        oldest: oldest.min_by_key(|oldest| (oldest.seconds, oldest.nanos)),
        sent: rows.iter().map(|row| row.sent).sum(),
        deferred: rows.iter().map(|row| row.deferred).sum(),
        bounced: rows.iter().map(|row| row.bounced).sum(),
        connections: rows.iter().map(|row| row.connections).sum(),
        ..TopRow::default()
    }
}

#[cfg(test)]
mod tests;

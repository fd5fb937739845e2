//! Keeps further sites out of the worker while many wait for the same provider or pool (ADR 73).
//!
//! Each domain at Microsoft 365 has exchangers of its own, so a campaign can have thousands of sites there, with one job
//! each. None of them has a backlog, but together they would fill the window.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use model::Class;
use parking_lot::RwLock;
use queue::Waitlist;

use crate::job::ActiveJob;
use crate::job::window::Stay;
use crate::site::Site;

/// The waitlists that many sites are in line for. One tenant's crowd keeps no other tenant or class out.
#[derive(Debug, Default)]
pub(super) struct Crowds(RwLock<HashSet<(Waitlist, Class)>>);

impl Crowds {
    /// Finds the crowds among `sites`: more than `size` that wait for the same thing. Call it once a second.
    pub(super) fn count(&self, sites: &[Arc<Site>], size: usize) {
        let mut lines: HashMap<_, usize> = HashMap::new();
        for line in sites.iter().filter_map(|site| site.in_line_for()) {
            *lines.entry(line).or_default() += 1;
        }
        lines.retain(|_, sites| *sites > size);
        *self.0.write() = lines.into_keys().collect();
    }

    /// Whether the job would add `site` to a crowd, and should be postponed instead.
    pub(super) fn keep_out(&self, site: &Site, active: &ActiveJob) -> bool {
        let crowds = self.0.read();
        !crowds.is_empty()
            && active.recalled.is_none()
            && active.occupancy.stay() == Stay::Bounded
            && !site.has_waiting()
            && site.connections() == 0
            && crowds.contains(&(Waitlist::new(site.cause(), &active.job.tenant), active.job.class))
    }
}

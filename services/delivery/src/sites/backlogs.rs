//! Shares the slow window among slow sites, and postpones the jobs that they do not keep (ADR 11).

use std::sync::Arc;
use std::time::Duration;

use queue::{Tag, Waitlist};

use super::Sites;
use crate::job::ActiveJob;
use crate::site::Site;

/// A slow site that will catch up soon keeps all of its jobs, as long as the slow window has some room left: 1/`SPARE_SHARE`
/// of what slow sites may keep.
const SPARE_SHARE: usize = 8;

impl Sites {
    /// Decides how many jobs each slow site keeps, and postpones the others. To be called once a second.
    ///
    /// Slow sites share what recalled jobs leave of their room, so that their jobs fit into the slow window and leave the
    /// windows of the streams to other sites.
    pub(crate) fn postpone_backlogs(&self) {
        let recalled = self.recalls.measure();
        let room = self.max_kept_jobs.saturating_sub(recalled).max(self.recalls.room.all);
        let mut slow = self.all();
        self.crowds.count(&slow, self.min_share());
        slow.retain(|site| {
            site.release_recalled();
            site.measure()
        });
        let needs: Vec<usize> = slow.iter().map(|site| site.needed_jobs()).collect();
        for (site, part) in slow.into_iter().zip(divide(room, &needs)) {
            let bytes = self.max_kept_bytes * part as u64 / room.max(1) as u64;
            site.set_share(self.min_share().min(part), part, bytes);
            self.postpone_above_share(&site);
        }
    }

    /// Postpones the jobs that a slow site does not keep. Postpones none if the site will
    /// soon have sent them all, and other sites have enough room: that saves their way through the queue.
    pub(super) fn postpone_above_share(&self, site: &Site) {
        let jobs = self.max_kept_jobs / SPARE_SHARE;
        let bytes = self.max_kept_bytes / SPARE_SHARE as u64;
        let soon = 2 * self.sender.settler.ack_wait;
        if self.slow.has_more_than(jobs, bytes) && site.catches_up(soon) {
            return;
        }
        for active in site.shed() {
            self.postpone_until_recalled(active, site.cause());
        }
    }

    /// Puts a job on the waitlist for `cause`, in the background. Ends it instead if it was cancelled while it waited
    /// here, because that would not make it due.
    pub(super) fn postpone_until_recalled(&self, active: ActiveJob, cause: Tag) {
        if let Some(judgement) = self.sender.screen.screen(&active.job) {
            self.sender.settle(active, judgement);
            return;
        }
        let settler = Arc::clone(&self.sender.settler);
        let waitlist = Waitlist::new(cause, &active.job.tenant);
        let postponing = async move { settler.postpone_until_recalled(active, waitlist).await };
        self.tasks.spawn("postpone", postponing);
    }

    /// Postpones a job for `delay`, in the background.
    pub(super) fn postpone(&self, active: ActiveJob, delay: Duration) {
        let settler = Arc::clone(&self.sender.settler);
        let postponing = async move { settler.postpone(active, delay).await };
        self.tasks.spawn("postpone", postponing);
    }
}

/// Divides `room` among sites. Up to half of it covers their `needs`, so that thousands of dead sites leave enough to those
/// that send. The rest is divided evenly. If there are more sites than places, some get none.
fn divide(room: usize, needs: &[usize]) -> impl Iterator<Item = usize> {
    let needed: usize = needs.iter().sum();
    let covered = needed.min(room / 2);
    let even = (room - covered) / needs.len().max(1);
    let odd = (room - covered) % needs.len().max(1);
    let numbered = needs.iter().enumerate();
    numbered.map(move |(number, need)| {
        need * covered / needed.max(1) + even + usize::from(number < odd)
    })
}

#[cfg(test)]
mod tests {
    use super::divide;

    #[test]
    fn sites_that_send_keep_their_jobs_among_many_dead_ones() {
        let parts = |room, needs: &[usize]| divide(room, needs).collect::<Vec<_>>();
        assert_eq!(parts(100, &[0, 0]), [50, 50]);
        assert_eq!(parts(100, &[20, 0]), [60, 40]);
        assert_eq!(parts(8, &[0, 0, 0, 0, 0, 300, 100]), [1, 1, 1, 1, 0, 3, 1]);
        assert!(parts(0, &[]).is_empty());
    }
}

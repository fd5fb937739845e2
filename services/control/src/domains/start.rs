//! Starts the tasks that keep the state of sending domains up to date.

use std::sync::Arc;
use std::time::Duration;

use model::{Clock, DirectoryRecord};
use queue::Queue;
use records::{Directory, Leader};
use routing::Records;
use runtime::Tasks;
use signing::Sealer;
use tracking::BaseUrl;

use super::recheck;
use crate::domains::{Domains, PublishedNames};

/// The dependencies for managing sending domains.
#[derive(Clone)]
pub struct DomainDeps {
    /// Encrypts the DKIM keys of new domains.
    pub sealer: Option<Arc<Sealer>>,
    /// The names that their DNS records refer to.
    pub publishing: Option<PublishedNames>,
    /// The installation's address for tracked links. Tracking hosts are aliases of it.
    pub tracking_url: Option<BaseUrl>,
    /// The resolver for these records.
    pub dns: Arc<Records>,
    /// How often each domain's records are checked.
    pub check_interval: Duration,
}

/// Starts the regular checks of the sending domains in `directory`, which must be loaded.
pub(crate) fn start(
    deps: DomainDeps,
    queue: &Queue,
    directory: Directory<DirectoryRecord>,
    leader: Leader,
    clock: Arc<dyn Clock>,
    tasks: &Tasks,
) -> Arc<Domains> {
    let events = records::event_recorder(queue, tasks);
    let domains = Arc::new(Domains {
        directory,
        sealer: deps.sealer,
        publishing: deps.publishing,
        tracking_url: deps.tracking_url,
        dns: deps.dns,
        events,
        clock,
        tasks: tasks.clone(),
    });
    domains.check_secret();
    tasks.spawn_until_shutdown(
        "check domains",
        recheck::run(Arc::clone(&domains), deps.check_interval, leader),
    );
    domains
}

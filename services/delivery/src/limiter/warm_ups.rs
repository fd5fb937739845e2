//! The daily caps of sources that are warming up (ADR 52). Ingest decides them, and the throttle enforces them.

use model::{DEFAULT_NAME, Path, Source};
use records::Directory;
use reputation::{OTHER_PROVIDERS, Schedule, WarmUp, provider_group};
use throttle::Limits;

/// All warm-ups, in this worker's memory.
pub(super) struct WarmUps {
    /// By the name of the source.
    pub(super) records: Directory<WarmUp>,
    /// `delivery.source`: the name that the source `default` has in paths.
    pub(super) configured: Source,
}

impl WarmUps {
    /// The messages a day that `path` may send. `None` if its source is warm at its provider.
    fn cap(&self, path: &Path) -> Option<u32> {
        // An added source may have the configured name, too. Both then share their paths.
        let default = (path.source == self.configured).then_some(DEFAULT_NAME);
        let mut names = [path.source.as_str()].into_iter().chain(default);
        match names.find_map(|name| self.records.get(name))?.value {
            Ok(warm_up) => warm_up.cap(provider_group(&path.provider)),
            // A newer build has written the record. The source must not count as warm.
            Err(_) => Schedule::default().cap(1),
        }
    }

    /// Adds the cap of `path` to its `limits`.
    pub(super) fn apply(&self, path: &Path, limits: Limits) -> Limits {
        match (self.cap(path), provider_group(&path.provider)) {
            (None, _) => limits,
            (Some(cap), group) if group != path.provider.as_str() => {
                limits.with_shared_warm_up(OTHER_PROVIDERS, cap)
            }
            (Some(cap), _) => limits.with_warm_up(cap),
        }
    }
}

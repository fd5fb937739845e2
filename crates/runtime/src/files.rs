//! Raises the limit of open files. Each connection needs one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Below this limit, connections soon have to wait.
const LOW_LIMIT: usize = 4096;

/// Raises the limit of open files as far as the system allows, and returns it. The usual limit of 1,024 is far too
/// low for a mail server.
pub fn raise_open_files() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_raised = current != maximum
        && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    let limit = open_files();
    if limit < LOW_LIMIT {
        tracing::warn!(
            limit,
            "the limit of open files is low, so connections may have to wait: raise it (LimitNOFILE in systemd, ulimit -Hn)"
        );
    } else if is_raised {
        tracing::debug!(before = current, limit, "limit of open files raised");
    }
    limit
}

/// How many files this process may have open.
pub fn open_files() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_as_far_as_the_system_allows() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let low = Rlimit { current: Some(256), maximum };
        setrlimit(Resource::Nofile, low).unwrap();
        assert_eq!(open_files(), 256);
        let limit = raise_open_files();
        assert!(limit > 256);
        assert_eq!(getrlimit(Resource::Nofile).current, maximum);
    }
}

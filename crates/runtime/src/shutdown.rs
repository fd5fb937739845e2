//! The shutdown signal: triggered once, and seen by all tasks.

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Tells a service to stop accepting work, finish what is in progress, return the rest, and end.
#[derive(Debug, Clone, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// Starts the shutdown. Later calls have no effect.
    pub fn request(&self) {
        self.0.cancel();
    }

    /// Resolves when the shutdown has started.
    pub fn requested(&self) -> WaitForCancellationFuture<'_> {
        self.0.cancelled()
    }

    /// Whether the shutdown has started.
    pub fn is_requested(&self) -> bool {
        self.0.is_cancelled()
    }

    /// A shutdown that starts with this one, but can also start alone.
    pub fn child(&self) -> Self {
        Self(self.0.child_token())
    }

    /// The underlying token, for libraries that take one.
    pub fn token(&self) -> CancellationToken {
        self.0.clone()
    }
}

/// Starts the shutdown on SIGTERM, SIGINT, SIGQUIT or SIGHUP. Resolves on the next signal, except SIGHUP: then the
/// process must end at once.
pub async fn on_signal(shutdown: &Shutdown) -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut quit = signal(SignalKind::quit())?;
    // `nohup` has its programs ignore SIGHUP, so that they outlive the terminal.
    let mut hang_up =
        if is_ignored(SignalKind::hangup()) { None } else { Some(signal(SignalKind::hangup())?) };
    let closed = async {
        match &mut hang_up {
            Some(hang_up) => hang_up.recv().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = quit.recv() => {}
        _ = closed => {}
    }
    tracing::info!("signal received, draining");
    shutdown.request();
    // A closed terminal sends SIGHUP twice: once from the shell, once from the kernel.
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = quit.recv() => {}
    }
    Ok(())
}

/// Whether this process was started with `signal` ignored.
fn is_ignored(signal: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal.as_raw_value() - 1) & 1 == 1)
}

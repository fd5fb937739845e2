//! Waiting for a condition, with a deadline.

use std::time::Duration;

use anyhow::bail;
use tokio::time::Instant;

/// The timeout for anything that should be quick. Generous, because the machine may be busy.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The pause between probes is a twentieth of the time waited so far, within these bounds, because many probes are expensive.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Polls `probe` until it returns a value.
pub async fn eventually<T>(
    what: &str,
    patience: Duration,
    mut probe: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        if let Some(found) = probe().await? {
            return Ok(found);
        }
        if began.elapsed() >= patience {
            bail!("waited {} s in vain: {what}", patience.as_secs());
        }
        tokio::time::sleep((began.elapsed() / 20).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

//! Lets the caller apply limits to each exchanger that an attempt tries.

/// Whether an exchanger has shown that it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It has answered a message promptly, and has not been slow since.
    Prompt,
    /// It is new.
    Unknown,
    /// It has kept a connection waiting, and has not been prompt since.
    Slow,
}

/// The limits of one attempt to connect.
pub(crate) trait Admission {
    /// Waits until `host` may be dialled. `None`: skip it.
    fn admit(&mut self, host: &str) -> impl Future<Output = Option<Standing>> + Send;

    /// Runs `connecting`, to the host that was admitted last.
    fn watch<F: Future + Send>(&self, connecting: F) -> impl Future<Output = F::Output> + Send;
}

/// Admits every host at once.
pub(super) struct Unlimited;

impl Admission for Unlimited {
    async fn admit(&mut self, _: &str) -> Option<Standing> {
        Some(Standing::Prompt)
    }

    async fn watch<F: Future + Send>(&self, connecting: F) -> F::Output {
        connecting.await
    }
}

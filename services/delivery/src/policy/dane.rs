//! Decides whether this worker obeys DANE.
//!
//! Invariant: with `dane = "auto"` it only ever switches on. The queue remembers that DNSSEC has validated through these
//! resolvers, so an attacker who removes signatures stops mail, even in a new worker, and cannot switch DANE off.

use std::sync::Arc;
use std::time::Duration;

use routing::{RouteError, Routing};
use runtime::Tasks;
use telemetry::Metrics;
use tokio::sync::watch;

use super::store::Store;
use crate::config::DaneMode;
use crate::metrics::tls::DANE_ON;

/// The pause after a probe has failed, or its result was not stored.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often the queue's record is renewed, so that it does not expire.
const RENEWAL: Duration = Duration::from_secs(86_400);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The first probe has not ended. Mail waits for it.
    Probing,
    On,
    /// By the configuration, or because the resolvers answer without valid signatures.
    Off,
    /// Off, because the probe gets no answer.
    Undecided,
}

pub(super) struct DaneSwitch(watch::Sender<State>);

impl DaneSwitch {
    pub(super) fn start(
        mode: DaneMode,
        routing: &Arc<Routing>,
        store: &Store,
        metrics: &Metrics,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let this = Arc::new(Self(watch::Sender::new(match mode {
            DaneMode::On => State::On,
            DaneMode::Off => State::Off,
            DaneMode::Auto if store.has_validated(routing.dnssec_setup()) => State::On,
            DaneMode::Auto => State::Probing,
        })));
        let state = this.0.subscribe();
        metrics.observe(&DANE_ON, move |on| {
            on.set(f64::from(u8::from(*state.borrow() == State::On)), &[]);
        });
        if mode == DaneMode::Auto {
            let probing = Arc::clone(&this).probe(Arc::clone(routing), store.clone());
            let (until, state) = (tasks.shutdown().token(), this.0.clone());
            tasks.spawn("probe dnssec", async move {
                until.run_until_cancelled_owned(probing).await;
                // At shutdown, no job may wait for the probe, or go without it.
                if *state.borrow() == State::Probing {
                    state.send_replace(State::On);
                }
            });
        }
        this
    }

    /// Waits for the first probe.
    pub(super) async fn is_on(&self) -> bool {
        if *self.0.borrow() == State::Probing {
            // This cannot fail, because `self` owns a sender.
            let _ = self
                .0
                .subscribe()
                .wait_for(|state| *state != State::Probing)
                .await;
        }
        *self.0.borrow() == State::On
    }

    /// Whether DANE is off only because DNS has not answered.
    pub(super) fn is_undecided(&self) -> bool {
        *self.0.borrow() == State::Undecided
    }

    async fn probe(self: Arc<Self>, routing: Arc<Routing>, store: Store) {
        loop {
            let probed = routing.probe_dnssec().await;
            let (before, is_known) = (
                *self.0.borrow(),
                store.has_validated(routing.dnssec_setup()),
            );
            let state = match &probed {
                Ok(()) => State::On,
                Err(_) if before == State::On || is_known => State::On,
                Err(RouteError::NotValidated { .. }) => State::Off,
                Err(_) => State::Undecided,
            };
            self.0.send_replace(state);
            match &probed {
                _ if state == before => {}
                Err(error) if state != State::On => {
                    tracing::info!(%error, "dnssec does not validate, so DANE is off until it does");
                }
                Ok(()) | Err(_) => tracing::info!("dnssec has validated, so DANE is on"),
            }
            let is_stored = probed.is_ok() && store.record_validation(routing.dnssec_setup()).await;
            tokio::time::sleep(if is_stored { RENEWAL } else { RETRY_DELAY }).await;
        }
    }
}

//! Lets one process run a round, because lists count the queries of their users.

use std::time::Duration;

use anyhow::Context as _;
use api::internal::BlocklistRecord;
use model::Clock;
use queue::ChangeError;
use records::Directory;

const KEY: &str = "claim";
/// If the process dies, another repeats its round after this time.
const LEASE: Duration = Duration::from_secs(30);
const RENEWAL: Duration = Duration::from_secs(10);

/// The chance to run a round.
pub(super) struct Claim<'a> {
    records: &'a Directory<BlocklistRecord>,
    clock: &'a dyn Clock,
    revision: Option<u64>,
}

impl<'a> Claim<'a> {
    /// `None` while a process is running a round.
    pub(super) fn if_free(
        records: &'a Directory<BlocklistRecord>,
        clock: &'a dyn Clock,
    ) -> Option<Self> {
        let record = records.get(KEY);
        let revision = record.as_ref().map(|record| record.revision);
        let until = record.and_then(|record| record.value.ok()?.claimed_until);
        let until = until.as_ref().and_then(api::timestamp_from_wire);
        let is_free = until.is_none_or(|until| until <= clock.now());
        is_free.then_some(Self { records, clock, revision })
    }

    /// Runs `round`, unless another process claims it first. Gives it up if the claim cannot be renewed.
    pub(super) async fn hold_during(
        mut self,
        round: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        match self.renew().await {
            Err(ChangeError::Outdated) => return Ok(()),
            claimed => claimed.context("claim the round")?,
        }
        tokio::select! {
            ended = round => ended?,
            lost = self.keep() => return Err(lost).context("renew the claim"),
        }
        let released = self.records.set(KEY, &BlocklistRecord::default()).await;
        released.map(drop).context("release the claim")
    }

    async fn keep(&mut self) -> ChangeError {
        loop {
            tokio::time::sleep(RENEWAL).await;
            if let Err(error) = self.renew().await {
                return error;
            }
        }
    }

    async fn renew(&mut self) -> Result<(), ChangeError> {
        let record = BlocklistRecord {
            claimed_until: Some(api::timestamp_to_wire(self.clock.now() + LEASE)),
            ..BlocklistRecord::default()
        };
        self.revision = Some(self.records.put(KEY, &record, self.revision).await?);
        Ok(())
    }
}

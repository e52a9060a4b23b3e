//! The partition operations that a shard uses, as a trait so that tests can replace them.

use std::sync::Arc;

use bytes::Bytes;
use chronik_model::GroupId;
use kafka_protocol::ResponseError;
use tokio::sync::watch;

use crate::coordinator::limits;
use crate::metadata::RecordLoss;
use crate::partition::{Acks, Appended, Offsets, Partition, TransactionGuard};

/// A replica of one partition of an internal topic; see [`Partition`] for each method.
pub(crate) trait StateLog: Send + Sync + 'static {
    fn group(&self) -> GroupId;
    /// Watches the leader epoch in which this replica takes appends. `None` while it takes none:
    /// another node may then be the coordinator and have newer records.
    fn watch_appending(&self) -> watch::Receiver<Option<i32>>;
    /// Watches the epoch in which this replica leads, even if it takes no appends.
    fn watch_leading(&self) -> watch::Receiver<Option<i32>> {
        self.watch_appending()
    }
    /// Succeeds after a majority has confirmed that this replica still leads.
    fn confirm_leadership(&self) -> impl Future<Output = Result<(), ResponseError>> + Send;
    fn offsets(&self) -> Offsets;
    fn loss(&self) -> RecordLoss {
        RecordLoss::default()
    }
    /// Changes when the high watermark moves.
    fn watch_offsets(&self) -> watch::Receiver<Offsets>;
    /// Reads whole batches below the high watermark, starting with the batch that contains `from`.
    fn read(
        &self,
        from: i64,
        max_bytes: usize,
    ) -> impl Future<Output = Result<Bytes, ResponseError>> + Send;
    /// The state of a producer's transaction here. See [`Partition::append_in_transaction`].
    fn transaction_guard(&self, producer_id: i64) -> TransactionGuard;
    /// Appends a batch and waits until it is as durable as an acks=all record. A transactional batch
    /// needs a guard.
    fn append(
        self: Arc<Self>,
        batch: Bytes,
        guard: Option<TransactionGuard>,
    ) -> impl Future<Output = Result<Appended, ResponseError>> + Send;
}

impl StateLog for Partition {
    fn group(&self) -> GroupId {
        Partition::group(self)
    }

    fn watch_appending(&self) -> watch::Receiver<Option<i32>> {
        Partition::watch_appending(self)
    }

    fn watch_leading(&self) -> watch::Receiver<Option<i32>> {
        Partition::watch_leading(self)
    }

    async fn confirm_leadership(&self) -> Result<(), ResponseError> {
        let index = self.raft().read_index().await;
        index.map(drop).map_err(|_| ResponseError::NotCoordinator)
    }

    fn offsets(&self) -> Offsets {
        Partition::offsets(self)
    }

    fn loss(&self) -> RecordLoss {
        Partition::last_data_loss(self)
    }

    fn watch_offsets(&self) -> watch::Receiver<Offsets> {
        Partition::watch_offsets(self)
    }

    async fn read(&self, from: i64, max_bytes: usize) -> Result<Bytes, ResponseError> {
        Partition::read(self, from, max_bytes).await
    }

    fn transaction_guard(&self, producer_id: i64) -> TransactionGuard {
        Partition::transaction_guard(self, producer_id)
    }

    async fn append(
        self: Arc<Self>,
        batch: Bytes,
        guard: Option<TransactionGuard>,
    ) -> Result<Appended, ResponseError> {
        match guard {
            Some(guard) => {
                self.append_in_transaction(batch, guard, limits::APPEND_WAIT)
                    .await
            }
            None => Partition::append(&self, batch, Acks::All, limits::APPEND_WAIT).await,
        }
    }
}

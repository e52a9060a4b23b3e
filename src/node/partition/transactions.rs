//! The operations of a replica that transactions need.

use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::applier::SharedProducers;
use super::producers::{AbortedTransaction, ProducerState, ProducerTable, TransactionGuard};
use super::{Acks, Appended, Marker, Partition};
use crate::now_ms;

/// Who writes a batch, with the data that its checks need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchSource {
    /// A client, outside of a transaction.
    Producer,
    /// A client, within a transaction.
    Transaction(TransactionGuard),
    /// The transaction coordinator.
    Coordinator(Marker),
}

impl BatchSource {
    /// The transaction marker; `None` for a producer's batch.
    pub(super) fn marker(self) -> Option<Marker> {
        match self {
            Self::Coordinator(marker) => Some(marker),
            Self::Producer | Self::Transaction(_) => None,
        }
    }
}

/// The aborted transactions of a replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct AbortedTransactions(SharedProducers);

impl AbortedTransactions {
    /// The aborted transactions with records or a marker in `from..end`, sorted by first offset.
    pub(crate) fn between(&self, from: i64, end: i64) -> Vec<AbortedTransaction> {
        let producers = self.0.read().expect("no holder panics");
        producers.aborted_between(from, end)
    }
}

impl From<ProducerTable> for AbortedTransactions {
    fn from(producers: ProducerTable) -> Self {
        Self(Arc::new(RwLock::new(producers)))
    }
}

impl Partition {
    /// Appends a commit or abort marker, which ends a producer's transaction on this partition and fences its earlier
    /// epochs (KIP-98). Also succeeds if no transaction is open, because a coordinator may resend a marker.
    ///
    /// Fails with `TransactionCoordinatorFenced` if a newer coordinator has written a marker, or with
    /// `InvalidProducerEpoch` if the producer has a newer epoch. All other errors are retriable; see [`Self::append`].
    pub(crate) async fn write_marker(
        &self,
        marker: Marker,
        timeout: Duration,
    ) -> Result<(), ResponseError> {
        let batch = marker.build(now_ms());
        let source = BatchSource::Coordinator(marker);
        self.submit(batch, source, Acks::All, timeout).await?;
        Ok(())
    }

    /// Takes a snapshot of the producer's transaction state. Pass it to [`Self::append_in_transaction`], which uses it
    /// to detect whether the transaction has ended in the meantime.
    ///
    /// If the transaction is not open on this partition yet, first take the snapshot, then verify the transaction with
    /// its coordinator, and then append.
    pub(crate) fn transaction_guard(&self, producer_id: i64) -> TransactionGuard {
        self.producers().transaction_guard(producer_id)
    }

    /// Appends a transactional batch. `guard` is a snapshot of the producer's transaction state, which the caller took
    /// earlier.
    ///
    /// Fails with `NotEnoughReplicas` if the transaction was committed or aborted since then, because a late batch must
    /// not reopen it (KIP-890). Other errors are as for [`Self::append`].
    pub(crate) async fn append_in_transaction(
        &self,
        batch: Bytes,
        guard: TransactionGuard,
        timeout: Duration,
    ) -> Result<Appended, ResponseError> {
        let source = BatchSource::Transaction(guard);
        self.submit(batch, source, Acks::All, timeout).await
    }

    /// Returns the state of this partition's active producers, for a DescribeProducers response (KIP-664).
    pub(crate) fn producers_state(&self) -> Vec<ProducerState> {
        self.producers().states().collect()
    }

    /// Returns a handle for looking up this partition's aborted transactions by offset range. The handle also sees
    /// transactions that abort after this call.
    pub(crate) fn aborted_transactions(&self) -> AbortedTransactions {
        AbortedTransactions(Arc::clone(&self.producers))
    }

    fn producers(&self) -> RwLockReadGuard<'_, ProducerTable> {
        self.producers.read().expect("no holder panics")
    }
}

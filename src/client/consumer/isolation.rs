//! Which records of transactions a consumer gets.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_protocol::records::{BatchHeader, Marker, TransactionResult};
use kafka_protocol::messages::fetch_response::AbortedTransaction;

/// Kafka's `isolation.level`, with its number in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted = 0,
    /// Skips aborted transactions, and does not read past the start of an open one.
    ReadCommitted = 1,
}

/// Finds the batches of aborted transactions, as every consumer with `read_committed` does.
pub struct AbortedBatches {
    /// The aborted transactions that begin later in the response.
    transactions: Vec<AbortedTransaction>,
    /// The producers whose current transaction is aborted.
    producers: BTreeSet<i64>,
}

impl AbortedBatches {
    /// Creates a filter that recognizes the aborted batches in a Fetch response. `transactions` is the response's list
    /// of aborted transactions for one partition; `None` counts as an empty list.
    pub fn new(transactions: Option<Vec<AbortedTransaction>>) -> Self {
        Self {
            transactions: transactions.unwrap_or_default(),
            producers: BTreeSet::new(),
        }
    }

    /// Whether a batch belongs to an aborted transaction. Call it for each batch in offset order.
    pub fn is_aborted(&mut self, batch: &Bytes) -> bool {
        let Ok(header) = BatchHeader::parse(batch) else {
            return false;
        };
        let begun = self
            .transactions
            .extract_if(.., |aborted| aborted.first_offset <= header.last_offset());
        self.producers
            .extend(begun.map(|aborted| aborted.producer_id.0));
        if header.is_control() {
            // As in Java and librdkafka, a commit marker does not end an aborted transaction.
            if let Ok(Some(marker)) = Marker::parse(batch)
                && marker.result == TransactionResult::Abort
            {
                self.producers.remove(&marker.producer_id);
            }
            return false;
        }
        header.is_transactional() && self.producers.contains(&header.producer_id)
    }
}

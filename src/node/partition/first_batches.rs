//! Decides when a producer may begin in a partition with a sequence number other than 0.
//!
//! Its records may have been deleted with an earlier topic of the same name, or lost. But the batch before
//! may also have been rejected, here or before this node had the partition, and then the order
//! would change. So the first batch is rejected once, with a retriable error: the producer then
//! resends all rejected batches in order.

use std::time::Duration;

use chronik_platform::host::HashMap;
use tokio::time::Instant;

use super::producers::{BatchKey, is_before};

/// How long a producer may take to resend a batch. If it gives the batch up, its next batches are
/// rejected for this long.
const RESEND_WINDOW: Duration = Duration::from_secs(10);

/// The lowest sequence number that was rejected for each producer id and epoch, and when.
#[derive(Debug, Default)]
pub(super) struct FirstBatches(HashMap<(i64, i16), (i32, Instant)>);

impl FirstBatches {
    /// Whether a producer that is unknown to this partition may start at a sequence number other than 0. `key`
    /// identifies its batch.
    ///
    /// The first attempt returns `false`, because an earlier batch may be missing, and a rejection makes the producer
    /// resend its batches in order. A retry within [`RESEND_WINDOW`] returns `true` if its sequence number is at most
    /// the rejected one.
    pub(super) fn may_begin(&mut self, key: &BatchKey, now: Instant) -> bool {
        self.0
            .retain(|_, (_, at)| now.saturating_duration_since(*at) < RESEND_WINDOW);
        let producer = (key.producer, key.epoch);
        if let Some((rejected, _)) = self.0.get(&producer) {
            return !is_before(*rejected, key.first);
        }
        self.0.insert(producer, (key.first, now));
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(first: i32) -> BatchKey {
        BatchKey {
            producer: 7,
            epoch: 0,
            first,
            last: first,
        }
    }

    #[test]
    fn a_partition_accepts_an_unknown_producers_nonzero_start_sequence_on_retry() {
        let mut batches = FirstBatches::default();
        let now = Instant::now();
        assert!(!batches.may_begin(&key(50), now));
        assert!(!batches.may_begin(&key(51), now), "50 was rejected");
        assert!(!batches.may_begin(&key(52), now));
        assert!(batches.may_begin(&key(50), now));
    }

    #[test]
    fn an_unknown_producer_can_start_at_a_sequence_earlier_than_that_of_its_rejected_batch() {
        let mut batches = FirstBatches::default();
        let now = Instant::now();
        assert!(!batches.may_begin(&key(1), now));
        assert!(batches.may_begin(&key(i32::MAX), now), "1 comes after it");
    }

    #[test]
    fn a_partition_waits_only_ten_seconds_for_a_new_producer_to_resend_a_rejected_batch() {
        let mut batches = FirstBatches::default();
        let now = Instant::now();
        assert!(!batches.may_begin(&key(50), now));
        let later = now + RESEND_WINDOW;
        assert!(!batches.may_begin(&key(51), later));
        assert!(batches.may_begin(&key(51), later));
    }

    #[test]
    fn a_batch_with_a_nonzero_sequence_from_a_new_producer_is_rejected_on_the_first_attempt() {
        let mut batches = FirstBatches::default();
        let now = Instant::now();
        assert!(!batches.may_begin(&key(50), now));
        let other = BatchKey {
            producer: 8,
            ..key(50)
        };
        assert!(!batches.may_begin(&other, now));
        let newer = BatchKey {
            epoch: 1,
            ..key(50)
        };
        assert!(!batches.may_begin(&newer, now));
    }
}

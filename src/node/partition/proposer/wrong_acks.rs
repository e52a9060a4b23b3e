//! Used only by planted bugs, which make a node misbehave to test the checks of the scenarios.

use chronik_model::Bug;

use super::{AppendRequest, PendingBatch, Proposer};
use crate::planted_bugs;

impl Proposer {
    /// Acknowledges batches before they are committed, so that acknowledged records can get lost.
    pub(super) fn ack_early(&self, batches: &mut [PendingBatch], base: i64) {
        for batch in batches {
            for (reply, _) in batch.waiting.drain(..) {
                self.answer(reply, base + batch.offset_in_entry);
            }
        }
    }

    /// With the bug `AckWhenDeposed`, a former leader acknowledges and drops new batches for a few
    /// seconds.
    pub(super) fn acks_when_deposed(&self) -> bool {
        planted_bugs::planted(Bug::AckWhenDeposed) && self.last_rejection.is_recent()
    }

    /// For planted bugs: acknowledges all in-flight batches before they are committed.
    pub(super) fn ack_in_flight(&mut self) {
        let mut in_flight = std::mem::take(&mut self.in_flight);
        for (batches, base) in in_flight.iter_mut().zip(self.predictor.base_offsets()) {
            self.ack_early(batches, base);
        }
        self.in_flight = in_flight;
    }

    /// For planted bugs: acknowledges a batch without appending it.
    pub(super) fn ack_and_drop(&mut self, append: AppendRequest) {
        let records = i64::from(append.header.last_offset_delta) + 1;
        let base = self.predictor.predict_dropped(self.log_end(), records);
        self.answer(append.reply, base);
    }
}

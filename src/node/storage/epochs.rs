//! The start of each term in a log, which is Kafka's table of leader epochs.
//!
//! Kafka removes an epoch without records from its table. Here such a term stays in the table,
//! because a truncation can make it the latest term, but lookups skip it.

use prost::Message;

use super::LogPosition;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EpochStart {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Index of the term's first entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Offset of the first record that has this term or a later one.
    #[prost(sint64, tag = "3")]
    pub offset: i64,
}

/// The starts of the terms in a log, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EpochTable(pub Vec<EpochStart>);

impl EpochTable {
    /// Updates the table for the Raft entry that was appended at `position`. If the entry is the first of its term,
    /// records that the term starts at the Kafka offset `offset`.
    pub(crate) fn append(&mut self, position: LogPosition, offset: i64) {
        if self.0.last().is_none_or(|last| last.term != position.term) {
            self.0.push(EpochStart {
                term: position.term,
                index: position.index,
                offset,
            });
        }
    }

    /// Updates this table after a log truncation: removes the leader epochs that start after `last_index`, the index of
    /// the last remaining Raft entry. With `None`, removes all epochs.
    pub(crate) fn truncate(&mut self, last_index: Option<u64>) {
        self.0
            .retain(|start| last_index.is_some_and(|last_index| start.index <= last_index));
    }

    /// Removes old Raft terms from the table after the log was purged up to `purged_index`. Keeps the term of that
    /// entry and all later terms.
    pub(crate) fn purge(&mut self, purged_index: u64) {
        let covering = self.0.partition_point(|start| start.index <= purged_index);
        self.0.drain(..covering.saturating_sub(1));
    }

    /// Replaces the leader epoch history after the log was reset to `position`. The new history has a single epoch, the
    /// Raft term of `position`, which starts at `next_offset`.
    pub(crate) fn reset(&mut self, position: LogPosition, next_offset: i64) {
        self.0.clear();
        self.append(position, next_offset);
    }

    /// Finds where a leader epoch ends, as OffsetForLeaderEpoch does (KIP-101, KIP-279). Returns the latest epoch at or
    /// below `epoch`, and its end offset. That offset is `log_end` for the current epoch, and is never less than
    /// `log_start`.
    ///
    /// Returns (-1, -1) if `epoch` is negative or newer than the current one, or if the table is empty.
    pub(crate) fn end_of(&self, epoch: i32, log_start: i64, log_end: i64) -> (i32, i64) {
        const UNKNOWN: (i32, i64) = (-1, -1);
        let (Some(latest), Ok(wanted)) = (self.0.last(), u64::try_from(epoch)) else {
            return UNKNOWN;
        };
        if wanted == latest.term {
            return (epoch, log_end);
        }
        let Some(higher) = self.visible().find(|start| start.term > wanted) else {
            return UNKNOWN;
        };
        let found = self
            .visible()
            .take_while(|start| start.term <= wanted)
            .last()
            .map_or(epoch, |start| start.term as i32);
        (found, higher.offset.max(log_start))
    }

    /// Returns the leader epoch of the record at `offset`, or `None` if the offset precedes every epoch in this table.
    /// Does not check that the log has such a record.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.visible()
            .take_while(|start| start.offset <= offset)
            .last()
            .map(|start| start.term as i32)
    }

    fn visible(&self) -> impl Iterator<Item = &EpochStart> {
        let later = self
            .0
            .iter()
            .skip(1)
            .map(|start| start.offset)
            .chain([i64::MAX]);
        (self.0.iter().zip(later))
            .filter(|(start, next)| start.offset < *next)
            .map(|(start, _)| start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> EpochTable {
        let mut terms = EpochTable::default();
        for (term, index, offset) in [(1, 0, 0), (1, 1, 0), (2, 5, 10), (3, 6, 10), (5, 9, 30)] {
            terms.append(LogPosition { term, index }, offset);
        }
        terms
    }

    #[test]
    fn epoch_end_offsets_match_kafkas_leader_epoch_cache() {
        let terms = table();
        assert_eq!(terms.end_of(5, 0, 40), (5, 40));
        assert_eq!(terms.end_of(6, 0, 40), (-1, -1));
        assert_eq!(terms.end_of(4, 0, 40), (3, 30));
        assert_eq!(terms.end_of(3, 0, 40), (3, 30));
        // Term 2 has no record, so the table skips it.
        assert_eq!(terms.end_of(2, 0, 40), (1, 10));
        assert_eq!(terms.end_of(0, 0, 40), (0, 0));
        assert_eq!(terms.end_of(-1, 0, 40), (-1, -1));
    }

    #[test]
    fn an_offset_maps_to_the_leader_epoch_of_its_record() {
        let terms = table();
        assert_eq!(terms.epoch_at(9), Some(1));
        assert_eq!(terms.epoch_at(10), Some(3));
        assert_eq!(terms.epoch_at(35), Some(5));
    }

    #[test]
    fn truncation_removes_later_leader_epochs_from_the_epoch_table() {
        let mut terms = table();
        terms.truncate(Some(5));
        assert_eq!(terms.end_of(2, 0, 10), (2, 10));
        terms.truncate(None);
        assert_eq!(terms, EpochTable::default());
    }

    #[test]
    fn purging_old_entries_keeps_the_leader_epoch_of_the_first_remaining_entry() {
        let mut terms = table();
        terms.purge(7);
        assert_eq!(terms.0[0].term, 3);
        assert_eq!(terms.epoch_at(20), Some(3));
        assert_eq!(terms.end_of(1, 20, 40), (1, 20));
    }
}

//! Applies committed entries to a partition: updates the producer table and the high watermark.

use std::io;
use std::ops::Range;
use std::sync::{Arc, RwLock};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_model::Bug;
use chronik_protocol::records::{BatchHeader, Marker};
use tokio::sync::watch;

use super::Offsets;
use super::producers::{BatchKey, ProducerTable};
use crate::planted_bugs;
use crate::raft::{Applier, ApplyResult};
use crate::storage::{CompactionPlan, GroupLog, LogPosition, ProducerClock, decode_log_start};

/// The producer table as of the last applied entry. The proposer detects duplicate batches with it.
pub(super) type SharedProducers = Arc<RwLock<ProducerTable>>;

/// The state machine of one partition replica.
pub(crate) struct PartitionApplier {
    log: GroupLog,
    producers: SharedProducers,
    offsets: watch::Sender<Offsets>,
    noop_term: watch::Sender<u64>,
    /// The offset after the last record that was applied or restored; `None` before the first. The published high
    /// watermark cannot take its place: that starts at the log start offset, and a replay may begin below it.
    applied_end: Option<i64>,
}

/// The values of a [`PartitionApplier`] that the replica's other components read.
pub(crate) struct AppliedState {
    pub producers: SharedProducers,
    pub offsets: watch::Receiver<Offsets>,
    pub noop_term: watch::Receiver<u64>,
}

impl PartitionApplier {
    /// Creates the state machine that applies a partition's committed Raft entries. Also returns the handles through
    /// which other tasks read its offsets and producer state.
    pub(crate) fn new(log: GroupLog) -> (Self, AppliedState) {
        let machine = Self {
            producers: SharedProducers::default(),
            offsets: watch::Sender::default(),
            noop_term: watch::Sender::default(),
            applied_end: None,
            log,
        };
        machine.publish(machine.log.log_start());
        let applied = AppliedState {
            producers: Arc::clone(&machine.producers),
            offsets: machine.offsets.subscribe(),
            noop_term: machine.noop_term.subscribe(),
        };
        (machine, applied)
    }

    /// Publishes the high watermark, which is the offset after the last applied record, and the
    /// last stable offset.
    fn publish(&self, high_watermark: i64) {
        let unstable = self
            .producers
            .read()
            .expect("no holder panics")
            .first_unstable_offset();
        let offsets = Offsets {
            log_start: self.log.log_start(),
            last_stable: planted_bugs::first_unstable_offset(unstable).unwrap_or(high_watermark),
            high_watermark,
            log_end: self.log.log_end(),
            tombstones_upto: self.log.compaction_plan().tombstones_upto,
        };
        assert!(
            offsets.last_stable <= high_watermark,
            "{}: the last stable offset is at most the high watermark, but {offsets:?}",
            self.log.id()
        );
        self.offsets.send_replace(offsets);
    }

    fn raise_high_watermark(&mut self, offset: i64) {
        let previous = self.applied_end.replace(offset);
        assert!(
            previous <= Some(offset),
            "{}: the high watermark never falls, but went from {previous:?} to {offset}",
            self.log.id()
        );
        self.publish(offset);
    }

    fn high_watermark(&self) -> i64 {
        self.offsets.borrow().high_watermark
    }

    /// Adds an entry's batches to the producer table. Returns the offset range of their records.
    fn note(&self, data: &Bytes) -> Range<i64> {
        let mut rest = data.clone();
        let mut first = None;
        let mut end = self.high_watermark();
        let mut producers = self.producers.write().expect("no holder panics");
        while let Ok(header) = BatchHeader::parse(&rest) {
            first.get_or_insert(header.base_offset);
            end = header.last_offset() + 1;
            let batch = rest.split_to(header.size().min(rest.len()));
            if header.is_control() {
                self.end_transaction(&mut producers, &batch, header.base_offset);
                producers.record_timestamp(&header);
                continue;
            }
            match BatchKey::from_header(&header) {
                Some(key) => producers.record_batch(&key, header.base_offset),
                None if header.is_idempotent() => producers.mark_active(&header),
                None => {}
            }
            producers.record_timestamp(&header);
            if header.is_transactional() {
                producers.open_transaction(header.producer_id, header.base_offset);
            }
        }
        first.unwrap_or(-1)..end
    }

    fn end_transaction(&self, producers: &mut ProducerTable, batch: &Bytes, offset: i64) {
        match Marker::parse(batch) {
            Ok(Some(marker)) => producers.end_transaction(&marker, offset),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(partition = %self.log.id(), offset, %error, "cannot read a transaction marker");
            }
        }
        producers.drop_aborted_below(self.marker_start());
    }

    /// The log may lack the transaction markers before this offset.
    fn marker_start(&self) -> i64 {
        let (compacted_upto, tombstones_upto) = self.log.compacted_upto();
        let planned = self.log.compaction_plan().tombstones_upto;
        let removed = planned.min(compacted_upto).max(tombstones_upto);
        self.log.log_start().max(removed)
    }
}

impl Applier for PartitionApplier {
    fn on_leader_noop(&mut self, at: LogPosition) {
        self.publish(self.high_watermark());
        if planted_bugs::planted(Bug::DedupeLostOnFailover) {
            *self.producers.write().expect("no holder panics") = ProducerTable::default();
        }
        self.noop_term.send_replace(at.term);
    }

    fn data(&mut self, _at: LogPosition, data: &Bytes) -> ApplyResult {
        if let Some(log_start) = decode_log_start(data) {
            self.log.raise_log_start(log_start);
            self.publish(self.high_watermark());
            return ApplyResult::Nothing;
        }
        if let Some(clock) = ProducerClock::decode(data) {
            self.producers
                .write()
                .expect("no holder panics")
                .set_time(clock);
            return ApplyResult::Nothing;
        }
        if let Some(plan) = CompactionPlan::decode(data) {
            self.log.set_compaction_plan(plan);
            let mut producers = self.producers.write().expect("no holder panics");
            producers.drop_aborted_below(self.marker_start());
            drop(producers);
            self.publish(self.high_watermark());
            return ApplyResult::Nothing;
        }
        let offsets = self.note(data);
        self.raise_high_watermark(offsets.end);
        ApplyResult::BaseOffset(offsets.start)
    }

    fn state(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i64(self.high_watermark());
        let producers = self.producers.read().expect("no holder panics");
        producers.encode(&mut out);
        out.put_i64(self.log.log_start());
        out.put(self.log.compaction_plan().encode());
        out.freeze()
    }

    fn restore(&mut self, _at: LogPosition, mut state: Bytes) -> io::Result<()> {
        let next_offset = state.try_get_i64()?;
        let mut producers = ProducerTable::decode(&mut state)?;
        self.log.raise_log_start(state.try_get_i64()?);
        let plan = CompactionPlan::decode(&state).ok_or(io::ErrorKind::InvalidData)?;
        self.log.set_compaction_plan(plan);
        producers.drop_aborted_below(self.marker_start());
        *self.producers.write().expect("no holder panics") = producers;
        self.raise_high_watermark(next_offset);
        Ok(())
    }

    fn next_offset(&self, state: &Bytes) -> io::Result<i64> {
        Ok(state.clone().try_get_i64()?)
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::{GroupId, SyncMode, TopicId};
    use chronik_protocol::records::BatchBuilder;

    use super::*;
    use crate::storage::{LogKind, Storage, StorageOptions, encode_log_start};

    const AT: LogPosition = LogPosition { term: 1, index: 0 };

    /// A replica with an empty log.
    fn replica(dir: &tempfile::TempDir) -> (PartitionApplier, AppliedState) {
        let options = StorageOptions {
            sync: SyncMode::Os,
            wal_bytes: 64 << 10,
            segment_bytes: 4096,
            voter_check: None,
        };
        let (storage, _) = Storage::open(dir.path(), options).unwrap();
        let group = GroupId::partition(TopicId::random(), 0);
        PartitionApplier::new(storage.open_log(group, LogKind::Records).unwrap())
    }

    fn log_start_and_high_watermark(applied: &AppliedState) -> (i64, i64) {
        let offsets = *applied.offsets.borrow();
        (offsets.log_start, offsets.high_watermark)
    }

    #[test]
    fn a_replica_restored_from_a_raft_snapshot_adopts_the_snapshots_log_start_offset() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (mut first, applied) = replica(&dirs[0]);
        let mut batch = BatchBuilder::new();
        for _ in 0..3 {
            batch.push(0, None, Some(b"value"), &[]);
        }
        assert_eq!(first.data(AT, &batch.build()), ApplyResult::BaseOffset(0));
        for offset in [2, 1] {
            let result = first.data(AT, &encode_log_start(offset));
            assert_eq!(result, ApplyResult::Nothing);
            assert_eq!(log_start_and_high_watermark(&applied), (2, 3));
        }
        let state = first.state();

        let (mut second, applied) = replica(&dirs[1]);
        second.restore(AT, state.clone()).unwrap();
        assert_eq!(log_start_and_high_watermark(&applied), (2, 3));
        assert_eq!(second.state(), state);

        let (mut third, _) = replica(&dirs[2]);
        assert!(third.restore(AT, state.slice(..state.len() - 1)).is_err());
    }
}

//! A pass: compacts the log of one replica as far as its plan says.
//!
//! A pass first reads the records that were not compacted yet, and notes the last offset of each key.
//! Then it reads the whole log up to there, and writes what stays to new segments, which replace the
//! old ones one by one. If there are too many keys for the memory, it does so in several rounds.
//!
//! The memory of a pass is limited by the number of keys in a round and by the size of a batch.

use std::io;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use chronik_platform::host::HashSet;
use chronik_protocol::records::{self, BatchHeader, Batches, KeyedRecord};

use super::newest_offsets::NewestOffsets;
use crate::partition::AbortedTransaction;
use crate::partition::applier::SharedProducers;
use crate::storage::{CompactedWriter, GroupLog};

/// How many bytes of batches are read at once.
const READ_BYTES: usize = 1 << 20;

/// Whether the log needs a compaction pass. The leader sets target offsets for compaction and for tombstone removal,
/// and a pass is needed until this replica has reached both.
pub(super) fn is_due(log: &GroupLog) -> bool {
    let plan = log.compaction_plan();
    let (upto, tombstones_upto) = progress(log);
    upto < plan.upto || tombstones_upto < plan.tombstones_upto
}

/// The offsets of a plan, as far as they are reached. Records that clients have deleted need no
/// compaction.
fn progress(log: &GroupLog) -> (i64, i64) {
    let (upto, tombstones_upto) = log.compacted_upto();
    (upto.max(log.log_start()), tombstones_upto)
}

/// Compacts a replica's log as far as the partition leader has requested. `producers` says which transactions were
/// aborted, and `segment_bytes` is the target size of the new segments. Fails if a segment cannot be read or written.
pub(super) fn run(
    log: &GroupLog,
    producers: &SharedProducers,
    segment_bytes: u64,
) -> io::Result<()> {
    while is_due(log) {
        run_round(log, producers, segment_bytes)?;
    }
    Ok(())
}

fn run_round(log: &GroupLog, producers: &SharedProducers, segment_bytes: u64) -> io::Result<()> {
    let plan = log.compaction_plan();
    let (compacted_upto, _) = progress(log);
    let dirty = compacted_upto..plan.upto.max(compacted_upto);
    // Tombstones that were not compacted before may still have to remove older records.
    let tombstones_upto = plan.tombstones_upto.min(compacted_upto);
    let aborted = {
        let mut producers = producers.write().expect("no holder panics");
        // Consumers skip the records of a listed transaction up to its marker. So the list must lose
        // the transaction before the log loses the marker.
        producers.drop_aborted_below(tombstones_upto);
        AbortedBatches::new(producers.aborted_between(dirty.start, dirty.end))
    };
    let (newest, upto) = newest_offsets(log, dirty, &aborted)?;
    let mut filter = BatchFilter {
        newest,
        aborted,
        tombstones_upto,
        with_records: HashSet::default(),
    };
    let from = log.log_start();
    let mut writer = CompactedWriter::new(log, from, segment_bytes);
    each_batch(log, from..upto, |header, batch| {
        let end = header.last_offset() + 1;
        let mut kept = filter.filter(header, batch);
        if kept.is_none() && end >= upto {
            // Shows consumers that the offsets before `upto` exist, so that they can read to the end.
            kept = Some(if header.is_control() {
                batch.clone()
            } else {
                records::without_records(batch)
            });
        }
        let kept = kept.unwrap_or_default();
        let newest = BatchHeader::parse(&kept).map_or(-1, |header| header.max_timestamp);
        writer.add(&kept, newest, end)?;
        Ok(ControlFlow::Continue(()))
    })?;
    writer.finish(upto, tombstones_upto)
}

/// The last offsets of all keys in a range, and the end of that range. It ends early if there are too
/// many keys.
fn newest_offsets(
    log: &GroupLog,
    offsets: Range<i64>,
    aborted: &AbortedBatches,
) -> io::Result<(NewestOffsets, i64)> {
    let mut newest = NewestOffsets::default();
    let mut upto = offsets.end;
    each_batch(log, offsets, |header, batch| {
        if newest.is_full() {
            upto = header.base_offset;
            return Ok(ControlFlow::Break(()));
        }
        if !header.is_control() && !aborted.contain(header) {
            // The filter below logs an error.
            let _ = records::filter(batch, |record| {
                newest.insert(record);
                true
            });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((newest, upto))
}

/// Passes all batches in a range of offsets to `act`.
fn each_batch(
    log: &GroupLog,
    offsets: Range<i64>,
    mut act: impl FnMut(&BatchHeader, &Bytes) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let mut next = offsets.start;
    while next < offsets.end {
        let before = next;
        for batch in Batches::new(log.read_batches(next, offsets.end, READ_BYTES)?) {
            let batch = batch.map_err(io::Error::other)?;
            let header = BatchHeader::parse(&batch).map_err(io::Error::other)?;
            if act(&header, &batch)?.is_break() {
                return Ok(());
            }
            next = header.last_offset() + 1;
        }
        if next == before {
            return Err(io::Error::other(format!(
                "the log has no batch at offset {next}"
            )));
        }
    }
    Ok(())
}

/// Decides what stays of each batch. Gets the batches in order.
struct BatchFilter {
    newest: NewestOffsets,
    aborted: AbortedBatches,
    tombstones_upto: i64,
    /// The producers of transactions whose marker comes later, and of which a record stays.
    with_records: HashSet<i64>,
}

impl BatchFilter {
    fn filter(&mut self, header: &BatchHeader, batch: &Bytes) -> Option<Bytes> {
        if header.is_control() {
            // Readers of a log with state, such as group coordinators, apply the records of a
            // transaction at its marker.
            let has_records = self.with_records.remove(&header.producer_id);
            let stays = has_records || header.base_offset >= self.tombstones_upto;
            return stays.then(|| batch.clone());
        }
        if self.aborted.contain(header) {
            return None;
        }
        let stays = |record: KeyedRecord<'_>| {
            let is_gone = record.is_tombstone && record.offset < self.tombstones_upto;
            !is_gone && self.newest.is_newest(record)
        };
        let kept = records::filter(batch, stays).unwrap_or_else(|error| {
            let offset = header.base_offset;
            tracing::warn!(offset, %error, "cannot read a batch; compaction keeps it");
            Some(batch.clone())
        });
        if kept.is_some() && header.is_transactional() {
            self.with_records.insert(header.producer_id);
        }
        kept
    }
}

/// The aborted transactions of a range, by producer and first offset.
struct AbortedBatches(Vec<AbortedTransaction>);

impl AbortedBatches {
    fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|one| (one.producer_id, one.first_offset));
        Self(aborted)
    }

    fn contain(&self, batch: &BatchHeader) -> bool {
        let at = (batch.producer_id, batch.base_offset);
        let after = (self.0).partition_point(|one| (one.producer_id, one.first_offset) <= at);
        after > 0 && self.0[after - 1].contains(batch)
    }
}

//! Writes compacted segments.
//!
//! A segment becomes part of the log when both of its files are synced. Only then are the segments
//! that it replaces deleted. After a crash, the next start deletes unfinished files.

use std::io;

use bytes::BytesMut;

use super::GroupLog;
use crate::storage::disk::DiskFile;
use crate::storage::index_row::{IndexRow, ROW};
use crate::storage::record::{EntryKind, LogChange};
use crate::storage::view::Segment;
use crate::storage::{LogPosition, rejected};

/// Batches are read and checked in blocks of this size. A larger batch is a block of its own.
const BLOCK: u64 = 64 << 10;
/// A smaller segment is not worth its files. If a nearly full disk has no space for it, the pass fails.
const MIN_BYTES: u64 = 1 << 20;
/// The most offsets that an index row can cover.
const MAX_OFFSETS: i64 = u32::MAX as i64;

/// Writes the batches that a compaction pass keeps, in the order of their offsets.
pub(crate) struct CompactedWriter<'a> {
    log: &'a GroupLog,
    /// The log's number of resets when the pass began.
    resets: u64,
    /// The offset after the last block that was written.
    written_upto: i64,
    /// The offset after the current block.
    covered_upto: i64,
    block: BytesMut,
    max_timestamp: i64,
    open: Option<OpenSegment>,
    segment_bytes: u64,
}

struct OpenSegment {
    segment: Segment,
    data: DiskFile,
    rows: Vec<u8>,
    max_bytes: u64,
}

impl<'a> CompactedWriter<'a> {
    /// Creates a writer for the segments that result from compacting `log`, beginning at `start_offset`.
    /// `segment_bytes` is the target size of each segment.
    pub(crate) fn new(log: &'a GroupLog, start_offset: i64, segment_bytes: u64) -> Self {
        Self {
            segment_bytes: segment_bytes.max(MIN_BYTES),
            log,
            resets: log.inner.lock().resets,
            written_upto: start_offset,
            covered_upto: start_offset,
            block: BytesMut::new(),
            max_timestamp: -1,
            open: None,
        }
    }

    /// Writes `batches`, which survived compaction, to the new segments. `max_timestamp` is their largest timestamp.
    /// `end_offset` is the offset that compaction has reached (exclusive), counting the records that it removed.
    ///
    /// Fails if a segment cannot be written, or if the log was reset or removed since this writer was created.
    pub(crate) fn add(
        &mut self,
        batches: &[u8],
        max_timestamp: i64,
        end_offset: i64,
    ) -> io::Result<()> {
        if end_offset - self.written_upto > MAX_OFFSETS {
            self.write_gap(end_offset)?;
        }
        self.block.extend_from_slice(batches);
        self.max_timestamp = self.max_timestamp.max(max_timestamp);
        self.covered_upto = end_offset;
        if (self.block.len() as u64) < BLOCK.min(self.log.shared().segment_bytes) {
            return Ok(());
        }
        self.write_block(end_offset)?;
        let is_full =
            |open: &OpenSegment| open.segment.bytes >= open.max_bytes.min(self.segment_bytes);
        if self.open.as_ref().is_some_and(is_full) {
            self.seal()?;
        }
        Ok(())
    }

    /// Finishes the compaction: writes the buffered batches and closes the last segment at offset `end_offset`. Also
    /// stores `tombstones_upto`, the offset before which tombstones have been removed.
    ///
    /// Fails if a segment cannot be written, or if the log was reset or removed in the meantime.
    pub(crate) fn finish(mut self, end_offset: i64, tombstones_upto: i64) -> io::Result<()> {
        if end_offset > self.written_upto {
            self.write_block(end_offset)?;
        }
        self.seal()?;
        self.change(LogChange::TrimCompacted {
            log_start: self.log.log_start(),
            tombstones_upto,
        })
    }

    /// Fails if a snapshot has replaced the log since, or if retention has removed records of this
    /// segment.
    fn change(&self, change: LogChange) -> io::Result<()> {
        let visible = self.log.lock()?;
        if visible.resets != self.resets {
            return Err(rejected("a snapshot has replaced the log".to_owned()));
        }
        let first = visible.view.first_offset();
        if matches!(&change, LogChange::Compact(segment) if segment.base_offset < first) {
            return Err(rejected("retention has moved the log start".to_owned()));
        }
        self.log.change_compacted(visible, change)
    }

    /// Covers a wide gap before the batches that end at `upto` with empty blocks. A batch has less than
    /// half of [`MAX_OFFSETS`].
    fn write_gap(&mut self, upto: i64) -> io::Result<()> {
        self.write_block(self.covered_upto)?;
        while upto - self.written_upto > MAX_OFFSETS {
            self.write_block(self.written_upto + MAX_OFFSETS / 2)?;
        }
        Ok(())
    }

    fn write_block(&mut self, upto: i64) -> io::Result<()> {
        let block = self.block.split();
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(create(self.log, self.written_upto)?),
        };
        let offsets = u32::try_from(upto - self.written_upto).map_err(io::Error::other)?;
        open.data.write_at(&block, open.segment.bytes)?;
        let number = (open.rows.len() / ROW) as u64;
        let row = open
            .segment
            .add_block(number, &block, offsets, self.max_timestamp);
        row.encode(self.log.inner.id, &mut open.rows);
        self.log
            .shared()
            .disk
            .capacity
            .record_write(block.len() as u64);
        self.written_upto = upto;
        self.max_timestamp = -1;
        Ok(())
    }

    fn seal(&mut self) -> io::Result<()> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        let sealed = self.sync(&open);
        if sealed.is_err() {
            remove_files(self.log, &open.segment);
        }
        sealed
    }

    fn sync(&self, open: &OpenSegment) -> io::Result<()> {
        let disk = &self.log.shared().disk;
        let directory = &self.log.inner.directory;
        open.data.sync()?;
        let rows = disk.create(&format!("{directory}/{}", open.segment.index_file_name()))?;
        rows.write_at(&open.rows, 0)?;
        rows.sync()?;
        disk.sync_dir(directory)?;
        disk.sync_dir("groups")?;
        self.change(LogChange::Compact(open.segment))
    }
}

impl Segment {
    /// Updates this compacted segment's metadata for an appended `block` of record batches, and returns the segment
    /// index row that locates the block. `block_index` counts the segment's blocks from 0. `offset_count` is the number
    /// of offsets that the block spans.
    pub(crate) fn add_block(
        &mut self,
        block_index: u64,
        block: &[u8],
        offset_count: u32,
        max_timestamp: i64,
    ) -> IndexRow {
        let row = IndexRow {
            at: LogPosition {
                term: 0,
                index: self.first + block_index,
            },
            kind: EntryKind::Data,
            base_offset: self.end_offset,
            records: offset_count,
            max_timestamp,
            position: self.bytes,
            length: block.len() as u32,
            crc: crc32c::crc32c(block),
            // The row proves nothing about the write-ahead log.
            batch_seq: 0,
            unsynced: true,
        };
        self.last = row.at;
        self.bytes = row.end_position();
        self.end_offset = row.end_offset();
        self.max_timestamp = self.max_timestamp.max(max_timestamp);
        row
    }
}

impl Drop for CompactedWriter<'_> {
    fn drop(&mut self) {
        if let Some(open) = &self.open {
            remove_files(self.log, &open.segment);
        }
    }
}

/// Deletes the files of a segment that did not become part of the log.
fn remove_files(log: &GroupLog, segment: &Segment) {
    for name in [segment.data_file(), segment.index_file_name()] {
        let path = format!("{}/{name}", log.inner.directory);
        if let Err(error) = log.shared().disk.remove(&path) {
            tracing::warn!(%error, "cannot delete an unfinished segment");
        }
    }
}

/// Creates a segment that begins at an offset. If the disk is nearly full, the segment gets half of the
/// space above the reserve, so that the next one can follow when old segments are deleted.
fn create(log: &GroupLog, base_offset: i64) -> io::Result<OpenSegment> {
    let shared = log.shared();
    let max_bytes = (shared.disk.capacity.bytes_above_reserve() / 2).min(shared.segment_bytes);
    if max_bytes < MIN_BYTES.min(shared.segment_bytes) {
        let what = "the disk is too full for compaction";
        return Err(io::Error::new(io::ErrorKind::StorageFull, what));
    }
    let first = base_offset as u64;
    let segment = Segment {
        first,
        number: shared.next_segment_number(),
        last: LogPosition {
            term: 0,
            index: first,
        },
        bytes: 0,
        base_offset,
        end_offset: base_offset,
        max_timestamp: -1,
    };
    // The log has no files yet if all of its entries are in the write-ahead log.
    shared.disk.create_dir(&log.inner.directory)?;
    let path = format!("{}/{}", log.inner.directory, segment.data_file());
    Ok(OpenSegment {
        segment,
        data: shared.disk.create(&path)?,
        rows: Vec::new(),
        max_bytes,
    })
}

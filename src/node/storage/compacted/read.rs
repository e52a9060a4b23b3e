//! Reads compacted segments.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use chronik_protocol::records::BatchHeader;

use crate::storage::batches;
use crate::storage::entries::{BatchCollector, ConsecutiveEntries, EntryBytes};
use crate::storage::index_row::IndexRow;
use crate::storage::read::Reader;
use crate::storage::view::Segment;

impl Reader<'_> {
    /// Reads record batches from the compacted segments into `collector`, starting at offset `start_offset`. Returns
    /// the offset at which the caller continues in the uncompacted part of the log. Fails if a segment is damaged or
    /// cannot be read.
    pub(crate) fn compacted_batches(
        &self,
        start_offset: i64,
        collector: &mut BatchCollector,
    ) -> io::Result<i64> {
        let (segments, end) = self.compacted(start_offset..i64::MAX);
        let mut next = start_offset;
        for segment in segments {
            if collector.full {
                break;
            }
            collector.skip_to(next);
            let mut row = self.first_row(&segment, next)?;
            while row <= segment.last.index && !collector.full {
                let rows = self.compacted_rows(&segment, row, collector.remaining_bytes())?;
                row += rows.len() as u64;
                collector.add_batches(self.log.id, self.blocks(&segment, rows)?)?;
            }
            next = segment.end_offset;
        }
        let next = end.max(start_offset);
        collector.skip_to(next);
        Ok(next)
    }

    /// Passes the header of each compacted batch in `offsets` to `should_stop`, in order, until that returns true.
    /// `timestamp_filter` speeds up searches by time: it gets the largest timestamp of several adjacent batches, and
    /// returns false to skip them all.
    ///
    /// Returns the part of `offsets` that is not compacted, which the caller must read from the Raft log. Fails if a
    /// segment is damaged or cannot be read.
    pub(crate) fn scan_compacted(
        &self,
        offsets: &Range<i64>,
        timestamp_filter: impl Fn(i64) -> bool,
        mut should_stop: impl FnMut(&BatchHeader) -> bool,
    ) -> io::Result<Range<i64>> {
        let (segments, end) = self.compacted(offsets.clone());
        let later = end.max(offsets.start)..offsets.end;
        let mut next = offsets.start;
        for segment in segments {
            let mut row = self.first_row(&segment, next)?;
            while timestamp_filter(segment.max_timestamp) && row <= segment.last.index {
                let rows = self.compacted_rows(&segment, row, 0)?;
                row += rows.len() as u64;
                if !rows.iter().any(|row| timestamp_filter(row.max_timestamp)) {
                    continue;
                }
                for header in self.headers(&segment, rows)? {
                    let is_inside =
                        header.last_offset() >= next && header.base_offset < offsets.end;
                    if is_inside && should_stop(&header) {
                        return Ok(later);
                    }
                }
            }
            next = segment.end_offset;
        }
        Ok(later)
    }

    fn headers(&self, segment: &Segment, rows: Vec<IndexRow>) -> io::Result<Vec<BatchHeader>> {
        let pieces = self.blocks(segment, rows)?.into_batch_buffers();
        pieces
            .iter()
            .flat_map(|piece| batches::iter_batches(piece))
            .map(|batch| batch.map(|batch| batch.header))
            .collect()
    }

    /// The compacted segments with offsets in a range, and the end of all of them.
    fn compacted(&self, offsets: Range<i64>) -> (Vec<Segment>, i64) {
        let view = &self.log.lock().view;
        let is_inside =
            |one: &&Segment| one.end_offset > offsets.start && one.base_offset < offsets.end;
        let inside = view.compacted.iter().filter(is_inside);
        (inside.copied().collect(), view.compacted_end())
    }

    /// Finds the row whose offsets contain `offset`, or the first row.
    fn first_row(&self, segment: &Segment, offset: i64) -> io::Result<u64> {
        let mut low = segment.first;
        let mut high = segment.last.index;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.row(segment, middle)?.end_offset() <= offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    fn row(&self, segment: &Segment, index: u64) -> io::Result<IndexRow> {
        let id = self.log.id;
        let directory = &self.log.directory;
        let rows = self
            .file_cache()?
            .read_rows(id, directory, segment, index, 1)?;
        Ok(rows[0])
    }

    /// Reads rows for at most `max_bytes` of batches, at least one.
    fn compacted_rows(
        &self,
        segment: &Segment,
        from: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<IndexRow>> {
        /// One row stands for 64 KiB.
        const AT_ONCE: u64 = 16;
        let count = (segment.last.index + 1 - from).min(AT_ONCE);
        let id = self.log.id;
        let directory = &self.log.directory;
        let mut rows = self
            .file_cache()?
            .read_rows(id, directory, segment, from, count)?;
        let mut bytes = 0;
        let fitting = rows.iter().take_while(|row| {
            bytes += row.length as usize;
            bytes <= max_bytes
        });
        rows.truncate(fitting.count().max(1));
        Ok(rows)
    }

    fn blocks(&self, segment: &Segment, rows: Vec<IndexRow>) -> io::Result<ConsecutiveEntries> {
        let data = self
            .file_cache()?
            .read_payloads(&self.log.directory, segment, &rows)?;
        Ok(ConsecutiveEntries {
            rows,
            bytes: EntryBytes::Together(data, BTreeMap::new()),
        })
    }
}

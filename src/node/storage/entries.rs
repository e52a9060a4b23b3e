//! Consecutive entries, read from memory or from a segment, and the batches selected from them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::group::VisibleLog;
use super::index_row::IndexRow;
use super::record::EntryKind;
use super::view::Segment;
use super::{GroupId, LogEntry, Payload, batches, damaged};

/// Consecutive entries, either all from memory or all from one segment.
pub(crate) struct ConsecutiveEntries {
    pub rows: Vec<IndexRow>,
    pub bytes: EntryBytes,
}

pub(crate) enum EntryBytes {
    /// One payload per entry, from memory.
    Each(Vec<Bytes>),
    /// The data of all entries in one piece, from a segment. Segments do not contain memberships,
    /// so the map has them, by entry index.
    Together(Bytes, BTreeMap<u64, Bytes>),
}

/// The segment from which to read entries.
pub(super) struct SegmentRange {
    pub segment: Segment,
    /// The index after the last entry to read.
    pub end: u64,
    pub members: BTreeMap<u64, Bytes>,
}

/// Reads the entries of `log` in the index `range` from memory, and stops at the first one that is not cached. Returns
/// at most `max_bytes` of payload, unless the first entry alone is larger.
pub(super) fn read_cached(
    log: &VisibleLog,
    range: Range<u64>,
    max_bytes: usize,
) -> ConsecutiveEntries {
    let mut chunk = (Vec::new(), Vec::new());
    let mut bytes = 0;
    for index in range {
        let Some(entry) = log.tail.get(index) else {
            break;
        };
        bytes += entry.payload.len();
        if bytes > max_bytes && !chunk.0.is_empty() {
            break;
        }
        chunk.0.push(entry.row);
        chunk.1.push(entry.payload.clone());
    }
    ConsecutiveEntries {
        rows: chunk.0,
        bytes: EntryBytes::Each(chunk.1),
    }
}

/// Finds the segment file that holds the Raft entry at index `range.start`, and how much of `range` to read from it.
/// Returns `None` if that entry is still in memory or does not exist, or if the range is empty.
pub(super) fn find_segment_range(
    log_state: &VisibleLog,
    range: &Range<u64>,
) -> Option<SegmentRange> {
    let segment = *log_state.view.segment_of(range.start)?;
    let in_memory = log_state.tail.first_index().unwrap_or(u64::MAX);
    let end = range.end.min(segment.last.index + 1).min(in_memory);
    if end <= range.start {
        return None;
    }
    let members = log_state.view.members.range(range.start..end);
    Some(SegmentRange {
        segment,
        end,
        members: members
            .map(|(index, bytes)| (*index, bytes.clone()))
            .collect(),
    })
}

impl ConsecutiveEntries {
    /// Converts the stored bytes to individual Raft log entries. Fails if the payload of a membership entry is missing
    /// or has a wrong checksum.
    pub(crate) fn entries(self) -> io::Result<Vec<LogEntry>> {
        let payloads = match self.bytes {
            EntryBytes::Each(payloads) => payloads,
            EntryBytes::Together(data, members) => split(&self.rows, &data, &members)?,
        };
        let entry = |(row, bytes): (&IndexRow, Bytes)| LogEntry {
            at: row.at,
            payload: match row.kind {
                EntryKind::Blank => Payload::Blank,
                EntryKind::Data | EntryKind::Control | EntryKind::Seal => Payload::Data(bytes),
                EntryKind::Membership => Payload::Membership(bytes),
            },
        };
        Ok(self.rows.iter().zip(payloads).map(entry).collect())
    }

    /// Returns the Kafka record batches of these log entries as a list of buffers. No entry is split across buffers.
    /// Entries without record batches are skipped.
    pub(crate) fn into_batch_buffers(self) -> Vec<Bytes> {
        match self.bytes {
            EntryBytes::Together(data, _) => {
                let start = self.rows.first().map_or(0, |row| row.position);
                let has_no_batches =
                    |row: &IndexRow| matches!(row.kind, EntryKind::Control | EntryKind::Seal);
                let runs = self.rows.split(has_no_batches);
                let piece = |run: &[IndexRow]| {
                    let from = run.first()?.position;
                    let to = run.last()?.end_position();
                    Some(data.slice((from - start) as usize..(to - start) as usize))
                };
                runs.filter_map(piece).collect()
            }
            EntryBytes::Each(payloads) => (self.rows.iter().zip(payloads))
                .filter(|(row, _)| row.kind == EntryKind::Data)
                .map(|(_, payload)| payload)
                .collect(),
        }
    }
}

/// Splits data that was read from a segment into the payloads of the entries in `rows`.
fn split(
    rows: &[IndexRow],
    data: &Bytes,
    members: &BTreeMap<u64, Bytes>,
) -> io::Result<Vec<Bytes>> {
    let start = rows.first().map_or(0, |row| row.position);
    let payload = |row: &IndexRow| match row.kind {
        EntryKind::Blank => Ok(Bytes::new()),
        EntryKind::Data | EntryKind::Control | EntryKind::Seal => {
            let from = (row.position - start) as usize;
            Ok(data.slice(from..from + row.length as usize))
        }
        EntryKind::Membership => member(row, members),
    };
    rows.iter().map(payload).collect()
}

fn member(row: &IndexRow, members: &BTreeMap<u64, Bytes>) -> io::Result<Bytes> {
    members
        .get(&row.at.index)
        .filter(|bytes| crc32c::crc32c(bytes) == row.crc)
        .cloned()
        .ok_or_else(|| {
            let index = row.at.index;
            damaged(format!(
                "the membership of entry {index} is missing or damaged"
            ))
        })
}

/// The size of a Raft entry's payload in bytes; 0 for a blank entry.
pub(super) fn payload_len(payload: &Payload) -> usize {
    match payload {
        Payload::Blank => 0,
        Payload::Data(bytes) | Payload::Membership(bytes) => bytes.len(),
    }
}

/// Selects the batches of one read, by offset and size.
pub(crate) struct BatchCollector {
    offsets: Range<i64>,
    max_bytes: usize,
    taken: usize,
    pieces: Vec<Bytes>,
    /// The size of the buffers that `pieces` are slices of.
    held_bytes: usize,
    /// Whether no more batches fit into the size or the offset range.
    pub full: bool,
}

impl BatchCollector {
    /// Creates a collector for the record batches in `offsets`: at most `max_bytes`, but at least one batch.
    pub(crate) fn new(offsets: Range<i64>, max_bytes: usize) -> Self {
        Self {
            offsets,
            max_bytes,
            taken: 0,
            pieces: Vec::new(),
            held_bytes: 0,
            full: false,
        }
    }

    /// Moves the start of the requested range to `offset`. From now on, batches that end before it are not collected.
    pub(crate) fn skip_to(&mut self, offset: i64) {
        self.offsets.start = offset;
    }

    /// How many more bytes can be collected before the size limit of this read is reached.
    pub(crate) fn remaining_bytes(&self) -> usize {
        self.max_bytes.saturating_sub(self.taken)
    }

    /// Collects the record batches of `chunk` that lie in the requested offset range, up to the read's byte limit.
    /// Fails on a malformed batch; `group` names the log in that error.
    pub(crate) fn add_batches(
        &mut self,
        group: GroupId,
        chunk: ConsecutiveEntries,
    ) -> io::Result<()> {
        for piece in chunk.into_batch_buffers() {
            let mut part: Option<Range<usize>> = None;
            for batch in batches::iter_batches(&piece) {
                let batch = batch.map_err(|what| damaged(format!("{group}: {what}")))?;
                if batch.header.last_offset() < self.offsets.start {
                    continue;
                }
                let size = batch.end - batch.start;
                let over = self.taken > 0 && self.taken + size > self.max_bytes;
                if over || batch.header.last_offset() >= self.offsets.end {
                    self.full = true;
                    break;
                }
                self.taken += size;
                part = Some(part.map_or(batch.start, |part| part.start)..batch.end);
            }
            if let Some(part) = part {
                self.held_bytes += piece.len();
                self.pieces.push(piece.slice(part));
            }
            if self.full {
                break;
            }
        }
        self.full |= self.taken >= self.max_bytes;
        Ok(())
    }

    /// Returns the collected record batches as one buffer. Copies them only if they are spread over several buffers, or
    /// fill less than half of one: a response that its client does not read would keep all of it.
    pub(crate) fn into_bytes(mut self) -> Bytes {
        if self.pieces.len() <= 1 && self.held_bytes <= 2 * self.taken {
            return self.pieces.pop().unwrap_or_default();
        }
        let mut all = BytesMut::with_capacity(self.taken);
        for piece in &self.pieces {
            all.extend_from_slice(piece);
        }
        all.freeze()
    }
}

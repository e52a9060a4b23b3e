//! The changes of a group's log, and their format in the write-ahead log.
//!
//! A record has a fixed header of 96 bytes. For an entry, the payload follows, padded to 8 bytes.
//! Header and payload have separate checksums: if a payload is damaged, the header still identifies
//! the entry. The header's checksum includes the file number, so old records in a recycled file are
//! never valid.
//!
//! Each record has a sequence number within its group. If the write-ahead log is damaged, gaps in
//! these numbers show which groups lost records.
//!
//! ```text
//!  0 header crc u32 | 4 payload len u32 | 8 batch seq u64 | 16 group seq u64 | 24 group 20 bytes
//! 44 type u8 | 45 kind u8 | 46 flags u16 | 48 payload crc u32 | 52 records u32
//! 56 index u64 | 64 term u64 | 72 offset i64 | 80 timestamp i64 | 88 extra u64     (little-endian)
//! ```

use bytes::Bytes;

use super::view::Segment;
use super::{GroupId, LogKind, LogPosition, Lost, SavedVote};

/// Size of a record's header in bytes.
pub(super) const HEADER: usize = 96;
/// Records start at multiples of this.
pub(super) const ALIGN: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// The first entry of a term.
    Blank,
    /// Record batches or opaque bytes. They are stored in the segment.
    Data,
    /// A Raft membership. It is stored in the checkpoint, so that segments contain only data.
    Membership,
    /// A new log start, or a clock entry. It is stored in the segment, and reads of batches leave it out.
    Control,
    /// Ends its segment, and has a compaction plan or a new log start. Stored like [`EntryKind::Control`].
    Seal,
}

/// An entry with the values that the storage adds to it, such as offsets and a checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredEntry {
    pub at: LogPosition,
    pub kind: EntryKind,
    /// Offset of the first record in this entry or after it.
    pub base_offset: i64,
    /// Number of offsets that the entry uses.
    pub records: u32,
    pub max_timestamp: i64,
    pub crc: u32,
    pub payload: Bytes,
    /// If the entry starts a new segment, the number in the segment's file names.
    pub opens: Option<u64>,
}

/// A change of one group's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LogChange {
    Create(LogKind),
    Append(StoredEntry),
    Vote(SavedVote),
    /// Sets the commit position.
    Commit(Option<LogPosition>),
    /// Removes the entries after `last`.
    Truncate {
        last: Option<LogPosition>,
        /// The next offset after the truncation.
        next_offset: i64,
        /// Size of the segment that contains `last`, up to the end of that entry.
        segment_bytes: u64,
    },
    /// Removes the entries up to `upto`.
    Purge {
        upto: LogPosition,
        log_start: i64,
    },
    /// Removes all entries. The log continues after `at`.
    Reset {
        at: LogPosition,
        next_offset: i64,
    },
    /// Adds a segment of compacted records, which replaces earlier ones in its range of offsets.
    Compact(Segment),
    /// Removes the compacted segments before `log_start`. Those that are left contain no tombstones
    /// before `tombstones_upto`.
    TrimCompacted {
        log_start: i64,
        tombstones_upto: i64,
    },
    /// Marks the log as one that may have lost entries from its end.
    Lost(Lost),
    /// The log has all its entries again. Cancels [`LogChange::Lost`].
    Repaired,
    Remove,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WalRecord {
    pub group: GroupId,
    /// Sequence number within the group.
    pub group_seq: u64,
    pub change: LogChange,
}

/// A record's header, as it is stored in the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WalRecordHeader {
    pub payload_len: u32,
    pub batch_seq: u64,
    pub group_seq: u64,
    pub group: [u8; GroupId::LEN],
    pub kind: u8,
    pub detail: u8,
    pub flags: u16,
    pub payload_crc: u32,
    pub records: u32,
    pub index: u64,
    pub term: u64,
    pub offset: i64,
    pub timestamp: i64,
    pub extra: u64,
}

/// Type of the header that starts a batch. In this header, `records` is the number of records in
/// the batch, and `extra` is their size in bytes.
pub(super) const BATCH: u8 = 1;
const CREATE: u8 = 2;
const APPEND: u8 = 3;
const VOTE: u8 = 4;
const COMMIT: u8 = 5;
const TRUNCATE: u8 = 6;
const PURGE: u8 = 7;
const RESET: u8 = 8;
const REPAIRED: u8 = 9;
const REMOVE: u8 = 10;
const LOST: u8 = 11;
const COMPACT: u8 = 12;
const TRIM_COMPACTED: u8 = 13;
const LAST: u8 = TRIM_COMPACTED;

/// Flag of a batch that was acknowledged before it was synced (`storage.sync=os`).
pub(super) const UNSYNCED: u16 = 1;
const HAS_VALUE: u16 = 2;

impl WalRecordHeader {
    /// Appends the encoded header to `buffer`. The checksum covers `file_number`, so the header is invalid in any other
    /// WAL file.
    pub(crate) fn encode(&self, file_number: u64, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.extend([0; 4]);
        buffer.extend(self.payload_len.to_le_bytes());
        buffer.extend(self.batch_seq.to_le_bytes());
        buffer.extend(self.group_seq.to_le_bytes());
        buffer.extend(self.group);
        buffer.extend([self.kind, self.detail]);
        buffer.extend(self.flags.to_le_bytes());
        buffer.extend(self.payload_crc.to_le_bytes());
        buffer.extend(self.records.to_le_bytes());
        buffer.extend(self.index.to_le_bytes());
        buffer.extend(self.term.to_le_bytes());
        buffer.extend(self.offset.to_le_bytes());
        buffer.extend(self.timestamp.to_le_bytes());
        buffer.extend(self.extra.to_le_bytes());
        let crc = header_crc(file_number, &buffer[start + 4..]);
        buffer[start..start + 4].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the record header at the start of `bytes`, or returns `None` if it is invalid. The checksum covers
    /// `file_number`, so a header written for another WAL file is invalid.
    pub(crate) fn decode(file_number: u64, bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..HEADER)?;
        let kind = bytes[44];
        if !(BATCH..=LAST).contains(&kind) {
            return None;
        }
        if u32::from_le_bytes(field(bytes, 0)) != header_crc(file_number, &bytes[4..]) {
            return None;
        }
        Some(Self {
            payload_len: u32::from_le_bytes(field(bytes, 4)),
            batch_seq: u64::from_le_bytes(field(bytes, 8)),
            group_seq: u64::from_le_bytes(field(bytes, 16)),
            group: field(bytes, 24),
            kind,
            detail: bytes[45],
            flags: u16::from_le_bytes(field(bytes, 46)),
            payload_crc: u32::from_le_bytes(field(bytes, 48)),
            records: u32::from_le_bytes(field(bytes, 52)),
            index: u64::from_le_bytes(field(bytes, 56)),
            term: u64::from_le_bytes(field(bytes, 64)),
            offset: i64::from_le_bytes(field(bytes, 72)),
            timestamp: i64::from_le_bytes(field(bytes, 80)),
            extra: u64::from_le_bytes(field(bytes, 88)),
        })
    }

    /// Reads the write batch's sequence number from the header at the start of `bytes`. Skips the checksum, so that
    /// recovery can scan a file for headers quickly. Returns `None` if `bytes` is shorter than a header.
    pub(crate) fn batch_seq(bytes: &[u8]) -> Option<u64> {
        bytes
            .get(..HEADER)
            .map(|bytes| u64::from_le_bytes(field(bytes, 8)))
    }

    /// Size of the record in the file, with padding.
    pub(crate) fn size(&self) -> usize {
        HEADER + padded(self.payload_len as usize)
    }

    fn position(&self) -> LogPosition {
        LogPosition {
            term: self.term,
            index: self.index,
        }
    }

    fn optional_position(&self) -> Option<LogPosition> {
        (self.flags & HAS_VALUE != 0).then(|| self.position())
    }
}

/// Rounds a length up to the alignment of records.
pub(super) fn padded(length: usize) -> usize {
    length.next_multiple_of(ALIGN)
}

fn header_crc(file: u64, header: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&file.to_le_bytes()), header)
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}

impl WalRecord {
    /// Builds this record's header in the write-ahead log. `batch_seq` is the sequence number of the write batch that
    /// contains the record.
    pub(crate) fn header(&self, batch_seq: u64) -> WalRecordHeader {
        let header = WalRecordHeader {
            batch_seq,
            group_seq: self.group_seq,
            group: self.group.to_bytes(),
            ..WalRecordHeader::default()
        };
        match &self.change {
            LogChange::Create(kind) => WalRecordHeader {
                kind: CREATE,
                detail: u8::from(*kind == LogKind::Opaque),
                ..header
            },
            LogChange::Append(entry) => entry.header(header),
            LogChange::Vote(vote) => WalRecordHeader {
                kind: VOTE,
                detail: u8::from(vote.committed),
                index: vote.voted_for,
                term: vote.term,
                ..header
            },
            LogChange::Commit(at) => at_position(*at, COMMIT, header),
            LogChange::Truncate {
                last,
                next_offset,
                segment_bytes,
            } => WalRecordHeader {
                offset: *next_offset,
                extra: *segment_bytes,
                ..at_position(*last, TRUNCATE, header)
            },
            LogChange::Purge { upto, log_start } => WalRecordHeader {
                offset: *log_start,
                ..at_position(Some(*upto), PURGE, header)
            },
            LogChange::Reset { at, next_offset } => WalRecordHeader {
                offset: *next_offset,
                ..at_position(Some(*at), RESET, header)
            },
            LogChange::Compact(segment) => segment.compacted_header(header),
            LogChange::TrimCompacted {
                log_start,
                tombstones_upto,
            } => WalRecordHeader {
                kind: TRIM_COMPACTED,
                offset: *log_start,
                timestamp: *tombstones_upto,
                ..header
            },
            LogChange::Lost(Lost::Unknown) => at_position(None, LOST, header),
            LogChange::Lost(Lost::UpTo(end)) => at_position(Some(*end), LOST, header),
            LogChange::Repaired => WalRecordHeader {
                kind: REPAIRED,
                ..header
            },
            LogChange::Remove => WalRecordHeader {
                kind: REMOVE,
                ..header
            },
        }
    }

    /// Decodes a write-ahead log record from its header and payload. Returns `None` if the header does not describe a
    /// known kind of change to a Raft group's log.
    pub(crate) fn from_header(header: &WalRecordHeader, payload: Bytes) -> Option<Self> {
        let change = match header.kind {
            CREATE if header.detail == 0 => LogChange::Create(LogKind::Records),
            CREATE => LogChange::Create(LogKind::Opaque),
            APPEND => LogChange::Append(StoredEntry::from_header(header, payload)?),
            VOTE => LogChange::Vote(SavedVote {
                term: header.term,
                voted_for: header.index,
                committed: header.detail != 0,
            }),
            COMMIT => LogChange::Commit(header.optional_position()),
            TRUNCATE => LogChange::Truncate {
                last: header.optional_position(),
                next_offset: header.offset,
                segment_bytes: header.extra,
            },
            PURGE => LogChange::Purge {
                upto: header.position(),
                log_start: header.offset,
            },
            RESET => LogChange::Reset {
                at: header.position(),
                next_offset: header.offset,
            },
            COMPACT => LogChange::Compact(Segment::from_compacted_header(header)),
            TRIM_COMPACTED => LogChange::TrimCompacted {
                log_start: header.offset,
                tombstones_upto: header.timestamp,
            },
            LOST => LogChange::Lost(header.optional_position().map_or(Lost::Unknown, Lost::UpTo)),
            REPAIRED => LogChange::Repaired,
            REMOVE => LogChange::Remove,
            _ => return None,
        };
        Some(Self {
            group: GroupId::from_bytes(&header.group)?,
            group_seq: header.group_seq,
            change,
        })
    }

    /// The bytes that follow the record's header.
    pub(crate) fn payload(&self) -> &[u8] {
        match &self.change {
            LogChange::Append(entry) => &entry.payload,
            _ => &[],
        }
    }
}

fn at_position(at: Option<LogPosition>, kind: u8, header: WalRecordHeader) -> WalRecordHeader {
    let position = at.unwrap_or(LogPosition { term: 0, index: 0 });
    WalRecordHeader {
        kind,
        flags: if at.is_some() { HAS_VALUE } else { 0 },
        index: position.index,
        term: position.term,
        ..header
    }
}

impl Segment {
    /// The record of a compacted segment. Its first index is its base offset, and it has no terms.
    fn compacted_header(&self, header: WalRecordHeader) -> WalRecordHeader {
        WalRecordHeader {
            kind: COMPACT,
            records: self.entry_count() as u32,
            index: self.first,
            term: self.number,
            offset: self.end_offset,
            timestamp: self.max_timestamp,
            extra: self.bytes,
            ..header
        }
    }

    fn from_compacted_header(header: &WalRecordHeader) -> Self {
        Self {
            first: header.index,
            number: header.term,
            last: LogPosition {
                term: 0,
                index: (header.index + u64::from(header.records)).saturating_sub(1),
            },
            bytes: header.extra,
            base_offset: header.index as i64,
            end_offset: header.offset,
            max_timestamp: header.timestamp,
        }
    }
}

impl StoredEntry {
    fn header(&self, header: WalRecordHeader) -> WalRecordHeader {
        WalRecordHeader {
            kind: APPEND,
            detail: self.kind.to_byte(),
            flags: if self.opens.is_some() { HAS_VALUE } else { 0 },
            payload_len: self.payload.len() as u32,
            payload_crc: self.crc,
            records: self.records,
            index: self.at.index,
            term: self.at.term,
            offset: self.base_offset,
            timestamp: self.max_timestamp,
            extra: self.opens.unwrap_or(0),
            ..header
        }
    }

    fn from_header(header: &WalRecordHeader, payload: Bytes) -> Option<Self> {
        Some(Self {
            at: header.position(),
            kind: EntryKind::from_byte(header.detail)?,
            base_offset: header.offset,
            records: header.records,
            max_timestamp: header.timestamp,
            crc: header.payload_crc,
            payload,
            opens: (header.flags & HAS_VALUE != 0).then_some(header.extra),
        })
    }

    /// The number of bytes that the entry takes in its segment's data file.
    pub(crate) fn data_len(&self) -> u64 {
        self.kind.data_len(self.payload.len() as u64)
    }
}

impl EntryKind {
    /// The byte for this type in record headers and index rows.
    pub(crate) fn to_byte(self) -> u8 {
        match self {
            Self::Blank => 0,
            Self::Data => 1,
            Self::Membership => 2,
            Self::Control => 3,
            Self::Seal => 4,
        }
    }

    /// Reverses [`Self::to_byte`]; `None` for an unknown byte.
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Blank),
            1 => Some(Self::Data),
            2 => Some(Self::Membership),
            3 => Some(Self::Control),
            4 => Some(Self::Seal),
            _ => None,
        }
    }

    /// Returns how many bytes a Raft entry of this kind takes in a segment's data file. That is `payload_len`, or 0 for
    /// Raft's own entries (no-ops and membership changes).
    pub(crate) fn data_len(self, payload_len: u64) -> u64 {
        match self {
            Self::Data | Self::Control | Self::Seal => payload_len,
            Self::Blank | Self::Membership => 0,
        }
    }
}

#[cfg(test)]
mod tests;

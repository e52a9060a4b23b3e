//! The row of an entry in a segment's index file (`.idx`).
//!
//! Rows have a fixed size. So an entry is found by its index with one read and by its offset with a
//! binary search, and no rows are kept in memory. A row has the number of the write-ahead log batch
//! that its entry came from. Rows are written only after that batch was synced, so a row proves
//! that the batch was acknowledged. With `storage.sync=os` batches are not synced, and their rows
//! have a flag that says so.
//!
//! ```text
//!  0 index u64 | 8 term u64 | 16 base offset i64 | 24 position u64 | 32 max timestamp i64
//! 40 batch seq u64 | 48 length u32 | 52 records u32 | 56 payload crc u32 | 60 kind u8, 61 flags u8
//! 64 spare u32 | 68 row crc u32                                                (little-endian)
//! ```

use super::record::{EntryKind, StoredEntry};
use super::{GroupId, LogPosition};

/// Size of a row in bytes.
pub(super) const ROW: usize = 72;
const CRC_AT: usize = 68;
const UNSYNCED: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexRow {
    pub at: LogPosition,
    pub kind: EntryKind,
    pub base_offset: i64,
    pub records: u32,
    pub max_timestamp: i64,
    /// Position of the entry's bytes in the segment.
    pub position: u64,
    /// Size of the payload, even for a membership, whose payload is not in the segment.
    pub length: u32,
    pub crc: u32,
    /// The write-ahead log batch that the entry came from.
    pub batch_seq: u64,
    /// Whether the batch `batch_seq` was acknowledged without a sync (`storage.sync=os`).
    pub unsynced: bool,
}

impl IndexRow {
    /// Builds the segment index row for a log entry that starts at byte `position` of its segment. `batch_seq` is the
    /// sequence number of the WAL batch that holds the entry. `unsynced` is true if that batch was written without a
    /// sync.
    pub(crate) fn new(entry: &StoredEntry, position: u64, batch_seq: u64, unsynced: bool) -> Self {
        Self {
            at: entry.at,
            kind: entry.kind,
            base_offset: entry.base_offset,
            records: entry.records,
            max_timestamp: entry.max_timestamp,
            position,
            length: entry.payload.len() as u32,
            crc: entry.crc,
            batch_seq,
            unsynced,
        }
    }

    /// The offset after the entry's last record.
    pub(crate) fn end_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.records))
    }

    /// The position after the entry's bytes in the segment.
    pub(crate) fn end_position(&self) -> u64 {
        self.position
            .saturating_add(self.kind.data_len(u64::from(self.length)))
    }

    /// Appends the encoded row to `buffer`. The checksum also covers `group`, so the row is valid only in that Raft
    /// group's log.
    pub(crate) fn encode(&self, group: GroupId, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.extend(self.at.index.to_le_bytes());
        buffer.extend(self.at.term.to_le_bytes());
        buffer.extend(self.base_offset.to_le_bytes());
        buffer.extend(self.position.to_le_bytes());
        buffer.extend(self.max_timestamp.to_le_bytes());
        buffer.extend(self.batch_seq.to_le_bytes());
        buffer.extend(self.length.to_le_bytes());
        buffer.extend(self.records.to_le_bytes());
        buffer.extend(self.crc.to_le_bytes());
        buffer.extend([self.kind.to_byte(), u8::from(self.unsynced), 0, 0]);
        buffer.extend([0; 4]);
        let crc = row_crc(group, &buffer[start..]);
        buffer.extend(crc.to_le_bytes());
    }

    /// Decodes a row of a segment's index file. `None` if the row is truncated, has an unknown entry kind, or fails its
    /// checksum. The checksum covers `group`, so a row of another Raft group is rejected too.
    pub(crate) fn decode(group: GroupId, bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..ROW)?;
        let stored = u32::from_le_bytes(bytes[CRC_AT..].try_into().ok()?);
        if stored != row_crc(group, &bytes[..CRC_AT]) {
            return None;
        }
        let wide = |at: usize| Some(u64::from_le_bytes(bytes[at..at + 8].try_into().ok()?));
        let narrow = |at: usize| Some(u32::from_le_bytes(bytes[at..at + 4].try_into().ok()?));
        Some(Self {
            at: LogPosition {
                term: wide(8)?,
                index: wide(0)?,
            },
            kind: EntryKind::from_byte(bytes[60])?,
            base_offset: wide(16)? as i64,
            records: narrow(52)?,
            max_timestamp: wide(32)? as i64,
            position: wide(24)?,
            length: narrow(48)?,
            crc: narrow(56)?,
            batch_seq: wide(40)?,
            unsynced: bytes[61] & UNSYNCED != 0,
        })
    }
}

fn row_crc(group: GroupId, row: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&group.to_bytes()), row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_an_index_row_detects_bit_flips_and_a_wrong_raft_group_id() {
        let row = IndexRow {
            at: LogPosition { term: 2, index: 7 },
            kind: EntryKind::Data,
            base_offset: 40,
            records: 3,
            max_timestamp: -1,
            position: 1000,
            length: 70,
            crc: 9,
            batch_seq: 12,
            unsynced: true,
        };
        let mut bytes = Vec::new();
        row.encode(GroupId::METADATA, &mut bytes);
        assert_eq!(bytes.len(), ROW);
        assert_eq!(IndexRow::decode(GroupId::METADATA, &bytes), Some(row));
        let other = GroupId {
            partition: 1,
            ..GroupId::METADATA
        };
        assert_eq!(IndexRow::decode(other, &bytes), None);
        for bit in 0..ROW * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                IndexRow::decode(GroupId::METADATA, &flipped),
                None,
                "bit {bit}"
            );
        }
    }
}

//! The file `wal/synced` contains the number of the last synced write-ahead log batch.
//!
//! Recovery needs this number to tell a damaged batch from an incomplete write. Index rows also
//! contain the numbers of synced batches, but only of batches with entries. Without this file, a
//! damaged vote at the end of the write-ahead log would look like an incomplete write.
//!
//! The flusher writes the file some milliseconds after the batch was synced, so the number is never
//! too high. The file itself is never synced: it survives a kill of the process in the page cache.
//! After a power loss its number may be too low or unreadable.

pub(super) const PATH: &str = "wal/synced";
const LEN: usize = 12;

/// Encodes the number of the last synced WAL batch, followed by its checksum.
pub(super) fn encode(batch_seq: u64) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    bytes[..8].copy_from_slice(&batch_seq.to_le_bytes());
    bytes[8..].copy_from_slice(&crc32c::crc32c(&batch_seq.to_le_bytes()).to_le_bytes());
    bytes
}

/// Decodes the content of the file `wal/synced`: the sequence number of the last write-ahead log batch that was synced
/// to disk. Returns 0 if the bytes are invalid.
pub(super) fn decode(bytes: &[u8]) -> u64 {
    let seq = bytes
        .first_chunk::<8>()
        .map_or(0, |seq| u64::from_le_bytes(*seq));
    if bytes == encode(seq) { seq } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_wal_sync_position_decodes_as_zero() {
        let bytes = encode(77);
        assert_eq!(decode(&bytes), 77);
        assert_eq!(decode(&bytes[..LEN - 1]), 0);
        assert_eq!(decode(&[]), 0);
        for bit in 0..LEN * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), 0, "bit {bit}");
        }
    }
}

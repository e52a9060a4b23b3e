//! Changes batches in place.
//!
//! [`patch`] is deterministic and does not change the checksum, so that every replica gets the same
//! result. The other functions need a clock or the records; they run once, before a batch is
//! proposed.

use bytes::{Bytes, BytesMut};

use super::codec::{compress, decompress};
use super::header::{
    APPEND_TIME_BIT, ATTRIBUTES_AT, CODEC_MASK, CRC_AT, CRC_FROM, HEADER_LEN, LEADER_EPOCH_AT,
    LENGTH_END, MAX_TIMESTAMP_AT,
};
use super::{BatchHeader, Compression, RecordError};

/// Writes the base offset and the leader epoch, which the checksum does not cover.
///
/// The batch must be complete; only validated batches are patched.
pub fn patch(batch: &mut [u8], base_offset: i64, leader_epoch: i32) {
    assert!(
        batch.len() >= HEADER_LEN,
        "only a validated batch is patched"
    );
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
    batch[LEADER_EPOCH_AT..LEADER_EPOCH_AT + 4].copy_from_slice(&leader_epoch.to_be_bytes());
}

/// Changes the batch to LogAppendTime with the broker's `timestamp` (ms), and updates the checksum.
///
/// The batch must be complete and validated.
pub fn set_append_time(batch: &mut [u8], timestamp: i64) {
    assert!(
        batch.len() >= HEADER_LEN,
        "only a validated batch is stamped"
    );
    let attributes = i16::from_be_bytes([batch[ATTRIBUTES_AT], batch[ATTRIBUTES_AT + 1]]);
    let stamped = attributes | APPEND_TIME_BIT;
    batch[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&stamped.to_be_bytes());
    set_max_timestamp(batch, timestamp);
}

/// Returns the batch with its records compressed by `codec`.
///
/// The batch must be complete and validated. Fails if its records cannot be decompressed.
pub fn recompress(batch: &[u8], codec: Compression) -> Result<Bytes, RecordError> {
    let header = BatchHeader::parse(batch)?;
    let records = decompress(header.compression()?, &batch[HEADER_LEN..header.size()])?;
    let mut copy = BytesMut::from(&batch[..HEADER_LEN]);
    compress(codec, &records, &mut copy).expect("compressing into memory cannot fail");
    let length = i32::try_from(copy.len() - LENGTH_END).expect("a batch is below 2 GiB");
    copy[8..LENGTH_END].copy_from_slice(&length.to_be_bytes());
    let attributes = (header.attributes & !CODEC_MASK) | codec.attributes();
    copy[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
    write_checksum(&mut copy);
    Ok(copy.freeze())
}

/// Sets the max timestamp of a complete batch, in ms, and updates the checksum.
pub fn set_max_timestamp(batch: &mut [u8], timestamp: i64) {
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&timestamp.to_be_bytes());
    write_checksum(batch);
}

/// Computes and writes the checksum of a complete batch that this program has built or changed.
pub fn write_checksum(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[CRC_FROM..]);
    batch[CRC_AT..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
}

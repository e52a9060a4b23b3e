//! Record batches with magic 2, as producers send them and segments store them (KIP-98).
//!
//! A batch has a big-endian header of 61 bytes, followed by its records, which may be compressed as
//! a whole. The broker stores a batch unchanged, except for the base offset and the leader epoch,
//! which the checksum does not cover. Older formats are detected and rejected, never converted.
//!
//! ```text
//!  0 base offset      i64 |  8 batch length i32 | 12 leader epoch   i32 | 16 magic i8
//! 17 crc-32c          u32 | 21 attributes   i16 | 23 last offset delta i32
//! 27 base timestamp   i64 | 35 max timestamp i64
//! 43 producer id      i64 | 51 producer epoch i16 | 53 base sequence i32 | 57 count i32
//! ```
//! The batch length counts from byte 12. The checksum covers byte 21 to the end.

/// The smallest record: its length, attributes, two deltas, key and value lengths, header count.
const MIN_RECORD_LEN: usize = 7;
/// Maximum number of records in a batch, so that every accepted batch can be read in limited
/// memory, however well it is compressed.
const MAX_RECORDS: i32 = 1 << 20;

mod build;
mod check;
mod codec;
mod control;
mod error;
mod filter;
mod header;
mod patch;
mod read;
mod record;
#[cfg(test)]
mod tests;
mod varint;

pub use build::BatchBuilder;
pub use check::{Batches, split, validate_for_append, verify};
pub use codec::MAX_DECOMPRESSED;
pub use control::{Marker, TransactionResult};
pub use error::RecordError;
pub use filter::{KeyedRecord, filter, without_records};
pub use header::{BatchHeader, Compression, HEADER_LEN, TimestampType};
pub use patch::{patch, recompress, set_append_time, set_max_timestamp, write_checksum};
pub use read::{Header, Record, Records, RecordsSummary, records, validate_records};

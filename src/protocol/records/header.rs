//! The fixed header of a record batch.
//!
//! Parsing reads only the 61 bytes of the header. [`super::validate_for_append`] verifies the
//! checksum, and reading the records verifies their count.

use super::RecordError;

pub const HEADER_LEN: usize = 61;

/// The batch length field counts the bytes from here.
pub(super) const LENGTH_END: usize = 12;
pub(super) const LEADER_EPOCH_AT: usize = 12;
const MAGIC_AT: usize = 16;
pub(super) const CRC_AT: usize = 17;
/// The first byte that the checksum covers.
pub(super) const CRC_FROM: usize = 21;
pub(super) const ATTRIBUTES_AT: usize = 21;
pub(super) const MAX_TIMESTAMP_AT: usize = 35;

pub(super) const CODEC_MASK: i16 = 0b111;
pub(super) const APPEND_TIME_BIT: i16 = 1 << 3;
pub(super) const TRANSACTIONAL_BIT: i16 = 1 << 4;
pub(super) const CONTROL_BIT: i16 = 1 << 5;

/// How the records of a batch are compressed, as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Compression {
    None,
    /// RFC 1952.
    Gzip,
    /// Raw, or in the format of Java's snappy streams.
    Snappy,
    /// The LZ4 frame format.
    Lz4,
    /// RFC 8878 (Produce version 7 and later).
    Zstd,
}

impl Compression {
    /// Reads the codec from a batch's attributes. Fails if the codec is unknown.
    pub(crate) fn from_attributes(attributes: i16) -> Result<Self, RecordError> {
        match attributes & CODEC_MASK {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            unknown => Err(RecordError::UnsupportedCompression(unknown as u8)),
        }
    }

    /// Returns the bits that select this codec in the `attributes` field of a record batch.
    pub fn attributes(self) -> i16 {
        self as i16
    }
}

/// Which clock set the timestamps of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's clock.
    CreateTime,
    /// The broker's clock: every record has the batch's max timestamp.
    LogAppendTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record; 0 from a producer.
    pub base_offset: i64,
    /// Bytes of the batch after this field.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch; -1 from a producer.
    pub leader_epoch: i32,
    /// CRC-32C of everything from the attributes on.
    pub crc: u32,
    /// Codec, timestamp type, transactional and control bits.
    pub attributes: i16,
    /// The last record's offset minus the base offset; compaction does not change it.
    pub last_offset_delta: i32,
    /// The first record's timestamp in ms.
    pub base_timestamp: i64,
    /// The largest timestamp in ms; -1 if the producer did not set it.
    pub max_timestamp: i64,
    /// The idempotent producer's id, or -1.
    pub producer_id: i64,
    /// The idempotent producer's epoch, or -1.
    pub producer_epoch: i16,
    /// The first record's sequence number, or -1.
    pub base_sequence: i32,
    /// The record count that the header declares.
    pub count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`; the rest of the batch may be missing. Fails if the header
    /// is truncated, the magic byte is not 2, or the batch length is too small.
    pub fn parse(bytes: &[u8]) -> Result<Self, RecordError> {
        check_magic(bytes)?;
        let Some((header, _)) = bytes.split_first_chunk::<HEADER_LEN>() else {
            return Err(RecordError::Truncated {
                need: HEADER_LEN,
                have: bytes.len(),
            });
        };
        let parsed = read(header);
        if parsed.batch_length < (HEADER_LEN - LENGTH_END) as i32 {
            return Err(RecordError::BadLength(parsed.batch_length));
        }
        Ok(parsed)
    }

    /// Size of the whole batch in bytes, including this header.
    pub fn size(&self) -> usize {
        LENGTH_END + self.batch_length as usize
    }

    pub fn last_offset(&self) -> i64 {
        self.base_offset
            .saturating_add(i64::from(self.last_offset_delta))
    }

    /// The batch's compression codec. Fails if the attributes name an unknown one.
    pub fn compression(&self) -> Result<Compression, RecordError> {
        Compression::from_attributes(self.attributes)
    }

    pub fn timestamp_type(&self) -> TimestampType {
        if self.has(APPEND_TIME_BIT) {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        }
    }

    pub fn is_transactional(&self) -> bool {
        self.has(TRANSACTIONAL_BIT)
    }

    /// Whether this is a control batch (KIP-98), such as a transaction's commit or abort marker.
    pub fn is_control(&self) -> bool {
        self.has(CONTROL_BIT)
    }

    pub fn is_idempotent(&self) -> bool {
        self.producer_id >= 0
    }

    fn has(&self, bit: i16) -> bool {
        self.attributes & bit != 0
    }
}

/// Fails unless the magic is 2. This detects older formats, too, because all formats have their
/// magic in byte 16.
fn check_magic(bytes: &[u8]) -> Result<(), RecordError> {
    match bytes.get(MAGIC_AT).map(|&magic| magic as i8) {
        Some(2) => Ok(()),
        Some(magic) => Err(RecordError::UnsupportedMagic(magic)),
        None => Err(RecordError::Truncated {
            need: HEADER_LEN,
            have: bytes.len(),
        }),
    }
}

fn read(header: &[u8; HEADER_LEN]) -> BatchHeader {
    BatchHeader {
        base_offset: i64::from_be_bytes(at(header, 0)),
        batch_length: i32::from_be_bytes(at(header, 8)),
        leader_epoch: i32::from_be_bytes(at(header, LEADER_EPOCH_AT)),
        crc: u32::from_be_bytes(at(header, CRC_AT)),
        attributes: i16::from_be_bytes(at(header, ATTRIBUTES_AT)),
        last_offset_delta: i32::from_be_bytes(at(header, 23)),
        base_timestamp: i64::from_be_bytes(at(header, 27)),
        max_timestamp: i64::from_be_bytes(at(header, MAX_TIMESTAMP_AT)),
        producer_id: i64::from_be_bytes(at(header, 43)),
        producer_epoch: i16::from_be_bytes(at(header, 51)),
        base_sequence: i32::from_be_bytes(at(header, 53)),
        count: i32::from_be_bytes(at(header, 57)),
    }
}

fn at<const N: usize>(header: &[u8; HEADER_LEN], from: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&header[from..from + N]);
    field
}

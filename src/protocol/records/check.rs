//! Splits bytes into batches, and validates a batch before it is appended.
//!
//! Nothing here decompresses or reads records; see [`super::validate_records`].

use bytes::Bytes;

use super::header::{CRC_FROM, HEADER_LEN};
use super::{BatchHeader, Compression, RecordError};

/// The complete batches in a sequence of bytes, as zero-copy slices.
///
/// An incomplete batch at the end stays in [`Batches::rest`], because brokers cut their responses
/// at a maximum size. The iterator ends after the first error.
#[derive(Debug, Clone)]
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    /// Creates an iterator over the record batches in `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    /// The bytes that have not been split yet. After the last batch: an incomplete batch or
    /// nothing.
    pub fn rest(&self) -> &Bytes {
        &self.rest
    }

    fn cut(&mut self) -> Result<Option<Bytes>, RecordError> {
        match BatchHeader::parse(&self.rest) {
            Ok(header) if header.size() <= self.rest.len() => {
                Ok(Some(self.rest.split_to(header.size())))
            }
            Ok(_) | Err(RecordError::Truncated { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Iterator for Batches {
    type Item = Result<Bytes, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let cut = self.cut();
        if cut.is_err() {
            self.rest.clear();
        }
        cut.transpose()
    }
}

/// Splits `bytes` into its complete batches; an incomplete one at the end is dropped. Fails on an invalid
/// batch header.
pub fn split(bytes: Bytes) -> Result<Vec<Bytes>, RecordError> {
    Batches::new(bytes).collect()
}

/// Returns the header of a batch from a log or another broker. Fails unless `batch` is exactly one complete batch with
/// a valid checksum.
pub fn verify(batch: &[u8]) -> Result<BatchHeader, RecordError> {
    let header = BatchHeader::parse(batch)?;
    check_extent(&header, batch, usize::MAX)?;
    check_crc(&header, batch)?;
    Ok(header)
}

/// Validates what a producer sent for one partition and returns its header, without reading the records. Fails unless
/// it is exactly one complete data batch of at most `max_bytes`, with a valid header and checksum.
pub fn validate_for_append(batch: &Bytes, max_bytes: usize) -> Result<BatchHeader, RecordError> {
    let header = BatchHeader::parse(batch)?;
    check_extent(&header, batch, max_bytes)?;
    check_crc(&header, batch)?;
    check_count(&header, header.compression()?)?;
    check_producer(&header)?;
    Ok(header)
}

fn check_extent(header: &BatchHeader, batch: &[u8], max: usize) -> Result<(), RecordError> {
    let size = header.size();
    let have = batch.len();
    if size > have {
        return Err(RecordError::Truncated { need: size, have });
    }
    if size < have {
        return Err(RecordError::Invalid(
            "more than one batch for one partition",
        ));
    }
    if size > max {
        return Err(RecordError::TooLarge { size, max });
    }
    Ok(())
}

fn check_crc(header: &BatchHeader, batch: &[u8]) -> Result<(), RecordError> {
    let computed = crc32c::crc32c(&batch[CRC_FROM..]);
    if computed == header.crc {
        return Ok(());
    }
    Err(RecordError::Crc {
        stored: header.crc,
        computed,
    })
}

fn check_count(header: &BatchHeader, codec: Compression) -> Result<(), RecordError> {
    if header.count < 1 {
        return Err(RecordError::Invalid("a batch without records"));
    }
    if header.count > super::MAX_RECORDS {
        return Err(RecordError::Invalid("more records than allowed in a batch"));
    }
    if header.last_offset_delta != header.count - 1 {
        return Err(RecordError::Invalid(
            "the last offset delta is not the record count minus one",
        ));
    }
    let room = header.size() - HEADER_LEN;
    if codec == Compression::None && header.count as usize > room / super::MIN_RECORD_LEN {
        return Err(RecordError::Invalid("more records than the batch can hold"));
    }
    Ok(())
}

/// Producers must not write control batches, and a batch with a producer id needs sequence numbers.
fn check_producer(header: &BatchHeader) -> Result<(), RecordError> {
    if header.is_control() {
        return Err(RecordError::Invalid("a control batch from a producer"));
    }
    if header.is_idempotent() && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return Err(RecordError::Invalid(
            "a producer id without an epoch or a sequence number",
        ));
    }
    if header.is_transactional() && !header.is_idempotent() {
        return Err(RecordError::Invalid(
            "a transactional batch without a producer id",
        ));
    }
    Ok(())
}

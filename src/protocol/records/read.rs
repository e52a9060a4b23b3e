//! Reads the records of a batch.
//!
//! Compressed batches are decompressed as a whole, up to [`super::MAX_DECOMPRESSED`]. In
//! uncompressed batches, keys and values are slices of the batch. The checksum is not verified
//! here; see [`super::verify`].

use std::borrow::Cow;

use bytes::Bytes;

use super::codec::decompress;
use super::header::HEADER_LEN;
use super::record::RawRecord;
use super::{BatchHeader, Compression, MIN_RECORD_LEN, RecordError, TimestampType};

/// Limits the memory of a batch that is read: a header of two bytes takes 64 bytes there.
const MAX_HEADERS: usize = 1 << 20;
/// A bit in the flags of an LZ4 frame, which follow its magic number.
const LZ4_INDEPENDENT_BLOCKS: u8 = 0x20;

/// A record header: a key and an optional value.
pub type Header = (Bytes, Option<Bytes>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// In ms: the producer's timestamp, or the batch's append time.
    pub timestamp: i64,
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// In order; keys may repeat and need not be UTF-8.
    pub headers: Vec<Header>,
}

impl Record {
    /// The key, the value, and the name and value of each header, without those that are null.
    pub fn parts(&self) -> impl Iterator<Item = &Bytes> {
        let headers = self
            .headers
            .iter()
            .flat_map(|(name, value)| std::iter::once(name).chain(value));
        self.key.iter().chain(&self.value).chain(headers)
    }

    /// The bytes of all [parts](Self::parts).
    pub fn size(&self) -> usize {
        self.parts().map(Bytes::len).sum()
    }
}

/// Reads all records of one complete batch. Fails if the batch is malformed or cannot be decompressed.
pub fn records(batch: &Bytes) -> Result<Vec<Record>, RecordError> {
    let records = Records::of(batch)?;
    let mut all = Vec::with_capacity(records.room());
    for record in records {
        all.push(record?);
    }
    Ok(all)
}

/// The records of one batch as an iterator, which ends after the first error.
#[derive(Debug, Clone)]
pub struct Records {
    header: BatchHeader,
    body: Bytes,
    at: usize,
    left: usize,
}

impl Records {
    /// Opens one complete batch and decompresses it if needed. Fails if it is truncated, has an invalid
    /// header or cannot be decompressed.
    pub fn of(batch: &Bytes) -> Result<Self, RecordError> {
        let (header, packed) = split_header(batch)?;
        let body = match header.compression()? {
            Compression::None => batch.slice_ref(packed),
            codec => decompress(codec, packed)?.into(),
        };
        Ok(Self {
            header,
            body,
            at: 0,
            left: header.count as usize,
        })
    }

    /// Number of records to allocate memory for. The declared count may be wrong, so it is limited
    /// to what the decompressed bytes can hold.
    fn room(&self) -> usize {
        self.left.min(self.body.len() / MIN_RECORD_LEN)
    }

    fn take(&mut self) -> Result<Option<Record>, RecordError> {
        let mut rest = &self.body[self.at..];
        if self.left == 0 {
            return end(rest).map(|()| None);
        }
        let raw = RawRecord::take(&mut rest)?;
        let record = self.own(&raw)?;
        self.left -= 1;
        self.at = self.body.len() - rest.len();
        Ok(Some(record))
    }

    fn own(&self, raw: &RawRecord<'_>) -> Result<Record, RecordError> {
        let slice = |bytes: &[u8]| self.body.slice_ref(bytes);
        let mut left = raw.headers;
        let mut headers = Vec::with_capacity(left.len());
        while let Some((key, value)) = left.next()? {
            headers.push((slice(key), value.map(slice)));
        }
        Ok(Record {
            offset: offset(&self.header, raw)?,
            timestamp: timestamp(&self.header, raw)?,
            key: raw.key.map(slice),
            value: raw.value.map(slice),
            headers,
        })
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let taken = self.take();
        if taken.is_err() {
            self.body.clear();
            self.at = 0;
            self.left = 0;
        }
        taken.transpose()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordsSummary {
    /// The largest timestamp of a record, in ms; -1 if no record has one.
    pub max_timestamp: i64,
    /// Index of the first record with the largest timestamp.
    pub max_timestamp_at: i32,
    /// The smallest timestamp other than -1, in ms; `i64::MAX` if no record has one.
    pub min_timestamp: i64,
}

/// Validates the records of one complete batch from a producer, and returns the range of their timestamps.
///
/// Fails on malformed data, a wrong record count, more than `MAX_HEADERS` headers, or offset deltas that do not count
/// up from 0. Also rejects LZ4 compression with linked blocks, which Kafka's Java consumer cannot read.
pub fn validate_records(batch: &[u8]) -> Result<RecordsSummary, RecordError> {
    let (header, packed) = split_header(batch)?;
    let body = match header.compression()? {
        Compression::None => Cow::Borrowed(packed),
        Compression::Lz4
            if packed
                .get(4)
                .is_some_and(|flags| flags & LZ4_INDEPENDENT_BLOCKS == 0) =>
        {
            return Err(RecordError::Invalid(
                "Java's consumer cannot read linked LZ4 blocks",
            ));
        }
        codec => Cow::Owned(decompress(codec, packed)?),
    };
    let mut found = RecordsSummary {
        max_timestamp: -1,
        max_timestamp_at: 0,
        min_timestamp: i64::MAX,
    };
    let mut rest = &body[..];
    let mut headers = 0;
    for index in 0..header.count {
        let raw = RawRecord::take(&mut rest)?;
        headers += raw.headers.len();
        if headers > MAX_HEADERS {
            return Err(RecordError::Invalid("too many headers"));
        }
        raw.headers.check()?;
        if raw.offset_delta != index {
            return Err(RecordError::Invalid(
                "the records' offsets are not consecutive",
            ));
        }
        let timestamp = timestamp(&header, &raw)?;
        if timestamp != -1 {
            found.min_timestamp = found.min_timestamp.min(timestamp);
        }
        if timestamp > found.max_timestamp {
            found.max_timestamp = timestamp;
            found.max_timestamp_at = index;
        }
    }
    end(rest)?;
    Ok(found)
}

/// Splits a record batch into its parsed header and the bytes of its records, which may be compressed. Fails if the
/// batch is truncated, the header cannot be parsed, or the record count is negative or above `MAX_RECORDS`.
pub(super) fn split_header(batch: &[u8]) -> Result<(BatchHeader, &[u8]), RecordError> {
    let header = BatchHeader::parse(batch)?;
    let packed = batch
        .get(HEADER_LEN..header.size())
        .ok_or(RecordError::Truncated {
            need: header.size(),
            have: batch.len(),
        })?;
    if !(0..=super::MAX_RECORDS).contains(&header.count) {
        return Err(RecordError::Invalid("the record count is out of bounds"));
    }
    Ok((header, packed))
}

fn end(rest: &[u8]) -> Result<(), RecordError> {
    if rest.is_empty() {
        Ok(())
    } else {
        Err(RecordError::Invalid("bytes after the last record"))
    }
}

/// Returns a record's offset in its partition: the base offset in the batch's `header` plus the offset delta in `raw`.
/// Fails if the offset is outside the batch's range or overflows.
pub(super) fn offset(header: &BatchHeader, raw: &RawRecord<'_>) -> Result<i64, RecordError> {
    if !(0..=header.last_offset_delta).contains(&raw.offset_delta) {
        return Err(RecordError::Invalid(
            "a record's offset is outside its batch",
        ));
    }
    header
        .base_offset
        .checked_add(i64::from(raw.offset_delta))
        .ok_or(RecordError::Invalid("an offset with more than 64 bits"))
}

/// The timestamp of a record in ms; with LogAppendTime, that of the batch. Fails if it overflows.
pub(super) fn timestamp(header: &BatchHeader, raw: &RawRecord<'_>) -> Result<i64, RecordError> {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => Ok(header.max_timestamp),
        TimestampType::CreateTime => header
            .base_timestamp
            .checked_add(raw.timestamp_delta)
            .ok_or(RecordError::Invalid("a timestamp with more than 64 bits")),
    }
}

//! Parses one record in the decompressed bytes of a batch.
//!
//! Records borrow their bytes and nothing is allocated. [`super::validate_records`] and [`super::Records`]
//! use the same parser.

use super::RecordError;
use super::varint::{take_i32, take_i64};

/// A parsed record that borrows its bytes from the batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct RawRecord<'a> {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: RawHeaders<'a>,
}

impl<'a> RawRecord<'a> {
    /// Takes one record from the front of `bytes`. Its headers are not parsed yet. Fails if the record is
    /// truncated or has an invalid length.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Result<Self, RecordError> {
        let length = take_i32(bytes)?;
        let mut record = take_slice(bytes, length)?.ok_or(NO_LENGTH)?;
        // Skip the record's attributes, which Kafka does not use yet.
        take_slice(&mut record, 1)?;
        Ok(Self {
            timestamp_delta: take_i64(&mut record)?,
            offset_delta: take_i32(&mut record)?,
            key: take_nullable(&mut record)?,
            value: take_nullable(&mut record)?,
            headers: RawHeaders::take(record)?,
        })
    }
}

const NO_LENGTH: RecordError = RecordError::Invalid("a negative length");

type RawHeader<'a> = (&'a [u8], Option<&'a [u8]>);

/// The record headers that have not been read yet: an ordered list in which keys may repeat
/// (KIP-82).
#[derive(Debug, Clone, Copy)]
pub(super) struct RawHeaders<'a> {
    left: usize,
    bytes: &'a [u8],
}

impl<'a> RawHeaders<'a> {
    /// The smallest header consists of two lengths.
    const MIN_LEN: usize = 2;

    fn take(mut bytes: &'a [u8]) -> Result<Self, RecordError> {
        let left = usize::try_from(take_i32(&mut bytes)?).map_err(|_| NO_LENGTH)?;
        if left > bytes.len() / Self::MIN_LEN {
            return Err(RecordError::Invalid(
                "more headers than the record can hold",
            ));
        }
        Ok(Self { left, bytes })
    }

    /// Returns the number of record headers that have not been read yet.
    pub(super) fn len(&self) -> usize {
        self.left
    }

    /// Takes the next header; `None` after the last one. Fails on a malformed header or trailing bytes.
    pub(super) fn next(&mut self) -> Result<Option<RawHeader<'a>>, RecordError> {
        if self.left == 0 {
            return match self.bytes {
                [] => Ok(None),
                _ => Err(RecordError::Invalid("a record longer than its fields")),
            };
        }
        self.left -= 1;
        let key = take_nullable(&mut self.bytes)?.ok_or(NO_LENGTH)?;
        Ok(Some((key, take_nullable(&mut self.bytes)?)))
    }

    /// Reads all record headers, only to validate them. Fails on a malformed header or trailing bytes.
    pub(super) fn check(mut self) -> Result<(), RecordError> {
        while self.next()?.is_some() {}
        Ok(())
    }
}

/// Takes a length and that many bytes; a length of -1 is null.
fn take_nullable<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordError> {
    let length = take_i32(bytes)?;
    take_slice(bytes, length)
}

fn take_slice<'a>(bytes: &mut &'a [u8], length: i32) -> Result<Option<&'a [u8]>, RecordError> {
    let length = match usize::try_from(length) {
        Ok(length) => length,
        Err(_) if length == -1 => return Ok(None),
        Err(_) => return Err(NO_LENGTH),
    };
    let (slice, rest) = bytes
        .split_at_checked(length)
        .ok_or(RecordError::Invalid("a record that ends within a field"))?;
    *bytes = rest;
    Ok(Some(slice))
}

//! Reads and writes big-endian fields in Kafka's encoding, with bounds checks.
//!
//! Compact strings and tagged fields belong to the flexible versions (KIP-482). Reads never
//! allocate for a length that the remaining bytes cannot hold.

use super::RecordError;

/// Appends fields to a buffer.
#[derive(Default)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    /// Creates a writer for a record's key or value, and writes the schema `version` as the first two bytes.
    pub(crate) fn versioned(version: i16) -> Self {
        let mut writer = Self::default();
        writer.i16(version);
        writer
    }

    /// Writes `value` as one byte.
    pub(crate) fn i8(&mut self, value: i8) {
        self.0.push(value.cast_unsigned());
    }

    /// Writes `value` as 2 big-endian bytes.
    pub(crate) fn i16(&mut self, value: i16) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes `value` as 4 big-endian bytes.
    pub(crate) fn i32(&mut self, value: i32) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes `value` as 8 big-endian bytes.
    pub(crate) fn i64(&mut self, value: i64) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a string with a 16-bit length prefix. Panics if it is longer than 32,767 bytes; the coordinator rejects
    /// such strings in requests.
    pub(crate) fn string(&mut self, value: &str) {
        let len = i16::try_from(value.len()).expect("strings are bounded when they come in");
        self.i16(len);
        self.0.extend_from_slice(value.as_bytes());
    }

    /// Writes a string with a 16-bit length, or length -1 for `None`.
    pub(crate) fn nullable_string(&mut self, value: Option<&str>) {
        match value {
            Some(value) => self.string(value),
            None => self.i16(-1),
        }
    }

    /// Writes an `i32` length prefix, then the value.
    pub(crate) fn bytes(&mut self, value: &[u8]) {
        let len = i32::try_from(value.len()).expect("values are bounded when they come in");
        self.i32(len);
        self.0.extend_from_slice(value);
    }

    /// Writes an unsigned varint: 7 bits per byte, lowest bits first.
    pub(crate) fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    /// Writes the length of a compact array: `count + 1` as a varint, because 0 means null.
    pub(crate) fn compact_count(&mut self, count: usize) {
        self.varint(u32::try_from(count).expect("arrays are bounded when they come in") + 1);
    }

    /// Writes the length plus one as a varint, then the string. A 0 would mean null.
    pub(crate) fn compact_string(&mut self, value: &str) {
        let len = u32::try_from(value.len()).expect("strings are bounded when they come in");
        self.varint(len + 1);
        self.0.extend_from_slice(value.as_bytes());
    }

    /// Writes `(tag, value)` pairs as the tagged fields of a record. `fields` must be sorted by tag.
    pub(crate) fn tags(&mut self, fields: &[(u32, &[u8])]) {
        self.varint(fields.len() as u32);
        for (tag, value) in fields {
            self.varint(*tag);
            self.varint(value.len() as u32);
            self.0.extend_from_slice(value);
        }
    }

    /// Returns the bytes written so far.
    pub(crate) fn finish(self) -> bytes::Bytes {
        self.0.into()
    }
}

/// Takes fields from the front of a buffer.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], RecordError> {
        let (head, tail) = self.0.split_at_checked(count).ok_or(RecordError::Short)?;
        self.0 = tail;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let taken = self.take(N)?;
        Ok(taken.try_into().expect("exactly N bytes were taken"))
    }

    /// Reads one signed byte. Fails at the end of the record.
    pub(crate) fn i8(&mut self) -> Result<i8, RecordError> {
        self.array().map(i8::from_be_bytes)
    }

    /// Reads a big-endian `i16`. Fails if fewer than 2 bytes remain.
    pub(crate) fn i16(&mut self) -> Result<i16, RecordError> {
        self.array().map(i16::from_be_bytes)
    }

    /// Reads a big-endian `i32`. Fails if fewer than 4 bytes remain.
    pub(crate) fn i32(&mut self) -> Result<i32, RecordError> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a big-endian `i64`. Fails if fewer than 8 bytes remain.
    pub(crate) fn i64(&mut self) -> Result<i64, RecordError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a string with a 16-bit length; `None` for length -1. Fails if it is truncated or malformed.
    pub(crate) fn nullable_string(&mut self) -> Result<Option<String>, RecordError> {
        let len = self.i16()?;
        if len == -1 {
            return Ok(None);
        }
        let len = usize::try_from(len).map_err(|_| RecordError::Length)?;
        self.text(len).map(Some)
    }

    fn text(&mut self, len: usize) -> Result<String, RecordError> {
        let text = std::str::from_utf8(self.take(len)?).map_err(|_| RecordError::Text)?;
        Ok(text.to_owned())
    }

    fn varint(&mut self) -> Result<u32, RecordError> {
        let mut value = 0;
        for shift in (0..u32::BITS).step_by(7) {
            let [byte] = self.array()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(RecordError::Length)
    }

    /// Reads a string with a varint length. Fails if it is null, truncated or malformed.
    pub(crate) fn compact_string(&mut self) -> Result<String, RecordError> {
        let len = self.varint()?.checked_sub(1).ok_or(RecordError::Length)?;
        self.text(len as usize)
    }

    /// Passes the number and the value of each tagged field to `read_field`. Fails if a field is truncated
    /// or `read_field` fails.
    pub(crate) fn read_tagged_fields(
        &mut self,
        mut read_field: impl FnMut(u32, Reader<'a>) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let len = self.varint()? as usize;
            read_field(tag, Reader(self.take(len)?))?;
        }
        Ok(())
    }

    /// Reads a string with a 16-bit length. Fails if it is null, truncated or malformed.
    pub(crate) fn string(&mut self) -> Result<String, RecordError> {
        self.nullable_string()?.ok_or(RecordError::Length)
    }

    /// Reads bytes with a 32-bit length. Fails if the length is negative or exceeds the record.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], RecordError> {
        let len = usize::try_from(self.i32()?).map_err(|_| RecordError::Length)?;
        self.take(len)
    }

    /// Reads the element count of an array. Fails if the count is negative, or the rest of the record is too short for
    /// that many elements of `min_element_bytes` each.
    pub(crate) fn count(&mut self, min_element_bytes: usize) -> Result<usize, RecordError> {
        let count = usize::try_from(self.i32()?).map_err(|_| RecordError::Length)?;
        self.checked_count(count, min_element_bytes)
    }

    /// Reads the 32-bit element count of a nullable array; 0 for null. Fails if the rest of the record is too short for
    /// that many elements of `min_element_bytes` each.
    pub(crate) fn nullable_count(
        &mut self,
        min_element_bytes: usize,
    ) -> Result<usize, RecordError> {
        let count = usize::try_from(self.i32()?).unwrap_or(0);
        self.checked_count(count, min_element_bytes)
    }

    /// Reads the element count of a Kafka compact array; 0 for a null array. Fails if the rest of the record is too
    /// short for that many elements of `min_element_bytes` each.
    pub(crate) fn compact_count(&mut self, min_element_bytes: usize) -> Result<usize, RecordError> {
        let count = self.varint()?.saturating_sub(1) as usize;
        self.checked_count(count, min_element_bytes)
    }

    fn checked_count(&self, count: usize, least: usize) -> Result<usize, RecordError> {
        if count > self.0.len() / least {
            return Err(RecordError::Short);
        }
        Ok(count)
    }
}

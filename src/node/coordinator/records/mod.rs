//! Keys and values of the internal topics' records.

mod wire;

use bytes::Bytes;
pub(crate) use wire::{Reader, Writer};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("record ends before its last field")]
    Short,
    /// A field has an invalid length, or is null although it must not be.
    #[error("record has an invalid length")]
    Length,
    #[error("record has a string that is not UTF-8")]
    Text,
    #[error("record has unknown version {0}")]
    Version(i16),
    #[error("record has unknown state {0}")]
    State(i8),
}

/// A record to append. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl LogRecord {
    /// The combined size of the key and the value, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

//! The records of `__consumer_offsets`, in Kafka's own formats.
//!
//! Offsets are written with key version 1 and value version 4, group metadata with key version 2
//! and value version 3. Older value versions can be read as well. Keys of newer record types (new
//! consumer groups, share groups) are ignored.

mod group;
mod offset;

#[cfg(test)]
mod tests;

use bytes::Bytes;
pub(super) use group::{GroupValue, MemberValue};
pub(super) use offset::OffsetValue;

use crate::coordinator::records::{Reader, RecordError, Writer};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Key {
    Offset {
        group: String,
        topic: String,
        partition: i32,
    },
    /// Group metadata: the members and their assignments.
    Group { group: String },
    /// A newer record type that is ignored, with its key version.
    Foreign(i16),
}

/// Key versions of committed offsets. The version at the start of a key tells the record types
/// apart.
const OFFSET_KEYS: std::ops::RangeInclusive<i16> = 0..=1;
/// The key version of group metadata.
const GROUP_KEY: i16 = 2;

impl Key {
    /// Decodes the key of a `__consumer_offsets` record. Returns [`Self::Foreign`] if the key's version marks it as
    /// neither an offset commit nor group metadata. Fails if the key is truncated or malformed.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let version = reader.i16()?;
        if OFFSET_KEYS.contains(&version) {
            return Ok(Self::Offset {
                group: reader.string()?,
                topic: reader.string()?,
                partition: reader.i32()?,
            });
        }
        if version == GROUP_KEY {
            return Ok(Self::Group {
                group: reader.string()?,
            });
        }
        Ok(Self::Foreign(version))
    }
}

/// Returns the topics that a consumer group member subscribes to. `metadata` is an encoded ConsumerProtocolSubscription
/// of any version. Fails if it is truncated or malformed.
pub(super) fn subscribed_topics(metadata: &[u8]) -> Result<Vec<String>, RecordError> {
    let mut reader = Reader(metadata);
    let version = reader.i16()?;
    if version < 0 {
        return Err(RecordError::Version(version));
    }
    let count = reader.count(size_of::<i16>())?;
    (0..count).map(|_| reader.string()).collect()
}

/// Encodes the key of the `__consumer_offsets` record that holds a consumer group's committed offset for a partition.
pub(super) fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let mut writer = Writer::versioned(*OFFSET_KEYS.end());
    writer.string(group);
    writer.string(topic);
    writer.i32(partition);
    writer.finish()
}

/// Encodes the key of the `__consumer_offsets` record that holds a group's metadata.
pub(super) fn group_key(group: &str) -> Bytes {
    let mut writer = Writer::versioned(GROUP_KEY);
    writer.string(group);
    writer.finish()
}

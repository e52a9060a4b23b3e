//! The value of a committed offset (Kafka's OffsetCommitValue).

use bytes::Bytes;
use chronik_model::TopicId;
use uuid::Uuid;

use crate::coordinator::records::{Reader, RecordError, Writer};

/// The version in which offsets are written: the first one with the topic id, as in Kafka 4.1.
const WRITTEN: i16 = 4;
/// Number of the tagged field (KIP-482) with the topic id.
const TOPIC_ID: u32 = 0;
/// The tagged field with the expiry time. Kafka writes version 1 instead, which lacks the topic id.
const EXPIRES_AT: u32 = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetValue {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last consumed record; -1 if unknown.
    pub leader_epoch: i32,
    /// Any text that the client stores with the offset.
    pub metadata: String,
    /// Commit time (Unix time in ms).
    pub committed_at: i64,
    /// Expiry time (Unix time in ms), if the commit had its own retention time.
    pub expires_at: Option<i64>,
    /// Id of the topic at the time of the commit; `None` in records of versions 0 to 3.
    pub topic: Option<TopicId>,
}

impl OffsetValue {
    /// Encodes this committed offset as the value of a record in `__consumer_offsets`.
    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(WRITTEN);
        writer.i64(self.offset);
        writer.i32(self.leader_epoch);
        writer.compact_string(&self.metadata);
        writer.i64(self.committed_at);
        let expires_at = self.expires_at.map(i64::to_be_bytes);
        let topic = self
            .topic
            .iter()
            .map(|topic| (TOPIC_ID, &topic.0.as_bytes()[..]));
        let tags: Vec<_> = topic
            .chain(expires_at.iter().map(|at| (EXPIRES_AT, &at[..])))
            .collect();
        writer.tags(&tags);
        writer.finish()
    }

    /// Decodes the value of an offset commit record in `__consumer_offsets`. Fails if its version is not 0 to 4, or the
    /// bytes are truncated or malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let version = reader.i16()?;
        if !(0..=WRITTEN).contains(&version) {
            return Err(RecordError::Version(version));
        }
        let offset = reader.i64()?;
        let leader_epoch = if version >= 3 { reader.i32()? } else { -1 };
        let is_flexible = version >= 4;
        let metadata = if is_flexible {
            reader.compact_string()?
        } else {
            reader.string()?
        };
        let committed_at = reader.i64()?;
        let mut expires_at = if version == 1 { reader.i64()? } else { -1 };
        let mut topic = None;
        if is_flexible {
            reader.read_tagged_fields(|tag, mut value| {
                match tag {
                    TOPIC_ID => {
                        topic = Some(Uuid::from_slice(value.0).map_err(|_| RecordError::Length)?);
                    }
                    EXPIRES_AT => expires_at = value.i64()?,
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(Self {
            offset,
            leader_epoch,
            metadata,
            committed_at,
            expires_at: (expires_at != -1).then_some(expires_at),
            topic: topic.map(TopicId),
        })
    }
}

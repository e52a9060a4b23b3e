//! The value of a group metadata record (Kafka's GroupMetadataValue).

use bytes::Bytes;

use crate::coordinator::records::{Reader, RecordError, Writer};

/// The version in which group metadata is written: the first one with static members.
const WRITTEN: i16 = 3;
/// Minimum bytes of a member in any version: three strings, a timeout and two byte strings. A
/// record with more members than fit into its bytes is invalid.
const LEAST_MEMBER: usize = 18;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupValue {
    /// "consumer", "connect" and so on; empty if no member ever joined.
    pub protocol_type: String,
    pub generation: i32,
    /// Chosen assignment strategy; `None` while the group is empty.
    pub protocol: Option<String>,
    /// Member that computes the assignment; `None` while the group is empty.
    pub leader: Option<String>,
    /// When the group entered its state (Unix time in ms); -1 if unknown.
    pub since: i64,
    pub members: Vec<MemberValue>,
    /// The members of a KIP-848 group in MessagePack, or empty. Kafka's tools ignore these bytes after the last field.
    pub server_assigned: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberValue {
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The member's metadata for the chosen assignment strategy.
    pub subscription: Bytes,
    pub assignment: Bytes,
}

impl GroupValue {
    /// Encodes the value of a group metadata record for `__consumer_offsets`, in version 3.
    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(WRITTEN);
        writer.string(&self.protocol_type);
        writer.i32(self.generation);
        writer.nullable_string(self.protocol.as_deref());
        writer.nullable_string(self.leader.as_deref());
        writer.i64(self.since);
        let count = i32::try_from(self.members.len()).expect("a group has few members");
        writer.i32(count);
        for member in &self.members {
            member.encode(&mut writer);
        }
        [&writer.finish()[..], &self.server_assigned]
            .concat()
            .into()
    }

    /// Decodes the value of a group metadata record in `__consumer_offsets`. Fails if its version is not 0 to 3, or the
    /// bytes are truncated or malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let version = reader.i16()?;
        if !(0..=WRITTEN).contains(&version) {
            return Err(RecordError::Version(version));
        }
        let protocol_type = reader.string()?;
        let generation = reader.i32()?;
        let protocol = reader.nullable_string()?;
        let leader = reader.nullable_string()?;
        let since = if version >= 2 { reader.i64()? } else { -1 };
        let count = reader.count(LEAST_MEMBER)?;
        let members = (0..count)
            .map(|_| MemberValue::decode(&mut reader, version))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            protocol_type,
            generation,
            protocol,
            leader,
            since,
            members,
            server_assigned: reader.0.to_vec(),
        })
    }
}

impl MemberValue {
    fn encode(&self, writer: &mut Writer) {
        writer.string(&self.id);
        writer.nullable_string(self.instance.as_deref());
        writer.string(&self.client_id);
        writer.string(&self.client_host);
        writer.i32(self.rebalance_timeout_ms);
        writer.i32(self.session_timeout_ms);
        writer.bytes(&self.subscription);
        writer.bytes(&self.assignment);
    }

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, RecordError> {
        let id = reader.string()?;
        let instance = if version >= 3 {
            reader.nullable_string()?
        } else {
            None
        };
        let client_id = reader.string()?;
        let client_host = reader.string()?;
        let rebalance = if version >= 1 {
            Some(reader.i32()?)
        } else {
            None
        };
        let session_timeout_ms = reader.i32()?;
        Ok(Self {
            id,
            instance,
            client_id,
            client_host,
            rebalance_timeout_ms: rebalance.unwrap_or(session_timeout_ms),
            session_timeout_ms,
            subscription: Bytes::copy_from_slice(reader.bytes()?),
            assignment: Bytes::copy_from_slice(reader.bytes()?),
        })
    }
}

//! The records of `__transaction_state`, in Kafka's own formats (TransactionLogKey and
//! TransactionLogValue). Values are written in version 1; version 0 can be read as well.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::coordinator::records::{Reader, RecordError, Writer};

const KEY: i16 = 0;
/// The version in which values are written: the first one with tagged fields.
const WRITTEN: i16 = 1;
/// Minimum bytes of a topic in any version.
const LEAST_TOPIC: usize = 2;

/// Numbers of the tagged fields (KIP-482).
const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;

pub(super) const NO_PRODUCER_ID: i64 = -1;
pub(super) const NO_EPOCH: i16 = -1;

/// The state of a transactional id. The numbers are those of Kafka's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionState {
    /// The producer has not written in a transaction yet.
    Empty = 0,
    Ongoing = 1,
    /// The transaction is committed, but not all partitions have the marker.
    PrepareCommit = 2,
    /// The transaction is aborted, but not all partitions have the marker.
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Kafka's name of the state.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether `name` is Kafka's name of a transaction state.
    pub(crate) fn is_name(name: &str) -> bool {
        Self::ALL.iter().any(|state| state.name() == name)
    }

    fn decode(number: i8) -> Result<Self, RecordError> {
        Self::ALL
            .into_iter()
            .find(|state| *state as i8 == number)
            .ok_or(RecordError::State(number))
    }
}

/// How the producer ends its transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProtocolVersion {
    /// The producer keeps its epoch.
    Classic = 0,
    /// The producer gets a new epoch with each transaction (KIP-890).
    NewEpochs = 2,
}

/// The value of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransactionValue {
    pub producer_id: i64,
    /// The id before the last one, if its epochs were exhausted.
    pub previous_id: i64,
    /// The id that the producer uses after this transaction, if the epochs of the current one are
    /// exhausted.
    pub next_id: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: BTreeSet<(String, i32)>,
    /// Unix time in ms.
    pub updated_at: i64,
    /// Unix time in ms; -1 before the first transaction.
    pub started_at: i64,
    pub protocol: ProtocolVersion,
}

impl TransactionValue {
    /// Panics unless a coordinator may replace this value by `next`.
    pub(super) fn assert_may_become(&self, next: &Self) {
        use TransactionState::{CompleteAbort, CompleteCommit, PrepareAbort, PrepareCommit};
        // An append that has reported an error may have been stored, and replayed before its retry.
        if next == self {
            return;
        }
        assert!(
            next.producer_id != self.producer_id || next.epoch >= self.epoch,
            "the epoch of a producer id never falls, but {next:?} follows {self:?}"
        );
        let keeps_decision = match (self.state, next.state) {
            (PrepareCommit, CompleteCommit) | (PrepareAbort, CompleteAbort) => true,
            (PrepareCommit | PrepareAbort, _) | (_, CompleteCommit | CompleteAbort) => false,
            _ => true,
        };
        assert!(
            keeps_decision,
            "a transaction is completed as it was prepared, but {next:?} follows {self:?}"
        );
    }

    /// Encodes the value of a `__transaction_state` record.
    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(WRITTEN);
        writer.i64(self.producer_id);
        writer.i16(self.epoch);
        writer.i32(self.timeout_ms);
        writer.i8(self.state as i8);
        self.encode_partitions(&mut writer);
        writer.i64(self.updated_at);
        writer.i64(self.started_at);
        let previous = self.previous_id.to_be_bytes();
        let next = self.next_id.to_be_bytes();
        let protocol = (self.protocol as i16).to_be_bytes();
        let mut tags: Vec<(u32, &[u8])> = Vec::new();
        if self.previous_id != NO_PRODUCER_ID {
            tags.push((PREVIOUS_ID, &previous));
        }
        if self.next_id != NO_PRODUCER_ID {
            tags.push((NEXT_ID, &next));
        }
        if self.protocol != ProtocolVersion::Classic {
            tags.push((CLIENT_VERSION, &protocol));
        }
        writer.tags(&tags);
        writer.finish()
    }

    fn encode_partitions(&self, writer: &mut Writer) {
        if self.state == TransactionState::Empty {
            return writer.varint(0);
        }
        let partitions: Vec<_> = self.partitions.iter().collect();
        let topics: Vec<_> = partitions.chunk_by(|one, next| one.0 == next.0).collect();
        writer.compact_count(topics.len());
        for topic in topics {
            writer.compact_string(&topic[0].0);
            writer.compact_count(topic.len());
            for (_, partition) in topic {
                writer.i32(*partition);
            }
            writer.tags(&[]);
        }
    }

    /// Decodes the value of a `__transaction_state` record. Fails on an unknown version or state, and on truncated or
    /// malformed bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let version = reader.i16()?;
        if !(0..=WRITTEN).contains(&version) {
            return Err(RecordError::Version(version));
        }
        let mut value = Self {
            producer_id: reader.i64()?,
            previous_id: NO_PRODUCER_ID,
            next_id: NO_PRODUCER_ID,
            epoch: reader.i16()?,
            timeout_ms: reader.i32()?,
            state: TransactionState::decode(reader.i8()?)?,
            partitions: decode_partitions(&mut reader, version)?,
            updated_at: reader.i64()?,
            started_at: reader.i64()?,
            protocol: ProtocolVersion::Classic,
        };
        if version > 0 {
            reader.read_tagged_fields(|tag, mut field| {
                match tag {
                    PREVIOUS_ID => value.previous_id = field.i64()?,
                    NEXT_ID => value.next_id = field.i64()?,
                    CLIENT_VERSION if field.i16()? >= ProtocolVersion::NewEpochs as i16 => {
                        value.protocol = ProtocolVersion::NewEpochs;
                    }
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(value)
    }
}

fn decode_partitions(
    reader: &mut Reader<'_>,
    version: i16,
) -> Result<BTreeSet<(String, i32)>, RecordError> {
    let mut partitions = BTreeSet::new();
    if version > 0 {
        for _ in 0..reader.compact_count(LEAST_TOPIC)? {
            let topic = reader.compact_string()?;
            for _ in 0..reader.compact_count(size_of::<i32>())? {
                partitions.insert((topic.clone(), reader.i32()?));
            }
            reader.read_tagged_fields(|_, _| Ok(()))?;
        }
        return Ok(partitions);
    }
    for _ in 0..reader.nullable_count(LEAST_TOPIC)? {
        let topic = reader.string()?;
        for _ in 0..reader.count(size_of::<i32>())? {
            partitions.insert((topic.clone(), reader.i32()?));
        }
    }
    Ok(partitions)
}

/// Encodes the key of the `__transaction_state` record for a transactional id.
pub(super) fn transaction_key(id: &str) -> Bytes {
    let mut writer = Writer::versioned(KEY);
    writer.string(id);
    writer.finish()
}

/// Reads the transactional id from the key of a `__transaction_state` record. Returns `None` if the key has an unknown
/// record type. Fails if the key is truncated or malformed.
pub(super) fn decode_key(bytes: &[u8]) -> Result<Option<String>, RecordError> {
    let mut reader = Reader(bytes);
    if reader.i16()? != KEY {
        return Ok(None);
    }
    reader.string().map(Some)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value(state: TransactionState) -> TransactionValue {
        let partitions = [("a", 0), ("a", 2), ("bc", 1)];
        let partitions = partitions.map(|(topic, index)| (topic.to_owned(), index));
        TransactionValue {
            producer_id: 7,
            previous_id: NO_PRODUCER_ID,
            next_id: 9,
            epoch: 3,
            timeout_ms: 60_000,
            state,
            partitions: partitions.into(),
            updated_at: 2,
            started_at: 1,
            protocol: ProtocolVersion::NewEpochs,
        }
    }

    #[test]
    fn a_transaction_state_record_matches_kafkas_encoding() {
        let golden = b"\x00\x01\
            \x00\x00\x00\x00\x00\x00\x00\x07\
            \x00\x03\
            \x00\x00\xea\x60\
            \x01\
            \x03\
            \x02a\x03\x00\x00\x00\x00\x00\x00\x00\x02\x00\
            \x03bc\x02\x00\x00\x00\x01\x00\
            \x00\x00\x00\x00\x00\x00\x00\x02\
            \x00\x00\x00\x00\x00\x00\x00\x01\
            \x02\x01\x08\x00\x00\x00\x00\x00\x00\x00\x09\x02\x02\x00\x02";
        let ongoing = value(TransactionState::Ongoing);
        assert_eq!(ongoing.encode(), &golden[..]);
        assert_eq!(TransactionValue::decode(golden), Ok(ongoing));
        let key = transaction_key("t1");
        assert_eq!(key, &b"\x00\x00\x00\x02t1"[..]);
        assert_eq!(decode_key(&key), Ok(Some("t1".to_owned())));
        assert_eq!(decode_key(b"\x00\x01whatever"), Ok(None));
    }

    #[test]
    fn a_transaction_log_record_in_schema_version_0_can_be_decoded() {
        let head = b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x07\x00\x03\x00\x00\xea\x60";
        let times = b"\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x01";
        let topics =
            b"\x01\x00\x00\x00\x02\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x02\
            \x00\x02bc\x00\x00\x00\x01\x00\x00\x00\x01";
        let expected = TransactionValue {
            next_id: NO_PRODUCER_ID,
            protocol: ProtocolVersion::Classic,
            ..value(TransactionState::Ongoing)
        };
        let ongoing = [&head[..], topics, times].concat();
        assert_eq!(TransactionValue::decode(&ongoing), Ok(expected.clone()));
        let empty = [&head[..], b"\x00\xff\xff\xff\xff", times].concat();
        let expected = TransactionValue {
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            ..expected
        };
        assert_eq!(TransactionValue::decode(&empty), Ok(expected));
    }

    #[test]
    fn a_transaction_log_record_in_any_state_is_unchanged_after_encoding_and_decoding() {
        for state in TransactionState::ALL {
            let mut value = value(state);
            if state == TransactionState::Empty {
                value.partitions.clear();
            }
            assert_eq!(TransactionValue::decode(&value.encode()), Ok(value));
        }
        assert_eq!(TransactionState::decode(6), Err(RecordError::State(6)));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_key(&bytes);
            let _ = TransactionValue::decode(&bytes);
            let flexible = [&[0, 1][..], &bytes].concat();
            let _ = TransactionValue::decode(&flexible);
        }
    }
}

//! The checkpoint has the state of each log, as far as it is in segments, and the position in the
//! write-ahead log where replay starts.
//!
//! The checkpoint is one file with a second copy. It is replaced as a whole after the segments were
//! synced, so it never describes bytes that a power loss can remove. It also has the data that is
//! not in segments: votes, commit and purge positions, memberships, and which logs may have lost
//! entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::epochs::{EpochStart, EpochTable};
use super::sealed::{self, FileDamage};
use super::view::{LogView, Segment};
use super::wal::WalPosition;
use super::{GroupId, LogKind, LogPosition, Lost, SavedVote};

pub(super) const PATH: &str = "checkpoint";
const MAGIC: [u8; 8] = *b"chrcheck";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Replay of the write-ahead log starts here.
    pub wal_position: WalPosition,
    /// For each group, its log's state and the number of its last write-ahead log record.
    pub groups: BTreeMap<GroupId, (LogView, u64)>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredCheckpoint {
    #[prost(uint64, tag = "1")]
    file: u64,
    #[prost(uint64, tag = "2")]
    position: u64,
    #[prost(uint64, tag = "3")]
    seq: u64,
    #[prost(message, repeated, tag = "4")]
    groups: Vec<StoredLog>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredLog {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    group_seq: u64,
    /// The log's [`LogKind`]: 0 if not known, 1 for `Records`, 2 for `Opaque`.
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(message, optional, tag = "4")]
    vote: Option<SavedVote>,
    #[prost(message, optional, tag = "5")]
    committed: Option<LogPosition>,
    #[prost(message, optional, tag = "6")]
    purged: Option<LogPosition>,
    #[prost(message, optional, tag = "7")]
    last: Option<LogPosition>,
    #[prost(sint64, tag = "8")]
    log_start: i64,
    #[prost(sint64, tag = "9")]
    next_offset: i64,
    /// Present while the log may lack entries. Its value is ignored: `lost_up_to` has the position,
    /// if known.
    #[prost(uint64, optional, tag = "10")]
    lost: Option<u64>,
    #[prost(bool, tag = "11")]
    must_open: bool,
    #[prost(message, repeated, tag = "12")]
    segments: Vec<Segment>,
    #[prost(message, repeated, tag = "13")]
    terms: Vec<EpochStart>,
    #[prost(btree_map = "uint64, bytes", tag = "14")]
    members: BTreeMap<u64, Bytes>,
    /// The position up to which entries may be missing, if known.
    #[prost(message, optional, tag = "15")]
    lost_up_to: Option<LogPosition>,
    #[prost(message, repeated, tag = "16")]
    compacted: Vec<Segment>,
    #[prost(sint64, tag = "17")]
    tombstones_upto: i64,
}

impl Checkpoint {
    /// Serializes the state of all Raft logs as a checkpoint file. Recovery replays the WAL from `wal_position`. Each
    /// item of `groups` holds a Raft group's id, its log state, and the sequence number of its last applied WAL record.
    pub(super) fn encode<'a>(
        wal_position: WalPosition,
        groups: impl Iterator<Item = (GroupId, &'a LogView, u64)>,
    ) -> Vec<u8> {
        let stored = StoredCheckpoint {
            file: wal_position.file,
            position: wal_position.position,
            seq: wal_position.seq,
            groups: groups
                .map(|(id, view, group_seq)| StoredLog::new(id, view.clone(), group_seq))
                .collect(),
        };
        sealed::seal(MAGIC, &stored.encode_to_vec())
    }

    /// Decodes a checkpoint file. Fails if its header, checksum or content is invalid.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FileDamage> {
        let body = sealed::unseal(MAGIC, bytes)?;
        let stored = StoredCheckpoint::decode(body)?;
        let mut groups = BTreeMap::new();
        for log in stored.groups {
            let id = GroupId::from_bytes(&log.id)
                .ok_or(FileDamage::Content("a group id has the wrong length"))?;
            let group_seq = log.group_seq;
            groups.insert(id, (log.view()?, group_seq));
        }
        Ok(Self {
            wal_position: WalPosition {
                file: stored.file,
                position: stored.position,
                seq: stored.seq,
            },
            groups,
        })
    }
}

impl StoredLog {
    fn new(id: GroupId, view: LogView, group_seq: u64) -> Self {
        Self {
            id: id.to_bytes().to_vec(),
            group_seq,
            kind: match view.kind {
                None => 0,
                Some(LogKind::Records) => 1,
                Some(LogKind::Opaque) => 2,
            },
            vote: view.vote,
            committed: view.committed,
            purged: view.purged,
            last: view.last,
            log_start: view.log_start,
            next_offset: view.next_offset,
            lost: view.lost.map(|_| 0),
            must_open: view.must_open,
            segments: view.segments,
            terms: view.terms.0,
            members: view.members,
            lost_up_to: match view.lost {
                Some(Lost::UpTo(end)) => Some(end),
                _ => None,
            },
            compacted: view.compacted,
            tombstones_upto: view.tombstones_upto,
        }
    }

    fn view(self) -> Result<LogView, FileDamage> {
        let mut segments = self.segments.iter().chain(&self.compacted);
        if segments.any(|one| one.last.index < one.first) {
            return Err(FileDamage::Content("a segment ends before it starts"));
        }
        Ok(LogView {
            kind: match self.kind {
                0 => None,
                1 => Some(LogKind::Records),
                2 => Some(LogKind::Opaque),
                _ => return Err(FileDamage::Content("unknown log kind")),
            },
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            last: self.last,
            log_start: self.log_start,
            next_offset: self.next_offset,
            lost: self
                .lost
                .map(|_| self.lost_up_to.map_or(Lost::Unknown, Lost::UpTo)),
            must_open: self.must_open,
            segments: self.segments,
            terms: EpochTable(self.terms),
            members: self.members,
            compacted: self.compacted,
            tombstones_upto: self.tombstones_upto,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checkpoint of the test as protobuf, after the header of 24 bytes.
    const BODY: &str = "0801104022650a140000000000000000000000000000000000000000100518022204080410\
                        022a040803100932003a040803100940084818500058016212080110071a04080310092064\
                        2808301838016a06080310011808720b080112076d656d626572737a0408031009";

    #[test]
    fn checkpoint_encoding_round_trips() {
        let at = LogPosition { term: 3, index: 9 };
        let view = LogView {
            kind: Some(LogKind::Opaque),
            vote: Some(SavedVote {
                term: 4,
                voted_for: 2,
                committed: false,
            }),
            committed: Some(at),
            purged: Some(LogPosition { term: 0, index: 0 }),
            last: Some(at),
            log_start: 4,
            next_offset: 12,
            lost: Some(Lost::UpTo(at)),
            must_open: true,
            segments: vec![Segment {
                first: 1,
                number: 7,
                last: at,
                bytes: 100,
                base_offset: 4,
                end_offset: 12,
                max_timestamp: -1,
            }],
            terms: EpochTable(vec![EpochStart {
                term: 3,
                index: 1,
                offset: 4,
            }]),
            members: BTreeMap::from([(1, Bytes::from_static(b"members"))]),
            compacted: Vec::new(),
            tombstones_upto: 0,
        };
        let bytes = Checkpoint::encode(
            WalPosition::ORIGIN,
            [(GroupId::METADATA, &view, 5)].into_iter(),
        );
        let hex = bytes[24..]
            .iter()
            .fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
        assert_eq!(hex, BODY, "other bytes need a new format version");
        let read = Checkpoint::decode(&bytes).unwrap();
        assert_eq!(read.wal_position, WalPosition::ORIGIN);
        assert_eq!(
            read.groups,
            BTreeMap::from([(GroupId::METADATA, (view, 5))])
        );
    }
}

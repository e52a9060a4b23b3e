//! openraft's configuration for all groups, and conversions to the types of the storage.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::{Config, EmptyNode, EntryPayload, Membership, SnapshotPolicy};
use serde::{Deserialize, Serialize};

use crate::raft::runtime::RaftRuntime;
use crate::raft::state_machine::ApplyResult;
use crate::storage::{LogEntry, LogPosition, Payload, SavedVote};

/// The data of one entry: concatenated record batches, or a metadata command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryData {
    /// Not part of the MessagePack message: `codec` sends these bytes as an attachment, which saves copies.
    #[serde(skip)]
    pub bytes: Bytes,
}

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

openraft::declare_raft_types!(
    /// All groups share these types. A term has at most one leader, so the term can serve as
    /// Kafka's leader epoch.
    pub TypeConfig:
        D = EntryData,
        R = ApplyResult,
        NodeId = u64,
        Node = EmptyNode,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = RaftRuntime,
);

pub(super) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(super) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, Bytes>;
pub(super) type CommittedLeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
pub(super) type Voters = Membership<u64, EmptyNode>;

/// openraft's leader lease in milliseconds: ten years, so that it never expires. An expired lease
/// would make a leader reject writes, and only heartbeats could renew it. The lease is not needed
/// here: the failure detector decides whether a leader may accept writes, reads use ReadIndex, and
/// every vote request bypasses the lease.
const NO_LEASE: u64 = 10 * 365 * 24 * 3_600_000;
/// Timeout of a vote or append request. A request on a lost connection fails at once, so the
/// timeout is only for peers that hang.
pub(super) const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// The openraft settings that all Raft groups use. Automatic elections, heartbeats and snapshots are off, because the
/// node itself decides when they are needed.
pub(super) fn raft_config() -> Arc<Config> {
    let config = Config {
        // openraft's timers are off. `election_timeout_min` limits how long a leadership transfer
        // waits until the target's log is flushed. `election_timeout_max` is the leader lease.
        heartbeat_interval: 1000,
        election_timeout_min: 2500,
        election_timeout_max: NO_LEASE,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        // The state machine is stored only when a segment is sealed. A restarted leader lacks the
        // later state, so it must be elected again before it leads.
        enable_leader_restore: Some(false),
        // Permits a follower's log to become shorter: a replica that lost entries continues from
        // the remaining ones. `cluster::recovery` keeps this safe.
        allow_log_reversion: Some(true),
        // Retention triggers snapshots, not the number of entries.
        snapshot_policy: SnapshotPolicy::Never,
        replication_lag_threshold: u64::MAX,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        // These statistics are off, but each group would allocate their buffers.
        log_stage_capacity: Some(1),
        // Maximum number of entries per request. The log reader limits their size in bytes.
        max_payload_entries: 512,
        install_snapshot_timeout: 60_000,
        ..Config::default()
    };
    Arc::new(config.validate().expect("constants that openraft accepts"))
}

/// Converts a term and index to openraft's log id.
pub(super) fn log_id(position: LogPosition) -> LogId {
    LogId::new(CommittedLeaderId::new(position.term), position.index)
}

/// The term and index of openraft's log id.
pub(super) fn position(id: &LogId) -> LogPosition {
    LogPosition {
        term: **id.committed_leader_id(),
        index: id.index(),
    }
}

/// Converts a stored vote to openraft's form.
pub(super) fn to_raft_vote(stored_vote: SavedVote) -> Vote {
    let mut vote = Vote::new(stored_vote.term, stored_vote.voted_for);
    vote.committed = stored_vote.committed;
    vote
}

/// Converts openraft's vote to the form that storage keeps.
pub(super) fn saved_vote(vote: &Vote) -> SavedVote {
    SavedVote {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

/// Converts openraft's entry to the form that storage keeps.
pub(super) fn log_entry(entry: Entry) -> LogEntry {
    let at = position(&entry.log_id);
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(EntryData { bytes }) => Payload::Data(bytes),
        EntryPayload::Membership(voters) => Payload::Membership(encode_voters(&voters)),
    };
    LogEntry { at, payload }
}

/// Converts a stored entry to openraft's form. `None` if it has a membership that cannot be decoded.
pub(super) fn raft_entry(entry: LogEntry) -> Option<Entry> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Data(bytes) => EntryPayload::Normal(EntryData { bytes }),
        Payload::Membership(bytes) => EntryPayload::Membership(decode_voters(&bytes)?),
    };
    Some(Entry {
        log_id: log_id(entry.at),
        payload,
    })
}

/// Encodes a Raft membership as big-endian `u64` values. The first is the number of voter sets, which can exceed one during a
/// membership change. Each set follows as its size and its ids. The learner ids come last.
pub(super) fn encode_voters(voters: &Voters) -> Bytes {
    let mut words = vec![voters.get_joint_config().len() as u64];
    for config in voters.get_joint_config() {
        words.push(config.len() as u64);
        words.extend(config);
    }
    words.extend(voters.non_write_voter_ids());
    words.into_iter().flat_map(u64::to_be_bytes).collect()
}

/// Decodes the voters and learners of a Raft group. Returns `None` if `bytes` is not in the exact format that
/// [`encode_voters`] writes.
pub(super) fn decode_voters(bytes: &[u8]) -> Option<Voters> {
    let mut words = bytes
        .chunks(8)
        .map(|chunk| chunk.try_into().map(u64::from_be_bytes));
    let mut next = || words.next()?.ok();
    let configs = next()?;
    let mut joint = Vec::new();
    for _ in 0..configs {
        let size = next()?;
        let ids: Option<BTreeSet<u64>> = (0..size).map(|_| next()).collect();
        joint.push(ids?);
    }
    if joint.is_empty() && bytes.len() > size_of::<u64>() {
        return None;
    }
    let learners: BTreeSet<u64> = std::iter::from_fn(next).collect();
    let voters = Voters::new_with_defaults(joint, learners);
    (encode_voters(&voters) == bytes).then_some(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_raft_membership_round_trips() {
        let joint = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])];
        for learners in [vec![], vec![5, 6]] {
            let voters = Voters::new_with_defaults(joint.clone(), learners);
            assert_eq!(decode_voters(&encode_voters(&voters)), Some(voters));
        }
    }

    #[test]
    fn decoding_a_raft_voter_set_fails_on_truncated_input_or_trailing_bytes() {
        assert_eq!(decode_voters(&[]), None);
        assert_eq!(decode_voters(&u64::MAX.to_be_bytes()), None);
        assert_eq!(decode_voters(&[1, 2, 3]), None);
        // No config, followed by eight more bytes.
        assert_eq!(decode_voters(&[0; 16]), None);
    }

    #[test]
    fn log_positions_and_votes_round_trip_through_openraft_types() {
        let at = LogPosition { term: 7, index: 9 };
        assert_eq!(position(&log_id(at)), at);
        let saved = SavedVote {
            term: 3,
            voted_for: 2,
            committed: true,
        };
        assert_eq!(saved_vote(&to_raft_vote(saved)), saved);
    }
}

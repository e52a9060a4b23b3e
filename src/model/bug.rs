//! Bugs that can be planted in a node, one at a time, to test the checker of the scenarios.
//!
//! They exist only in builds with the feature `planted-bugs`, where `--set bug=NAME` enables one.
//! Other builds have neither the setting nor the hooks in `node::planted_bugs` that make a node
//! misbehave. A bug violates an invariant and does nothing else: the node does not exit or hang.
//! `tests/it/planted_bugs.rs` names the invariant that each bug violates, and runs the bug in the
//! scenarios that must detect it.

use clap::ValueEnum;

/// A planted bug. In `--set bug=NAME`, the name is the variant's name in lower case with hyphens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    /// A leader acks a record as soon as the record is proposed, before it is committed.
    AckAtAppend,
    /// A node acknowledges log entries that are only in memory, not on disk.
    AckBeforeSync,
    /// A leader without a majority acks records and drops them.
    AckWithoutMajority,
    /// A leader that loses its leadership or the majority acks the records in flight. For ten
    /// seconds it also acks new records and drops them.
    AckWhenDeposed,
    /// A follower acks produce requests and drops their records.
    AckAsFollower,
    /// After SIGTERM a leader acks records and drops them.
    AckWhileLeaving,
    /// A new leader serves requests before an entry of its own term is committed and applied.
    ServeBeforeOwnCommit,
    /// A new leader accepts records only two seconds after its election.
    LateLeader,
    /// Like `late-leader`, but only for idempotent producers.
    LateForIdempotent,
    /// A new leader drops the batches of idempotent producers, and says that they are duplicates.
    AckAsDuplicate,
    /// After every 100 records, a batch of a producer without idempotence is stored twice.
    PlainBatchStoredTwice,
    /// A new leader returns no records to fetches that wait for more than one byte.
    ConsumersStarve,
    /// Followers return no records to consumers, and do not replace a leader that has failed.
    PassiveFollowers,
    /// The group coordinators of a restarted node never finish loading.
    CoordinatorStaysDead,
    /// A restarted node gives no producer id to a new producer.
    NoIdAfterRestart,
    /// A restarted node gives each new producer the id 0.
    IdRepeatsAfterRestart,
    /// A restarted node gives out producer ids whose batches every leader rejects.
    UnknownIdAfterRestart,
    /// A restarted node returns offset 0 for a group that has committed nothing.
    NewGroupHasOffsets,
    /// OffsetFetch returns each committed offset with leader epoch 1000.
    OffsetHasFutureEpoch,
    /// A group with two members takes no third one.
    GroupTakesNoNewMember,
    /// In a group with three members, Heartbeat does not report a rebalance.
    HeartbeatHidesRebalance,
    /// A member of a KIP-848 group gets its partitions before their owners have released them.
    AssignBeforeRelease,
    /// In a group with three members, Heartbeat always reports a rebalance.
    RebalanceNeverEnds,
    /// While a node is down, Metadata lists no broker.
    BrokersVanish,
    /// A restarted node lists every broker with the next higher port.
    WrongPortAfterRestart,
    /// Metadata for named topics lists every broker with the next higher port. Metadata for all topics is correct.
    WrongPortByName,
    /// A node answers `OFFSET_OUT_OF_RANGE` to the first fetch of more than one byte that it gets as a follower.
    OutOfRangeOnce,
    /// Consumers receive records that are not committed.
    FetchPastHighWatermark,
    /// Every 50th Fetch response has a high watermark that is 10 too low.
    HighWatermarkRegresses,
    /// Every third Fetch response with several batches lacks its second batch.
    FetchSkipsABatch,
    /// Every third Fetch response with several batches ends with its first batch again.
    FetchRepeatsABatch,
    /// A new leader has no producer state, so it stores retried batches twice.
    DedupeLostOnFailover,
    /// A leader stores the retry of a committed batch again.
    RetryStoredAgain,
    /// A restarted node acks records with an offset that is one too high.
    OffsetOffByOneAfterRestart,
    /// After every 100 records, one batch is stored without its last record.
    LastRecordDropped,
    /// After every 100 records, one record is stored with a wrong byte and a valid CRC.
    ValueCorrupted,
    /// After every 100 records, one batch is stored in another partition that the node leads.
    WrongPartition,
    /// After every 100 records, a follower stores one record with a wrong byte.
    ReplicaDiverges,
    /// A group coordinator that loads committed offsets from its log reduces each of them by 10.
    GroupOffsetRewinds,
    /// A restarted node does not know the topics that existed before.
    TopicLostOnRestart,
    /// The batches of all leaders are stored with leader epoch 1.
    EpochStays,
    /// The node with the highest id reports one replica too few for each partition.
    MetadataDisagrees,
    /// Search does not read the last 10 offsets of each partition, and reports a complete result.
    SearchEndsEarly,
    /// A node that lost its disk votes and acknowledges entries at once, as if it had never stored
    /// any.
    VoteAfterDiskLoss,
    /// A node with a damaged log continues as if there were no damage.
    DamageIgnored,
    /// A leader whose data directory has a size limit acks records and drops them.
    AckWhenFull,
    /// Every sealed segment expires at once.
    RetentionTooEarly,
    /// A restarted node does not know the transactions that were open when a segment was sealed.
    OpenTransactionForgotten,
    /// Consumers with `read_committed` receive the records of open transactions.
    LastStableOffsetIgnored,
    /// Until its first restart, a node leaves a batch out of every tenth response with
    /// `read_committed`.
    TornRead,
    /// A transactional producer goes on after a successor with the same id has fenced it.
    FencedProducerAccepted,
    /// A replica that moves back to a node is the same member of its Raft group as before.
    ReturningReplicaVotes,
    /// A cancellation restores the replicas in the metadata, but not the voters of the Raft group.
    CancelledMoveLosesVoters,
    /// A transaction never ends if one of its topics is created again with fewer partitions.
    MarkerForDeletedPartition,
    /// For some seconds, a fetch that waits for records keeps the memory for its largest response.
    WaitingFetchKeepsMemory,
    /// A group coordinator commits and returns offsets without checking that its metadata is current.
    CoordinatorWithOldMetadata,
    /// A leader says where its log ends without checking that it still leads.
    DeposedLeaderListsOffsets,
    /// The heartbeat of a static member succeeds after another one has taken its place.
    FencedMemberAccepted,
    /// A node applies the ACLs that it knows, without checking that they are current.
    OldAclsApplied,
}

impl Bug {
    /// The name by which users select this planted bug.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no bug is hidden");
        value.get_name().to_owned()
    }

    /// Reverses [`Self::name`]; `None` for an unknown name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::from_str(name, false).ok()
    }

    /// The names of all bugs that can be planted.
    pub fn names() -> Vec<String> {
        Self::value_variants()
            .iter()
            .map(|bug| bug.name())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_every_planted_bug_parses_back_to_that_bug() {
        for bug in Bug::value_variants() {
            assert_eq!(Bug::from_name(&bug.name()), Some(*bug));
        }
        assert_eq!(Bug::FetchSkipsABatch.name(), "fetch-skips-a-batch");
        assert_eq!(Bug::from_name("no-such-bug"), None);
    }
}

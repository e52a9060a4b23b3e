//! The invariants that every run is checked against, with their names in files and reports.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A rule that the recorded history must satisfy, regardless of the injected faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Invariant {
    /// Every acked record is on every replica at the end.
    AckedIsDurable,
    /// Reads of the same offset never return different values.
    OneOffsetOneValue,
    /// A value of an idempotent producer has only one offset. Other values have at most one for each
    /// attempt that was not rejected.
    NoDuplicate,
    /// Every record in a partition was sent to that partition and was not rejected.
    #[serde(rename = "nothing-from-nowhere")]
    NoPhantomRecords,
    /// Offsets follow the order of sends. Readers neither go back nor skip records.
    Order,
    /// The high watermark that a client sees never decreases, no fetch returns records beyond it,
    /// and brokers do not reject acked offsets as out of range.
    HighWatermark,
    /// A leader epoch has one leader, in acks and in Metadata responses.
    OneLeaderPerEpoch,
    /// Committed offsets of a group never decrease, and never pass the processed records.
    CommittedOffsets,
    /// All replicas of a partition have equal logs at the end.
    ReplicasConverge,
    /// All nodes return the same topic metadata at the end.
    MetadataAgrees,
    /// Search only finds committed records, and at the end it finds every acked one.
    SearchFollowsLog,
    /// Clients with `read_committed` get no record whose transaction is open or aborted.
    ReadCommitted,
    /// Clients with `read_committed` get all records of a transaction or none, from each replica.
    AtomicTransactions,
    /// A producer writes and commits nothing after a successor has fenced it.
    FencedProducers,
    /// Committed transactions process each record once.
    ExactlyOnce,
    /// The last stable offset is the high watermark, or the first offset of a transaction. It never
    /// passes an open transaction.
    LastStableOffset,
    /// In each generation of a group, one member reads and commits a partition.
    OneOwnerPerGeneration,
    /// No partition is assigned before its previous owner has released it or was removed.
    ReleaseBeforeAssignment,
    /// Each kind of client is served in each partition, without long gaps and to the end.
    Progress,
    /// No node process exits unexpectedly.
    NoNodeDies,
    /// The expectations of the scenario itself, such as an exit code or a deadline.
    #[serde(rename = "promises")]
    Expectations,
}

impl Invariant {
    /// All invariants, in the order in which reports list them.
    pub const ALL: [Self; 21] = [
        Self::AckedIsDurable,
        Self::OneOffsetOneValue,
        Self::NoDuplicate,
        Self::NoPhantomRecords,
        Self::Order,
        Self::HighWatermark,
        Self::OneLeaderPerEpoch,
        Self::CommittedOffsets,
        Self::ReplicasConverge,
        Self::MetadataAgrees,
        Self::SearchFollowsLog,
        Self::ReadCommitted,
        Self::AtomicTransactions,
        Self::FencedProducers,
        Self::ExactlyOnce,
        Self::LastStableOffset,
        Self::OneOwnerPerGeneration,
        Self::ReleaseBeforeAssignment,
        Self::Progress,
        Self::NoNodeDies,
        Self::Expectations,
    ];

    /// Returns the name that identifies this invariant in saved files and JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::AckedIsDurable => "acked-is-durable",
            Self::OneOffsetOneValue => "one-offset-one-value",
            Self::NoDuplicate => "no-duplicate",
            Self::NoPhantomRecords => "nothing-from-nowhere",
            Self::Order => "order",
            Self::HighWatermark => "high-watermark",
            Self::OneLeaderPerEpoch => "one-leader-per-epoch",
            Self::CommittedOffsets => "committed-offsets",
            Self::ReplicasConverge => "replicas-converge",
            Self::MetadataAgrees => "metadata-agrees",
            Self::SearchFollowsLog => "search-follows-log",
            Self::ReadCommitted => "read-committed",
            Self::AtomicTransactions => "atomic-transactions",
            Self::FencedProducers => "fenced-producers",
            Self::ExactlyOnce => "exactly-once",
            Self::LastStableOffset => "last-stable-offset",
            Self::OneOwnerPerGeneration => "one-owner-per-generation",
            Self::ReleaseBeforeAssignment => "release-before-assignment",
            Self::Progress => "progress",
            Self::NoNodeDies => "no-node-dies",
            Self::Expectations => "promises",
        }
    }

    /// Returns the invariant's human-readable name for messages and reports, such as `acked is durable`.
    pub(crate) fn display_name(self) -> &'static str {
        match self {
            Self::AckedIsDurable => "acked is durable",
            Self::OneOffsetOneValue => "one offset, one value",
            Self::NoDuplicate => "no duplicate",
            Self::NoPhantomRecords => "no phantom records",
            Self::Order => "order",
            Self::HighWatermark => "high watermark never regresses",
            Self::OneLeaderPerEpoch => "one leader per epoch",
            Self::CommittedOffsets => "committed group offsets never regress",
            Self::ReplicasConverge => "replicas converge",
            Self::MetadataAgrees => "metadata agrees",
            Self::SearchFollowsLog => "search follows the log",
            Self::ReadCommitted => "read_committed returns committed records only",
            Self::AtomicTransactions => "transactions are atomic",
            Self::FencedProducers => "fenced producers write nothing",
            Self::ExactlyOnce => "records are processed exactly once",
            Self::LastStableOffset => "last stable offset",
            Self::OneOwnerPerGeneration => "one owner per generation",
            Self::ReleaseBeforeAssignment => "release before assignment",
            Self::Progress => "clients are served",
            Self::NoNodeDies => "no node exits unexpectedly",
            Self::Expectations => "the scenario's expectations",
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.display_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invariant_is_serialized_as_its_name() {
        for invariant in Invariant::ALL {
            let text = serde_json::to_string(&invariant).unwrap();
            assert_eq!(text, format!("\"{}\"", invariant.name()));
        }
    }
}

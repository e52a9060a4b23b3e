//! The events of a history, with the times and identifiers that they share.

use std::fmt;

use chronik_model::{Micros, NodeId};
use serde::{Deserialize, Serialize};

use super::{
    ClientSpan, Commit, CommittedOffset, FaultBegan, FaultEnded, FaultProven, GapException,
    LoadReduction, MachineDelay, MemberLost, ProduceAttempt, Read, ReplicaRead, SearchRead,
    StableRead, Transaction,
};

/// One line of a history. Events are in the order of recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Topic(Topic),
    TopicDeleted(TopicDeleted),
    /// A client got the response to a produce request, or gave up.
    Produce(ProduceAttempt),
    /// A client got the response to a fetch, or gave up.
    Read(Read),
    /// The log of a replica was read at the end of the scenario.
    Replica(ReplicaRead),
    /// A node answered a search.
    Search(SearchRead),
    /// A client has ended a transaction, or given up.
    Transaction(Transaction),
    /// A replica returned records to a client with `read_committed`.
    StableRead(StableRead),
    /// A client got the response to an offset commit, or gave up.
    Commit(Commit),
    /// An OffsetFetch request was answered.
    Committed(CommittedOffset),
    /// A node answered a Metadata request.
    Metadata(MetadataSeen),
    /// A node reported the log end of one of its replicas.
    LogEnd(LogEnd),
    /// A node returned the latest offset in a response to ListOffsets.
    ListedEnd(LogEnd),
    FaultBegan(FaultBegan),
    /// A proof shows that the fault took effect.
    FaultProven(FaultProven),
    FaultEnded(FaultEnded),
    Node(NodeEvent),
    Phase(PhaseMark),
    #[serde(rename = "promise")]
    Expectation(Expectation),
    Milestone(Milestone),
    ClientSpan(ClientSpan),
    GapException(GapException),
    MemberLost(MemberLost),
    MachineDelay(MachineDelay),
    LoadReduction(LoadReduction),
    /// An earlier cluster has not met this condition, and this one has not met it at once.
    KnownDefect {
        condition: StartCondition,
    },
    Healed(Healed),
    End(ScenarioEnd),
}

impl From<ProduceAttempt> for Event {
    fn from(attempt: ProduceAttempt) -> Self {
        Self::Produce(attempt)
    }
}

impl From<Commit> for Event {
    fn from(commit: Commit) -> Self {
        Self::Commit(commit)
    }
}

impl From<Expectation> for Event {
    fn from(expectation: Expectation) -> Self {
        Self::Expectation(expectation)
    }
}

impl From<Transaction> for Event {
    fn from(transaction: Transaction) -> Self {
        Self::Transaction(transaction)
    }
}

/// A producer or reader of the scenario, with its own connections.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ClientId(pub u32);

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client-{}", self.0)
    }
}

/// A partition, identified by the number of its topic and its index in the topic.
///
/// Topics are numbered from 0 in the order of their `topic` events. In JSON: `[topic, partition]`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TopicPartition(
    /// The topic's number.
    pub u32,
    /// The partition's index in the topic.
    pub u32,
);

/// A topic of the scenario. Topics are numbered from 0 in the order of their `topic` events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// When the response to CreateTopics arrived.
    pub at: Micros,
    pub name: String,
    /// The replicas of each partition.
    pub partitions: Vec<Vec<NodeId>>,
    /// Whether the scenario moves the replicas to some of these nodes, and back before its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves: bool,
}

/// The deletion of a topic. The final checks do not expect the topic on any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDeleted {
    /// When the response to DeleteTopics arrived.
    pub at: Micros,
    /// The topic's number.
    pub topic: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEvent {
    pub at: Micros,
    pub node: NodeId,
    #[serde(rename = "life")]
    pub change: NodeChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeChange {
    Spawned {
        pid: u32,
    },
    /// The node reports that it is ready.
    Ready,
    /// The supervisor has reaped the process.
    Exited {
        /// The exit status in words.
        status: String,
        /// Whether the supervisor or an injected fault ended the process on purpose.
        #[serde(rename = "asked")]
        expected: bool,
    },
}

/// A condition that each new cluster must meet before the first fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartCondition {
    Brokers,
    MetadataLeader,
    Replication,
    Metrics,
    TopicDeletion,
}

impl StartCondition {
    pub fn description(self) -> &'static str {
        match self {
            Self::Brokers => "every broker lists all brokers",
            Self::MetadataLeader => "the metadata has one leader",
            Self::Replication => "a new cluster replicates a record",
            Self::Metrics => "every metrics port answers",
            Self::TopicDeletion => "a topic is deleted",
        }
    }
}

/// The start of a phase. The phase lasts until the next `PhaseMark`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseMark {
    pub at: Micros,
    pub phase: Phase,
    /// Whether a majority of every partition's replicas could communicate in this phase.
    pub quorum: bool,
}

/// A phase of a scenario, relative to its faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Before,
    During,
    /// All faults are healed.
    After,
}

/// The result of one of the scenario's own expectations, such as an exit code or a deadline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    pub at: Micros,
    /// When the wait began, if the expectation is a deadline that was missed, or an error that has ended the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<Micros>,
    /// The expected fact, for example "no write is acked without a quorum".
    pub what: String,
    pub found: ExpectationResult,
}

impl Expectation {
    /// Creates the record of a scenario assertion that failed at time `at`. `description` says what was expected, and
    /// `reason` says what happened instead.
    pub fn broken(at: Micros, description: &str, reason: String) -> Self {
        Self {
            at,
            began: None,
            what: description.to_owned(),
            found: ExpectationResult::Broken { why: reason },
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectationResult {
    /// The expectation was met.
    #[serde(rename = "kept")]
    Satisfied,
    /// The expectation was not met.
    Broken {
        /// The reason or the measured value.
        why: String,
    },
    /// The expectation could not be checked.
    #[serde(rename = "unseen")]
    NotObserved { why: String },
}

/// An event at which the measurement of a metric ends, for example that the cluster has formed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Milestone {
    pub at: Micros,
    /// The name by which the metrics find this milestone, for example "formed".
    pub what: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
}

/// All faults are healed. The checker only compares replicas and metadata that were read after this
/// event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healed {
    pub at: Micros,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioEnd {
    pub at: Micros,
    pub how: EndReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// All phases ran.
    Complete,
    /// The user stopped the scenario with Ctrl-C.
    Interrupted,
    /// An error ended the scenario.
    GaveUp,
}

/// A Metadata response of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataSeen {
    pub at: Micros,
    /// The node that responded.
    pub node: NodeId,
    pub brokers: Vec<NodeId>,
    /// The topics in the response. If a topic is missing, the node does not know it.
    pub topics: Vec<TopicSeen>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSeen {
    pub name: String,
    /// The Kafka error code, 0 for none.
    pub error: i16,
    pub partitions: Vec<PartitionSeen>,
}

/// The leader epoch of a partition if a broker reports none.
pub const NO_EPOCH: i32 = -1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSeen {
    pub partition: u32,
    pub leader: Option<NodeId>,
    pub epoch: i32,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    /// The Kafka error code, 0 for none.
    pub error: i16,
}

/// The log end of a replica at one point in time, as reported by its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// When the request was sent.
    pub sent: Micros,
    pub at: Micros,
    pub node: NodeId,
    pub partition: TopicPartition,
    /// The high watermark that the node returned: the offset after the last record that consumers
    /// can read from it.
    pub end: i64,
    /// The high watermark minus the last stable offset. `None` for ListOffsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_stable_lag: Option<i64>,
}

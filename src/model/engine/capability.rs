//! What an engine can do beyond Kafka's protocol.

use serde::Deserialize;

/// Our own node has all of these. An engine file may declare the first three; the others depend on our
/// files, settings or HTTP endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Capability {
    /// Metadata responses have the cluster id that the supervisor chose.
    ClusterId,
    /// CreateTopics accepts -1 for the defaults (KIP-464), and returns when all brokers know the topic.
    ReadyTopics,
    /// Without a majority, a leader does not even ack the retry of a committed batch.
    NoAckWithoutMajority,
    /// A node is one process, so a signal to it is sure to reach the broker.
    #[serde(skip)]
    SingleProcess,
    /// A node binds its ports while the supervisor keeps them reserved.
    #[serde(skip)]
    ReservedPorts,
    /// The settings of `model::Settings`, none of which allows a loss.
    #[serde(skip)]
    OwnSettings,
    /// `/metrics` and `/status`.
    #[serde(skip)]
    Metrics,
    #[serde(skip)]
    Search,
    /// SASL and TLS with the users and certificates that the supervisor provides.
    #[serde(skip)]
    Security,
    /// The data directory that disk faults and `repair` change.
    #[serde(skip)]
    Storage,
    /// Each partition is a Raft group, and needs a majority of its replicas.
    #[serde(skip)]
    RaftGroups,
}

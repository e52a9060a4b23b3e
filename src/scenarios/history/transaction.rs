//! Transactions of clients that process records: they read some, write new ones, and commit their
//! position together with them (KIP-98).

use std::sync::Arc;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClientId, Micros, Records, TopicPartition, ValueRange};

/// A transaction in which a client processed the records `from..end` of one partition.
///
/// Each session of a transactional id is a client of its own. It fences the earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    pub client: ClientId,
    pub transactional_id: Arc<str>,
    /// When the client's session began: the response to InitProducerId had arrived.
    pub session: Micros,
    pub input: TopicPartition,
    pub from: i64,
    pub end: i64,
    /// The values that were written, at most one range for each partition.
    pub values: Vec<ValueRange>,
    /// When the client asked to end the transaction for the first time. If it never asked, when the
    /// transaction began.
    pub sent: Micros,
    /// When the response arrived. `None` if the scenario ended before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered: Option<Micros>,
    pub outcome: TransactionOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionOutcome {
    Committed,
    /// The client did not ask for a commit, or the coordinator rejected it.
    Aborted,
    /// The client asked for a commit, which may have taken effect.
    Unknown {
        why: String,
    },
}

/// The records of one partition that a replica returned to a client with `read_committed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StableRead {
    pub node: NodeId,
    pub partition: TopicPartition,
    pub sent: Micros,
    pub answered: Micros,
    /// The high watermark in the response. `None` for a final read, whose
    /// responses are [`LogEnd`](super::LogEnd) events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_watermark: Option<i64>,
    /// The high watermark minus the last stable offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_stable_lag: Option<i64>,
    /// The client read the whole log up to this offset. `None` for reads before the final checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<i64>,
    /// Why the replica did not return its log up to `goal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    pub records: Records,
}

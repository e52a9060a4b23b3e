//! The result of a command in the metadata log.

use serde::{Deserialize, Serialize};

/// Every node computes the same result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum MetadataOutcome {
    Done,
    TopicExists,
    NoSuchTopic,
    /// No replica of the partition is moving.
    NoMove,
    /// Configs, credentials or ACLs were changed.
    ConfigsAltered {
        /// The command's index in the metadata log.
        index: u64,
    },
    /// The topic has all requested partitions already.
    PartitionsExist {
        /// The topic's current number of partitions.
        have: usize,
    },
    /// The cluster would exceed its partition limit.
    TooManyPartitions {
        /// The current number of partitions.
        have: usize,
        max: usize,
    },
    ProducerIds {
        /// The first of a block of ids that now belong to the node that proposed the
        /// command.
        first: i64,
    },
    /// A marker of a project's setup was applied.
    Setup {
        is_complete: bool,
    },
    /// The entry could not be decoded, which is a bug. Every node skips it.
    Unreadable,
}

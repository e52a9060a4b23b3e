//! Messages from a node to its parent process: one JSON object per line on stdout, and the exit
//! code.
//!
//! The node's log goes to stderr, which the parent redirects to `node.log`. EOF on stdin asks the
//! node to shut down.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::NodeId;

/// A line on a node's stdout. A line is sent when its content changes; the last line of each kind
/// is the current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum NodeReport {
    /// All ports are bound, but the Kafka port does not answer yet.
    Bound,
    /// The peers that are connected in both directions, and not down.
    Linked {
        peers: Vec<NodeId>,
    },
    /// The metadata group's leader, as far as this node knows.
    MetadataLeader {
        /// `None` while this node knows no leader.
        leader: Option<NodeId>,
        term: u64,
    },
    /// The last index of the metadata log that this node has applied.
    Applied {
        index: u64,
    },
    /// The broker configs that clients have set for this node or for all brokers, by name.
    DynamicConfigs {
        configs: BTreeMap<String, String>,
    },
    Serving,
    /// `/health/ready` reports ready.
    Ready,
    /// `/health/ready` reports not ready.
    NotReady {
        /// What the node waits for, in words for users.
        reason: String,
        /// Whether the node may lack entries that it cannot get from any other node.
        lost_entries: bool,
    },
    /// The node would be ready, but its metadata lacks the end of [`NodeSpec::awaited_setup`](crate::NodeSpec::awaited_setup).
    AwaitingSetup,
    Notice {
        text: String,
    },
    /// The node has refused work.
    LimitReached {
        limit: crate::Limit,
    },
    /// The node has refused a request of a client.
    Refused {
        refusal: crate::Refusal,
    },
    /// The node was asked to stop. After SIGTERM or SIGINT it first transfers its leaderships.
    Leaving,
    /// The node cannot continue and exits with an error.
    Fatal {
        /// The cause, in words for users.
        error: String,
        hint: Option<String>,
    },
}

/// Why a node exited, with its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeExit {
    Left = 0,
    /// The spec file or the command line is invalid.
    Usage = 2,
    /// A port, the data directory or another precondition failed.
    Precondition = 5,
    /// Reading, writing or syncing the storage failed, or a Raft group ended with a fatal error.
    Storage = 9,
    /// A panic.
    Bug = 70,
}

impl NodeExit {
    /// The process exit code.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// What an exit code of a node means, in words.
    pub fn describe(code: i32) -> &'static str {
        match code {
            0 => "stopped as requested",
            2 => "invalid spec file",
            5 => "a port, the data directory or another precondition failed",
            9 => "disk failure or damaged data",
            70 => "a bug in chronik-dev",
            _ => "unknown exit code",
        }
    }
}

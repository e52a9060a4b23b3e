//! The limits at which a cluster refuses work. docs/limits.md lists them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A limit with its value. Its text completes "has reached", and [`Self::remedy`] says what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "limit", content = "value", rename_all = "snake_case")]
pub enum Limit {
    /// In the whole cluster, without those of the internal topics.
    Partitions(usize),
    /// For each partition of `__consumer_offsets`.
    Groups(usize),
    GroupMembers(usize),
    /// Bytes of the subscriptions of one group.
    GroupBytes(usize),
    /// Bytes that a group stores at once: an offset commit, or its members with their assignments.
    GroupWriteBytes(usize),
    /// Bytes of the subscriptions and assignments of all groups in a partition of `__consumer_offsets`.
    CoordinatorBytes(usize),
    /// The writes that wait for the log of one coordinator.
    CoordinatorWrites(usize),
    /// For each partition of `__transaction_state`.
    TransactionalIds(usize),
    /// In the whole cluster.
    Acls(usize),
    /// For each node.
    Connections(usize),
    /// For each HTTP port.
    HttpConnections(usize),
    /// For each process.
    OpenFiles(u64),
    /// Bytes of a node's memory for unfinished requests, and for unread responses.
    ConnectionBytes(usize),
}

impl Limit {
    /// The advice is here and not in `cli`, because the log of a node has it too.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Partitions(_) => {
                "delete topics, or start the cluster with --set max.partitions=N"
            }
            Self::Groups(_) => {
                "delete groups, or start the cluster with a lower --set offsets.retention.minutes=N"
            }
            Self::GroupMembers(_) => {
                "use fewer consumers in the group; the setting cannot be higher than 1000"
            }
            Self::GroupBytes(_) => "use fewer consumers, or subscribe to fewer topics",
            Self::GroupWriteBytes(_) => {
                "use fewer consumers or partitions in the group, or commit less metadata with its offsets"
            }
            Self::CoordinatorBytes(_) => {
                "run fewer groups at the same time, or subscribe to fewer topics"
            }
            Self::CoordinatorWrites(_) => {
                "commit offsets less often, or check whether the disk is slow"
            }
            Self::TransactionalIds(_) => {
                "reuse transactional ids, or start the cluster with a lower --set transactional.id.expiration.ms=N"
            }
            Self::Connections(_) => {
                "close unused clients, or start the cluster with --set max.connections=N"
            }
            Self::Acls(_) => "delete ACLs, or replace some by one with a prefix",
            Self::HttpConnections(_) => "send fewer HTTP requests at the same time",
            Self::OpenFiles(_) => {
                "close unused clients, or raise the hard limit (ulimit -Hn) and start the cluster again"
            }
            Self::ConnectionBytes(_) => {
                "resume or close the clients that have stopped in the middle of a request or a response"
            }
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the limit of ")?;
        match self {
            Self::Partitions(count) => write!(f, "{count} partitions (max.partitions)"),
            Self::Groups(count) => write!(
                f,
                "{count} consumer groups in a partition of __consumer_offsets"
            ),
            Self::GroupMembers(count) => {
                write!(
                    f,
                    "{count} members in a consumer group (group.max.size, or group.consumer.max.size)"
                )
            }
            Self::GroupBytes(bytes) => write!(
                f,
                "{} KiB for the subscriptions of a consumer group",
                bytes >> 10
            ),
            Self::GroupWriteBytes(bytes) => write!(
                f,
                "{} KiB for an offset commit or an assignment of a consumer group",
                bytes >> 10
            ),
            Self::CoordinatorBytes(bytes) => write!(
                f,
                "{} MiB for the subscriptions of a coordinator's groups",
                bytes >> 20
            ),
            Self::CoordinatorWrites(count) => write!(f, "{count} waiting writes of a coordinator"),
            Self::TransactionalIds(count) => write!(
                f,
                "{count} transactional ids in a partition of __transaction_state"
            ),
            Self::Connections(count) => write!(f, "{count} connections (max.connections)"),
            Self::Acls(count) => write!(f, "{count} ACLs"),
            Self::HttpConnections(count) => write!(f, "{count} connections to an HTTP port"),
            Self::OpenFiles(count) => write!(f, "{count} open files"),
            Self::ConnectionBytes(bytes) => write!(
                f,
                "{} MiB of memory for requests and responses",
                bytes >> 20
            ),
        }
    }
}

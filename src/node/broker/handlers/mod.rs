//! One file per API: each turns a decoded request into its response.
//!
//! Code that needs only plain values (metadata image, leaders, request) is a pure function with
//! tests. The rest calls the cluster and waits. Responses are built for the version of the request,
//! because the encoder rejects a field that a version lacks.

pub mod acls;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod api_versions;
mod bugs;
mod checks;
mod confirmed_leaders;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod elect_leaders;
pub mod fetch;
pub mod find_coordinator;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod list_config_resources;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod metadata;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod scram_credentials;
pub mod telemetry;
pub mod transactional_offsets;
mod view;
pub mod write_txn_markers;

#[cfg(test)]
mod fixture;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::limits::MemoryBudget;
use super::stats::BrokerStats;
use crate::cluster::Cluster;
use crate::transactions::TransactionCoordinators;

/// State that the handlers share.
#[derive(Clone)]
pub struct HandlerContext {
    pub cluster: Cluster,
    pub transactions: TransactionCoordinators,
    pub stats: Arc<BrokerStats>,
    /// Memory for records that are being sent to consumers, over all connections.
    pub outgoing: MemoryBudget,
    pub fetch_sessions: Arc<Mutex<fetch::FetchSessions>>,
    /// Ends long polls on shutdown.
    pub shutdown: CancellationToken,
}

/// Limits a client's timeout, so that a wrong value cannot keep a request in flight forever.
fn bounded_timeout(timeout_ms: i32) -> Duration {
    const LONGEST: Duration = Duration::from_mins(5);
    let millis = u64::try_from(timeout_ms).unwrap_or(0);
    Duration::from_millis(millis).min(LONGEST)
}

fn text(message: impl Into<String>) -> kafka_protocol::protocol::StrBytes {
    kafka_protocol::protocol::StrBytes::from_string(message.into())
}

//! One file per API: each turns a decoded request into its response.
//!
//! Code that needs only plain values (metadata image, leaders, request) is a pure function with
//! tests. The rest calls the cluster and waits. Responses are built for the version of the request,
//! because the encoder rejects a field that a version lacks.

pub(super) mod acls;
pub(super) mod alter_configs;
pub(super) mod alter_partition_reassignments;
pub(super) mod api_versions;
mod bugs;
pub(super) mod checks;
mod confirmed_leaders;
pub(super) mod create_partitions;
pub(super) mod create_topics;
pub(super) mod delete_records;
pub(super) mod delete_topics;
pub(super) mod describe_cluster;
pub(super) mod describe_configs;
pub(super) mod describe_log_dirs;
pub(super) mod describe_producers;
pub(super) mod describe_quorum;
pub(super) mod describe_topic_partitions;
pub(super) mod elect_leaders;
pub(super) mod fetch;
pub(super) mod find_coordinator;
pub(super) mod incremental_alter_configs;
pub(super) mod init_producer_id;
pub(super) mod list_config_resources;
pub(super) mod list_offsets;
pub(super) mod list_partition_reassignments;
pub(super) mod metadata;
pub(super) mod missing_features;
pub(super) mod offset_for_leader_epoch;
pub(super) mod produce;
pub(super) mod scram_credentials;
pub(super) mod telemetry;
pub(super) mod transactional_offsets;
mod view;
pub(super) mod write_txn_markers;

#[cfg(test)]
mod fixture;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::limits::MemoryBudget;
use super::refusal_log::RefusalLog;
use super::stats::BrokerStats;
use crate::cluster::{AclLease, Cluster, ProducerIds};
use crate::storage::Storage;
use crate::transactions::TransactionCoordinators;

/// State that the handlers share.
#[derive(Clone)]
pub(super) struct HandlerContext {
    pub cluster: Cluster,
    pub storage: Storage,
    pub acl_lease: Arc<AclLease>,
    pub producer_ids: ProducerIds,
    pub transactions: TransactionCoordinators,
    pub stats: Arc<BrokerStats>,
    pub refusals: Arc<RefusalLog>,
    /// Memory for records that are being sent to consumers, over all connections.
    pub outgoing: MemoryBudget,
    /// Limits the memory for decompressed records, which is 64 MiB for each request.
    pub decompressions: Arc<Semaphore>,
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

pub(super) fn text(message: impl Into<String>) -> kafka_protocol::protocol::StrBytes {
    kafka_protocol::protocol::StrBytes::from_string(message.into())
}

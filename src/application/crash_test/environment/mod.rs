//! Everything around the service that `crash-test` controls or reads: the cluster, its relays, and the stores of rules.

mod aborted_transaction;
mod extra_member;
mod running_cluster;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use chronik_client::admin::CoordinatorOf;
use chronik_model::NodeId;
use chronik_model::rule::{Column, Rule, Side};
use chronik_protocol::records::Record;
use chronik_supervisor::traffic::{Activity, Partition, Traffic};
use chronik_supervisor::wait::Unmet;
use chronik_supervisor::{Fault, FaultId, HealScope};
use futures::future::BoxFuture;
use tokio::sync::watch;

pub(super) use self::running_cluster::RunningCluster;
use super::error::CrashTestError;
use super::feed::{FedRecord, TopicFormat};
use crate::outcome::Topics;
use crate::postgres::TableRow;

type Result<T = ()> = std::result::Result<T, CrashTestError>;

/// [`RunningCluster`] is the real one. The tests of the rounds have a model that runs on a paused clock.
///
/// Each method fails if the cluster or a store does not respond in time.
#[async_trait(?Send)]
pub(super) trait Environment {
    fn properties(&self) -> &ClusterProperties;

    /// The time since the Unix epoch, from which new ids are derived.
    fn unix_time(&self) -> Duration;

    async fn activity(&self) -> Result<Activity>;

    async fn traffic(&self) -> Result<Traffic>;

    /// Injects a fault until it is healed. A [`Fault::Application`] is only added to the recorded traffic.
    async fn inject(&self, fault: Fault) -> Result<FaultId>;

    async fn heal(&self, scope: HealScope) -> Result;

    /// Keeps a topic that exists. Returns whether the topic is new.
    async fn create_topic(&self, name: &str, partitions: u32) -> Result<bool>;

    /// Prepares [`Self::queue`] for a topic.
    async fn open_input(&mut self, topic: &str) -> Result<TopicFormat>;

    /// Queues an input record. Fails if too many are queued.
    fn queue(&mut self, record: &FedRecord) -> Result;

    fn has_queued_records(&self) -> bool;

    /// Returns when all queued records are acknowledged. Cancel safe.
    async fn send_queued(&mut self) -> Result;

    /// Writes a record in a transaction, and aborts that. Returns when the abort marker is in the log.
    async fn write_aborted(&self, record: &FedRecord, size: TransactionSize) -> Result;

    /// Adds the new records, the committed offsets and the contents of stores to `topics`. Cancel safe.
    async fn read(&self, topics: &mut Topics, traffic: &mut Traffic, rules: &[Rule]) -> Result;

    /// Returns the ids in the store of a rule. Unlike [`Self::read`], it does not try again after a failure.
    async fn list(&self, store: &Side) -> Result<Vec<String>>;

    /// Returns the last records of each partition of a topic, decoded with their schemas.
    async fn last_records(&self, topic: &str) -> Result<Vec<Record>>;

    /// Returns the columns of the user's PostgreSQL database that hold any of `ids`, each with those ids. Empty if no
    /// such database is known.
    async fn find_columns(&self, ids: &[String]) -> Result<Vec<(Column, Vec<String>)>>;

    /// Returns the rows of the same database that have `text` anywhere.
    async fn rows_with(&self, text: &str) -> Result<Vec<TableRow>>;

    /// Deletes the records before these offsets, as retention would.
    async fn delete_records(&self, before: &BTreeMap<Partition, i64>) -> Result;

    /// Deletes the offsets that a group without members has committed for these partitions.
    async fn delete_offsets(&self, group: &str, partitions: &[&Partition]) -> Result;

    /// Leaves out the partitions that have no leader.
    async fn leaders(&self) -> Result<BTreeMap<Partition, NodeId>>;

    /// The topics whose replication factor is below `minimum`, each with its number of partitions.
    async fn topics_with_fewer_replicas(&self, minimum: usize) -> Result<BTreeMap<String, usize>>;

    /// `None` if the coordinator's address is not that of a node.
    async fn coordinator(&self, key_type: CoordinatorOf, key: &str) -> Result<Option<NodeId>>;

    /// The assigned topics of each member of a group, by its id.
    async fn members(&self, group: &str) -> Result<BTreeMap<String, Vec<String>>>;

    async fn remove_member(&self, group: &str, member: &str) -> Result;

    /// Returns a future that joins a group, and stays in it until it is dropped. It ends only if the group rejects it.
    async fn join_group(&self, member: ExtraMember) -> Result<BoxFuture<'static, Unmet>>;
}

pub(super) struct ClusterProperties {
    /// For people, such as `kafka 4.4.0`.
    pub description: String,
    pub nodes: usize,
    pub request_timeout: Duration,
    /// How long the partitions of a killed node have no leader, at least.
    pub election_delay: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionSize {
    OneRecord,
    /// Some clients stall at a fetch response that has only aborted records.
    AboveOneFetch,
}

/// A member of the service's group that takes partitions and reads nothing. It causes the rebalances for a service that
/// cannot run twice.
pub(super) struct ExtraMember {
    pub group: String,
    pub topic: String,
    /// The longest wait for a rebalance.
    pub timeout: Duration,
    pub state: watch::Sender<ExtraMemberState>,
}

#[derive(Default)]
pub(super) struct ExtraMemberState {
    pub id: String,
    /// Whether the service has had to give up partitions.
    pub has_revoked: bool,
}

//! Finds the coordinator of a transactional id, and ends transactions in the background.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiKey, ProducerId, RequestKind, ResponseKind, TopicName,
    TransactionalId,
};
use tokio::task::JoinSet;

use super::api::{add_partitions, group_by_topic};
use super::limits;
use super::markers::end_transaction;
use super::remote::call_broker;
use super::table::TransactionTable;
use super::transaction::Producer;
use crate::cluster::{Cluster, ProducerIds, SharedFenceTimer};
use crate::coordinator::{self, HostedCoordinators, InternalTopic};

/// The internal topic that holds the state of all transactional ids.
pub(super) const STATE_TOPIC: &str = "__transaction_state";
/// The version of AddPartitionsToTxn between nodes: the latest one.
const ADD_PARTITIONS: i16 = 5;

/// The coordinator of a transactional id, or the error for the client.
pub(super) type CoordinatorLookup<L> = coordinator::CoordinatorLookup<TransactionTable, L>;

/// What a partition's leader wants from the coordinator before it opens a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartitionCheck {
    /// The client has added the partitions.
    Verify,
    /// The client leaves it to the broker to add them (KIP-890).
    Add,
}

/// The transaction coordinators of this node. Clones share their state.
#[derive(Clone)]
pub(crate) struct TransactionCoordinators {
    pub hosted: Arc<HostedCoordinators<TransactionTable>>,
    pub producer_ids: ProducerIds,
    pub(super) fence_timer: SharedFenceTimer,
}

impl TransactionCoordinators {
    /// Creates this node's transaction coordinators without starting them. A coordinator starts when it receives its
    /// first request, or when [`Self::run`] starts it.
    pub(crate) fn new(cluster: Cluster, fence_timer: SharedFenceTimer) -> Self {
        let settings = &cluster.spec().settings;
        let nodes = cluster.spec().node_ids().len();
        let topic = InternalTopic::new(STATE_TOPIC, settings.transaction_topic(nodes));
        let create = |cluster: &Cluster| TransactionTable::new(&cluster.spec().settings);
        Self {
            producer_ids: ProducerIds::new(cluster.clone()),
            hosted: Arc::new(HostedCoordinators::new(cluster, topic, create)),
            fence_timer,
        }
    }

    /// Runs this node's transaction coordinators, one per partition of `__transaction_state`, until they are closed.
    /// When a transaction ends, writes its commit or abort markers to its partitions (KIP-98). Failed marker writes are
    /// retried.
    pub(crate) async fn run(&self) {
        let mut ticks = self.hosted.cluster.watch_partition_ticks();
        ticks.mark_changed();
        let ending = async {
            let mut tasks = JoinSet::new();
            loop {
                for shard in self.hosted.running() {
                    let unsent = shard.run_maintenance(|table, _| table.take_pending_markers());
                    for pending in unsent.unwrap_or_default() {
                        let cluster = self.hosted.cluster.clone();
                        tasks.spawn(end_transaction(cluster, Arc::clone(&shard), pending));
                    }
                }
                tokio::select! {
                    Ok(()) = ticks.changed() => drop(self.hosted.all()),
                    () = self.hosted.wait_for_change() => {}
                    Some(_) = tasks.join_next() => {}
                }
            }
        };
        let both = async { tokio::join!(ending, self.abort_orphans()).0 };
        self.hosted.run_until_closed(both).await;
    }

    /// Asks the transaction coordinator to verify that `partitions` are in the producer's transaction, or to add them
    /// (KIP-890). `check` selects which. Fails with the first error that the coordinator returns, or with
    /// `CoordinatorNotAvailable` if it is unreachable.
    pub(crate) async fn check_partitions(
        &self,
        id: &TransactionalId,
        producer: Producer,
        partitions: &[(TopicName, i32)],
        check: PartitionCheck,
    ) -> Result<(), ResponseError> {
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(id.clone())
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_verify_only(check == PartitionCheck::Verify)
            .with_topics(group_by_topic(partitions));
        let node = self.hosted.leader_of(id)?;
        let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
        let response = if node == self.hosted.cluster.spec().node {
            add_partitions::handle(self, ADD_PARTITIONS, request).await
        } else {
            let request = RequestKind::AddPartitionsToTxn(request);
            let cluster = &self.hosted.cluster;
            let api = (ApiKey::AddPartitionsToTxn, ADD_PARTITIONS);
            match call_broker(cluster, node, api, &request, limits::MARKER_WAIT).await? {
                ResponseKind::AddPartitionsToTxn(response) => response,
                _ => return Err(ResponseError::CoordinatorNotAvailable),
            }
        };
        add_partitions::first_error(&response)
    }
}

//! Aborts transactions that no marker would end, because records were lost (see [`RecordLoss`]).
//!
//! Such a transaction would block `read_committed` for ever, or be committed with its producer's next one.
//! Either its partition has lost the marker, or its coordinator has lost the producer.
//!
//! [`RecordLoss`]: crate::metadata::RecordLoss

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use chronik_model::GroupId;
use chronik_protocol::records::{Marker, TransactionResult};
use futures::future::{join_all, try_join_all};
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    ApiKey, ListTransactionsRequest, ListTransactionsResponse, ProducerId, RequestKind,
    ResponseKind,
};

use super::coordinators::{STATE_TOPIC, TransactionCoordinators};
use super::limits;
use super::remote::call_broker;
use crate::partition::{Partition, ProducerState, ServingRole};
use crate::retry::Retry;

/// The version of ListTransactions between nodes.
const LIST_TRANSACTIONS: i16 = 0;
/// The tagged field of that request with a partition of `__transaction_state`. Kafka has none with this
/// number. Its own response does not say which coordinators have answered.
const PARTITION: i32 = 1000;

struct OpenTransaction {
    partition: Arc<Partition>,
    producer: ProducerState,
}

impl OpenTransaction {
    fn may_have_lost_marker(&self) -> bool {
        self.producer.transaction_start < Some(self.partition.last_data_loss().offset)
    }

    async fn abort(&self) -> Result<(), (GroupId, ResponseError)> {
        let marker = Marker {
            producer_id: self.producer.producer_id,
            producer_epoch: self.producer.producer_epoch,
            coordinator_epoch: self.producer.coordinator_epoch,
            result: TransactionResult::Abort,
            outcome: None,
        };
        let group = self.partition.group();
        tracing::warn!(partition = %group, ?marker, "aborting a transaction that was open when the partition lost records");
        let written = self
            .partition
            .write_marker(marker, limits::MARKER_WAIT)
            .await;
        written.map_err(|error| (group, error))
    }
}

/// Whether this ListTransactions request comes from a node that searches for orphaned transactions, rather than from a
/// client. A transaction is orphaned if it stays open forever because its end marker or its coordinator's state was
/// lost.
pub(super) fn is_orphan_query(request: &ListTransactionsRequest) -> bool {
    request.unknown_tagged_fields.contains_key(&PARTITION)
}

impl TransactionCoordinators {
    /// Periodically aborts orphaned transactions on the partitions that this node leads. Runs until the node shuts down.
    pub(super) async fn abort_orphans(&self) {
        let mut retry = Retry::default();
        let mut ticks = self.hosted.cluster.watch_partition_ticks();
        while ticks.changed().await.is_ok() {
            let result = self
                .abort_without_marker()
                .await
                .and(self.abort_without_coordinator().await);
            retry.record_attempt("end the open transactions", result.err());
        }
    }

    async fn abort_without_marker(&self) -> Result<(), (GroupId, ResponseError)> {
        let mut open = self.open_transactions(|partition| !partition.last_data_loss().is_none());
        open.retain(OpenTransaction::may_have_lost_marker);
        join_all(open.iter().map(OpenTransaction::abort))
            .await
            .into_iter()
            .collect()
    }

    /// A coordinator stores a producer id before the producer gets it. So it never ends the transaction of
    /// an id that it does not know.
    async fn abort_without_coordinator(&self) -> Result<(), (GroupId, ResponseError)> {
        let image = self.hosted.cluster.image();
        let Some(topic) = image.topic(STATE_TOPIC) else {
            return Ok(());
        };
        if topic
            .partitions
            .iter()
            .all(|partition| partition.loss.is_none())
        {
            return Ok(());
        }
        let mut open = self.open_transactions(|_| true);
        open.retain(|open| open.producer.producer_id < topic.first_remembered_producer());
        let Some(first) = open.first().map(|open| open.partition.group()) else {
            return Ok(());
        };
        let ids: Vec<_> = open
            .iter()
            .map(|open| ProducerId(open.producer.producer_id))
            .collect();
        let queries = (0..topic.partitions.len() as u32)
            .map(|index| self.known_ids(topic.group(index), &ids));
        let known: BTreeSet<i64> = try_join_all(queries)
            .await
            .map_err(|error| (first, error))?
            .into_iter()
            .flatten()
            .collect();
        open.retain(|open| !known.contains(&open.producer.producer_id));
        join_all(open.iter().map(OpenTransaction::abort))
            .await
            .into_iter()
            .collect()
    }

    fn open_transactions(&self, is_wanted: impl Fn(&Partition) -> bool) -> Vec<OpenTransaction> {
        let mut open = Vec::new();
        for partition in self.hosted.cluster.local_replicas() {
            if matches!(partition.serving_role(), ServingRole::Leader { .. })
                && is_wanted(&partition)
            {
                let producers = partition
                    .producers_state()
                    .into_iter()
                    .filter(|producer| producer.transaction_start.is_some());
                open.extend(producers.map(|producer| OpenTransaction {
                    partition: Arc::clone(&partition),
                    producer,
                }));
            }
        }
        open
    }

    /// Those of `ids` that the coordinator of a partition of `__transaction_state` knows.
    async fn known_ids(
        &self,
        group: GroupId,
        ids: &[ProducerId],
    ) -> Result<Vec<i64>, ResponseError> {
        let cluster = &self.hosted.cluster;
        let node = cluster
            .advertised_leadership(group)
            .leader
            .ok_or(ResponseError::CoordinatorNotAvailable)?;
        let partition = Bytes::copy_from_slice(&group.partition.to_be_bytes());
        let request = ListTransactionsRequest::default()
            .with_producer_id_filters(ids.to_vec())
            .with_unknown_tagged_field(PARTITION, partition);
        let response = if node == cluster.spec().node {
            self.answer_query(&request).await
        } else {
            let api = (ApiKey::ListTransactions, LIST_TRANSACTIONS);
            let request = RequestKind::ListTransactions(request);
            match call_broker(cluster, node, api, &request, limits::MARKER_WAIT).await? {
                ResponseKind::ListTransactions(response) => response,
                _ => return Err(ResponseError::CoordinatorNotAvailable),
            }
        };
        response.error_code.err().map_or(Ok(()), Err)?;
        Ok(response
            .transaction_states
            .iter()
            .map(|state| state.producer_id.0)
            .collect())
    }

    /// Answers a peer's check for orphaned transactions: lists those of the requested producer ids that the coordinator
    /// knows. Panics unless [`is_orphan_query`] is true for the request.
    pub(super) async fn answer_query(
        &self,
        request: &ListTransactionsRequest,
    ) -> ListTransactionsResponse {
        let listed = async {
            let mut field = request.unknown_tagged_fields[&PARTITION].clone();
            let partition = field
                .try_get_u32()
                .map_err(|_| ResponseError::InvalidRequest)?;
            let shard = self.hosted.coordinator_of(partition)?;
            shard
                .execute_confirmed(|table, _| {
                    table
                        .all()
                        .map(|(_, stored)| ProducerId(stored.producer_id))
                        .filter(|id| request.producer_id_filters.contains(id))
                        .map(|id| TransactionState::default().with_producer_id(id))
                        .collect()
                })
                .await
        };
        match listed.await {
            Ok(states) => ListTransactionsResponse::default().with_transaction_states(states),
            Err(error) => ListTransactionsResponse::default().with_error_code(error.code()),
        }
    }
}

//! The transaction APIs: convert requests for the coordinator and build the responses.

pub(super) mod add_partitions;
pub(super) mod describe;
pub(super) mod end;
pub(super) mod init;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{RequestKind, ResponseKind, TopicName};

use super::coordinators::{CoordinatorLookup, TransactionCoordinators};
use super::table::{Effects, TransactionTable};
use super::transaction::TransactionResponse;
use super::{limits, orphans};
use crate::coordinator::{self, RequestId, StateLog};

impl TransactionCoordinators {
    /// Executes an AddPartitionsToTxn, EndTxn, DescribeTransactions or ListTransactions request, and returns its
    /// response. Returns `None` for any other request.
    pub(crate) async fn handle(&self, version: i16, request: RequestKind) -> Option<ResponseKind> {
        let shard = |id: &str| self.hosted.coordinator_for(id);
        Some(match request {
            RequestKind::AddPartitionsToTxn(it) => {
                add_partitions::handle(self, version, it).await.into()
            }
            RequestKind::EndTxn(it) => {
                let context = end::EndContext::collect(self, version, &it).await;
                end::handle(shard(&it.transactional_id), version, &it, context)
                    .await
                    .into()
            }
            RequestKind::DescribeTransactions(it) => describe::describe(shard, it).await.into(),
            RequestKind::ListTransactions(it) if orphans::is_orphan_query(&it) => {
                self.answer_query(&it).await.into()
            }
            RequestKind::ListTransactions(it) => describe::list(self.hosted.all(), it).await.into(),
            _ => return None,
        })
    }
}

/// Runs a request that changes a transaction, and waits until the change is committed.
async fn write<L: StateLog>(
    shard: CoordinatorLookup<L>,
    request: impl FnOnce(&mut TransactionTable, RequestId, &mut Effects) + Send,
) -> TransactionResponse {
    let shard = shard?;
    let response = shard
        .submit(coordinator::limits::WRITE_WAIT, request)
        .await?;
    response.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
}

/// Checks a transactional id.
fn check_id(id: &str) -> Result<(), ResponseError> {
    let is_valid = !id.is_empty() && id.len() <= limits::ID;
    is_valid.then_some(()).ok_or(ResponseError::InvalidRequest)
}

/// The error of old versions, whose clients do not know PRODUCER_FENCED.
fn without_fenced(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        other => other,
    }
}

/// Groups adjacent (topic, partition index) pairs by topic, for an AddPartitionsToTxn request.
pub(super) fn group_by_topic(partitions: &[(TopicName, i32)]) -> Vec<AddPartitionsToTxnTopic> {
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .map(|topic| {
            let indexes = topic.iter().map(|(_, index)| *index);
            AddPartitionsToTxnTopic::default()
                .with_name(topic[0].0.clone())
                .with_partitions(indexes.collect())
        });
    topics.collect()
}

//! DescribeTransactions (65) and ListTransactions (66).

use std::sync::Arc;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::check_id;
use crate::coordinator::{CoordinatorShard, StateLog};
use crate::now_ms;
use crate::transactions::coordinators::CoordinatorLookup;
use crate::transactions::records::{self, TransactionValue};
use crate::transactions::table::TransactionTable;

/// Handles DescribeTransactions (KIP-664): returns the state of each requested transaction, or an error code for it.
/// `find_coordinator` finds the coordinator of a transactional id.
pub(crate) async fn describe<L: StateLog>(
    find_coordinator: impl Fn(&str) -> CoordinatorLookup<L>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let states = request.transactional_ids.into_iter().map(|id| {
        let find_coordinator = find_coordinator(&id);
        async move {
            let described = try_describe(find_coordinator, &id)
                .await
                .unwrap_or_else(|error| TransactionState::default().with_error_code(error.code()));
            described.with_transactional_id(id)
        }
    });
    DescribeTransactionsResponse::default().with_transaction_states(join_all(states).await)
}

async fn try_describe<L: StateLog>(
    shard: CoordinatorLookup<L>,
    id: &str,
) -> Result<TransactionState, ResponseError> {
    check_id(id)?;
    let stored = |table: &mut TransactionTable, _: &mut _| Some(table.get(id)?.stored.clone());
    let stored = shard?
        .execute(stored)
        .await?
        .ok_or(ResponseError::TransactionalIdNotFound)?;
    let partitions: Vec<_> = stored.partitions.iter().collect();
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .map(|topic| {
            let indexes = topic.iter().map(|(_, index)| *index);
            TopicData::default()
                .with_topic(TopicName(text(&topic[0].0)))
                .with_partitions(indexes.collect())
        });
    Ok(TransactionState::default()
        .with_transaction_state(text(stored.state.name()))
        .with_transaction_timeout_ms(stored.timeout_ms)
        .with_transaction_start_time_ms(stored.started_at)
        .with_producer_id(ProducerId(stored.producer_id))
        .with_producer_epoch(stored.epoch)
        .with_topics(topics.collect()))
}

/// Responds to ListTransactions (KIP-664) with the transactions of this node's `coordinators` that match the request's
/// filters. The response has an error code if a coordinator is still loading, or if the id pattern is invalid.
pub(crate) async fn list<L: StateLog>(
    coordinators: Vec<Arc<CoordinatorShard<TransactionTable, L>>>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let mut response = ListTransactionsResponse::default();
    let unknown = request
        .state_filters
        .iter()
        .filter(|name| !records::TransactionState::is_name(name));
    response.unknown_state_filters = unknown.cloned().collect();
    let Ok(pattern) = pattern(&request) else {
        return response.with_error_code(ResponseError::InvalidRegularExpression.code());
    };
    let is_wanted = |id: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(id));
    for shard in coordinators {
        let listed = shard.execute(|table, _| {
            table
                .all()
                .filter(|(id, stored)| is_wanted(id) && matches(&request, stored))
                .map(|(id, stored)| listed(id, stored))
                .collect::<Vec<_>>()
        });
        match listed.await {
            Ok(listed) => response.transaction_states.extend(listed),
            // Another node coordinates these transactions and lists them.
            Err(ResponseError::NotCoordinator) => {}
            Err(error) => response.error_code = error.code(),
        }
    }
    response
}

/// The pattern that the whole transactional id has to match.
fn pattern(request: &ListTransactionsRequest) -> Result<Option<regex::Regex>, regex::Error> {
    let pattern = request.transactional_id_pattern.as_ref();
    let pattern = pattern.filter(|pattern| !pattern.is_empty());
    pattern
        .map(|pattern| regex::Regex::new(&format!("^(?:{})$", pattern.as_str())))
        .transpose()
}

/// An empty filter matches everything.
fn matches(request: &ListTransactionsRequest, stored: &TransactionValue) -> bool {
    let states = &request.state_filters;
    let ids = &request.producer_id_filters;
    let age = now_ms().saturating_sub(stored.started_at);
    (states.is_empty() || states.iter().any(|name| **name == *stored.state.name()))
        && (ids.is_empty() || ids.contains(&ProducerId(stored.producer_id)))
        && (request.duration_filter < 0 || age > request.duration_filter)
}

fn listed(id: &str, stored: &TransactionValue) -> ListedTransaction {
    ListedTransaction::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_producer_id(ProducerId(stored.producer_id))
        .with_transaction_state(text(stored.state.name()))
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

//! DescribeProducers (61): the active producers of partitions, with their open transactions
//! (KIP-664). Followers answer, too.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};

use super::HandlerContext;
use crate::partition;

/// Responds to DescribeProducers (KIP-664) with the active producers of each requested partition. A partition without a
/// replica on this node gets an error code.
pub(crate) fn handle(
    cx: &HandlerContext,
    request: &DescribeProducersRequest,
) -> DescribeProducersResponse {
    respond(request, |topic, index| {
        let partition = cx.cluster.partition(topic, index)?;
        Ok(partition.producers_state())
    })
}

fn respond(
    request: &DescribeProducersRequest,
    producers: impl Fn(&str, i32) -> Result<Vec<partition::ProducerState>, ResponseError>,
) -> DescribeProducersResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| {
            let entry = PartitionResponse::default()
                .with_partition_index(*index)
                .with_error_message(None);
            match producers(&topic.name, *index) {
                Ok(found) => entry.with_active_producers(found.iter().map(producer).collect()),
                Err(error) => entry.with_error_code(error.code()),
            }
        });
        TopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn producer(state: &partition::ProducerState) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(state.producer_id))
        .with_producer_epoch(i32::from(state.producer_epoch))
        .with_last_sequence(state.last_sequence)
        .with_last_timestamp(state.last_timestamp)
        .with_coordinator_epoch(state.coordinator_epoch)
        .with_current_txn_start_offset(state.transaction_start.unwrap_or(-1))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_producers_request::TopicRequest;
    use kafka_protocol::messages::{ApiKey, ResponseKind, TopicName};

    use super::super::fixture::encodes_at_all_versions;
    use super::super::text;
    use super::*;

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let topic = TopicRequest::default()
            .with_name(TopicName(text("a")))
            .with_partition_indexes(vec![0, 1]);
        let request = DescribeProducersRequest::default().with_topics(vec![topic]);
        let state = partition::ProducerState {
            producer_id: 7,
            producer_epoch: 2,
            last_sequence: 9,
            last_timestamp: 1000,
            coordinator_epoch: 5,
            transaction_start: Some(30),
        };
        let producers = |_: &str, index| match index {
            0 => Ok(vec![state]),
            _ => Err(ResponseError::UnknownTopicOrPartition),
        };
        let found = respond(&request, producers).topics.remove(0).partitions;
        let open = found[0].active_producers[0].current_txn_start_offset;
        assert_eq!((open, found[1].error_code), (30, 3));
        encodes_at_all_versions(ApiKey::DescribeProducers, |_| {
            vec![ResponseKind::DescribeProducers(respond(
                &request, producers,
            ))]
        });
    }
}

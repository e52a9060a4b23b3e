//! WriteTxnMarkers (27): ends transactions on partitions that this node leads. Transaction
//! coordinators on other nodes send it, and `kafka-transactions abort`.

use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::cluster::Cluster;
use crate::partition::Marker;
use crate::transactions::requested_marker;

/// Coordinators repeat a marker that was not written in this time.
const TIMEOUT: Duration = Duration::from_secs(5);

type MarkerResult = Result<(), ResponseError>;

/// Handles WriteTxnMarkers (KIP-98): ends transactions by writing commit or abort markers to the requested partitions,
/// concurrently. A partition whose write fails gets an error code in the response.
pub(crate) async fn handle(
    cluster: &Cluster,
    request: &WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let writes = request.markers.iter().flat_map(|wanted| {
        wanted.topics.iter().flat_map(move |topic| {
            topic
                .partition_indexes
                .iter()
                .map(move |index| write(cluster, &topic.name, *index, requested_marker(wanted)))
        })
    });
    let results: Vec<MarkerResult> = join_all(writes).await;
    respond(request, results)
}

async fn write(cluster: &Cluster, topic: &str, index: i32, marker: Marker) -> MarkerResult {
    let partition = cluster.partition(topic, index)?;
    partition.write_marker(marker, TIMEOUT).await
}

/// Builds the response. `results` has one result per partition, in the order of the request.
fn respond(
    request: &WriteTxnMarkersRequest,
    results: Vec<MarkerResult>,
) -> WriteTxnMarkersResponse {
    let mut results = results.into_iter();
    let mut markers = Vec::with_capacity(request.markers.len());
    for wanted in &request.markers {
        let mut topics = Vec::with_capacity(wanted.topics.len());
        for topic in &wanted.topics {
            let indexes = topic.partition_indexes.iter();
            let partitions = indexes.zip(results.by_ref()).map(|(index, result)| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(result.err().map_or(0, |error| error.code()))
            });
            topics.push(
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect()),
            );
        }
        markers.push(
            WritableTxnMarkerResult::default()
                .with_producer_id(wanted.producer_id)
                .with_topics(topics),
        );
    }
    WriteTxnMarkersResponse::default().with_markers(markers)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::write_txn_markers_request::{
        WritableTxnMarker, WritableTxnMarkerTopic,
    };
    use kafka_protocol::messages::{ApiKey, ProducerId, ResponseKind, TopicName};

    use super::super::fixture::encodes_at_all_versions;
    use super::super::text;
    use super::*;

    fn request() -> WriteTxnMarkersRequest {
        let topic = |name: &str, partitions: &[i32]| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(text(name)))
                .with_partition_indexes(partitions.to_vec())
        };
        let marker = |producer, topics| {
            WritableTxnMarker::default()
                .with_producer_id(ProducerId(producer))
                .with_producer_epoch(2)
                .with_coordinator_epoch(5)
                .with_transaction_result(producer == 7)
                .with_topics(topics)
        };
        WriteTxnMarkersRequest::default().with_markers(vec![
            marker(7, vec![topic("a", &[4, 2]), topic("b", &[0])]),
            marker(8, vec![topic("a", &[4])]),
        ])
    }

    fn results() -> Vec<MarkerResult> {
        let fenced = Err(ResponseError::TransactionCoordinatorFenced);
        vec![
            Ok(()),
            fenced,
            Ok(()),
            Err(ResponseError::NotLeaderOrFollower),
        ]
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::WriteTxnMarkers, |_| {
            vec![ResponseKind::WriteTxnMarkers(respond(
                &request(),
                results(),
            ))]
        });
    }

    #[test]
    fn write_txn_markers_returns_an_error_code_per_partition() {
        let response = respond(&request(), results());
        let found: Vec<_> = response
            .markers
            .iter()
            .flat_map(|marker| {
                marker.topics.iter().flat_map(move |topic| {
                    topic.partitions.iter().map(move |partition| {
                        let place = (topic.name.as_str(), partition.partition_index);
                        (marker.producer_id.0, place, partition.error_code)
                    })
                })
            })
            .collect();
        let expected = [
            (7, ("a", 4), 0),
            (7, ("a", 2), 52),
            (7, ("b", 0), 0),
            (8, ("a", 4), 6),
        ];
        assert_eq!(found, expected);
    }
}

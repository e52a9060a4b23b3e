//! Ends a transaction: writes its marker to every partition, then stores that it is complete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use chronik_model::{Bug, GroupId, NodeId};
use chronik_protocol::records::{Marker, TransactionResult};
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    ApiKey, ProducerId, RequestKind, ResponseKind, TopicName, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::limits;
use super::remote::call_broker;
use super::table::{PendingMarkers, TransactionTable};
use crate::cluster::Cluster;
use crate::coordinator::{self, LocalCoordinator};
use crate::metadata::MetadataImage;
use crate::planted_bugs::planted;
use crate::retry::Retry;

/// The version of WriteTxnMarkers between nodes.
const WRITE_MARKERS: i16 = 1;
/// The tagged field with [`Marker::outcome`]. Kafka has none with this number.
const OUTCOME: i32 = 1000;

type Partitions = BTreeSet<(String, i32)>;
type MarkerResult = Result<(), ResponseError>;

/// Ends a transaction by writing its commit or abort marker to each partition in `pending`. Then marks the transaction
/// as complete in `coordinator`. Retries each step until it succeeds or another node becomes the coordinator.
pub(super) async fn end_transaction(
    cluster: Cluster,
    coordinator: LocalCoordinator<TransactionTable>,
    mut pending: PendingMarkers,
) {
    let epoch = pending.epoch;
    let still_leads = || coordinator.run_maintenance(|table, _| table.epoch()) == Some(epoch);
    let mut retry = Retry::default();
    while !pending.partitions.is_empty() {
        write_markers(&cluster, &mut pending).await;
        if !still_leads() {
            return;
        }
        if let Some((topic, index)) = pending.partitions.first() {
            if let Some(group) = group_of(&cluster.image(), topic, *index) {
                retry.record_failure(
                    "end a transaction",
                    group,
                    "no leader has stored the marker",
                );
            }
            tokio::time::sleep(limits::RETRY).await;
        }
    }
    retry.end();
    while still_leads() {
        let completed = coordinator.submit(
            coordinator::limits::WRITE_WAIT,
            |table, request, effects| table.complete(&pending, request, effects),
        );
        if let Ok(Some(Ok(_) | Err(ResponseError::InvalidProducerIdMapping))) = completed.await {
            return;
        }
        tokio::time::sleep(limits::RETRY).await;
    }
}

/// Sends the marker to all leaders at once. Keeps the partitions that do not have it afterwards.
async fn write_markers(cluster: &Cluster, pending: &mut PendingMarkers) {
    let mut by_leader: BTreeMap<NodeId, Partitions> = BTreeMap::new();
    let mut is_deleted = false;
    for (topic, index) in &pending.partitions {
        let image = cluster.image();
        let Some(group) = group_of(&image, topic, *index) else {
            is_deleted = true;
            continue;
        };
        let leadership = cluster.advertised_leadership(group);
        if let Some(leader) = leadership.leader {
            let partitions = by_leader.entry(leader).or_default();
            partitions.insert((topic.clone(), *index));
        }
    }
    let marker = pending.marker;
    let writes = by_leader
        .into_iter()
        .map(|(node, partitions)| write_on(cluster, node, marker, partitions));
    for written in join_all(writes).await.iter().flatten() {
        pending.partitions.remove(written);
    }
    // Wait for the latest metadata: with a stale image, a new topic would look deleted.
    if is_deleted && cluster.read_barrier().await.is_ok() {
        let image = cluster.image();
        pending
            .partitions
            .retain(|(topic, index)| group_of(&image, topic, *index).is_some());
    }
}

/// `None` if the topic was deleted, also if it was created again with fewer partitions.
fn group_of(image: &MetadataImage, topic: &str, index: i32) -> Option<GroupId> {
    let topic = image.topic(topic)?;
    let index = u32::try_from(index).ok()?;
    let exists =
        (index as usize) < topic.partitions.len() || planted(Bug::MarkerForDeletedPartition);
    exists.then(|| topic.group(index))
}

/// Writes the marker to partitions that one node leads. Returns those that have it now.
async fn write_on(
    cluster: &Cluster,
    node: NodeId,
    marker: Marker,
    partitions: Partitions,
) -> Partitions {
    let results: Vec<((String, i32), MarkerResult)> = if node == cluster.spec().node {
        join_all(partitions.into_iter().map(|(topic, index)| async move {
            let result = match cluster.partition(&topic, index) {
                Ok(partition) => partition.write_marker(marker, limits::MARKER_WAIT).await,
                Err(error) => Err(error),
            };
            ((topic, index), result)
        }))
        .await
    } else {
        let request = RequestKind::WriteTxnMarkers(request(marker, &partitions));
        let api = (ApiKey::WriteTxnMarkers, WRITE_MARKERS);
        match call_broker(cluster, node, api, &request, limits::MARKER_WAIT).await {
            Ok(ResponseKind::WriteTxnMarkers(response)) => results_in(response),
            _ => Vec::new(),
        }
    };
    let ended = results.into_iter().filter(|(partition, result)| {
        if let Err(error) = result {
            let (topic, index) = partition;
            tracing::debug!(topic, index, %error, "a transaction marker was not written");
        }
        has_ended(*result)
    });
    ended.map(|(partition, _)| partition).collect()
}

/// Whether the transaction is over on a partition. If its producer has a later epoch there, it is.
fn has_ended(result: MarkerResult) -> bool {
    matches!(result, Ok(()) | Err(ResponseError::InvalidProducerEpoch))
}

fn request(marker: Marker, partitions: &Partitions) -> WriteTxnMarkersRequest {
    let partitions: Vec<_> = partitions.iter().collect();
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .map(|topic| {
            let indexes = topic.iter().map(|(_, index)| *index);
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(topic[0].0.clone())))
                .with_partition_indexes(indexes.collect())
        });
    let outcome = marker.outcome.map(|offset| {
        let offset = Bytes::copy_from_slice(&offset.to_be_bytes());
        (OUTCOME, offset)
    });
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(marker.producer_id))
        .with_producer_epoch(marker.producer_epoch)
        .with_transaction_result(marker.result == TransactionResult::Commit)
        .with_coordinator_epoch(marker.coordinator_epoch)
        .with_topics(topics.collect())
        .with_unknown_tagged_fields(outcome.into_iter().collect());
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

/// Converts an entry of a WriteTxnMarkers request into the commit or abort marker that it asks for.
pub(crate) fn requested_marker(request: &WritableTxnMarker) -> Marker {
    let outcome = request.unknown_tagged_fields.get(&OUTCOME);
    Marker {
        producer_id: request.producer_id.0,
        producer_epoch: request.producer_epoch,
        coordinator_epoch: request.coordinator_epoch,
        result: TransactionResult::from(request.transaction_result),
        outcome: outcome.and_then(|offset| offset.clone().try_get_i64().ok()),
    }
}

fn results_in(response: WriteTxnMarkersResponse) -> Vec<((String, i32), MarkerResult)> {
    let results = response
        .markers
        .into_iter()
        .flat_map(|marker| marker.topics)
        .flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| {
                let error = partition.error_code.err();
                (
                    (name.clone(), partition.partition_index),
                    error.map_or(Ok(()), Err),
                )
            })
        });
    results.collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::{Decodable, Encodable};

    use super::*;

    #[test]
    fn a_marker_round_trips_through_a_write_txn_markers_request() {
        for (result, outcome) in [
            (TransactionResult::Abort, None),
            (TransactionResult::Commit, Some(5)),
        ] {
            let marker = Marker {
                producer_id: 7,
                producer_epoch: 2,
                coordinator_epoch: 3,
                result,
                outcome,
            };
            let partitions = [("a", 1), ("a", 2), ("b", 0)];
            let partitions = partitions.map(|(topic, index)| (topic.to_owned(), index));
            let mut bytes = bytes::BytesMut::new();
            let request = request(marker, &partitions.into());
            request.encode(&mut bytes, WRITE_MARKERS).unwrap();
            let read = WriteTxnMarkersRequest::decode(&mut bytes.freeze(), WRITE_MARKERS);
            let markers = read.unwrap().markers;
            assert_eq!(requested_marker(&markers[0]), marker);
            assert_eq!(markers[0].topics.len(), 2);
        }
    }
}

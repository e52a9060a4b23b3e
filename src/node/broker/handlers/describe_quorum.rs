//! DescribeQuorum (55): leader, term and voters of the metadata group, as the partition
//! `__cluster_metadata`-0 (KIP-595). Offsets are indexes in the Raft log.

use chronik_model::NodeId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, TopicName};

use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::cluster::{QuorumState, VoterState, quorum};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// The first version with the addresses of the voters.
const ADDRESSES: i16 = 2;

/// Handles DescribeQuorum (KIP-595): returns the state of the metadata Raft group, as its leader reports it. The
/// response has an error code if no leader responds, or if the request is not for the metadata partition.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let quorum = if names_metadata(request) {
        quorum(&cx.cluster).await
    } else {
        Err(ResponseError::UnknownTopicOrPartition)
    };
    match quorum {
        Ok(quorum) => describe(&ClusterView::of(&cx.cluster), version, &quorum),
        Err(code) => refuse(request, code),
    }
}

/// Whether the request names the metadata partition and nothing else.
fn names_metadata(request: &DescribeQuorumRequest) -> bool {
    let partitions = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |partition| (topic.topic_name.as_str(), partition.partition_index))
    });
    request.topics.len() == 1 && partitions.eq([(METADATA_TOPIC, 0)])
}

/// The same error for each requested partition.
fn refuse(request: &DescribeQuorumRequest, code: ResponseError) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code.code())
                .with_error_message(None)
        });
        TopicData::default()
            .with_topic_name(topic.topic_name.clone())
            .with_partitions(partitions.collect())
    });
    DescribeQuorumResponse::default()
        .with_error_message(None)
        .with_topics(topics.collect())
}

fn describe(view: &ClusterView<'_>, version: i16, quorum: &QuorumState) -> DescribeQuorumResponse {
    let voters = quorum
        .voters
        .iter()
        .map(|voter| replica(view, voter, quorum.log_end));
    let partition = PartitionData::default()
        .with_error_message(None)
        .with_leader_id(view.broker_id(quorum.leader))
        .with_leader_epoch(quorum.term as i32)
        .with_high_watermark(quorum.high_watermark)
        .with_current_voters(voters.collect());
    let topic = TopicData::default()
        .with_topic_name(TopicName(text(METADATA_TOPIC)))
        .with_partitions(vec![partition]);
    let nodes = quorum
        .voters
        .iter()
        .filter(|_| version >= ADDRESSES)
        .filter_map(|voter| address(view, voter.node));
    DescribeQuorumResponse::default()
        .with_error_message(None)
        .with_topics(vec![topic])
        .with_nodes(nodes.collect())
}

fn replica(view: &ClusterView<'_>, voter: &VoterState, log_end: i64) -> ReplicaState {
    let replica = ReplicaState::default()
        .with_replica_id(view.broker_id(voter.node))
        .with_log_end_offset(voter.log_end)
        .with_last_fetch_timestamp(voter.last_ping_ms);
    if voter.log_end < log_end {
        return replica;
    }
    replica.with_last_caught_up_timestamp(voter.last_ping_ms)
}

fn address(view: &ClusterView<'_>, node: NodeId) -> Option<Node> {
    let endpoint = view.endpoint(node)?;
    let listener = Listener::default()
        .with_name(text("PLAINTEXT"))
        .with_host(endpoint.host)
        .with_port(endpoint.port as u16);
    let node = Node::default().with_node_id(endpoint.id);
    Some(node.with_listeners(vec![listener]))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind, describe_quorum_request};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn request(partitions: &[(&'static str, i32)]) -> DescribeQuorumRequest {
        let topics = partitions.iter().map(|(topic, index)| {
            let partition =
                describe_quorum_request::PartitionData::default().with_partition_index(*index);
            describe_quorum_request::TopicData::default()
                .with_topic_name(TopicName(text(*topic)))
                .with_partitions(vec![partition])
        });
        DescribeQuorumRequest::default().with_topics(topics.collect())
    }

    /// Node 2 leads, node 1 has all entries, and node 3 is two entries behind.
    fn quorum() -> QuorumState {
        let voter = |node, log_end, last_ping_ms| VoterState {
            node: NodeId(node),
            log_end,
            last_ping_ms,
        };
        QuorumState {
            leader: NodeId(2),
            term: 4,
            high_watermark: 9,
            log_end: 9,
            voters: vec![voter(1, 9, 70), voter(2, 9, 80), voter(3, 7, 60)],
        }
    }

    #[test]
    fn the_describe_quorum_response_can_be_encoded_in_every_api_version() {
        let fixture = Fixture::new();
        encodes_at_all_versions(ApiKey::DescribeQuorum, |version| {
            let unknown = refuse(
                &request(&[("a", 1)]),
                ResponseError::UnknownTopicOrPartition,
            );
            let answers = [describe(&fixture.view(), version, &quorum()), unknown];
            answers.map(ResponseKind::DescribeQuorum).into()
        });
    }

    #[test]
    fn describe_quorum_reports_a_caught_up_timestamp_only_for_voters_with_all_entries() {
        let response = describe(&Fixture::new().view(), 2, &quorum());
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id.0, partition.leader_epoch), (2, 4));
        let voters = partition.current_voters.iter().map(|voter| {
            let times = (voter.last_fetch_timestamp, voter.last_caught_up_timestamp);
            (voter.replica_id.0, voter.log_end_offset, times)
        });
        let expected = [(1, 9, (70, 70)), (2, 9, (80, 80)), (3, 7, (60, -1))];
        assert_eq!(voters.collect::<Vec<_>>(), expected);
        let ports = response.nodes.iter().map(|node| node.listeners[0].port);
        assert_eq!(ports.collect::<Vec<_>>(), [9092, 9192, 9292]);
    }

    #[test]
    fn describe_quorum_accepts_only_the_metadata_partition() {
        assert!(names_metadata(&request(&[(METADATA_TOPIC, 0)])));
        for partitions in [
            &[][..],
            &[(METADATA_TOPIC, 1)],
            &[("a", 0)],
            &[(METADATA_TOPIC, 0), ("a", 0)],
        ] {
            let request = request(partitions);
            assert!(!names_metadata(&request));
            let refused = refuse(&request, ResponseError::UnknownTopicOrPartition);
            let partitions = refused.topics.iter().flat_map(|topic| &topic.partitions);
            assert!(
                partitions
                    .map(|partition| partition.error_code)
                    .all(|code| code == 3)
            );
        }
    }
}

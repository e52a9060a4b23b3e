//! ElectLeaders (43): returns partitions to their preferred leaders (KIP-460).
//!
//! The cluster never elects a replica that lacks committed records. So a request for unclean
//! elections changes nothing.

use std::time::Duration;

use chronik_model::{GroupId, NodeId};
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use tokio::time::Instant;

use super::{HandlerContext, bounded_timeout, text};
use crate::cluster::{ApiError, Cluster, elect_preferred_leader};
use crate::metadata::MetadataImage;

/// Election types in requests.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Maximum number of partitions that change their leader at the same time.
const MAX_AT_ONCE: usize = 16;

/// A partition in a request.
type Requested = (TopicName, i32);
type Answer = Result<(), ApiError>;

/// Handles ElectLeaders (KIP-183, KIP-460): moves the leadership of partitions to their preferred replicas. Failures
/// are reported as an error code per partition. Unclean elections are always rejected, because they could lose
/// committed records.
pub(crate) async fn handle(
    cx: &HandlerContext,
    request: &ElectLeadersRequest,
) -> ElectLeadersResponse {
    // Another node may have just created a topic. Without a majority, local state is the best
    // available answer.
    let _ = cx.cluster.read_barrier().await;
    let image = cx.cluster.image();
    let deadline = Instant::now() + bounded_timeout(request.timeout_ms);
    let answers: Vec<_> = stream::iter(requested(&image, request))
        .map(async |of: Requested| {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let answer = elect(&cx.cluster, request.election_type, &of, timeout).await;
            (of, answer)
        })
        .buffered(MAX_AT_ONCE)
        .collect()
        .await;
    respond(request, &answers)
}

/// The partitions in the request; all partitions if it has none.
fn requested(image: &MetadataImage, request: &ElectLeadersRequest) -> Vec<Requested> {
    let Some(topics) = &request.topic_partitions else {
        let all = image.topics.values().flat_map(|topic| {
            let indexes = 0..topic.partitions.len() as i32;
            indexes.map(|index| (TopicName(text(&*topic.name)), index))
        });
        return all.collect();
    };
    let partitions = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|index| (topic.topic.clone(), *index))
    });
    partitions.collect()
}

async fn elect(cluster: &Cluster, kind: i8, of: &Requested, timeout: Duration) -> Answer {
    let (group, preferred) = find(&cluster.image(), of)?;
    check_needed(kind, cluster.leadership(group).leader, preferred)?;
    elect_preferred_leader(cluster, group, preferred, timeout).await
}

/// The partition's Raft group and its preferred leader.
fn find(image: &MetadataImage, (topic, index): &Requested) -> Result<(GroupId, NodeId), ApiError> {
    let unknown = || {
        let message = format!("there is no partition {}/{index}", topic.as_str());
        ApiError::new(ResponseError::UnknownTopicOrPartition, message)
    };
    let topic = image.topic(topic).ok_or_else(unknown)?;
    let number = u32::try_from(*index).map_err(|_| unknown())?;
    let partition = topic.partitions.get(number as usize);
    let preferred = partition.and_then(|partition| partition.replicas.first());
    Ok((topic.group(number), *preferred.ok_or_else(unknown)?))
}

/// Returns an error unless the preferred leader has to take over from another one.
fn check_needed(kind: i8, leader: Option<NodeId>, preferred: NodeId) -> Answer {
    let (code, message) = match (kind, leader) {
        (PREFERRED, Some(leader)) if leader != preferred => return Ok(()),
        (PREFERRED | UNCLEAN, Some(leader)) => (
            ResponseError::ElectionNotNeeded,
            format!("{leader} leads the partition"),
        ),
        (PREFERRED, None) => (
            ResponseError::PreferredLeaderNotAvailable,
            "the partition has no leader: most of its replicas are down".to_owned(),
        ),
        (UNCLEAN, None) => (
            ResponseError::EligibleLeadersNotAvailable,
            "the partition has no leader: start its nodes. If their disks are lost, `chronik-dev \
             repair` shows what can be saved"
                .to_owned(),
        ),
        _ => (
            ResponseError::InvalidRequest,
            format!("unknown election type {kind}"),
        ),
    };
    Err(ApiError::new(code, message))
}

/// Groups the answers by topic. A request for all partitions gets only those whose leader had to
/// change.
fn respond(request: &ElectLeadersRequest, answers: &[(Requested, Answer)]) -> ElectLeadersResponse {
    let is_needless = |answer: &Answer| {
        let code = answer.as_ref().err().map(|error| error.code);
        code == Some(ResponseError::ElectionNotNeeded)
    };
    let topics = answers
        .chunk_by(|((one, _), _), ((other, _), _)| one == other)
        .map(|answers| {
            let is_shown =
                |answer: &Answer| request.topic_partitions.is_some() || !is_needless(answer);
            let results = answers
                .iter()
                .filter(|(_, answer)| is_shown(answer))
                .map(|((_, index), answer)| result(*index, answer));
            ReplicaElectionResult::default()
                .with_topic(answers[0].0.0.clone())
                .with_partition_result(results.collect())
        });
    let code = match request.election_type {
        PREFERRED | UNCLEAN => 0,
        _ => ResponseError::InvalidRequest.code(),
    };
    ElectLeadersResponse::default()
        .with_error_code(code)
        .with_replica_election_results(topics.collect())
}

fn result(index: i32, answer: &Answer) -> PartitionResult {
    let result = PartitionResult::default().with_partition_id(index);
    match answer {
        Ok(()) => result.with_error_message(None),
        Err(error) => result
            .with_error_code(error.code.code())
            .with_error_message(Some(text(&*error.message))),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiKey;
    use kafka_protocol::messages::elect_leaders_request::TopicPartitions;

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn name(topic: &str) -> TopicName {
        TopicName(text(topic))
    }

    fn request(topic: &str, partitions: &[i32]) -> ElectLeadersRequest {
        let topic = TopicPartitions::default()
            .with_topic(name(topic))
            .with_partitions(partitions.to_vec());
        ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]))
    }

    fn code(answer: Answer) -> i16 {
        answer.err().map_or(0, |error| error.code.code())
    }

    /// The preferred leader is node 1.
    fn check(kind: i8, leader: Option<u64>) -> Answer {
        check_needed(kind, leader.map(NodeId), NodeId(1))
    }

    #[test]
    fn a_preferred_leader_election_is_accepted_only_if_a_non_preferred_replica_leads() {
        assert_eq!(code(check(PREFERRED, Some(2))), 0);
        assert_eq!(code(check(PREFERRED, Some(1))), 84);
        assert_eq!(code(check(PREFERRED, None)), 80);
    }

    #[test]
    fn unclean_and_unknown_election_types_are_rejected() {
        assert_eq!(code(check(UNCLEAN, Some(2))), 84);
        let error = check(UNCLEAN, None).unwrap_err();
        assert_eq!(error.code.code(), 83);
        assert!(error.message.contains("`chronik-dev repair`"), "{error}");
        assert_eq!(code(check(2, Some(2))), 42);
    }

    #[test]
    fn elect_leaders_picks_the_first_replica_of_a_partition_as_its_preferred_leader() {
        let mut fixture = Fixture::new();
        let id = fixture.topic("a", 2);
        let find = |topic, index| find(&fixture.image, &(name(topic), index));
        let second = (GroupId::partition(id, 1), NodeId(2));
        assert_eq!(find("a", 1), Ok(second));
        for (topic, index) in [("a", 2), ("a", -1), ("b", 0)] {
            assert_eq!(code(find(topic, index).map(drop)), 3, "{topic}/{index}");
        }
    }

    #[test]
    fn elect_leaders_with_a_null_topic_list_applies_to_all_partitions() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 2);
        fixture.topic("b", 1);
        let all = ElectLeadersRequest::default().with_topic_partitions(None);
        let found = requested(&fixture.image, &all);
        assert_eq!(found, [(name("a"), 0), (name("a"), 1), (name("b"), 0)]);
        let some = requested(&fixture.image, &request("a", &[7, 1]));
        assert_eq!(some, [(name("a"), 7), (name("a"), 1)]);
        let none = ElectLeadersRequest::default().with_topic_partitions(Some(Vec::new()));
        assert_eq!(requested(&fixture.image, &none), []);
    }

    fn answers() -> Vec<(Requested, Answer)> {
        vec![
            ((name("a"), 0), Ok(())),
            ((name("a"), 1), check(PREFERRED, Some(1))),
            ((name("b"), 0), check(PREFERRED, Some(1))),
        ]
    }

    #[test]
    fn elect_leaders_for_all_partitions_omits_unchanged_partitions_from_the_response() {
        let counts = |request: &ElectLeadersRequest| -> Vec<usize> {
            let topics = respond(request, &answers()).replica_election_results;
            topics
                .iter()
                .map(|topic| topic.partition_result.len())
                .collect()
        };
        let all = ElectLeadersRequest::default().with_topic_partitions(None);
        assert_eq!(counts(&all), [1, 0]);
        assert_eq!(counts(&request("a", &[0, 1])), [2, 1]);
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        encodes_at_all_versions(ApiKey::ElectLeaders, |version| {
            let kind = if version > 0 { 7 } else { PREFERRED };
            let request = request("a", &[0, 1]).with_election_type(kind);
            vec![respond(&request, &answers()).into()]
        });
    }
}

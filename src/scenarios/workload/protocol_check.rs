//! Checks that each response fits its request.
//!
//! The clients of a scenario would skip an invalid response, or its extra parts, and try again. Real
//! clients do not: Java's consumer delivers the records of a partition that is listed twice, and starts
//! again from the beginning if OffsetFetch leaves a partition out.

use std::net::SocketAddr;
use std::sync::{Arc, Once, OnceLock};

use chronik_client::ClientError;
use chronik_client::profiles::ResponseObserver;
use chronik_protocol::assign;
use kafka_protocol::messages::{
    JoinGroupRequest, JoinGroupResponse, MetadataRequest, MetadataResponse, OffsetFetchRequest,
    OffsetFetchResponse, RequestKind, ResponseKind, TopicName,
};

use super::Recorder;

/// The topic and index of each partition of a message, sorted. The generated types of the protocol have
/// no common trait, so the arguments name the fields.
macro_rules! partitions {
    ($topics:expr, $name:ident, $partitions:ident $(, $index:ident)?) => {{
        let topics = $topics.iter().flat_map(|topic| {
            let partitions = topic.$partitions.iter().map(|partition| (*partition)$(.$index)?);
            partitions.map(|index| (topic.$name.as_str(), index))
        });
        let mut partitions: Vec<Partition<'_>> = topics.collect();
        partitions.sort_unstable();
        partitions
    }};
}

type Partition<'a> = (&'a str, i32);

/// Checks each response against the Kafka protocol. The first invalid response is recorded as
/// a failure of the scenario.
pub fn protocol_check(recorder: &Recorder) -> Arc<dyn ResponseObserver> {
    Arc::new(ProtocolCheck {
        recorder: recorder.clone(),
        first: Once::new(),
        cluster_id: OnceLock::new(),
    })
}

#[derive(Debug)]
struct ProtocolCheck {
    recorder: Recorder,
    first: Once,
    cluster_id: OnceLock<String>,
}

impl ResponseObserver for ProtocolCheck {
    fn observe(
        &self,
        broker: SocketAddr,
        request: &RequestKind,
        result: Result<&ResponseKind, &ClientError>,
    ) {
        let checked = result.map(|response| {
            check(request, response)?;
            check_cluster_id(&self.cluster_id, response)
        });
        let error = match checked {
            Ok(Err(why)) => ClientError::malformed(broker, why).to_string(),
            Err(error @ ClientError::Malformed { .. }) => error.to_string(),
            Ok(Ok(())) | Err(_) => return,
        };
        let record = || {
            self.recorder
                .record_failed_check("each response fits its request", error);
        };
        self.first.call_once(record);
    }
}

/// The first Metadata response sets `known`. Apache Kafka's cluster id never changes (KIP-78).
fn check_cluster_id(known: &OnceLock<String>, response: &ResponseKind) -> Result<(), String> {
    let ResponseKind::Metadata(MetadataResponse {
        cluster_id: Some(id),
        ..
    }) = response
    else {
        return Ok(());
    };
    let first = known.get_or_init(|| id.to_string());
    if first == id.as_str() {
        return Ok(());
    }
    Err(format!(
        "Metadata has the cluster id {id}, but an earlier one had {first}"
    ))
}

fn check(request: &RequestKind, response: &ResponseKind) -> Result<(), String> {
    match (request, response) {
        // A broker that throttles a consumer leaves partitions out (KIP-219).
        (RequestKind::Fetch(request), ResponseKind::Fetch(response)) => no_others(
            "Fetch",
            &partitions!(request.topics, topic, partitions, partition),
            &partitions!(response.responses, topic, partitions, partition_index),
        ),
        (RequestKind::Produce(request), ResponseKind::Produce(response)) => same(
            "Produce",
            &partitions!(request.topic_data, name, partition_data, index),
            &partitions!(response.responses, name, partition_responses, index),
        ),
        (RequestKind::OffsetCommit(request), ResponseKind::OffsetCommit(response)) => same(
            "OffsetCommit",
            &partitions!(request.topics, name, partitions, partition_index),
            &partitions!(response.topics, name, partitions, partition_index),
        ),
        (RequestKind::TxnOffsetCommit(request), ResponseKind::TxnOffsetCommit(response)) => same(
            "TxnOffsetCommit",
            &partitions!(request.topics, name, partitions, partition_index),
            &partitions!(response.topics, name, partitions, partition_index),
        ),
        (RequestKind::AddPartitionsToTxn(request), ResponseKind::AddPartitionsToTxn(response)) => {
            same(
                "AddPartitionsToTxn",
                &partitions!(request.v3_and_below_topics, name, partitions),
                &partitions!(
                    response.results_by_topic_v3_and_below,
                    name,
                    results_by_partition,
                    partition_index
                ),
            )
        }
        (RequestKind::Metadata(request), ResponseKind::Metadata(response)) => {
            check_topics(request, response)
        }
        (RequestKind::OffsetFetch(request), ResponseKind::OffsetFetch(response))
            if response.error_code == 0 =>
        {
            check_offsets(request, response)
        }
        (RequestKind::JoinGroup(request), ResponseKind::JoinGroup(response))
            if response.error_code == 0 =>
        {
            check_join(request, response)
        }
        (_, ResponseKind::SyncGroup(response)) if response.error_code == 0 => {
            let assigned = assign::assigned_partitions(response.assignment.clone(), "");
            assigned
                .map(drop)
                .map_err(|error| format!("SyncGroup: {error}"))
        }
        _ => Ok(()),
    }
}

/// The response lists each requested topic once, and no others. An empty list is not checked.
fn check_topics(request: &MetadataRequest, response: &MetadataResponse) -> Result<(), String> {
    let asked = request.topics.iter().flatten().map(|topic| &topic.name);
    let listed = response.topics.iter().map(|topic| &topic.name);
    let asked = sorted_names(asked);
    let listed = sorted_names(listed);
    if asked.is_empty() || asked == listed {
        return Ok(());
    }
    Err(format!("Metadata for {asked:?} lists {listed:?}"))
}

fn sorted_names<'a>(names: impl Iterator<Item = &'a Option<TopicName>>) -> Vec<&'a str> {
    let mut names: Vec<&str> = names.flatten().map(|name| name.as_str()).collect();
    names.sort_unstable();
    names
}

/// The clients of a scenario commit no leader epoch. With an invented one, Java's consumer would wait for
/// a leader of that epoch (KIP-320).
fn check_offsets(
    request: &OffsetFetchRequest,
    response: &OffsetFetchResponse,
) -> Result<(), String> {
    if let Some(topics) = &request.topics {
        same(
            "OffsetFetch",
            &partitions!(topics, name, partition_indexes),
            &partitions!(response.topics, name, partitions, partition_index),
        )?;
    }
    let mut offsets = response.topics.iter().flat_map(|topic| &topic.partitions);
    match offsets.find(|offset| {
        offset.error_code == 0 && offset.committed_offset >= 0 && offset.committed_leader_epoch >= 0
    }) {
        Some(offset) => Err(format!(
            "OffsetFetch returns leader epoch {}, but none was committed",
            offset.committed_leader_epoch
        )),
        None => Ok(()),
    }
}

fn check_join(request: &JoinGroupRequest, response: &JoinGroupResponse) -> Result<(), String> {
    for member in &response.members {
        assign::subscribed_topics(member.metadata.clone())
            .map_err(|error| format!("JoinGroup: {error}"))?;
    }
    let chosen = response.protocol_name.as_deref().unwrap_or_default();
    if request
        .protocols
        .iter()
        .any(|offered| offered.name.as_str() == chosen)
    {
        return Ok(());
    }
    Err(format!(
        "JoinGroup selects the protocol {chosen:?}, which the member did not offer"
    ))
}

fn same(api: &str, asked: &[Partition<'_>], listed: &[Partition<'_>]) -> Result<(), String> {
    no_others(api, asked, listed)?;
    match asked.iter().find(|partition| !listed.contains(partition)) {
        Some((topic, index)) => Err(format!("{api} lacks {topic}-{index}")),
        None => Ok(()),
    }
}

fn no_others(api: &str, asked: &[Partition<'_>], listed: &[Partition<'_>]) -> Result<(), String> {
    if let Some((topic, index)) = listed.iter().find(|partition| !asked.contains(partition)) {
        return Err(format!(
            "{api} lists {topic}-{index}, which was not requested"
        ));
    }
    match listed.windows(2).find(|pair| pair[0] == pair[1]) {
        Some([(topic, index), _]) => Err(format!("{api} lists {topic}-{index} twice")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use chronik_client::admin::topic_name;
    use chronik_client::consumer::{FetchOptions, Position, fetch_request};
    use chronik_client::group::{Membership, offsets};
    use chronik_client::producer::{Acks, produce_request};
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
    use kafka_protocol::messages::{FetchResponse, OffsetCommitResponse, ProduceResponse};
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    const SOON: std::time::Duration = std::time::Duration::from_secs(1);

    fn error(request: impl Into<RequestKind>, response: impl Into<ResponseKind>) -> Option<String> {
        check(&request.into(), &response.into()).err()
    }

    #[test]
    fn the_protocol_check_rejects_a_fetch_response_with_an_unrequested_partition() {
        let fetched = |topic, indexes: &[i32]| {
            let options = FetchOptions {
                bytes: 1,
                wait: SOON,
                most: 1,
            };
            let request = fetch_request(
                "t",
                &[Position {
                    partition: 0,
                    offset: 0,
                }],
                options,
            );
            let partitions = indexes
                .iter()
                .map(|index| PartitionData::default().with_partition_index(*index));
            let topic = FetchableTopicResponse::default()
                .with_topic(topic_name(topic))
                .with_partitions(partitions.collect());
            error(
                request,
                FetchResponse::default().with_responses(vec![topic]),
            )
        };
        assert_eq!((fetched("t", &[0]), fetched("t", &[])), (None, None));
        assert_eq!(fetched("t", &[0, 0]).unwrap(), "Fetch lists t-0 twice");
        assert!(
            fetched("t", &[0, 1])
                .unwrap()
                .contains("t-1, which was not")
        );
        assert!(fetched("u", &[0]).unwrap().contains("u-0, which was not"));
    }

    #[test]
    fn the_protocol_check_rejects_a_response_that_omits_a_requested_partition() {
        let produce = produce_request("t", [(0, bytes::Bytes::new())], Acks::All, SOON);
        assert_eq!(
            error(produce, ProduceResponse::default()).unwrap(),
            "Produce lacks t-0"
        );
        let commit = offsets::commit_request("g", &Membership::default(), "t", &[(1, 5)].into());
        assert_eq!(
            error(commit, OffsetCommitResponse::default()).unwrap(),
            "OffsetCommit lacks t-1"
        );
        let fetched = |code| {
            error(
                offsets::fetch_request("g", "t", &[2]),
                OffsetFetchResponse::default().with_error_code(code),
            )
        };
        assert_eq!(fetched(0).unwrap(), "OffsetFetch lacks t-2");
        assert_eq!(fetched(16), None);
    }

    #[test]
    fn the_check_fails_if_join_group_selects_an_assignor_that_the_member_did_not_offer() {
        let joined = |chosen| {
            let offered =
                JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
            error(
                JoinGroupRequest::default().with_protocols(vec![offered]),
                JoinGroupResponse::default()
                    .with_protocol_name(Some(StrBytes::from_static_str(chosen))),
            )
        };
        assert_eq!(joined("range"), None);
        assert!(joined("sticky").is_some());
    }

    #[test]
    fn the_protocol_check_fails_on_a_malformed_consumer_group_assignment_or_subscription() {
        use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
        use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
        let synced = |bytes| {
            error(
                SyncGroupRequest::default(),
                SyncGroupResponse::default().with_assignment(bytes::Bytes::from_static(bytes)),
            )
        };
        assert_eq!(synced(b""), None);
        assert!(synced(b"\0\x01\x7f\xff").is_some());
        let joined =
            JoinGroupResponse::default().with_members(vec![JoinGroupResponseMember::default()]);
        assert!(
            error(JoinGroupRequest::default(), joined)
                .unwrap()
                .contains("a subscription")
        );
    }

    #[test]
    fn the_protocol_check_rejects_a_metadata_response_with_missing_or_extra_topics() {
        use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
        use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
        let listed = |names: &[&str]| {
            let asked = MetadataRequestTopic::default().with_name(Some(topic_name("t")));
            let topic =
                |name: &&str| MetadataResponseTopic::default().with_name(Some(topic_name(name)));
            error(
                MetadataRequest::default().with_topics(Some(vec![asked])),
                MetadataResponse::default().with_topics(names.iter().map(topic).collect()),
            )
        };
        assert_eq!(listed(&["t"]), None);
        for wrong in [&[][..], &["t", "t"], &["t", "u"]] {
            assert!(listed(wrong).is_some(), "{wrong:?}");
        }
    }

    #[test]
    fn the_protocol_check_fails_if_the_cluster_id_changes_between_metadata_responses() {
        let known = OnceLock::new();
        let is_valid = |id: Option<&'static str>| {
            let response =
                MetadataResponse::default().with_cluster_id(id.map(StrBytes::from_static_str));
            check_cluster_id(&known, &response.into()).is_ok()
        };
        let ids = [None, Some("a"), Some("a"), Some("b")];
        assert_eq!(ids.map(is_valid), [true, true, true, false]);
    }
}

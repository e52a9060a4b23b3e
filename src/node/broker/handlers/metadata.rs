//! Metadata (3): topics, partitions and their leaders, from local state. Creates missing topics if
//! the client and the cluster allow it.
//!
//! The handler waits for at most a second if it creates a topic, and briefly during a failover. A
//! partition without a leader is reported with its last known leader epoch: clients get stuck if the
//! epoch of a partition decreases, or if one epoch has two leaders (KIP-320).

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::{GroupId, TopicId, defaults};
use chronik_protocol::topic::check_name;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};

use super::checks::{check_new_name, cluster_operations, topic_operations};
use super::view::ClusterView;
use super::{HandlerContext, text};
use crate::cluster::{ApiError, CreateMode, NewTopic, create_topics, wait_for_failover};
use crate::metadata::{MetadataImage, PartitionImage, TopicImage};
use crate::planted_bugs;

/// The last version in which an empty list requests all topics. Later versions use null.
const EMPTY_MEANS_ALL: i16 = 0;
/// Versions that report the allowed operations on the cluster.
const CLUSTER_OPERATIONS: std::ops::RangeInclusive<i16> = 8..=10;
/// The first version that reports the allowed operations on a topic.
const TOPIC_OPERATIONS: i16 = 8;
/// The first version in which a topic name may be null.
const NULL_NAMES: i16 = 12;

/// The error to report for each topic that had to be created. As in Kafka, the first response never has the topic.
type Created = BTreeMap<String, ResponseError>;

/// Handles Metadata: returns the brokers and topics that this node knows. First auto-creates missing topics, if that is
/// allowed. A topic that is still missing gets an error code.
pub(crate) async fn handle(
    cx: &HandlerContext,
    version: i16,
    request: &MetadataRequest,
) -> MetadataResponse {
    let created = match to_create(cx, request) {
        names if names.is_empty() => Created::new(),
        names => create(cx, names).await,
    };
    wait_for_failover(&cx.cluster, &named_partitions(&cx.cluster.image(), request)).await;
    respond(&ClusterView::of(&cx.cluster), version, request, &created)
}

/// Empty for a request for all topics. Tools poll with that, and want to see a partition without a leader.
fn named_partitions(image: &MetadataImage, request: &MetadataRequest) -> Vec<GroupId> {
    let topics: BTreeMap<_, _> = request
        .topics
        .iter()
        .flatten()
        .filter_map(|requested| match requested_name(requested) {
            Some(name) => image.topic(name),
            None => image.topic_by_id(TopicId(requested.topic_id)),
        })
        .map(|topic| (topic.id, topic))
        .collect();
    topics
        .values()
        .flat_map(|topic| (0..topic.partitions.len() as u32).map(|index| topic.group(index)))
        .collect()
}

fn to_create(cx: &HandlerContext, request: &MetadataRequest) -> BTreeSet<String> {
    let allowed = cx.cluster.spec().settings.auto_create_topics();
    if !(allowed && request.allow_auto_topic_creation) {
        return BTreeSet::new();
    }
    missing(&cx.cluster.image(), request)
}

/// The requested topics that do not exist and may be created.
fn missing(image: &MetadataImage, request: &MetadataRequest) -> BTreeSet<String> {
    request
        .topics
        .iter()
        .flatten()
        .filter_map(|topic| Some(requested_name(topic)?.to_string()))
        .filter(|name| !name.starts_with("__"))
        .filter(|name| image.topic(name).is_none() && check_name(name).is_ok())
        .collect()
}

/// The name of a topic that is requested by name. Java sends an empty name beside an id.
fn requested_name(topic: &MetadataRequestTopic) -> Option<&TopicName> {
    topic.name.as_ref().filter(|_| topic.topic_id.is_nil())
}

async fn create(cx: &HandlerContext, names: BTreeSet<String>) -> Created {
    let image = cx.cluster.image();
    let mut created = Created::new();
    let mut wanted = Vec::new();
    for name in names {
        match check_new_name(&image, &name) {
            Ok(()) => wanted.push(name),
            Err(error) => drop(created.insert(name, error.code)),
        }
    }
    let topics = wanted.iter().map(|name| with_defaults(name)).collect();
    let wait = defaults::AUTO_CREATE_WAIT;
    let answers = create_topics(&cx.cluster, topics, wait, CreateMode::Create)
        .await
        .into_iter()
        .map(|answer| {
            answer.map_or_else(
                |error| retriable(&error),
                |_| cx.cluster.spec().settings.auto_create_error(),
            )
        });
    created.extend(wanted.into_iter().zip(answers));
    created
}

fn with_defaults(name: &str) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions: None,
        replication_factor: None,
        assignments: None,
        configs: BTreeMap::new(),
    }
}

/// The error for a topic that could not be created. It is retriable if a retry may succeed.
fn retriable(error: &ApiError) -> ResponseError {
    match error.code {
        permanent @ (ResponseError::InvalidTopicException
        | ResponseError::InvalidPartitions
        | ResponseError::InvalidReplicationFactor
        | ResponseError::PolicyViolation) => permanent,
        _ => ResponseError::LeaderNotAvailable,
    }
}

fn respond(
    view: &ClusterView<'_>,
    version: i16,
    request: &MetadataRequest,
    created: &Created,
) -> MetadataResponse {
    let topics = TopicResponseBuilder {
        view,
        version,
        operations: topic_operations(request.include_topic_authorized_operations),
    };
    let mut brokers = view.brokers();
    if planted_bugs::hides_brokers(view.spec, view.live.len()) {
        brokers.clear();
    }
    let named_topics = request.topics.as_ref().map_or(0, Vec::len);
    let brokers = brokers.into_iter().map(|endpoint| {
        MetadataResponseBroker::default()
            .with_node_id(endpoint.id)
            .with_host(endpoint.host)
            .with_port(planted_bugs::reported_port(endpoint.port, named_topics))
    });
    let mut response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(view.cluster_id()))
        .with_controller_id(view.controller())
        .with_topics(topics.answer(request, created));
    if CLUSTER_OPERATIONS.contains(&version) {
        response.cluster_authorized_operations =
            cluster_operations(request.include_cluster_authorized_operations);
    }
    response
}

struct TopicResponseBuilder<'a> {
    view: &'a ClusterView<'a>,
    version: i16,
    operations: i32,
}

impl TopicResponseBuilder<'_> {
    fn answer(&self, request: &MetadataRequest, created: &Created) -> Vec<MetadataResponseTopic> {
        match &request.topics {
            Some(requested) if !(requested.is_empty() && self.version <= EMPTY_MEANS_ALL) => {
                let mut seen = BTreeSet::new();
                requested
                    .iter()
                    .filter(|topic| seen.insert((requested_name(topic), topic.topic_id)))
                    .map(|requested| self.one(requested, created))
                    .collect()
            }
            _ => self
                .view
                .image
                .topics
                .values()
                .map(|topic| self.found(topic))
                .collect(),
        }
    }

    fn one(&self, requested: &MetadataRequestTopic, created: &Created) -> MetadataResponseTopic {
        match requested_name(requested) {
            Some(name) => self.by_name(name, created),
            None => self.by_id(requested),
        }
    }

    fn by_name(&self, name: &TopicName, created: &Created) -> MetadataResponseTopic {
        let image = &self.view.image;
        match (image.topic(name), created.get(name.as_str())) {
            (Some(topic), None) => self.found(topic),
            (_, Some(error)) => self.error(*error).with_name(Some(name.clone())),
            (None, None) => {
                let error = match check_name(name) {
                    Ok(()) => ResponseError::UnknownTopicOrPartition,
                    Err(_) => ResponseError::InvalidTopicException,
                };
                self.error(error).with_name(Some(name.clone()))
            }
        }
    }

    fn by_id(&self, requested: &MetadataRequestTopic) -> MetadataResponseTopic {
        if let Some(topic) = self.view.image.topic_by_id(TopicId(requested.topic_id)) {
            return self.found(topic);
        }
        let no_name = (self.version < NULL_NAMES).then(TopicName::default);
        MetadataResponseTopic::default()
            .with_error_code(ResponseError::UnknownTopicId.code())
            .with_name(no_name)
            .with_topic_id(requested.topic_id)
    }

    fn error(&self, error: ResponseError) -> MetadataResponseTopic {
        self.empty_topic().with_error_code(error.code())
    }

    fn empty_topic(&self) -> MetadataResponseTopic {
        let topic = MetadataResponseTopic::default();
        if self.version < TOPIC_OPERATIONS {
            return topic;
        }
        topic.with_topic_authorized_operations(self.operations)
    }

    fn found(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let partitions = (0..).zip(&topic.partitions);
        self.empty_topic()
            .with_name(Some(TopicName(text(&*topic.name))))
            .with_topic_id(topic.id.0)
            .with_is_internal(topic.is_internal())
            .with_partitions(
                partitions
                    .map(|(index, partition)| self.partition(topic, index, partition))
                    .collect(),
            )
    }

    fn partition(
        &self,
        topic: &TopicImage,
        index: u32,
        partition: &PartitionImage,
    ) -> MetadataResponsePartition {
        let leader = self.view.leader(topic, index);
        let replicas = planted_bugs::reported_replicas(self.view.spec, &partition.replicas);
        let replicas = replicas.iter().copied();
        let offline = replicas.clone().filter(|node| !self.view.is_live(*node));
        MetadataResponsePartition::default()
            .with_error_code(leader.error.map_or(0, |error| error.code()))
            .with_partition_index(index as i32)
            .with_leader_id(leader.leader)
            .with_leader_epoch(leader.epoch)
            .with_isr_nodes(leader.isr)
            .with_offline_replicas(self.view.broker_ids(offline))
            .with_replica_nodes(self.view.broker_ids(replicas))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{ApiKey, ResponseKind};

    use super::super::fixture::{Fixture, encodes_at_all_versions};
    use super::*;

    fn asks(names: &[&'static str]) -> MetadataRequest {
        let topics = names
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(text(*name)))));
        MetadataRequest::default().with_topics(Some(topics.collect()))
    }

    fn answer(fixture: &Fixture, request: &MetadataRequest) -> MetadataResponse {
        respond(&fixture.view(), 12, request, &Created::new())
    }

    #[test]
    fn a_topic_that_is_requested_twice_is_listed_once() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 3);
        assert_eq!(answer(&fixture, &asks(&["a", "b", "a"])).topics.len(), 2);
    }

    #[test]
    fn the_response_can_be_encoded_in_every_api_version() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 3);
        fixture.topic("__consumer_offsets", 1);
        let created = Created::from([
            ("late".to_owned(), ResponseError::LeaderNotAvailable),
            ("new".to_owned(), ResponseError::UnknownTopicOrPartition),
        ]);
        let names = asks(&["a", "nope", "a/b", "late", "new"])
            .with_include_cluster_authorized_operations(true)
            .with_include_topic_authorized_operations(true);
        let every = MetadataRequest::default().with_topics(None);
        let by_id = MetadataRequestTopic::default()
            .with_name(None)
            .with_topic_id(TopicId::random().0);
        let unknown_id = MetadataRequest::default().with_topics(Some(vec![by_id]));
        encodes_at_all_versions(ApiKey::Metadata, |version| {
            let mut requests = vec![&names, &every];
            if version >= 10 {
                requests.push(&unknown_id);
            }
            requests
                .into_iter()
                .map(|request| respond(&fixture.view(), version, request, &created))
                .map(ResponseKind::Metadata)
                .collect()
        });
    }

    #[test]
    fn a_metadata_request_with_a_null_topic_list_returns_all_topics() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        fixture.topic("__consumer_offsets", 1);
        let count = |version, topics| {
            let request = MetadataRequest::default().with_topics(topics);
            respond(&fixture.view(), version, &request, &Created::new())
                .topics
                .len()
        };
        assert_eq!(count(1, None), 2);
        assert_eq!(count(1, Some(Vec::new())), 0);
        assert_eq!(count(0, Some(Vec::new())), 2);
    }

    #[test]
    fn unknown_and_invalid_topic_names_get_kafkas_error_codes() {
        let fixture = Fixture::new();
        let codes: Vec<i16> = answer(&fixture, &asks(&["nope", "a/b", ""]))
            .topics
            .iter()
            .map(|topic| topic.error_code)
            .collect();
        assert_eq!(codes, [3, 17, 17]);
    }

    #[test]
    fn metadata_reports_the_last_leader_epoch_of_a_leaderless_partition() {
        let mut fixture = Fixture::new();
        let id = fixture.topic("a", 2);
        fixture.kill(1);
        let answer = answer(&fixture, &asks(&["a"]));
        assert_eq!(answer.brokers.len(), 2);
        let topic = &answer.topics[0];
        assert_eq!((topic.error_code, topic.topic_id), (0, id.0));
        let [orphan, led] = &topic.partitions[..] else {
            panic!("two partitions")
        };
        assert_eq!((orphan.error_code, orphan.leader_id.0), (5, -1));
        assert_eq!(orphan.leader_epoch, 7);
        assert_eq!(orphan.offline_replicas, [1]);
        assert_eq!(
            (led.error_code, led.leader_id.0, led.leader_epoch),
            (0, 2, 7)
        );
    }

    #[test]
    fn a_metadata_request_by_topic_id_returns_the_name_of_that_topic() {
        let mut fixture = Fixture::new();
        let id = fixture.topic("a", 1);
        let stranger = TopicId::random();
        for name in [None, Some(TopicName::default()), Some(TopicName(text("b")))] {
            let by = |id: TopicId| {
                let requested = MetadataRequestTopic::default()
                    .with_name(name.clone())
                    .with_topic_id(id.0);
                let request = MetadataRequest::default().with_topics(Some(vec![requested]));
                assert!(missing(&fixture.image, &request).is_empty());
                answer(&fixture, &request).topics.remove(0)
            };
            assert_eq!(by(id).name.unwrap().as_str(), "a");
            let unknown = by(stranger);
            assert_eq!(unknown.error_code, 100);
            assert_eq!((unknown.name, unknown.topic_id), (None, stranger.0));
        }
    }

    #[test]
    fn only_missing_topics_with_valid_names_are_auto_created() {
        let mut fixture = Fixture::new();
        fixture.topic("a", 1);
        let request = asks(&["a", "b", "b", "c/d", "__consumer_offsets"]);
        let missing: Vec<String> = missing(&fixture.image, &request).into_iter().collect();
        assert_eq!(missing, ["b"]);
    }

    #[test]
    fn topic_auto_creation_maps_transient_errors_to_leader_not_available() {
        let judge = |code| retriable(&ApiError::new(code, "")).code();
        assert_eq!(judge(ResponseError::RequestTimedOut), 5);
        assert_eq!(judge(ResponseError::TopicAlreadyExists), 5);
        assert_eq!(judge(ResponseError::NotController), 5);
        assert_eq!(judge(ResponseError::InvalidTopicException), 17);
    }
}

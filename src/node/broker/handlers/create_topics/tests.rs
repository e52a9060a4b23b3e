use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopicConfig,
};
use kafka_protocol::messages::{ApiKey, BrokerId, ResponseKind, TopicName};

use super::super::fixture::{Fixture, encodes_at_all_versions};
use super::*;

fn topic(name: &str) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
}

fn with_config(name: &str, value: Option<&str>) -> CreatableTopic {
    let config = CreatableTopicConfig::default()
        .with_name(text(name))
        .with_value(value.map(text));
    topic("a").with_configs(vec![config])
}

fn assigned(assignments: &[(i32, &[i32])]) -> CreatableTopic {
    let assignments = assignments.iter().map(|(index, brokers)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(*index)
            .with_broker_ids(brokers.iter().copied().map(BrokerId).collect())
    });
    topic("a").with_assignments(assignments.collect())
}

fn plan_all(topics: Vec<CreatableTopic>) -> Vec<Result<NewTopic, ApiError>> {
    let mut fixture = Fixture::new();
    fixture.topic("old", 10);
    let request = CreateTopicsRequest::default().with_topics(topics);
    plan(&fixture.spec, &fixture.image, &request)
}

fn plan_one(topic: CreatableTopic) -> Result<NewTopic, ApiError> {
    plan_all(vec![topic]).remove(0)
}

fn refused(topic: CreatableTopic) -> (i16, String) {
    let error = plan_one(topic).unwrap_err();
    (error.code.code(), error.message)
}

#[test]
fn the_create_topics_response_can_be_encoded_in_every_api_version() {
    let mut fixture = Fixture::new();
    fixture.topic("a", 2);
    let request = CreateTopicsRequest::default().with_topics(vec![topic("a"), topic("b")]);
    encodes_at_all_versions(ApiKey::CreateTopics, |version| {
        let answers = vec![
            Ok(Arc::clone(&fixture.image.topics["a"])),
            Err(ApiError::new(ResponseError::InvalidConfig, "words")),
        ];
        let answer = respond(&fixture.view(), version, &request, answers);
        vec![ResponseKind::CreateTopics(answer)]
    });
}

#[test]
fn the_create_topics_response_describes_the_new_topic() {
    let mut fixture = Fixture::new();
    let id = fixture.topic("a", 2);
    fixture.config("a", "retention.ms", "5");
    let request = CreateTopicsRequest::default().with_topics(vec![topic("a")]);
    let answers = vec![Ok(Arc::clone(&fixture.image.topics["a"]))];
    let result = respond(&fixture.view(), 7, &request, answers)
        .topics
        .remove(0);
    assert_eq!((result.error_code, result.error_message), (0, None));
    assert_eq!((result.num_partitions, result.replication_factor), (2, 3));
    assert_eq!(result.topic_id, id.0);
    let configs = result.configs.unwrap();
    let retention = configs
        .iter()
        .find(|one| &*one.name == "retention.ms")
        .unwrap();
    assert_eq!(retention.value.as_deref(), Some("5"));
    assert_eq!(retention.config_source, 1);
    let policy = configs
        .iter()
        .find(|one| &*one.name == "cleanup.policy")
        .unwrap();
    assert_eq!(
        (policy.value.as_deref(), policy.config_source),
        (Some("delete"), 5)
    );
}

#[test]
fn a_partition_count_or_replication_factor_of_minus_one_selects_the_default() {
    let new = plan_one(topic("a")).unwrap();
    assert_eq!((new.partitions, new.replication_factor), (None, None));
    let new = plan_one(topic("a").with_num_partitions(4).with_replication_factor(2)).unwrap();
    assert_eq!((new.partitions, new.replication_factor), (Some(4), Some(2)));
}

#[test]
fn existing_invalid_and_duplicate_topic_names_are_rejected() {
    assert_eq!(refused(topic("old")).0, 36);
    assert_eq!(refused(topic("..")).0, 17);
    let plans = plan_all(vec![topic("a"), topic("b"), topic("a")]);
    let codes: Vec<Option<i16>> = plans
        .iter()
        .map(|plan| plan.as_ref().err().map(|error| error.code.code()))
        .collect();
    assert_eq!(codes, [Some(42), None, Some(42)]);
}

#[test]
fn invalid_partition_counts_and_replication_factors_are_rejected() {
    for bad in [0, -2, i32::MIN] {
        assert_eq!(refused(topic("a").with_num_partitions(bad)).0, 37);
    }
    for bad in [0, -2, 4, i16::MAX] {
        let (code, message) = refused(topic("a").with_replication_factor(bad));
        assert_eq!(code, 38);
        assert!(message.contains("1 to 3"), "{message}");
    }
}

#[test]
fn create_topics_rejects_the_second_topic_if_both_together_exceed_max_partitions() {
    let (code, message) = refused(topic("a").with_num_partitions(9991));
    assert_eq!(code, 37);
    assert!(message.contains("would make 10001"), "{message}");
    assert!(message.contains("--set max.partitions=N"), "{message}");
    assert!(plan_one(topic("a").with_num_partitions(9990)).is_ok());
    let half = |name| topic(name).with_num_partitions(5000);
    let plans = plan_all(vec![half("a"), half("b")]);
    assert!(plans[0].is_ok() && plans[1].is_err());
    assert_eq!(refused(topic("a").with_num_partitions(i32::MAX)).0, 37);
}

#[test]
fn create_topics_rejects_unknown_and_invalid_configs() {
    let new = plan_one(with_config("retention.ms", Some("5"))).unwrap();
    assert_eq!(new.configs["retention.ms"], "5");
    assert_eq!(refused(with_config("retention.ms", Some("x"))).0, 40);
    assert_eq!(refused(with_config("retention.ms", None)).0, 40);
    let (code, message) = refused(with_config("no.such", Some("x")));
    assert_eq!(code, 40);
    assert_eq!(message, "unknown topic config \"no.such\"");
}

#[test]
fn create_topics_rejects_an_incomplete_or_invalid_replica_assignment() {
    let new = plan_one(assigned(&[(1, &[3, 1]), (0, &[2, 3])])).unwrap();
    let [first, second] = [vec![NodeId(2), NodeId(3)], vec![NodeId(3), NodeId(1)]];
    assert_eq!(new.assignments, Some(vec![first, second]));
    for bad in [
        assigned(&[(1, &[1])]),
        assigned(&[(0, &[1]), (0, &[2])]),
        assigned(&[(0, &[1]), (1, &[1, 2])]),
        assigned(&[(0, &[])]),
        assigned(&[(0, &[1, 1])]),
        assigned(&[(0, &[4])]),
        assigned(&[(0, &[0])]),
        assigned(&[(0, &[-1])]),
    ] {
        assert_eq!(refused(bad).0, 39);
    }
    assert_eq!(refused(assigned(&[(0, &[1])]).with_num_partitions(1)).0, 42);
}

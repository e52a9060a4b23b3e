use std::collections::BTreeMap;

use super::*;
use crate::metadata::Reassignment;

fn topic(name: &str, partitions: usize) -> TopicImage {
    let replicas = vec![NodeId(1), NodeId(2)];
    let partition = PartitionImage {
        extra_voter: None,
        replicas,
        initializer: NodeId(1),
        added_at: 0,
        loss: RecordLoss::default(),
        reassignment: Reassignment::default(),
    };
    TopicImage {
        name: name.to_owned(),
        id: TopicId::random(),
        partitions: vec![partition; partitions],
        created_at: 0,
        next_producer_id: 0,
        configs: [].into(),
    }
}

fn create_topic(image: &mut MetadataImage, topic: TopicImage) -> MetadataOutcome {
    Command::CreateTopic {
        topic,
        max_partitions: 4,
    }
    .apply(image, 7)
}

#[test]
fn creating_a_topic_with_a_taken_name_fails_until_the_existing_topic_is_deleted() {
    let mut image = MetadataImage::default();
    let orders = topic("orders", 2);
    assert_eq!(
        create_topic(&mut image, orders.clone()),
        MetadataOutcome::Done
    );
    assert_eq!(
        create_topic(&mut image, topic("orders", 1)),
        MetadataOutcome::TopicExists
    );
    let delete = Command::DeleteTopic { id: orders.id };
    assert_eq!(delete.clone().apply(&mut image, 7), MetadataOutcome::Done);
    assert_eq!(delete.apply(&mut image, 7), MetadataOutcome::NoSuchTopic);
    assert_eq!(
        create_topic(&mut image, topic("orders", 1)),
        MetadataOutcome::Done
    );
}

#[test]
fn a_new_topic_stores_the_next_unallocated_producer_id() {
    let mut image = MetadataImage::default();
    Command::AllocateProducerIds.apply(&mut image, 7);
    assert_eq!(
        create_topic(&mut image, topic("orders", 1)),
        MetadataOutcome::Done
    );
    let boundary = image.topics["orders"].next_producer_id;
    assert_eq!(boundary, PRODUCER_ID_BLOCK);
}

/// Adds partitions so that a topic that had `first` ones gets `count`.
fn grow(image: &mut MetadataImage, id: TopicId, (first, count): (usize, usize)) -> MetadataOutcome {
    let command = Command::CreatePartitions {
        topic: id,
        first,
        partitions: topic("", count - first).partitions,
        max_partitions: 6,
    };
    command.apply(image, 9)
}

#[test]
fn competing_requests_to_add_partitions_leave_the_topic_with_the_largest_valid_count() {
    let mut image = MetadataImage::default();
    let orders = topic("orders", 2);
    let id = orders.id;
    create_topic(&mut image, orders);
    assert_eq!(grow(&mut image, id, (2, 3)), MetadataOutcome::Done);
    assert_eq!(grow(&mut image, id, (2, 5)), MetadataOutcome::Done);
    let exist = MetadataOutcome::PartitionsExist { have: 5 };
    assert_eq!(grow(&mut image, id, (2, 4)), exist);
    let too_many = MetadataOutcome::TooManyPartitions { have: 5, max: 6 };
    assert_eq!(grow(&mut image, id, (5, 7)), too_many);
    let unknown = grow(&mut image, TopicId::random(), (0, 1));
    assert_eq!(unknown, MetadataOutcome::NoSuchTopic);
    let topic = &image.topics["orders"];
    assert_eq!(topic.partitions.len(), 5);
    let created_at = [0, 1, 2, 4].map(|index| topic.partition_created_at(index));
    assert_eq!(created_at, [7, 7, 9, 9]);
}

#[test]
fn alter_configs_updates_an_existing_topic_and_rejects_an_unknown_one() {
    let mut image = MetadataImage::default();
    let orders = topic("orders", 1);
    let id = orders.id;
    create_topic(&mut image, orders);
    let configs = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
    let alter = |topic| Command::AlterConfigs {
        topic,
        change: ConfigChange::Replace(configs.clone()),
    };
    let altered = alter(id).apply(&mut image, 9);
    assert_eq!(altered, MetadataOutcome::ConfigsAltered { index: 9 });
    assert_eq!(image.topics["orders"].configs, configs);
    let unknown = alter(TopicId::random()).apply(&mut image, 9);
    assert_eq!(unknown, MetadataOutcome::NoSuchTopic);
}

#[test]
fn creating_a_topic_fails_if_the_cluster_would_exceed_its_total_partition_limit() {
    let mut image = MetadataImage::default();
    assert_eq!(
        create_topic(&mut image, topic("a", 3)),
        MetadataOutcome::Done
    );
    let refused = create_topic(&mut image, topic("b", 2));
    assert_eq!(
        refused,
        MetadataOutcome::TooManyPartitions { have: 3, max: 4 }
    );
}

#[test]
fn producer_id_blocks_never_overlap() {
    let mut image = MetadataImage::default();
    let first = Command::AllocateProducerIds.apply(&mut image, 7);
    let second = Command::AllocateProducerIds.apply(&mut image, 7);
    assert_eq!(first, MetadataOutcome::ProducerIds { first: 0 });
    assert_eq!(
        second,
        MetadataOutcome::ProducerIds {
            first: PRODUCER_ID_BLOCK
        }
    );
}

#[test]
fn the_completion_of_a_superseded_partition_reassignment_is_ignored() {
    let mut image = MetadataImage::default();
    let orders = topic("orders", 1);
    let topic = orders.id;
    let partition = 0;
    create_topic(&mut image, orders);
    for (node, at) in [(3, 8), (4, 9), (3, 10)] {
        let target = Assignment {
            replicas: vec![NodeId(node)],
            extra_voter: None,
        };
        Command::Move {
            topic,
            partition,
            target,
        }
        .apply(&mut image, at);
    }
    for (version, replicas) in [(8, 4), (10, 1)] {
        Command::EndMove {
            topic,
            partition,
            version,
        }
        .apply(&mut image, version + 3);
        assert_eq!(
            image.topics["orders"].partitions[0].replicas.len(),
            replicas
        );
    }
    let cancel = Command::CancelMove { topic, partition };
    assert_eq!(cancel.apply(&mut image, 14), MetadataOutcome::NoMove);
}

#[test]
fn a_snapshot_keeps_the_deletions_that_other_nodes_may_not_know_yet() {
    let id = TopicId::random();
    let mut image = MetadataImage::default();
    image.topics.insert(TopicImage {
        name: "orders".into(),
        id,
        created_at: 1,
        next_producer_id: 0,
        partitions: Vec::new(),
        configs: BTreeMap::new(),
    });
    Command::DeleteTopic { id }.apply(&mut image, 2);

    let snapshot = serde_json::to_vec(&image).unwrap();
    let mut restarted = MetadataImage::default();
    restarted.replace_by_snapshot(serde_json::from_slice(&snapshot).unwrap());
    assert_eq!(restarted.recently_deleted[0].topic.id, id);
}

//! Tests of offsets whose topic is deleted, or deleted and created again.

use std::collections::BTreeMap;

use super::*;
use crate::metadata::{MetadataImage, TopicImage};

/// Metadata with these topics.
fn image(topics: &[(&str, TopicId)]) -> MetadataImage {
    let topic = |(name, id): &(&str, TopicId)| TopicImage {
        name: (*name).to_owned(),
        id: *id,
        created_at: 0,
        next_producer_id: 0,
        partitions: Vec::new(),
        configs: BTreeMap::new(),
    };
    MetadataImage {
        topics: topics.iter().map(topic).collect(),
        ..MetadataImage::default()
    }
}

#[test]
fn offsets_of_deleted_and_recreated_topics_are_purged() {
    let mut bench = Bench::new();
    let [gone, before, after, kept] = [0; 4].map(|_| TopicId::random());
    for (topic, id) in [("gone", gone), ("again", before), ("kept", kept)] {
        bench.commit_for(id, topic, 1);
    }
    bench.store_all();
    // A new coordinator has not checked the offsets against any metadata.
    bench.reload();
    assert!(!bench.coordinator.is_purged_at(0));
    let image = image(&[("again", after), ("kept", kept)]);
    bench.coordinator.purge_topics(&image, &mut bench.effects);
    assert!(bench.coordinator.is_purged_at(0));
    bench.store_all();
    bench.reload();
    assert_eq!(bench.offset("g", "kept", 0), Some(1));
    assert_eq!(bench.offset("g", "gone", 0), None);
    assert_eq!(bench.offset("g", "again", 0), None);
}

#[test]
fn removing_the_offsets_of_a_deleted_topic_keeps_a_new_commit_for_the_recreated_topic() {
    let mut bench = Bench::new();
    let [before, after] = [0; 2].map(|_| TopicId::random());
    bench.commit_for(before, "t", 100);
    bench.store_all();
    bench.commit_for(after, "t", 1);
    let image = image(&[("t", after)]);
    bench.coordinator.purge_topics(&image, &mut bench.effects);
    bench.store_all();
    assert_eq!(bench.offset("g", "t", 0), Some(1));
}

#[test]
fn purging_the_offsets_of_a_recreated_topic_keeps_a_pending_transactional_offset() {
    let mut bench = Bench::new();
    let mut other = Bench::new();
    let [before, after] = [0; 2].map(|_| TopicId::random());
    bench.commit_for(before, "t", 100);
    bench.store_all();
    other.commit_for(after, "t", 1);
    let record = &other.effects.writes[0].records[0];
    let record = LoggedRecord {
        transaction: Some(7),
        ..logged(record)
    };
    let replayed = bench
        .coordinator
        .replay(record, ReplayMode::CatchUp, bench.effects.now);
    replayed.unwrap();
    let image = image(&[("t", after)]);
    bench.coordinator.purge_topics(&image, &mut bench.effects);
    bench.store_all();
    bench
        .coordinator
        .end_transaction(7, TransactionResult::Commit);
    assert_eq!(bench.offset("g", "t", 0), Some(1));
}

#[test]
fn an_offset_committed_without_a_topic_id_is_kept_until_its_topic_is_recreated() {
    let mut bench = Bench::new();
    bench.commit_to("g", "t", 0, 7);
    bench.store_all();
    let [before, after] = [0; 2].map(|_| TopicId::random());
    for (id, offset) in [(before, Some(7)), (after, None)] {
        bench.reload();
        let image = image(&[("t", id)]);
        bench.coordinator.purge_topics(&image, &mut bench.effects);
        bench.store_all();
        assert_eq!(bench.offset("g", "t", 0), offset);
    }
}

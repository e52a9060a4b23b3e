use chronik_model::NodeId;

use crate::checker::findings::InvariantResult;
use crate::checker::tests::history_builder::{HistoryBuilder, NODES, copy, metadata};
use crate::checker::{Invariant, check_history};
use crate::history::{EndReason, Event, MetadataSeen, Micros, PartitionSeen, TopicDeleted};

fn result(seen: impl IntoIterator<Item = MetadataSeen>) -> InvariantResult {
    seen.into_iter()
        .map(Event::Metadata)
        .fold(HistoryBuilder::new(), HistoryBuilder::event)
        .result(Invariant::MetadataAgrees)
}

fn nodes() -> [MetadataSeen; 3] {
    [1, 2, 3].map(|node| metadata(node, 2, 4))
}

#[test]
fn the_metadata_check_passes_if_all_nodes_report_the_same_metadata() {
    assert_eq!(result(nodes()), InvariantResult::Passed);
    let [one, two, mut three] = nodes();
    three.topics[0].partitions[0].isr.reverse();
    assert_eq!(
        result([one, two, three]),
        InvariantResult::Passed,
        "lists have no order"
    );
}

#[test]
fn the_metadata_check_accepts_a_response_without_leader_epochs() {
    let [_, two, three] = nodes();
    let with = |leader| result([metadata(1, leader, -1), two.clone(), three.clone()]);
    assert_eq!(
        (with(2), with(3)),
        (InvariantResult::Passed, InvariantResult::Failed)
    );
}

#[test]
fn the_check_fails_if_all_nodes_report_a_partition_as_offline_or_under_replicated() {
    let changes: [fn(&mut PartitionSeen); 4] = [
        |partition| partition.leader = None,
        |partition| partition.error = 56,
        |partition| partition.isr = vec![NodeId(1)],
        |partition| partition.isr = vec![NodeId(1), NodeId(2)],
    ];
    for change in changes {
        let mut responses = nodes();
        for response in &mut responses {
            change(&mut response.topics[0].partitions[0]);
        }
        assert_eq!(result(responses), InvariantResult::Failed);
    }
}

#[test]
fn the_check_fails_if_a_record_has_a_higher_leader_epoch_than_the_final_metadata() {
    let mut log = copy(1, &[0]);
    log.records.epochs.clear();
    log.records.push_epoch(0, 99);
    let history = HistoryBuilder::new().acked(0, 0).event(Event::Replica(log));
    let history = nodes()
        .into_iter()
        .map(Event::Metadata)
        .fold(history, HistoryBuilder::event);
    assert_eq!(
        history.result(Invariant::MetadataAgrees),
        InvariantResult::Failed
    );
}

#[test]
fn the_check_is_unknown_if_the_metadata_response_of_a_node_is_missing() {
    assert_eq!(
        result(nodes().into_iter().take(2)),
        InvariantResult::Unknown
    );
    assert_eq!(result([]), InvariantResult::Unknown);
}

#[test]
fn the_checker_compares_only_the_latest_metadata_response_of_each_node() {
    let early = MetadataSeen {
        at: Micros(5),
        ..metadata(3, 1, 1)
    };
    assert_eq!(
        result([early].into_iter().chain(nodes())),
        InvariantResult::Passed
    );
    assert_eq!(
        result(nodes().into_iter().chain([metadata(3, 1, 4)])),
        InvariantResult::Failed
    );
    assert_eq!(
        result(nodes().into_iter().chain([metadata(3, 2, 5)])),
        InvariantResult::Failed
    );
}

#[test]
fn the_metadata_check_fails_if_a_topic_vanishes_from_all_nodes() {
    let empty = nodes().map(|seen| MetadataSeen {
        topics: Vec::new(),
        ..seen
    });
    assert_eq!(result(empty.clone()), InvariantResult::Failed);
    let deleted = Event::TopicDeleted(TopicDeleted {
        at: Micros(9),
        topic: 0,
    });
    let history = empty
        .map(Event::Metadata)
        .into_iter()
        .fold(HistoryBuilder::new(), HistoryBuilder::event);
    assert_eq!(
        history.event(deleted).result(Invariant::MetadataAgrees),
        InvariantResult::Passed
    );
}

#[test]
fn the_checker_reports_a_broker_that_is_missing_from_the_metadata_of_one_node() {
    let mut seen = nodes();
    seen[1].brokers = NODES[..2].into();
    assert_eq!(result(seen), InvariantResult::Failed);
}

#[test]
fn the_metadata_check_is_unknown_if_nodes_disagree_in_an_unfinished_run() {
    let differ = || {
        let reported = [metadata(1, 2, 4), metadata(2, 2, 4), metadata(3, 1, 3)];
        reported.map(Event::Metadata)
    };
    let healed = || {
        differ()
            .into_iter()
            .fold(HistoryBuilder::new(), HistoryBuilder::event)
    };
    let broken = || {
        differ()
            .into_iter()
            .fold(HistoryBuilder::unhealed(), HistoryBuilder::event)
    };
    let result = |history| {
        check_history(&history)
            .invariant(Invariant::MetadataAgrees)
            .result
    };
    assert_eq!(result(healed().finish()), InvariantResult::Failed);
    assert_eq!(
        result(healed().ended(EndReason::GaveUp)),
        InvariantResult::Failed
    );
    for missing_evidence in [
        healed().cut(),
        healed().ended(EndReason::Interrupted),
        broken().cut(),
        broken().finish(),
    ] {
        assert_eq!(result(missing_evidence), InvariantResult::Unknown);
    }
}

/// The result if node-1 sent a changed response before the final ones.
fn with_earlier(change: impl FnOnce(&mut MetadataSeen)) -> InvariantResult {
    let mut earlier = metadata(1, 2, 4);
    change(&mut earlier);
    result([earlier].into_iter().chain(nodes()))
}

#[test]
fn the_metadata_check_fails_on_an_invalid_response_in_the_middle_of_a_run() {
    let stale = with_earlier(|seen| seen.topics[0].partitions[0].isr.clear());
    assert_eq!(stale, InvariantResult::Passed);
    let changes: [fn(&mut MetadataSeen); 9] = [
        |seen| seen.topics[0].partitions[0].replicas.truncate(2),
        |seen| seen.topics[0].partitions[0].isr.push(NodeId(9)),
        |seen| seen.topics[0].partitions[0].isr.push(NodeId(1)),
        |seen| seen.topics[0].partitions[0].leader = Some(NodeId(9)),
        |seen| seen.topics[0].partitions[0].epoch = 5,
        |seen| seen.topics[0].partitions[1].partition = 0,
        |seen| seen.topics[0].partitions[1].partition = 7,
        |seen| seen.topics.push(seen.topics[0].clone()),
        |seen| seen.brokers.push(NodeId(1)),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        assert_eq!(
            with_earlier(change),
            InvariantResult::Failed,
            "change {number}"
        );
    }
}

#[test]
fn the_metadata_check_fails_if_one_node_lists_a_broker_that_the_others_do_not() {
    let mut seen = nodes();
    seen[1].brokers.push(NodeId(9));
    assert_eq!(result(seen), InvariantResult::Failed);
}

#[test]
fn the_metadata_check_shows_the_error_code_of_a_topic_only_if_it_is_nonzero() {
    let mut topic = metadata(1, 2, 4).topics.remove(0);
    assert_eq!(super::show(&topic).get("t"), None);
    topic.error = 5;
    assert_eq!(super::show(&topic)["t"], "error 5");
}

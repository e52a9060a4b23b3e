//! Tests of the rejoin time and of the counts of records and topics.

use super::*;
use crate::checker::tests::history_builder::read;

fn restarted() -> TestHistory {
    let before = TestHistory::new()
        .spawned(1, 3)
        .reported(2, 1, 1, 4, &[1, 2, 3]);
    before.exited(50, 3).spawned(100, 3)
}

#[test]
fn the_rejoin_metric_measures_until_a_restarted_node_is_caught_up_and_in_the_isr() {
    let behind = restarted()
        .reported(105, 1, 1, 4, &[1, 2, 3])
        .log_end(110, 1, 40)
        .log_end(120, 3, 30)
        .reported(130, 1, 1, 4, &[1, 2])
        .log_end(140, 3, 40);
    assert_eq!(behind.measure().measured_interval(Metric::Rejoin), None);
    let metrics = behind.reported(150, 1, 1, 4, &[1, 2, 3]).measure();
    let rejoin = metrics.measured_interval(Metric::Rejoin).unwrap();
    assert_eq!(span(Some(rejoin)), Some((100, 150)));
    assert_eq!(rejoin.what, "restart of node-3");
}

#[test]
fn the_rejoin_time_of_a_restarted_node_does_not_end_when_another_node_rejoins() {
    let other = restarted().milestone(120, REJOINED, Some(2));
    assert_eq!(other.measure().measured_interval(Metric::Rejoin), None);
    let own = other.milestone(130, REJOINED, Some(3));
    assert_eq!(
        span(own.measure().measured_interval(Metric::Rejoin)),
        Some((100, 130))
    );
}

#[test]
fn rejoin_time_is_measured_even_if_the_history_lacks_the_first_start_of_the_node() {
    let history = TestHistory::new()
        .node(1, 3, NodeChange::Ready)
        .exited(50, 3);
    let history = history.spawned(100, 3).milestone(130, REJOINED, Some(3));
    assert_eq!(
        span(history.measure().measured_interval(Metric::Rejoin)),
        Some((100, 130))
    );
}

#[test]
fn the_replicated_and_recovered_metrics_count_acked_records_found_on_replicas() {
    let acked = TestHistory::new().acks(&[10, 20, 30, 40], 1);
    let counts = |history: &TestHistory| {
        [Metric::Replicated, Metric::Recovered].map(|metric| history.measure().value(metric))
    };
    assert_eq!(counts(&acked), [None, None], "no replica was read");
    let read = acked
        .replica(1, &[0, 1, 2, 4])
        .replica(2, &[0, 1])
        .replica(3, &[1, 0, 2]);
    assert_eq!(counts(&read), [Some(2.0), Some(3.0)]);
}

#[test]
fn the_consumed_metric_excludes_records_that_the_consumer_group_missed() {
    let acked = TestHistory::new()
        .acks(&[10, 20, 30], 1)
        .replica(1, &[0, 1, 2]);
    assert_eq!(acked.measure().value(Metric::Consumed), None);
    let first = read(0, 50_000, 3, &[(0, ValueId::of(1, 0).0)]);
    let history = acked
        .ran(LoadClient::Consumer(first.client), 1, 99)
        .with(Event::Read(first));
    assert_eq!(history.measure().value(Metric::Consumed), Some(1.0));
    let with_idle_group = history.ran(LoadClient::GroupReads, 1, 99);
    assert_eq!(with_idle_group.measure().value(Metric::Consumed), Some(0.0));
}

#[test]
fn the_topic_count_metric_excludes_internal_topics() {
    let mut history = TestHistory::new()
        .reported(10, 1, 1, 4, &[1])
        .reported(10, 2, 1, 4, &[1])
        .reported(10, 3, 1, 4, &[1]);
    for response in &mut history.0.metadata {
        let name = String::from("__consumer_offsets");
        response.topics.push(TopicSeen {
            name,
            ..response.topics[0].clone()
        });
    }
    assert_eq!(history.measure().value(Metric::Topics), Some(1.0));
    let healed = history.with(Event::Healed(Healed { at: ms(20) }));
    assert_eq!(
        healed.measure().value(Metric::Topics),
        None,
        "no node was asked since"
    );
}

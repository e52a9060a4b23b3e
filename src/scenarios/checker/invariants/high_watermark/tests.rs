use chronik_model::NodeId;

use super::OFFSET_OUT_OF_RANGE;
use crate::checker::Invariant;
use crate::checker::findings::InvariantResult;
use crate::checker::tests::history_builder::{HistoryBuilder, exit, read};
use crate::history::{ClientId, Event, LogEnd, Micros, Read, ReadAnswer, TopicPartition};

fn result(history: HistoryBuilder) -> InvariantResult {
    history.result(Invariant::HighWatermark)
}

fn reported(at: u64, high_watermark: i64) -> Event {
    Event::Read(read(0, at, high_watermark, &[]))
}

#[test]
fn the_checker_accepts_a_high_watermark_that_never_decreases() {
    let history = HistoryBuilder::new()
        .event(reported(10, 3))
        .event(reported(20, 3))
        .event(reported(30, 9));
    assert_eq!(result(history), InvariantResult::Passed);
    assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
}

#[test]
fn the_checker_fails_if_a_fetch_of_an_unexpired_record_gets_offset_out_of_range() {
    let result = |high_watermark| {
        let refused = Read {
            answer: ReadAnswer::Error {
                code: OFFSET_OUT_OF_RANGE,
            },
            ..read(0, 50, 0, &[])
        };
        let history = HistoryBuilder::keeping(Some(3)).acked(1, 0).acked(2, 1);
        let history = history.event(reported(40, high_watermark));
        result(history.event(Event::Read(refused)))
    };
    assert_eq!(result(4), InvariantResult::Passed, "others are stored too");
    assert_eq!(result(3), InvariantResult::Failed);
}

#[test]
fn the_check_fails_if_the_first_fetch_of_an_empty_log_gets_offset_out_of_range() {
    let refused = Read {
        answer: ReadAnswer::Error {
            code: OFFSET_OUT_OF_RANGE,
        },
        ..read(0, 50, 0, &[])
    };
    assert_eq!(
        result(HistoryBuilder::new().event(Event::Read(refused))),
        InvariantResult::Failed
    );
}

#[test]
fn the_check_fails_if_a_high_watermark_decreases_without_a_node_restart() {
    let other_client = Event::Read(Read {
        client: ClientId(8),
        ..read(0, 150, 2, &[])
    });
    let history = || HistoryBuilder::new().event(reported(10, 3));
    let restarted = history().event(exit(1, true)).event(other_client.clone());
    assert_eq!(result(restarted), InvariantResult::Passed);
    assert_eq!(
        result(history().event(other_client)),
        InvariantResult::Failed
    );
}

#[test]
fn the_check_fails_if_the_high_watermark_exceeds_the_number_of_records_sent_so_far() {
    let history = |at, high_watermark| {
        let history = HistoryBuilder::new().acked(1, 0).acked(5, 1);
        result(history.event(reported(at, high_watermark)).copies(&[1, 5]))
    };
    assert_eq!(history(60, 2), InvariantResult::Passed);
    assert_eq!(history(60, 3), InvariantResult::Failed);
    assert_eq!(
        history(30, 2),
        InvariantResult::Failed,
        "the second is sent at 50"
    );
}

#[test]
fn the_check_fails_if_one_client_sees_the_high_watermark_decrease() {
    let history = HistoryBuilder::new().event(reported(10, 3));
    let other = Read {
        client: ClientId(8),
        broker: NodeId(2),
        ..read(0, 20, 2, &[])
    };
    assert_eq!(
        result(history.event(Event::Read(other))),
        InvariantResult::Passed
    );
    let history = HistoryBuilder::new()
        .event(reported(10, 3))
        .event(Event::Read(Read {
            broker: NodeId(2),
            ..read(0, 20, 2, &[])
        }));
    assert_eq!(result(history), InvariantResult::Failed);
}

#[test]
fn the_check_fails_if_a_high_watermark_excludes_an_acked_record() {
    let history = || HistoryBuilder::new().acked(1, 4);
    assert_eq!(
        result(history().event(reported(50, 5))),
        InvariantResult::Passed
    );
    assert_eq!(
        result(history().event(reported(50, 4))),
        InvariantResult::Failed
    );
    let overlapping = history().event(reported(12, 4));
    assert_eq!(
        result(overlapping),
        InvariantResult::Passed,
        "not acked yet"
    );
    let elsewhere = Read {
        broker: NodeId(2),
        ..read(0, 50, 4, &[])
    };
    let history = history().event(Event::Read(elsewhere));
    assert_eq!(result(history), InvariantResult::Passed);
    let restarted = HistoryBuilder::new().acked(1, 4).event(exit(1, true));
    assert_eq!(
        result(restarted.event(reported(150, 4))),
        InvariantResult::Passed
    );
}

#[test]
fn the_check_fails_if_the_end_offset_from_list_offsets_excludes_an_acked_record() {
    let listed = |end, at| {
        let response = LogEnd {
            sent: Micros(at),
            at: Micros(at + 1),
            node: NodeId(2),
            partition: TopicPartition(0, 0),
            end,
            last_stable_lag: None,
        };
        let history = HistoryBuilder::new().acked(1, 4);
        result(history.event(Event::ListedEnd(response)))
    };
    assert_eq!(listed(5, 50), InvariantResult::Passed);
    assert_eq!(listed(4, 50), InvariantResult::Failed);
    assert_eq!(listed(4, 12), InvariantResult::Passed, "not acked yet");
}

#[test]
fn the_checker_accepts_high_watermarks_of_concurrent_fetches_in_any_order() {
    let long = Read {
        answered: Micros(50),
        ..read(0, 5, 3, &[])
    };
    let history = HistoryBuilder::new()
        .event(reported(10, 4))
        .event(Event::Read(long));
    assert_eq!(result(history), InvariantResult::Passed);
}

#[test]
fn the_check_fails_if_a_consumer_reads_a_record_beyond_the_high_watermark() {
    let early = Event::Read(read(0, 50, 1, &[(0, 1), (1, 2)]));
    let history = HistoryBuilder::new().acked(1, 0).acked(2, 1).event(early);
    assert_eq!(result(history), InvariantResult::Failed);
}

#[test]
fn the_check_fails_if_a_broker_reports_a_valid_offset_as_out_of_range() {
    let refused = |offset, at| {
        Event::Read(Read {
            answer: ReadAnswer::Error {
                code: OFFSET_OUT_OF_RANGE,
            },
            ..read(offset, at, 0, &[])
        })
    };
    let history = || HistoryBuilder::new().acked(1, 4).event(reported(1, 0));
    assert_eq!(
        result(history().event(refused(5, 50))),
        InvariantResult::Failed
    );
    assert_eq!(
        result(history().event(refused(6, 50))),
        InvariantResult::Passed
    );
    assert_eq!(
        result(history().event(refused(4, 12))),
        InvariantResult::Passed,
        "not acked yet"
    );
}

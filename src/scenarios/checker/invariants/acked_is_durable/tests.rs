use chronik_model::NodeId;
use chronik_report::Conclusion;

use crate::checker::findings::InvariantResult;
use crate::checker::tests::history_builder::{
    HERE, HistoryBuilder, THERE, copy, lost, plain, read,
};
use crate::checker::{Invariant, check_history};
use crate::history::{
    EndReason, Event, FaultBegan, FaultEnded, FaultKind, FaultNumber, FaultProven, LogEnd, Micros,
    ProduceOutcome, ReadAnswer, ReplicaRead, TopicPartition, ValueId, ValuesFromOffset,
};

fn result(history: HistoryBuilder) -> InvariantResult {
    history.result(Invariant::AckedIsDurable)
}

#[test]
fn the_durability_check_passes_if_every_replica_has_all_acked_records() {
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .acked(2, 1)
        .copies(&[1, 2]);
    assert_eq!(result(history), InvariantResult::Passed);
}

#[test]
fn a_run_whose_faults_could_not_be_ended_still_shows_a_loss() {
    let verdict = |values| {
        let history = HistoryBuilder::unhealed().acked(1, 0).acked(2, 1);
        check_history(&history.copy(1, values).ended(EndReason::GaveUp)).verdict
    };
    assert_eq!(verdict(&[1, 2]), Conclusion::Unknown);
    assert_eq!(verdict(&[1]), Conclusion::Fail);
}

#[test]
fn the_durability_check_passes_if_an_unacked_record_is_missing() {
    let history = HistoryBuilder::new().acked(1, 0);
    let history = history
        .send(plain(2, 30, lost()))
        .send(plain(3, 40, lost()));
    let refused = plain(4, 50, ProduceOutcome::Failed { code: 29 });
    assert_eq!(
        result(history.send(refused).copies(&[1, 3])),
        InvariantResult::Passed
    );
}

#[test]
fn the_durability_check_fails_if_a_consumed_but_unacked_record_is_lost() {
    let history = || {
        let history = HistoryBuilder::new().acked(1, 0).send(plain(2, 20, lost()));
        history.read(0, 50, &[(0, 1), (1, 2)])
    };
    assert_eq!(result(history().copies(&[1, 2])), InvariantResult::Passed);
    assert_eq!(result(history().copies(&[1])), InvariantResult::Failed);
}

#[test]
fn the_durability_check_passes_if_the_log_grows_after_the_final_read() {
    let history = |at| {
        let history = HistoryBuilder::new().acked(1, 0).send(plain(2, 20, lost()));
        let end = LogEnd {
            sent: Micros(0),
            last_stable_lag: None,
            at: Micros(at),
            node: NodeId(1),
            partition: TopicPartition(0, 0),
            end: 1,
        };
        let history = history.read(0, 50, &[(0, 1), (1, 2)]);
        result(history.event(Event::LogEnd(end)).copies(&[1]))
    };
    assert_eq!(history(40), InvariantResult::Passed);
    assert_eq!(history(90), InvariantResult::Failed);
}

#[test]
fn the_durability_check_passes_if_retention_deletes_an_acked_record() {
    let expired = |keeps| {
        let mut history = HistoryBuilder::keeping(keeps)
            .acked(1, 0)
            .acked(2, 1)
            .acked(3, 2);
        for node in 1..=3 {
            let mut copy = copy(node, &[1, 2, 3]);
            copy.log_start = 1;
            copy.records.values = vec![ValuesFromOffset(1, ValueId(2), 2)];
            history = history.event(Event::Replica(copy));
        }
        result(history)
    };
    assert_eq!(expired(Some(2)), InvariantResult::Passed);
    assert_eq!(expired(Some(3)), InvariantResult::Failed);
    assert_eq!(expired(None), InvariantResult::Failed);
}

#[test]
fn the_durability_check_fails_if_an_acked_record_is_missing_from_one_replica() {
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .acked(2, 1)
        .copies(&[1, 2]);
    let reported = history.copy(3, &[1]).finish();
    let report = check_history(&reported);
    let violation = &report.invariant(Invariant::AckedIsDurable).anomalies[0];
    assert_eq!(
        violation.what,
        "v0.2, acked at offset 1 of t-0, is not on node-3 at the end"
    );
    assert_eq!((report.counts.read, report.counts.lost), (Some(1), Some(1)));
}

#[test]
fn the_report_of_a_lost_acked_record_shows_its_produce_request_and_acked_offset() {
    let reported = HistoryBuilder::new()
        .acked(1, 0)
        .acked(2, 1)
        .copies(&[1])
        .finish();
    let report = check_history(&reported);
    let violation = &report.invariant(Invariant::AckedIsDurable).anomalies[0];
    assert!(
        violation.what.ends_with("is on no replica at the end"),
        "{}",
        violation.what
    );
    let evidence: Vec<&str> = violation
        .evidence
        .iter()
        .map(|line| line.what.as_str())
        .collect();
    assert!(
        evidence[0].contains("client-1 sends v0.2 to node-1 for t-0"),
        "{evidence:?}"
    );
    assert!(evidence[0].contains("acked at offset 1"), "{evidence:?}");
    assert_eq!(violation.repeat, "chronik-dev scenario story --seed 1");
}

#[test]
fn the_durability_check_fails_if_a_replica_cannot_be_read_to_its_end() {
    let short = ReplicaRead {
        goal: 2,
        unread: Some(String::from("OffsetNotAvailable (78) for 10 s")),
        ..copy(3, &[1])
    };
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .copy(1, &[1])
        .copy(2, &[1]);
    assert_eq!(
        result(history.event(Event::Replica(short))),
        InvariantResult::Failed
    );
}

#[test]
fn the_durability_check_is_unknown_if_the_log_of_a_replica_was_not_read() {
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .copy(1, &[1])
        .copy(2, &[1]);
    assert_eq!(result(history), InvariantResult::Unknown);
    assert_eq!(
        result(HistoryBuilder::new().acked(1, 0)),
        InvariantResult::Unknown
    );
    assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
}

#[test]
fn the_durability_check_fails_if_an_acked_record_is_stored_in_the_wrong_partition() {
    let mut history = HistoryBuilder::new()
        .acked(1, 0)
        .acked(2, 1)
        .copies(&[1, 2]);
    for node in 1..=3 {
        history = history.copy(node, &[1]);
        let elsewhere = ReplicaRead {
            partition: THERE,
            ..copy(node, &[2])
        };
        history = history.event(Event::Replica(elsewhere));
    }
    assert_eq!(copy(1, &[1]).partition, HERE);
    assert_eq!(result(history), InvariantResult::Failed);
}

#[test]
fn the_check_fails_if_a_record_is_lost_after_a_duplicate_sequence_number_response() {
    let outcome = ProduceOutcome::OkWithoutOffset { code: 46 };
    let history = || {
        HistoryBuilder::new()
            .acked(1, 0)
            .send(plain(2, 20, outcome.clone()))
    };
    assert_eq!(result(history().copies(&[1, 2])), InvariantResult::Passed);
    let report = check_history(&history().copies(&[1]).finish());
    assert_eq!(
        (report.counts.acked, report.counts.lost),
        (Some(2), Some(1))
    );
}

#[test]
fn the_durability_check_fails_if_a_consumed_offset_is_missing_from_the_final_log() {
    let mut history = HistoryBuilder::new().send(plain(1, 10, lost())).acked(2, 1);
    for node in 1..=3 {
        let mut copy = copy(node, &[1, 2]);
        copy.records.values = vec![ValuesFromOffset(1, ValueId(2), 1)];
        history = history.event(Event::Replica(copy));
    }
    assert_eq!(
        result(history.read(0, 50, &[(0, 1)])),
        InvariantResult::Failed
    );
}

#[test]
fn the_durability_check_fails_if_the_log_start_offset_advances_unexpectedly() {
    let history = || {
        HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1, 2])
    };
    let mut skipping = read(1, 50, 2, &[(1, 2)]);
    if let ReadAnswer::Records { log_start, .. } = &mut skipping.answer {
        *log_start = 1;
    }
    let replica = ReplicaRead {
        log_start: 1,
        ..copy(3, &[1, 2])
    };
    for event in [Event::Read(skipping), Event::Replica(replica)] {
        assert_eq!(result(history().event(event)), InvariantResult::Failed);
    }
}

#[test]
fn the_durability_check_fails_if_a_record_is_acked_without_a_live_majority() {
    let with_killed = |nodes| {
        let at = Micros(1);
        let fault = FaultNumber(1);
        let proof = String::new();
        let began = FaultBegan {
            at,
            fault,
            kind: FaultKind::Kill,
            nodes,
            edges: Vec::new(),
        };
        let ended = FaultEnded {
            at: Micros(100),
            fault,
        };
        let history = HistoryBuilder::new()
            .event(Event::FaultBegan(began))
            .event(Event::FaultProven(FaultProven { at, fault, proof }))
            .acked(1, 0)
            .event(Event::FaultEnded(ended));
        result(history.copies(&[1]))
    };
    assert_eq!(with_killed(vec![NodeId(2)]), InvariantResult::Passed);
    assert_eq!(
        with_killed(vec![NodeId(2), NodeId(3)]),
        InvariantResult::Failed
    );
}

#[test]
fn the_durability_check_reports_the_offset_of_a_lost_record() {
    let history = HistoryBuilder::new()
        .acked(1, 0)
        .acked(2, 1)
        .send(plain(3, 30, lost()))
        .copies(&[1, 3]);
    assert_eq!(history.violation(Invariant::AckedIsDurable).offset, Some(1));
}

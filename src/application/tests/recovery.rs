//! What a client must do after a fault: resume at its committed offset, and go on without a broker that stays down.
//! Some known defects of libraries break these rules.

use chronik_supervisor::{ClientEffect, ClientFault, FaultApi};
use kafka_protocol::ResponseError;

use super::*;

impl Run {
    fn with_library(self, software: &str) -> Self {
        self.with(|run| run.traffic.clients[0].software = Some(software.into()))
    }

    /// The group has committed offset 1. A position other than that comes from ListOffsets.
    fn resumed(mut self, position: i64) -> Self {
        self.traffic.resumptions.push(Resumption {
            client: 0,
            group: "billing".into(),
            partition: partition("in"),
            committed: 1,
            position,
            follows_error: false,
            is_listed: position != 1,
            at: self.traffic.now,
        });
        self.after(1)
    }

    fn resumed_after_error(self, position: i64) -> Self {
        self.resumed(position)
            .with(|run| run.traffic.resumptions.last_mut().unwrap().follows_error = true)
    }

    fn refused(mut self, api: FaultApi, error: ResponseError) -> Self {
        self.traffic.incidents.push(Incident {
            client: 0,
            at: self.traffic.now,
            kind: IncidentKind::Error(api, error.code()),
        });
        self.after(1)
    }

    fn rebalanced(mut self) -> Self {
        self.traffic.incidents.push(Incident {
            client: 0,
            at: self.traffic.now,
            kind: IncidentKind::Rebalance,
        });
        self.after(1)
    }

    fn succeeded(mut self, api: FaultApi) -> Self {
        let success = Success {
            at: self.traffic.now,
            node: NodeId(1),
        };
        self.traffic.clients[0].last_success.insert(api, success);
        self.after(1)
    }

    fn node_stays_down(self) -> Self {
        self.fault(KILL)
            .with(|run| run.traffic.faults[0].ended = None)
    }
}

fn up_to_date() -> Run {
    run()
        .expect("in -> out")
        .stored("in", "a")
        .fetched(0, 1)
        .acked("a")
        .committed(1)
}

fn behind() -> Run {
    up_to_date().stored("in", "b").fetched(1, 2)
}

#[test]
fn a_jump_is_an_error_only_after_a_failed_offset_fetch_of_a_group_that_resumes_otherwise() {
    let conclusion = |run: Run| run.finds(&[WrongStartOffset]).conclusion();
    assert_eq!(
        conclusion(up_to_date().resumed(1).resumed_after_error(0)),
        Conclusion::Fail
    );
    // Each of these may be a deliberate seek.
    assert_eq!(
        conclusion(up_to_date().resumed_after_error(0)),
        Conclusion::Pass
    );
    assert_eq!(
        conclusion(up_to_date().resumed(1).resumed(0)),
        Conclusion::Pass
    );
    assert_eq!(
        conclusion(up_to_date().resumed(0).resumed_after_error(0)),
        Conclusion::Pass
    );
    up_to_date().resumed(1).resumed_after_error(1).finds(&[]);
}

#[test]
fn a_reset_of_the_group_does_not_excuse_the_inputs_that_a_consumer_skips_after_an_error() {
    let after_reset = || {
        let reset = ManualChange::ResetGroup("billing".into());
        run()
            .expect("in -> out")
            .stored("in", "abc")
            .with(|run| run.traffic.manual_changes = [reset].into())
    };
    let conclusion = |run: Run| run.report().conclusion();
    let skipped = || after_reset().resumed_after_error(2).fetched(2, 3);
    assert_eq!(
        conclusion(skipped().acked("c").committed(3)),
        Conclusion::Fail
    );
    // A restart would still process the input.
    assert_eq!(conclusion(skipped().acked("c")), Conclusion::Unknown);
    // Only the reset has made the group skip `a`.
    let resumed = after_reset().resumed(1).fetched(1, 3);
    assert_eq!(
        conclusion(resumed.acked("bc").committed(3)),
        Conclusion::Unknown
    );
}

#[test]
fn a_consumer_that_keeps_its_offsets_itself_may_resume_anywhere() {
    up_to_date()
        .resumed(0)
        .with(|run| run.traffic.resumptions[0].is_listed = false)
        .finds(&[]);
}

#[test]
fn a_consumer_must_go_on_without_a_node_once_the_cluster_has_recovered() {
    behind()
        .node_stays_down()
        .alive_for(39)
        .finds(&[StuckGroup]);
    behind().node_stays_down().alive_for(38).finds(&[Pending]);
    behind()
        .node_stays_down()
        .after(30)
        .refused(FaultApi::Produce, ResponseError::NotEnoughReplicas)
        .alive_for(20)
        .finds(&[Pending]);
}

#[test]
fn a_node_that_is_back_does_not_excuse_a_stall_while_the_others_served() {
    let node_returns = |run: &mut Run| run.traffic.faults[0].ended = Some(run.traffic.now);
    let consumer = || {
        run()
            .stored("in", "ab")
            .fetched(0, 2)
            .committed(1)
            .node_stays_down()
            .after(10)
    };
    consumer()
        .acked("c")
        .alive_for(40)
        .with(node_returns)
        .finds(&[StuckGroup]);
    consumer().alive_for(40).with(node_returns).finds(&[]);
}

#[test]
fn another_group_that_reads_the_same_partition_does_not_hide_a_stuck_consumer() {
    let another_group_reads = |run: &mut Run| {
        run.traffic.clients.push(Client {
            groups: ["audit".into()].into(),
            ..Client::default()
        });
        let fetch = FetchedRange {
            client: 1,
            records: 0,
            ..run.traffic.fetches[0].clone()
        };
        run.traffic.fetches.push(fetch);
        let commit = CommittedOffset {
            client: 1,
            group: "audit".into(),
            at: run.traffic.now,
            ..run.traffic.commits[0].clone()
        };
        run.traffic.commits.push(commit);
    };
    run()
        .stored("in", "ab")
        .fetched(0, 2)
        .committed(1)
        .alive_for(40)
        .with(another_group_reads)
        .finds(&[StuckGroup]);
}

#[test]
fn an_input_that_was_passed_before_the_recording_is_not_called_lost() {
    let restarted = || {
        run()
            .expect("in -> out")
            .stored("in", "ab")
            .resumed(1)
            .fetched(1, 2)
    };
    restarted().acked("b").committed(2).finds(&[Undecided]);
    restarted().committed(2).finds(&[MissingOutput, Undecided]);
}

#[test]
fn a_producer_must_retry_without_a_node_once_the_cluster_has_recovered() {
    let hanging = || {
        run()
            .acked("a")
            .failed("b")
            .node_stays_down()
            .with(|run| run.traffic.open_connections = 1)
    };
    hanging().after(30).finds(&[Undecided]);
    hanging().after(40).finds(&[Unacked]);
    hanging().after(40).failed("b").finds(&[Undecided]);
}

#[test]
fn a_consumer_that_waits_for_an_open_transaction_is_not_stuck() {
    behind()
        .alive_for(50)
        .with(|run| run.traffic.offsets_unstable_at = Some(run.traffic.now))
        .finds(&[Pending]);
}

#[test]
fn a_stall_is_a_defect_of_the_library_only_with_its_release_and_its_requests() {
    let refused = |software| {
        behind()
            .with_library(software)
            .refused(FaultApi::OffsetFetch, ResponseError::NotCoordinator)
            .succeeded(FaultApi::FindCoordinator)
    };
    let report = refused("librdkafka 2.16.0")
        .alive_for(5)
        .finds(&[Pending, LibraryDefect]);
    assert_eq!(report.findings[1].severity, Severity::Warning);
    refused("librdkafka 1.5.0").alive_for(5).finds(&[Pending]);
    refused("kgo v1.22.4").alive_for(5).finds(&[Pending]);
    refused("librdkafka 2.16.0")
        .succeeded(FaultApi::OffsetFetch)
        .alive_for(5)
        .finds(&[Pending]);
    // A second consumer with the same client id gets its offsets, and reads another topic.
    refused("librdkafka 2.16.0")
        .stored("in", "c")
        .refused(
            FaultApi::OffsetFetch,
            ResponseError::CoordinatorLoadInProgress,
        )
        .succeeded(FaultApi::OffsetFetch)
        .fetched(0, 0)
        .with(|run| run.traffic.fetches.last_mut().unwrap().partition = partition("web"))
        .alive_for(5)
        .finds(&[Pending, LibraryDefect]);
    refused("librdkafka 2.16.0")
        .fault(APP_KILL)
        .alive_for(5)
        .finds(&[Pending]);
}

#[test]
fn a_reset_is_a_defect_of_librdkafka_only_after_a_second_rebalance_during_an_open_transaction() {
    let joined = || {
        up_to_date()
            .with_library("librdkafka 2.16.0")
            .resumed(1)
            .rebalanced()
    };
    let blocked =
        |run: Run| run.with(|run| run.traffic.offsets_unstable_at = Some(run.traffic.now));
    let has_defect = |run: Run| run.resumed_after_error(0).report().has(LibraryDefect);
    assert!(has_defect(blocked(joined().rebalanced())));
    assert!(!has_defect(joined().rebalanced()));
    assert!(!has_defect(blocked(joined())));
    assert!(!has_defect(blocked(joined().fetched(1, 1).rebalanced())));
    assert!(!has_defect(blocked(joined().rebalanced().after(10))));
    let refused = joined()
        .rebalanced()
        .refused(FaultApi::OffsetFetch, ResponseError::NotCoordinator);
    assert!(!has_defect(blocked(refused)));
}

#[test]
fn a_stall_that_a_later_release_repairs_is_an_error() {
    let hung = |id: &'static str| {
        behind()
            .with(|run| run.traffic.clients[0].id = id.into())
            .succeeded(FaultApi::EndTxn)
            .node_stays_down()
    };
    let report = hung("aiokafka-0.12.0")
        .alive_for(25)
        .finds(&[LibraryDefect, Pending]);
    assert_eq!(report.conclusion(), Conclusion::Fail);
    hung("aiokafka-0.13.0").alive_for(25).finds(&[Pending]);
    hung("aiokafka-0.12.0")
        .after(1)
        .succeeded(FaultApi::FindCoordinator)
        .alive_for(25)
        .finds(&[Pending]);
}

#[test]
fn a_stall_between_two_requests_of_one_call_is_a_defect_of_the_library() {
    let added = || {
        behind()
            .with_library("librdkafka 2.16.0")
            .fault(Fault::Client(ClientFault::for_all(ClientEffect::Reset)))
            .succeeded(FaultApi::AddOffsetsToTxn)
    };
    added().alive_for(20).finds(&[Pending, LibraryDefect]);
    added()
        .succeeded(FaultApi::TxnOffsetCommit)
        .alive_for(20)
        .finds(&[Pending]);
    // The call has failed, and the service stalls afterward.
    added()
        .succeeded(FaultApi::EndTxn)
        .alive_for(20)
        .finds(&[Pending]);
    added()
        .refused(FaultApi::Produce, ResponseError::MessageTooLarge)
        .alive_for(20)
        .finds(&[Pending]);
    // The error belongs to an earlier transaction.
    added()
        .refused(FaultApi::Produce, ResponseError::MessageTooLarge)
        .succeeded(FaultApi::EndTxn)
        .succeeded(FaultApi::AddOffsetsToTxn)
        .alive_for(20)
        .finds(&[Pending, LibraryDefect]);
    // The fault has not ended, and may hold the request.
    added()
        .with(|run| run.traffic.faults[0].ended = None)
        .alive_for(20)
        .finds(&[Pending]);
}

#[test]
fn a_service_that_hangs_after_a_refused_request_is_not_excused_by_its_library() {
    let hung = |software, error: Option<ResponseError>| {
        let recovering = behind()
            .with_library(software)
            .succeeded(FaultApi::TxnOffsetCommit)
            .node_stays_down()
            .after(1)
            .succeeded(FaultApi::AddOffsetsToTxn)
            .succeeded(FaultApi::FindCoordinator);
        match error {
            Some(error) => recovering.refused(FaultApi::TxnOffsetCommit, error),
            None => recovering,
        }
        .alive_for(25)
    };
    for software in ["librdkafka 2.16.0", "kafka-python 3.0.13"] {
        hung(software, None).finds(&[Pending, LibraryDefect]);
        hung(software, Some(ResponseError::UnknownMemberId)).finds(&[Pending]);
    }
}

#[test]
fn a_stall_after_a_new_epoch_is_a_defect_of_the_library_only_if_a_batch_was_left_without_a_result()
{
    let fail = |run: Run, index, error: ResponseError| {
        let result = BatchResult::Unacked {
            error: Some(error.code()),
            digests: Vec::new(),
        };
        run.sent("b", result).last(|batch| {
            batch.transactional = true;
            batch.partition.index = index;
        })
    };
    let hung = |fenced_partition| {
        let run = behind().with_library("kafka-python 3.0.13");
        let waiting = fail(run, 0, ResponseError::NotEnoughReplicas);
        fail(
            waiting,
            fenced_partition,
            ResponseError::InvalidProducerEpoch,
        )
        .succeeded(FaultApi::InitProducerId)
        .alive_for(20)
    };
    hung(1).finds(&[Pending, LibraryDefect]);
    hung(0).finds(&[Pending]);
}

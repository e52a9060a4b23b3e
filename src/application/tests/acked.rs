//! What has become of the batches that the cluster has acked.

use chronik_protocol::records::BatchBuilder;
use chronik_registry::client::Decoder;
use chronik_supervisor::DiskFault;
use chronik_supervisor::traffic::{ProducerEpoch, RecordDeletion, TransactionEnd};
use kafka_protocol::ResponseError;

use super::*;
use crate::checks::FirstBatchBySequence;
use crate::finding::FindingKind::TornTransaction;

const AT_START: BatchResult = BatchResult::Acked { offset: 0 };

#[test]
fn a_batch_acked_by_all_replicas_must_be_at_its_offset() {
    run().sent("a", AT_START).stored("out", "a").finds(&[]);
    run().sent("a", AT_START).finds(&[Lost]);
    run().sent("ab", AT_START).stored("out", "a").finds(&[Lost]);
    run().sent("a", AT_START).stored("out", "b").finds(&[Lost]);
}

#[test]
fn a_batch_that_was_removed_on_purpose_is_not_lost() {
    let gap = || run().sent("a", AT_START).with(|run| run.log("out").end = 1);
    gap().finds(&[Lost]);
    gap()
        .with(|run| run.log("out").removed_below = 1)
        .finds(&[]);
    gap().last(|batch| batch.first_digest = None).finds(&[]);
}

#[test]
fn only_the_offsets_up_to_the_last_gap_of_a_log_may_be_compacted() {
    let mut log = PartitionLog::new(std::iter::empty());
    let gaps = [0_i64, 2, 3].map(|offset| {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(b"a"), &[]);
        let mut batch = batch.build().to_vec();
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        log.add_batch("out", &batch.into(), &Decoder::new(None))
            .unwrap();
        log.gaps_below
    });
    assert_eq!(gaps, [0, 3, 3]);
}

#[test]
fn an_offset_that_is_acked_for_two_batches_shows_a_loss_even_after_compaction() {
    let first = || {
        run()
            .sent("a", AT_START)
            .with(|run| run.log("out").removed_below = 1)
    };
    first().acked("b").finds(&[Lost]);
    first().acked("a").finds(&[]);
}

#[test]
fn a_topic_that_is_gone_without_a_deletion_does_not_pass() {
    run()
        .acked("a")
        .with(|run| run.topics.logs.clear())
        .finds(&[Undecided]);
}

#[test]
fn unchecked_records_of_a_deleted_topic_do_not_pass_after_a_fault_that_can_lose_them() {
    let deleted = |acks| {
        run()
            .acked("a")
            .last(|batch| batch.first_digest = None)
            .last(|batch| batch.acks = acks)
            .with(|run| run.traffic.deleted_topics = ["out".into()].into())
    };
    let conclusion = |run: Run| run.report().conclusion();
    let disk_loss = Fault::Disk(NodeId(1), DiskFault::Loss);
    assert_eq!(conclusion(deleted(1)), Conclusion::Pass);
    assert_eq!(conclusion(deleted(1).fault(KILL)), Conclusion::Unknown);
    assert_eq!(conclusion(deleted(-1).fault(KILL)), Conclusion::Pass);
    assert_eq!(
        conclusion(deleted(-1).fault(disk_loss)),
        Conclusion::Unknown
    );
}

impl Recording {
    fn deleted_below(mut self, offset: i64) -> Self {
        self.log("out").removed_below = offset;
        self.traffic.deleted_records.push(RecordDeletion {
            partition: partition("out"),
            log_start_offset: offset,
            at: self.traffic.now,
        });
        self.after(1)
    }

    /// A node that has no replica of the output loses its disk.
    fn unrelated_disk_lost(self) -> Self {
        self.fault(Fault::Disk(NodeId(2), DiskFault::Loss))
    }

    /// The log of the output starts again at offset 0.
    fn sole_replica_lost(mut self) -> Self {
        let log = self.log("out");
        log.batches.clear();
        log.removed_below = 0;
        log.end = 0;
        self.fault(Fault::Disk(NodeId(1), DiskFault::Loss)).after(1)
    }
}

#[test]
fn emptying_a_topic_does_not_hide_what_a_lost_disk_may_have_lost() {
    let at_risk = || run().acked("a").unrelated_disk_lost();
    at_risk().deleted_below(1).finds(&[Undecided]);
    at_risk()
        .deleted_below(1)
        .sole_replica_lost()
        .finds(&[Undecided]);
    let overwritten = || {
        run()
            .acked("a")
            .sole_replica_lost()
            .acked("b")
            .deleted_below(1)
    };
    overwritten().finds(&[Lost]);
    overwritten().sole_replica_lost().acked("c").finds(&[Lost]);
}

#[test]
fn a_lost_disk_loses_only_the_records_that_were_not_deleted_before() {
    let deleted_below = |offset| run().acked("abc").deleted_below(offset);
    deleted_below(1).unrelated_disk_lost().finds(&[]);
    deleted_below(3).sole_replica_lost().finds(&[]);
    deleted_below(3).sole_replica_lost().acked("d").finds(&[]);
    let report = deleted_below(1).sole_replica_lost().finds(&[Lost]);
    assert!(report.findings[0].message.starts_with("2 records"));
}

#[test]
fn a_large_batch_shows_the_loss_of_each_small_one_whose_offset_it_gets() {
    let report = run()
        .acked("a")
        .acked("b")
        .acked("c")
        .deleted_below(2)
        .sole_replica_lost()
        .acked("xyz")
        .deleted_below(3)
        .finds(&[Lost]);
    assert!(report.findings[0].message.starts_with("1 record "));
}

#[test]
fn only_the_records_deleted_after_a_fault_are_in_doubt() {
    let report = run()
        .acked("abc")
        .deleted_below(1)
        .unrelated_disk_lost()
        .deleted_below(3)
        .finds(&[Undecided]);
    assert!(report.findings[0].message.starts_with("2 records"));
}

#[test]
fn the_records_that_kafka_streams_deletes_from_a_repartition_topic_are_not_in_doubt() {
    let mut recording = run().acked("abc").unrelated_disk_lost().deleted_below(3);
    let purged = partition("app-repartition");
    recording.traffic.batches[0].partition = purged.clone();
    recording.traffic.deleted_records[0].partition = purged.clone();
    let log = recording.log("out").clone();
    recording.topics.logs.insert(purged, log);
    recording.finds(&[]);
}

#[test]
fn a_batch_whose_ack_had_no_offset_is_in_doubt_after_any_later_deletion() {
    let acked = || run().sent("a", BatchResult::Acked { offset: -1 });
    acked().deleted_below(5).unrelated_disk_lost().finds(&[]);
    acked()
        .deleted_below(5)
        .unrelated_disk_lost()
        .deleted_below(9)
        .finds(&[Undecided]);
}

#[test]
fn a_batch_with_the_sequence_number_of_another_one_is_lost_by_the_client() {
    let dropped = || run().failed("a").stored("out", "a").sent("b", AT_START);
    let message = |run: Recording| run.finds(&[Lost]).findings.remove(0).message;
    assert!(message(dropped()).contains("by the cluster"));
    assert!(
        message(dropped().last(|batch| batch.sequence = b'a'.into())).contains("sequence number")
    );
    let after_error = |error: ResponseError| {
        let result = BatchResult::Unacked {
            error: Some(error.code()),
            digests: vec![b'a'.into()],
        };
        let run = run().sent("a", result).stored("out", "a");
        message(
            run.sent("b", AT_START)
                .last(|batch| batch.sequence = b'a'.into()),
        )
    };
    assert!(after_error(ResponseError::RequestTimedOut).contains("sequence number"));
    assert!(after_error(ResponseError::NotEnoughReplicas).contains("by the cluster"));
}

#[test]
fn the_sequence_number_of_a_refused_batch_is_free_for_the_next_one() {
    let refused = BatchResult::Unacked {
        error: Some(ResponseError::NotEnoughReplicas.code()),
        digests: vec![b'a'.into()],
    };
    let run = run()
        .sent("a", refused)
        .acked("b")
        .last(|batch| batch.sequence = b'a'.into());
    let batches = &run.traffic.batches;
    let first_batches = FirstBatchBySequence::new(batches.iter());
    assert!(!batches.iter().any(|batch| first_batches.is_reuse(batch)));
}

impl Recording {
    pub(super) fn ended(mut self, state: BatchState, connection: u64) -> Self {
        self.traffic.transaction_ends.push(TransactionEnd {
            producer: ProducerEpoch { id: 1, epoch: 0 },
            is_commit: state == BatchState::Committed,
            is_acked: true,
            is_late: false,
            connection,
            idle_since: Duration::ZERO,
            sent: self.traffic.now,
        });
        self.after(1)
    }
}

#[test]
fn a_batch_must_end_as_its_producer_has_asked() {
    let states = [BatchState::Committed, BatchState::Aborted];
    for (asked, other) in states.into_iter().zip(states.into_iter().rev()) {
        let ended = || run().acked("a").ended(asked, 1);
        ended().last_stored("out", asked).finds(&[]);
        ended().last_stored("out", other).finds(&[TornTransaction]);
    }
}

#[test]
fn a_commit_that_arrives_after_its_retry_does_not_count_for_the_next_transaction() {
    let with_second_commit_on = |connection| {
        let first = run().acked("a").ended(BatchState::Committed, 2);
        first
            .acked("b")
            .ended(BatchState::Committed, connection)
            .ended(BatchState::Aborted, 2)
    };
    with_second_commit_on(2).finds(&[]);
    with_second_commit_on(1).finds(&[TornTransaction]);
}

#[test]
fn a_late_commit_tears_a_transaction_that_its_producer_never_ends() {
    let open = || run().acked("a").ended(BatchState::Committed, 2).acked("b");
    open().finds(&[]);
    open()
        .ended(BatchState::Committed, 1)
        .finds(&[TornTransaction]);
}

#[test]
fn a_batch_that_is_stored_after_its_retry_is_a_duplicate() {
    let no_response = BatchResult::Unacked {
        error: None,
        digests: vec![b'a'.into()],
    };
    let retried = || run().sent("a", no_response.clone()).acked("a");
    retried().finds(&[]);
    retried().stored("out", "a").finds(&[Duplicate]);
}

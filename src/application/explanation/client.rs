//! Explains the problems of one client, which need no rule.

use chronik_report::{Mark, Participant};
use chronik_supervisor::traffic::{BatchResult, Partition, Resumption, SentBatch};

use super::diagnosis;
use super::participants::kafka;
use super::steps::{StepList, step_at};
use super::writes::failed_batch;
use super::{Analysis, Explained, events_before, loss, stall};
use crate::Recording;
use crate::checks::problem::{ClientProblem, Gap, Stall, StoredTwice};

/// `None` for a problem that no sequence of events explains.
pub(crate) fn of_client_problem(
    recording: &Recording,
    problem: &ClientProblem<'_>,
) -> Option<Explained> {
    let at_offset = |partition: &Partition, offset: i64| format!("{partition} offset {offset}");
    let analysis = match problem {
        ClientProblem::Unacked(parts) => {
            abandoned(recording, parts[0].batch).about(name_of(parts[0].batch))
        }
        ClientProblem::LostAfterAck(parts) => {
            let batch = parts[0].batch;
            let diagnosis = if batch.acks == 1 {
                diagnosis::ACKED_BY_LEADER_ONLY
            } else {
                diagnosis::LOST_BY_CLUSTER
            };
            lost_after_ack(recording, batch)
                .conclude(diagnosis)
                .about(name_of(batch))
        }
        ClientProblem::ReusedSequence(parts) => {
            reused_sequence(recording, parts[0].batch).about(name_of(parts[0].batch))
        }
        ClientProblem::CommittedWithoutRequest(parts) => {
            torn(recording, parts[0].batch, "committed").about(name_of(parts[0].batch))
        }
        ClientProblem::AbortedAfterCommit(parts) => {
            torn(recording, parts[0].batch, "aborted").about(name_of(parts[0].batch))
        }
        ClientProblem::Duplicates(all) => {
            stored_twice(recording, &all[0]).about(name_of(all[0].part.batch))
        }
        ClientProblem::SkippedOffsets(gaps) => {
            let gap = &gaps[0];
            skipped(recording, gap).about(at_offset(&gap.commit.partition, gap.offsets.start))
        }
        ClientProblem::IgnoredOffsetFetchError(jumps) => {
            let jump = jumps[0];
            jumped(recording, jump).about(at_offset(&jump.partition, jump.committed))
        }
        ClientProblem::Stuck(stalls) => {
            let Stall {
                partition, offset, ..
            } = stalls[0];
            stall::explain(recording, partition, offset).about(at_offset(partition, offset))
        }
        _ => return None,
    };
    Some(analysis.finish())
}

fn name_of(batch: &SentBatch) -> String {
    match batch.result {
        BatchResult::Acked { offset } => {
            format!("the batch at {} offset {offset}", batch.partition)
        }
        BatchResult::Unacked { .. } => format!("a batch for {}", batch.partition),
    }
}

/// The steps of an attempt without an ack, with the faults of that time.
fn failed_attempt<'a>(recording: &'a Recording, batch: &SentBatch) -> StepList<'a> {
    let mut steps = StepList::new(recording, batch.sent);
    steps.add_faults(&(batch.sent..=batch.ended));
    if batch.acked_offset().is_none() {
        steps.add_failed_writes(&[failed_batch(steps.participants, batch)]);
    }
    steps
}

fn abandoned<'a>(recording: &'a Recording, batch: &SentBatch) -> Analysis<'a> {
    let mut steps = failed_attempt(recording, batch);
    steps.add_missing("the records are never sent again", kafka());
    let diagnosis = if batch.acks == 0 {
        diagnosis::SENT_WITHOUT_ACKS
    } else {
        diagnosis::SEND_ABANDONED
    };
    steps.conclude(diagnosis)
}

fn lost_after_ack<'a>(recording: &'a Recording, batch: &SentBatch) -> StepList<'a> {
    let now = recording.traffic.now;
    let mut steps = StepList::new(recording, batch.sent);
    steps.add_ack(batch, "sends the batch, and gets an acknowledgment");
    steps.add_faults(&(batch.sent..=now));
    let check = step_at(
        now,
        Participant::test(),
        "reads the partition, and the batch is not there",
    );
    steps.add(check.to(kafka()).marked(Mark::Wrong));
    steps
}

fn reused_sequence<'a>(recording: &'a Recording, batch: &SentBatch) -> Analysis<'a> {
    let mut steps = lost_after_ack(recording, batch);
    let first = recording.traffic.batches.iter().find(|other| {
        other.producer == batch.producer
            && other.partition == batch.partition
            && other.sequence == batch.sequence
    });
    if let Some(first) = first {
        let producer = steps.participants.service_on(first.connection, first.sent);
        let action = format!(
            "sends other records with the same sequence number, {}",
            first.sequence
        );
        steps.add(step_at(first.sent, producer, &action).to(kafka()));
    }
    steps.conclude(diagnosis::REUSED_SEQUENCE)
}

/// `state` is what the batch wrongly is: `committed` or `aborted`.
fn torn<'a>(recording: &'a Recording, batch: &SentBatch, state: &str) -> Analysis<'a> {
    let traffic = &recording.traffic;
    let mut ends: Vec<_> = traffic
        .transaction_ends
        .iter()
        .filter(|end| Some(end.producer) == batch.producer)
        .collect();
    ends.sort_by_key(|end| end.sent);
    let (earlier, later) = ends.split_at(ends.partition_point(|end| end.sent < batch.sent));
    let own_end = later.iter().position(|end| !end.is_late);
    let later = &later[..own_end.map_or(later.len(), |index| index + 1)];
    let since = earlier.last().map_or(batch.sent, |end| end.sent);
    let mut steps = StepList::new(recording, since);
    let verb = |is_commit| if is_commit { "commit" } else { "abort" };
    if let Some(previous) = earlier.last() {
        let producer = steps
            .participants
            .service_on(previous.connection, previous.sent);
        let action = format!("{}s its previous transaction", verb(previous.is_commit));
        steps.add(step_at(previous.sent, producer, &action).to(kafka()));
    }
    steps.add_ack(batch, "writes the batch in a new transaction");
    for end in later {
        let verb = verb(end.is_commit);
        steps.add(if end.is_late {
            let action = format!("delivers a delayed request to {verb} the previous transaction");
            step_at(end.sent, Participant::test(), &action)
                .to(kafka())
                .marked(Mark::TooLate)
        } else {
            let producer = steps.participants.service_on(end.connection, end.sent);
            step_at(
                end.sent,
                producer,
                &format!("asks to {verb} the transaction"),
            )
            .to(kafka())
        });
    }
    let check = step_at(
        traffic.now,
        Participant::test(),
        &format!("finds the batch {state}"),
    );
    steps.add(check.to(kafka()).marked(Mark::Wrong));
    let is_late = later.iter().any(|end| end.is_late);
    steps.conclude(if is_late {
        diagnosis::LATE_END_TXN
    } else {
        diagnosis::UNEXPLAINED_TORN_TRANSACTION
    })
}

fn stored_twice<'a>(recording: &'a Recording, twice: &StoredTwice<'_>) -> Analysis<'a> {
    let batch = twice.part.batch;
    let mut steps = failed_attempt(recording, batch);
    let [first, again] = twice.offsets;
    let action = format!("finds the records from offset {first}, and again from offset {again}");
    steps.add(
        step_at(recording.traffic.now, Participant::test(), &action)
            .to(kafka())
            .marked(Mark::Duplicate),
    );
    steps.conclude(if batch.idempotent {
        diagnosis::SENT_AGAIN_BY_SERVICE
    } else {
        diagnosis::RETRIED_WITHOUT_IDEMPOTENCE
    })
}

fn skipped<'a>(recording: &'a Recording, gap: &Gap<'_>) -> Analysis<'a> {
    let commit = gap.commit;
    let mut steps = StepList::new(recording, commit.at);
    steps.add_commit(commit, ", without having fetched the record");
    steps.mark(Some(Mark::Wrong));
    steps.add_missing("the record is never fetched", kafka());
    steps.conclude(diagnosis::UNEXPLAINED_SKIP)
}

fn jumped<'a>(recording: &'a Recording, jump: &Resumption) -> Analysis<'a> {
    let mut steps = events_before(recording, jump.at);
    let action = format!(
        "reads from offset {}; its group has committed {}",
        jump.position, jump.committed
    );
    steps.add(
        step_at(jump.at, steps.participants.service_at(jump.at), &action)
            .to(kafka())
            .marked(Mark::Wrong),
    );
    steps.conclude(loss::of_resumption(jump))
}

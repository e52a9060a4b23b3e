//! Explains an output that is repeated, out of order or without an input, and an amount that is wrong.

use std::collections::HashMap;
use std::time::Duration;

use chronik_report::{Mark, Participant};
use chronik_supervisor::traffic::{FetchedRange, SentBatch};
use chronik_supervisor::{Fault, ServiceFault};

use super::Analysis;
use super::diagnosis::{self, Diagnosis};
use super::participants::kafka;
use super::steps::{StepList, Window, place_of_outputs, step_at};
use super::writes::{WriteKind, ends_the_service, failed_batch, failed_writes};
use crate::checks::amount::Totals;
use crate::checks::matching::{Matching, Occurrence};
use crate::report::format::format_amount;

/// A resumed instance finishes its record within this time, before it learns that it has lost the partition.
const RESUMED_WORK: Duration = Duration::from_millis(300);

/// The first and the last output of one input.
pub(super) fn explain_duplicate<'a>(
    matching: &'a Matching<'a>,
    outputs: [Occurrence<'a>; 2],
) -> Analysis<'a> {
    let input = matching.inputs.committed[&outputs[0].id][0];
    let fetches = fetches_before_duplicate(matching, outputs);
    let since = fetches
        .first()
        .map_or(matching.topics.settled_at, |fetch| fetch.at);
    let mut steps = StepList::new(matching.recording, since);
    let diagnosis = if outputs[1].partition.is_some() {
        repeated_in_topic(matching, &mut steps, &fetches, outputs)
    } else {
        let diagnosis = repeated_in_store(matching, &mut steps, &fetches);
        let copies = matching.outputs.committed[&input.id].len();
        add_result(
            matching,
            &mut steps,
            &format!("finds the output {copies} times in"),
            Mark::Duplicate,
        );
        diagnosis
    };
    if let [_, again, ..] = fetches[..]
        && let Some(diagnosis) = read_despite_commit(matching, &mut steps, input, again)
    {
        return steps.conclude(diagnosis);
    }
    match diagnosis.cause {
        None if is_repeated_input(matching, input) => steps.conclude(diagnosis::INPUT_REPEATED),
        None if input.partition.is_none() => steps.conclude(diagnosis::PUBLISHED_TWICE),
        _ => steps.conclude(diagnosis),
    }
}

/// The service's fetches of the input of these outputs. A fetch after the repeated write has not caused it, and is left out.
pub(super) fn fetches_before_duplicate<'a>(
    matching: &Matching<'a>,
    outputs: [Occurrence<'a>; 2],
) -> Vec<&'a FetchedRange> {
    let input = matching.inputs.committed[&outputs[0].id][0];
    let repeated = matching.times.acked_batch(outputs[1]);
    matching
        .times
        .fetches_by_service(input)
        .filter(|fetch| repeated.is_none_or(|batch| fetch.at <= batch.sent))
        .collect()
}

/// The cause if the input was already committed at its fetch `again`. `None` if it was not.
fn read_despite_commit(
    matching: &Matching<'_>,
    steps: &mut StepList<'_>,
    input: Occurrence<'_>,
    again: &FetchedRange,
) -> Option<Diagnosis> {
    let traffic = matching.times.traffic;
    let commit = traffic.commits.iter().find(|commit| {
        commit.partition == again.partition
            && commit.offset > input.offset
            && commit.at < again.at
            && !commit.transactional
    })?;
    steps.add_commit(commit, ", past the record");
    let mut later = traffic
        .commits
        .iter()
        .filter(|other| other.partition == commit.partition && other.at > again.at)
        .peekable();
    let has_changed = later.peek().is_some() && later.all(|other| other.group != commit.group);
    Some(if has_changed {
        diagnosis::CHANGED_GROUP
    } else {
        diagnosis::IGNORED_COMMITTED_OFFSET
    })
}

/// Whether the test has written this input a second time.
fn is_repeated_input(matching: &Matching<'_>, input: Occurrence<'_>) -> bool {
    input.partition.is_some_and(|partition| {
        let digest_at = |offset| matching.topics.logs[partition].digest_at(offset);
        let mut bad = matching
            .topics
            .bad_inputs
            .get(partition)
            .into_iter()
            .flatten();
        bad.any(|offset| digest_at(*offset) == digest_at(input.offset))
    })
}

fn repeated_in_topic<'a>(
    matching: &Matching<'a>,
    steps: &mut StepList<'_>,
    fetches: &[&FetchedRange],
    outputs: [Occurrence<'a>; 2],
) -> Diagnosis {
    let traffic = matching.times.traffic;
    let [first, last] = outputs.map(|output| matching.times.acked_batch(output));
    let until = last.map_or(traffic.now, |batch| batch.ended);
    let window = steps.participants.since..=until;
    steps.add_fetches(fetches);
    steps.add_faults_and_failures(&window);
    if let Some(batch) = first {
        steps.add_ack(
            batch,
            &format!("writes the output to {}", place(outputs[0])),
        );
    }
    match last {
        Some(batch) => steps.add_ack(
            batch,
            &format!("writes the output to {}", place(outputs[1])),
        ),
        None => steps.add(
            step_at(
                until,
                Participant::test(),
                &format!("finds the output again in {}", place(outputs[1])),
            )
            .to(kafka()),
        ),
    }
    steps.mark(Some(Mark::Duplicate));
    let Some(batch) = last.or(first) else {
        return diagnosis::UNEXPLAINED_DUPLICATE;
    };
    let is_redelivered =
        fetches.len() > 1 && first.is_none_or(|first| first.sent < fetches[fetches.len() - 1].at);
    if is_redelivered {
        add_rebalance_of_running_service(steps, fetches);
    }
    let has_offsets_in_transactions = traffic.commits.iter().any(|commit| commit.transactional);
    match (is_redelivered, first) {
        (true, _) if !batch.transactional => diagnosis::REDELIVERED_TO_TOPIC,
        (true, _) if !has_offsets_in_transactions => diagnosis::OFFSETS_OUTSIDE_TRANSACTION,
        (true, _)
            if traffic
                .transaction_ends
                .iter()
                .any(|end| end.is_commit && !end.is_acked && window.contains(&end.sent)) =>
        {
            diagnosis::REPEATED_COMMITTED_TRANSACTION
        }
        (false, None) if batch.idempotent => diagnosis::SENT_AGAIN_BY_SERVICE,
        (false, None) if batch.acks != 0 && !fetches.is_empty() => {
            diagnosis::RETRIED_WITHOUT_IDEMPOTENCE
        }
        _ => diagnosis::UNEXPLAINED_DUPLICATE,
    }
}

/// Adds the steps of a record whose write to a store may have been repeated. A store does not say when it got an output.
fn repeated_in_store(
    matching: &Matching<'_>,
    steps: &mut StepList<'_>,
    fetches: &[&FetchedRange],
) -> Diagnosis {
    let traffic = matching.times.traffic;
    let since = steps.participants.since;
    let writes = failed_writes(steps.participants, &(since..=traffic.now));
    steps.add_fetches(fetches);
    let [first, again, ..] = fetches else {
        steps.add_faults_and_failures(&(since..=traffic.now));
        let has_lost_response = writes
            .iter()
            .any(|write| write.kind == WriteKind::Dependency && write.may_be_stored);
        if let Some((fetch, lost)) = fetches
            .first()
            .zip(writes.first())
            .filter(|_| has_lost_response)
        {
            let noticed = lost.noticed.unwrap_or(lost.sent);
            let retry = traffic.commits.iter().find(|commit| commit.at > noticed);
            steps.add_requests(
                &steps.consumer(fetch),
                &(lost.sent..=retry.map_or(traffic.now, |commit| commit.at)),
            );
        }
        return if has_lost_response {
            diagnosis::WRITE_REPEATED
        } else {
            diagnosis::UNEXPLAINED_DUPLICATE
        };
    };
    let commit = traffic.commits.iter().find(|commit| commit.at > again.at);
    let second_end = commit.map_or(traffic.now, |commit| commit.at);
    let resumed = find_event(matching, &(first.at..=again.at), ServiceFault::Pause).and(
        find_event(matching, &(again.at..=traffic.now), ServiceFault::Resume),
    );
    let first_end = match resumed {
        Some(at) => at.saturating_add(RESUMED_WORK),
        None => writes
            .first()
            .map_or(again.at, |write| write.sent.min(again.at)),
    };
    steps.add_faults_and_failures(&(since..=first_end.max(second_end)));
    steps.add_requests(&steps.consumer(first), &(since..=first_end));
    steps.add_requests(&steps.consumer(again), &(again.at..=second_end));
    if resumed.is_some() {
        return diagnosis::WRITTEN_BY_TWO_INSTANCES;
    }
    add_rebalance_of_running_service(steps, fetches);
    diagnosis::REDELIVERED_TO_STORE
}

/// A restart also causes a rebalance, which explains nothing.
fn add_rebalance_of_running_service(steps: &mut StepList<'_>, fetches: &[&FetchedRange]) {
    let between = fetches[0].at..=fetches[1].at;
    let faults = &steps.participants.recording.traffic.faults;
    if !faults
        .iter()
        .any(|period| between.contains(&period.began) && ends_the_service(period))
    {
        steps.add_rebalance(&between);
    }
}

fn find_event(matching: &Matching<'_>, window: &Window, event: ServiceFault) -> Option<Duration> {
    let mut faults = matching.times.traffic.faults.iter();
    let found = faults
        .find(|period| period.fault == Fault::Application(event) && window.contains(&period.began));
    found.map(|period| period.began)
}

/// Adds the check at the end of the recording. The name of the store follows `action`.
fn add_result(matching: &Matching<'_>, steps: &mut StepList<'_>, action: &str, mark: Mark) {
    let action = format!("{action} {}", place_of_outputs(matching.rule));
    let receiver = steps.receiver_of_outputs(matching.rule);
    steps.add(
        step_at(matching.times.traffic.now, Participant::test(), &action)
            .to(receiver)
            .marked(mark),
    );
}

/// Such as `invoices/1 offset 7`.
fn place(output: Occurrence<'_>) -> String {
    output.partition.map_or("the store".into(), |partition| {
        format!("{partition} offset {}", output.offset)
    })
}

/// The outputs of two inputs with the same key, in the order of those inputs.
pub(super) fn explain_order<'a>(
    matching: &'a Matching<'a>,
    [overtaken, later]: [Occurrence<'a>; 2],
) -> Analysis<'a> {
    let input = matching.inputs.committed[&overtaken.id][0];
    let fetch = matching.times.fetches(input).next();
    let since = fetch.map_or(matching.topics.settled_at, |fetch| fetch.at);
    let mut steps = StepList::new(matching.recording, since);
    steps.add_fetches(fetch.as_slice());
    let last = matching.times.acked_batch(overtaken);
    let until = last.map_or(matching.times.traffic.now, |batch| batch.ended);
    steps.add_faults(&(since..=until));
    let attempts = earlier_attempts(matching, overtaken, until);
    for batch in &attempts {
        steps.add_failed_writes(&[failed_batch(steps.participants, batch)]);
    }
    if let Some(batch) = matching.times.acked_batch(later) {
        let id = later.short_id();
        steps.add_ack(
            batch,
            &format!(
                "writes the output of the later record {id:?} to {}",
                place(later)
            ),
        );
    }
    if let Some(batch) = last {
        steps.add_ack(
            batch,
            &format!("writes the output of this record to {}", place(overtaken)),
        );
        steps.mark(Some(if overtaken.partition == later.partition {
            Mark::TooLate
        } else {
            Mark::Wrong
        }));
    } else {
        add_result(
            matching,
            &mut steps,
            &format!(
                "finds the later record {:?} before this one in",
                later.short_id()
            ),
            Mark::Wrong,
        );
    }
    let diagnosis = if overtaken.partition != later.partition {
        diagnosis::DIFFERENT_PARTITIONS
    } else if attempts.iter().any(|batch| !batch.idempotent) {
        diagnosis::RETRY_OVERTAKEN
    } else {
        diagnosis::UNEXPLAINED_ORDER
    };
    steps.conclude(diagnosis)
}

/// The failed batches that had this very output.
fn earlier_attempts<'a>(
    matching: &Matching<'a>,
    output: Occurrence<'_>,
    until: Duration,
) -> Vec<&'a SentBatch> {
    let digest = output
        .partition
        .and_then(|partition| matching.topics.logs[partition].digest_at(output.offset));
    let Some(digest) = digest else {
        return Vec::new();
    };
    let batches = matching.times.traffic.batches.iter();
    batches
        .filter(|batch| batch.sent <= until && batch.unacked_hashes().contains(&digest))
        .collect()
}

/// An output whose input is in an aborted transaction, or does not exist.
pub(super) fn explain_unexpected<'a>(
    matching: &'a Matching<'a>,
    output: Occurrence<'a>,
) -> Analysis<'a> {
    let traffic = matching.times.traffic;
    let input = matching
        .inputs
        .aborted
        .get(&output.id)
        .map(|inputs| inputs[0]);
    let fetch = input.and_then(|input| matching.times.fetches(input).next());
    let mut steps = StepList::new(
        matching.recording,
        fetch.map_or(traffic.now, |fetch| fetch.at),
    );
    if let Some((input, fetch)) = input.zip(fetch) {
        steps.add_production(
            input,
            fetch.at,
            "writes the record in a transaction that it aborts",
        );
        steps.add_fetches(&[fetch]);
    }
    match matching.times.acked_batch(output) {
        Some(batch) => {
            steps.add_ack(
                batch,
                &format!("writes an output for it to {}", place(output)),
            );
            steps.mark(Some(Mark::Wrong));
        }
        None => add_result(
            matching,
            &mut steps,
            "finds an output for it in",
            Mark::Wrong,
        ),
    }
    let diagnosis = match fetch {
        Some(fetch) if traffic.clients[fetch.client].reads_committed => {
            diagnosis::LIBRARY_RETURNED_ABORTED
        }
        Some(_) => diagnosis::READ_ABORTED,
        None => diagnosis::OUTPUT_WITHOUT_INPUT,
    };
    steps.conclude(diagnosis)
}

/// The first input that was fetched twice since the rules last held.
pub(super) fn first_redelivered<'a>(matching: &Matching<'a>) -> Option<Occurrence<'a>> {
    let mut ends = HashMap::new();
    let again = matching
        .times
        .traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.records > 0)
        .find(|fetch| {
            let end = ends.entry(&fetch.partition).or_insert(0);
            let is_repeated = fetch.offsets.start < *end;
            *end = fetch.offsets.end.max(*end);
            is_repeated
                && fetch.at > matching.topics.settled_at
                && matching.recording.is_input(&fetch.partition)
        })?;
    let inputs = matching.inputs.committed.values().flatten().copied();
    inputs
        .filter(|input| {
            input.partition == Some(&again.partition) && again.offsets.contains(&input.offset)
        })
        .min_by_key(|input| input.offset)
}

/// No id shows which input was counted wrongly. `redelivered` is one that may have been counted twice.
pub(super) fn explain_amount<'a>(
    matching: &'a Matching<'a>,
    totals: Totals,
    redelivered: Option<Occurrence<'a>>,
) -> Analysis<'a> {
    let traffic = matching.times.traffic;
    let fetches: Vec<_> = redelivered
        .into_iter()
        .flat_map(|input| matching.times.fetches(input))
        .collect();
    let since = fetches
        .first()
        .map_or(matching.topics.settled_at, |fetch| fetch.at);
    let mut steps = StepList::new(matching.recording, since);
    let repetition = repeated_in_store(matching, &mut steps, &fetches);
    let [found, expected] = [totals.found, totals.expected].map(format_amount);
    add_result(
        matching,
        &mut steps,
        &format!("finds a change of {found} instead of {expected} in"),
        Mark::Wrong,
    );
    let diagnosis = if totals.done() == 0 || traffic.faults.is_empty() {
        diagnosis::UNEXPLAINED_AMOUNT
    } else if totals.is_too_low() {
        diagnosis::UNCOUNTED
    } else if repetition.cause.is_some() || has_repeated_input(matching) {
        diagnosis::COUNTED_AGAIN
    } else {
        diagnosis::UNEXPLAINED_AMOUNT
    };
    steps.conclude(diagnosis)
}

fn has_repeated_input(matching: &Matching<'_>) -> bool {
    !matching.topics.bad_inputs.is_empty() && !matching.topics.has_unreadable_input
}

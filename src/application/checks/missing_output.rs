//! Gives each input without an output its state.
//!
//! | state | meaning | result |
//! |---|---|---|
//! | lost | all groups have committed past it, or the consumer has skipped it | error |
//! | stuck | a live consumer has its partition, and does not advance: see [`super::stuck`] | error |
//! | pending | anything else, such as an output in an open transaction | unknown |
//!
//! The input of a command has no offset, so it counts as lost.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_supervisor::traffic::{IncidentKind, Partition};
use chronik_supervisor::{DependencyFault, Fault, ServiceFault};

use super::lost::FirstBatchBySequence;
use super::matching::{Matching, Occurrence};
use super::problem::{Doubt, Repair, RuleProblem};
use super::{non_empty, stuck};

/// Reports the input records for which the application wrote no output. Classifies them as lost, stuck behind a stalled
/// consumer, still pending, or in an open transaction.
pub(super) fn check<'a>(matching: &Matching<'a>) -> Vec<RuleProblem<'a>> {
    let mut lost = Vec::new();
    let mut in_transaction = Vec::new();
    let mut waiting = Vec::new();
    let mut passed = BTreeMap::new();
    for input in unmatched(matching) {
        let is_passed = |partition| {
            input.offset
                < *passed
                    .entry(partition)
                    .or_insert_with(|| passed_offset(matching, partition))
        };
        if matching.outputs.open.contains_key(&input.id) {
            in_transaction.push(input);
        } else if input.partition.is_none_or(is_passed) {
            lost.push(input);
        } else {
            waiting.push(input);
        }
    }
    if let Some(doubt) = doubt(matching).filter(|_| !lost.is_empty() || !waiting.is_empty()) {
        return vec![RuleProblem::Undecided(doubt)];
    }
    [
        non_empty(lost).map(|inputs| RuleProblem::Lost {
            repair: repair(matching, inputs[0]),
            inputs,
        }),
        non_empty(waiting).map(|inputs| match stall(matching, &inputs) {
            _ if let Some(rebalances) = rebalance_loop(matching, inputs[0]) => {
                RuleProblem::RebalanceLoop { inputs, rebalances }
            }
            Some(_) if inputs.iter().all(|input| is_skipped(matching, *input)) => {
                RuleProblem::Lost {
                    repair: repair(matching, inputs[0]),
                    inputs,
                }
            }
            Some(time) => RuleProblem::Stuck { inputs, time },
            None => RuleProblem::Pending(inputs),
        }),
        non_empty(in_transaction).map(RuleProblem::InOpenTransaction),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// With `=>`, each input needs an output of its own.
fn unmatched<'a>(matching: &Matching<'a>) -> impl Iterator<Item = Occurrence<'a>> {
    let all = matching.inputs.committed.iter().flat_map(|(id, inputs)| {
        let outputs = matching.outputs.committed.get(id).map_or(0, Vec::len);
        let matched = if matching.rule.exactly_once || outputs == 0 {
            outputs
        } else {
            inputs.len()
        };
        inputs.iter().skip(matched).copied()
    });
    all.filter(|input| {
        let end = input
            .partition
            .and_then(|partition| matching.topics.input_ends.get(partition));
        end.is_none_or(|end| input.offset < *end)
    })
}

/// Why an output that was not found may exist all the same.
fn doubt(matching: &Matching<'_>) -> Option<Doubt> {
    if matching.outputs.lacks_records {
        return Some(Doubt::RemovedRecords);
    }
    (matching.outputs.unreadable > 0).then_some(Doubt::UnreadableOutput)
}

/// The offset below which no consumer will process a record. Any group may be the one that writes the output, so
/// the slowest one counts. Without commits, it is the lowest offset that was ever fetched.
fn passed_offset(matching: &Matching<'_>, partition: &Partition) -> i64 {
    let committed = matching
        .topics
        .committed
        .values()
        .filter_map(|offsets| offsets.get(partition).copied())
        .min();
    let fetches = matching
        .times
        .traffic
        .fetches
        .iter()
        .filter(|fetch| fetch.partition == *partition);
    committed
        .or_else(|| fetches.map(|fetch| fetch.offsets.start).min())
        .unwrap_or(0)
}

/// `None` if the traffic does not show a cause.
fn repair(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    if matching.pairs().next().is_none() {
        return Some(Repair::CorrectTheRule);
    }
    if input.partition.is_none() {
        return Some(Repair::Outbox);
    }
    let batches = &matching.times.traffic.batches;
    let sequences = FirstBatchBySequence::new(batches.iter());
    if batches.iter().any(|batch| sequences.is_reuse(batch)) {
        // The finding about the producer has the cause.
        return None;
    }
    repair_of_write(matching, input).or_else(|| repair_of_consumer(matching, input))
}

/// The cause of a loss that follows a bad input, or a fault of a dependency.
fn repair_of_write(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    if !matching.topics.bad_inputs.is_empty() {
        return Some(Repair::SkipOnlyBadRecord);
    }
    let times = &matching.times;
    let committed = times.first_commit_past(input)?.at;
    let mut faults = times
        .traffic
        .faults
        .iter()
        .filter(|period| period.began < committed);
    let is_restart = |fault: &Fault| {
        matches!(
            fault,
            Fault::Application(ServiceFault::Kill | ServiceFault::Exit)
        )
    };
    let restart = faults
        .clone()
        .next_back()
        .filter(|period| is_restart(&period.fault));
    let Fault::Application(ServiceFault::Dependency(_, fault)) =
        faults.rfind(|period| !is_restart(&period.fault))?.fault
    else {
        return None;
    };
    if let Some(restart) = restart {
        let fetches = times.fetches(input).next()?.at..times.fetches(input).last()?.at;
        return fetches
            .contains(&restart.began)
            .then_some(Repair::OneTransaction);
    }
    let is_hold = matches!(
        fault,
        DependencyFault::HoldMessage(_)
            | DependencyFault::HoldResponse(_)
            | DependencyFault::HoldAll
    );
    (!is_hold).then_some(Repair::RetryWrite)
}

fn repair_of_consumer(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Repair> {
    let Some(fetch) = matching.times.fetches(input).last() else {
        return Some(Repair::StartOffset);
    };
    // The instance that has committed the input has never fetched it.
    let committed = matching
        .times
        .first_commit_past(input)
        .map(|commit| commit.at);
    let mut faults = matching.times.faults_after(fetch);
    if faults.any(|period| {
        period.fault == Fault::Application(ServiceFault::Kill) && Some(period.began) < committed
    }) {
        return Some(Repair::StartOffset);
    }
    let traffic = matching.times.traffic;
    let has_error = |until| {
        traffic.incidents.iter().any(|incident| {
            matches!(incident.kind, IncidentKind::Error(_))
                && (fetch.at..until).contains(&incident.at)
        })
    };
    if matching
        .times
        .first_commit_past(input)
        .is_some_and(|commit| commit.transactional && has_error(commit.at))
    {
        return Some(Repair::SeekAfterAbort);
    }
    // A SIGTERM may have been for another instance.
    let on_stop = traffic
        .closed
        .contains_key(&fetch.connection)
        .then_some(Repair::FlushOnStop);
    // A service may still fetch after its SIGTERM.
    let earlier = traffic
        .faults
        .iter()
        .rfind(|period| period.began < fetch.at);
    if earlier.is_some_and(|period| period.fault == Fault::Application(ServiceFault::Stop))
        && matching
            .times
            .faults_after(fetch)
            .next()
            .is_some_and(|period| period.fault == Fault::Application(ServiceFault::Exit))
    {
        return on_stop;
    }
    if matching.times.rebalance_after(fetch).is_some() {
        return Some(Repair::FlushOnRevoke);
    }
    Some(match matching.times.faults_after(fetch).next()?.fault {
        Fault::Application(ServiceFault::Stop) => on_stop?,
        Fault::Application(ServiceFault::ExtraMember) => Repair::FlushOnRevoke,
        _ => Repair::CommitLast,
    })
}

/// Whether a later input of the partition has its output, and no committed offset waits for this one.
fn is_skipped(matching: &Matching<'_>, input: Occurrence<'_>) -> bool {
    let is_awaited = matching
        .topics
        .committed
        .values()
        .flat_map(BTreeMap::keys)
        .any(|partition| Some(partition) == input.partition)
        && matching.times.fetches(input).next().is_some();
    !is_awaited
        && matching
            .pairs()
            .any(|(done, _)| done[0].partition == input.partition && done[0].offset > input.offset)
}

fn rebalance_loop(matching: &Matching<'_>, waiting: Occurrence<'_>) -> Option<usize> {
    stuck::rebalance_loop(matching.times.traffic, waiting.partition?)
}

fn stall(matching: &Matching<'_>, waiting: &[Occurrence<'_>]) -> Option<Duration> {
    let mut firsts = BTreeMap::new();
    for input in waiting {
        firsts.entry(input.partition?).or_insert(*input);
    }
    let traffic = matching.times.traffic;
    let last_output = last_output(matching);
    firsts.into_iter().find_map(|(partition, input)| {
        let since = stuck::readable_since(traffic, matching.topics, partition, input.offset)?;
        stuck::longest_stall(traffic, partition, since.max(last_output))
    })
}

/// When the last new id reached an output. A service that repeats its work does not advance.
fn last_output(matching: &Matching<'_>) -> Duration {
    let acked = matching
        .outputs
        .committed
        .values()
        .chain(matching.outputs.open.values())
        .filter_map(|all| Some(matching.times.acked_batch(all[0])?.ended));
    let listed = matching
        .rule
        .outputs
        .iter()
        .filter_map(|side| Some(matching.topics.listings.get(side)?.changed_at));
    acked.chain(listed).max().unwrap_or_default()
}

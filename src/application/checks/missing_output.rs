//! Gives each input without an output its state.
//!
//! | state | meaning | result |
//! |---|---|---|
//! | lost | all groups have committed past it, or the consumer has skipped it | error |
//! | unrecorded | a group had committed past it before the recording began | unknown |
//! | stuck | a live consumer has its partition, and does not advance: see [`super::stuck`] | error |
//! | stopped | under `crash-test`, no consumer of the running service advances | error |
//! | pending | anything else, such as an output in an open transaction | unknown |
//!
//! The input of a command has no offset, so it counts as lost.

use std::collections::{BTreeMap, HashMap};

use chronik_supervisor::traffic::{Partition, Resumption};

use super::matching::{Matching, Occurrence, RecordId};
use super::problem::{Doubt, RuleProblem};
use super::{non_empty, waiting};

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
    let unrecorded = unrecorded_offsets(matching);
    let is_unrecorded = |input: &mut Occurrence<'_>| {
        let end = input
            .partition
            .and_then(|partition| unrecorded.get(partition));
        end.is_some_and(|end| input.offset < *end)
            && matching.times.fetches(*input).next().is_none()
    };
    let has_unrecorded = lost.extract_if(.., is_unrecorded).count() > 0;
    let mut problems = losses(matching, lost);
    problems.extend(has_unrecorded.then_some(RuleProblem::Undecided(Doubt::BeforeRecording)));
    if !waiting.is_empty() {
        problems.extend(waiting::classify(matching, waiting));
    }
    problems.extend(non_empty(in_transaction).map(RuleProblem::InOpenTransaction));
    problems
}

/// Reports the inputs that a consumer has skipped because it took an error of OffsetFetch for "no offset". No manual change
/// can explain such a loss. The inputs count only if the consumer has committed past them, and no client has fetched them.
pub(super) fn check_skipped_after_error<'a>(matching: &Matching<'a>) -> Vec<RuleProblem<'a>> {
    if matching.rule.amount.is_some() || doubt(matching).is_some() {
        return Vec::new();
    }
    let traffic = matching.times.traffic;
    let is_committed = |jump: &Resumption| {
        traffic.commits.iter().any(|commit| {
            commit.client == jump.client
                && commit.partition == jump.partition
                && commit.at > jump.at
                && commit.offset >= jump.position
        })
    };
    let jumps: Vec<_> = traffic
        .resumptions
        .iter()
        .filter(|jump| jump.follows_error && jump.has_jumped() && is_committed(jump))
        .collect();
    let is_skipped = |input: &Occurrence<'_>| {
        jumps.iter().any(|jump| {
            input.partition == Some(&jump.partition)
                && (jump.committed..jump.position).contains(&input.offset)
                && input.offset < passed_offset(matching, &jump.partition)
        })
    };
    let lost = unmatched(matching)
        .filter(is_skipped)
        .filter(|input| matching.times.fetches(*input).next().is_none());
    losses(matching, lost.collect())
}

/// For each partition at which a group has resumed before any recorded commit: the offset that the group had then. An
/// earlier run of the application, or a reset of the group, has passed the records below that offset.
fn unrecorded_offsets<'a>(matching: &Matching<'a>) -> HashMap<&'a Partition, i64> {
    let traffic = matching.times.traffic;
    let mut first_commits = HashMap::new();
    for commit in &traffic.commits {
        first_commits.entry(&commit.partition).or_insert(commit.at);
    }
    traffic
        .resumptions
        .iter()
        .filter(|resumption| {
            let first_commit = first_commits.get(&resumption.partition);
            first_commit.is_none_or(|at| *at > resumption.at)
        })
        .map(|resumption| (&resumption.partition, resumption.committed))
        .collect()
}

/// Tells inputs whose outputs were never written from those whose outputs a store has lost.
pub(super) fn losses<'a>(
    matching: &Matching<'a>,
    inputs: Vec<Occurrence<'a>>,
) -> Vec<RuleProblem<'a>> {
    let vanished: HashMap<_, _> = matching
        .rule
        .outputs
        .iter()
        .filter_map(|side| matching.topics.listings.get(side))
        .flat_map(|listing| &listing.vanished)
        .map(|(id, at)| (RecordId::parse(id), *at))
        .collect();
    let (gone, unwritten): (Vec<_>, Vec<_>) = inputs
        .into_iter()
        .partition(|input| vanished.contains_key(&input.id));
    let gone = non_empty(gone).map(|inputs| RuleProblem::Vanished {
        at: vanished[&inputs[0].id],
        inputs,
    });
    let unwritten = non_empty(unwritten).map(|mut inputs| {
        let first = first_fetched(matching, &inputs);
        inputs[..=first].rotate_right(1);
        RuleProblem::Lost(inputs)
    });
    gone.into_iter().chain(unwritten).collect()
}

/// The index of the input that was fetched first. `inputs` must be sorted by partition, and not be empty.
fn first_fetched(matching: &Matching<'_>, inputs: &[Occurrence<'_>]) -> usize {
    (0..inputs.len())
        .filter(|index| *index == 0 || inputs[index - 1].partition != inputs[*index].partition)
        .min_by_key(|index| {
            matching
                .times
                .fetches(inputs[*index])
                .next()
                .map(|fetch| fetch.at)
        })
        .expect("some input is lost")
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
pub(super) fn passed_offset(matching: &Matching<'_>, partition: &Partition) -> i64 {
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

//! Decides why inputs wait that have neither an output nor a commit.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::defaults::STUCK_AFTER;

use super::disturbances::disturbances;
use super::matching::{Matching, Occurrence};
use super::missing_output::losses;
use super::problem::RuleProblem;
use super::stuck;

/// `inputs` must not be empty.
pub(super) fn classify<'a>(
    matching: &Matching<'a>,
    inputs: Vec<Occurrence<'a>>,
) -> Vec<RuleProblem<'a>> {
    if let Some(rebalances) = rebalance_loop(matching, inputs[0]) {
        return vec![RuleProblem::RebalanceLoop { inputs, rebalances }];
    }
    match stall(matching, &inputs) {
        Some(_) if are_skipped(matching, &inputs) => losses(matching, inputs),
        Some(time) => vec![RuleProblem::Stuck { inputs, time }],
        None if let Some(time) = time_without_progress(matching, inputs[0]) => {
            vec![RuleProblem::Stopped { inputs, time }]
        }
        None => vec![RuleProblem::Pending(inputs)],
    }
}

/// How long a service that the test keeps running has left this input waiting, without a fault, a commit or a new
/// output. `None` if that is too short to count, or if an open transaction may hold the service up.
fn time_without_progress(matching: &Matching<'_>, input: Occurrence<'_>) -> Option<Duration> {
    let traffic = matching.times.traffic;
    if !matching.recording.options.is_supervised
        || !matching.outputs.open.is_empty()
        || traffic.full_at.is_some()
    {
        return None;
    }
    let readable = stuck::readable_since(traffic, matching.topics, input.partition?, input.offset)?;
    let since = disturbances(traffic)
        .map(|disturbance| disturbance.end)
        .chain(traffic.commits.last().map(|commit| commit.at))
        .fold(readable.max(last_output(matching)), Duration::max);
    Some(traffic.now.saturating_sub(since)).filter(|time| *time >= STUCK_AFTER)
}

/// Whether each input is followed in its partition by one that has its output, and no committed offset waits for it.
fn are_skipped(matching: &Matching<'_>, inputs: &[Occurrence<'_>]) -> bool {
    let mut last_done = BTreeMap::new();
    for (done, _) in matching.pairs() {
        let last = last_done.entry(done[0].partition).or_insert(done[0].offset);
        *last = done[0].offset.max(*last);
    }
    let is_awaited = |input: &Occurrence<'_>| {
        let mut by_group = matching.topics.committed.values();
        let has_commit = |partition| by_group.any(|offsets| offsets.contains_key(partition));
        input.partition.is_some_and(has_commit) && matching.times.fetches(*input).next().is_some()
    };
    inputs.iter().all(|input| {
        let is_overtaken = last_done.get(&input.partition) > Some(&input.offset);
        is_overtaken && !is_awaited(input)
    })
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
        let last_fetch = traffic
            .fetches
            .iter()
            .rfind(|fetch| fetch.partition == *partition)?;
        stuck::longest_stall(traffic, last_fetch, since.max(last_output))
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

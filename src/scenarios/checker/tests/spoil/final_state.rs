//! The mutations of what is read at the end: committed offsets, replicas and metadata.

use super::*;

pub(crate) fn commit_back(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let reported = history.committed.iter_mut();
    let reported = some(
        reported.filter(|reported| reported.offset.is_some_and(|at| at > 0)),
        rng,
    )?;
    let group = reported.group.clone();
    let partition = reported.partition;
    let before = reported.sent;
    let done = history.commits.iter().filter(|commit| {
        commit.group == group
            && commit.partition == partition
            && commit.outcome == CommitOutcome::Ok
            && commit.answered < before
    });
    let highest = done.map(|commit| commit.offset).max()?;
    reported.offset = Some(highest - 1);
    (highest > 0).then_some(())
}

pub(crate) fn commit_gone(history: &mut History, _: &mut StdRng) -> Option<()> {
    let reported = history.committed.iter_mut();
    let done: Vec<_> = history
        .commits
        .iter()
        .map(|commit| (commit.partition, &commit.outcome))
        .filter(|(_, outcome)| **outcome == CommitOutcome::Ok)
        .collect();
    reported
        .rev()
        .find(|reported| done.iter().any(|(at, _)| *at == reported.partition))?
        .offset = None;
    Some(())
}

pub(crate) fn commit_passes(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let commit = some(history.commits.iter_mut(), rng)?;
    commit.offset += 5_000;
    Some(())
}

pub(crate) fn diverge(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |_| true)?;
    let attempt = &history.attempts[place];
    let partition = attempt.partition;
    let base = attempt.acked_offset()? as usize;
    rewrite(history, partition, &NODES[1..2], |held| {
        held[base] = ValueId::of(0, 0);
    });
    (attempt_value(history, place) != ValueId::of(0, 0)).then_some(())
}

fn attempt_value(history: &History, place: usize) -> ValueId {
    history.attempts[place].values.0
}

pub(crate) fn diverge_byte(history: &mut History, rng: &mut StdRng) -> Option<()> {
    some(history.replicas.iter_mut(), rng)?.hash += 1;
    Some(())
}

pub(crate) fn metadata_differs(history: &mut History, _: &mut StdRng) -> Option<()> {
    let last = history.metadata.last_mut()?;
    last.topics[0].partitions[1].epoch += 1;
    Some(())
}

pub(crate) fn topic_gone(history: &mut History, _: &mut StdRng) -> Option<()> {
    for seen in &mut history.metadata {
        seen.topics.clear();
    }
    (!history.metadata.is_empty()).then_some(())
}

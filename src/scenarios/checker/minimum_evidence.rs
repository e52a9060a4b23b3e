//! Checks that a history has enough evidence for the verdict "passed".

use chronik_model::NodeId;

use crate::history::{EndReason, History, Micros, Phase, PhaseMark, TopicPartition};

/// Returns the reasons why the recorded run proves too little to count as passed, such as too few acked records. The
/// list is empty if the run proves enough.
pub(super) fn missing_evidence(history: &History) -> Vec<String> {
    let mut reasons: Vec<String> = ending(history).into_iter().collect();
    reasons.extend(faults(history));
    reasons.extend(acks(history));
    reasons.extend(each(history));
    reasons.extend(leader_change(history));
    reasons
}

fn ending(history: &History) -> Option<String> {
    let why = match history.end.map(|end| end.how) {
        Some(EndReason::Complete) => return None,
        Some(EndReason::Interrupted) => "the scenario was interrupted",
        Some(EndReason::GaveUp) => "the scenario stopped with an error",
        None => "the history has no end: the run was interrupted, or the file was truncated",
    };
    Some(why.to_owned())
}

fn faults(history: &History) -> Vec<String> {
    let needed = history.header.minimum.faults as usize;
    let begun = history.faults.len();
    let mut reasons = Vec::new();
    if begun < needed {
        reasons.push(format!("{begun} faults began; {needed} are needed"));
    }
    if begun > 0 && history.healed.is_none() {
        reasons.push(String::from("the faults were not healed"));
    }
    let unproven = history.faults.iter().filter(|fault| fault.proven.is_none());
    reasons.extend(
        unproven.map(|fault| format!("no proof of the fault at {}: {fault}", fault.began.at)),
    );
    reasons
}

/// Checks that enough records were acked: in each phase that had a quorum, or in the whole run if
/// the scenario has no faults.
fn acks(history: &History) -> Vec<String> {
    let least = history.header.minimum.acks;
    if history.header.minimum.faults == 0 {
        let all = acked(history, Micros(0), Micros(u64::MAX));
        let reason = format!("{all} acked records; {least} are needed");
        return (all < least).then_some(reason).into_iter().collect();
    }
    let phases = [
        (Phase::Before, "before"),
        (Phase::During, "during"),
        (Phase::After, "after"),
    ];
    let reasons = phases.into_iter().filter_map(|(phase, word)| {
        let marks: Vec<(&PhaseMark, Micros)> = phases_with_ends(history)
            .filter(|(mark, _)| mark.phase == phase)
            .collect();
        if marks.is_empty() {
            return Some(format!("the history has no phase {word} the fault"));
        }
        let acks = marks
            .iter()
            .filter(|(mark, _)| mark.quorum)
            .map(|(mark, end)| acked(history, mark.at, *end));
        let all = acks.reduce(|sum, acks| sum + acks)?;
        (all < least).then(|| format!("{all} acked records {word} the fault; {least} are needed"))
    });
    reasons.collect()
}

/// The number of records that were acked in `from..to`.
fn acked(history: &History, from: Micros, to: Micros) -> u64 {
    history
        .attempts
        .iter()
        .filter(|attempt| attempt.is_acked() && (from..to).contains(&attempt.answered))
        .map(|attempt| u64::from(attempt.values.1))
        .sum()
}

fn phases_with_ends(history: &History) -> impl Iterator<Item = (&PhaseMark, Micros)> {
    let ends = history.phases.iter().skip(1).map(|mark| mark.at);
    history.phases.iter().zip(ends.chain([Micros(u64::MAX)]))
}

/// Checks that each partition of the first topic got enough records to seal several segments.
fn each(history: &History) -> Option<String> {
    let least = history.header.minimum.each;
    let first = history.topics.first().filter(|_| least > 0)?;
    let mut acked = vec![0; first.partitions.len()];
    for attempt in history.attempts.iter().filter(|one| one.is_acked()) {
        if let TopicPartition(0, partition) = attempt.partition {
            acked[partition as usize] += u64::from(attempt.values.1);
        }
    }
    let few = acked.iter().position(|acked| *acked < least)?;
    Some(format!(
        "{} has {} acked records; {least} are needed to seal enough segments, or fewer with a larger --size",
        history.name_of(TopicPartition(0, few as u32)),
        acked[few],
    ))
}

/// Checks that at least one partition got a new leader after the first fault.
fn leader_change(history: &History) -> Option<String> {
    if !history.header.minimum.leader_change {
        return None;
    }
    let Some(fault) = history.faults.iter().map(|fault| fault.began.at).min() else {
        return Some(String::from(
            "no fault was injected, so no leader change was seen",
        ));
    };
    let changed = history.partitions().any(|partition| {
        let mut newest: Option<(i32, NodeId)> = None;
        history.metadata_of(partition).any(|(response, seen)| {
            let Some(leader) = seen.leader else {
                return false;
            };
            if response.at >= fault {
                return newest.is_some_and(|(epoch, old)| seen.epoch > epoch && leader != old);
            }
            if newest.is_none_or(|(epoch, _)| seen.epoch >= epoch) {
                newest = Some((seen.epoch, leader));
            }
            false
        })
    });
    let reason = "no partition changed its leader and its leader epoch after the fault";
    (!changed).then(|| String::from(reason))
}

//! Checks that at the end all nodes return the same metadata, and that it has every topic. Earlier
//! responses may be out of date, but must describe a state that a partition can have.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::NodeId;
use chronik_model::defaults::PROGRESS_TIMEOUT;

use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    EndReason, History, MetadataSeen, Micros, NO_EPOCH, PartitionSeen, TopicSeen,
};

/// Checks that all nodes return complete and matching Metadata responses at the end of the scenario. Also reports
/// responses from any time in the scenario that cannot be right, such as one that lists a partition twice.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    repetitions(facts.history, findings);
    impossible_states(facts.history, findings);
    invented_partitions(facts.history, findings);
    let Some(last) = last_responses(facts) else {
        return findings.record_missing_evidence(|| {
            String::from("no node was asked for metadata after healing")
        });
    };
    for node in &facts.history.header.nodes {
        if !last.contains_key(node) {
            findings.record_missing_evidence(|| {
                format!("{node} was not asked for metadata at the end")
            });
        }
    }
    invented_epochs(facts.history, findings);
    for seen in last.values() {
        findings.examined += 1;
        complete(facts, seen, findings);
        usable(facts.history, seen, findings);
    }
    let mut seen: Vec<&MetadataSeen> = last.into_values().collect();
    seen.sort_by_key(|response| !has_epochs(response));
    let Some((first, others)) = seen.split_first() else {
        return;
    };
    for other in others {
        if has_epochs(other) {
            compare(first, other, findings);
        } else {
            compare(&without_epochs(first), other, findings);
        }
    }
}

/// The runner waits at least this long before it records a response that differs from the others.
fn final_wait(response: &MetadataSeen) -> std::ops::Range<Micros> {
    response.at.preceding(PROGRESS_TIMEOUT)
}

/// Metadata has no leader epochs before version 7, and the nodes may offer different versions.
fn has_epochs(response: &MetadataSeen) -> bool {
    response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.epoch != NO_EPOCH)
}

fn without_epochs(response: &MetadataSeen) -> MetadataSeen {
    let mut response = response.clone();
    for partition in response
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        partition.epoch = NO_EPOCH;
    }
    response
}

/// Reports the first response for each partition that names other replicas than the partition has, or
/// a leader or a member of the ISR that is no replica.
fn impossible_states(history: &History, findings: &mut ViolationLog<'_>) {
    for partition in history.partitions() {
        let replicas = sorted(history.replicas_of(partition));
        // On our nodes, two replicas have an extra voter, which leads while neither of them can.
        let has_extra_voter = replicas.len() == 2 && history.header.engine.is_none();
        let leaders = if has_extra_voter {
            &history.header.nodes
        } else {
            &replicas
        };
        let is_possible = |seen: &PartitionSeen| {
            let is_moved = history.topics[partition.0 as usize].moves
                && !seen.replicas.is_empty()
                && !has_repetition(&seen.replicas)
                && seen.replicas.iter().all(|node| replicas.contains(node));
            (is_moved || sorted(&seen.replicas) == replicas)
                && !has_repetition(&seen.isr)
                && seen.isr.iter().all(|node| replicas.contains(node))
                && seen.leader.is_none_or(|leader| leaders.contains(&leader))
        };
        let mut responses = history.metadata_of(partition);
        if let Some((response, seen)) = responses.find(|(_, seen)| !is_possible(seen)) {
            findings.record_violation(ViolationLocation::partition(partition), |name| {
                let node = response.node;
                let at = response.at;
                let state = of_partition(seen);
                format!("{node} described {name} at {at} in a state that it cannot have: {state}")
            });
        }
    }
}

/// Reports the first response that lists a partition which no topic of that name has had.
fn invented_partitions(history: &History, findings: &mut ViolationLog<'_>) {
    let invented = history.metadata.iter().find_map(|response| {
        response.topics.iter().find_map(|topic| {
            let count = history
                .topics
                .iter()
                .filter(|own| own.name == topic.name)
                .map(|own| own.partitions.len() as u32)
                .max()?;
            let last = topic.partitions.iter().map(|seen| seen.partition).max()?;
            (last >= count).then_some((response, &topic.name, last))
        })
    });
    if let Some((MetadataSeen { node, at, .. }, topic, index)) = invented {
        findings.record_violation(ViolationLocation::default(), |_| {
            format!("{node} listed {topic}-{index} at {at}, which never existed")
        });
    }
}

/// Returns the last Metadata response of each node after all faults were healed.
///
/// Returns `None` if the faults were not healed or the scenario was interrupted, because the nodes
/// may then still return different metadata.
fn last_responses<'a>(facts: &HistoryIndex<'a>) -> Option<BTreeMap<NodeId, &'a MetadataSeen>> {
    let healed = facts.history.healed?;
    match facts.history.end?.how {
        EndReason::Complete | EndReason::GaveUp => {}
        EndReason::Interrupted => return None,
    }
    Some(
        facts
            .history
            .metadata
            .iter()
            .filter(|seen| seen.at >= healed)
            .map(|seen| (seen.node, seen))
            .collect(),
    )
}

/// Checks that a response has every topic with all its partitions, and every broker.
fn complete(facts: &HistoryIndex<'_>, seen: &MetadataSeen, findings: &mut ViolationLog<'_>) {
    for (number, topic) in facts.history.topics.iter().enumerate() {
        if facts.history.is_deleted(number as u32) {
            continue;
        }
        let reported = seen
            .topics
            .iter()
            .find(|reported| reported.name == topic.name);
        let Some(reported) = reported.filter(|reported| reported.error == 0) else {
            findings.record_after_wait(&final_wait(seen), ViolationLocation::default(), |_| {
                format!(
                    "{} does not know the topic {} at the end",
                    seen.node, topic.name
                )
            });
            continue;
        };
        if reported.partitions.len() != topic.partitions.len() {
            findings.record_after_wait(&final_wait(seen), ViolationLocation::default(), |_| {
                format!(
                    "{} lists {} partitions of {}, which has {}",
                    seen.node,
                    reported.partitions.len(),
                    topic.name,
                    topic.partitions.len(),
                )
            });
        }
    }
    let listed: BTreeSet<NodeId> = seen.brokers.iter().copied().collect();
    let nodes = facts.history.header.nodes.iter();
    for node in nodes.filter(|node| !listed.contains(node)) {
        findings.record_after_wait(&final_wait(seen), ViolationLocation::default(), |_| {
            format!("{} does not list {node} as a broker at the end", seen.node)
        });
    }
}

/// Checks that a final response names a leader of each partition, whose epoch is not below that of a
/// record, and that all replicas are in sync.
fn usable(history: &History, response: &MetadataSeen, findings: &mut ViolationLog<'_>) {
    for partition in history
        .partitions()
        .filter(|one| !history.is_deleted(one.0))
    {
        let mut described = history.metadata_of(partition);
        let Some((_, seen)) = described.find(|(other, _)| std::ptr::eq(*other, response)) else {
            continue;
        };
        let newest = history
            .replicas
            .iter()
            .filter(|log| log.partition == partition && log.ended <= response.at)
            .flat_map(|log| &log.records.epochs)
            .map(|epoch| epoch.1)
            .max();
        let is_healthy = seen.error == 0
            && seen.leader.is_some()
            && [&seen.isr, &seen.replicas]
                .iter()
                .all(|nodes| sorted(nodes) == sorted(history.replicas_of(partition)));
        // The epoch is -1 if the broker does not report it.
        let but = match newest.filter(|newest| (0..*newest).contains(&seen.epoch)) {
            Some(newest) => format!("a record has epoch {newest}"),
            None if is_healthy => continue,
            None => String::from("it needs a leader, and all replicas in sync"),
        };
        findings.record_after_wait(
            &final_wait(response),
            ViolationLocation::partition(partition),
            |name| {
                let node = response.node;
                let state = of_partition(seen);
                format!("at the end, {node} describes {name} as {state}, but {but}")
            },
        );
    }
}

/// Reports leader epochs that are higher than all at the end. A client that has seen such an epoch
/// ignores the true leader (KIP-320).
fn invented_epochs(history: &History, findings: &mut ViolationLog<'_>) {
    for partition in history
        .partitions()
        .filter(|one| !history.is_deleted(one.0))
    {
        let led: Vec<_> = history
            .metadata_of(partition)
            .filter(|(_, seen)| seen.leader.is_some())
            .collect();
        let last: BTreeMap<_, _> = led
            .iter()
            .map(|(response, seen)| (response.node, seen.epoch))
            .collect();
        let highest = last.into_values().max().unwrap_or_default();
        if let Some((response, seen)) = led.iter().find(|(_, seen)| seen.epoch > highest) {
            findings.record_violation(ViolationLocation::partition(partition), |name| {
                let node = response.node;
                let epoch = seen.epoch;
                let at = response.at;
                format!(
                    "{node} reported epoch {epoch} of {name} at {at}, but the last one is {highest}"
                )
            });
        }
    }
}

/// Reports the first response that lists a broker, a topic or a partition twice.
fn repetitions(history: &History, findings: &mut ViolationLog<'_>) {
    let repeats = |seen: &&MetadataSeen| {
        let mut topics = seen.topics.iter();
        has_repetition(&seen.brokers)
            || has_repetition(seen.topics.iter().map(|topic| &topic.name))
            || topics.any(|topic| has_repetition(topic.partitions.iter().map(|one| one.partition)))
    };
    if let Some(seen) = history.metadata.iter().find(repeats) {
        findings.record_violation(ViolationLocation::default(), |_| {
            format!(
                "{} listed a broker, a topic or a partition twice at {}",
                seen.node, seen.at
            )
        });
    }
}

fn has_repetition<T: Ord>(all: impl IntoIterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    !all.into_iter().all(|one| seen.insert(one))
}

fn compare(first: &MetadataSeen, other: &MetadataSeen, findings: &mut ViolationLog<'_>) {
    let wait = final_wait(other);
    if sorted(&first.brokers) != sorted(&other.brokers) {
        findings.record_after_wait(&wait, ViolationLocation::default(), |_| {
            format!(
                "{} and {} list different brokers at the end",
                first.node, other.node
            )
        });
    }
    let names = |seen: &MetadataSeen| -> BTreeSet<String> {
        seen.topics.iter().map(|topic| topic.name.clone()).collect()
    };
    for name in names(first).union(&names(other)) {
        let of = |seen: &MetadataSeen| {
            seen.topics
                .iter()
                .find(|topic| topic.name == *name)
                .map_or_else(
                    || BTreeMap::from([(String::from(name), String::from("unknown"))]),
                    show,
                )
        };
        let ours = of(first);
        let theirs = of(other);
        for key in ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>() {
            let values = [&ours, &theirs].map(|all| all.get(key).map_or("nothing", String::as_str));
            let [one, two] = values;
            if one != two {
                let first = first.node;
                let other = other.node;
                findings.record_after_wait(&wait, ViolationLocation::default(), |_| {
                    format!(
                        "the metadata of {key} differs: {first} returned {one}, {other} returned \
                         {two}"
                    )
                });
            }
        }
    }
}

/// Describes the metadata of each partition as a text. Two responses agree on a partition if its
/// texts are equal.
fn show(topic: &TopicSeen) -> BTreeMap<String, String> {
    let partitions = topic.partitions.iter().map(|partition| {
        let name = format!("{}-{}", topic.name, partition.partition);
        (name, of_partition(partition))
    });
    let error = (topic.error != 0).then(|| (topic.name.clone(), format!("error {}", topic.error)));
    partitions.chain(error).collect()
}

fn of_partition(partition: &PartitionSeen) -> String {
    let list = |nodes: &[NodeId]| {
        let words: Vec<String> = sorted(nodes)
            .iter()
            .map(|node| node.0.to_string())
            .collect();
        words.join(",")
    };
    let leader = partition.leader;
    format!(
        "leader {} in epoch {}, replicas {}, in sync {}{}",
        leader.map_or_else(|| String::from("none"), |leader| leader.to_string()),
        partition.epoch,
        list(&partition.replicas),
        list(&partition.isr),
        if partition.error == 0 {
            String::new()
        } else {
            format!(", error {}", partition.error)
        },
    )
}

fn sorted(nodes: &[NodeId]) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes
}

#[cfg(test)]
mod tests;

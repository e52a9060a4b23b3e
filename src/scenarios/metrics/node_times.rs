//! Measures the formation of the cluster and the rejoin and shutdown of nodes, and counts the
//! topics that the nodes list at the end.

use std::ops::Range;

use chronik_model::NodeId;

use super::{FORMED, Interval, REJOINED};
use crate::history::{FaultKind, History, Micros, NodeChange, NodeEvent, TopicPartition};

/// Returns the cluster's startup interval: from the first start of a node process until the cluster is first ready
/// ([`FORMED`]). `None` if the history lacks either event.
pub(super) fn startup_interval(history: &History) -> Option<Interval> {
    let formed = history.milestones.iter().filter(|one| one.what == FORMED);
    Some(Interval {
        from: spawns(history).map(|event| event.at).min()?,
        to: formed.map(|one| one.at).min()?,
        what: String::from("first spawn to formed"),
    })
}

/// Returns one item per node restart: the time from the restart until the node was in sync again. An item is `None` if
/// the node was not seen in sync.
pub(super) fn rejoin_intervals(history: &History) -> Vec<Option<Interval>> {
    let again = spawns(history)
        .filter(|event| {
            history
                .nodes
                .iter()
                .any(|earlier| earlier.node == event.node && earlier.at < event.at)
        })
        .map(|event| (event.node, event.at));
    // Without a supervisor, the process starts with the command that ends the fault.
    let faults = history.faults.iter().filter(|fault| {
        history.nodes.is_empty() && matches!(fault.began.kind, FaultKind::Kill | FaultKind::Stop)
    });
    let commanded = faults.flat_map(|fault| {
        fault
            .began
            .nodes
            .iter()
            .filter_map(|node| Some((*node, fault.ended?)))
    });
    let measured = again.chain(commanded).map(|(node, from)| {
        Some(Interval {
            from,
            to: in_sync_at(history, node, from)?,
            what: format!("restart of {node}"),
        })
    });
    measured.collect()
}

fn spawns(history: &History) -> impl Iterator<Item = &NodeEvent> {
    history
        .nodes
        .iter()
        .filter(|event| matches!(event.change, NodeChange::Spawned { .. }))
}

/// The time at which a restarted node was in sync again: the time of its [`REJOINED`] milestone.
/// Without that milestone, the time from which the node had caught up with the leader and was in
/// the ISR in all its partitions.
fn in_sync_at(history: &History, node: NodeId, spawned: Micros) -> Option<Micros> {
    let lifetime = spawned..exited_at(history, node, spawned).unwrap_or(Micros(u64::MAX));
    let rejoined = history
        .milestones
        .iter()
        .filter(|one| one.what == REJOINED && one.node == Some(node) && lifetime.contains(&one.at));
    if let Some(at) = rejoined.map(|one| one.at).min() {
        return Some(at);
    }
    let held = history.partitions().filter(|partition| {
        let known = history.replicas_of(*partition).contains(&node);
        known && !history.is_deleted(partition.0)
    });
    let moments: Option<Vec<Micros>> = held
        .map(|partition| {
            let caught_up = caught_up_at(history, node, partition, &lifetime)?;
            let listed = listed_at(history, node, partition, &lifetime)?;
            Some(caught_up.max(listed))
        })
        .collect();
    moments?.into_iter().max()
}

/// Returns when the node had caught up with the leader: the time of its first `LogEnd` event that
/// is not behind the leader's previous `LogEnd` event.
fn caught_up_at(
    history: &History,
    node: NodeId,
    partition: TopicPartition,
    lifetime: &Range<Micros>,
) -> Option<Micros> {
    let mut ends: Vec<_> = history
        .log_ends
        .iter()
        .filter(|end| end.partition == partition && lifetime.contains(&end.at))
        .collect();
    ends.sort_by_key(|end| end.at);
    let mut leader_end = None;
    for end in ends {
        if end.node == node {
            if leader_end.is_some_and(|leader| end.end >= leader) {
                return Some(end.at);
            }
        } else if leads(history, end.node, partition, end.at) {
            leader_end = Some(end.end);
        }
    }
    None
}

/// Whether `node` is the leader with the largest epoch that was reported up to `at`.
fn leads(history: &History, node: NodeId, partition: TopicPartition, at: Micros) -> bool {
    let latest = history
        .metadata_of(partition)
        .filter(|(response, seen)| response.at <= at && seen.leader.is_some())
        .max_by_key(|(_, seen)| seen.epoch);
    latest.is_some_and(|(_, seen)| seen.leader == Some(node))
}

/// Returns when the node was back in the ISR after its start.
///
/// Right after a kill, Metadata responses may still list the node in the ISR. So this ignores all
/// responses up to the last one that does not list it.
fn listed_at(
    history: &History,
    node: NodeId,
    partition: TopicPartition,
    lifetime: &Range<Micros>,
) -> Option<Micros> {
    let seen = history
        .metadata_of(partition)
        .filter(|(response, _)| lifetime.contains(&response.at));
    let mut seen: Vec<(Micros, bool)> = seen
        .map(|(response, seen)| (response.at, seen.isr.contains(&node)))
        .collect();
    seen.sort_by_key(|(at, _)| *at);
    let without = seen.iter().rposition(|(_, listed)| !listed);
    let since = without.map_or(0, |last| last + 1);
    seen.get(since).map(|(at, _)| *at)
}

/// Returns one entry for each time a node was stopped with SIGTERM: the interval from the signal to the node's exit. An
/// entry is `None` if no exit was recorded.
pub(super) fn shutdowns(history: &History) -> Vec<Option<Interval>> {
    let measured = history
        .faults
        .iter()
        .filter(|fault| fault.began.kind == FaultKind::Stop)
        .flat_map(|fault| {
            fault.began.nodes.iter().map(|node| {
                Some(Interval {
                    from: fault.began.at,
                    to: exited_at(history, *node, fault.began.at)?,
                    what: format!("stop {node}"),
                })
            })
        });
    measured.collect()
}

fn exited_at(history: &History, node: NodeId, since: Micros) -> Option<Micros> {
    let exits = history.nodes.iter().filter(|event| {
        let exited = matches!(event.change, NodeChange::Exited { .. });
        exited && event.node == node && event.at >= since
    });
    exits.map(|event| event.at).min()
}

/// Returns the number of topics in each node's last Metadata response, not counting internal topics such as
/// `__consumer_offsets`. Returns `None` if the nodes disagree on that number, or a node has not responded since the
/// scenario's faults were healed.
pub(super) fn agreed_topic_count(history: &History) -> Option<u64> {
    let since = history.healed.unwrap_or_default();
    let counts: Vec<u64> = history
        .header
        .nodes
        .iter()
        .map(|node| {
            let last = history
                .metadata
                .iter()
                .filter(|response| response.node == *node && response.at >= since)
                .max_by_key(|response| response.at)?;
            Some(
                last.topics
                    .iter()
                    .filter(|topic| topic.error == 0)
                    .filter(|topic| !topic.name.starts_with("__"))
                    .count() as u64,
            )
        })
        .collect::<Option<_>>()?;
    let first = *counts.first()?;
    counts.iter().all(|count| *count == first).then_some(first)
}

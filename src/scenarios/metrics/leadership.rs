//! Finds partitions that lost their leader through a fault, and measures the election and the
//! outage.
//!
//! A partition loses its leader when a fault separates the leader from a connected majority of
//! running replicas, which can elect another one. Faults that leave no such majority are not
//! measured, because the scenario decides how long they last.

use std::ops::Range;

use chronik_model::NodeId;
use chronik_platform::host::HashMap;

use super::Interval;
use crate::history::{FaultKind, History, Micros, NodeChange, RecordedFault, TopicPartition};

#[derive(Debug)]
pub(super) struct LeaderLoss<'a> {
    fault: &'a RecordedFault,
    pub partition: TopicPartition,
    /// The leader before the fault.
    old: Leader,
    survivors: Vec<NodeId>,
}

/// Finds each case in which a fault stopped or isolated a partition's leader. Leaves out cases in which no failover was
/// possible, because a majority of the replicas became unavailable before a new leader was elected.
pub(super) fn leader_losses<'a>(history: &'a History, acks: &Acks) -> Vec<LeaderLoss<'a>> {
    let mut losses = Vec::new();
    for fault in &history.faults {
        let at = fault.began.at;
        let groups = connected(history, &[fault]);
        let partitions = history.partitions().filter(|partition| {
            let mut deleted = history.deleted.iter();
            history.topics[partition.0 as usize].at <= at
                && !deleted.any(|deleted| deleted.topic == partition.0 && deleted.at <= at)
        });
        losses.extend(partitions.filter_map(|partition| {
            let old = leader_at(history, acks, partition, at)?;
            let survivors = majority(&groups, history.replicas_of(partition))?.to_vec();
            (!survivors.contains(&old.node)).then_some(LeaderLoss {
                fault,
                partition,
                old,
                survivors,
            })
        }));
    }
    losses.retain(|loss| loss.had_quorum(history, acks));
    losses
}

impl LeaderLoss<'_> {
    /// Whether the leader was stopped with SIGTERM, so that it could hand over leadership.
    pub(super) fn is_handover(&self) -> bool {
        self.fault.began.kind == FaultKind::Stop
    }

    /// Returns the election time: the interval from the fault until a surviving node first names a new leader in a
    /// Metadata response. Returns `None` if no response names one.
    pub(super) fn election(&self, history: &History) -> Option<Interval> {
        let named = history
            .metadata_of(self.partition)
            .filter(|(response, seen)| {
                response.at > self.began()
                    && self.survivors.contains(&response.node)
                    && seen.leader.is_some_and(|leader| leader != self.old.node)
                    && self.old.epoch.is_none_or(|old| seen.epoch > old)
            })
            .map(|(response, _)| response.at)
            .min()?;
        Some(self.measured(history, self.began(), named))
    }

    /// Returns the interval in which the partition acked no writes. It starts at the fault, or at the old leader's last
    /// ack if that is later, and ends at the new leader's first ack. Returns `None` if no new leader acked.
    pub(super) fn outage(&self, history: &History, acks: &Acks) -> Option<Interval> {
        let after = acks.after(self.partition, self.began());
        // Acks of the old leader can end the outage, too, if it was restarted and elected again.
        let restarts = history.nodes.iter().filter(|event| {
            event.node == self.old.node
                && event.at > self.began()
                && matches!(event.change, NodeChange::Spawned { .. })
        });
        let restarted = restarts.map(|event| event.at).min();
        let first = after.iter().position(|ack| {
            ack.broker != self.old.node || restarted.is_some_and(|restarted| ack.sent >= restarted)
        })?;
        let old = first.checked_sub(1).map(|last| after[last].at);
        Some(self.measured(history, old.unwrap_or(self.began()), after[first].at))
    }

    /// Whether Metadata names another leader after the fault, or the old one in a later epoch.
    pub(super) fn has_new_leader(&self, history: &History) -> bool {
        history.metadata_of(self.partition).any(|(response, seen)| {
            response.at > self.began()
                && seen.leader.is_some_and(|leader| {
                    leader != self.old.node || Some(seen.epoch) > self.old.epoch
                })
        })
    }

    fn began(&self) -> Micros {
        self.fault.began.at
    }

    fn measured(&self, history: &History, from: Micros, to: Micros) -> Interval {
        let partition = history.name_of(self.partition);
        Interval {
            from,
            to,
            what: format!("{}, {partition}", self.fault),
        }
    }

    /// Whether a majority of the replicas ran and was connected until another node led, or until
    /// the end of the run if none did.
    fn had_quorum(&self, history: &History, acks: &Acks) -> bool {
        let until = self
            .election(history)
            .into_iter()
            .chain(self.outage(history, acks))
            .map(|measured| measured.to)
            .min()
            .unwrap_or(Micros(u64::MAX));
        let active: Vec<&RecordedFault> = history
            .faults
            .iter()
            .filter(|fault| fault.overlaps(self.began(), until))
            .collect();
        let groups = connected(history, &active);
        majority(&groups, history.replicas_of(self.partition)).is_some()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leader {
    node: NodeId,
    /// The largest leader epoch that was reported so far. `None` if no node has reported any.
    epoch: Option<i32>,
}

/// Returns the leader at a given time: the leader with the largest epoch that any node has
/// reported. If a record was sent after that report and was acked, the leader is the node that
/// acked it.
fn leader_at(
    history: &History,
    acks: &Acks,
    partition: TopicPartition,
    at: Micros,
) -> Option<Leader> {
    let mut reported: Option<(Micros, Leader)> = None;
    let responses = history.metadata_of(partition);
    for (response, seen) in responses.filter(|(response, _)| response.at <= at) {
        let epoch = Some(seen.epoch);
        if let Some(node) = seen.leader
            && reported.is_none_or(|(_, known)| epoch > known.epoch)
        {
            reported = Some((response.at, Leader { node, epoch }));
        }
    }
    let epoch = reported.and_then(|(_, leader)| leader.epoch);
    let acked = acks
        .last_until(partition, at)
        .filter(|ack| reported.is_none_or(|(at, _)| ack.sent > at))
        .map(|ack| Leader {
            node: ack.broker,
            epoch,
        });
    acked.or(reported.map(|(_, leader)| leader))
}

/// Returns the groups of running nodes that remain when all `faults` are active at the same time.
/// Within a group all nodes are connected in both directions, directly or through others.
fn connected(history: &History, faults: &[&RecordedFault]) -> Vec<Vec<NodeId>> {
    let is_down = |node: &NodeId| faults.iter().any(|fault| stops_node(fault, *node));
    let is_cut = |a, b| faults.iter().any(|fault| cuts(fault, a, b));
    let mut left: Vec<NodeId> = history
        .header
        .nodes
        .iter()
        .copied()
        .filter(|node| !is_down(node))
        .collect();
    let mut groups = Vec::new();
    while let Some(first) = left.pop() {
        let mut group = vec![first];
        let mut next = 0;
        while next < group.len() {
            let node = group[next];
            let (reached, rest) = left.iter().partition(|other| !is_cut(node, **other));
            group.extend::<Vec<NodeId>>(reached);
            left = rest;
            next += 1;
        }
        groups.push(group);
    }
    groups
}

/// Returns the group of connected nodes that contains a majority of the replicas.
fn majority<'a>(groups: &'a [Vec<NodeId>], replicas: &[NodeId]) -> Option<&'a [NodeId]> {
    groups.iter().map(Vec::as_slice).find(|group| {
        let here = replicas.iter().filter(|node| group.contains(node)).count();
        here * 2 > replicas.len()
    })
}

/// Returns the periods in which `replicas` could not form a majority, because injected faults had stopped or
/// disconnected too many of them.
pub(super) fn periods_without_majority(
    history: &History,
    replicas: &[NodeId],
) -> Vec<Range<Micros>> {
    let active = |fault: &RecordedFault| fault.began.at..fault.ended.unwrap_or(Micros::MAX);
    let mut changes: Vec<Micros> = history
        .faults
        .iter()
        .map(active)
        .flat_map(|time| [time.start, time.end])
        .collect();
    changes.sort_unstable();
    let without = changes
        .windows(2)
        .map(|pair| pair[0]..pair[1])
        .filter(|period| {
            let faults: Vec<&RecordedFault> = history
                .faults
                .iter()
                .filter(|fault| active(fault).contains(&period.start))
                .collect();
            majority(&connected(history, &faults), replicas).is_none()
        });
    without.collect()
}

/// Whether a fault keeps a node from running.
pub fn stops_node(fault: &RecordedFault, node: NodeId) -> bool {
    let stops = matches!(
        fault.began.kind,
        FaultKind::Kill | FaultKind::Stop | FaultKind::Pause | FaultKind::PowerLoss
    );
    stops && fault.began.nodes.contains(&node)
}

/// Whether traffic is dropped between two nodes in at least one direction.
fn cuts(fault: &RecordedFault, a: NodeId, b: NodeId) -> bool {
    let edges = &fault.began.edges;
    fault.began.kind == FaultKind::Cut && (edges.contains(&(a, b)) || edges.contains(&(b, a)))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ack {
    /// When the request was sent.
    pub sent: Micros,
    /// When the response arrived.
    pub at: Micros,
    pub broker: NodeId,
}

/// The acks of each partition, sorted by the time of the response.
#[derive(Debug, Default)]
pub(super) struct Acks(HashMap<TopicPartition, Vec<Ack>>);

impl Acks {
    /// Collects the acks of all produce attempts by partition, sorted by time.
    pub(super) fn of(history: &History) -> Self {
        let mut partitions = HashMap::<TopicPartition, Vec<Ack>>::default();
        for attempt in history.attempts.iter().filter(|one| one.is_acked()) {
            partitions.entry(attempt.partition).or_default().push(Ack {
                sent: attempt.sent,
                at: attempt.answered,
                broker: attempt.broker,
            });
        }
        for acks in partitions.values_mut() {
            acks.sort_by_key(|ack| ack.at);
        }
        Self(partitions)
    }

    /// The acks up to `at`, inclusive, and those after it.
    fn split(&self, partition: TopicPartition, at: Micros) -> (&[Ack], &[Ack]) {
        let acks = self.0.get(&partition).map_or(&[][..], Vec::as_slice);
        acks.split_at(acks.partition_point(|ack| ack.at <= at))
    }

    /// Returns the last produce ack for `partition` at or before the time `at`. Returns `None` if there was none by
    /// then.
    pub(super) fn last_until(&self, partition: TopicPartition, at: Micros) -> Option<Ack> {
        self.split(partition, at).0.last().copied()
    }

    /// The partition's acks after `at`, sorted by time.
    pub(super) fn after(&self, partition: TopicPartition, at: Micros) -> &[Ack] {
        self.split(partition, at).1
    }
}

//! The table of partitions and their replicas on each node, computed from the nodes' statuses.

use std::collections::BTreeMap;

use chronik_model::{NodeId, NodeStatus, PartitionStatus, ReplicaRole};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    /// Topic and partition, such as `orders/0`.
    pub name: String,
    pub leader: Option<NodeId>,
    /// The highest leader epoch that a node reports.
    pub term: u64,
    /// In-sync replicas, as reported by the leader.
    pub isr: Vec<NodeId>,
    pub replicas: usize,
    /// The highest high watermark that a node reports.
    pub high_watermark: i64,
    /// The state of the replica on each node, in the order of the nodes.
    pub cells: Vec<ReplicaCell>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaCell {
    Absent,
    Leader,
    InSync,
    /// A follower out of sync.
    Behind,
    /// A replica that may have lost entries, and recovers them from its peers.
    Repairing,
    Silent,
}

/// Computes the dashboard's partition table from the latest `statuses` of the nodes. Each partition gets a row, with
/// one cell for each of `nodes`. Internal topics come last.
pub(super) fn rows<'a>(
    nodes: &[NodeId],
    statuses: impl Iterator<Item = &'a NodeStatus>,
) -> Vec<Row> {
    let mut partitions: BTreeMap<Key<'_>, Vec<(NodeId, &PartitionStatus)>> = BTreeMap::new();
    for status in statuses {
        for partition in &status.partitions {
            let replicas = partitions.entry(key(partition)).or_default();
            replicas.push((status.node, partition));
        }
    }
    partitions
        .values()
        .filter_map(|replicas| row(nodes, replicas))
        .collect()
}

/// The sort key of a row: whether the topic is internal, its name, and the partition's index.
type Key<'a> = (bool, &'a str, u32);

fn key(partition: &PartitionStatus) -> Key<'_> {
    let internal = partition.topic.starts_with("__");
    (internal, &partition.topic, partition.partition)
}

fn row(nodes: &[NodeId], replicas: &[(NodeId, &PartitionStatus)]) -> Option<Row> {
    let newest = newest(replicas)?;
    let high = replicas.iter().map(|(_, replica)| replica.high_watermark);
    let cells = nodes.iter().map(|node| {
        let own = replicas.iter().find(|(of, _)| of == node);
        cell(*node, own.map(|(_, replica)| *replica), newest)
    });
    Some(Row {
        name: format!("{}/{}", newest.topic, newest.partition),
        leader: newest.leader,
        term: newest.term,
        isr: newest.isr.clone(),
        replicas: newest.replicas.len(),
        high_watermark: high.max()?,
        cells: cells.collect(),
    })
}

/// The most recent status: the one with the highest term, preferably from the leader.
fn newest<'a>(replicas: &[(NodeId, &'a PartitionStatus)]) -> Option<&'a PartitionStatus> {
    replicas
        .iter()
        .map(|(_, replica)| *replica)
        .max_by_key(|replica| (replica.term, replica.role == ReplicaRole::Leader))
}

fn cell(node: NodeId, own: Option<&PartitionStatus>, newest: &PartitionStatus) -> ReplicaCell {
    // A partition with two replicas has an extra voter. It can lead for a moment, although
    // `replicas` does not list it.
    if !newest.replicas.contains(&node) && newest.leader != Some(node) {
        return ReplicaCell::Absent;
    }
    match own {
        None => ReplicaCell::Silent,
        Some(own) if own.role == ReplicaRole::Repairing => ReplicaCell::Repairing,
        Some(_) if newest.leader == Some(node) => ReplicaCell::Leader,
        Some(_) if newest.isr.contains(&node) => ReplicaCell::InSync,
        Some(_) => ReplicaCell::Behind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::ui::model::fixture::{node, partition};

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn rows(statuses: &[NodeStatus]) -> Vec<Row> {
        super::rows(&NODES, statuses.iter())
    }

    #[test]
    fn the_dashboard_shows_the_leader_with_the_higher_term_if_two_nodes_claim_a_partition() {
        let mut old = partition("t", 0, 1, 7);
        old.role = ReplicaRole::Leader;
        let mut new = partition("t", 0, 2, 9);
        new.term = 2;
        new.role = ReplicaRole::Leader;
        new.isr = vec![NodeId(2), NodeId(3)];
        let follower = PartitionStatus {
            role: ReplicaRole::Follower,
            isr: Vec::new(),
            ..new.clone()
        };
        let rows = rows(&[
            node(1, vec![old]),
            node(2, vec![new]),
            node(3, vec![follower]),
        ]);
        assert_eq!(
            rows[0].cells,
            [
                ReplicaCell::Behind,
                ReplicaCell::Leader,
                ReplicaCell::InSync
            ]
        );
        assert_eq!((rows[0].term, rows[0].high_watermark), (2, 9));
    }

    #[test]
    fn the_partition_table_marks_unresponsive_replicas() {
        let mut status = partition("t", 0, 1, 7);
        status.replicas = vec![NodeId(1), NodeId(2)];
        let rows = rows(&[node(1, vec![status])]);
        assert_eq!(
            rows[0].cells,
            [
                ReplicaCell::Leader,
                ReplicaCell::Silent,
                ReplicaCell::Absent
            ]
        );
    }

    #[test]
    fn the_dashboard_lists_internal_topics_after_user_topics() {
        let internal = partition("__consumer_offsets", 0, 1, 7);
        let rows = rows(&[node(1, vec![internal, partition("orders", 0, 1, 1)])]);
        let names: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
        assert_eq!(names, ["orders/0", "__consumer_offsets/0"]);
    }
}

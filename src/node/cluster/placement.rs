//! Chooses the nodes for the replicas of a new topic.
//!
//! The first replica of a partition is its preferred leader. It goes to the live node with the
//! fewest first replicas, so that leaders are spread evenly. The other replicas go to the next
//! nodes in order, starting again after the last one. Nodes that are down come last: they get a
//! replica only if there are too few live nodes, because they cannot vote for the partition's first
//! leader.

use std::collections::BTreeMap;

use chronik_model::NodeId;

/// Chooses the nodes for the partitions of a topic, one partition per call.
pub(super) struct ReplicaPlacer {
    /// All nodes, in the order in which replicas are placed.
    pub nodes: Vec<NodeId>,
    /// The nodes that are up.
    pub live: Vec<NodeId>,
    /// For each node, the number of partitions whose first replica it has.
    pub led: BTreeMap<NodeId, usize>,
}

impl ReplicaPlacer {
    /// Chooses the replicas of the next partition, with the preferred leader first: `replication_factor` nodes, or all
    /// nodes if the cluster has fewer. Prefers live nodes.
    pub(super) fn next_replicas(&mut self, replication_factor: usize) -> Vec<NodeId> {
        let first = self.first();
        let at = self
            .nodes
            .iter()
            .position(|node| *node == first)
            .expect("the first node is one of all nodes");
        let ring = self.nodes.iter().cycle().skip(at).take(self.nodes.len());
        let (living, dead): (Vec<NodeId>, Vec<NodeId>) =
            ring.partition(|node| self.live.contains(node));
        *self.led.entry(first).or_default() += 1;
        living
            .into_iter()
            .chain(dead)
            .take(replication_factor)
            .collect()
    }

    fn first(&self) -> NodeId {
        let leads = |node: &&NodeId| self.led.get(node).copied().unwrap_or(0);
        let first = self
            .nodes
            .iter()
            .filter(|node| self.live.contains(node))
            .min_by_key(leads)
            .or(self.nodes.first());
        *first.expect("a cluster has nodes")
    }
}

/// Picks a third Raft voter from `nodes` for a partition with two `replicas`, so that a majority survives the loss of
/// one node. Prefers one of `live_nodes`. Returns `None` if there are not exactly two replicas, or there is no third
/// node.
pub(super) fn extra_voter(
    nodes: &[NodeId],
    live_nodes: &[NodeId],
    replicas: &[NodeId],
) -> Option<NodeId> {
    let [_, second] = replicas else { return None };
    let at = nodes.iter().position(|node| node == second).unwrap_or(0);
    let ring = nodes.iter().copied().cycle().skip(at).take(nodes.len());
    let free: Vec<NodeId> = ring.filter(|node| !replicas.contains(node)).collect();
    let is_live = |node: &&NodeId| live_nodes.contains(node);
    free.iter().find(is_live).or(free.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn placer(nodes: &[u64], live: &[u64]) -> ReplicaPlacer {
        ReplicaPlacer {
            nodes: ids(nodes),
            live: ids(live),
            led: BTreeMap::new(),
        }
    }

    fn placed(placer: &mut ReplicaPlacer, count: usize, factor: usize) -> Vec<Vec<NodeId>> {
        (0..count).map(|_| placer.next_replicas(factor)).collect()
    }

    #[test]
    fn replica_placement_assigns_leaders_round_robin_and_followers_to_the_next_nodes() {
        let mut three = placer(&[1, 2, 3], &[1, 2, 3]);
        let expected = [ids(&[1, 2, 3]), ids(&[2, 3, 1]), ids(&[3, 1, 2])];
        assert_eq!(placed(&mut three, 3, 3), expected);
        assert_eq!(three.next_replicas(2), ids(&[1, 2]));
    }

    #[test]
    fn down_nodes_get_no_replicas_if_enough_nodes_are_up() {
        let mut three = placer(&[1, 2, 3], &[3, 1]);
        assert_eq!(placed(&mut three, 2, 1), [ids(&[1]), ids(&[3])]);
        assert_eq!(placed(&mut three, 2, 2), [ids(&[1, 3]), ids(&[3, 1])]);
    }

    #[test]
    fn replica_placement_lists_live_nodes_before_down_nodes() {
        let mut three = placer(&[1, 2, 3], &[1, 3]);
        assert_eq!(placed(&mut three, 2, 3), [ids(&[1, 3, 2]), ids(&[3, 1, 2])]);
        let mut all_down = placer(&[1, 2], &[]);
        assert_eq!(all_down.next_replicas(2), ids(&[1, 2]));
    }

    #[test]
    fn only_a_partition_with_two_replicas_gets_an_additional_node_as_a_raft_voter() {
        let four = ids(&[1, 2, 3, 4]);
        let live = ids(&[1, 2, 4]);
        let extra = |replicas: &[u64]| extra_voter(&four, &live, &ids(replicas));
        assert_eq!(extra(&[1, 2]), Some(NodeId(4)));
        assert_eq!(extra(&[2, 4]), Some(NodeId(1)));
        assert_eq!(extra(&[1, 4]), Some(NodeId(2)));
        assert_eq!(extra(&[1, 2, 3]), None);
        assert_eq!(extra(&[1]), None);
        assert_eq!(extra_voter(&ids(&[1, 2]), &live, &ids(&[1, 2])), None);
    }

    #[test]
    fn the_first_replica_of_a_new_partition_goes_to_the_node_with_the_fewest_leaderships() {
        let mut three = placer(&[1, 2, 3], &[1, 2, 3]);
        three.led = BTreeMap::from([(NodeId(1), 2), (NodeId(2), 1)]);
        let firsts: Vec<NodeId> = (0..4).map(|_| three.next_replicas(1)[0]).collect();
        assert_eq!(firsts, ids(&[3, 2, 3, 1]));
    }
}

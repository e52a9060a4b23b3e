//! The voters of a Raft group, and what counts as a majority of them.

use crate::NodeId;

/// The effective membership of a group.
///
/// While replicas move to other nodes, it may have several configurations, and every decision needs a
/// majority in each (joint consensus).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters {
    /// Every voter once, with the preferred leader first.
    all: Vec<NodeId>,
    configurations: Vec<Vec<NodeId>>,
}

impl Voters {
    /// Creates the voter set of a Raft group. `configurations` holds one list of voters, or several during a membership
    /// change (joint consensus).
    ///
    /// The voters are sorted as in `order`, which starts with the preferred leader. Unlisted voters come last.
    pub fn new(order: &[NodeId], configurations: Vec<Vec<NodeId>>) -> Self {
        let mut all: Vec<NodeId> = configurations.iter().flatten().copied().collect();
        let rank = |node: &NodeId| order.iter().position(|other| other == node);
        all.sort_by_key(|node| (rank(node).unwrap_or(order.len()), *node));
        all.dedup();
        Self {
            all,
            configurations,
        }
    }

    /// Creates the voter set of a Raft group that has no membership change in progress. The first of `nodes` is the
    /// preferred leader.
    pub fn uniform(nodes: &[NodeId]) -> Self {
        Self::new(nodes, vec![nodes.to_vec()])
    }

    /// Returns each Raft voter once, with the preferred leader first. During a membership change, this includes both
    /// the old and the new voters.
    pub fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().copied()
    }

    /// Whether `node` is a Raft voter. During a membership change, both the old and the new voters count.
    pub fn contains(&self, node: NodeId) -> bool {
        self.all.contains(&node)
    }

    /// Whether `predicate` returns true for a majority of the Raft voters. During a membership change, this must hold
    /// for both the old and the new voters.
    pub fn have_majority(&self, predicate: impl Fn(NodeId) -> bool) -> bool {
        self.configurations.iter().all(|voters| {
            voters.iter().filter(|voter| predicate(**voter)).count() > voters.len() / 2
        })
    }

    /// The number of voters that form a majority. During a membership change, the old and the new voters each have such
    /// a number, and this is the smaller one.
    pub fn smallest_majority(&self) -> usize {
        self.configurations
            .iter()
            .map(|voters| voters.len() / 2 + 1)
            .min()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_joint_raft_membership_needs_a_majority_of_both_the_old_and_the_new_voters() {
        let order = ids(&[4, 2, 3, 1]);
        let voters = Voters::new(&order, vec![ids(&[1, 2, 3]), ids(&[2, 3, 4])]);
        assert_eq!(voters.iter().collect::<Vec<_>>(), order);
        let accepts = |nodes: &[u64]| voters.have_majority(|voter| nodes.contains(&voter.0));
        assert!(accepts(&[2, 3]) && accepts(&[1, 2, 4]));
        assert!(!accepts(&[1, 2]) && !accepts(&[3, 4]) && !accepts(&[1, 4]));
    }
}

//! Counts the leader changes and elections of a node's groups.

use std::sync::atomic::{AtomicU64, Ordering};

use chronik_model::NodeId;

use super::group::RaftStatus;

/// Counters for all groups of the node, including the metadata group, since the node started.
#[derive(Debug, Default)]
pub(crate) struct ElectionStats {
    leaders: AtomicU64,
    candidacies: AtomicU64,
    won: AtomicU64,
}

impl ElectionStats {
    /// Number of leaders that this node has learned of, counted once per group and term. The first
    /// leader of a group counts too.
    pub(crate) fn leader_count(&self) -> u64 {
        self.leaders.load(Ordering::Relaxed)
    }

    /// Number of elections that this node started. Elections that a leader requested by a
    /// leadership transfer do not count.
    pub(crate) fn elections_started(&self) -> u64 {
        self.candidacies.load(Ordering::Relaxed)
    }

    /// Number of times that this node became the leader of a Raft group.
    pub(crate) fn elections_won(&self) -> u64 {
        self.won.load(Ordering::Relaxed)
    }

    /// Counts one Raft election campaign of this node in [`Self::elections_started`].
    pub(crate) fn count_campaign(&self) {
        self.candidacies.fetch_add(1, Ordering::Relaxed);
    }

    fn led_by(&self, leader: NodeId, me: NodeId) {
        self.leaders.fetch_add(1, Ordering::Relaxed);
        if leader == me {
            self.won.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The last leader of one group that [`ElectionStats`] has counted, and its term. It is kept so
/// that no leader is counted twice in a term.
#[derive(Debug, Default)]
pub(super) struct LastCountedLeader(Option<(u64, NodeId)>);

impl LastCountedLeader {
    /// Counts a leader change in `elections` if `status` names a leader, and that leader or its term differs from the last
    /// one counted.
    pub(super) fn count_change(
        &mut self,
        status: RaftStatus,
        this_node: NodeId,
        elections: &ElectionStats,
    ) {
        let Some(leader) = status.leader else { return };
        if self.0.replace((status.term, leader)) != Some((status.term, leader)) {
            elections.led_by(leader, this_node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(term: u64, leader: Option<u64>) -> RaftStatus {
        RaftStatus {
            term,
            leader: leader.map(NodeId),
            leads: leader == Some(1),
        }
    }

    #[test]
    fn election_stats_count_each_leader_once_per_term() {
        let stats = ElectionStats::default();
        let mut last = LastCountedLeader::default();
        for now in [
            status(0, None),
            status(1, Some(1)),
            status(1, Some(1)),
            status(1, None),
            status(1, Some(1)),
            status(2, None),
            status(2, Some(2)),
            status(3, Some(2)),
        ] {
            last.count_change(now, NodeId(1), &stats);
        }
        assert_eq!(stats.leader_count(), 3);
        assert_eq!(stats.elections_won(), 1);
        assert_eq!(stats.elections_started(), 0);
    }
}

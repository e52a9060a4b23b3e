//! Records which node leads each group, as announced by the leaders themselves.
//!
//! This is gossip, not consensus. A leader announces itself to every node once an entry of its own
//! term is committed, and again every second. The highest term wins. A node that has seen a term
//! ignores all lower terms, so clients never see an older leader again.

use chronik_model::{BootId, GroupId, NodeId};
use chronik_platform::host::HashMap;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::link::PeerTable;

/// A leader's announcement for one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderInfo {
    pub group: GroupId,
    /// `None` after the leader has stepped down.
    pub leader: Option<NodeId>,
    /// The process that was elected. After a restart, the node is no longer the leader.
    pub boot: BootId,
    /// The Raft term, which is Kafka's leader epoch.
    pub term: u64,
    /// In-sync replicas, in replica order.
    pub isr: Vec<NodeId>,
    /// The offset after the last record in the leader's log.
    pub log_end: i64,
}

impl LeaderInfo {
    /// Whether the leader is up and has not restarted since its election.
    pub(crate) fn is_valid(&self, this_node: (NodeId, BootId), peers: &PeerTable) -> bool {
        let is_up = |leader| peers.peers.get(&leader).is_none_or(|peer| peer.alive);
        self.is_same_process(this_node, peers) && self.leader.is_some_and(is_up)
    }

    /// Whether the leader has run without a restart since its election, judging by its boot id, which changes with each
    /// process start. The current boot ids come from `this_node` for this node, and from `peers` for the others. False
    /// if there is no leader or its current boot id is unknown.
    pub(crate) fn is_same_process(&self, this_node: (NodeId, BootId), peers: &PeerTable) -> bool {
        let Some(leader) = self.leader else {
            return false;
        };
        if leader == this_node.0 {
            return self.boot == this_node.1;
        }
        let peer = peers.peers.get(&leader);
        peer.is_some_and(|peer| peer.boot == Some(self.boot))
    }

    /// Whether this announcement may replace `old`: it has a higher term, or it has the same term
    /// and `old` does not say that the leader has stepped down. A leader that has stepped down does
    /// not lead again in the same term.
    fn supersedes(&self, old: &Self) -> bool {
        self.term > old.term || (self.term == old.term && old.leader.is_some())
    }
}

pub(crate) type Leaders = HashMap<GroupId, LeaderInfo>;

/// The latest announcement for each group; clones share the table.
#[derive(Clone, Default)]
pub(crate) struct LeaderTable(watch::Sender<Leaders>);

impl LeaderTable {
    /// Stores `leader_info` for its Raft group, unless newer information is known. Notifies the table's watchers if the
    /// leader, the term or the ISR changed, or the leader's process restarted.
    pub(crate) fn record(&self, leader_info: LeaderInfo) {
        self.0.send_if_modified(|leaders| {
            let old = leaders.get(&leader_info.group);
            if old.is_some_and(|old| !leader_info.supersedes(old)) {
                return false;
            }
            let changed = old.is_none_or(|old| {
                (old.leader, old.term, &old.isr, old.boot)
                    != (
                        leader_info.leader,
                        leader_info.term,
                        &leader_info.isr,
                        leader_info.boot,
                    )
            });
            leaders.insert(leader_info.group, leader_info);
            changed
        });
    }

    /// The latest leader announcement for a Raft group; `None` before the first.
    pub(crate) fn get(&self, group: GroupId) -> Option<LeaderInfo> {
        self.0.borrow().get(&group).cloned()
    }

    /// The latest term in which a leader has announced itself; 0 before the first.
    pub(crate) fn term(&self, group: GroupId) -> u64 {
        self.0.borrow().get(&group).map_or(0, |info| info.term)
    }

    /// Returns this node's current leader announcements, for resending to its peers. `boot_id` identifies this node's
    /// process.
    ///
    /// Step-down announcements are included, because a peer that missed one would keep treating this node as the
    /// leader.
    pub(crate) fn own_announcements(&self, boot_id: BootId) -> Vec<LeaderInfo> {
        let leaders = self.0.borrow();
        leaders
            .values()
            .filter(|info| info.boot == boot_id)
            .cloned()
            .collect()
    }

    /// Forgets the leaders of the Raft groups for which `exists` returns false. This is needed because a late
    /// announcement can add a deleted group again.
    pub(crate) fn retain(&self, exists: impl Fn(GroupId) -> bool) {
        self.0.send_if_modified(|leaders| {
            leaders.retain(|group, _| exists(*group));
            false
        });
    }

    /// Returns a receiver that is notified when a leader, a term or an ISR changes.
    pub(crate) fn watch(&self) -> watch::Receiver<Leaders> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::PeerState;

    fn info(leader: u64, term: u64) -> LeaderInfo {
        LeaderInfo {
            group: GroupId::METADATA,
            leader: Some(NodeId(leader)).filter(|leader| leader.0 != 0),
            boot: BootId(9),
            term,
            isr: vec![NodeId(1), NodeId(2)],
            log_end: -1,
        }
    }

    #[test]
    fn the_leader_table_ignores_a_leader_announcement_from_an_older_term() {
        let leaders = LeaderTable::default();
        leaders.record(info(1, 5));
        leaders.record(info(2, 4));
        assert_eq!(
            leaders.get(GroupId::METADATA).unwrap().leader,
            Some(NodeId(1))
        );
        leaders.record(info(2, 6));
        assert_eq!(
            leaders.get(GroupId::METADATA).unwrap().leader,
            Some(NodeId(2))
        );
    }

    #[test]
    fn a_late_announcement_does_not_reinstate_a_raft_leader_that_stepped_down() {
        let leaders = LeaderTable::default();
        leaders.record(info(1, 5));
        leaders.record(info(0, 5));
        leaders.record(info(1, 5));
        assert_eq!(leaders.get(GroupId::METADATA).unwrap().leader, None);
    }

    #[test]
    fn a_node_announces_its_step_down_until_a_new_raft_leader_is_known() {
        let leaders = LeaderTable::default();
        leaders.record(info(1, 5));
        leaders.record(info(0, 5));
        assert_eq!(leaders.own_announcements(BootId(9)), [info(0, 5)]);
        leaders.record(LeaderInfo {
            boot: BootId(8),
            ..info(2, 6)
        });
        assert_eq!(leaders.own_announcements(BootId(9)), []);
    }

    #[test]
    fn a_log_end_offset_change_does_not_wake_watchers_of_the_leader_table() {
        let leaders = LeaderTable::default();
        let mut changes = leaders.watch();
        leaders.record(info(1, 5));
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        leaders.record(LeaderInfo {
            log_end: 77,
            ..info(1, 5)
        });
        assert!(!changes.has_changed().unwrap());
        assert_eq!(leaders.get(GroupId::METADATA).unwrap().log_end, 77);
    }

    #[test]
    fn a_leader_announcement_becomes_invalid_when_the_announcing_node_restarts() {
        let me = (NodeId(2), BootId(1));
        let mut peers = PeerTable::default();
        let peer = PeerState {
            linked: true,
            alive: true,
            down_cause: None,
            failed_at: None,
            boot: Some(BootId(9)),
            receives_from: [NodeId(1)].into(),
            reaches: [NodeId(1)].into(),
            leaving: false,
            reason: None,
        };
        peers.peers.insert(NodeId(1), peer.clone());
        assert!(info(1, 5).is_valid(me, &peers));
        peers.peers.insert(
            NodeId(1),
            PeerState {
                boot: Some(BootId(10)),
                ..peer
            },
        );
        assert!(!info(1, 5).is_valid(me, &peers));
    }
}

//! Announces to all nodes whether this node leads a group.

use std::sync::Arc;

use chronik_model::NodeId;

use super::{GossipSender, LeaderInfo};
use crate::link::PeerTable;
use crate::raft::RaftGroup;

pub(crate) struct Announcer {
    group: Arc<RaftGroup>,
    gossip: GossipSender,
    /// The last announcement; `None` while this node does not lead.
    last: Option<LeaderInfo>,
}

impl Announcer {
    /// Creates an announcer that notifies the other nodes, through `gossip`, when this node starts or stops leading
    /// `group`.
    pub(crate) fn new(group: Arc<RaftGroup>, gossip: GossipSender) -> Self {
        Self {
            group,
            gossip,
            last: None,
        }
    }

    /// Whether this node has announced itself as the Raft group's leader and has not stepped down since.
    pub(crate) fn leads(&self) -> bool {
        self.last.is_some()
    }

    /// The announced in-sync replicas; empty while this node does not lead.
    pub(crate) fn isr(&self) -> &[NodeId] {
        self.last.as_ref().map_or(&[], |last| &last.isr)
    }

    /// Announces to the peers that this node leads the Raft group in `term`, with the in-sync replicas `isr`. Does
    /// nothing if the last announcement said the same.
    pub(crate) fn announce_leadership(&mut self, term: u64, isr: Vec<NodeId>) {
        let last = self.last.as_ref();
        if last.is_some_and(|last| last.term == term && last.isr == isr) {
            return;
        }
        assert!(
            last.is_none_or(|last| last.term <= term),
            "{}: the term of a leader never falls, but {term} follows {last:?}",
            self.group.id()
        );
        let info = LeaderInfo {
            group: self.group.id(),
            leader: Some(self.gossip.me),
            boot: self.gossip.boot,
            term,
            isr,
            log_end: self.group.log().log_end(),
        };
        self.gossip.announce(info.clone());
        self.last = Some(info);
    }

    /// Announces to the other nodes that this node no longer leads the Raft group. Does nothing if it was not the
    /// announced leader.
    pub(crate) fn step_down(&mut self) {
        if let Some(last) = self.last.take() {
            self.gossip.announce(LeaderInfo {
                leader: None,
                log_end: self.group.log().log_end(),
                ..last
            });
        }
    }

    /// Updates the log end offset that this leader announces to its peers. They receive it with the next periodic
    /// announcement, not immediately.
    pub(crate) fn update_log_end(&self) {
        if let Some(last) = self.last.clone() {
            self.gossip.leaders.record(LeaderInfo {
                log_end: self.group.log().log_end(),
                ..last
            });
        }
    }

    /// Announces this node as the controller if it leads and has committed the no-op entry that starts its term.
    /// Otherwise withdraws the announcement. `noop_term` is the term of the latest committed no-op entry.
    ///
    /// The announced in-sync replicas are the voters that are up according to `peers`.
    pub(crate) fn update_metadata_leader(&mut self, noop_term: u64, peers: &PeerTable) {
        let status = self.group.status();
        if !status.leads || noop_term != status.term {
            return self.step_down();
        }
        let is_up = |node: &NodeId| peers.peers.get(node).is_none_or(|peer| peer.alive);
        let voters = self.group.voters();
        self.announce_leadership(status.term, voters.iter().filter(is_up).collect());
    }
}

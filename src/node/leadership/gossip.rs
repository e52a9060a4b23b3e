//! Exchanges leader announcements and log ends with the other nodes.

use chronik_model::{BootId, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{AwaitedLeaders, LeaderInfo, LeaderTable};
use crate::link::{Links, PeerMethod};
use crate::storage::LogPosition;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GossipMessage {
    Leaders(Vec<LeaderInfo>),
    LogEnds(LogEnds),
    /// A client of the sender waits for a leader of these partitions.
    Awaited(Vec<GroupId>),
}

/// The last log position of the sender's replica, for each group of which the sender knows no valid
/// leader. `None` if the position is unknown.
pub(crate) type LogEnds = Vec<(GroupId, Option<LogPosition>)>;

/// Sends leader announcements and log ends to the peers. Clones share the leader table.
#[derive(Clone)]
pub(crate) struct GossipSender {
    pub me: NodeId,
    pub boot: BootId,
    pub leaders: LeaderTable,
    pub awaited: AwaitedLeaders,
    pub links: Links,
}

impl GossipSender {
    /// Records a change of leadership and immediately sends it to all peers.
    pub(crate) fn announce(&self, info: LeaderInfo) {
        self.leaders.record(info.clone());
        self.send_to_all(&GossipMessage::Leaders(vec![info]));
    }

    /// Makes all nodes hold the elections of `groups` first. The candidate may be any of their replicas.
    pub(crate) fn prioritize_elections(&self, groups: Vec<GroupId>) {
        self.awaited.add(&groups);
        self.send_to_all(&GossipMessage::Awaited(groups));
    }

    /// Resends this node's announcements of which Raft groups it leads or has stopped leading, in one message per peer.
    pub(crate) fn announce_all(&self) {
        self.send_to_all(&GossipMessage::Leaders(
            self.leaders.own_announcements(self.boot),
        ));
    }

    /// Relays leader announcements around broken links: if peer A receives no pings from peer B, sends B's
    /// announcements to A.
    pub(crate) fn forward_announcements(&self) {
        let table = self.links.peers().borrow().clone();
        let alive = table.peers.iter().filter(|(_, peer)| peer.alive);
        for (node, peer) in alive.clone() {
            let cut_off = alive
                .clone()
                .filter(|(other, _)| *other != node && !peer.receives_from.contains(other));
            for boot in cut_off.filter_map(|(_, other)| other.boot) {
                self.send(
                    [*node],
                    &GossipMessage::Leaders(self.leaders.own_announcements(boot)),
                );
            }
        }
    }

    /// Resends this node's leader announcements to `peer`, which may have missed them while it was disconnected.
    pub(crate) fn announce_all_to(&self, peer: NodeId) {
        self.send(
            [peer],
            &GossipMessage::Leaders(self.leaders.own_announcements(self.boot)),
        );
    }

    fn send_to_all(&self, message: &GossipMessage) {
        let peers: Vec<NodeId> = self.links.peers().borrow().peers.keys().copied().collect();
        self.send(peers, message);
    }

    /// Sends `message` to `peers` without waiting for delivery; a failed delivery is not reported. Sends nothing if
    /// `message` is an empty list of leaders.
    pub(crate) fn send(&self, peers: impl IntoIterator<Item = NodeId>, message: &GossipMessage) {
        if matches!(message, GossipMessage::Leaders(leaders) if leaders.is_empty()) {
            return;
        }
        let payload = rmp_serde::to_vec(message).expect("a message is plain data");
        let payload = bytes::Bytes::from(payload);
        for peer in peers {
            self.links
                .send_one_way(peer, PeerMethod::Gossip, GroupId::METADATA, payload.clone());
        }
    }
}

pub(crate) struct GossipReceiver {
    pub leaders: LeaderTable,
    pub awaited: AwaitedLeaders,
    /// Passes log ends on to the election task.
    pub log_ends: mpsc::Sender<(NodeId, LogEnds)>,
}

impl GossipReceiver {
    /// Reads a gossip message from the peer `from`. Records announced leaders in the leader table, and passes the rest
    /// to the election task. Logs and drops a malformed message.
    pub(crate) fn receive(&self, from: NodeId, payload: &[u8]) {
        match rmp_serde::from_slice(payload) {
            Ok(GossipMessage::Leaders(leaders)) => self.on_leaders(from, leaders),
            // If the queue is full, the log ends are dropped. An election does not depend on them:
            // it waits for log ends only for a short time.
            Ok(GossipMessage::LogEnds(ends)) => drop(self.log_ends.try_send((from, ends))),
            Ok(GossipMessage::Awaited(groups)) => self.awaited.add(&groups),
            Err(error) => {
                tracing::warn!(%from, %error, "ignored a malformed message from another node");
            }
        }
    }

    /// Records leader announcements. If a node announces a stale term, the election task treats it
    /// like a node that knows no leader, and sends it the current leader's announcement.
    fn on_leaders(&self, from: NodeId, leaders: Vec<LeaderInfo>) {
        let stale = |info: &&LeaderInfo| info.term < self.leaders.term(info.group);
        let ends: LogEnds = leaders
            .iter()
            .filter(stale)
            .map(|info| (info.group, None))
            .collect();
        if !ends.is_empty() {
            // If the queue is full, `from` does not learn about the current leader yet. It repeats
            // its announcement a second later, and gets the current leader's announcement then.
            drop(self.log_ends.try_send((from, ends)));
        }
        for info in leaders {
            self.leaders.record(info);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(term: u64, leader: Option<NodeId>) -> LeaderInfo {
        LeaderInfo {
            group: GroupId::METADATA,
            leader,
            boot: BootId(9),
            term,
            isr: vec![NodeId(1), NodeId(2)],
            log_end: -1,
        }
    }

    #[test]
    fn gossip_messages_round_trip() {
        let end = LogPosition { term: 2, index: 7 };
        for message in [
            GossipMessage::Leaders(vec![info(5, Some(NodeId(1))), info(6, None)]),
            GossipMessage::LogEnds(vec![
                (GroupId::METADATA, Some(end)),
                (GroupId::METADATA, None),
            ]),
        ] {
            let payload = rmp_serde::to_vec(&message).unwrap();
            assert_eq!(
                rmp_serde::from_slice::<GossipMessage>(&payload).unwrap(),
                message
            );
        }
    }

    #[test]
    fn a_leader_announcement_with_a_stale_term_does_not_replace_the_current_leader() {
        let (log_ends, mut queue) = mpsc::channel(1);
        let leaders = LeaderTable::default();
        let receiver = GossipReceiver {
            leaders: leaders.clone(),
            awaited: AwaitedLeaders::default(),
            log_ends,
        };
        for (from, term) in [(NodeId(1), 5), (NodeId(2), 4)] {
            let message = GossipMessage::Leaders(vec![info(term, Some(from))]);
            receiver.receive(from, &rmp_serde::to_vec(&message).unwrap());
        }
        assert_eq!(
            leaders.get(GroupId::METADATA),
            Some(info(5, Some(NodeId(1))))
        );
        let expected = (NodeId(2), vec![(GroupId::METADATA, None)]);
        assert_eq!(queue.try_recv(), Ok(expected));
        assert!(queue.try_recv().is_err());
    }
}

//! Computes from the active faults which nodes can reach each other, and compares that with the nodes' reports.

use chronik_model::NodeId;

use super::roles::RoleView;
use crate::api::{ClusterStatus, DiskFault, Fault, LinkEffect, NodeState, NodeView};
use crate::wait::{Unmet, unmet};

/// Ordered from the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contact {
    Broken,
    /// A link is slow, or a node is still starting. The nodes may or may not count each other as up.
    Uncertain,
    Working,
}

pub(super) struct Connectivity<'a>(pub &'a ClusterStatus);

impl Connectivity<'_> {
    /// The nodes that run and are not paused.
    pub(super) fn running(&self) -> impl Iterator<Item = &NodeView> {
        self.0.nodes.iter().filter(|node| node.state.can_answer())
    }

    /// The contact of `node` with a majority of the nodes, itself included.
    pub(super) fn with_majority(&self, node: NodeId) -> Contact {
        let is_enough = |least: &Contact| self.reached(node, *least).len() > self.0.nodes.len() / 2;
        [Contact::Working, Contact::Uncertain]
            .into_iter()
            .find(is_enough)
            .unwrap_or(Contact::Broken)
    }

    /// The best contact that any node has with a majority.
    pub(super) fn best_majority(&self) -> Contact {
        self.running()
            .map(|node| self.with_majority(node.id))
            .max()
            .unwrap_or(Contact::Broken)
    }

    /// Whether the faults let `node` keep or take the lead of a partition, or the role of a coordinator.
    pub(super) fn can_lead(&self, node: NodeId, role: &RoleView) -> bool {
        let full_disk = Fault::Disk(node, DiskFault::Full);
        self.with_majority(node) != Contact::Broken
            && role.has_quorum(|replica| self.between(node, replica) != Contact::Broken)
            && self.0.faults.iter().all(|active| active.fault != full_disk)
    }

    /// Checks that each node has noticed which peers it has lost and regained, and whether it has lost the majority.
    pub(super) fn check_peers(&self) -> Result<(), Unmet> {
        for node in self.running() {
            for peer in self.0.nodes.iter().filter(|peer| peer.id != node.id) {
                let is_connected = node.connected_peers.contains(&peer.id);
                if is_connected && self.one_way(peer.id, node.id) == Contact::Broken {
                    return Err(unmet!("{} still counts {} as up", node.id, peer.id));
                }
                if !is_connected && self.between(node.id, peer.id) == Contact::Working {
                    return Err(unmet!("{} is not connected to {}", node.id, peer.id));
                }
            }
            if node.is_ready() && self.with_majority(node.id) == Contact::Broken {
                return Err(unmet!("{} has no majority, but reports ready", node.id));
            }
        }
        Ok(())
    }

    /// Returns the controller. Fails if there is none, or if it has lost the majority.
    pub(super) fn controller(&self) -> Result<NodeId, Unmet> {
        let has_majority = |node: &NodeId| self.with_majority(*node) != Contact::Broken;
        self.0
            .controller()
            .filter(has_majority)
            .ok_or_else(|| unmet!("the majority has no controller"))
    }

    /// Checks that there is a controller, that it is not about to hand over to a node that reaches more nodes, and that
    /// the nodes around it know it.
    pub(super) fn check_controller(&self) -> Result<(), Unmet> {
        let controller = self.controller()?;
        let reached = self.reached(controller, Contact::Uncertain);
        let reaches_more = |node: &&NodeView| {
            let own = self.reached(node.id, Contact::Working);
            own.len() > reached.len() && reached.iter().all(|peer| own.contains(peer))
        };
        if let Some(better) = self.running().find(reaches_more) {
            return Err(unmet!("the controller has not moved to {}", better.id));
        }
        let is_in_contact = |node: &&NodeView| {
            self.between(node.id, controller)
                .min(self.with_majority(node.id))
                == Contact::Working
        };
        let mut nodes = self.running().filter(is_in_contact);
        match nodes.find(|node| node.term != self.0.term) {
            Some(node) => Err(unmet!("{} does not know the controller", node.id)),
            None => Ok(()),
        }
    }

    /// Checks that the nodes that reach every possible leader are ready. Any other node may wait for a leader that it
    /// cannot see.
    pub(super) fn check_readiness(&self) -> Result<(), Unmet> {
        let leaders: Vec<NodeId> = self
            .running()
            .map(|node| node.id)
            .filter(|node| self.with_majority(*node) != Contact::Broken)
            .collect();
        for node in self.running() {
            let is_reached = |leader: &NodeId| self.between(node.id, *leader) == Contact::Working;
            if let Some(awaited) = &node.waiting_for
                && leaders.iter().all(is_reached)
            {
                return Err(unmet!("{} waits for {awaited}", node.id));
            }
        }
        Ok(())
    }

    /// The nodes with which `node` has at least this contact.
    fn reached(&self, node: NodeId, least: Contact) -> Vec<NodeId> {
        self.running()
            .map(|peer| peer.id)
            .filter(|peer| self.between(node, *peer) >= least)
            .collect()
    }

    fn between(&self, one: NodeId, other: NodeId) -> Contact {
        self.one_way(one, other).min(self.one_way(other, one))
    }

    fn one_way(&self, from: NodeId, to: NodeId) -> Contact {
        let effects = self.0.faults.iter().map(|active| match &active.fault {
            Fault::Link(fault) if from != to => fault.effect_on(from, to),
            _ => LinkEffect::Pass,
        });
        let link = match effects.fold(LinkEffect::Pass, LinkEffect::combine) {
            LinkEffect::Pass => Contact::Working,
            LinkEffect::Delay(_) => Contact::Uncertain,
            LinkEffect::Drop | LinkEffect::Reset => Contact::Broken,
        };
        link.min(self.process(from)).min(self.process(to))
    }

    fn process(&self, id: NodeId) -> Contact {
        let node = self.0.nodes.iter().find(|node| node.id == id);
        match node.map(|node| node.state) {
            Some(NodeState::Ready) => Contact::Working,
            Some(NodeState::Starting) => Contact::Uncertain,
            _ => Contact::Broken,
        }
    }
}

//! Computes which start phases a cluster has completed, and what each node still waits for.
//!
//! The result depends only on the nodes' reports and the results of probes. This module does not
//! wait, send requests or measure time. The phases and their order are those of [`StartPhase`].

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::setup::AWAITED_SETUP;
use chronik_model::{NodeId, NodeReport};

use crate::api::{AwaitedNodes, StartPhase};
use crate::process::event::PolledState;

/// What a node process has reported, and the results of probes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct ObservedState {
    /// Whether the state comes from polling a node of another engine.
    pub polled: bool,
    pub bound: bool,
    /// Whether a polled node is among the brokers in its own Metadata.
    pub lists_itself: bool,
    /// The peers to which the node is connected.
    pub linked: BTreeSet<NodeId>,
    /// The controller and its term, as the node reports them.
    pub leader: Option<(NodeId, u64)>,
    /// The index of the last metadata entry that the node has applied.
    pub applied: Option<u64>,
    /// See [`NodeReport::DynamicConfigs`].
    pub dynamic_configs: BTreeMap<String, String>,
    /// Whether the node's Kafka port answers requests.
    pub serving: bool,
    pub has_been_ready: bool,
    /// Whether the node is ready, as it last reported.
    pub ready: bool,
    /// Whether the node lacks only the setup of the project to be ready.
    pub awaits_setup: bool,
    /// Why the node is not ready, as it reported.
    pub not_ready: Option<String>,
    /// Whether the node lost log entries that no other node can send.
    pub lost_entries: bool,
    /// How many brokers the node's last Metadata response listed.
    pub brokers: Option<usize>,
    /// `/health/ready` has returned 200.
    pub healthy: bool,
    /// Why the last probe failed.
    pub probe: Option<String>,
    /// The fatal error that the node reported, and a hint.
    pub fatal: Option<(String, Option<String>)>,
}

impl ObservedState {
    /// Updates the known startup state of node `id` from a poll: which brokers and leader the node reports, and whether
    /// it is ready.
    pub(crate) fn update_from_poll(&mut self, id: NodeId, state: PolledState) {
        self.polled = true;
        self.bound = state.brokers.is_some();
        self.serving = self.bound;
        self.lists_itself = state.brokers.iter().flatten().any(|broker| *broker == id);
        self.brokers = state.brokers.as_ref().map(Vec::len);
        self.linked = state
            .brokers
            .into_iter()
            .flatten()
            .filter(|peer| *peer != id)
            .collect();
        self.leader = state.leader;
        self.ready = state.not_ready.is_none();
        self.healthy = self.ready;
        self.has_been_ready |= self.ready;
        self.not_ready = state.not_ready;
    }

    /// Updates the supervisor's view of a node from a status report that the node sent, such as "ready".
    pub(crate) fn apply_report(&mut self, report: NodeReport) {
        match report {
            // A notice does not change the state. The supervisor forwards it to the user.
            NodeReport::Notice { .. }
            | NodeReport::LimitReached { .. }
            | NodeReport::Refused { .. } => {}
            NodeReport::Bound => self.bound = true,
            NodeReport::Linked { peers } => self.linked = peers.into_iter().collect(),
            NodeReport::MetadataLeader { leader, term } => {
                self.leader = leader.map(|leader| (leader, term));
            }
            NodeReport::Applied { index } => self.applied = Some(index),
            NodeReport::DynamicConfigs { configs } => self.dynamic_configs = configs,
            NodeReport::Serving => self.serving = true,
            NodeReport::Ready => {
                self.ready = true;
                self.awaits_setup = false;
                self.has_been_ready = true;
                self.not_ready = None;
                self.lost_entries = false;
            }
            NodeReport::AwaitingSetup => {
                self.set_not_ready(AWAITED_SETUP.to_owned());
                self.awaits_setup = true;
                self.lost_entries = false;
            }
            NodeReport::NotReady {
                reason,
                lost_entries,
            } => {
                self.set_not_ready(reason);
                self.lost_entries = lost_entries;
            }
            NodeReport::Leaving => self.set_not_ready(String::from("leaving")),
            NodeReport::Fatal { error, hint } => self.fatal = Some((error, hint)),
        }
    }

    fn set_not_ready(&mut self, reason: String) {
        self.ready = false;
        self.awaits_setup = false;
        self.not_ready = Some(reason);
    }
}

/// Whether the cluster starts for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartKind {
    /// The cluster has never been ready. If READY waits for all nodes, each must be connected with
    /// all others.
    First,
    /// A restart: connections with a majority are enough, because a peer may be down.
    Again,
}

/// The conditions for READY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StartConditions {
    nodes: usize,
    /// How many nodes must complete each phase.
    required: usize,
    /// How many peers a node must be connected with.
    links: usize,
    /// Whether the project still has to be applied.
    pub awaits_setup: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The first phase that too few nodes have completed; `None` if all phases are complete.
    pub pending: Option<StartPhase>,
    /// The nodes that are not ready, each with its first incomplete phase and what it waits for.
    pub waits: BTreeMap<NodeId, (StartPhase, String)>,
}

/// The observed state of each node whose process runs and is not paused.
pub(crate) type ObservedStates<'a> = BTreeMap<NodeId, &'a ObservedState>;

impl StartConditions {
    /// Computes the conditions under which a starting cluster counts as ready.
    ///
    /// A ready node must be connected to enough peers to form a majority. On a first start that waits for all nodes, it
    /// must be connected to every peer.
    pub(crate) fn new(
        node_count: usize,
        awaited_nodes: AwaitedNodes,
        start_kind: StartKind,
    ) -> Self {
        let majority = node_count / 2 + 1;
        let required = awaited_nodes.required_count(node_count);
        let links = match (awaited_nodes, start_kind) {
            (AwaitedNodes::All, StartKind::First) => node_count - 1,
            _ => majority - 1,
        };
        Self {
            nodes: node_count,
            required,
            links,
            awaits_setup: false,
        }
    }

    /// Requires at most a majority from now on. Call this when the user has stopped or paused a node during the start.
    pub(crate) fn accept_majority(&mut self) {
        let majority = self.nodes / 2 + 1;
        self.required = self.required.min(majority);
        self.links = majority - 1;
    }

    /// Whether startup waits for at least one node; false for [`AwaitedNodes::None`].
    pub(crate) fn requires_nodes(&self) -> bool {
        self.required > 0
    }

    /// Returns how many brokers a node must list in its Metadata response for the cluster's startup to complete.
    pub(crate) fn required_brokers(&self) -> usize {
        self.required.max(1)
    }

    /// Returns the first startup phase that the cluster has not completed, and what each node is still waiting for.
    pub(crate) fn progress(&self, observed: &ObservedStates) -> Progress {
        let goal = Self::goal(observed);
        let mut waits = BTreeMap::new();
        let mut reached = [0; StartPhase::ALL.len()];
        for id in (1..=self.nodes as u64).map(NodeId) {
            let missing = observed.get(&id).map_or_else(
                || Some((StartPhase::Spawned, String::from("a running process"))),
                |node| self.missing(id, node, goal.as_ref()),
            );
            for phase in StartPhase::ALL {
                let passed = missing.as_ref().is_none_or(|(first, _)| phase < *first);
                reached[phase as usize] += usize::from(passed);
            }
            if let Some(missing) = missing {
                waits.insert(id, missing);
            }
        }
        let short = |phase: &StartPhase| reached[*phase as usize] < self.required;
        Progress {
            pending: StartPhase::ALL.into_iter().find(short),
            waits,
        }
    }

    /// The reported leader with the highest term, and the last index that it has applied.
    fn goal(observed: &ObservedStates) -> Option<Goal> {
        let (leader, term) = observed
            .values()
            .filter_map(|node| node.leader)
            .max_by_key(|(_, term)| *term)?;
        let applied = observed
            .get(&leader)
            .filter(|node| node.leader == Some((leader, term)))
            .and_then(|node| node.applied);
        Some(Goal {
            leader,
            term,
            applied,
        })
    }

    /// The first phase that a node has not completed, and what it waits for.
    fn missing(
        &self,
        id: NodeId,
        node: &ObservedState,
        goal: Option<&Goal>,
    ) -> Option<(StartPhase, String)> {
        if !node.bound {
            let on = node.not_ready.as_deref().unwrap_or("its ports to be bound");
            return Some((StartPhase::Bound, on.to_owned()));
        }
        if let Some(on) = node
            .not_ready
            .clone()
            .filter(|_| node.polled && !node.lists_itself)
        {
            return Some((StartPhase::Linked, on));
        }
        if node.linked.len() < self.links {
            return Some((StartPhase::Linked, self.missing_links(id, node)));
        }
        // Other engines do not show which leader a follower knows, or what it has applied.
        let follows = |goal: &&Goal| node.polled || node.leader == Some((goal.leader, goal.term));
        let Some(goal) = goal.filter(follows) else {
            return Some((StartPhase::Led, missing_leader(node, goal)));
        };
        // A node that waits for the setup has caught up already, and the setup keeps moving the goal.
        if let Some(on) = missing_index(node, goal).filter(|_| !node.polled && !node.awaits_setup) {
            return Some((StartPhase::Applied, on));
        }
        let wanted = self.required_brokers();
        if node.brokers.is_none_or(|brokers| brokers < wanted) {
            return Some((StartPhase::Brokers, missing_brokers(node, wanted)));
        }
        if self.awaits_setup {
            let on = node.not_ready.as_deref().unwrap_or(AWAITED_SETUP);
            return Some((StartPhase::Setup, on.to_owned()));
        }
        if !node.healthy {
            let on = node
                .not_ready
                .clone()
                .or_else(|| node.probe.clone())
                .unwrap_or_else(|| String::from("/health/ready to return 200"));
            return Some((StartPhase::Healthy, on));
        }
        None
    }

    fn missing_links(&self, id: NodeId, node: &ObservedState) -> String {
        let missing: Vec<String> = (1..=self.nodes as u64)
            .map(NodeId)
            .filter(|peer| *peer != id && !node.linked.contains(peer))
            .map(|peer| peer.to_string())
            .collect();
        let linked = node.linked.len();
        let peers = self.nodes - 1;
        format!("{} ({linked}/{peers} peers reached)", missing.join(", "))
    }
}

/// The controller and index that all awaited nodes must reach.
#[derive(Debug, Clone, Copy)]
struct Goal {
    leader: NodeId,
    term: u64,
    applied: Option<u64>,
}

fn missing_leader(node: &ObservedState, goal: Option<&Goal>) -> String {
    match (node.leader, goal) {
        (Some((old, term)), Some(goal)) => format!(
            "controller {} (term {}); it still follows {old} (term {term})",
            goal.leader, goal.term
        ),
        (None, Some(goal)) => format!("controller {} (term {})", goal.leader, goal.term),
        (_, None) => String::from("a controller"),
    }
}

fn missing_index(node: &ObservedState, goal: &Goal) -> Option<String> {
    let Some(wanted) = goal.applied else {
        return Some(format!("{} to commit in term {}", goal.leader, goal.term));
    };
    let applied = node.applied.unwrap_or(0);
    (applied < wanted).then(|| format!("metadata entry {wanted}, applied up to {applied}"))
}

fn missing_brokers(node: &ObservedState, wanted: usize) -> String {
    if !node.serving {
        let on = node.not_ready.clone();
        return on.unwrap_or_else(|| String::from("its Kafka port to open"));
    }
    match (node.brokers, &node.probe) {
        (Some(brokers), _) => format!("{wanted} brokers in its Metadata, which lists {brokers}"),
        (None, Some(reason)) => format!("a Metadata response: {reason}"),
        (None, None) => String::from("a Metadata response"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(linked: &[u64], leader: Option<(u64, u64)>, applied: Option<u64>) -> ObservedState {
        ObservedState {
            bound: true,
            linked: linked.iter().copied().map(NodeId).collect(),
            leader: leader.map(|(leader, term)| (NodeId(leader), term)),
            applied,
            ..ObservedState::default()
        }
    }

    fn pending(
        conditions: &StartConditions,
        known: &[(u64, &ObservedState)],
    ) -> (Option<StartPhase>, Vec<String>) {
        let known = known
            .iter()
            .map(|(id, facts)| (NodeId(*id), *facts))
            .collect();
        let progress = conditions.progress(&known);
        let waits = progress
            .waits
            .into_iter()
            .map(|(node, (_, on))| format!("{node}: {on}"))
            .collect();
        (progress.pending, waits)
    }

    #[test]
    fn the_first_start_of_a_cluster_waits_until_all_nodes_are_connected_to_each_other() {
        let one = facts(&[2, 3], None, None);
        let three = facts(&[2], None, None);
        let known = [(1, &one), (2, &one), (3, &three)];
        let first = StartConditions::new(3, AwaitedNodes::All, StartKind::First);
        let (phase, waits) = pending(&first, &known);
        assert_eq!(phase, Some(StartPhase::Linked));
        assert_eq!(waits[2], "node-3: node-1 (1/2 peers reached)");
        let again = StartConditions::new(3, AwaitedNodes::All, StartKind::Again);
        assert_eq!(pending(&again, &known).0, Some(StartPhase::Led));
    }

    #[test]
    fn a_start_goes_on_with_a_majority_after_the_user_has_stopped_a_node() {
        let ready = |peer| ObservedState {
            brokers: Some(2),
            healthy: true,
            ..facts(&[peer], Some((1, 1)), Some(4))
        };
        let known = [(1, &ready(2)), (2, &ready(1))];
        let mut conditions = StartConditions::new(3, AwaitedNodes::All, StartKind::First);
        assert_eq!(pending(&conditions, &known).0, Some(StartPhase::Spawned));
        conditions.accept_majority();
        assert_eq!(pending(&conditions, &known).0, None);
        assert_ne!(pending(&conditions, &known[..1]).0, None);
    }

    #[test]
    fn startup_is_incomplete_while_a_node_follows_an_old_metadata_leader() {
        let new = facts(&[2, 3], Some((2, 5)), Some(9));
        let old = facts(&[1, 2], Some((1, 4)), Some(8));
        let conditions = StartConditions::new(3, AwaitedNodes::All, StartKind::First);
        let (phase, waits) = pending(&conditions, &[(1, &new), (2, &new), (3, &old)]);
        assert_eq!(phase, Some(StartPhase::Led));
        assert_eq!(
            waits[2],
            "node-3: controller node-2 (term 5); it still follows node-1 (term 4)"
        );
    }

    #[test]
    fn startup_waits_until_all_nodes_reach_the_applied_index_of_the_leader() {
        let leader = facts(&[2, 3], Some((1, 1)), Some(4));
        let late = facts(&[1, 3], Some((1, 1)), Some(3));
        let conditions = StartConditions::new(3, AwaitedNodes::All, StartKind::First);
        let (phase, waits) = pending(&conditions, &[(1, &leader), (2, &leader), (3, &late)]);
        assert_eq!(phase, Some(StartPhase::Applied));
        assert_eq!(waits[2], "node-3: metadata entry 4, applied up to 3");
        let silent = facts(&[2, 3], Some((1, 1)), None);
        let (_, waits) = pending(&conditions, &[(1, &silent), (2, &late), (3, &late)]);
        assert_eq!(waits[0], "node-1: node-1 to commit in term 1");
    }

    #[test]
    fn the_wait_option_sets_how_many_nodes_must_be_ready_at_startup() {
        let mut up = facts(&[2], Some((1, 1)), Some(4));
        up.serving = true;
        up.brokers = Some(2);
        up.healthy = true;
        let known = [(1, &up), (2, &up)];
        let quorum = StartConditions::new(3, AwaitedNodes::Quorum, StartKind::Again);
        assert_eq!(pending(&quorum, &known).0, None);
        let all = StartConditions::new(3, AwaitedNodes::All, StartKind::Again);
        assert_eq!(pending(&all, &known).0, Some(StartPhase::Spawned));
        let none = StartConditions::new(3, AwaitedNodes::None, StartKind::First);
        assert_eq!(pending(&none, &[]).0, None);
    }
}

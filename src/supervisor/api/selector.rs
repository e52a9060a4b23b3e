//! Parses and resolves node selectors, with which every command names its nodes.
//!
//! The caller finds the node that has a role, and passes it to the resolver. The same cluster state always gives
//! the same nodes: `any` is the node with the lowest id, followers are taken from the highest id
//! down, and a majority starts with the controller.

use std::fmt;
use std::str::FromStr;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::error::{ControlError, ControlErrorCode, Problem};
use super::role::Role;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Selector {
    /// `1`, `node-2`, `1,3`.
    Nodes(Vec<NodeId>),
    /// `controller`, `leader:TOPIC/PARTITION`, `coordinator:GROUP` or `txn-coordinator:ID`. `leader` alone is another
    /// spelling of `controller`.
    Role(Role),
    /// One node that is not the controller.
    Follower,
    Any,
    /// The most nodes that can fail without losing the quorum.
    Minority,
    /// A majority of the nodes, including the controller.
    Majority,
    All,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadSelector {
    #[error(
        "expected one node (2 or node-2), several (1,3), controller, leader:TOPIC/PARTITION, coordinator:GROUP, txn-coordinator:ID, follower, any, minority, majority or all"
    )]
    Unknown,
    #[error("each partition has its own leader; name one, as in leader:{topic}/0")]
    NoPartition { topic: String },
    #[error("name a group or a transactional id, as in coordinator:GROUP or txn-coordinator:ID")]
    NoCoordinatorKey,
}

impl FromStr for Selector {
    type Err = BadSelector;

    fn from_str(text: &str) -> Result<Self, BadSelector> {
        Ok(match text.split_once(':').unwrap_or((text, "")) {
            ("coordinator" | "txn-coordinator", "") => return Err(BadSelector::NoCoordinatorKey),
            ("coordinator", group) => Self::Role(Role::GroupCoordinator(group.to_owned())),
            ("txn-coordinator", id) => Self::Role(Role::TransactionCoordinator(id.to_owned())),
            ("leader", partition) if !partition.is_empty() => Self::Role(leader_of(partition)?),
            _ => match text {
                "controller" | "leader" => Self::Role(Role::Controller),
                "follower" => Self::Follower,
                "any" => Self::Any,
                "minority" => Self::Minority,
                "majority" => Self::Majority,
                "all" => Self::All,
                _ => Self::Nodes(numbered_nodes(text)?),
            },
        })
    }
}

/// Parses `TOPIC/PARTITION`.
fn leader_of(text: &str) -> Result<Role, BadSelector> {
    let (topic, partition) = text.rsplit_once('/').unwrap_or((text, ""));
    let topic = topic.to_owned();
    match partition.parse() {
        _ if topic.is_empty() => Err(BadSelector::Unknown),
        Ok(partition) => Ok(Role::PartitionLeader { topic, partition }),
        Err(_) => Err(BadSelector::NoPartition { topic }),
    }
}

/// Parses `1,node-3`. Ids start at 1.
fn numbered_nodes(text: &str) -> Result<Vec<NodeId>, BadSelector> {
    let parse = |word: &str| word.parse().ok().filter(|node| *node != NodeId(0));
    let nodes: Option<Vec<NodeId>> = text.split(',').map(parse).collect();
    let mut nodes = nodes.ok_or(BadSelector::Unknown)?;
    nodes.sort_unstable();
    nodes.dedup();
    Ok(nodes)
}

impl TryFrom<String> for Selector {
    type Error = BadSelector;

    fn try_from(text: String) -> Result<Self, BadSelector> {
        text.parse()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.to_string()
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(nodes) => {
                let numbers: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
                f.write_str(&numbers.join(","))
            }
            Self::Role(Role::Controller) => f.write_str("controller"),
            Self::Role(Role::PartitionLeader { topic, partition }) => {
                write!(f, "leader:{topic}/{partition}")
            }
            Self::Role(Role::GroupCoordinator(group)) => write!(f, "coordinator:{group}"),
            Self::Role(Role::TransactionCoordinator(id)) => write!(f, "txn-coordinator:{id}"),
            Self::Follower => f.write_str("follower"),
            Self::Any => f.write_str("any"),
            Self::Minority => f.write_str("minority"),
            Self::Majority => f.write_str("majority"),
            Self::All => f.write_str("all"),
        }
    }
}

/// The cluster state that a selector is resolved with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectorContext<'a> {
    pub cluster: &'a str,
    pub nodes: usize,
    /// The nodes to which the command can apply: running ones for `kill`, stopped ones for `start`.
    pub candidates: Vec<NodeId>,
    /// The node that has the role of [`Selector::role`].
    pub holder: Option<NodeId>,
}

impl Selector {
    /// Returns the selected nodes, sorted by id. Fails if the selector names a node that does not exist, asks for a
    /// role that no node has, or needs more nodes than `context` offers.
    pub fn resolve(&self, context: &SelectorContext) -> Result<Vec<NodeId>, ControlError> {
        let nodes = context.nodes;
        let majority = nodes / 2 + 1;
        let (wanted, mut chosen) = match self {
            Self::Nodes(chosen) => {
                let Some(node) = chosen.iter().find(|node| node.position() >= nodes) else {
                    return Ok(chosen.clone());
                };
                let message = format!("there is no {node} in a cluster of {nodes} nodes");
                let error = ControlError::new(ControlErrorCode::Usage, message);
                return Err(error.with_problem(context.cluster, Problem::NoSuchNode));
            }
            Self::All => return Ok(context.candidates.clone()),
            Self::Role(role) => {
                return context
                    .holder
                    .map(|holder| vec![holder])
                    .ok_or_else(|| vacant_role(role, context.cluster));
            }
            Self::Any => (1, context.candidates.clone()),
            Self::Follower => (1, context.followers()),
            Self::Minority => (nodes - majority, context.followers_first()),
            Self::Majority => (majority, context.controller_first()),
        };
        if chosen.len() < wanted {
            let found = chosen.len();
            let message =
                format!("{self} needs {wanted} node(s), but only {found} can be selected");
            let error = ControlError::new(ControlErrorCode::Precondition, message);
            return Err(error.with_problem(context.cluster, Problem::NoSuchNode));
        }
        chosen.truncate(wanted);
        chosen.sort_unstable();
        Ok(chosen)
    }

    /// The role on which the selection depends. That is the controller unless the selector names another role.
    pub fn role(&self) -> Role {
        match self {
            Self::Role(role) => role.clone(),
            _ => Role::Controller,
        }
    }

    /// Whether resolving the selector needs the node that has a role, and so a running cluster.
    pub fn needs_role(&self) -> bool {
        !matches!(self, Self::Nodes(_) | Self::All | Self::Any)
    }

    /// Returns the nodes that this selector names among the ids 1 to `node_count`, whether or not they are running.
    /// `holder` is the node that has [`Self::role`]. `cluster` is the cluster's name, for errors.
    ///
    /// Fails if a named node does not exist, `holder` is needed but `None`, or too few nodes match.
    pub fn choose(
        &self,
        cluster: &str,
        node_count: usize,
        holder: Option<NodeId>,
    ) -> Result<Vec<NodeId>, ControlError> {
        self.resolve(&SelectorContext {
            cluster,
            nodes: node_count,
            candidates: (1..=node_count as u64).map(NodeId).collect(),
            holder,
        })
    }
}

fn vacant_role(role: &Role, cluster: &str) -> ControlError {
    let problem = match role {
        Role::PartitionLeader { topic, .. } => Problem::NoPartitionLeader(topic.clone()),
        _ => Problem::NoSuchNode,
    };
    ControlError::new(
        ControlErrorCode::Precondition,
        format!("no {role} is known"),
    )
    .with_problem(cluster, problem)
}

impl SelectorContext<'_> {
    /// Candidates except the controller, from the highest id down.
    fn followers(&self) -> Vec<NodeId> {
        let follows = |node: &&NodeId| Some(**node) != self.holder;
        self.candidates
            .iter()
            .rev()
            .filter(follows)
            .copied()
            .collect()
    }

    fn followers_first(&self) -> Vec<NodeId> {
        let mut nodes = self.followers();
        nodes.extend(self.controller_candidate());
        nodes
    }

    fn controller_first(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.controller_candidate().into_iter().collect();
        nodes.extend(self.followers().into_iter().rev());
        nodes
    }

    fn controller_candidate(&self) -> Option<NodeId> {
        self.holder
            .filter(|controller| self.candidates.contains(controller))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn resolve(text: &str, nodes: usize, leader: Option<u64>) -> Result<Vec<u64>, ControlError> {
        let selector: Selector = text.parse().unwrap();
        let chosen = selector.choose("dev", nodes, leader.map(NodeId))?;
        Ok(chosen.into_iter().map(|node| node.0).collect())
    }

    #[test]
    fn selectors_such_as_leader_or_majority_resolve_to_the_matching_node_ids() {
        assert_eq!(resolve("node-2", 3, None), Ok(vec![2]));
        assert_eq!(resolve("3,1,3", 3, None), Ok(vec![1, 3]));
        assert_eq!(resolve("controller", 3, Some(2)), Ok(vec![2]));
        assert_eq!(resolve("leader", 3, Some(2)), Ok(vec![2]));
        assert_eq!(resolve("coordinator:a:b,c", 3, Some(1)), Ok(vec![1]));
        assert_eq!(resolve("leader:a/b/0", 3, Some(3)), Ok(vec![3]));
        assert_eq!(resolve("follower", 3, Some(3)), Ok(vec![2]));
        assert_eq!(resolve("any", 3, Some(1)), Ok(vec![1]));
        assert_eq!(resolve("minority", 5, Some(5)), Ok(vec![3, 4]));
        assert_eq!(resolve("majority", 5, Some(5)), Ok(vec![1, 2, 5]));
        assert_eq!(resolve("all", 2, None), Ok(vec![1, 2]));
    }

    #[test]
    fn a_node_selector_that_matches_no_node_returns_an_error_that_says_why() {
        let missing = resolve("4", 3, None).unwrap_err();
        assert_eq!(
            missing.to_string(),
            "there is no node-4 in a cluster of 3 nodes"
        );
        let leaderless = resolve("leader", 3, None).unwrap_err();
        assert_eq!(leaderless.to_string(), "no controller is known");
        let few = resolve("follower", 1, Some(1)).unwrap_err();
        assert_eq!(
            few.to_string(),
            "follower needs 1 node(s), but only 0 can be selected"
        );
    }

    #[test]
    fn parsing_a_malformed_node_selector_fails() {
        for text in [
            "",
            "0",
            "x",
            "1,",
            "leader:",
            "leader:t",
            "leader:/0",
            "1 2",
            "-1",
            "LEADER",
            "all:",
            "coordinator",
            "txn-coordinator:",
        ] {
            assert!(text.parse::<Selector>().is_err(), "{text:?} was accepted");
        }
    }

    #[test]
    fn the_error_for_a_leader_without_a_partition_suggests_partition_0() {
        for text in ["leader:orders", "leader:orders/", "leader:orders/x"] {
            let error = text.parse::<Selector>().unwrap_err().to_string();
            assert!(error.ends_with("as in leader:orders/0"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn a_node_selector_round_trips_through_text(text in "(leader:|coordinator:|txn-coordinator:)?.{0,24}(/[0-9])?") {
            if let Ok(selector) = text.parse::<Selector>() {
                prop_assert_eq!(selector.to_string().parse(), Ok(selector));
            }
        }
    }
}

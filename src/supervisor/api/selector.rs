//! Parses and resolves node selectors, the argument `SEL` of commands such as `kill`.
//!
//! The caller finds the leader and passes it to the resolver. The same cluster state always gives
//! the same nodes: `any` is the node with the lowest id, followers are taken from the highest id
//! down, and a majority starts with the leader.

use std::fmt;
use std::str::FromStr;

use chronik_model::NodeId;
use serde::{Deserialize, Serialize};

use super::error::{ControlError, ControlErrorCode, Problem};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Selector {
    /// `1`, `node-2`, `1,3`.
    Nodes(Vec<NodeId>),
    /// The leader of the metadata group.
    Leader,
    /// `leader:TOPIC/PARTITION`.
    PartitionLeader {
        topic: String,
        partition: u32,
    },
    /// One follower of the metadata group.
    Follower,
    Any,
    /// The most nodes that can fail without losing the quorum.
    Minority,
    /// A majority of the nodes, including the leader.
    Majority,
    All,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a node selector: expected one node (2 or node-2), several (1,3), leader, leader:TOPIC/PARTITION, follower, any, minority, majority or all"
)]
pub struct BadSelector(pub String);

impl FromStr for Selector {
    type Err = BadSelector;

    fn from_str(text: &str) -> Result<Self, BadSelector> {
        let wrong = || BadSelector(text.to_owned());
        match text {
            "leader" => return Ok(Self::Leader),
            "follower" => return Ok(Self::Follower),
            "any" => return Ok(Self::Any),
            "minority" => return Ok(Self::Minority),
            "majority" => return Ok(Self::Majority),
            "all" => return Ok(Self::All),
            _ => {}
        }
        if let Some(partition) = text.strip_prefix("leader:") {
            let (topic, partition) = partition.rsplit_once('/').ok_or_else(wrong)?;
            let partition = partition.parse().map_err(|_| wrong())?;
            if topic.is_empty() {
                return Err(wrong());
            }
            let topic = topic.to_owned();
            return Ok(Self::PartitionLeader { topic, partition });
        }
        let nodes: Result<Vec<NodeId>, _> = text.split(',').map(str::parse).collect();
        let mut nodes = nodes.map_err(|_| wrong())?;
        if nodes.contains(&NodeId(0)) {
            return Err(wrong());
        }
        nodes.sort_unstable();
        nodes.dedup();
        Ok(Self::Nodes(nodes))
    }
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
            Self::Leader => f.write_str("leader"),
            Self::PartitionLeader { topic, partition } => write!(f, "leader:{topic}/{partition}"),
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
    /// The leader of the metadata group, or of the partition for `leader:TOPIC/PARTITION`.
    pub leader: Option<NodeId>,
}

impl Selector {
    /// Returns the selected nodes, sorted by id. Fails if the selector names a node that does not exist, asks for a
    /// leader while none is known, or needs more nodes than `context` offers.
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
            Self::Leader | Self::PartitionLeader { .. } => {
                return context
                    .leader
                    .map(|leader| vec![leader])
                    .ok_or_else(|| self.no_leader(context.cluster));
            }
            Self::Any => (1, context.candidates.clone()),
            Self::Follower => (1, context.followers()),
            Self::Minority => (nodes - majority, context.followers_first()),
            Self::Majority => (majority, context.leader_first()),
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

    fn no_leader(&self, cluster: &str) -> ControlError {
        let (group, problem) = match self {
            Self::PartitionLeader { topic, partition } => (
                format!("{topic}/{partition}"),
                Problem::NoPartitionLeader(topic.clone()),
            ),
            _ => (String::from("the metadata log"), Problem::NoSuchNode),
        };
        let message = format!("no leader of {group} is known");
        ControlError::new(ControlErrorCode::Precondition, message).with_problem(cluster, problem)
    }

    /// Whether resolving the selector needs the current leader, and so a running cluster.
    pub fn needs_leader(&self) -> bool {
        !matches!(self, Self::Nodes(_) | Self::All | Self::Any)
    }

    /// Returns the nodes that this selector names among the ids 1 to `node_count`, whether or not they are running.
    /// `leader` is the current leader, for selectors that depend on it. `cluster` is the cluster's name, for errors.
    ///
    /// Fails if a named node does not exist, `leader` is needed but `None`, or too few nodes match.
    pub fn choose(
        &self,
        cluster: &str,
        node_count: usize,
        leader: Option<NodeId>,
    ) -> Result<Vec<NodeId>, ControlError> {
        self.resolve(&SelectorContext {
            cluster,
            nodes: node_count,
            candidates: (1..=node_count as u64).map(NodeId).collect(),
            leader,
        })
    }
}

impl SelectorContext<'_> {
    /// Candidates except the leader, from the highest id down.
    fn followers(&self) -> Vec<NodeId> {
        let follows = |node: &&NodeId| Some(**node) != self.leader;
        self.candidates
            .iter()
            .rev()
            .filter(follows)
            .copied()
            .collect()
    }

    fn followers_first(&self) -> Vec<NodeId> {
        let mut nodes = self.followers();
        nodes.extend(self.leader_candidate());
        nodes
    }

    fn leader_first(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.leader_candidate().into_iter().collect();
        nodes.extend(self.followers().into_iter().rev());
        nodes
    }

    fn leader_candidate(&self) -> Option<NodeId> {
        self.leader
            .filter(|leader| self.candidates.contains(leader))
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
        assert_eq!(resolve("leader", 3, Some(2)), Ok(vec![2]));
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
        assert_eq!(
            leaderless.to_string(),
            "no leader of the metadata log is known"
        );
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
        ] {
            assert!(text.parse::<Selector>().is_err(), "{text:?} was accepted");
        }
    }

    proptest! {
        #[test]
        fn a_node_selector_round_trips_through_text(text in ".{0,24}") {
            if let Ok(selector) = text.parse::<Selector>() {
                prop_assert_eq!(selector.to_string().parse(), Ok(selector));
            }
        }
    }
}

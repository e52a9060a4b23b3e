//! Network faults, as users name them and as relays apply them. These are pure values.
//!
//! A [`LinkFault`] is about nodes, a [`LinkEffect`] about the bytes in one direction of one relay.
//! [`LinkFault::effect_on`] translates between them: it returns what happens to bytes from one node to
//! another, whichever of the two dialed the connection.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use chronik_model::{NodeId, show_duration};
use serde::{Deserialize, Serialize};

use super::FaultError;

/// The longest delay of a slow link. For anything longer, use a cut.
pub(super) const MAX_DELAY: Duration = Duration::from_mins(10);

/// A network fault, as requested by a user or a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkFault {
    /// Groups of nodes that cannot reach each other. A node in no group is isolated.
    Partition(Vec<BTreeSet<NodeId>>),
    /// Drops all bytes from one node to another, on connections that either node opened. Existing
    /// connections are reset when the fault ends, because bytes are missing.
    Cut {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },

    /// Delays all bytes between two nodes, in both directions.
    Slow {
        a: NodeId,
        b: NodeId,
        /// The delay in each direction.
        delay: Duration,
    },

    /// Resets all existing and new connections between two nodes.
    Reset { a: NodeId, b: NodeId },
}

/// What happens to the bytes in one direction. The variants are ordered by strength: if several
/// faults apply, the strongest one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkEffect {
    Pass,
    /// Bytes arrive this much later.
    Delay(Duration),

    /// Bytes are lost: the relay stops reading, and resets the existing connections when the fault
    /// ends. So a stream never continues with bytes missing.
    Drop,
    /// Connections are reset.
    Reset,
}

impl LinkEffect {
    /// Combines two network faults that affect the same traffic: returns the more disruptive one. Of two delays, the
    /// longer one applies.
    pub(crate) fn combine(self, other: Self) -> Self {
        match (self, other) {
            (Self::Delay(one), Self::Delay(two)) => Self::Delay(one.max(two)),

            _ if self.strength() >= other.strength() => self,
            _ => other,
        }
    }

    fn strength(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Delay(_) => 1,
            Self::Drop => 2,
            Self::Reset => 3,
        }
    }
}

impl LinkFault {
    /// What this fault does to bytes that `from` sends to `to`.
    pub(crate) fn effect_on(&self, from: NodeId, to: NodeId) -> LinkEffect {
        let between = |a: &NodeId, b: &NodeId| (from, to) == (*a, *b) || (from, to) == (*b, *a);
        match self {
            Self::Partition(groups) => {
                let together = |group: &BTreeSet<_>| group.contains(&from) && group.contains(&to);
                if groups.iter().any(together) {
                    LinkEffect::Pass
                } else {
                    LinkEffect::Drop
                }
            }
            Self::Cut { from: a, to: b } if (from, to) == (*a, *b) => LinkEffect::Drop,

            Self::Slow { a, b, delay } if between(a, b) => LinkEffect::Delay(*delay),

            Self::Reset { a, b } if between(a, b) => LinkEffect::Reset,
            _ => LinkEffect::Pass,
        }
    }

    /// Returns the (sender, receiver) pairs among `nodes` whose traffic this fault affects.
    pub fn edges(&self, nodes: &[NodeId]) -> Vec<(NodeId, NodeId)> {
        nodes
            .iter()
            .flat_map(|from| nodes.iter().map(|to| (*from, *to)))
            .filter(|(from, to)| from != to && self.effect_on(*from, *to) != LinkEffect::Pass)
            .collect()
    }

    /// Validates this network fault for a cluster of `nodes`. Fails if it names an unknown node or the same node twice,
    /// if a network partition separates no nodes, or if a delay is zero or above [`MAX_DELAY`].
    pub fn check(&self, nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
        match self {
            Self::Partition(groups) => check_groups(groups, nodes),
            Self::Cut { from: a, to: b } | Self::Reset { a, b } => check_pair(*a, *b, nodes),
            Self::Slow { a, b, delay } => {
                check_delay(*delay)?;
                check_pair(*a, *b, nodes)
            }
        }
    }
}

/// Validates the delay to inject on a network link. Fails if it is zero or above [`MAX_DELAY`].
pub(super) fn check_delay(delay: Duration) -> Result<(), FaultError> {
    if delay.is_zero() || delay > MAX_DELAY {
        return Err(FaultError::Delay(delay));
    }
    Ok(())
}

fn check_pair(a: NodeId, b: NodeId, nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
    if let Some(unknown) = [a, b].into_iter().find(|node| !nodes.contains(node)) {
        return Err(FaultError::UnknownNode(unknown));
    }
    if a == b {
        return Err(FaultError::SameNode(a));
    }
    Ok(())
}

fn check_groups(groups: &[BTreeSet<NodeId>], nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
    let mut seen = BTreeSet::new();
    for node in groups.iter().flatten() {
        if !nodes.contains(node) {
            return Err(FaultError::UnknownNode(*node));
        }
        if !seen.insert(*node) {
            return Err(FaultError::InTwoGroups(*node));
        }
    }
    if groups.is_empty() || groups.iter().any(|group| group == nodes) {
        return Err(FaultError::NothingSeparated);
    }
    Ok(())
}

impl fmt::Display for LinkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(groups) => {
                let sides: Vec<String> = groups.iter().map(names).collect();
                write!(f, "partition {}", sides.join(" | "))
            }
            Self::Cut { from, to } => write!(f, "cut {from}..{to}"),

            Self::Slow { a, b, delay } => write!(f, "slow {a}={b} {}", show_duration(*delay)),

            Self::Reset { a, b } => write!(f, "reset {a}={b}"),
        }
    }
}

fn names(group: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = group.iter().map(ToString::to_string).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    fn group(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_network_partition_passes_traffic_only_between_nodes_on_the_same_side() {
        let fault = LinkFault::Partition(vec![group(&[1, 2])]);
        assert_eq!(fault.effect_on(ONE, TWO), LinkEffect::Pass);
        for (from, to) in [(ONE, THREE), (THREE, ONE), (TWO, THREE), (THREE, NodeId(4))] {
            assert_eq!(
                fault.effect_on(from, to),
                LinkEffect::Drop,
                "{from} to {to}"
            );
        }
    }

    #[test]
    fn a_network_partition_cuts_every_link_between_its_sides_in_both_directions() {
        let fault = LinkFault::Partition(vec![group(&[1]), group(&[2, 3])]);
        assert_eq!(
            fault.edges(&[ONE, TWO, THREE]),
            [(ONE, TWO), (ONE, THREE), (TWO, ONE), (THREE, ONE)]
        );
    }

    #[test]
    fn a_link_cut_affects_one_direction_but_a_link_delay_affects_both() {
        let cut = LinkFault::Cut { from: ONE, to: TWO };
        assert_eq!(cut.effect_on(ONE, TWO), LinkEffect::Drop);
        assert_eq!(cut.effect_on(TWO, ONE), LinkEffect::Pass);
        let delay = Duration::from_millis(5);
        let slow = LinkFault::Slow {
            a: ONE,
            b: TWO,
            delay,
        };
        assert_eq!(slow.effect_on(ONE, TWO), LinkEffect::Delay(delay));
        assert_eq!(slow.effect_on(TWO, ONE), LinkEffect::Delay(delay));
        assert_eq!(slow.effect_on(TWO, THREE), LinkEffect::Pass);
    }

    #[test]
    fn combining_two_faults_on_a_link_yields_the_more_severe_effect() {
        let short = LinkEffect::Delay(Duration::from_millis(1));
        let long = LinkEffect::Delay(Duration::from_millis(9));
        assert_eq!(short.combine(long), long);
        assert_eq!(long.combine(short), long);
        assert_eq!(LinkEffect::Drop.combine(long), LinkEffect::Drop);
        assert_eq!(LinkEffect::Pass.combine(short), short);
        assert_eq!(
            LinkEffect::Reset.combine(LinkEffect::Drop),
            LinkEffect::Reset
        );
    }

    #[test]
    fn a_network_fault_with_invalid_nodes_or_an_excessive_delay_is_rejected() {
        let nodes = group(&[1, 2, 3]);
        let check = |fault: LinkFault| fault.check(&nodes).unwrap_err();
        let cut = |from, to| LinkFault::Cut { from, to };
        assert_eq!(
            check(cut(ONE, NodeId(9))),
            FaultError::UnknownNode(NodeId(9))
        );
        assert_eq!(check(cut(ONE, ONE)), FaultError::SameNode(ONE));
        let twice = LinkFault::Partition(vec![group(&[1]), group(&[1, 2])]);
        assert_eq!(check(twice), FaultError::InTwoGroups(ONE));
        let whole = LinkFault::Partition(vec![nodes.clone()]);
        assert_eq!(check(whole), FaultError::NothingSeparated);
        let delay = Duration::from_mins(100);
        let late = LinkFault::Slow {
            a: ONE,
            b: TWO,
            delay,
        };
        assert_eq!(
            check(late).to_string(),
            "a delay of 100m is out of range: more than 0 and at most 10m"
        );
    }

    #[test]
    fn a_network_fault_is_displayed_with_its_kind_and_the_affected_nodes() {
        let shown = |fault: LinkFault| fault.to_string();
        assert_eq!(
            shown(LinkFault::Cut { from: ONE, to: TWO }),
            "cut node-1..node-2"
        );
        let parts = LinkFault::Partition(vec![group(&[1, 2]), group(&[3])]);
        assert_eq!(shown(parts), "partition node-1,node-2 | node-3");
        let delay = Duration::from_millis(200);
        let slow = LinkFault::Slow {
            a: ONE,
            b: THREE,
            delay,
        };
        assert_eq!(shown(slow), "slow node-1=node-3 200ms");
    }
}

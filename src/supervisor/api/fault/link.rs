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

/// A network fault, as requested by a user or a scenario. With several nodes at an end, it applies to each link between
/// the two ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkFault {
    /// Groups of nodes that cannot reach each other. The nodes in no group stay together.
    Partition(Vec<BTreeSet<NodeId>>),
    /// Drops all bytes in one direction, on connections that either node opened. Existing
    /// connections are reset when the fault ends, because bytes are missing.
    Cut {
        /// The senders.
        from: BTreeSet<NodeId>,
        /// The receivers.
        to: BTreeSet<NodeId>,
    },
    /// Delays all bytes, in both directions.
    Slow {
        a: BTreeSet<NodeId>,
        b: BTreeSet<NodeId>,
        /// The delay in each direction.
        delay: Duration,
    },
    /// Resets all existing and new connections.
    Reset {
        a: BTreeSet<NodeId>,
        b: BTreeSet<NodeId>,
    },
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
    /// Separates `groups` from each other and from the rest of `nodes`. The fault lists that rest as its last group.
    pub fn partition(
        mut groups: Vec<BTreeSet<NodeId>>,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Self {
        let is_unnamed = |node: &NodeId| groups.iter().all(|group| !group.contains(node));
        let rest: BTreeSet<NodeId> = nodes.into_iter().filter(is_unnamed).collect();
        groups.extend((!rest.is_empty()).then_some(rest));
        Self::Partition(groups)
    }

    /// Cuts one direction of one link.
    pub fn cut(from: NodeId, to: NodeId) -> Self {
        Self::Cut {
            from: [from].into(),
            to: [to].into(),
        }
    }

    /// Delays one link.
    pub fn slow(a: NodeId, b: NodeId, delay: Duration) -> Self {
        Self::Slow {
            a: [a].into(),
            b: [b].into(),
            delay,
        }
    }

    /// What this fault does to bytes that `from` sends to `to`.
    pub(crate) fn effect_on(&self, from: NodeId, to: NodeId) -> LinkEffect {
        let leads = |senders: &BTreeSet<_>, receivers: &BTreeSet<_>| {
            senders.contains(&from) && receivers.contains(&to)
        };
        match self {
            Self::Partition(groups) if group_of(from, groups) != group_of(to, groups) => {
                LinkEffect::Drop
            }
            Self::Cut { from: a, to: b } if leads(a, b) => LinkEffect::Drop,
            Self::Slow { a, b, delay } if leads(a, b) || leads(b, a) => LinkEffect::Delay(*delay),
            Self::Reset { a, b } if leads(a, b) || leads(b, a) => LinkEffect::Reset,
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

    /// Validates this network fault for a cluster of `nodes`. Fails if it names an unknown node, affects no link, puts a
    /// node into two groups, or has a delay that is zero or above [`MAX_DELAY`].
    pub fn check(&self, nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
        let ends = self.ends();
        let named = || ends.iter().copied().flatten().copied();
        if let Some(unknown) = named().find(|node| !nodes.contains(node)) {
            return Err(FaultError::UnknownNode(unknown));
        }
        let mut seen = BTreeSet::new();
        let repeated = named().find(|node| !seen.insert(*node));
        let is_idle = self.edges(&Vec::from_iter(nodes.clone())).is_empty();
        match (self, repeated) {
            (Self::Partition(_), Some(node)) => Err(FaultError::InTwoGroups(node)),
            (_, Some(node)) if is_idle => Err(FaultError::SameNode(node)),
            _ if is_idle => Err(FaultError::NothingSeparated),
            (Self::Slow { delay, .. }, _) => check_delay(*delay),
            _ => Ok(()),
        }
    }

    /// The groups of a partition, or the two ends of any other fault.
    fn ends(&self) -> Vec<&BTreeSet<NodeId>> {
        match self {
            Self::Partition(groups) => groups.iter().collect(),
            Self::Cut { from: a, to: b } | Self::Slow { a, b, .. } | Self::Reset { a, b } => {
                vec![a, b]
            }
        }
    }
}

fn group_of(node: NodeId, groups: &[BTreeSet<NodeId>]) -> Option<usize> {
    groups.iter().position(|group| group.contains(&node))
}

/// Validates the delay to inject on a network link. Fails if it is zero or above [`MAX_DELAY`].
pub(super) fn check_delay(delay: Duration) -> Result<(), FaultError> {
    if delay.is_zero() || delay > MAX_DELAY {
        return Err(FaultError::Delay(delay));
    }
    Ok(())
}

impl fmt::Display for LinkFault {
    /// The arguments of `net` that inject the fault.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends: Vec<String> = self.ends().into_iter().map(names).collect();
        let ends = ends.join(" ");
        match self {
            Self::Partition(_) => write!(f, "partition {ends}"),
            Self::Cut { .. } => write!(f, "cut {ends}"),
            Self::Slow { delay, .. } => write!(f, "slow {ends} {}", show_duration(*delay)),
            Self::Reset { .. } => write!(f, "reset {ends}"),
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
        assert_eq!(fault.effect_on(THREE, NodeId(4)), LinkEffect::Pass);
        for (from, to) in [(ONE, THREE), (THREE, ONE), (TWO, THREE)] {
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
        let cut = LinkFault::cut(ONE, TWO);
        assert_eq!(cut.effect_on(ONE, TWO), LinkEffect::Drop);
        assert_eq!(cut.effect_on(TWO, ONE), LinkEffect::Pass);
        let delay = Duration::from_millis(5);
        let slow = LinkFault::slow(ONE, TWO, delay);
        assert_eq!(slow.effect_on(ONE, TWO), LinkEffect::Delay(delay));
        assert_eq!(slow.effect_on(TWO, ONE), LinkEffect::Delay(delay));
        assert_eq!(slow.effect_on(TWO, THREE), LinkEffect::Pass);
    }

    #[test]
    fn a_fault_with_several_nodes_at_an_end_affects_each_link_between_its_ends() {
        let fault = LinkFault::Cut {
            from: group(&[2]),
            to: group(&[1, 2, 3]),
        };
        assert_eq!(fault.check(&group(&[1, 2, 3])), Ok(()));
        assert_eq!(fault.edges(&[ONE, TWO, THREE]), [(TWO, ONE), (TWO, THREE)]);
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
        let cut = LinkFault::cut;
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
        let late = LinkFault::slow(ONE, TWO, delay);
        assert_eq!(
            check(late).to_string(),
            "a delay of 100m is out of range: more than 0 and at most 10m"
        );
    }

    #[test]
    fn a_network_fault_is_displayed_with_its_kind_and_the_affected_nodes() {
        let shown = |fault: LinkFault| fault.to_string();
        assert_eq!(shown(LinkFault::cut(ONE, TWO)), "cut node-1 node-2");
        let parts = LinkFault::partition(vec![group(&[1, 2])], [ONE, TWO, THREE]);
        assert_eq!(shown(parts), "partition node-1,node-2 node-3");
        let delay = Duration::from_millis(200);
        let slow = LinkFault::slow(ONE, THREE, delay);
        assert_eq!(shown(slow), "slow node-1 node-3 200ms");
    }
}

//! The ids by which Kafka clients know the nodes.

use std::collections::BTreeSet;
use std::str::FromStr;

use super::NodeId;

/// Leaves room for the ids of the nodes that the list does not name.
const MAX_BROKER_ID: i32 = 2_000_000_000;

/// The value of the setting `broker.ids`: the ids of node 1, node 2 and so on. Further nodes count up from the highest
/// id. In an empty list, each node has its own number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerIds(Vec<i32>);

#[derive(Debug, thiserror::Error)]
#[error("different numbers from 0 to {MAX_BROKER_ID}, separated by commas")]
pub struct InvalidBrokerIds;

impl BrokerIds {
    pub fn of(&self, node: NodeId) -> i32 {
        let number = node.0 as usize;
        match number.checked_sub(self.0.len()) {
            Some(further) if further > 0 || self.0.is_empty() => self.highest() + further as i32,
            _ => self.0[node.position()],
        }
    }

    /// The node with this broker id, which need not be in the cluster. `None` if no node can have the id, such as Kafka's
    /// -1 for "no leader". With an empty list, broker 0 of a foreign cluster is node 0.
    pub fn node(&self, broker_id: i32) -> Option<NodeId> {
        if let Some(position) = self.0.iter().position(|id| *id == broker_id) {
            return Some(NodeId(position as u64 + 1));
        }
        let further = u64::try_from(broker_id.checked_sub(self.highest())?).ok()?;
        Some(NodeId(self.0.len() as u64 + further))
    }

    fn highest(&self) -> i32 {
        self.0.iter().copied().max().unwrap_or(0)
    }
}

impl FromStr for BrokerIds {
    type Err = InvalidBrokerIds;

    fn from_str(text: &str) -> Result<Self, InvalidBrokerIds> {
        let mut seen = BTreeSet::new();
        text.split_terminator(',')
            .map(|word| {
                let id = word.trim().parse().ok()?;
                ((0..=MAX_BROKER_ID).contains(&id) && seen.insert(id)).then_some(id)
            })
            .collect::<Option<_>>()
            .map(Self)
            .ok_or(InvalidBrokerIds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_the_list_does_not_name_count_up_from_its_highest_id() {
        for (text, expected) in [("", [1, 2, 3]), ("0", [0, 1, 2]), ("7,2", [7, 2, 8])] {
            let ids: BrokerIds = text.parse().unwrap();
            let nodes = [1, 2, 3].map(NodeId);
            assert_eq!(nodes.map(|node| ids.of(node)), expected);
            assert_eq!(expected.map(|id| ids.node(id)), nodes.map(Some));
            assert_eq!(ids.node(-1), None);
        }
    }

    #[test]
    fn an_id_must_be_unique_and_not_negative() {
        for text in ["1,1", "-1", "a", "1,,2"] {
            assert!(text.parse::<BrokerIds>().is_err(), "{text}");
        }
    }
}

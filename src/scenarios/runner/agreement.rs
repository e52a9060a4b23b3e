//! Compares the Metadata of all nodes of a healthy cluster. An error says what differs.

use std::collections::BTreeMap;

use chronik_client::BrokerAddress;
use chronik_client::admin::{ClusterView, PartitionView, TopicView};
use chronik_model::NodeId;
use chronik_supervisor::wait::{Unmet, unmet};

use crate::history::NO_EPOCH;

/// Checks that all nodes describe `topic` alike in `views`, their Metadata responses. Fails if they differ, the
/// partition count is not `partition_count`, or a partition lacks a leader or a complete ISR.
pub(super) fn check_in_sync(
    views: &[(NodeId, ClusterView)],
    topic: &str,
    partition_count: u32,
) -> Result<(), Unmet> {
    let mut earlier: Vec<(NodeId, &TopicView)> = Vec::new();
    for (node, view) in views {
        let found = view
            .topic(topic)
            .filter(|found| found.error.is_none())
            .ok_or_else(|| unmet!("{node} does not list {topic}"))?;
        let listed = found.partitions.len();
        if listed != partition_count as usize {
            return Err(unmet!(
                "{node} lists {listed} of {partition_count} partitions of {topic}"
            ));
        }
        let is_unhealthy =
            |own: &&PartitionView| own.leader.is_none() || own.isr.len() != own.replicas.len();
        if let Some(own) = found.partitions.iter().find(is_unhealthy) {
            return Err(unmet!("{node} reports {}", described(own)));
        }
        for (other, expected) in &earlier {
            check_same_topic(found, expected)
                .map_err(|difference| unmet!("{node} and {other} report {difference}"))?;
        }
        earlier.push((*node, found));
    }
    Ok(())
}

/// Checks that two nodes report the same metadata for a topic, and fails at the first difference. A missing topic id or
/// leader epoch is not a difference, because older Metadata versions lack these fields.
pub(super) fn check_same_topic(one: &TopicView, other: &TopicView) -> Result<(), Unmet> {
    let mut pairs = one.partitions.iter().zip(&other.partitions);
    if let Some((left, right)) = pairs.find(|(left, right)| !is_same_partition(left, right)) {
        return Err(unmet!("{}, and {}", described(left), described(right)));
    }
    let ids_differ = one.id.is_some() && other.id.is_some() && one.id != other.id;
    let rest = |topic: &TopicView| (topic.internal, topic.error, topic.partitions.len());
    if one.name != other.name || ids_differ || rest(one) != rest(other) {
        return Err(unmet!("different ids or flags for {}", one.name));
    }
    Ok(())
}

fn is_same_partition(one: &PartitionView, other: &PartitionView) -> bool {
    let mut one = one.clone();
    if one.epoch == NO_EPOCH || other.epoch == NO_EPOCH {
        one.epoch = other.epoch;
    }
    one == *other
}

fn described(partition: &PartitionView) -> String {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
    let leader = partition
        .leader
        .map_or_else(|| "no leader".into(), |node| format!("leader {node}"));
    let error = partition.error.map_or_default(|code| format!(", {code}"));
    format!(
        "partition {} with {leader}, epoch {}, replicas {:?}, ISR {:?}{error}",
        partition.index,
        partition.epoch,
        ids(&partition.replicas),
        ids(&partition.isr)
    )
}

/// Compares the broker addresses in each node's Metadata response (`views`) with `expected_addresses`. Returns the
/// addresses that differ only in their host, each with the node that reported it. They may still be valid, so the
/// caller should probe them.
///
/// Fails if a port differs, a host cannot be resolved, the cluster ids differ, or a response names none of its brokers
/// as the controller.
pub(super) fn addresses_to_probe(
    views: &[(NodeId, ClusterView)],
    expected_addresses: &BTreeMap<NodeId, BrokerAddress>,
) -> Result<Vec<(NodeId, BrokerAddress)>, Unmet> {
    let mut others = Vec::new();
    for (node, view) in views {
        let (first, expected) = &views[0];
        if view.cluster_id != expected.cluster_id {
            return Err(unmet!("{node} and {first} report different cluster ids"));
        }
        let mut brokers = view.brokers.iter();
        if !brokers.any(|broker| Some(broker.id) == view.controller) {
            return Err(unmet!("{node} names none of its brokers as the controller"));
        }
        for broker in &view.brokers {
            let Some(expected_addresses) = expected_addresses.get(&broker.id) else {
                continue;
            };
            match &broker.addr {
                Some(addr) if addr == expected_addresses => {}
                Some(addr) if addr.socket.port() == expected_addresses.socket.port() => {
                    others.push((*node, addr.clone()));
                }
                _ => {
                    let id = broker.id;
                    let host = &broker.host;
                    let port = broker.port;
                    return Err(unmet!(
                        "{node} lists {id} at {host}:{port}, but it is at {expected_addresses}"
                    ));
                }
            }
        }
    }
    Ok(others)
}

#[cfg(test)]
mod tests {
    use chronik_client::admin::BrokerEndpoint;
    use chronik_model::TopicId;

    use super::*;

    const ONE: NodeId = NodeId(1);

    fn address(text: &str) -> BrokerAddress {
        chronik_client::BrokerProfile::anonymous().at(text.parse().unwrap())
    }

    /// The views of two nodes, the second one changed.
    fn views(change: impl FnOnce(&mut ClusterView)) -> [(NodeId, ClusterView); 2] {
        let partition = PartitionView {
            index: 0,
            leader: Some(ONE),
            epoch: 1,
            replicas: vec![ONE],
            isr: vec![ONE],
            error: None,
        };
        let view = ClusterView {
            cluster_id: Some("a".into()),
            controller: Some(ONE),
            brokers: vec![BrokerEndpoint {
                id: ONE,
                host: "127.0.0.1".into(),
                port: 9092,
                addr: Some(address("127.0.0.1:9092")),
            }],
            topics: vec![TopicView {
                name: "orders".into(),
                id: Some(TopicId::random()),
                internal: false,
                error: None,
                partitions: vec![partition],
            }],
        };
        let mut changed = view.clone();
        change(&mut changed);
        [(ONE, view), (NodeId(2), changed)]
    }

    #[test]
    fn the_in_sync_check_fails_if_brokers_report_different_metadata_for_a_topic() {
        let check = |change: fn(&mut ClusterView)| {
            check_in_sync(&views(change), "orders", 1).map_err(|unmet| unmet.to_string())
        };
        assert_eq!(check(|_| ()), Ok(()));
        let id = check(|view| view.topics[0].id = Some(TopicId::random()));
        assert!(id.unwrap_err().contains("different ids"));
        let epoch = check(|view| view.topics[0].partitions[0].epoch = 2);
        assert!(epoch.unwrap_err().contains("epoch 2"));
        assert_eq!(check(|view| view.topics[0].id = None), Ok(()));
        assert_eq!(
            check(|view| view.topics[0].partitions[0].epoch = -1),
            Ok(())
        );
        let isr = check(|view| view.topics[0].partitions[0].isr.clear());
        assert!(isr.unwrap_err().ends_with("ISR []"));
    }

    #[test]
    fn the_check_fails_if_nodes_disagree_on_ports_controller_or_cluster_id() {
        let known = BTreeMap::from([(ONE, address("127.0.0.1:9092"))]);
        let check =
            |change: fn(&mut ClusterView)| addresses_to_probe(&views(change), &known).map_err(drop);
        assert_eq!(check(|_| ()), Ok(Vec::new()));
        assert!(check(|view| view.cluster_id = None).is_err());
        assert!(check(|view| view.controller = None).is_err());
        assert!(check(|view| view.controller = Some(NodeId(77))).is_err());
        assert!(check(|view| view.brokers[0].addr = Some(address("127.0.0.1:1"))).is_err());
        let host = check(|view| view.brokers[0].addr = Some(address("127.0.0.2:9092")));
        assert_eq!(host, Ok(vec![(NodeId(2), address("127.0.0.2:9092"))]));
    }
}

//! Reads the term and the leader of each Raft group from the nodes' own status.

use std::collections::BTreeMap;

use chronik_model::NodeId;

use crate::support::cluster::{Cluster, NODES};
use crate::support::wait::until;

/// Term and leader by group name.
pub(crate) type Terms = BTreeMap<String, (u64, Option<NodeId>)>;

/// Waits until all groups have a leader and all nodes report the same terms.
pub(crate) async fn terms(cluster: &Cluster) -> Terms {
    until("all nodes agree on the terms", async || {
        let mut pictures = Vec::new();
        for node in NODES {
            let status = cluster.node_status(node).await?;
            let metadata = (status.metadata.term, status.metadata.leader);
            let mut terms = BTreeMap::from([("metadata".to_owned(), metadata)]);
            for part in status.partitions {
                let name = format!("{}/{}", part.topic, part.partition);
                terms.insert(name, (part.term, part.leader));
            }
            pictures.push(terms);
        }
        let first = pictures[0].clone();
        let led = first.values().all(|(_, leader)| leader.is_some());
        if led && pictures.iter().all(|picture| *picture == first) {
            Ok(first)
        } else {
            Err(format!("{pictures:?}"))
        }
    })
    .await
}

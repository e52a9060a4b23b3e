//! Finds Raft groups that cannot elect a leader because disks were lost, and lets them continue
//! without the records that no node has.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_client::BrokerProfile;
use chronik_model::{NodeId, NodeStatus};
use serde::{Deserialize, Serialize};

use crate::api::ClusterStatus;
use crate::probe::node_statuses;

/// If a node finds this file in its data directory, it gives up the log entries that no replica has
/// any more.
const ACCEPT_LOSS: &str = "accept-loss";

/// A Raft group without a leader in which replicas have lost entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckGroup {
    /// `TOPIC/PARTITION`, or `metadata`.
    pub group: String,
    /// The running nodes whose replicas may lack entries.
    pub incomplete: Vec<NodeId>,
    /// The nodes that must answer before the incomplete replicas can know which entries they lack.
    pub waits_for: Vec<NodeId>,
    /// The running node with the most records, and the offset after its last one. `None` for the
    /// metadata group, and if no running node has a replica.
    pub best_copy: Option<(NodeId, i64)>,
}

/// Returns the Raft groups that cannot elect a leader, as reported by the running nodes. Skips nodes that are paused or
/// do not respond.
pub async fn stuck_groups(status: &ClusterStatus) -> Vec<StuckGroup> {
    // Only our own nodes report stuck groups, and they do so on the metrics port.
    let answers = node_statuses(status, &BrokerProfile::anonymous()).await;
    let mut groups: BTreeMap<&str, StuckGroup> = BTreeMap::new();
    for node in &answers {
        for replica in &node.stuck {
            let group = groups.entry(&replica.group).or_insert_with(|| StuckGroup {
                group: replica.group.clone(),
                incomplete: Vec::new(),
                waits_for: Vec::new(),
                best_copy: best_copy(&answers, &replica.group),
            });
            group.incomplete.push(node.node);
            group.waits_for.extend(&replica.waits_for);
        }
    }
    let mut groups: Vec<StuckGroup> = groups.into_values().collect();
    for group in &mut groups {
        group.waits_for.sort_unstable();
        group.waits_for.dedup();
    }
    groups
}

fn best_copy(nodes: &[NodeStatus], group: &str) -> Option<(NodeId, i64)> {
    let ends = nodes.iter().filter_map(|node| {
        let is_it = |topic: &str, partition| format!("{topic}/{partition}") == group;
        let found = node
            .partitions
            .iter()
            .find(|one| is_it(&one.topic, one.partition))?;
        Some((node.node, found.log_end))
    });
    ends.max_by_key(|(_, end)| *end)
}

/// Creates the file `accept-loss`, which lets the node finish recovery even if some log entries are lost on all
/// replicas. Fails if `data_dir` cannot be written.
pub fn accept_loss(data_dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(data_dir)?;
    std::fs::write(data_dir.join(ACCEPT_LOSS), b"")
}

/// Renames the data directory of a node whose data the user gives up. The node must not be running. Returns
/// the new path. Fails if the directory is missing or cannot be renamed.
pub fn set_data_aside(data_dir: &Path) -> std::io::Result<PathBuf> {
    let mut candidates = (1_u64..).map(|n| data_dir.with_extension(format!("given-up-{n}")));
    let aside = candidates
        .find(|path| !path.exists())
        .expect("the counter does not end");
    std::fs::rename(data_dir, &aside)?;
    Ok(aside)
}

//! Finds Raft groups that cannot elect a leader because disks were lost, and lets them continue
//! without the records that no node has.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_model::{LostRecords, NodeId, NodeStatus, PartitionStatus, ReplicaRole};
use serde::{Deserialize, Serialize};

use crate::api::ClusterStatus;
use crate::probe::node_statuses;

/// While this file in a node's data directory is recent, the node gives up the log entries that no replica has any more.
const ACCEPT_LOSS: &str = "accept-loss";
/// A node that restores thousands of replicas needs seconds for its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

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

/// What the nodes report about their replicas at one moment.
#[derive(Debug)]
pub struct ReplicaReports {
    answers: Vec<NodeStatus>,
    /// The nodes that are down or paused, or did not answer in time.
    pub unanswered: Vec<NodeId>,
}

impl ReplicaReports {
    /// Asks all running nodes.
    pub async fn request(status: &ClusterStatus) -> Self {
        // Only our own nodes report stuck groups, and they do so on the metrics port.
        let answers = node_statuses(status, &BrokerProfile::anonymous(), STATUS_TIMEOUT).await;
        let unanswered = status
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|id| answers.iter().all(|answer| answer.node != *id))
            .collect();
        Self {
            answers,
            unanswered,
        }
    }

    /// The Raft groups that cannot elect a leader, according to the nodes that have answered.
    pub fn stuck_groups(&self) -> Vec<StuckGroup> {
        let best_copies = self.best_copies();
        let mut groups: BTreeMap<&str, StuckGroup> = BTreeMap::new();
        for node in &self.answers {
            for replica in &node.stuck {
                let group = groups.entry(&replica.group).or_insert_with(|| StuckGroup {
                    group: replica.group.clone(),
                    incomplete: Vec::new(),
                    waits_for: Vec::new(),
                    best_copy: best_copies.get(&replica.group).copied(),
                });
                group.incomplete.push(node.node);
                group.waits_for.extend(&replica.waits_for);
                group.waits_for.sort_unstable();
                group.waits_for.dedup();
            }
        }
        groups.into_values().collect()
    }

    /// Names one thing that a repair must still wait for. Returns `None` only if every node has answered that it is
    /// ready, that its replicas are complete, and that they have leaders.
    pub fn remaining_work(&self) -> Option<String> {
        match self.unanswered.first() {
            Some(node) => Some(format!("{node} does not answer")),
            None => self.answers.iter().find_map(remaining_work_of),
        }
    }

    /// Whether some node has answered, and none of those that have answered has [remaining work](Self::remaining_work).
    pub fn are_answering_nodes_serving(&self) -> bool {
        !self.answers.is_empty() && self.answers.iter().find_map(remaining_work_of).is_none()
    }

    /// Whether a node has a replica of a topic other than Kafka's internal ones.
    pub fn has_topics(&self) -> bool {
        self.answers
            .iter()
            .flat_map(|node| &node.partitions)
            .any(|replica| !replica.topic.starts_with("__"))
    }

    /// A number that grows while a repair makes progress: each partition records its loss, elects a leader, and restores
    /// its replicas.
    pub fn completed_steps(&self) -> usize {
        let replicas = || self.answers.iter().flat_map(|node| &node.partitions);
        let with_leader = replicas().filter(|replica| replica.leader.is_some());
        let complete = replicas().filter(|replica| replica.role != ReplicaRole::Repairing);
        self.losses().len() + with_leader.count() + complete.count()
    }

    /// The last loss of each partition, from the node with the newest metadata.
    pub fn losses(&self) -> &[LostRecords] {
        let newest = self.answers.iter().max_by_key(|node| node.metadata.applied);
        newest.map_or(&[], |node| &node.losses)
    }

    /// See [`StuckGroup::best_copy`].
    fn best_copies(&self) -> BTreeMap<String, (NodeId, i64)> {
        let mut copies = BTreeMap::new();
        for node in &self.answers {
            for replica in &node.partitions {
                let copy = (node.node, replica.log_end);
                let best = copies.entry(name_of(replica)).or_insert(copy);
                *best = std::cmp::max_by_key(*best, copy, |(_, log_end)| *log_end);
            }
        }
        copies
    }
}

fn remaining_work_of(node: &NodeStatus) -> Option<String> {
    if let Some(stuck) = node.stuck.first() {
        return Some(format!("{} has no leader", stuck.group));
    }
    if let Some(reason) = &node.not_ready_reason {
        return Some(format!("{} waits for {reason}", node.node));
    }
    node.partitions
        .iter()
        .find_map(|replica| match (replica.leader, replica.role) {
            (None, _) => Some(format!("{} has no leader", name_of(replica))),
            (_, ReplicaRole::Repairing) => Some(format!(
                "{} is restoring its replica of {}",
                node.node,
                name_of(replica)
            )),
            _ => None,
        })
}

fn name_of(replica: &PartitionStatus) -> String {
    format!("{}/{}", replica.topic, replica.partition)
}

/// The user's permission for one node to finish its recovery, even if some log entries are lost on all replicas.
///
/// It ends when this value is dropped. Unless it is renewed, it also ends after some seconds, and when the node starts
/// again. So a `repair` that was killed cannot permit a later loss.
#[derive(Debug)]
pub struct LossPermission {
    data_dir: PathBuf,
}

impl LossPermission {
    /// The permission has no effect before the first call of [`Self::renew`].
    pub fn new(data_dir: PathBuf) -> Self {
        Self { data_dir }
    }

    /// Fails if the data directory cannot be written. The error names the directory.
    pub fn renew(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.data_dir)
            .and_then(|()| std::fs::write(self.data_dir.join(ACCEPT_LOSS), b""))
            .map_err(|error| {
                let message = format!("{}: {error}", self.data_dir.display());
                io::Error::new(error.kind(), message)
            })
    }
}

impl Drop for LossPermission {
    fn drop(&mut self) {
        // A file that stays expires.
        drop(std::fs::remove_file(self.data_dir.join(ACCEPT_LOSS)));
    }
}

/// Renames the data directory of a node whose data the user gives up. The node must not be running. Returns
/// the new path. Fails if the directory is missing or cannot be renamed.
pub fn set_data_aside(data_dir: &Path) -> io::Result<PathBuf> {
    let mut candidates = (1_u64..).map(|n| data_dir.with_extension(format!("given-up-{n}")));
    let aside = candidates
        .find(|path| !path.exists())
        .expect("the counter does not end");
    std::fs::rename(data_dir, &aside)?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use chronik_model::TopicId;

    use super::*;

    fn remaining_after(change: impl FnOnce(&mut ReplicaReports)) -> Option<String> {
        let replica = PartitionStatus {
            topic: "orders".into(),
            topic_id: TopicId::random(),
            partition: 0,
            role: ReplicaRole::Leader,
            leader: Some(NodeId(1)),
            term: 1,
            replicas: vec![NodeId(1)],
            isr: vec![NodeId(1)],
            voters: vec![NodeId(1)],
            log_start: 0,
            log_end: 0,
            high_watermark: 0,
        };
        let mut reports = ReplicaReports {
            answers: vec![NodeStatus {
                node: NodeId(1),
                partitions: vec![replica],
                ..NodeStatus::default()
            }],
            unanswered: Vec::new(),
        };
        change(&mut reports);
        reports.remaining_work()
    }

    #[test]
    fn a_repair_is_finished_only_if_every_node_reports_complete_replicas_with_leaders() {
        assert_eq!(remaining_after(|_| ()), None);
        assert_eq!(
            remaining_after(|reports| reports.unanswered.push(NodeId(2))).unwrap(),
            "node-2 does not answer"
        );
        assert_eq!(
            remaining_after(|reports| reports.answers[0].partitions[0].leader = None).unwrap(),
            "orders/0 has no leader"
        );
        assert_eq!(
            remaining_after(
                |reports| reports.answers[0].partitions[0].role = ReplicaRole::Repairing
            )
            .unwrap(),
            "node-1 is restoring its replica of orders/0"
        );
    }
}

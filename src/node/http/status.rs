//! Builds the response of `GET /status`.

use chronik_model::{
    GroupId, LinkStatus, LostRecords, MetadataStatus, NodeId, NodeStatus, PartitionStatus,
    ReplicaRole, StuckReplica,
};

use super::StatusSources;
use crate::cluster::{Cluster, Readiness, StuckGroups};
use crate::link::PeerState;
use crate::partition::{Partition, ServingRole};
use crate::raft::RecoveryState;
use crate::retry;
use crate::storage::SpaceLevel;

impl StatusSources {
    /// Collects the node's current status: readiness, metadata group, peer links and partition replicas.
    pub(crate) fn status(&self) -> NodeStatus {
        let cluster = &self.cluster;
        let spec = cluster.spec();
        let readiness = self.ready.borrow().clone();
        let hosted = cluster.local_replicas();
        let mut partitions: Vec<PartitionStatus> = hosted
            .iter()
            .map(|replica| partition_status(cluster, replica))
            .collect();
        partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        NodeStatus {
            node: spec.node,
            cluster_id: spec.cluster_id,
            boot: cluster.boot(),
            uptime_ms: self.started.elapsed().as_millis() as u64,
            ready: readiness == Readiness::Ready,
            not_ready_reason: readiness.reason().map(str::to_owned),
            sync_delay_us: self.storage.sync_delay_us(),
            disk_full: self.storage.space_level() != SpaceLevel::Enough,
            leaving: *self.leaving.borrow(),
            metadata: metadata(cluster),
            links: links(cluster),
            partitions,
            stuck: stuck(cluster, &self.stuck.borrow()),
            retries: retry::lasting_failures(spec.node, |group| cluster.image().name_of(group)),
            losses: losses(cluster),
        }
    }
}

fn losses(cluster: &Cluster) -> Vec<LostRecords> {
    let image = cluster.image();
    let losses = image.losses().map(|(id, loss)| LostRecords {
        partition: image.name_of(id),
        offset: loss.offset,
    });
    losses.collect()
}

fn stuck(cluster: &Cluster, stuck: &StuckGroups) -> Vec<StuckReplica> {
    let image = cluster.image();
    let stuck = stuck.iter().map(|(group, waits_for)| StuckReplica {
        group: image.name_of(*group),
        waits_for: waits_for.clone(),
    });
    stuck.collect()
}

fn metadata(cluster: &Cluster) -> MetadataStatus {
    let image = cluster.image();
    let leadership = cluster.leadership(GroupId::METADATA);
    let purged = cluster
        .groups()
        .get(GroupId::METADATA)
        .and_then(|group| group.log().state().purged);
    MetadataStatus {
        leader: leadership.leader,
        term: u64::try_from(leadership.epoch).unwrap_or(0),
        applied: image.applied,
        topics: image.topics.len(),
        log_start: purged.map_or(0, |last| last.index + 1),
    }
}

fn links(cluster: &Cluster) -> Vec<LinkStatus> {
    let peers = cluster.links().peers_and_silence().into_iter();
    let status = |(peer, state, heard_ms): (NodeId, PeerState, Option<u64>)| LinkStatus {
        peer,
        linked: state.linked,
        alive: state.alive,
        heard_ms,
        reason: state.reason,
    };
    peers.map(status).collect()
}

fn partition_status(cluster: &Cluster, partition: &Partition) -> PartitionStatus {
    let group = partition.group();
    let leadership = cluster.leadership(group);
    let offsets = partition.offsets();
    let role = match partition.serving_role() {
        _ if partition.raft().recovery_state() != RecoveryState::Complete => ReplicaRole::Repairing,
        ServingRole::Leader { .. } => ReplicaRole::Leader,
        ServingRole::Follower { .. } => ReplicaRole::Follower,
    };
    PartitionStatus {
        topic: partition.topic().to_owned(),
        topic_id: group.topic,
        partition: group.partition,
        role,
        leader: leadership.leader,
        term: u64::try_from(leadership.epoch).unwrap_or(0),
        replicas: partition.raft().replicas(),
        isr: leadership.isr,
        voters: partition.raft().voters().iter().collect(),
        log_start: offsets.log_start,
        log_end: offsets.log_end,
        high_watermark: offsets.high_watermark,
    }
}

//! The broker's view of the cluster: metadata, leaders, and the partitions on this node.
//!
//! Reads use local state and do not wait for a quorum; only [`Cluster::read_barrier`] does. Changes
//! of metadata are sent to the controller.

mod acl_lease;
mod alter_topics;
mod changes;
mod controller;
mod failover;
mod fence_timer;
mod forwarding;
mod initializer;
mod maintenance;
mod metadata_contact;
mod placement;
mod preferred_leaders;
mod producer_ids;
mod quorum;
mod readiness;
mod reassignments;
mod recovery;
mod replicas;
mod requests;
mod setup;
mod space;
mod topic_update;

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};

pub(crate) use acl_lease::{AclLease, change_acls};
pub(crate) use alter_topics::{NewPartitions, alter_configs, commit_command, create_partitions};
pub(crate) use changes::{CreateMode, create_topics, delete_topics, too_many_partitions};
use chronik_model::{BootId, GroupId, NodeId, NodeSpec, TopicId, Voters, defaults};
use chronik_platform::host::HashMap;
pub(crate) use failover::{confirm_shutdown, prioritize_elections, wait_for_failover};
pub(crate) use fence_timer::SharedFenceTimer;
use kafka_protocol::ResponseError;
pub(crate) use maintenance::{purge_metadata_log, run_node_maintenance};
pub(crate) use metadata_contact::{run_metadata_contact, wait_until_closed};
pub(crate) use preferred_leaders::{elect_preferred_leader, run_preferred_leaders};
pub(crate) use producer_ids::ProducerIds;
pub(crate) use quorum::{QuorumState, VoterState, quorum};
pub(crate) use readiness::{KafkaPortGate, Readiness, leaderless_partitions, run_readiness};
pub(crate) use reassignments::{NewReplicas, reassign, run_reassignments};
pub(crate) use recovery::{StuckGroups, run_recovery};
pub(crate) use replicas::{ReplicaHost, reconcile_replicas};
pub(crate) use requests::handle_request;
pub(crate) use setup::{is_set_up, mark_setup, wait_until_set_up};
pub(crate) use space::monitor_disk_space;
use tokio::sync::watch;

use super::leadership::{LeaderTable, Leaders};
use super::link::Links;
use super::metadata::{MetadataImage, TopicImage};
use super::partition::{NodeContext, Partition};
use super::planted_bugs;
use super::raft::RaftGroups;

/// The leader of a partition, from the announcements that leaders send to all nodes. The
/// announcement with the highest term wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// `None` while there is no leader or the leader is known to be down.
    pub leader: Option<NodeId>,
    /// The leader epoch (Raft term). Without a leader it is the last known epoch, or -1 if there
    /// has never been a leader.
    pub epoch: i32,
    /// In-sync replicas, in replica order.
    pub isr: Vec<NodeId>,
}

#[derive(Debug, Clone)]
pub(crate) struct NewTopic {
    /// The caller has validated the name.
    pub name: String,
    /// `None` for the setting `num.partitions`.
    pub partitions: Option<u32>,
    /// `None` for the setting `default.replication.factor`.
    pub replication_factor: Option<usize>,
    /// The replicas of each partition, if the client chose them. `partitions` and
    /// `replication_factor` are then `None`.
    pub assignments: Option<Vec<Vec<NodeId>>>,
    /// The caller has validated the names and the values.
    pub configs: BTreeMap<String, String>,
}

/// An error of the Kafka protocol with a message for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub code: ResponseError,
    pub message: String,
}

/// What this node knows about the cluster, and its way to the controller. Clones share their state.
///
/// State that only some tasks need has a type of its own, such as [`ReplicaHost`], [`AclLease`] and [`ProducerIds`].
#[derive(Clone)]
pub(crate) struct Cluster {
    spec: Arc<NodeSpec>,
    links: Links,
    groups: RaftGroups,
    context: NodeContext,
    partitions: Arc<RwLock<HashMap<GroupId, Arc<Partition>>>>,
}

impl Cluster {
    pub(crate) fn new(spec: NodeSpec, groups: RaftGroups, context: NodeContext) -> Self {
        Self {
            spec: Arc::new(spec),
            links: context.gossip.links.clone(),
            groups,
            context,
            partitions: Arc::default(),
        }
    }

    /// The id of this run of the node's process.
    pub(crate) fn boot(&self) -> BootId {
        self.context.gossip.boot
    }

    /// The Raft groups that run on this node, including the metadata group.
    pub(crate) fn groups(&self) -> &RaftGroups {
        &self.groups
    }

    /// See [`NodeContext::partition_ticks`].
    pub(crate) fn watch_partition_ticks(&self) -> watch::Receiver<u64> {
        self.context.partition_ticks.subscribe()
    }

    pub(crate) fn spec(&self) -> &NodeSpec {
        &self.spec
    }

    /// This node's connections to its peers.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    /// The last announced leader of each Raft group.
    pub(crate) fn leaders(&self) -> &LeaderTable {
        &self.context.leaders
    }

    /// A snapshot of the cluster metadata that this node has applied so far.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.context.images.borrow())
    }

    /// Returns a receiver that is notified when this node's copy of the cluster metadata changes.
    pub(crate) fn watch_image(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.context.images.clone()
    }

    /// Returns a receiver that is notified when a leader, a term or an ISR changes.
    pub(crate) fn watch_leaders(&self) -> watch::Receiver<Leaders> {
        self.context.leaders.watch()
    }

    /// The nodes that are up according to the failure detector, including this one, in order.
    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        let peers = self.context.peers.borrow();
        let is_live = |node: &NodeId| {
            *node == self.spec.node || peers.peers.get(node).is_some_and(|peer| peer.alive)
        };
        self.spec.node_ids().into_iter().filter(is_live).collect()
    }

    /// Whether this node reaches a majority of the group's voters. If not, the other voters may
    /// have elected another leader and committed entries that this node lacks, so this node must
    /// not act as the leader.
    fn may_still_lead(&self, group: GroupId) -> bool {
        let me = self.spec().node;
        let peers = self.context.peers.borrow();
        let group = self.groups.get(group);
        group.is_some_and(|group| peers.reaches_majority(me, &group.voters()))
            || planted_bugs::appends_without_majority()
    }

    /// The nodes that have failed within the last [`defaults::FAILED_BROKER_LISTED_FOR`].
    pub(crate) fn recently_failed_nodes(&self) -> Vec<NodeId> {
        let table = self.context.peers.borrow();
        let failed = table.peers.iter().filter(|(_, peer)| {
            peer.failed_at
                .is_some_and(|at| at.elapsed() < defaults::FAILED_BROKER_LISTED_FOR)
        });
        failed.map(|(node, _)| *node).collect()
    }

    /// The brokers to list in responses to clients, in order: all nodes except those known to be down.
    pub(crate) fn advertised_nodes(&self) -> Vec<NodeId> {
        self.spec()
            .node_ids()
            .into_iter()
            .filter(|node| self.is_advertised(*node))
            .collect()
    }

    /// Whether a broker is reported as up. If this node reaches no majority, it
    /// cannot tell which brokers are down and lists all of them, so that its clients can switch to
    /// another broker.
    fn is_advertised(&self, node: NodeId) -> bool {
        let is_up = self.context.peers.borrow().is_up(node);
        node == self.spec().node || is_up || !self.reaches_node_majority()
    }

    /// Whether this node reaches a majority of all nodes, which a change of metadata requires.
    pub(crate) fn reaches_node_majority(&self) -> bool {
        let me = self.spec().node;
        let nodes = self.spec().node_ids();
        let peers = self.context.peers.borrow();
        peers.reaches_majority(me, &Voters::uniform(&nodes))
    }

    /// Whether this node reaches no majority, although enough other nodes may be running to form one without it.
    pub(crate) fn may_be_isolated(&self) -> bool {
        let me = self.spec().node;
        let voters = Voters::uniform(&self.spec().node_ids());
        let peers = self.context.peers.borrow();
        !peers.reaches_majority(me, &voters)
            && voters.have_majority(|node| peers.may_be_running(node))
    }

    /// Whether this node and every other node receive each other's pings.
    pub(crate) fn reaches_all_nodes(&self) -> bool {
        let peers = self.context.peers.borrow();
        peers
            .peers
            .keys()
            .all(|node| peers.reaches(self.spec.node, *node))
    }

    /// The controller to report to clients. `None` if this node reaches no majority, so that clients ask another broker.
    ///
    /// During an election, a node with current metadata names itself, and its changes of metadata wait for the new leader.
    /// Some clients, such as kafka-go, do not retry if there is no controller.
    pub(crate) fn advertised_controller(&self) -> Option<NodeId> {
        let leader = self.advertised_leadership(GroupId::METADATA).leader;
        leader
            .or_else(|| self.is_metadata_current().then_some(self.spec.node))
            .filter(|_| self.reaches_node_majority())
    }

    /// The partition leader to report to clients. Differs from [`Self::leadership`] in two cases:
    /// - A fenced node does not report itself as the leader.
    /// - An unreachable leader is still reported if a peer gets its pings, or if this node reaches no majority.
    pub(crate) fn advertised_leadership(&self, group: GroupId) -> Leadership {
        let known = self.leadership(group);
        let last = self.context.leaders.get(group).and_then(|info| info.leader);
        let is_cut_off = |leader: &NodeId| {
            let peers = self.context.peers.borrow();
            let is_silent = peers.peers.get(leader).is_some_and(|peer| !peer.alive);
            drop(peers);
            is_silent && self.is_advertised(*leader)
        };
        let is_fenced = !self.is_metadata_current() && !planted_bugs::appends_without_majority();
        let serves = |leader: &NodeId| *leader != self.spec.node || !is_fenced;
        let leader = known.leader.filter(serves).or(last.filter(is_cut_off));
        Leadership { leader, ..known }
    }

    /// Whether this node's cluster metadata is up to date. It is `false` after a start or a loss of contact with the
    /// metadata Raft group, until the node has caught up. During that time, the node's replicas reject appends.
    pub(crate) fn is_metadata_current(&self) -> bool {
        *self.context.is_metadata_current.borrow()
    }

    /// The peers that this node is connected to in both directions, and that are not down. Sorted by node id.
    pub(crate) fn connected_peers(&self) -> Vec<NodeId> {
        let peers = self.context.peers.borrow();
        peers
            .peers
            .iter()
            .filter(|(_, peer)| peer.linked && peer.alive)
            .map(|(id, _)| *id)
            .collect()
    }

    /// The leader of the metadata group, if known.
    pub(crate) fn controller(&self) -> Option<NodeId> {
        self.leadership(GroupId::METADATA).leader
    }

    /// Returns the leader, leader epoch and ISR of the partition `group`, as far as this node knows. This node does not
    /// name itself as the leader while it cannot reach a majority.
    pub(crate) fn leadership(&self, group: GroupId) -> Leadership {
        let Some(info) = self.context.leaders.get(group) else {
            return Leadership {
                leader: None,
                epoch: -1,
                isr: Vec::new(),
            };
        };
        let me = (self.spec.node, self.boot());
        let is_valid = info.is_valid(me, &self.context.peers.borrow())
            && (info.leader != Some(me.0) || self.may_still_lead(group));
        Leadership {
            leader: info.leader.filter(|_| is_valid),
            epoch: info.term as i32,
            isr: info.isr,
        }
    }

    /// The replica of a partition on this node.
    ///
    /// Returns `UnknownTopicOrPartition` if metadata has no such partition, and
    /// `NotLeaderOrFollower` if the partition exists but its replica is not on this node or has not
    /// started yet.
    pub(crate) fn partition(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<Arc<Partition>, ResponseError> {
        let image = self.image();
        let topic = image
            .topic(topic)
            .ok_or(ResponseError::UnknownTopicOrPartition)?;
        self.hosted_partition(topic, partition)
    }

    /// Returns this node's replica of a partition. Fails with `UnknownTopicId` if the topic does not exist,
    /// `UnknownTopicOrPartition` if the partition does not, and `NotLeaderOrFollower` if this node has no replica of
    /// it.
    pub(crate) fn partition_by_id(
        &self,
        topic: TopicId,
        partition: i32,
    ) -> Result<Arc<Partition>, ResponseError> {
        let image = self.image();
        let topic = image
            .topic_by_id(topic)
            .ok_or(ResponseError::UnknownTopicId)?;
        self.hosted_partition(topic, partition)
    }

    fn hosted_partition(
        &self,
        topic: &TopicImage,
        partition: i32,
    ) -> Result<Arc<Partition>, ResponseError> {
        let index = u32::try_from(partition).ok();
        let index = index
            .filter(|index| (*index as usize) < topic.partitions.len())
            .ok_or(ResponseError::UnknownTopicOrPartition)?;
        let partitions = self.partitions.read().expect("no holder panics");
        partitions
            .get(&topic.group(index))
            .cloned()
            .ok_or(ResponseError::NotLeaderOrFollower)
    }

    /// The partition replicas that run on this node.
    pub(crate) fn local_replicas(&self) -> Vec<Arc<Partition>> {
        let partitions = self.partitions.read().expect("no holder panics");
        partitions.values().cloned().collect()
    }
}

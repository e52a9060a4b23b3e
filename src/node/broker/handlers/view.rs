//! The brokers, controller and leaders of the cluster, as responses report them to clients.

use std::sync::Arc;

use chronik_model::{BrokerIds, GroupId, NodeId, NodeSpec};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;

use crate::cluster::{Cluster, Leadership};
use crate::metadata::{MetadataImage, TopicImage};

/// Kafka's id for "no broker".
const NO_BROKER: BrokerId = BrokerId(-1);

pub(super) struct ClusterView<'a> {
    pub spec: &'a NodeSpec,
    pub image: Arc<MetadataImage>,
    /// The nodes that are not known to be down.
    pub live: Vec<NodeId>,
    recently_failed: Vec<NodeId>,
    broker_ids: BrokerIds,
    controller: Option<NodeId>,
    leadership: Box<dyn Fn(GroupId) -> Leadership + Send + 'a>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub id: BrokerId,
    pub host: StrBytes,
    pub port: i32,
}

/// The leadership of a partition, as reported to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeaderView {
    /// -1 if there is no leader.
    pub leader: BrokerId,
    /// Without a leader, the last known epoch: clients must never see it decrease (KIP-320).
    pub epoch: i32,
    pub isr: Vec<BrokerId>,
    /// `LeaderNotAvailable` without a leader.
    pub error: Option<ResponseError>,
}

impl<'a> ClusterView<'a> {
    /// The metadata, brokers and leaders that this node currently advertises to clients.
    pub(super) fn of(cluster: &'a Cluster) -> Self {
        let view = Self::new(
            cluster.spec(),
            cluster.image(),
            (cluster.advertised_nodes(), cluster.advertised_controller()),
            Box::new(|group| cluster.advertised_leadership(group)),
        );
        Self {
            recently_failed: cluster.recently_failed_nodes(),
            ..view
        }
    }

    /// Creates this node's view of the cluster for request handlers. `live` lists the nodes that are not known to be
    /// down. `controller` is the node to report as the controller, if any. `leadership` looks up the leader, epoch and
    /// ISR of a partition.
    pub(super) fn new(
        spec: &'a NodeSpec,
        image: Arc<MetadataImage>,
        (live, controller): (Vec<NodeId>, Option<NodeId>),
        leadership: Box<dyn Fn(GroupId) -> Leadership + Send + 'a>,
    ) -> Self {
        Self {
            spec,
            image,
            live,
            recently_failed: Vec::new(),
            broker_ids: spec.settings.broker_ids(),
            controller,
            leadership,
        }
    }

    /// The brokers to list in responses, ordered by id. A failed broker stays listed for
    /// `defaults::FAILED_BROKER_LISTED_FOR`, because librdkafka's transactions can hang if a coordinator disappears at
    /// once.
    pub(super) fn brokers(&self) -> Vec<Endpoint> {
        self.spec
            .node_ids()
            .into_iter()
            .filter(|node| self.is_live(*node) || self.recently_failed.contains(node))
            .filter_map(|node| self.endpoint(node))
            .collect()
    }

    /// The broker id, host and Kafka port of `node`; `None` if it is not in the cluster.
    pub(super) fn endpoint(&self, node: NodeId) -> Option<Endpoint> {
        endpoint(self.spec, node)
    }

    /// The broker that clients see as the controller ([`Cluster::advertised_controller`]). -1 if there is none or it is
    /// down.
    pub(super) fn controller(&self) -> BrokerId {
        self.controller
            .filter(|node| self.is_live(*node))
            .map_or(NO_BROKER, |node| self.broker_id(node))
    }

    pub(super) fn broker_id(&self, node: NodeId) -> BrokerId {
        BrokerId(self.broker_ids.of(node))
    }

    pub(super) fn broker_ids(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<BrokerId> {
        nodes.into_iter().map(|node| self.broker_id(node)).collect()
    }

    pub(super) fn cluster_id(&self) -> StrBytes {
        self.spec
            .settings
            .advertised_cluster_id(self.spec.cluster_id)
            .into()
    }

    /// Whether a node is not known to be down.
    pub(super) fn is_live(&self, node: NodeId) -> bool {
        self.live.contains(&node)
    }

    /// The leader, leader epoch and ISR of partition `index`. If the leader is unknown or down, the view has leader -1
    /// and the error `LeaderNotAvailable`.
    pub(super) fn leader(&self, topic: &TopicImage, index: u32) -> LeaderView {
        let mut leadership = (self.leadership)(topic.group(index));
        // During a move, the leader's metadata may be older or newer than this node's.
        leadership
            .isr
            .retain(|node| topic.partitions[index as usize].replicas.contains(node));
        let leader = leadership.leader.filter(|node| self.is_live(*node));
        LeaderView {
            leader: leader.map_or(NO_BROKER, |node| self.broker_id(node)),
            epoch: leadership.epoch,
            isr: self.broker_ids(leadership.isr),
            error: leader
                .is_none()
                .then_some(ResponseError::LeaderNotAvailable),
        }
    }
}

/// The broker id, host and Kafka port of `node`; `None` if it is not in the cluster.
pub(super) fn endpoint(spec: &NodeSpec, node: NodeId) -> Option<Endpoint> {
    let port = spec.kafka_port(node)?;
    Some(Endpoint {
        id: BrokerId(spec.settings.broker_ids().of(node)),
        host: spec.settings.advertised_host().to_owned().into(),
        port: i32::from(port),
    })
}

/// The leader and its address, for an error response (KIP-951).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderHint {
    pub epoch: i32,
    pub endpoint: Endpoint,
}

impl LeaderHint {
    /// The leader's endpoint and epoch, to redirect a client. `None` if there is no leader or it is not in `spec`.
    pub(crate) fn of(spec: &NodeSpec, leadership: &Leadership) -> Option<Self> {
        let leader = leadership.leader?;
        Some(Self {
            epoch: leadership.epoch,
            endpoint: endpoint(spec, leader)?,
        })
    }
}

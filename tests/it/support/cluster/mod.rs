//! A real three-node cluster for one test, controlled by the commands that users type.
//!
//! Each cluster has its own ports, directories and name.
//! Dropping a cluster stops it, removes its data and leaves no process behind. If the test failed,
//! the nodes' logs are kept and their path is printed.

mod launched;

use std::net::SocketAddr;
use std::time::Duration;

use chronik_client::admin::{self, Admin, ClusterView, NewTopic};
use chronik_client::{BrokerAddress, BrokerProfile, bootstrap, http};
use chronik_model::{NodeId, NodeStatus};
use chronik_supervisor::{ClusterStatus, Fault, HealScope, LinkFault, NodeView};
use launched::LaunchedCluster;

use crate::support::command::CommandResult;
use crate::support::wait::until;

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Timeout for one request to one broker.
pub(crate) const SOON: Duration = Duration::from_secs(5);

pub(crate) struct Cluster {
    launched: LaunchedCluster,
}

/// Whether the data survives a stop of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    Ephemeral,
    /// The data is removed when the [`Cluster`] is dropped.
    Kept,
}

/// Fails if the node does not answer on its metrics port.
pub(crate) async fn fetch_node_status(metrics_port: u16) -> Result<NodeStatus, String> {
    let answer = http::get(local(metrics_port), "/status", SOON).await;
    let (code, body) = answer.map_err(|error| error.to_string())?;
    assert_eq!(code, 200, "/status on port {metrics_port}");
    Ok(serde_json::from_slice(&body).expect("/status has the documented format"))
}

impl Cluster {
    /// Starts three nodes and returns when all are ready.
    pub(crate) async fn up(data: Data) -> Self {
        Self::up_with(data, &[]).await
    }

    /// Like [`Self::up`], with settings in the form `KEY=VALUE`.
    pub(crate) async fn up_with(data: Data, settings: &[&str]) -> Self {
        Self {
            launched: LaunchedCluster::begin(data, settings).await,
        }
    }

    /// Runs one command for this cluster. The command may fail.
    pub(crate) async fn try_run(&self, words: &str) -> CommandResult {
        self.launched.run(words).await
    }

    /// Runs one command for this cluster and returns its data. Panics if the command fails.
    pub(crate) async fn run(&self, words: &str) -> serde_json::Value {
        self.try_run(words).await.data()
    }

    /// Injects a fault as a scenario does. Unlike a command, this returns before the cluster has reacted.
    pub(crate) async fn inject(&self, fault: Fault) {
        self.launched
            .handle()
            .await
            .inject(fault, None)
            .await
            .unwrap();
    }

    /// Cuts one direction of a link, without waiting for the cluster's reaction.
    pub(crate) async fn cut(&self, from: NodeId, to: NodeId) {
        self.inject(Fault::Link(LinkFault::cut(from, to))).await;
    }

    /// Cuts a node off from the others, without waiting for the cluster's reaction.
    pub(crate) async fn isolate(&self, node: NodeId) {
        let fault = LinkFault::partition(vec![[node].into()], NODES);
        self.inject(Fault::Link(fault)).await;
    }

    /// Ends the faults of all links, without waiting for the cluster's reaction. Nodes that are down stay down.
    pub(crate) async fn heal_links(&self) {
        self.launched
            .handle()
            .await
            .heal(HealScope::Network)
            .await
            .unwrap();
    }

    /// Stops all nodes and the supervisor.
    pub(crate) async fn down(&self) {
        self.run("down").await;
    }

    /// Starts the stopped cluster again with the same arguments.
    pub(crate) async fn up_again(&self) {
        self.launched.up().await.data();
    }

    pub(crate) async fn status(&self) -> ClusterStatus {
        serde_json::from_value(self.run("status").await).expect("status has the documented format")
    }

    /// The state of a node as the supervisor reports it.
    pub(crate) async fn node(&self, node: NodeId) -> NodeView {
        self.status().await.nodes.swap_remove(node.position())
    }

    /// The status that the node itself reports on its metrics port.
    pub(crate) async fn node_status(&self, node: NodeId) -> Result<NodeStatus, String> {
        fetch_node_status(self.launched.ports(node).metrics.unwrap()).await
    }

    pub(crate) fn bootstrap(&self) -> Vec<BrokerAddress> {
        NODES.map(|node| self.kafka(node)).to_vec()
    }

    /// The address that belongs to the cluster, and not to a node.
    pub(crate) fn bootstrap_port(&self) -> BrokerAddress {
        BrokerProfile::anonymous().on_loopback(self.launched.port_base())
    }

    pub(crate) fn kafka(&self, node: NodeId) -> BrokerAddress {
        BrokerProfile::anonymous().on_loopback(self.launched.ports(node).kafka)
    }

    pub(crate) fn raft(&self, node: NodeId) -> SocketAddr {
        local(self.launched.ports(node).raft)
    }

    /// The address for health, status and metrics.
    pub(crate) fn metrics(&self, node: NodeId) -> SocketAddr {
        local(self.launched.ports(node).metrics.unwrap())
    }

    pub(crate) fn search(&self, node: NodeId) -> SocketAddr {
        local(self.launched.ports(node).search.expect("search is on"))
    }

    /// Creates a topic with a replica on each node, and waits until all replicas are in sync.
    pub(crate) async fn create_topic(&self, name: &str, partitions: u32) {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(3),
            configs: Vec::new(),
        };
        self.create(topic).await;
        self.in_sync(name).await;
    }

    pub(crate) async fn create(&self, topic: NewTopic) {
        let created = self.controller().await.create_topic(topic).await;
        created.expect("the controller creates a topic");
    }

    pub(crate) async fn controller(&self) -> Admin {
        let controller = bootstrap::connect_to_controller(&self.bootstrap(), SOON).await;
        controller.expect("a whole cluster has a controller")
    }

    /// The metadata of all topics, as one broker returns it.
    pub(crate) async fn view(&self, node: NodeId) -> Result<ClusterView, String> {
        let view = admin::metadata(&self.kafka(node), None, SOON).await;
        view.map_err(|error| error.to_string())
    }

    /// Waits until one of the brokers `asked` reports a leader other than `old`.
    pub(crate) async fn leader_other_than(
        &self,
        old: Option<NodeId>,
        (topic, partition): (&str, u32),
        asked: &[NodeId],
    ) -> NodeId {
        until("another leader", async || {
            let mut seen = Vec::new();
            for node in asked {
                let view = self.view(*node).await?;
                match view.leader(topic, partition) {
                    Some(leader) if Some(leader) != old => return Ok(leader),
                    leader => seen.push((*node, leader)),
                }
            }
            Err(format!("{topic}/{partition} is led by {seen:?}"))
        })
        .await
    }

    /// Waits until a broker reports a leader of the partition.
    pub(crate) async fn leader(&self, topic: &str, partition: u32) -> NodeId {
        let of = (topic, partition);
        self.leader_other_than(None, of, &NODES).await
    }

    /// Waits until all brokers report the same leaders for a topic, and all replicas as in sync.
    pub(crate) async fn in_sync(&self, topic: &str) {
        until("all replicas are in sync", async || {
            let first = self.view(NODES[0]).await?;
            for node in NODES {
                let view = self.view(node).await?;
                let known = view.topic(topic).ok_or("no such topic yet")?;
                let whole = known.error.is_none()
                    && (known.partitions.iter()).all(|partition| {
                        partition.leader.is_some()
                            && partition.isr.len() == partition.replicas.len()
                    });
                let partitions = &known.partitions;
                if !whole || partitions.is_empty() {
                    return Err(format!("{node} says {partitions:?}"));
                }
                if first.topic(topic) != Some(known) {
                    return Err(format!(
                        "{node} says {known:?}, node-1 {:?}",
                        first.topic(topic)
                    ));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until no injected fault is active.
    pub(crate) async fn healed(&self) {
        until("no fault is left", async || {
            let faults = self.status().await.faults;
            if faults.is_empty() {
                Ok(())
            } else {
                Err(format!("{faults:?}"))
            }
        })
        .await;
    }

    /// A node's log. Empty if the file does not exist yet.
    pub(crate) fn log(&self, node: NodeId) -> String {
        self.launched.log(node)
    }
}

/// All nodes except one.
pub(crate) fn others(node: NodeId) -> Vec<NodeId> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Parses the IP:PORT of a broker without SASL and TLS.
pub(crate) fn broker_at(address: &str) -> BrokerAddress {
    BrokerProfile::anonymous().at(address.parse().expect("an address"))
}

//! `GET /_ui/cluster`: the brokers, topics and partitions, from the Metadata responses of all brokers.

use std::time::Duration;

use axum::Json;
use chronik_client::admin::{ClusterView, PartitionView, TopicView, metadata};
use chronik_model::NodeId;
use chronik_protocol::topic::SCHEMAS_TOPIC;
use futures::future::join_all;
use serde::Serialize;

use super::Browser;

/// A broker that needs longer is shown as not answering. The page itself waits four seconds.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub(super) struct ClusterState {
    cluster: String,
    controller: Option<NodeId>,
    nodes: Vec<Node>,
    /// `None` if no broker answers.
    topics: Option<Vec<Topic>>,
}

#[derive(Serialize)]
struct Node {
    id: NodeId,
    state: NodeState,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum NodeState {
    Serving,
    /// It answers, but names no controller. It reaches no majority of the nodes, or an election is running.
    NoController,
    NoAnswer,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    internal: bool,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    #[serde(rename = "partition")]
    index: u32,
    leader: Option<NodeId>,
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
}

pub(super) async fn describe(browser: Browser) -> Json<ClusterState> {
    let brokers = browser.brokers.all().iter();
    let views =
        join_all(brokers.map(async |broker| metadata(broker, None, METADATA_TIMEOUT).await.ok()))
            .await;
    let nodes = (1..)
        .zip(&views)
        .map(|(id, view)| node(NodeId(id), view.as_ref()))
        .collect();
    // A broker without a controller may be out of date.
    let best = views
        .into_iter()
        .flatten()
        .min_by_key(|view| view.controller.is_none());
    Json(ClusterState {
        cluster: browser.cluster_name,
        controller: best.as_ref().and_then(|view| view.controller),
        nodes,
        topics: best.map(|view| view.topics.into_iter().map(topic).collect()),
    })
}

fn node(id: NodeId, view: Option<&ClusterView>) -> Node {
    let state = match view {
        Some(view) if view.controller.is_some() => NodeState::Serving,
        Some(_) => NodeState::NoController,
        None => NodeState::NoAnswer,
    };
    Node { id, state }
}

fn topic(view: TopicView) -> Topic {
    let partition = |view: PartitionView| Partition {
        index: view.index,
        leader: view.leader,
        replicas: view.replicas,
        isr: view.isr,
    };
    Topic {
        internal: view.internal || view.name == SCHEMAS_TOPIC,
        name: view.name,
        partitions: view.partitions.into_iter().map(partition).collect(),
    }
}

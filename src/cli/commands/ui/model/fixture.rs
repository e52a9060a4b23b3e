//! Statuses of nodes and clusters for the dashboard's tests.

use chronik_model::{
    BootId, ClusterId, LinkStatus, MetadataStatus, NodeId, NodePorts, NodeStatus, PartitionStatus,
    ReplicaRole, TopicId,
};
use chronik_supervisor::{
    ClusterState, ClusterStatus, LastErrors, NodePartitionStats, NodeState, NodeView,
};
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::{Effect, Model};

/// A sample status from the leader of a partition with three in-sync replicas and the high watermark `high`.
pub(crate) fn partition(topic: &str, index: u32, leader: u64, high: i64) -> PartitionStatus {
    let topic_id = TopicId(uuid::Uuid::from_u64_pair(1, topic.len() as u64));
    PartitionStatus {
        topic: topic.to_owned(),
        topic_id,
        partition: index,
        role: ReplicaRole::Leader,
        leader: Some(NodeId(leader)),
        term: 1,
        replicas: (1..=3).map(NodeId).collect(),
        isr: (1..=3).map(NodeId).collect(),
        log_start: 0,
        log_end: high,
        high_watermark: high,
        voters: Vec::new(),
    }
}

/// A sample status of a ready node that hosts `partitions` and has no links to peers.
pub(crate) fn node(id: u64, partitions: Vec<PartitionStatus>) -> NodeStatus {
    NodeStatus {
        node: NodeId(id),
        cluster_id: ClusterId(uuid::Uuid::nil()),
        boot: BootId(1),
        uptime_ms: 1_000,
        ready: true,
        not_ready_reason: None,
        stuck: Vec::new(),
        retries: Vec::new(),
        losses: Vec::new(),
        disk_full: false,
        sync_delay_us: None,
        leaving: false,
        metadata: MetadataStatus {
            log_start: 0,
            leader: Some(NodeId(1)),
            term: 1,
            applied: 12,
            topics: 2,
        },
        links: Vec::new(),
        partitions,
    }
}

/// Adds the links of a node in a cluster of three. Only those to the nodes in `with` are up.
pub(crate) fn linked(mut node: NodeStatus, with: &[u64]) -> NodeStatus {
    let peers = (1..=3).filter(|peer| *peer != node.node.0);
    node.links = peers
        .map(|peer| LinkStatus {
            peer: NodeId(peer),
            linked: with.contains(&peer),
            alive: with.contains(&peer),
            heard_ms: Some(3),
            reason: None,
        })
        .collect();
    node
}

/// The supervisor's status of a ready cluster of three nodes.
pub(crate) fn cluster() -> ClusterStatus {
    ClusterStatus {
        panics: Vec::new(),
        refusals: Vec::new(),
        cluster: "dev".into(),
        state: ClusterState::Ready,
        cluster_id: ClusterId(uuid::Uuid::nil()),
        leader: Some("node-1".into()),
        term: Some(1),
        took_ms: Some(212.4),
        phases: Vec::new(),
        setup: None,
        bootstrap: "127.0.0.1:9092".into(),
        page_port: 9095,
        limits: Vec::new(),
        nodes: (1..=3).map(view).collect(),
        faults: Vec::new(),
        leaderless_partitions: Vec::new(),
        retries: Vec::new(),
        losses: Vec::new(),
        direct: false,
        engine: None,
        engine_version: None,
        storage_sync: None,
        settings: Vec::new(),
        container_bootstrap: None,
        ephemeral: false,
        supervisor_pid: 4_000,
        directory: "/d".into(),
    }
}

fn view(id: u64) -> NodeView {
    let base = 9_092 + 100 * id as u16;
    NodeView {
        id: NodeId(id),
        name: NodeId(id).to_string(),
        state: NodeState::Ready,
        pid: Some(4_000 + id as u32),
        role: Some(if id == 1 {
            ReplicaRole::Leader
        } else {
            ReplicaRole::Follower
        }),
        restarts: 0,
        ports: NodePorts {
            kafka: base,
            raft: base + 1,
            metrics: Some(base + 2),
            search: Some(base + 3),
            ..NodePorts::default()
        },
        data_dir: "/d".into(),
        log: "/d/node.log".into(),
        waiting_for: None,
        exit: None,
        died: false,
        term: Some(1),
        applied: Some(12),
        load: Some(NodePartitionStats {
            partitions: 6,
            led: 2,
            lag: Some(0),
            uptime_ms: 1_000,
        }),
        has_lost_entries: false,
        connected_peers: Vec::new(),
        last_errors: LastErrors::default(),
    }
}

/// Presses `key` without modifiers. Returns the action for the caller to perform; `None` if there is none.
pub(crate) fn press(model: &mut Model, key: KeyCode) -> Option<Effect> {
    model.press(KeyEvent::new(key, KeyModifiers::NONE))
}

/// Types the character `key`. Returns the action for the caller to perform; `None` if there is none.
pub(crate) fn press_char(model: &mut Model, key: char) -> Option<Effect> {
    press(model, KeyCode::Char(key))
}

//! Finds the leader of a Raft group. If an action such as `kill` affects the leader, measures how
//! long it takes until another node reports a new one.
//!
//! The nodes report the leader of the metadata group to the supervisor. To find the leader of a
//! partition, the supervisor sends them Metadata requests, as any client would do.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::BrokerProfile;
use chronik_client::admin::PartitionView;
use chronik_model::{ClusterSpec, NodeId, NodePorts};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::{ActionRequest, ClusterStatus, NodeAction, NodeView, Selector};
use crate::probe;

/// How long to wait for a new leader after a paused leader has been resumed (`pause --for`). If the
/// other nodes elected one during the pause, they report it within this time.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a selector waits for a partition's leader. There is none for a moment when a node that has
/// restarted gets its partitions back.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two rounds of Metadata requests.
const ASK_AGAIN: Duration = Duration::from_millis(5);

/// The leader of the partition that `selector` names, or the metadata leader if it names none. `None` if no node
/// reports a leader.
pub async fn leader_for(
    selector: &Selector,
    status: &ClusterStatus,
    spec: &ClusterSpec,
) -> Option<NodeId> {
    ElectionGroup::from_selector(selector, &BrokerProfile::of(spec))
        .leader(status)
        .await
}

#[derive(Debug, Clone)]
pub(crate) enum ElectionGroup {
    Metadata,
    Partition(Box<PartitionQuery>),
}

#[derive(Debug, Clone)]
pub(crate) struct PartitionQuery {
    topic: String,
    partition: u32,
    profile: BrokerProfile,
}

impl ElectionGroup {
    /// Returns the Raft group that a node selector refers to. That is the partition's group if it selects a partition
    /// leader, and the metadata group otherwise.
    pub(crate) fn from_selector(selector: &Selector, profile: &BrokerProfile) -> Self {
        match selector {
            Selector::PartitionLeader { topic, partition } => {
                Self::Partition(Box::new(PartitionQuery {
                    topic: topic.clone(),
                    partition: *partition,
                    profile: profile.clone(),
                }))
            }
            _ => Self::Metadata,
        }
    }

    /// The current leader of this Raft group. `None` if no node reports one.
    pub(crate) async fn leader(&self, status: &ClusterStatus) -> Option<NodeId> {
        match self {
            Self::Metadata => metadata_leader(status),
            Self::Partition(query) => partition_leader(status, query).await,
        }
    }
}

async fn partition_leader(status: &ClusterStatus, query: &PartitionQuery) -> Option<NodeId> {
    let deadline = Instant::now() + LEADERLESS_TIMEOUT;
    let mut exists = false;
    loop {
        for ports in answering(status, &[]) {
            match ask(ports, query).await {
                Some(found) if found.leader.is_some() => return found.leader,
                found => exists |= found.is_some(),
            }
        }
        if !exists || Instant::now() >= deadline {
            return None;
        }
        sleep(ASK_AGAIN).await;
    }
}

fn metadata_leader(status: &ClusterStatus) -> Option<NodeId> {
    status.leader.as_ref()?.parse().ok()
}

/// The ports of the nodes that can answer requests, except those that the action affects.
fn answering<'a>(
    status: &'a ClusterStatus,
    affected: &'a [NodeId],
) -> impl Iterator<Item = NodePorts> + 'a {
    let answers = |node: &&NodeView| node.state.can_answer() && !affected.contains(&node.id);
    status.nodes.iter().filter(answers).map(|node| node.ports)
}

async fn ask(ports: NodePorts, query: &PartitionQuery) -> Option<PartitionView> {
    let broker = query.profile.on_loopback(ports.kafka);
    let view = probe::metadata(&broker, &[&query.topic]).await.ok()?;
    view.topic(&query.topic)?
        .partition(query.partition)
        .cloned()
}

/// Measures the election that an action may cause.
#[derive(Debug)]
pub(crate) struct ElectionMeasurement {
    group: ElectionGroup,
    old_leader: Option<NodeId>,
    affected: Vec<NodeId>,
    expected: bool,
    /// Length of a pause that ends by itself (`pause --for`). If it is short, the old leader stays
    /// the leader, because the other nodes have not marked it as down.
    pause: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct ElectionResult {
    pub leader: Option<NodeId>,
    /// The time from the start of the action until a new leader was reported.
    pub after: Option<Duration>,
    /// Set if no new leader was reported in time.
    pub warning: Option<String>,
}

impl ElectionMeasurement {
    /// Prepares to time the election in `group` that may follow when `request`, such as a kill, is applied to
    /// `affected_nodes`. `old_leader` is the leader before the request, if known. The measurement expects an election
    /// only if the request ends or pauses that leader's process and leaves a majority running.
    pub(crate) fn new(
        group: ElectionGroup,
        old_leader: Option<NodeId>,
        request: &ActionRequest,
        affected_nodes: &[NodeId],
        status: &ClusterStatus,
    ) -> Self {
        let action = request.action;
        let deposes = action.ends_process() || action == NodeAction::Pause;
        let majority = status.nodes.len() / 2 + 1;
        // A rolling restart affects one node at a time.
        let remaining = match action {
            NodeAction::Restart => status.nodes.len() - 1,
            _ => answering(status, affected_nodes).count(),
        };
        let led = old_leader.is_some_and(|leader| affected_nodes.contains(&leader));
        Self {
            group,
            old_leader,
            expected: deposes && led && remaining >= majority,
            affected: affected_nodes.to_vec(),
            pause: request.lasting.filter(|_| action == NodeAction::Pause),
        }
    }

    /// Waits until `status` shows a new leader after a fault that began at `started_at`. Returns that leader and the
    /// elapsed time. If no leader is elected within `timeout` of the fault, the result has a warning instead.
    ///
    /// If no election is expected, for example because only a follower was killed, returns immediately without a
    /// measured time.
    pub(crate) async fn measure(
        self,
        mut status: watch::Receiver<Arc<ClusterStatus>>,
        started_at: Instant,
        timeout: Duration,
    ) -> ElectionResult {
        if !self.expected {
            let unaffected = |leader: &NodeId| !self.affected.contains(leader);
            let leader = self.old_leader.filter(unaffected);
            return ElectionResult {
                leader,
                ..ElectionResult::default()
            };
        }
        let ends = self
            .pause
            .map(|pause| pause.saturating_add(NEW_LEADER_TIMEOUT));
        let ends = ends.filter(|ends| *ends < timeout);
        let within = ends.unwrap_or(timeout);
        let found = timeout_at(started_at + within, self.next_leader(&mut status)).await;
        match found.ok().flatten() {
            Some(leader) => ElectionResult {
                leader: Some(leader),
                after: Some(started_at.elapsed()),
                warning: None,
            },
            None if ends.is_some() => ElectionResult {
                leader: self.old_leader,
                ..ElectionResult::default()
            },
            None => ElectionResult {
                warning: Some(String::from("no remaining node has reported a new leader")),
                ..ElectionResult::default()
            },
        }
    }

    async fn next_leader(
        &self,
        status: &mut watch::Receiver<Arc<ClusterStatus>>,
    ) -> Option<NodeId> {
        let other =
            |leader: Option<NodeId>| leader.filter(|leader| Some(*leader) != self.old_leader);
        let ElectionGroup::Partition(query) = &self.group else {
            let elected = |status: &Arc<_>| other(metadata_leader(status)).is_some();
            let status = status.wait_for(elected).await;
            return status.ok().and_then(|status| metadata_leader(&status));
        };
        loop {
            let status = Arc::clone(&status.borrow());
            for ports in answering(&status, &self.affected) {
                let found = ask(ports, query).await;
                if let Some(leader) = other(found.and_then(|found| found.leader)) {
                    return Some(leader);
                }
            }
            sleep(ASK_AGAIN).await;
        }
    }
}

//! Finds the node that has a role, and so the nodes that a selector names.
//!
//! The nodes report the controller to the supervisor. For the other roles, the supervisor sends Metadata and
//! FindCoordinator requests, as any client would do.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::{BrokerAddress, BrokerProfile, CallError};
use chronik_model::NodeId;
use tokio::time::{Instant, sleep};

use crate::api::{
    ClusterStatus, ControlError, NodeView, Role, RoleHolder, Selector, SelectorContext,
};
use crate::probe::{self, ANSWER_TIMEOUT, ASK_AGAIN};

/// How long a selector waits for a partition's leader. There is none for a moment when a node that has
/// restarted gets its partitions back.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a selector waits for a coordinator. The first request for one creates an internal topic.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// The nodes that a selector names at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Sorted by id.
    pub nodes: Vec<NodeId>,
    /// The node that has the role of [`Selector::role`]; `None` if no node has it.
    pub holder: Option<RoleHolder>,
}

/// Resolves `selector` in a running cluster. `any`, `follower`, `minority`, `majority` and `all` choose among the nodes
/// that pass `is_candidate`. Fails as [`Selector::resolve`] does.
pub async fn select(
    selector: &Selector,
    status: &ClusterStatus,
    profile: &BrokerProfile,
    is_candidate: impl Fn(&NodeView) -> bool,
) -> Result<Selection, ControlError> {
    let role = selector.role();
    let holder = find(&role, status, profile).await.holder;
    let candidates = status.nodes.iter().filter(|node| is_candidate(node));
    let nodes = selector.resolve(&SelectorContext {
        cluster: &status.cluster,
        nodes: status.nodes.len(),
        candidates: candidates.map(|node| node.id).collect(),
        holder,
    })?;
    Ok(Selection {
        nodes,
        holder: holder.map(|node| RoleHolder { role, node }),
    })
}

/// A role, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RoleView {
    pub holder: Option<NodeId>,
    /// The replicas of a partition. Empty for the other roles, whose replicas no response names.
    pub replicas: Vec<NodeId>,
}

impl RoleView {
    /// Whether enough replicas pass `is_available` to elect a leader. One of two is enough, because such a partition has
    /// a third voter.
    pub(super) fn has_quorum(&self, is_available: impl Fn(NodeId) -> bool) -> bool {
        let available = self.replicas.iter().filter(|node| is_available(**node));
        2 * available.count() >= self.replicas.len()
    }
}

/// Asks the running nodes until one names the holder of `role`. The result has no holder if none does in time.
pub(super) async fn find(role: &Role, status: &ClusterStatus, profile: &BrokerProfile) -> RoleView {
    let timeout = match role {
        Role::Controller => {
            return RoleView {
                holder: status.controller(),
                replicas: Vec::new(),
            };
        }
        Role::PartitionLeader { .. } => LEADERLESS_TIMEOUT,
        Role::GroupCoordinator(_) | Role::TransactionCoordinator(_) => COORDINATOR_TIMEOUT,
    };
    let deadline = Instant::now() + timeout;
    let mut nodes: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.state.can_answer())
        .collect();
    // A node that is not ready may be cut off, and name a former holder.
    nodes.sort_by_key(|node| !node.is_ready());
    loop {
        let mut may_exist = false;
        for node in &nodes {
            match ask(role, &profile.on_loopback(node.ports.kafka)).await {
                Ok(Some(view)) if view.holder.is_some() => return view,
                Ok(None) => {}
                Ok(Some(_)) | Err(_) => may_exist = true,
            }
        }
        if !may_exist || Instant::now() >= deadline {
            return RoleView::default();
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Asks one broker about `role`. Returns `None` if the role's partition does not exist. Fails if the broker does not
/// respond in time, or knows no coordinator.
pub(super) async fn ask(
    role: &Role,
    broker: &BrokerAddress,
) -> Result<Option<RoleView>, CallError> {
    let holder = match role {
        Role::Controller => probe::metadata(broker, &[]).await?.controller,
        Role::PartitionLeader { topic, partition } => {
            let view = probe::metadata(broker, &[topic]).await?;
            let found = view
                .topic(topic)
                .and_then(|topic| topic.partition(*partition));
            return Ok(found.map(|partition| RoleView {
                holder: partition.leader,
                replicas: partition.replicas.clone(),
            }));
        }
        Role::GroupCoordinator(group) => {
            Some(coordinator(broker, CoordinatorOf::Group, group).await?)
        }
        Role::TransactionCoordinator(id) => {
            Some(coordinator(broker, CoordinatorOf::TransactionalId, id).await?)
        }
    };
    Ok(Some(RoleView {
        holder,
        replicas: Vec::new(),
    }))
}

async fn coordinator(
    broker: &BrokerAddress,
    key_type: CoordinatorOf,
    key: &str,
) -> Result<NodeId, CallError> {
    let admin = Admin::connect(broker, ANSWER_TIMEOUT).await?;
    Ok(admin.find_coordinator(key_type, key).await?.node)
}

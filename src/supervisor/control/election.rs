//! If an action such as `kill` hits the node that has a role, measures how long it takes until another node reports a
//! successor.

use std::sync::Arc;
use std::time::Duration;

use chronik_model::NodeId;
use tokio::time::{Instant, sleep, timeout_at};

use super::roles::{self, RoleView};
use crate::actor::context::ControlContext;
use crate::api::{ActionRequest, ClusterStatus, NodeAction, NodeView, Role};
use crate::probe::ASK_AGAIN;

/// How long to wait for a new leader after a paused leader has been resumed (`pause --for`). If the
/// other nodes elected one during the pause, they report it within this time.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// Measures the election that an action may cause.
#[derive(Debug)]
pub(super) struct ElectionMeasurement {
    role: Role,
    old_leader: Option<NodeId>,
    affected: Vec<NodeId>,
    expected: bool,
    /// Length of a pause that ends by itself (`pause --for`). If it is short, the old leader stays
    /// the leader, because the other nodes have not marked it as down.
    pause: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct ElectionResult {
    pub leader: Option<NodeId>,
    /// The time from the start of the action until a new leader was reported.
    pub after: Option<Duration>,
}

impl ElectionMeasurement {
    /// Prepares to time the election that may follow when `request`, such as a kill, is applied to `affected_nodes`.
    /// `before` is the role of the request's selector. The measurement expects an election only if the request ends or
    /// pauses the process of that role's node, and leaves a majority of the nodes and of the replicas running.
    pub(super) fn new(
        before: &RoleView,
        request: &ActionRequest,
        affected_nodes: &[NodeId],
        status: &ClusterStatus,
    ) -> Self {
        let action = request.action;
        let deposes = action.ends_process() || action == NodeAction::Pause;
        let remains = |node: &&NodeView| match action {
            // A rolling restart affects one node at a time.
            NodeAction::Restart => Some(node.id) != before.holder,
            _ => node.state.can_answer() && !affected_nodes.contains(&node.id),
        };
        let remaining: Vec<_> = status
            .nodes
            .iter()
            .filter(remains)
            .map(|node| node.id)
            .collect();
        let can_elect = remaining.len() > status.nodes.len() / 2
            && before.has_quorum(|replica| remaining.contains(&replica));
        let led = before
            .holder
            .is_some_and(|leader| affected_nodes.contains(&leader));
        Self {
            role: request.select.role(),
            old_leader: before.holder,
            expected: deposes && led && can_elect,
            affected: affected_nodes.to_vec(),
            pause: request.lasting.filter(|_| action == NodeAction::Pause),
        }
    }

    /// Waits until a node reports a new leader after a fault that began at `started_at`. Returns that leader and the
    /// elapsed time, or neither if no leader is elected in time.
    ///
    /// If no election is expected, for example because only a follower was killed, returns immediately without a
    /// measured time.
    pub(super) async fn measure(
        self,
        mut context: ControlContext,
        started_at: Instant,
    ) -> ElectionResult {
        if !self.expected {
            let unaffected = |leader: &NodeId| !self.affected.contains(leader);
            return ElectionResult {
                leader: self.old_leader.filter(unaffected),
                after: None,
            };
        }
        let timeout = context.failover_timeout();
        let ends = self
            .pause
            .map(|pause| pause.saturating_add(NEW_LEADER_TIMEOUT))
            .filter(|ends| *ends < timeout);
        let deadline = started_at + ends.unwrap_or(timeout);
        let found = timeout_at(deadline, self.next_leader(&mut context)).await;
        match found.ok().flatten() {
            Some(leader) => ElectionResult {
                leader: Some(leader),
                after: Some(started_at.elapsed()),
            },
            None => ElectionResult {
                leader: ends.and(self.old_leader),
                after: None,
            },
        }
    }

    async fn next_leader(&self, context: &mut ControlContext) -> Option<NodeId> {
        let other =
            |leader: Option<NodeId>| leader.filter(|leader| Some(*leader) != self.old_leader);
        if self.role == Role::Controller {
            let elected = |status: &Arc<ClusterStatus>| other(status.controller()).is_some();
            return context.status.wait_for(elected).await.ok()?.controller();
        }
        let remains =
            |node: &&NodeView| node.state.can_answer() && !self.affected.contains(&node.id);
        loop {
            let status = Arc::clone(&context.status.borrow());
            for node in status.nodes.iter().filter(remains) {
                let broker = context.profile.on_loopback(node.ports.kafka);
                if let Ok(Some(view)) = roles::ask(&self.role, &broker).await
                    && let Some(leader) = other(view.holder)
                {
                    return Some(leader);
                }
            }
            sleep(ASK_AGAIN).await;
        }
    }
}

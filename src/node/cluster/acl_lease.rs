//! Ensures that no node applies old ACLs after a change was acknowledged.
//!
//! A node applies its ACLs only within [`LEASE`] after the controller has confirmed them. A change is acknowledged when
//! each node has applied it, or when that time has passed since the commit. By then, the lease of a node that has missed the
//! change has ended. All nodes run on one machine, so they share a clock, which also runs while a node is paused.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chronik_model::{GroupId, MetadataOutcome, NodeId, defaults};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::changes::{proposal_error, unexpected_response};
use super::topic_update::{TopicUpdate, await_update_here};
use super::{ApiError, Cluster};
use crate::metadata::Command;
use crate::planted_bugs;

/// While a node is down, each change of ACLs takes this long. A shorter lease would need more confirmations.
const LEASE: Duration = Duration::from_secs(1);
/// Less than the request timeout of Kafka's admin clients.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// This node's permission to apply the ACLs that it knows.
pub(crate) struct AclLease {
    cluster: Cluster,
    /// `None` until the first confirmation.
    end: Mutex<Option<Instant>>,
}

impl AclLease {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            end: Mutex::default(),
        }
    }

    /// Whether this node's ACLs include every acknowledged change.
    pub(crate) fn is_valid(&self) -> bool {
        self.lock_end().is_some_and(|end| Instant::now() < end) || planted_bugs::applies_old_acls()
    }

    /// Waits until this node's ACLs include every change that was acknowledged before this call. Returns `false` if the
    /// controller does not confirm that in time.
    pub(crate) async fn renew(&self) -> bool {
        if self.is_valid() {
            return true;
        }
        let asked_at = Instant::now();
        let is_confirmed = self.cluster.confirm_metadata().await
            || self.cluster.confirm_metadata_through_peer().await
            || self
                .cluster
                .confirm_metadata_within(defaults::TICK_EVERY)
                .await;
        if is_confirmed {
            let mut end = self.lock_end();
            *end = (*end).max(Some(asked_at + LEASE));
        }
        is_confirmed
    }

    fn lock_end(&self) -> MutexGuard<'_, Option<Instant>> {
        self.end.lock().expect("no holder panics")
    }
}

/// Commits a change of ACLs, and waits until no node can apply the earlier ones. Fails if no controller responds in
/// time. The change may then still take effect.
pub(crate) async fn change_acls(cluster: &Cluster, command: &Command) -> Result<(), ApiError> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let outcome = cluster.propose(command, deadline).await;
    let MetadataOutcome::ConfigsAltered { index } = outcome.map_err(proposal_error)? else {
        return Err(unexpected_response());
    };
    let nodes = cluster.spec.node_ids().into_iter();
    let applied = join_all(nodes.map(|node| wait_until_applied_by(cluster, node, index)));
    let _applied_or_expired = timeout(LEASE, applied).await;
    Ok(())
}

/// Never returns if the node does not answer.
async fn wait_until_applied_by(cluster: &Cluster, node: NodeId, index: u64) {
    let update = TopicUpdate {
        topic: GroupId::METADATA.topic,
        index,
        partitions: 0..0,
    };
    let has_applied = if node == cluster.spec.node {
        await_update_here(cluster, &update, LEASE).await
    } else {
        cluster.links.ask(node, &update, LEASE).await.is_ok()
    };
    if !has_applied {
        std::future::pending::<()>().await;
    }
}

//! Moves the replicas of partitions to other nodes (KIP-455).

use std::time::Duration;

use chronik_client::CallError;
use chronik_client::admin::{Admin, ClusterView};
use chronik_model::NodeId;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};

use super::conditions::node_status;
use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::workload::{Brokers, Recorder};

const POLL_EVERY: Duration = Duration::from_millis(50);

/// The replicas of a partition, as they are or as they shall be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    pub topic: String,
    pub partition: u32,
    pub replicas: Vec<NodeId>,
}

impl Placement {
    /// Returns a copy of this placement that assigns the partition to `replicas`.
    #[must_use]
    pub fn with_replicas(&self, replicas: &[NodeId]) -> Self {
        Self {
            replicas: replicas.to_vec(),
            ..self.clone()
        }
    }

    fn check(&self, node: NodeId, view: &ClusterView) -> Result<(), Unmet> {
        let seen = view
            .topic(&self.topic)
            .and_then(|topic| topic.partition(self.partition))
            .ok_or_else(|| unmet!("{node} does not list {}", self.topic))?;
        let is_in_sync = self
            .replicas
            .iter()
            .all(|replica| seen.isr.contains(replica));
        if seen.replicas == self.replicas && is_in_sync && seen.leader.is_some() {
            return Ok(());
        }
        Err(unmet!(
            "{node} describes {} with {seen:?}, not on {:?}",
            self.topic,
            self.replicas
        ))
    }
}

/// Sends requests about moves, also while the scenario injects faults.
#[derive(Debug, Clone)]
pub struct Mover {
    brokers: Brokers,
    recorder: Recorder,
    timeout: Duration,
}

impl Mover {
    /// Asks `broker` to reassign a partition to the replicas in `target` (KIP-455). Returns when the reassignment is
    /// accepted, without waiting for it to finish. Fails if the broker is unreachable or rejects the request.
    pub async fn start(&self, broker: NodeId, target: &Placement) -> Result<(), CallError> {
        self.reassign(broker, target, Some(&target.replicas)).await
    }

    /// Asks `broker` to cancel the reassignment of a partition (KIP-455). Fails if the broker is unreachable or rejects
    /// the request. If the reassignment has already ended, the error is `NO_REASSIGNMENT_IN_PROGRESS`.
    pub async fn cancel(&self, broker: NodeId, partition: &Placement) -> Result<(), CallError> {
        self.reassign(broker, partition, None).await
    }

    async fn reassign(
        &self,
        broker: NodeId,
        partition: &Placement,
        replicas: Option<&[NodeId]>,
    ) -> Result<(), CallError> {
        let admin = self.connect(broker).await?;
        admin
            .reassign(&partition.topic, partition.partition, replicas)
            .await
    }

    /// Polls `broker` until the reassignment of `partition` has finished, a request fails, or `timeout` has passed.
    /// Returns whether any poll showed the reassignment in progress.
    ///
    /// If the reassignment overlapped an injected fault, records that in the scenario's history.
    pub(crate) async fn wait_for_reassignment(
        &self,
        broker: NodeId,
        partition: &Placement,
        timeout: Duration,
    ) -> bool {
        let name = format!("{}/{}", partition.topic, partition.partition);
        let began = self.recorder.now();
        let mut was_listed = false;
        let ended = async {
            let admin = self.connect(broker).await.ok()?;
            let mut polls = tokio::time::interval(POLL_EVERY);
            while admin.reassignments().await.ok()?.contains(&name) {
                was_listed = true;
                polls.tick().await;
            }
            Some(())
        };
        drop(tokio::time::timeout(timeout, ended).await);
        if was_listed {
            self.recorder.record_operation(began);
        }
        was_listed
    }

    async fn connect(&self, broker: NodeId) -> Result<Admin, CallError> {
        Ok(Admin::connect(&self.brokers[&broker], self.timeout).await?)
    }
}

impl ScenarioRun {
    /// Returns an admin client that starts, cancels and watches partition reassignments.
    pub(crate) fn reassignment_client(&self) -> Mover {
        Mover {
            brokers: self.context.brokers.clone(),
            recorder: self.context.recorder.clone(),
            timeout: self.timeout(),
        }
    }

    /// The current replicas of each partition of these topics. Fails if a node does not return its metadata
    /// within [`Self::progress_timeout`].
    pub(crate) async fn placements(
        &self,
        topics: &[&str],
    ) -> Result<Vec<Placement>, ScenarioError> {
        let views = poll_until(
            "every node reports its metadata",
            self.progress_timeout(),
            async || self.views_of(Some(topics)).await,
        );
        let (_, view) = views.await?.swap_remove(0);
        let placements = view.topics.iter().flat_map(|topic| {
            (0..)
                .zip(&topic.partitions)
                .map(|(partition, seen)| Placement {
                    topic: topic.name.clone(),
                    partition,
                    replicas: seen.replicas.clone(),
                })
        });
        Ok(placements.collect())
    }

    /// Asks `node` for the Raft voters of the partition that `placement` names. Fails if the node does not respond, or
    /// has no replica of the partition.
    pub async fn voters(&self, node: NodeId, placement: &Placement) -> Result<Vec<NodeId>, Unmet> {
        let replica = node_status(node, self.cluster.metrics[&node])
            .await?
            .partitions
            .into_iter()
            .find(|replica| {
                replica.topic == placement.topic && replica.partition == placement.partition
            });
        Ok(replica
            .ok_or_else(|| unmet!("{node} has no replica of {}", placement.topic))?
            .voters)
    }

    /// Asks `broker` to reassign partitions to `targets`, and does not wait for the replicas to move. Fails
    /// if a request is not accepted within [`Self::progress_timeout`].
    pub(crate) async fn start_moves(
        &self,
        broker: NodeId,
        targets: &[Placement],
    ) -> Result<(), ScenarioError> {
        let mover = self.reassignment_client();
        let starts = targets.iter().map(|target| {
            poll_until("a move begins", self.progress_timeout(), async || {
                mover.start(broker, target).await.map_err(Unmet::from)
            })
        });
        futures::future::try_join_all(starts)
            .await
            .map(drop)
            .map_err(ScenarioError::from)
    }

    /// Waits until `broker` reports that all reassignments have finished, and that each partition in `targets` has its
    /// target replicas, all in sync. Fails after the timeout [`Self::progress_timeout`].
    pub(crate) async fn wait_for_reassignments(
        &self,
        broker: NodeId,
        targets: &[Placement],
    ) -> Result<(), ScenarioError> {
        self.step("waiting until the replicas have moved");
        poll_until(
            "the replicas have moved",
            self.progress_timeout(),
            async || {
                let admin = self.reassignment_client().connect(broker).await?;
                let moving = admin.reassignments().await?;
                if !moving.is_empty() {
                    return Err(unmet!("{broker} lists moves of {}", moving.join(", ")));
                }
                let view = admin.metadata(None).await?;
                targets
                    .iter()
                    .try_for_each(|target| target.check(broker, &view))
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Asks `broker` to reassign partitions to the replicas in `targets`, then waits until the new replicas are in
    /// sync. Fails if either step exceeds the scenario's progress timeout, [`Self::progress_timeout`].
    pub async fn move_replicas(
        &self,
        broker: NodeId,
        targets: &[Placement],
    ) -> Result<(), ScenarioError> {
        self.start_moves(broker, targets).await?;
        self.wait_for_reassignments(broker, targets).await
    }
}

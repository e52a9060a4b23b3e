//! The conditions of a cluster that has started: its nodes know each other and serve clients.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_client::{Connection, http};
use chronik_model::{Invariant, NodeId};
use chronik_platform::host::HashSet;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};

use super::agreement;
use super::conditions::ANSWER_TIMEOUT;
use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{Event, History, StartCondition, TopicPartition};
use crate::workload::{Replica, write_probe};

/// Partition 0 of the topic that [`ScenarioRun::wait_until_usable`] creates. A [`TopicPartition`] contains the
/// topic's number in the history. This topic is not in the history, so `u32::MAX` stands for it.
const NOT_RECORDED: TopicPartition = TopicPartition(u32::MAX, 0);

/// The conditions that the last new cluster has not met, before any fault. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct KnownDefects(Arc<Mutex<HashSet<StartCondition>>>);

impl KnownDefects {
    fn lock(&self) -> MutexGuard<'_, HashSet<StartCondition>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScenarioRun {
    /// Waits until a new cluster is usable: its nodes list all brokers, agree on the controller, serve metrics,
    /// and replicate a record in a temporary topic.
    ///
    /// If one of these waits times out, records a failed check in the history and continues. Fails on any other error,
    /// for example if the topic cannot be created.
    pub(crate) async fn wait_until_usable(&self) -> Result<(), ScenarioError> {
        self.step("checking that the new cluster works");
        self.check_new_cluster(StartCondition::Brokers, self.wait_for_brokers())
            .await?;
        self.check_new_cluster(StartCondition::MetadataLeader, self.await_metadata_leader())
            .await?;
        let topic = self.create("formation", 1, &[]).await?;
        self.check_new_cluster(StartCondition::Replication, self.serves(&topic))
            .await?;
        self.check_new_cluster(StartCondition::Metrics, self.wait_for_metrics())
            .await?;
        self.check_new_cluster(StartCondition::TopicDeletion, self.delete_topic(&topic))
            .await
    }

    /// Waits for a condition of a new cluster; only briefly if the last cluster has not met it.
    async fn check_new_cluster(
        &self,
        condition: StartCondition,
        wait: impl Future<Output = Result<(), ScenarioError>>,
    ) -> Result<(), ScenarioError> {
        let defects = &self.plan.known_defects;
        let began = self.now();
        let limit = if defects.lock().contains(&condition) {
            self.timeout()
        } else {
            Duration::MAX
        };
        let Ok(result) = tokio::time::timeout(limit, wait).await else {
            self.record(Event::KnownDefect { condition });
            self.record_unchecked(
                condition.description(),
                "it failed in an earlier run, so this one did not wait for it".into(),
            );
            return Ok(());
        };
        let excuse = self
            .context
            .recorder
            .with_history(|history| history.excuse_for_deadline(&(began..self.now())));
        if result.is_err() && excuse.is_none() {
            defects.lock().insert(condition);
        } else {
            defects.lock().remove(&condition);
        }
        self.expect_in_time(result)
    }

    /// How long a replica may return no records. It is short if this cluster and the last one did not replicate.
    pub(super) fn replica_timeout(&self) -> Duration {
        if self
            .context
            .recorder
            .with_history(History::has_known_replication_defect)
        {
            self.timeout()
        } else {
            self.progress_timeout()
        }
    }

    async fn serves(&self, topic: &str) -> Result<(), ScenarioError> {
        let view = self.wait_poll_until_synced(topic, 1).await?;
        let partition = view
            .topic(topic)
            .and_then(|topic| topic.partition(0))
            .expect("it was just seen to be in sync");
        poll_until(
            "a write with acks=all is acked",
            self.progress_timeout(),
            async || {
                write_probe(
                    &self.context,
                    topic,
                    partition.leader.ok_or("it has no leader")?,
                )
                .await
            },
        )
        .await?;
        let file = self.plan.engine.file();
        let is_leader_only = file.is_some_and(|file| {
            file.not_applicable
                .contains_key(&Invariant::ReplicasConverge)
        });
        let readable = partition
            .replicas
            .iter()
            .filter(|node| !is_leader_only || Some(**node) == partition.leader);
        poll_until(
            "replicas return the record",
            self.progress_timeout(),
            async || {
                for node in readable.clone() {
                    let replica = Replica {
                        context: &self.context,
                        node: *node,
                        topic,
                        partition: NOT_RECORDED,
                    };
                    let read = replica.read(0..1, self.progress_timeout()).await;
                    read.unread
                        .map(|why| unmet!("{node}: {why}"))
                        .map_or(Ok(()), Err)?;
                }
                Ok(())
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until all nodes report the same cluster id and advertise reachable broker addresses. Fails on a timeout.
    pub(crate) async fn wait_for_addresses(&self) -> Result<(), ScenarioError> {
        poll_until(
            "every node lists the right addresses",
            self.progress_timeout(),
            async || {
                let views = self.fetch_metadata().await?;
                for (node, addr) in agreement::addresses_to_probe(&views, &self.context.brokers)? {
                    let connected = Connection::open(&addr, self.timeout()).await;
                    connected.map_err(|error| {
                        unmet!("{node} lists an address that does not work: {error}")
                    })?;
                }
                Ok(())
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until every broker lists all brokers in its Metadata response. Fails on a timeout.
    pub async fn wait_for_brokers(&self) -> Result<(), ScenarioError> {
        poll_until(
            "every broker lists all brokers",
            self.progress_timeout(),
            async || {
                let nodes = self.nodes();
                for (node, view) in self.fetch_metadata().await? {
                    let listed: Vec<_> = view.brokers.iter().map(|broker| broker.id).collect();
                    if listed != nodes {
                        return Err(unmet!("{node} lists {listed:?}"));
                    }
                }
                Ok(())
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until all nodes report the same leader of the metadata Raft group. Fails on a timeout.
    ///
    /// Reads each node's status, because the controller id in a Kafka Metadata response may name any broker (KIP-590).
    pub(crate) async fn await_metadata_leader(&self) -> Result<(), ScenarioError> {
        poll_until(
            "the metadata has one leader",
            self.progress_timeout(),
            async || self.same_leader().await,
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Returns the leader of the metadata Raft group, as reported by the cluster's first node. Waits until that node
    /// knows a leader, and fails on a timeout.
    pub async fn metadata_leader(&self) -> Result<NodeId, ScenarioError> {
        poll_until(
            "the metadata has a leader",
            self.progress_timeout(),
            async || {
                let nodes = self.node_statuses().await?;
                nodes
                    .first()
                    .and_then(|node| node.metadata.leader)
                    .ok_or_else(|| unmet!("the first node reports none"))
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    async fn same_leader(&self) -> Result<(), Unmet> {
        let nodes = self.node_statuses().await?;
        let leaders: Vec<_> = nodes
            .iter()
            .map(|node| (node.node, node.metadata.leader))
            .collect();
        let first = leaders.first().map(|(_, leader)| *leader);
        let agree = leaders
            .iter()
            .all(|(_, leader)| leader.is_some() && Some(*leader) == first);
        if agree {
            return Ok(());
        }
        Err(unmet!("the nodes report {leaders:?}"))
    }

    /// Waits until every node serves `/metrics`. Fails on a timeout.
    pub(crate) async fn wait_for_metrics(&self) -> Result<(), ScenarioError> {
        poll_until(
            "every metrics port answers",
            self.progress_timeout(),
            async || {
                for (node, addr) in &self.cluster.metrics {
                    let answer = http::get(*addr, "/metrics", ANSWER_TIMEOUT).await;
                    let (code, body) = answer.map_err(|error| unmet!("{node}: {error}"))?;
                    if code != 200 || body.is_empty() {
                        return Err(unmet!("{node} answers {code} with {} bytes", body.len()));
                    }
                }
                Ok(())
            },
        )
        .await
        .map_err(ScenarioError::from)
    }
}

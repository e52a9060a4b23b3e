//! Waits until the nodes meet a condition, for example that the cluster is usable, or that all
//! replicas are complete. Scenarios that damage several disks wait for complete replicas in
//! between, so that a majority of the replicas stays intact.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_client::admin::{self, ClusterView};
use chronik_client::http;
use chronik_model::{NodeId, NodeStatus, PartitionStatus, ReplicaRole, TopicId};
use chronik_supervisor::has_all_kinds;
use chronik_supervisor::wait::{Unmet, poll_until, poll_until_sync, unmet};

use super::agreement;
use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{ClientKind, Event, LogEnd, TopicPartition};
use crate::metrics::REJOINED;
use crate::workload::{LoadTopic, Replica, Workload};

/// Time limit for replicas to appear and become complete, and for a node to seal a segment.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the expiry of old records. The load must fill several segments first.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(40);
/// Bytes of a small segment, see `SMALL_SEGMENTS`.
const SMALL_SEGMENT: usize = 1 << 20;
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Identifies a partition; a topic that is created again has a new id.
type PartitionKey = (TopicId, u32);

impl ScenarioRun {
    /// Waits until a restarted node has caught up with every leader and is in every ISR again. Fails if a
    /// partition takes longer than [`Self::progress_timeout`].
    pub(crate) async fn wait_for_rejoin(&self, node: NodeId) -> Result<(), ScenarioError> {
        self.step("waiting for the node to catch up");
        for topic in &self.topics {
            for partition in topic.all_partitions() {
                let caught_up = poll_until(
                    "a restarted node catches up",
                    self.progress_timeout(),
                    async || self.caught_up(node, &topic.name, partition).await,
                );
                for end in caught_up.await? {
                    self.record(Event::LogEnd(end));
                }
            }
        }
        self.record_milestone(REJOINED, Some(node));
        Ok(())
    }

    async fn caught_up(
        &self,
        node: NodeId,
        topic: &str,
        partition: TopicPartition,
    ) -> Result<[LogEnd; 2], Unmet> {
        let leader = self
            .context
            .leaders
            .leader_of(partition)
            .ok_or("no leader is known")?;
        let addr = self.context.brokers[&leader].clone();
        let view = admin::metadata(&addr, Some(&[topic]), self.timeout()).await?;
        let isr = view
            .topic(topic)
            .and_then(|topic| topic.partition(partition.1))
            .map_or(&[][..], |partition| &partition.isr);
        if !isr.contains(&node) {
            return Err(unmet!("the ISR of partition {} is {isr:?}", partition.1));
        }
        // Read the leader's log end first: the node must have all records below that offset.
        let led = self.high_watermark(leader, topic, partition).await?;
        let own = self.high_watermark(node, topic, partition).await?;
        if own.end < led.end {
            return Err(unmet!("{node} is at {}, {leader} at {}", own.end, led.end));
        }
        Ok([led, own])
    }

    /// Waits until every replica, also of internal topics, is in sync and has all records that were committed at the
    /// time of the call. Fails on a timeout.
    pub(crate) async fn await_full_replication(&self) -> Result<(), ScenarioError> {
        self.step("waiting until all replicas are complete");
        let mut goal = BTreeMap::new();
        poll_until(
            "every replica is complete",
            COMPLETION_TIMEOUT,
            async || {
                let nodes = self.node_statuses().await?;
                if goal.is_empty() {
                    goal = high_watermarks(&nodes);
                }
                nodes.iter().try_for_each(|node| is_complete(node, &goal))
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits until `node` has a non-empty file of every kind that a disk fault can damage, including a sealed log
    /// segment. Fails on a timeout, or for an external cluster, whose files are not accessible.
    pub(crate) async fn wait_for_files(&mut self, node: NodeId) -> Result<(), ScenarioError> {
        self.step("waiting for a sealed segment");
        let dir = self.nemesis()?.dir()?.node_data(node);
        self.wait_for_volume(
            "the node has files of every class",
            COMPLETION_TIMEOUT,
            async || match has_all_kinds(&dir) {
                Ok(true) => Ok(()),
                Ok(false) => Err(unmet!("{node} has not sealed a segment")),
                Err(error) => Err(Unmet::observed(error)),
            },
        )
        .await
    }

    /// Waits until `node` returns an intact record for every acked offset of `topic`. Fails on a timeout.
    pub(crate) async fn wait_until_intact(
        &self,
        node: NodeId,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("reading the repaired replicas");
        for partition in topic.all_partitions() {
            let goal = self.acked_end(partition);
            let replica = Replica {
                context: &self.context,
                node,
                topic: &topic.name,
                partition,
            };
            poll_until(
                "a repaired replica is intact",
                self.progress_timeout(),
                async || {
                    let read = replica.read(0..goal, self.timeout()).await;
                    let intact: i64 = read.records.values.iter().map(|run| i64::from(run.2)).sum();
                    let why = read
                        .unread
                        .as_deref()
                        .unwrap_or("the others are damaged or missing");
                    let name = format!("{}-{}", topic.name, partition.1);
                    let last =
                        || unmet!("{node} returns {intact} of {goal} records of {name}: {why}");
                    (intact >= goal).then_some(()).ok_or_else(last)
                },
            )
            .await?;
        }
        Ok(())
    }

    /// Sets up an open transaction whose records lie in a closed log segment. Tells the test client that processes
    /// `input` into `output` to keep a transaction open, then waits until another segment's worth of records is acked
    /// on partition 0 of `output`. Fails on a timeout.
    ///
    /// Call [`Self::abort_open_transactions`] to abort the transaction.
    pub(crate) async fn keep_transaction_open(
        &mut self,
        input: &LoadTopic,
        output: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("waiting for a sealed segment with an open transaction");
        let input = TopicPartition(input.number, 0);
        let partition = TopicPartition(output.number, 0);
        let blocked = self.allow_stalls("a transaction on partition 0 is kept open on purpose");
        self.blocked = Some(blocked.restrict_to(&[
            (ClientKind::GroupReads, input),
            (ClientKind::GroupCommits, input),
            (ClientKind::ReadCommitted, partition),
        ]));
        let own = |workload: &&Workload| workload.topic == output.number;
        for workload in self.workloads.iter().filter(own) {
            workload.keep_transaction_open();
            poll_until_sync("a transaction is open", self.progress_timeout(), || {
                let is_open = workload.has_open_transaction();
                is_open.then_some(()).ok_or_else(|| unmet!("none is"))
            })
            .await?;
        }
        let goal = self.acked_end(partition) + (SMALL_SEGMENT / self.plan.size) as i64;
        self.wait_for_volume("a segment is sealed", self.progress_timeout(), async || {
            let end = self.acked_end(partition);
            let last = || unmet!("the last acked record has offset {}", end - 1);
            (end > goal).then_some(()).ok_or_else(last)
        })
        .await
    }

    /// Tells the test clients to abort the transactions that [`Self::keep_transaction_open`] made them keep open. Does
    /// not wait for the aborts.
    pub(crate) fn abort_open_transactions(&mut self) {
        self.workloads
            .iter()
            .for_each(Workload::abort_open_transaction);
        self.blocked = None;
    }

    /// Waits until retention has advanced the log start offset of every replica of the topic. Fails on a timeout.
    pub(crate) async fn wait_for_retention(&self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        self.step("waiting until old records expire");
        self.wait_for_volume("old records expire", EXPIRY_TIMEOUT, async || {
            let nodes = self.node_statuses().await?;
            let whole = nodes
                .iter()
                .flat_map(|node| &node.partitions)
                .filter(|partition| partition.topic == *topic.name)
                .find(|partition| partition.log_start == 0);
            whole.map_or(Ok(()), |whole| {
                let partition = whole.partition;
                let end = whole.log_end;
                Err(unmet!("partition {partition} has offsets 0 to {end}"))
            })
        })
        .await
    }

    /// Waits until each of these nodes has a replica of every partition of a topic. The replicas may still lack
    /// records. Fails on a timeout.
    pub(crate) async fn wait_until_hosted(
        &self,
        nodes: &[NodeId],
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("waiting until the nodes have their replicas");
        poll_until(
            "restarted nodes have their replicas",
            COMPLETION_TIMEOUT,
            async || {
                let partitions = self.partitions_of(nodes, topic).await?;
                match nodes.len() * topic.partitions as usize {
                    all if partitions.len() >= all => Ok(()),
                    all => Err(unmet!("there are {} of {all} replicas", partitions.len())),
                }
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Returns the log start offset of a partition's replica on `node`. If this scenario lets no records expire, that
    /// is always 0. Otherwise queries the node's `/status` endpoint, and fails if the node does not respond or has no
    /// such replica.
    pub async fn log_start(&self, node: NodeId, topic: &str, partition: u32) -> Result<i64, Unmet> {
        let recorder = &self.context.recorder;
        let keeps = recorder.with_history(|history| history.header.minimum.keeps);
        if keeps.is_none() {
            return Ok(0);
        }
        let status = node_status(node, self.cluster.metrics[&node]).await?;
        let own = status
            .partitions
            .iter()
            .find(|own| own.topic == topic && own.partition == partition);
        let missing = || unmet!("{node} has no replica of {topic}-{partition}");
        own.map(|own| own.log_start).ok_or_else(missing)
    }

    /// Checks that all replicas of `topic` on `nodes` are still behind: each must be missing at least one acked record.
    /// Fails if a replica has caught up, or if a node's status cannot be read.
    pub(crate) async fn check_replicas_behind(
        &self,
        nodes: &[NodeId],
        topic: &LoadTopic,
    ) -> Result<(), Unmet> {
        for replica in self.partitions_of(nodes, topic).await? {
            let partition = TopicPartition(topic.number, replica.partition);
            if replica.log_end >= self.acked_end(partition) {
                return Err(unmet!("a replica of {partition:?} was already complete"));
            }
        }
        Ok(())
    }

    /// The replicas of a topic on the given nodes.
    async fn partitions_of(
        &self,
        nodes: &[NodeId],
        topic: &LoadTopic,
    ) -> Result<Vec<PartitionStatus>, Unmet> {
        let mut found = Vec::new();
        for node in nodes {
            let status = node_status(*node, self.cluster.metrics[node]).await?;
            let own = status.partitions.into_iter();
            found.extend(own.filter(|partition| partition.topic == *topic.name));
        }
        Ok(found)
    }

    /// Waits until `node` has left the ISR of every partition of `topic`. Use it for a node that runs but cannot
    /// append, for example because its disk is full. Fails on a timeout.
    pub(crate) async fn wait_until_lagging(
        &self,
        node: NodeId,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("waiting until the node falls behind");
        poll_until(
            "a full node leaves the ISR",
            self.progress_timeout(),
            async || {
                for (_, view) in self.fetch_metadata().await? {
                    let topic = view.topic(&topic.name).ok_or("the topic is missing")?;
                    let mut partitions = topic.partitions.iter();
                    if let Some(synced) = partitions.find(|one| one.isr.contains(&node)) {
                        return Err(unmet!("the ISR of a partition is {:?}", synced.isr));
                    }
                }
                Ok(())
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Each node's `/status`. Fails if a node gives no valid response in time.
    pub async fn node_statuses(&self) -> Result<Vec<NodeStatus>, Unmet> {
        let statuses = self
            .cluster
            .metrics
            .iter()
            .map(|(node, addr)| node_status(*node, *addr));
        futures::future::try_join_all(statuses).await
    }
}

/// A node's `/status`. Fails if it gives no valid response in time.
pub(super) async fn node_status(node: NodeId, addr: SocketAddr) -> Result<NodeStatus, Unmet> {
    let answer = http::get(addr, "/status", ANSWER_TIMEOUT).await;
    let (_, body) = answer.map_err(|error| unmet!("{node}: {error}"))?;
    serde_json::from_slice(&body).map_err(|error| unmet!("{node}: {error}"))
}

fn high_watermarks(nodes: &[NodeStatus]) -> BTreeMap<PartitionKey, i64> {
    let mut highest = BTreeMap::new();
    for partition in nodes.iter().flat_map(|node| &node.partitions) {
        let key = (partition.topic_id, partition.partition);
        let known = highest.entry(key).or_insert(0);
        *known = partition.high_watermark.max(*known);
    }
    highest
}

fn is_complete(node: &NodeStatus, goal: &BTreeMap<PartitionKey, i64>) -> Result<(), Unmet> {
    if let Some(reason) = &node.not_ready_reason {
        return Err(unmet!("{} is not ready: {reason}", node.node));
    }
    for partition in &node.partitions {
        let key = (partition.topic_id, partition.partition);
        let behind = goal.get(&key).is_some_and(|goal| partition.log_end < *goal);
        let out_of_sync = partition.isr.len() < partition.replicas.len();
        if behind || out_of_sync || partition.role == ReplicaRole::Repairing {
            return Err(unmet!(
                "{}, {}-{}: {:?}, log end {}, in sync {:?}",
                node.node,
                partition.topic,
                partition.partition,
                partition.role,
                partition.log_end,
                partition.isr
            ));
        }
    }
    Ok(())
}

impl ScenarioRun {
    /// Waits until all nodes report the same leader and a complete ISR for each of the `partition_count` partitions of
    /// `topic`, and returns that metadata. Fails on a timeout.
    pub(crate) async fn wait_poll_until_synced(
        &self,
        topic: &str,
        partition_count: u32,
    ) -> Result<ClusterView, ScenarioError> {
        let in_sync = async || {
            let mut views = self.fetch_metadata().await?;
            agreement::check_in_sync(&views, topic, partition_count)?;
            views
                .pop()
                .map(|(_, view)| view)
                .ok_or_else(|| unmet!("the cluster has no nodes"))
        };
        poll_until(
            "all replicas are in sync again",
            self.progress_timeout(),
            in_sync,
        )
        .await
        .map_err(ScenarioError::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One replica of a partition with two replicas.
    fn replica(node: u64, role: &str, log_end: i64, isr: &[u64]) -> NodeStatus {
        let partition = serde_json::json!({
            "topic": "t", "topic_id": "00000000-0000-0000-0000-000000000001", "partition": 0,
            "role": role, "leader": 1, "term": 1, "replicas": [1, 2], "isr": isr,
            "log_start": 0, "log_end": log_end, "high_watermark": log_end, "voters": [1, 2],
        });
        let status = serde_json::json!({
            "node": node, "cluster_id": "00000000-0000-0000-0000-000000000002", "boot": 1,
            "uptime_ms": 1, "ready": true, "not_ready_reason": null, "leaving": false,
            "metadata": {"leader": 1, "term": 1, "applied": 1, "topics": 1, "log_start": 0},
            "links": [], "partitions": [partition],
            "disk_full": false, "stuck": [], "retries": [], "losses": [],
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn a_replica_counts_as_caught_up_once_it_has_all_committed_records() {
        let leader = replica(1, "leader", 10, &[1, 2]);
        let goal = high_watermarks(&[leader, replica(2, "follower", 4, &[1, 2])]);
        let says = |replica: NodeStatus| is_complete(&replica, &goal).map_err(drop);
        assert_eq!(says(replica(2, "follower", 10, &[1, 2])), Ok(()));
        for incomplete in [
            replica(2, "follower", 9, &[1, 2]),
            replica(2, "repairing", 10, &[1, 2]),
            replica(2, "follower", 10, &[1]),
        ] {
            assert!(says(incomplete.clone()).is_err(), "{incomplete:?}");
        }
    }
}

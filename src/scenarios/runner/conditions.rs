//! Waits until the nodes meet a condition, for example that the cluster is usable, or that all
//! replicas are complete. Scenarios that damage several disks wait for complete replicas in
//! between, so that a majority of the replicas stays intact.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::agreement;
use super::scenario_run::ScenarioRun;
use crate::client::admin::ClusterView;
use crate::client::{Connection, http};
use crate::model::{Invariant, NodeId, NodeStatus, PartitionStatus, ReplicaRole, TopicId};
use crate::scenarios::error::{ScenarioError, Unmet, unmet, until, until_now};
use crate::scenarios::history::{ClientKind, TopicPartition};
use crate::scenarios::workload::{LoadTopic, Replica, Workload, write_probe};
use crate::supervisor::has_all_classes;

/// Time limit for replicas to appear and become complete, and for a node to seal a segment.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the expiry of old records. The load must fill several segments first.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(40);
/// Bytes of a small segment, see `SMALL_SEGMENTS`.
const SMALL_SEGMENT: usize = 1 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Partition 0 of the topic that [`ScenarioRun::wait_until_usable`] creates. A [`TopicPartition`] contains the
/// topic's number in the history. This topic is not in the history, so `u32::MAX` stands for it.
const NOT_RECORDED: TopicPartition = TopicPartition(u32::MAX, 0);

/// Identifies a partition; a topic that is created again has a new id.
type PartitionKey = (TopicId, u32);

impl ScenarioRun {
    /// Waits until every replica, also of internal topics, is in sync and has all records that were committed at the
    /// time of the call. Fails on a timeout.
    pub async fn all_complete(&self) -> Result<(), ScenarioError> {
        self.step("waiting until all replicas are complete");
        let mut goal = BTreeMap::new();
        until(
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
    }

    /// Waits until `node` has a non-empty file of every kind that a disk fault can damage, including a sealed log
    /// segment. Fails on a timeout, or for an external cluster, whose files are not accessible.
    pub async fn has_all_files(&mut self, node: NodeId) -> Result<(), ScenarioError> {
        self.step("waiting for a sealed segment");
        let dir = self.nemesis()?.handle()?.dir().node_data(node);
        until_now(
            "the node has files of every class",
            COMPLETION_TIMEOUT,
            || match has_all_classes(&dir) {
                Ok(true) => Ok(()),
                Ok(false) => Err(unmet!("{node} has not sealed a segment")),
                Err(error) => Err(Unmet::observed(error)),
            },
        )
        .await
    }

    /// Waits until `node` returns an intact record for every acked offset of `topic`. Fails on a timeout.
    pub async fn returns_intact_records(
        &self,
        node: NodeId,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("reading the repaired replicas");
        for partition in topic.all() {
            let goal = self.acked_end(partition);
            let replica = Replica {
                context: &self.context,
                node,
                topic: &topic.name,
                partition,
            };
            until("a repaired replica is intact", self.limit(), async || {
                let read = replica.read(0..goal, self.timeout()).await;
                let intact: i64 = read.records.values.iter().map(|run| i64::from(run.2)).sum();
                let why = read
                    .unread
                    .as_deref()
                    .unwrap_or("the others are damaged or missing");
                let name = format!("{}-{}", topic.name, partition.1);
                let last = || unmet!("{node} returns {intact} of {goal} records of {name}: {why}");
                (intact >= goal).then_some(()).ok_or_else(last)
            })
            .await?;
        }
        Ok(())
    }

    /// Sets up an open transaction whose records lie in a closed log segment. Tells the test client that processes
    /// `input` into `output` to keep a transaction open, then waits until another segment's worth of records is acked
    /// on partition 0 of `output`. Fails on a timeout.
    ///
    /// Call [`Self::end_transactions`] to abort the transaction.
    pub async fn keep_transaction_open(
        &mut self,
        input: &LoadTopic,
        output: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("waiting for a sealed segment with an open transaction");
        let (input, partition) = (
            TopicPartition(input.number, 0),
            TopicPartition(output.number, 0),
        );
        let blocked = self.except_gaps("a transaction on partition 0 is kept open on purpose");
        self.blocked = Some(blocked.only(&[
            (ClientKind::GroupReads, input),
            (ClientKind::GroupCommits, input),
            (ClientKind::ReadCommitted, partition),
        ]));
        let own = |workload: &&Workload| workload.topic == output.number;
        for workload in self.workloads.iter().filter(own) {
            workload.keep_transaction_open();
            until_now("a transaction is open", self.limit(), || {
                let is_open = workload.has_open_transaction();
                is_open.then_some(()).ok_or_else(|| unmet!("none is"))
            })
            .await?;
        }
        let goal = self.acked_end(partition) + (SMALL_SEGMENT / self.plan.size) as i64;
        until_now("a segment is sealed", self.limit(), || {
            let end = self.acked_end(partition);
            let last = || unmet!("the last acked record has offset {}", end - 1);
            (end > goal).then_some(()).ok_or_else(last)
        })
        .await
    }

    /// Tells the test clients to abort the transactions that [`Self::keep_transaction_open`] made them keep open. Does
    /// not wait for the aborts.
    pub fn end_transactions(&mut self) {
        self.workloads.iter().for_each(Workload::end_transaction);
        self.blocked = None;
    }

    /// Waits until retention has advanced the log start offset of every replica of the topic. Fails on a timeout.
    pub async fn records_expire(&self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        self.step("waiting until old records expire");
        until("old records expire", EXPIRY_TIMEOUT, async || {
            let nodes = self.node_statuses().await?;
            let partitions = nodes.iter().flat_map(|node| &node.partitions);
            let mut own = partitions.filter(|partition| partition.topic == *topic.name);
            let whole = own.find(|partition| partition.log_start == 0);
            whole.map_or(Ok(()), |whole| {
                let (partition, end) = (whole.partition, whole.log_end);
                Err(unmet!("partition {partition} has offsets 0 to {end}"))
            })
        })
        .await
    }

    /// Waits until each of these nodes has a replica of every partition of a topic. The replicas may still lack
    /// records. Fails on a timeout.
    pub async fn hosted_by(
        &self,
        nodes: &[NodeId],
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("waiting until the nodes have their replicas");
        until(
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
        let mut partitions = status.partitions.iter();
        let own = partitions.find(|own| own.topic == topic && own.partition == partition);
        let missing = || unmet!("{node} has no replica of {topic}-{partition}");
        own.map(|own| own.log_start).ok_or_else(missing)
    }

    /// Checks that all replicas of `topic` on `nodes` are still behind: each must be missing at least one acked record.
    /// Fails if a replica has caught up, or if a node's status cannot be read.
    pub async fn lack_records(&self, nodes: &[NodeId], topic: &LoadTopic) -> Result<(), Unmet> {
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
    pub async fn falls_behind(&self, node: NodeId, topic: &LoadTopic) -> Result<(), ScenarioError> {
        self.step("waiting until the node falls behind");
        until("a full node leaves the ISR", self.limit(), async || {
            for (_, view) in self.views().await? {
                let topic = view.topic(&topic.name).ok_or("the topic is missing")?;
                let mut partitions = topic.partitions.iter();
                if let Some(synced) = partitions.find(|one| one.isr.contains(&node)) {
                    return Err(unmet!("the ISR of a partition is {:?}", synced.isr));
                }
            }
            Ok(())
        })
        .await
    }

    /// Each node's `/status`. Fails if a node gives no valid response in time.
    pub async fn node_statuses(&self) -> Result<Vec<NodeStatus>, Unmet> {
        let nodes = self.cluster.metrics.iter();
        let statuses = nodes.map(|(node, addr)| node_status(*node, *addr));
        futures::future::try_join_all(statuses).await
    }
}

/// A node's `/status`. Fails if it gives no valid response in time.
pub async fn node_status(node: NodeId, addr: SocketAddr) -> Result<NodeStatus, Unmet> {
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
    /// Waits until a new cluster is usable: its nodes list all brokers, agree on the metadata leader, serve metrics,
    /// and replicate a record in a temporary topic.
    ///
    /// If one of these waits times out, records a failed check in the history and continues. Fails on any other error,
    /// for example if the topic cannot be created.
    pub async fn wait_until_usable(&self) -> Result<(), ScenarioError> {
        self.step("trying the new cluster");
        self.expect_in_time(self.all_listed().await)?;
        self.expect_in_time(self.metadata_has_leader().await)?;
        let topic = self.create("formation", 1, &[]).await?;
        self.expect_in_time(self.serves(&topic).await)?;
        self.expect_in_time(self.metrics_answer().await)?;
        self.expect_in_time(self.remove(&topic).await)
    }

    async fn serves(&self, topic: &str) -> Result<(), ScenarioError> {
        let view = self.in_sync(topic, 1).await?;
        let partition = view.topic(topic).and_then(|topic| topic.partition(0));
        let partition = partition.expect("it was just seen to be in sync");
        until("a write with acks=all is acked", self.limit(), async || {
            write_probe(
                &self.context,
                topic,
                partition.leader.ok_or("it has no leader")?,
            )
            .await
        })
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
        until("replicas return the record", self.limit(), async || {
            for node in readable.clone() {
                let replica = Replica {
                    context: &self.context,
                    node: *node,
                    topic,
                    partition: NOT_RECORDED,
                };
                let read = replica.read(0..1, self.limit()).await;
                let unread = read.unread.map(|why| unmet!("{node}: {why}"));
                unread.map_or(Ok(()), Err)?;
            }
            Ok(())
        })
        .await
    }

    /// Waits until all nodes report the same leader and a complete ISR for each partition of `topic`, and returns that
    /// metadata. `partitions` is the expected partition count. Fails on a timeout.
    pub async fn in_sync(
        &self,
        topic: &str,
        partitions: u32,
    ) -> Result<ClusterView, ScenarioError> {
        let in_sync = async || {
            let mut views = self.views().await?;
            agreement::in_sync(&views, topic, partitions)?;
            let last = views.pop().map(|(_, view)| view);
            last.ok_or_else(|| unmet!("the cluster has no nodes"))
        };
        until("all replicas are in sync again", self.limit(), in_sync).await
    }

    /// Waits until all nodes report the same cluster id and advertise reachable broker addresses. Fails on a timeout.
    pub async fn addresses_work(&self) -> Result<(), ScenarioError> {
        until(
            "every node lists the right addresses",
            self.limit(),
            async || {
                let views = self.views().await?;
                for (node, addr) in agreement::other_addresses(&views, &self.context.brokers)? {
                    let connected = Connection::open(addr, self.timeout()).await;
                    connected.map_err(|error| {
                        unmet!("{node} lists an address that does not work: {error}")
                    })?;
                }
                Ok(())
            },
        )
        .await
    }

    /// Waits until every broker lists all brokers in its Metadata response. Fails on a timeout.
    pub async fn all_listed(&self) -> Result<(), ScenarioError> {
        until("every broker lists all brokers", self.limit(), async || {
            let nodes = self.nodes();
            for (node, view) in self.views().await? {
                let listed: Vec<_> = view.brokers.iter().map(|broker| broker.id).collect();
                if listed != nodes {
                    return Err(unmet!("{node} lists {listed:?}"));
                }
            }
            Ok(())
        })
        .await
    }

    /// Waits until all nodes report the same leader of the metadata Raft group. Fails on a timeout.
    ///
    /// Reads each node's status, because the controller id in a Kafka Metadata response may name any broker (KIP-590).
    pub async fn metadata_has_leader(&self) -> Result<(), ScenarioError> {
        until("the metadata has one leader", self.limit(), async || {
            self.same_leader().await
        })
        .await
    }

    /// Returns the leader of the metadata Raft group, as reported by the cluster's first node. Waits until that node
    /// knows a leader, and fails on a timeout.
    pub async fn metadata_leader(&self) -> Result<NodeId, ScenarioError> {
        until("the metadata has a leader", self.limit(), async || {
            let nodes = self.node_statuses().await?;
            let leader = nodes.first().and_then(|node| node.metadata.leader);
            leader.ok_or_else(|| unmet!("the first node reports none"))
        })
        .await
    }

    async fn same_leader(&self) -> Result<(), Unmet> {
        let nodes = self.node_statuses().await?;
        let leaders = nodes.iter().map(|node| (node.node, node.metadata.leader));
        let leaders: Vec<_> = leaders.collect();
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
    pub async fn metrics_answer(&self) -> Result<(), ScenarioError> {
        until("every metrics port answers", self.limit(), async || {
            for (node, addr) in &self.cluster.metrics {
                let answer = http::get(*addr, "/metrics", ANSWER_TIMEOUT).await;
                let (code, body) = answer.map_err(|error| unmet!("{node}: {error}"))?;
                if code != 200 || body.is_empty() {
                    return Err(unmet!("{node} answers {code} with {} bytes", body.len()));
                }
            }
            Ok(())
        })
        .await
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
            "log_start": 0, "log_end": log_end, "high_watermark": log_end,
        });
        let status = serde_json::json!({
            "node": node, "cluster_id": "00000000-0000-0000-0000-000000000002", "boot": 1,
            "uptime_ms": 1, "ready": true, "not_ready_reason": null, "leaving": false,
            "metadata": {"leader": 1, "term": 1, "applied": 1, "topics": 1},
            "links": [], "partitions": [partition],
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

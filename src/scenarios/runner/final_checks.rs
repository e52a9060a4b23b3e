//! The final checks of every scenario: new clients read every replica, every node's metadata and
//! every group's committed offsets. Scenarios that test search also search for all records.

use std::time::Duration;

use chronik_client::admin::ClusterView;
use chronik_model::NodeId;
use chronik_supervisor::wait::{poll_until, unmet};
use futures::future::join_all;
use tokio::time::Instant;

use super::agreement::{addresses_to_probe, check_same_topic};
use super::moves::Placement;
use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{Event, History, ReadAnswer, TopicPartition};
use crate::workload::{
    LoadTopic, Replica, Searcher, Workload, abort, committed_offsets, group_of, metadata_event,
};

/// How long a log end has to stay the same before replicas are compared.
const STABLE_FOR: Duration = Duration::from_millis(100);

impl ScenarioRun {
    /// Stops the workload, then records the final replica contents, committed offsets and metadata for the checker.
    /// Fails if the replicas do not get in sync in time, or if reading log ends or committed offsets times out.
    pub(crate) async fn run_final_checks(&mut self) -> Result<(), ScenarioError> {
        self.end_all_load().await?;
        self.record_all_healed();
        for topic in self.remaining_topics() {
            self.wait_poll_until_synced(&topic.name, topic.partitions)
                .await?;
            self.read_replicas(&topic).await?;
            self.expect_in_time(self.metadata_by_name_agrees(&topic.name).await)?;
        }
        self.expect_in_time(self.wait_for_addresses().await)?;
        self.read_committed().await
    }

    /// Ends the faults and the load of a scenario that cannot go on, and records the replicas and the metadata that can
    /// be read. Errors are ignored, because the checker notices what is missing.
    pub(crate) async fn heal_and_read_cluster(&mut self) {
        self.step("reading what is left");
        let have_faults_ended = match &mut self.nemesis {
            Some(nemesis) => nemesis.heal_all().await.is_empty(),
            None => true,
        };
        // Another such event would devalue the replicas that were read already.
        if have_faults_ended && !self.context.recorder.with_history(is_healed) {
            self.record_all_healed();
        }
        join_all(self.workloads.drain(..).map(Workload::end)).await;
        let topics = self.remaining_topics();
        let reads = topics.iter().flat_map(|topic| {
            topic
                .all_partitions()
                .map(|partition| self.read_without_leader(topic, partition))
        });
        join_all(reads).await;
        if have_faults_ended {
            drop(self.record_final_metadata().await);
        }
    }

    /// Reads the replicas of a partition that may have no leader, up to the highest offset that a client was given.
    async fn read_without_leader(&self, topic: &LoadTopic, partition: TopicPartition) {
        let recorder = &self.context.recorder;
        if recorder.with_history(|history| has_final_read(history, partition)) {
            return;
        }
        let mut nodes = recorder.with_history(|history| history.replicas_of(partition).to_vec());
        let is_in_place = self.restore_placement(topic, partition, &nodes).await;
        let ends = nodes
            .iter()
            .map(|node| self.high_watermark(*node, &topic.name, partition));
        let served: Vec<_> = join_all(ends).await.into_iter().flatten().collect();
        if !is_in_place {
            // The others may rightly have no replica.
            nodes = served.iter().map(|end| end.node).collect();
        }
        let seen = recorder.with_history(|history| highest_watermark(history, partition));
        let goal = served
            .iter()
            .map(|end| end.end)
            .chain(seen)
            .fold(self.required_end_offset(partition), i64::max);
        let reads = nodes
            .iter()
            .map(|node| self.read_replica(topic, (partition, *node, goal)));
        join_all(reads).await;
    }

    /// Moves the replicas back to `nodes` if the scenario moves this topic. Returns whether they are there.
    async fn restore_placement(
        &self,
        topic: &LoadTopic,
        partition: TopicPartition,
        nodes: &[NodeId],
    ) -> bool {
        let recorder = &self.context.recorder;
        if !recorder.with_history(|history| history.topics[topic.number as usize].moves) {
            return true;
        }
        let original = [Placement {
            topic: topic.name.to_string(),
            partition: partition.1,
            replicas: nodes.to_vec(),
        }];
        self.move_replicas(self.nodes()[0], &original).await.is_ok()
    }

    /// Waits until each node's Metadata for this topic matches its Metadata for all topics. The clients of
    /// a scenario request all topics; most real clients name theirs.
    async fn metadata_by_name_agrees(&self, topic: &str) -> Result<(), ScenarioError> {
        poll_until(
            "Metadata is the same for one topic and for all",
            self.progress_timeout(),
            async || {
                let names = [topic];
                let (all, one) =
                    tokio::try_join!(self.fetch_metadata(), self.views_of(Some(&names)))?;
                for ((node, all), (_, one)) in all.iter().zip(&one) {
                    if all.brokers != one.brokers {
                        return Err(unmet!("{node} lists other brokers with {topic} alone"));
                    }
                    if all.topic(topic) != one.topic(topic) {
                        return Err(unmet!("{node} describes {topic} in two ways"));
                    }
                }
                addresses_to_probe(&[all, one].concat(), &self.context.brokers).map(drop)
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// The topics that were not deleted.
    pub(crate) fn remaining_topics(&self) -> Vec<LoadTopic> {
        self.context.recorder.with_history(|history| {
            self.topics
                .iter()
                .filter(|topic| !history.is_deleted(topic.number))
                .cloned()
                .collect()
        })
    }

    /// Reads every replica of a topic concurrently, and records the results for the checker. Fails if a partition's end
    /// offset cannot be determined in time.
    pub(crate) async fn read_replicas(&self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        self.step("reading every replica");
        let mut wanted = Vec::new();
        for (partition, goal) in self.goals(topic).await? {
            let replicas = self.context.recorder.with_history(|history| {
                history
                    .replicas_of(partition)
                    .iter()
                    .map(|node| (partition, *node, goal))
                    .collect()
            });
            let replicas: Vec<_> = replicas;
            wanted.extend(replicas);
        }
        let reads = wanted
            .into_iter()
            .map(|wanted| self.read_replica(topic, wanted));
        join_all(reads).await;
        Ok(())
    }

    async fn read_replica(
        &self,
        topic: &LoadTopic,
        (partition, node, goal): (TopicPartition, NodeId, i64),
    ) {
        if !self.context.brokers.contains_key(&node) {
            return;
        }
        let replica = Replica {
            context: &self.context,
            node,
            topic: &topic.name,
            partition,
        };
        let mut deadline = Instant::now() + self.progress_timeout();
        loop {
            // If the node does not report its log start, read from offset 0.
            let start = self
                .log_start(node, &topic.name, partition.1)
                .await
                .unwrap_or(0);
            let read = replica.read(start..goal, self.replica_timeout()).await;
            // Retention excuses an incomplete read only if it has deleted the next record.
            let needed = read.unread.as_ref().map_or(start, |_| read.end);
            match self.log_start(node, &topic.name, partition.1).await {
                // Records expired during the read: read again.
                Ok(now) if now > needed => deadline = Instant::now() + self.progress_timeout(),
                Err(_) if Instant::now() <= deadline => {}
                _ => return self.record(Event::Replica(read)),
            }
            // The next read replaces this one, but its records must be correct, too.
            if read.records.count() > 0 {
                self.record(Event::Replica(read));
            }
        }
    }

    /// Reads every replica of a topic concurrently with `read_committed`, and records the results for the checker.
    /// Fails if a partition's end offset cannot be determined in time.
    pub(crate) async fn read_committed_records(
        &self,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.step("reading committed transactions");
        let mut reads = Vec::new();
        for (partition, goal) in self.goals(topic).await? {
            reads.extend(self.context.brokers.keys().map(|node| {
                let replica = Replica {
                    context: &self.context,
                    node: *node,
                    topic: &topic.name,
                    partition,
                };
                replica.read_stable(goal, self.progress_timeout())
            }));
        }
        for read in join_all(reads).await {
            self.record(Event::StableRead(read));
        }
        Ok(())
    }

    async fn goals(&self, topic: &LoadTopic) -> Result<Vec<(TopicPartition, i64)>, ScenarioError> {
        let goals = topic
            .all_partitions()
            .map(|partition| self.goal(topic, partition));
        let goals = futures::future::try_join_all(goals).await?;
        Ok(topic.all_partitions().zip(goals).collect())
    }

    /// The offset up to which replicas are read: the one after the last acked record, or the
    /// leader's log end if that is higher. Requests whose results are unknown may still append
    /// records, so this waits until the log end stays the same.
    async fn goal(
        &self,
        topic: &LoadTopic,
        partition: TopicPartition,
    ) -> Result<i64, ScenarioError> {
        let leader = self.wait_for_leader(partition).await?;
        let mut last = (None, Instant::now());
        let end = poll_until(
            "the log end stays the same",
            self.progress_timeout(),
            async || {
                let end = self.high_watermark(leader, &topic.name, partition).await?;
                self.record(Event::LogEnd(end.clone()));
                if last.0 != Some(end.end) {
                    last = (Some(end.end), Instant::now());
                }
                let is_stable = last.1.elapsed() >= STABLE_FOR;
                let growing = || unmet!("the log of {leader} still grows");
                is_stable.then_some(end).ok_or_else(growing)
            },
        );
        let end = end.await?;
        Ok(self.required_end_offset(partition).max(end.end))
    }

    /// Returns the offset that the partition's log must reach when the scenario ends: one past the last acked record,
    /// or 0 if there is none.
    ///
    /// If the scenario allows data loss, only records sent in the scenario's latest phase count, because a fault may
    /// have destroyed earlier ones.
    pub(crate) fn required_end_offset(&self, partition: TopicPartition) -> i64 {
        if self.plan.allowed_loss().is_none() {
            return self.acked_end(partition);
        }
        self.context.recorder.with_history(|history| {
            let since = history.phases.last().map_or_default(|mark| mark.at);
            history
                .attempts
                .iter()
                .filter(|attempt| attempt.partition == partition && attempt.sent >= since)
                .filter_map(|attempt| Some(attempt.acked_offset()? + i64::from(attempt.values.1)))
                .max()
                .unwrap_or(0)
        })
    }

    /// Asks every broker for the coordinator of each consumer group, and records the committed
    /// offsets that the coordinator returns. Skips groups that have not committed.
    async fn read_committed(&self) -> Result<(), ScenarioError> {
        for topic in self.remaining_topics() {
            let group = group_of(&topic);
            let has_committed = self.context.recorder.with_history(|history| {
                history.commits.iter().any(|commit| *commit.group == *group)
            });
            let brokers = self.context.brokers.values();
            for addr in brokers.filter(|_| has_committed) {
                let offsets = poll_until(
                    "a group's offsets are read",
                    self.progress_timeout(),
                    async || committed_offsets(&self.context.recorder, addr, &topic).await,
                );
                for committed in offsets.await? {
                    self.record(Event::Committed(committed));
                }
            }
        }
        Ok(())
    }

    /// Stops the background metadata polling, and records each node's final Metadata response in the run's history.
    /// Fails if a node does not respond in time.
    ///
    /// Waits for all nodes to report the same leaders and full ISRs. If that times out, the responses are recorded
    /// anyway, and the checker reports the differences.
    pub(crate) async fn record_final_metadata(&mut self) -> Result<(), ScenarioError> {
        abort(&mut self.observers).await;
        let alike = poll_until(
            "all nodes report the same metadata",
            self.progress_timeout(),
            async || {
                let views = self.fetch_metadata().await?;
                match differing(&views) {
                    None if is_degraded(&views, &self.topics) => {
                        Err(unmet!("a partition lacks a leader or a replica in sync"))
                    }
                    None => Ok(views),
                    Some(node) => Err(unmet!("{node} reports different metadata")),
                }
            },
        );
        // If the metadata still differs, record it anyway: the checker reports the differences.
        let views = match alike.await {
            Ok(views) => views,
            Err(_late) => {
                let what = "every node reports its metadata";
                poll_until(what, self.progress_timeout(), async || {
                    self.fetch_metadata().await
                })
                .await?
            }
        };
        for (node, view) in views {
            let seen = metadata_event(&self.context.recorder, node, &view);
            self.record(Event::Metadata(seen));
        }
        Ok(())
    }
}

fn has_final_read(history: &History, partition: TopicPartition) -> bool {
    history
        .replicas
        .iter()
        .any(|read| read.partition == partition && history.is_after_healing(read.began))
}

fn highest_watermark(history: &History, partition: TopicPartition) -> Option<i64> {
    let watermarks = history
        .reads
        .iter()
        .filter(|read| read.partition == partition)
        .filter_map(|read| match read.answer {
            ReadAnswer::Records { high_watermark, .. } => Some(high_watermark),
            ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => None,
        });
    watermarks.max()
}

fn is_healed(history: &History) -> bool {
    let mut faults = history.faults.iter();
    history
        .healed
        .is_some_and(|healed| faults.all(|fault| fault.began.at < healed))
}

/// Whether a partition of one of the scenario's topics has no leader, or a replica outside its ISR.
fn is_degraded(views: &[(NodeId, ClusterView)], own: &[LoadTopic]) -> bool {
    views
        .iter()
        .flat_map(|(_, view)| &view.topics)
        .filter(|topic| own.iter().any(|own| *own.name == *topic.name))
        .flat_map(|topic| &topic.partitions)
        .any(|one| one.leader.is_none() || one.isr.len() < one.replicas.len())
}

/// Returns a node whose brokers or topics differ from those of the first node, if there is one.
fn differing(views: &[(NodeId, ClusterView)]) -> Option<NodeId> {
    let (_, first) = views.first()?;
    let differs = |view: &ClusterView| {
        let mut topics = view.topics.iter().zip(&first.topics);
        view.brokers != first.brokers
            || view.topics.len() != first.topics.len()
            || topics.any(|(one, other)| check_same_topic(one, other).is_err())
    };
    views
        .iter()
        .find(|(_, view)| differs(view))
        .map(|(node, _)| *node)
}

impl ScenarioRun {
    /// Starts background clients that keep searching `topic`, one for each node. Fails if search is disabled in the
    /// cluster.
    pub(crate) fn start_searchers(&mut self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        let searchers = self.searchers(topic)?.into_iter();
        self.searchers = searchers.map(Searcher::run).collect();
        Ok(())
    }

    /// Searches for the newest records of every partition on one node, and records the hits for the checker.
    /// Fails if search is off.
    pub(crate) async fn search_newest(
        &self,
        topic: &LoadTopic,
        node: NodeId,
    ) -> Result<(), ScenarioError> {
        let searchers = self.searchers(topic)?;
        for searcher in searchers.iter().filter(|one| one.node == node) {
            searcher.read_newest().await;
        }
        Ok(())
    }

    /// Searches every node for all records of `topic`, and adds the hits to the history for the checker. Fails if
    /// search is disabled, or if looking up a partition's end offset times out.
    pub(crate) async fn search_all(
        &mut self,
        topic: &LoadTopic,
        search_timeout: Duration,
    ) -> Result<(), ScenarioError> {
        self.step("searching for every record");
        abort(&mut self.searchers).await;
        let deadline = Instant::now() + search_timeout;
        let searchers = self.searchers(topic)?;
        let mut reads = Vec::new();
        for (partition, goal) in self.goals(topic).await? {
            reads.extend(
                searchers
                    .iter()
                    .map(|searcher| searcher.read(partition, goal, deadline)),
            );
        }
        for read in join_all(reads).await {
            self.record(Event::Search(read));
        }
        Ok(())
    }

    fn searchers(&self, topic: &LoadTopic) -> Result<Vec<Searcher>, ScenarioError> {
        let searchers: Vec<Searcher> = self
            .cluster
            .search
            .iter()
            .map(|(node, addr)| Searcher {
                recorder: self.context.recorder.clone(),
                node: *node,
                server: addr.clone(),
                topic: topic.clone(),
            })
            .collect();
        if searchers.is_empty() {
            return Err(ScenarioError::SearchOff);
        }
        Ok(searchers)
    }
}

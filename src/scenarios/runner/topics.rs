//! Creates and deletes the topics of a scenario.

use std::sync::Arc;

use chronik_client::admin::NewTopic;
use chronik_client::{ErrorCode, bootstrap};
use chronik_model::NodeId;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};

use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{Event, Topic, TopicDeleted};
use crate::workload::LoadTopic;

/// What a scenario does with the replicas of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replicas {
    Stay,
    Move,
}

impl ScenarioRun {
    /// Creates a topic whose name ends in `suffix`, and records it in the run's history. Waits until every node reports
    /// the topic's leaders and all replicas are in sync. Fails if the creation fails or the wait times out.
    pub async fn create_topic(
        &mut self,
        suffix: &str,
        partitions: u32,
        configs: &[(&str, &str)],
    ) -> Result<LoadTopic, ScenarioError> {
        self.step("creating a topic");
        let name = self.create(suffix, partitions, configs).await?;
        self.record_topic(name, partitions, Replicas::Stay).await
    }

    /// Creates a topic whose name ends in `suffix`, and waits until all replicas are in sync. The scenario may reassign
    /// its replicas later. Fails if the creation fails or the wait times out.
    pub(crate) async fn create_movable_topic(
        &mut self,
        suffix: &str,
        partitions: u32,
    ) -> Result<LoadTopic, ScenarioError> {
        self.step("creating a topic");
        let name = self.create(suffix, partitions, &[]).await?;
        self.record_topic(name, partitions, Replicas::Move).await
    }

    /// Creates a topic of one partition with this many replicas, and waits until they are in sync. Fails if the creation
    /// fails or the wait times out.
    pub(crate) async fn create_topic_with_replicas(
        &mut self,
        suffix: &str,
        replicas: u16,
    ) -> Result<LoadTopic, ScenarioError> {
        self.step("creating a topic");
        let name = format!("{}-{suffix}", self.prefix);
        self.request_topic(NewTopic {
            name: name.clone(),
            partitions: Some(1),
            replication_factor: Some(replicas),
            configs: Vec::new(),
        })
        .await?;
        self.record_topic(name, 1, Replicas::Stay).await
    }

    async fn record_topic(
        &mut self,
        name: String,
        partitions: u32,
        plan: Replicas,
    ) -> Result<LoadTopic, ScenarioError> {
        let view = self.wait_poll_until_synced(&name, partitions).await?;
        let seen = view.topic(&name).expect("it was just seen to be in sync");
        let replicas = seen.partitions.iter();
        self.record(Event::Topic(Topic {
            at: self.now(),
            name: name.clone(),
            partitions: replicas
                .map(|partition| partition.replicas.clone())
                .collect(),
            moves: plan == Replicas::Move,
        }));
        let topic = LoadTopic {
            number: self.topics.len() as u32,
            name: Arc::from(name),
            partitions,
        };
        for (seen, partition) in seen.partitions.iter().zip(topic.all_partitions()) {
            if let Some(leader) = seen.leader {
                self.context
                    .leaders
                    .record_leader(partition, seen.epoch, leader);
            }
        }
        self.topics.push(topic.clone());
        Ok(topic)
    }

    /// Creates a topic whose name ends in `suffix`, and returns the full name. Every node gets a replica, so each
    /// partition survives the loss of any minority of the nodes. Fails if the controller is unreachable or rejects the
    /// topic.
    pub async fn create(
        &self,
        suffix: &str,
        partitions: u32,
        configs: &[(&str, &str)],
    ) -> Result<String, ScenarioError> {
        let name = format!("{}-{suffix}", self.prefix);
        let replicas = self.nodes().len() as u16;
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(partitions),
            replication_factor: Some(replicas),
            configs: configs.iter().map(own).collect(),
        };
        self.request_topic(topic).await?;
        Ok(name)
    }

    async fn request_topic(&self, topic: NewTopic) -> Result<(), ScenarioError> {
        let addrs: Vec<_> = self.context.brokers.values().cloned().collect();
        let controller = bootstrap::connect_to_controller(&addrs, self.progress_timeout()).await?;
        controller.create_topic(topic).await?;
        Ok(())
    }

    /// Changes configs of the topic with this full name. Fails if the controller is unreachable or rejects a config.
    pub(crate) async fn alter_configs(
        &self,
        topic: &str,
        configs: &[(&str, &str)],
    ) -> Result<(), ScenarioError> {
        let addrs: Vec<_> = self.context.brokers.values().cloned().collect();
        let controller = bootstrap::connect_to_controller(&addrs, self.progress_timeout()).await?;
        let configs = configs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        Ok(controller.alter_configs(topic, configs).await?)
    }

    /// Lengthens the metadata log by creating and deleting `topic_count` temporary topics. Fails if one cannot be
    /// created or deleted.
    pub(crate) async fn grow_metadata_log(&self, topic_count: usize) -> Result<(), ScenarioError> {
        self.step("creating and deleting topics");
        for number in 0..topic_count {
            let name = self.create(&format!("older-{number}"), 1, &[]).await?;
            self.delete_topic(&name).await?;
        }
        Ok(())
    }

    /// Deletes a topic, waits until no node lists it, and records that in the history. Fails if the deletion
    /// fails or the wait times out.
    pub(crate) async fn delete_and_record(
        &mut self,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        self.delete_topic(&topic.name).await?;
        self.note_deleted(topic);
        Ok(())
    }

    fn note_deleted(&self, topic: &LoadTopic) {
        let at = self.now();
        let topic = topic.number;
        self.record(Event::TopicDeleted(TopicDeleted { at, topic }));
    }

    /// Recreates `topic` so that `node` misses its deletion: kills the node, deletes the topic, restarts the node, and
    /// creates a topic with the same name and partition count. Before the kill, stops the old topic's test clients and
    /// saves its records in the history.
    ///
    /// Returns the new topic. Fails if a step is rejected or times out.
    pub(crate) async fn recreate_topic(
        &mut self,
        topic: &LoadTopic,
        node: NodeId,
    ) -> Result<LoadTopic, ScenarioError> {
        self.step(&format!("deleting a topic while {node} is down"));
        self.end_load(topic).await?;
        self.read_replicas(topic).await?;
        let kill = self.nemesis()?.kill(&[node]).await?;
        self.ask_to_delete(&topic.name).await?;
        self.end_fault(kill).await?;
        self.unlisted(&topic.name).await?;
        self.note_deleted(topic);
        let suffix = topic.name.strip_prefix(&self.prefix).unwrap_or_default();
        let suffix = suffix.trim_start_matches('-').to_owned();
        self.create_topic(&suffix, topic.partitions, &[]).await
    }

    /// Deletes a topic, and waits until no node lists it. Fails if the deletion fails or the wait times out.
    pub async fn delete_topic(&self, name: &str) -> Result<(), ScenarioError> {
        self.ask_to_delete(name).await?;
        self.unlisted(name).await
    }

    /// Requests a topic's deletion until it succeeds. An unknown topic counts as deleted, because
    /// an earlier request may have deleted it.
    async fn ask_to_delete(&self, name: &str) -> Result<(), ScenarioError> {
        let addrs: Vec<_> = self.context.brokers.values().cloned().collect();
        poll_until("a topic is deleted", self.progress_timeout(), async || {
            let controller =
                bootstrap::connect_to_controller(&addrs, self.progress_timeout()).await?;
            match controller.delete_topic(name).await {
                Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC) => {
                    Err(Unmet::observed(error))
                }
                _ => Ok(()),
            }
        })
        .await
        .map_err(ScenarioError::from)
    }

    async fn unlisted(&self, name: &str) -> Result<(), ScenarioError> {
        poll_until(
            "no node lists a deleted topic",
            self.progress_timeout(),
            async || {
                let views = self.fetch_metadata().await?;
                views
                    .iter()
                    .find(|(_, view)| view.topic(name).is_some())
                    .map_or(Ok(()), |(node, _)| Err(unmet!("{node} lists {name}")))
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Deletes the scenario's topics, and returns a message for each one that could not be deleted.
    pub async fn delete_all_topics(&self) -> Vec<String> {
        let mut failures = Vec::new();
        let addrs: Vec<_> = self.context.brokers.values().cloned().collect();
        for topic in self.remaining_topics() {
            let deleted = async {
                let controller =
                    bootstrap::connect_to_controller(&addrs, self.progress_timeout()).await?;
                controller.delete_topic(&topic.name).await?;
                Ok::<_, ScenarioError>(())
            };
            if let Err(error) = deleted.await {
                failures.push(format!("topic {} was not deleted: {error}", topic.name));
            }
        }
        failures
    }
}

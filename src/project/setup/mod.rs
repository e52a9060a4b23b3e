//! Brings the topics of a running cluster to the state of a project file.

mod acls;
mod declared_state;
mod error;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use chronik_client::admin::{
    BrokerAddresses, ClusterAdmin, ClusterView, ConfigSource, NewTopic, ProducerIdentity, TopicView,
};
use chronik_client::{BrokerProfile, CallError, bootstrap};
use chronik_model::configs::check_topic_config;
use chronik_model::{Capability, Engine, defaults};
use chronik_protocol::topic::SCHEMAS_TOPIC;
use chronik_registry::client::{Encoder, RegistryCallError, RegistryClient};
use chronik_supervisor::{
    ClusterDir, ClusterHandle, ClusterName, DirectoryError, ProjectState, SeedState, UserDirs,
    load_spec,
};
use futures::future::try_join_all;

pub use self::declared_state::DeclaredState;
pub use self::error::{SetupError, SetupWarning};
use super::seed::SeedAttempt;

/// The leader epoch of a new partition. After a higher one, librdkafka ignores the leaders of a topic of the same name.
const FIRST_EPOCH: i32 = 1;
/// How often `reset` competes with a running client that auto-creates a topic.
const REPLACE_ATTEMPTS: usize = 50;
const TRY_LOCK_EVERY: Duration = Duration::from_millis(10);

/// The exclusive right to set up the topics of a cluster.
pub struct ProjectSetup<'a> {
    project: &'a DeclaredState,
    brokers: BrokerAddresses,
    registry: Option<RegistryClient>,
    has_authorizer: bool,
    engine: Engine,
    dir: ClusterDir,
    state: ProjectState,
    warnings: Vec<SetupWarning>,
    /// Only `reset` may delete topics.
    may_delete: bool,
    _lock: File,
}

impl<'a> ProjectSetup<'a> {
    /// Waits for the lock that lets one command at a time set up the topics of `cluster`. The returned value holds the
    /// lock. Fails on a timeout, if the cluster is not running, or if it belongs to a different `chronik.toml` than
    /// `project`.
    pub async fn lock(
        project: &'a DeclaredState,
        user_dirs: &UserDirs,
        cluster: &ClusterName,
    ) -> Result<Self, SetupError> {
        let dir = ClusterHandle::connect(user_dirs, cluster)
            .await?
            .dir()
            .clone();
        let locked = tokio::time::timeout(defaults::READY_TIMEOUT, wait_for_lock(&dir)).await;
        let lock = locked.map_err(|_elapsed| SetupError::Locked)??;
        if let Some(path) = &project.path {
            super::refuse_other_project(user_dirs, cluster, path)?;
        }
        let spec = load_spec(user_dirs, cluster)?;
        Ok(Self {
            state: ProjectState {
                file: project.path.clone(),
                ..ProjectState::default()
            },
            project,
            brokers: BrokerAddresses::direct(&spec.ports.nodes, &BrokerProfile::for_setup(&spec)),
            registry: RegistryClient::of(&spec.ports.nodes, &spec.security)
                .map(RegistryClient::for_setup),
            has_authorizer: spec.security.has_authorizer,
            engine: spec.engine,
            dir,
            warnings: Vec::new(),
            may_delete: false,
            _lock: lock,
        })
    }

    /// Adds the ACLs, topics, partitions, configs and seed records that the project file declares and the cluster lacks.
    /// Returns a warning for each remaining difference between the file and the cluster. Fails if the brokers reject a
    /// change or do not answer.
    pub async fn apply(mut self) -> Result<Vec<SetupWarning>, SetupError> {
        let previous = self.dir.project_state()?;
        if let Some(file) = previous
            .file
            .filter(|file| self.state.file.as_ref().is_some_and(|own| own != file))
        {
            self.note(format!(
                "this project takes over the cluster and the data of {}, which no longer exists",
                file.display()
            ));
        }
        self.state.seeds = previous.seeds;
        self.state.acls = previous.acls;
        self.dir.save_project_state(&self.state)?;
        self.set_acls().await?;
        let before = self
            .run_admin("list the topics", async |admin| Ok(admin.view.clone()))
            .await?;
        self.add_missing(&before.topics).await
    }

    /// Resets the cluster to the state that the project file describes. Aborts open transactions, deletes all topics,
    /// consumer groups, dynamic configs and ACLs, and then recreates the project's ACLs, topics and seed records.
    ///
    /// Returns warnings for the user. Fails if the brokers reject a change or do not respond.
    pub async fn reset(mut self) -> Result<Vec<SetupWarning>, SetupError> {
        self.may_delete = true;
        let had_failover = self
            .run_admin("delete the topics", async |admin| {
                admin.delete_all_topics().await?;
                Ok(admin
                    .view
                    .topics
                    .iter()
                    .filter(|topic| !topic.internal && topic.name != SCHEMAS_TOPIC)
                    .flat_map(|topic| &topic.partitions)
                    .any(|partition| partition.epoch > FIRST_EPOCH))
            })
            .await?;
        if had_failover {
            self.note("leader epochs start again, so restart producers that use librdkafka".into());
        }
        let incomplete = |error| SetupError::IncompleteReset(Box::new(error));
        let active = self
            .run_admin("delete the groups", async |admin| {
                admin.delete_dynamic_configs().await?;
                admin.abort_transactions().await?;
                admin.delete_all_groups().await
            })
            .await
            .map_err(incomplete)?;
        for group in active {
            self.note(format!(
                "group {group:?} had members; a consumer that still runs may keep its old position"
            ));
        }
        if let Some(registry) = &self.registry {
            registry
                .reset()
                .await
                .map_err(|error| incomplete(error.into()))?;
        }
        self.set_acls().await.map_err(incomplete)?;
        let added = self.add_missing(&[]).await;
        added.map_err(incomplete)
    }

    /// Retries `work` after temporary errors such as a leader change. `action` completes the error "cannot ...".
    async fn run_admin<T>(
        &self,
        action: &'static str,
        work: impl AsyncFn(&ClusterAdmin) -> Result<T, CallError>,
    ) -> Result<T, SetupError> {
        let result = self.brokers.retry(defaults::ADMIN_TIMEOUT, work).await;
        result.map_err(|source| SetupError::Request { action, source })
    }

    async fn add_missing(
        mut self,
        older_topics: &[TopicView],
    ) -> Result<Vec<SetupWarning>, SetupError> {
        self.register_schemas().await?;
        if !self.project.topics.is_empty() {
            // A producer that is older than its topic can resume even after the broker has expired its state.
            let producer = self
                .run_admin("start a producer", async |admin| {
                    admin.controller().await?.init_producer_id().await
                })
                .await?;
            let view = self.create_topics().await?;
            let mut attempts = BTreeMap::new();
            for name in self.project.topics.keys() {
                let topic = view
                    .topic(name)
                    .ok_or_else(|| SetupError::NoTopic(name.clone()))?;
                if self.may_delete && !self.differences(topic).is_empty() {
                    return Err(SetupError::AutoCreated);
                }
                self.compare(topic);
                if let Some(attempt) = self.plan_seed(topic, older_topics, producer).await? {
                    attempts.insert(topic.name.as_str(), Cell::new(attempt));
                }
            }
            self.write_seeds(&attempts).await?;
        }
        self.dir.save_project_state(&self.state)?;
        Ok(self.warnings)
    }

    async fn register_schemas(&mut self) -> Result<(), SetupError> {
        if let Some(registry) = &self.registry {
            registry.open_store().await?;
        }
        for schema in &self.project.schemas {
            let registry = self.registry.as_ref().ok_or(SetupError::RegistryOff)?;
            let registered = async {
                if let Some(level) = schema.compatibility {
                    registry.set_compatibility(&schema.subject, level).await?;
                }
                registry.register(&schema.subject, &schema.source).await
            };
            match registered.await {
                Ok(_id) => {}
                Err(RegistryCallError::Refused {
                    status: 400..500,
                    message,
                }) => {
                    let difference = format!("cannot register {}: {message}", schema.subject);
                    self.warnings.push(SetupWarning::NeedsReset(difference));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn create_topics(&mut self) -> Result<ClusterView, SetupError> {
        let topics: Vec<_> = self
            .project
            .topics
            .values()
            .map(|topic| NewTopic {
                replication_factor: self.replicas(topic),
                ..topic.clone()
            })
            .collect();
        self.run_admin("create the topics", async |admin| {
            admin.create_missing(topics.clone()).await
        })
        .await?;
        if self.may_delete {
            self.replace_auto_created(&topics).await?;
        }
        for topic in topics
            .iter()
            .filter(|_| !self.engine.has(Capability::ReadyTopics))
        {
            bootstrap::wait_for_topic(self.brokers.all(), &topic.name).await;
        }
        // Even a new topic may differ, because a running client may have auto-created it first.
        let (view, rejections) = self
            .run_admin("change the topics", async |admin| {
                let changes = topics
                    .iter()
                    .map(async |topic| match alter(admin, topic).await {
                        Err(error) if !error.is_retriable() => {
                            Ok(Some(format!("cannot change topic {}: {error}", topic.name)))
                        }
                        result => result.map(|()| None),
                    });
                let rejections = try_join_all(changes).await?;
                Ok((admin.controller().await?.metadata(None).await?, rejections))
            })
            .await?;
        self.warnings
            .extend(rejections.into_iter().flatten().map(SetupWarning::Note));
        Ok(view)
    }

    /// Deletes and creates again each topic that a running client has auto-created with the wrong partitions or replicas.
    async fn replace_auto_created(&self, topics: &[NewTopic]) -> Result<(), SetupError> {
        let replace = async |admin: &ClusterAdmin| {
            let mut has_replaced = false;
            for wanted in topics {
                if admin
                    .topic(&wanted.name)
                    .is_ok_and(|topic| !self.differences(topic).is_empty())
                {
                    admin.controller().await?.delete_topic(&wanted.name).await?;
                    admin.create_missing(vec![wanted.clone()]).await?;
                    has_replaced = true;
                }
            }
            Ok(has_replaced)
        };
        for _ in 0..REPLACE_ATTEMPTS {
            if !self.run_admin("create the topics", &replace).await? {
                return Ok(());
            }
        }
        Err(SetupError::AutoCreated)
    }

    /// `--nodes` may have made the cluster smaller than the file expects.
    fn replicas(&self, topic: &NewTopic) -> Option<u16> {
        topic
            .replication_factor
            .map(|count| count.min(self.brokers.all().len() as u16))
    }

    /// Describes the differences from the file that only a new topic can remove.
    fn differences(&self, topic: &TopicView) -> Vec<String> {
        let wanted = &self.project.topics[&topic.name];
        let partitions = topic.partitions.len() as u32;
        let replicas = topic
            .partitions
            .first()
            .map_or(0, |first| first.replicas.len() as u16);
        let mut differences = Vec::new();
        if let Some(count) = wanted.partitions.filter(|count| *count < partitions) {
            differences.push(format!("has {partitions} partitions, not {count}"));
        }
        if let Some(count) = self.replicas(wanted).filter(|count| *count != replicas) {
            differences.push(format!("has replication factor {replicas}, not {count}"));
        }
        differences
    }

    fn compare(&mut self, topic: &TopicView) {
        let wanted = &self.project.topics[&topic.name];
        for difference in self.differences(topic) {
            self.note_difference(&topic.name, &difference);
        }
        if self.engine.has(Capability::OwnSettings) {
            self.warnings.extend(
                wanted
                    .configs
                    .iter()
                    .filter_map(|(name, value)| check_topic_config(name, value).ok()?.note(name))
                    .map(SetupWarning::Note),
            );
        }
    }

    /// `None` if there is nothing to write.
    async fn plan_seed(
        &mut self,
        topic: &TopicView,
        older_topics: &[TopicView],
        producer: ProducerIdentity,
    ) -> Result<Option<SeedAttempt>, SetupError> {
        let name = &topic.name;
        let Some(seed) = self.project.seeds.get(name) else {
            return Ok(None);
        };
        if seed.has_expired_records {
            self.note(format!(
                "the retention.ms of {name} will delete the old records in its seed; \
                 remove that setting to keep them"
            ));
        }
        let is_older = older_topics.iter().any(|older| older.name == *name);
        match self
            .state
            .seeds
            .get(name)
            .copied()
            .filter(|state| is_older && state.topic_id == topic.id)
        {
            Some(state) if state.checksum == seed.checksum => {
                return Ok((!state.is_complete).then_some(SeedAttempt::Resumed));
            }
            _ if !is_older || self.is_unused(name).await? => {
                let partitions = topic.partitions.len() as u32;
                self.state.seeds.insert(
                    name.clone(),
                    SeedState {
                        topic_id: topic.id,
                        producer_id: producer.id,
                        producer_epoch: producer.epoch,
                        partitions,
                        checksum: seed.checksum,
                        is_complete: false,
                    },
                );
                return Ok(Some(SeedAttempt::First));
            }
            Some(state) if state.is_complete => {
                self.note_difference(&topic.name, "has an earlier version of its seed");
            }
            Some(_) => {
                self.note_difference(&topic.name, "has a part of an earlier version of its seed");
            }
            None => self.note_difference(&topic.name, "already has records, and is not seeded"),
        }
        Ok(None)
    }

    async fn is_unused(&self, topic: &str) -> Result<bool, SetupError> {
        let ranges = self
            .run_admin("list the offsets", async |admin| {
                admin.offset_ranges(topic, None).await
            })
            .await?;
        Ok(ranges.values().all(|range| range.end == 0))
    }

    async fn write_seeds(
        &mut self,
        attempts: &BTreeMap<&str, Cell<SeedAttempt>>,
    ) -> Result<(), SetupError> {
        let mut seeds = BTreeMap::new();
        for topic in attempts.keys() {
            let encoder = Encoder::of_topic(self.registry.as_ref(), topic).await?;
            seeds.insert(*topic, self.project.seeds[*topic].records(&encoder)?);
        }
        self.dir.save_project_state(&self.state)?;
        let results = self
            .run_admin("write the seed records", async |admin| {
                try_join_all(attempts.iter().map(|(topic, attempt)| {
                    seeds[topic].write(
                        admin,
                        topic,
                        self.state.seeds[*topic],
                        attempt.replace(SeedAttempt::Resumed),
                    )
                }))
                .await
            })
            .await?;
        for (topic, is_complete) in attempts.keys().zip(results) {
            self.state
                .seeds
                .entry((*topic).to_owned())
                .and_modify(|state| state.is_complete = is_complete);
            if !is_complete {
                self.note_difference(topic, "lacks the rest of an interrupted seed");
            }
        }
        Ok(())
    }

    fn note_difference(&mut self, topic: &str, what: &str) {
        let difference = format!("topic {topic} {what}");
        self.warnings.push(SetupWarning::NeedsReset(difference));
    }

    fn note(&mut self, text: String) {
        self.warnings.push(SetupWarning::Note(text));
    }
}

async fn wait_for_lock(dir: &ClusterDir) -> Result<File, DirectoryError> {
    let mut attempts = tokio::time::interval(TRY_LOCK_EVERY);
    loop {
        if let Some(lock) = dir.try_lock_topic_setup()? {
            return Ok(lock);
        }
        attempts.tick().await;
    }
}

/// Adds the partitions and sets the configs that an existing topic lacks.
async fn alter(admin: &ClusterAdmin, wanted: &NewTopic) -> Result<(), CallError> {
    let partitions = admin.topic(&wanted.name)?.partitions.len();
    let controller = admin.controller().await?;
    if let Some(count) = wanted
        .partitions
        .filter(|count| *count as usize > partitions)
    {
        controller.create_partitions(&wanted.name, count).await?;
    }
    let mut missing: BTreeMap<_, _> = wanted
        .configs
        .iter()
        .map(|(name, value)| (name.clone(), Some(value.clone())))
        .collect();
    if !missing.is_empty() {
        let present = controller.topic_configs(&wanted.name).await?;
        missing.retain(|name, value| {
            !present.iter().any(|config| {
                config.source == ConfigSource::Topic
                    && config.name == *name
                    && config.value == *value
            })
        });
    }
    if missing.is_empty() {
        return Ok(());
    }
    controller.alter_configs(&wanted.name, missing).await
}

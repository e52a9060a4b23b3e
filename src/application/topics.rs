//! Reads the topics after a run. It uses the nodes' own ports, so the relays do not record it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::CallError;
use chronik_client::admin::{self, Admin, ClusterView, CoordinatorOf, OffsetSpec};
use chronik_client::bootstrap::BootstrapError;
use chronik_client::consumer::partition_data;
use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use chronik_client::{BrokerAddress, ErrorCode, bootstrap};
use chronik_model::ClusterSpec;
use chronik_model::rule::{Rule, Side};
use chronik_protocol::records::{Batches, Record, records};
use chronik_registry::client::{Decoder, RegistryClient};
use chronik_supervisor::traffic::{Partition, Traffic};
use chronik_supervisor::wait::TimedOut;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use chronik_supervisor::{ClusterHandle, ControlError};
use futures::future::join_all;
use tokio::time::Instant;

use super::outcome::{PartitionLog, Topics};
use crate::command::run_command;
use crate::postgres::{PostgresError, PostgresSettings};

/// Topics are quiet when their ends stay the same for this long. Consumers wait as long in a fetch.
const QUIET: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// More than a service writes to one partition for the few inputs from which a rule is guessed.
const LAST_RECORDS: i64 = 500;
const FETCH: FetchOptions = FetchOptions {
    bytes: 0,
    wait: Duration::ZERO,
    most: FETCH_BYTES,
};

/// Why the topics or the stores of a rule could not be read.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    TimedOut(#[from] TimedOut),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the cluster was reset during the check")]
    Reset,
    /// A command of the user failed.
    #[error("`{command}` failed: {why}")]
    Command { command: String, why: String },
    #[error("cannot read {store}: {source}")]
    Postgres { store: Side, source: PostgresError },
}

pub(crate) struct TopicReader {
    supervisor: ClusterHandle,
    /// Node 1 first.
    pub brokers: Vec<BrokerAddress>,
    pub limit: Duration,
    pub registry: Option<RegistryClient>,
    pub timeout: Duration,
    pub max_transaction_timeout: Duration,
    /// For the commands of rules and feeds.
    pub variables: Vec<(String, String)>,
    pub postgres: PostgresSettings,
}

pub(crate) fn partitions(view: &ClusterView) -> impl Iterator<Item = Partition> {
    view.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Partition {
            topic: topic.name.as_str().into(),
            index: partition.index as i32,
        })
    })
}

/// The sides of the rules that mean this topic.
fn sides_in(rules: &[Rule], view: &ClusterView, topic: &str) -> impl Iterator<Item = Side> {
    rules
        .iter()
        .flat_map(Rule::sides)
        .filter(move |side| side.topic(|name| view.topic(name).is_some()) == Some(topic))
        .cloned()
}

impl TopicReader {
    /// Creates a reader for the topics of the cluster that `spec` describes. Does not connect yet.
    pub(crate) fn new(spec: &ClusterSpec, handle: &ClusterHandle) -> Self {
        let profile = handle.broker_profile(spec);
        let brokers = spec
            .ports
            .nodes
            .iter()
            .map(|ports| profile.on_loopback(ports.kafka));

        let servers = ["BOOTSTRAP_SERVERS", "KAFKA_BOOTSTRAP_SERVERS"]
            .map(|name| (name.to_owned(), spec.ports.node_addresses()));
        Self {
            supervisor: handle.clone(),
            brokers: brokers.collect(),
            postgres: PostgresSettings::default(),
            registry: RegistryClient::of(&spec.ports.nodes, &spec.security),
            max_transaction_timeout: spec.settings.max_transaction_timeout(),
            variables: [
                &servers[..],
                &[("CHRONIK_CLUSTER".to_owned(), spec.name.clone())],
                &spec.feature_variables(),
            ]
            .concat(),
            limit: spec.engine.max_stall() + spec.settings.election_delay(),
            timeout: spec.engine.request_timeout(ANSWER_TIMEOUT),
        }
    }

    /// Returns the high watermark of each partition of the input and output topics that `rules` name. Fails if the
    /// watermarks cannot be read in time.
    pub(crate) async fn high_watermarks(
        &self,
        rules: &[Rule],
    ) -> Result<BTreeMap<Partition, i64>, CheckError> {
        poll_until("the topics can be read", self.limit, async || {
            let view = self.fetch_metadata().await?;
            self.ends(&view, |partition| {
                sides_in(rules, &view, &partition.topic).next().is_some()
            })
            .await
        })
        .await
        .map_err(CheckError::from)
    }

    /// Waits until the topics named in `rules` are quiet: their high watermarks stay unchanged for [`QUIET`]. Returns
    /// `false` if `deadline` passes first. Fails if reading the high watermarks times out.
    pub(crate) async fn wait_until_quiet(
        &self,
        rules: &[Rule],
        deadline: Instant,
    ) -> Result<bool, CheckError> {
        let mut polls = tokio::time::interval(QUIET);
        let mut last = None;
        while polls.tick().await < deadline {
            let ends = Some(self.high_watermarks(rules).await?);
            if ends == last {
                return Ok(true);
            }
            last = ends;
            polls.reset();
        }
        Ok(false)
    }

    /// Updates `topics` with the cluster's new records and committed offsets. Reads the topics and consumer groups that
    /// appear in the application's `traffic` or in `rules`, the user's `--expect` options. If a rule takes its records
    /// from a shell command, also runs that command. Fails if a command fails or reading times out.
    ///
    /// Reads offsets before records, so that an input that the application commits meanwhile does not seem to lack its
    /// output.
    pub(crate) async fn update(
        &self,
        topics: &mut Topics,
        traffic: &mut Traffic,
        rules: &[Rule],
    ) -> Result<(), CheckError> {
        // A report does not keep the contents of records.
        for (partition, copy) in traffic.deleted_logs.drain(..) {
            topics
                .logs
                .extend(PartitionLog::of_deleted(&copy).map(|log| (partition, log)));
        }
        self.list(rules.iter().map(|rule| &rule.input), topics, traffic.now)
            .await?;
        poll_until("the topics can be read", self.limit, async || {
            for group in traffic.groups() {
                let offsets = self
                    .coordinator(CoordinatorOf::Group, group)
                    .await?
                    .group_offsets(group)
                    .await?
                    .into_iter()
                    .map(|found| {
                        (
                            Partition {
                                topic: found.topic.into(),
                                index: found.partition,
                            },
                            found.offset,
                        )
                    });
                topics.committed.insert(group.to_owned(), offsets.collect());
            }
            self.read_logs(topics, traffic, rules).await
        })
        .await?;
        self.confirm_deletions(traffic).await?;
        self.list(
            rules.iter().flat_map(|rule| &rule.outputs),
            topics,
            traffic.now,
        )
        .await?;
        // The topics are newer than `traffic`, and a user may have changed them in between.
        let latest = self.supervisor.activity().await?;
        if latest.resets != traffic.resets {
            return Err(CheckError::Reset);
        }
        traffic.manual_changes = latest.manual_changes;
        Ok(())
    }

    /// Removes the unconfirmed deletions whose topics are gone, or have been created again.
    async fn confirm_deletions(&self, traffic: &mut Traffic) -> Result<(), CheckError> {
        if !traffic.unconfirmed_deletions.is_empty() {
            let fetch = async || self.fetch_metadata().await;
            let view = poll_until("the topics can be listed", self.limit, fetch).await?;
            traffic.unconfirmed_deletions.retain(|name, old_id| {
                view.topic(name)
                    .is_some_and(|topic| old_id.is_none() || topic.id == *old_id)
            });
        }
        Ok(())
    }

    async fn list(
        &self,
        sides: impl Iterator<Item = &Side>,
        topics: &mut Topics,
        now: Duration,
    ) -> Result<(), CheckError> {
        for side in sides.filter(|side| side.is_store()) {
            // A database may be locked, or lack its table before the first row.
            let ids = poll_until("the store of a rule can be read", self.limit, async || {
                self.list_store(side).await.map_err(Unmet::observed)
            })
            .await?;
            topics.update_listing(side, ids, now);
        }
        Ok(())
    }

    /// Returns the values of a column, or the lines that a command prints. Fails if the query or the command fails.
    pub(crate) async fn list_store(&self, store: &Side) -> Result<Vec<String>, CheckError> {
        let command =
            match store {
                Side::Topic(_) => return Ok(Vec::new()),
                Side::Command(command) => command,
                Side::Column(column) => {
                    return self.postgres.read(column).await.map_err(|source| {
                        CheckError::Postgres {
                            store: store.clone(),
                            source,
                        }
                    });
                }
            };
        Ok(run_command(command, &self.variables)
            .await?
            .lines()
            .map(str::trim)
            .filter(|id| !id.is_empty())
            .map(str::to_owned)
            .collect())
    }

    async fn read_logs(
        &self,
        topics: &mut Topics,
        traffic: &Traffic,
        rules: &[Rule],
    ) -> Result<(), Unmet> {
        let committed = topics.committed.values().flat_map(BTreeMap::keys);
        let needed: BTreeSet<_> = traffic
            .batches
            .iter()
            .map(|batch| &batch.partition)
            .chain(committed)
            .map(|partition| &partition.topic)
            .collect();
        let view = self.fetch_metadata().await?;
        // The check may have read only a part of a topic before a client deleted it.
        topics.logs.retain(|partition, log| {
            log.sides.is_empty() || !traffic.deleted_topics.contains(&*partition.topic)
        });
        for partition in partitions(&view) {
            let new = PartitionLog::new(sides_in(rules, &view, &partition.topic));
            if needed.contains(&partition.topic) || !new.sides.is_empty() {
                let was_deleted = traffic.deleted_topics.contains(&*partition.topic);
                if was_deleted {
                    // Earlier reads may be those of the deleted topic.
                    topics.logs.remove(&partition);
                }
                let log = topics.logs.entry(partition.clone()).or_insert(new);
                // Only the recording shows every deletion: the log start offset returns to 0 if the only disk is lost.
                let was_deleted_unread = traffic.deleted_below(&partition) > log.end;
                log.is_complete &= !was_deleted && !was_deleted_unread;
                let leader = self.connect_to_leader(&view, &partition).await?;
                self.read_log(&leader, &partition, log).await?;
                // A gap is a loss unless the topic is compacted, or may have been.
                if log.gaps_below > log.removed_below
                    && (traffic.has_altered_configs
                        || is_compacted(&leader, &partition.topic).await?)
                {
                    log.removed_below = log.gaps_below;
                }
            }
        }
        Ok(())
    }

    async fn read_log(
        &self,
        leader: &Admin,
        partition: &Partition,
        log: &mut PartitionLog,
    ) -> Result<(), Unmet> {
        let topic = &*partition.topic;
        let index = partition.index as u32;
        let start = leader
            .list_offset(topic, index, OffsetSpec::Earliest)
            .await?;
        let end = leader.list_offset(topic, index, OffsetSpec::Latest).await?;
        if log.end < start {
            log.end = start;
            log.removed_below = start;
            log.is_complete = false;
        }
        let mut decoder = Decoder::new(self.registry.clone());
        while log.end < end {
            let offset = log.end;
            for batch in fetch_batches(leader, partition, offset).await? {
                let batch = batch.map_err(Unmet::observed)?;
                if self.registry.is_some() {
                    decoder
                        .prepare(&records(&batch).map_err(Unmet::observed)?)
                        .await
                        .map_err(Unmet::observed)?;
                }
                log.add_batch(topic, &batch, &decoder)
                    .map_err(Unmet::observed)?;
            }
            if log.end <= offset {
                return Err(unmet!("{partition} returns no records at offset {offset}"));
            }
        }
        Ok(())
    }

    /// Returns the decoded records of one fetch near the end of a partition, also those of open transactions.
    pub(crate) async fn last_records(
        &self,
        view: &ClusterView,
        partition: &Partition,
    ) -> Result<Vec<Record>, Unmet> {
        let leader = self.connect_to_leader(view, partition).await?;
        let offset_of = |spec| leader.list_offset(&partition.topic, partition.index as u32, spec);
        let start = offset_of(OffsetSpec::Earliest)
            .await?
            .max(offset_of(OffsetSpec::Latest).await? - LAST_RECORDS);
        let mut found = Vec::new();
        for batch in fetch_batches(&leader, partition, start).await? {
            found.extend(records(&batch.map_err(Unmet::observed)?).map_err(Unmet::observed)?);
        }
        let mut decoder = Decoder::new(self.registry.clone());
        decoder.prepare(&found).await.map_err(Unmet::observed)?;
        Ok(found.iter().map(|record| decoder.decode(record)).collect())
    }

    /// Fetches metadata from all nodes and keeps, for each partition, the entry with the highest leader epoch. Fails if
    /// no node responds.
    ///
    /// Asking one node is not enough: a recently isolated leader may still report itself, although it lacks the newest
    /// records.
    pub(crate) async fn fetch_metadata(&self) -> Result<ClusterView, Unmet> {
        let asked = self
            .brokers
            .iter()
            .map(|broker| admin::metadata(broker, None, self.timeout));
        join_all(asked)
            .await
            .into_iter()
            .flatten()
            .reduce(ClusterView::merge)
            .ok_or_else(|| "no node answers".into())
    }

    /// Connects to the leader of a partition. Fails if the partition has no leader, or the leader does not respond.
    pub(crate) async fn connect_to_leader(
        &self,
        view: &ClusterView,
        partition: &Partition,
    ) -> Result<Admin, Unmet> {
        Ok(Admin::connect(&self.leader_address(view, partition)?, self.timeout).await?)
    }

    /// Connects to the coordinator of `key`, which is a group id or a transactional id. Fails if the coordinator is
    /// unknown or does not respond.
    pub(crate) async fn coordinator(
        &self,
        key_type: CoordinatorOf,
        key: &str,
    ) -> Result<Admin, Unmet> {
        Ok(Admin::connect(
            &self.coordinator_address(key_type, key).await?,
            self.timeout,
        )
        .await?)
    }

    /// Looks up the address of the coordinator for `key`, which is a group id or a transactional id. Fails if no node
    /// answers, or the coordinator is not known.
    pub(crate) async fn coordinator_address(
        &self,
        key_type: CoordinatorOf,
        key: &str,
    ) -> Result<BrokerAddress, Unmet> {
        let (broker, _) = bootstrap::connect_any(&self.brokers, self.timeout).await?;
        Ok(broker.find_coordinator(key_type, key).await?.addr)
    }

    fn leader_address(
        &self,
        view: &ClusterView,
        partition: &Partition,
    ) -> Result<BrokerAddress, Unmet> {
        let leader = view.leader(&partition.topic, partition.index as u32);
        leader
            .and_then(|node| self.brokers.get(node.position()))
            .cloned()
            .ok_or_else(|| unmet!("{partition} has no leader"))
    }

    async fn ends(
        &self,
        view: &ClusterView,
        wanted: impl Fn(&Partition) -> bool,
    ) -> Result<BTreeMap<Partition, i64>, Unmet> {
        let mut ends = BTreeMap::new();
        for partition in partitions(view).filter(wanted) {
            let leader = self.connect_to_leader(view, &partition).await?;
            let end = leader
                .list_offset(&partition.topic, partition.index as u32, OffsetSpec::Latest)
                .await?;
            ends.insert(partition, end);
        }
        Ok(ends)
    }
}

/// Also returns the batches of open and aborted transactions.
async fn fetch_batches(
    leader: &Admin,
    partition: &Partition,
    offset: i64,
) -> Result<Batches, Unmet> {
    let index = partition.index as u32;
    let position = Position {
        partition: index,
        offset,
    };
    let request = fetch_request(&partition.topic, &[position], FETCH).with_isolation_level(0);
    let data = partition_data(leader.call(request).await?, &partition.topic, index)
        .map_err(|code| Unmet::observed(ErrorCode(code)))?;
    Ok(Batches::new(data.records.unwrap_or_default()))
}

async fn is_compacted(broker: &Admin, topic: &str) -> Result<bool, Unmet> {
    let configs = broker.topic_configs(topic).await?;
    let policy = configs
        .into_iter()
        .find(|config| config.name == "cleanup.policy");
    Ok(policy
        .and_then(|policy| policy.value)
        .is_some_and(|policy| policy.contains("compact")))
}

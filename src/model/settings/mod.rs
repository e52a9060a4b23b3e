//! The settings of `--set KEY=VALUE`. A setting that Kafka also has as a config uses Kafka's name.

mod authorizer;
mod identity;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::configs::{ConfigError, FETCH_MAX_BYTES, check_setting};
use super::{Capability, Engine, defaults};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMode {
    /// An append counts as stored after fdatasync (`storage.sync=always`).
    Always,
    /// An append counts as stored when it is in the operating system's page cache, as in Apache
    /// Kafka (`storage.sync=os`).
    Os,
    /// Like [`Self::Always`], but no sync reaches the operating system (`storage.sync=simulated`). The data survives a
    /// kill and a simulated power loss, but no crash of the machine. Temporary clusters use it by default.
    Simulated,
}

impl SyncMode {
    pub const KEY: &str = "storage.sync";

    /// The value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Os => "os",
            Self::Simulated => "simulated",
        }
    }

    /// Runs `system_call`, which syncs a file or a directory, unless syncs are simulated. Fails if the call does.
    pub fn perform(self, system_call: impl FnOnce() -> std::io::Result<()>) -> std::io::Result<()> {
        match self {
            Self::Always | Self::Os => system_call(),
            Self::Simulated => Ok(()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    #[error("{0:?} is not of the form KEY=VALUE")]
    Form(String),
    #[error("engine {0} has no settings, because its file does not use {{settings}}")]
    NoSettings(String),
}

/// How a topic that holds the state of coordinators is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InternalTopicSettings {
    pub partitions: u32,
    /// At most the number of nodes. With a larger setting, Apache Kafka never creates the topic.
    pub replicas: usize,
    /// `None` for the setting `min.insync.replicas`.
    pub min_insync_replicas: Option<usize>,
}

/// The settings of a cluster. Only values that were set are stored; the others are defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    pub const DEFAULTS: Self = Self(BTreeMap::new());

    /// Parses `KEY=VALUE` words. The last value of a key wins. Fails on a word without `=`, an unknown key or
    /// an invalid value.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Self, SettingError> {
        Self::parse_for(&Engine::Own, words)
    }

    /// Parses broker settings for `engine`. `words` is a list of `KEY=VALUE` settings that was split at commas. A value
    /// may itself contain commas, so a word without `=` continues the previous value.
    ///
    /// Fails if the first word has no `=`, or the engine accepts no settings. For the built-in engine, also fails on an
    /// unknown key or an invalid value.
    pub fn parse_for<'a>(
        engine: &Engine,
        words: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, SettingError> {
        let mut settings = Self::default();
        let mut last = None;
        for word in words {
            // The command line splits at commas, which values may contain.
            if !word.contains('=')
                && let Some(value) = last.and_then(|key| settings.0.get_mut(key))
            {
                value.extend([",", word]);
                continue;
            }
            let (key, value) = word
                .split_once('=')
                .ok_or_else(|| SettingError::Form(word.to_owned()))?;
            let key = key.trim();
            let value = value.trim();
            match engine.file() {
                Some(file) if !file.uses("settings") => {
                    return Err(SettingError::NoSettings(file.name.clone()));
                }
                _ => settings.0.insert(key.into(), value.into()),
            };
            last = Some(key);
        }
        if engine.has(Capability::OwnSettings) {
            for (key, value) in settings.iter() {
                check_setting(key, value)?;
            }
        }
        Ok(settings)
    }

    /// Adds the values of `newer`, which replace those of the same key.
    pub fn extend(&mut self, newer: &Self) {
        self.0.extend(newer.0.clone());
    }

    /// Sets `key`, replacing its old value. Fails if the key is unknown or the value is not allowed for it.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), SettingError> {
        check_setting(key, value)?;
        self.0.insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    /// The `(key, value)` pairs of these settings that `other` lacks or sets to another value.
    pub fn missing_in(&self, other: &Self) -> impl Iterator<Item = (&str, &str)> {
        let is_missing =
            |(key, value): &(&str, &str)| other.0.get(*key).is_none_or(|set| set != value);
        self.iter().filter(is_missing)
    }

    /// The `(key, value)` pairs that were set explicitly, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns a message for the user about each of these settings that `engine` ignores or caps.
    pub fn notes(&self, engine: &Engine) -> impl Iterator<Item = String> {
        let is_own = engine.has(Capability::OwnSettings);
        self.iter()
            .filter(move |_| is_own)
            .filter_map(|(key, value)| check_setting(key, value).ok()?.note(key))
            .chain(self.notes_for_other_engines().filter(move |_| !is_own))
    }

    /// The value of `key`; `None` unless it was set explicitly.
    pub fn get(&self, key: &str) -> Option<&String> {
        self.0.get(key)
    }

    fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.0
            .get(key)
            .and_then(|value| value.parse().ok())
            .unwrap_or(default)
    }

    pub(super) fn at_most(&self, key: &str, limit: usize) -> usize {
        self.number(key, limit).min(limit)
    }

    /// -1 means never. It becomes 49 days, as larger values do, so that a deadline cannot overflow.
    fn millis(&self, key: &str, default: Duration) -> Duration {
        self.0.get(key).map_or(default, |value| {
            Duration::from_millis(value.parse().unwrap_or(u32::MAX).into())
        })
    }

    fn flag(&self, key: &str, default: bool) -> bool {
        self.0
            .get(key)
            .map_or(default, |value| value.eq_ignore_ascii_case("true"))
    }

    /// Number of partitions of a new topic, unless the request sets one.
    pub fn num_partitions(&self) -> u32 {
        self.number("num.partitions", defaults::NUM_PARTITIONS)
    }

    /// Returns the replication factor of a new topic: the setting `default.replication.factor`. If that is not set,
    /// returns 3, capped at `node_count`.
    pub fn replication_factor(&self, node_count: usize) -> usize {
        let default = defaults::REPLICATION_FACTOR.min(node_count);
        self.number("default.replication.factor", default)
    }

    /// Number of replicas that must have a record before it is acked with acks=all. The default
    /// lets a topic with `replica_count` replicas survive the loss of one.
    pub fn min_insync_replicas(&self, replica_count: usize) -> usize {
        self.number(
            "min.insync.replicas",
            defaults::MIN_INSYNC_REPLICAS.clamp(1, replica_count.saturating_sub(1).max(1)),
        )
    }

    /// The settings of `__consumer_offsets` in a cluster of `node_count` nodes.
    pub fn offsets_topic(&self, node_count: usize) -> InternalTopicSettings {
        self.internal_topic("offsets.topic", node_count)
    }

    /// The settings of `__transaction_state` in a cluster of `node_count` nodes.
    pub fn transaction_topic(&self, node_count: usize) -> InternalTopicSettings {
        self.internal_topic("transaction.state.log", node_count)
    }

    fn internal_topic(&self, prefix: &str, nodes: usize) -> InternalTopicSettings {
        let key = |name| format!("{prefix}.{name}");
        let replicas = self
            .number(&key("replication.factor"), defaults::REPLICATION_FACTOR)
            .min(nodes);
        let min_isr = self
            .0
            .get(&key("min.isr"))
            .and_then(|value| value.parse().ok());
        InternalTopicSettings {
            partitions: self.number(&key("num.partitions"), defaults::OFFSETS_PARTITIONS),
            replicas,
            min_insync_replicas: min_isr.map(|count| replicas.min(count)),
        }
    }

    /// How long a consumer group's committed offsets are kept once it has no members (KIP-211).
    pub fn offsets_retention(&self) -> Duration {
        let key = "offsets.retention.minutes";
        let minutes = self.number(key, defaults::OFFSETS_RETENTION_MINUTES);
        Duration::from_millis(self.number("offsets.retention.ms", minutes * 60_000))
    }

    /// Whether a node's log has debug lines.
    pub fn logs_debug_lines(&self) -> bool {
        self.flag("node.debug", false)
    }

    /// The threads of a node's async runtime: the setting `node.threads`, or else the node's share of `cores`. When three
    /// nodes with two threads each run on two cores, an append spends a fifth of its time on thread wake-ups.
    pub fn node_threads(&self, cores: usize, nodes: usize) -> usize {
        match self.number("node.threads", 0) {
            0 => (cores / nodes).clamp(1, defaults::MAX_NODE_THREADS),
            threads => threads,
        }
    }

    /// Time between two checks for expired consumer group offsets, in ms.
    pub fn offsets_check_ms(&self) -> u64 {
        let key = "offsets.retention.check.interval.ms";
        self.number(key, defaults::OFFSETS_CHECK_MS)
    }

    /// Whether Metadata requests create missing topics.
    pub fn auto_create_topics(&self) -> bool {
        self.flag("auto.create.topics.enable", true)
    }

    /// Whether partitions return to their preferred leaders.
    pub fn auto_leader_rebalance(&self) -> bool {
        self.flag("auto.leader.rebalance.enable", true)
    }

    /// How long replicas wait before they replace a leader that has failed.
    pub fn election_delay(&self) -> Duration {
        Duration::from_millis(self.number("election.delay.ms", 0))
    }

    /// How long the first rebalance of a consumer group waits for more members, in ms. The default is 0, so that
    /// consumers start at once.
    pub fn initial_rebalance_delay_ms(&self) -> u64 {
        self.number("group.initial.rebalance.delay.ms", 0)
    }

    /// How long records are kept, in ms; -1 for no limit.
    pub fn retention_ms(&self) -> i64 {
        let hours = self.number("log.retention.hours", defaults::RETENTION_HOURS);
        let minutes = self.number("log.retention.minutes", hours * 60);
        self.number("log.retention.ms", minutes * 60_000).max(-1)
    }

    /// The age at which a segment is sealed, in ms.
    pub(crate) fn roll_ms(&self) -> i64 {
        let hours = self.number("log.roll.hours", defaults::ROLL_HOURS);
        self.number("log.roll.ms", hours * 3_600_000)
    }

    pub(crate) fn is_cleaner_enabled(&self) -> bool {
        self.flag("log.cleaner.enable", true)
    }

    pub fn can_delete_topics(&self) -> bool {
        self.flag("delete.topic.enable", true)
    }

    /// The session timeouts that a member of a consumer group may ask for.
    pub fn session_timeouts(&self) -> RangeInclusive<Duration> {
        self.millis(
            "group.min.session.timeout.ms",
            defaults::MIN_SESSION_TIMEOUT,
        )
            ..=self.millis(
                "group.max.session.timeout.ms",
                defaults::MAX_SESSION_TIMEOUT,
            )
    }

    /// Maximum number of members of a consumer group.
    pub fn group_max_size(&self) -> usize {
        self.at_most("group.max.size", defaults::MAX_GROUP_MEMBERS)
    }

    /// The longest transaction timeout that a producer may ask for.
    pub fn max_transaction_timeout(&self) -> Duration {
        self.millis(
            "transaction.max.timeout.ms",
            defaults::MAX_TRANSACTION_TIMEOUT,
        )
    }

    /// The time after which an idle connection is closed.
    pub fn connection_idle_timeout(&self) -> Duration {
        self.millis("connections.max.idle.ms", defaults::CONNECTION_IDLE)
    }

    /// Maximum size of a request in bytes.
    pub fn request_max_bytes(&self) -> usize {
        self.at_most("socket.request.max.bytes", defaults::MAX_FRAME_BYTES)
    }

    /// Maximum bytes of records in a Fetch response; only its first batch may exceed this.
    pub fn fetch_max_bytes(&self) -> usize {
        self.at_most("fetch.max.bytes", FETCH_MAX_BYTES)
    }

    /// Bytes kept per partition; -1 for no limit.
    pub fn retention_bytes(&self) -> i64 {
        self.number("log.retention.bytes", -1)
    }

    /// Time between two checks for records that exceed a retention limit, in ms.
    pub fn retention_check_ms(&self) -> u64 {
        self.number(
            "log.retention.check.interval.ms",
            defaults::RETENTION_CHECK_MS,
        )
    }

    /// How long a partition remembers an idempotent producer after its last batch.
    pub fn producer_id_expiration(&self) -> Duration {
        self.millis(
            "producer.id.expiration.ms",
            defaults::PRODUCER_ID_EXPIRATION,
        )
    }

    /// How long a coordinator remembers a transactional id after its last transaction.
    pub fn transactional_id_expiration(&self) -> Duration {
        self.millis(
            "transactional.id.expiration.ms",
            defaults::TRANSACTIONAL_ID_EXPIRATION,
        )
    }

    /// How long after its timeout the coordinator aborts an open transaction.
    pub fn transaction_abort_delay(&self) -> Duration {
        self.millis(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            defaults::TRANSACTION_ABORT_DELAY,
        )
    }

    /// Size at which a partition's segment is sealed, in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.number("log.segment.bytes", defaults::SEGMENT_BYTES)
    }

    /// Maximum size of a record batch in bytes.
    pub(crate) fn message_max_bytes(&self) -> usize {
        self.number("message.max.bytes", defaults::MESSAGE_MAX_BYTES)
    }

    /// Maximum number of Kafka connections per node.
    pub fn max_connections(&self) -> usize {
        self.number("max.connections", defaults::MAX_CONNECTIONS)
    }

    /// Maximum number of partitions in the whole cluster.
    pub fn max_partitions(&self) -> usize {
        self.number("max.partitions", defaults::MAX_PARTITIONS)
    }

    /// When writes are flushed to disk (`storage.sync`). The default is [`SyncMode::Always`].
    pub fn sync_mode(&self) -> SyncMode {
        match self.0.get(SyncMode::KEY).map(String::as_str) {
            Some("os") => SyncMode::Os,
            Some("simulated") => SyncMode::Simulated,
            _ => SyncMode::Always,
        }
    }

    /// Adds the defaults of a cluster that is deleted when it stops: there, a real sync protects nothing.
    pub fn add_temporary_defaults(&mut self, engine: &Engine) {
        if engine.has(Capability::OwnSettings) {
            self.0
                .entry(SyncMode::KEY.into())
                .or_insert_with(|| SyncMode::Simulated.name().into());
        }
    }

    /// The planted bug to activate; `None` if the setting `bug` names none.
    #[cfg(feature = "planted-bugs")]
    pub fn bug(&self) -> Option<super::Bug> {
        super::Bug::from_name(self.0.get("bug")?)
    }

    /// Size of a write-ahead log file in bytes.
    pub fn wal_bytes(&self) -> u64 {
        self.number("storage.wal.bytes", defaults::WAL_BYTES)
    }
}

//! The values of configs that apply to one topic.

use std::collections::BTreeMap;

use super::{DynamicConfigs, topic_key};
use crate::{Settings, defaults};

/// Reads a topic's configs as typed values.
#[derive(Debug, Clone, Copy)]
pub struct TopicConfigs<'a> {
    configs: &'a BTreeMap<String, String>,
    dynamic: DynamicConfigs<'a>,
    settings: &'a Settings,
}

impl<'a> TopicConfigs<'a> {
    /// The effective configs of a topic: its own `configs` first, then the `dynamic` broker configs, then the
    /// cluster's `settings`.
    pub fn new(
        configs: &'a BTreeMap<String, String>,
        dynamic: DynamicConfigs<'a>,
        settings: &'a Settings,
    ) -> Self {
        Self {
            configs,
            dynamic,
            settings,
        }
    }

    fn value(&self, name: &str) -> Option<&'a String> {
        let own = self.configs.get(name);
        own.or_else(|| {
            let broker_name = topic_key(name)?.broker_name?;
            self.dynamic
                .values(broker_name)
                .next()
                .map(|(_, value)| value)
                .or_else(|| self.settings.get(broker_name))
        })
    }

    fn number<T: std::str::FromStr>(&self, name: &str, default: T) -> T {
        self.value(name)
            .and_then(|value| value.parse().ok())
            .unwrap_or(default)
    }

    /// Maximum size of a record batch in bytes.
    pub fn max_message_bytes(&self) -> usize {
        self.number("max.message.bytes", self.settings.message_max_bytes())
            .min(defaults::MAX_BATCH_BYTES)
    }

    /// Whether the cleanup policy includes `compact`. The broker then rejects records without a
    /// key, as Kafka does.
    pub fn is_compacted(&self) -> bool {
        self.value("cleanup.policy")
            .is_some_and(|policy| policy.split(',').any(|word| word.trim() == "compact"))
    }

    /// Whether compaction runs: the cleanup policy asks for it, and `log.cleaner.enable` allows it.
    pub fn runs_compaction(&self) -> bool {
        self.is_compacted() && self.settings.is_cleaner_enabled()
    }

    /// Whether the cleanup policy includes `delete`, so that old records are deleted by time and size.
    pub fn has_delete_policy(&self) -> bool {
        self.value("cleanup.policy")
            .is_none_or(|policy| policy.split(',').any(|word| word.trim() == "delete"))
    }

    /// The shortest time before a record is compacted, in ms.
    pub fn min_compaction_lag_ms(&self) -> i64 {
        self.number("min.compaction.lag.ms", 0)
    }

    /// The longest time before a record is compacted, in ms.
    pub fn max_compaction_lag_ms(&self) -> i64 {
        self.number("max.compaction.lag.ms", i64::MAX)
    }

    /// The fraction of the log, from 0 to 1, that must be uncompacted before compaction runs.
    pub fn min_cleanable_dirty_ratio(&self) -> f64 {
        self.number("min.cleanable.dirty.ratio", 0.5)
    }

    /// How long compaction keeps tombstones, in ms.
    pub fn delete_retention_ms(&self) -> i64 {
        self.number("delete.retention.ms", 86_400_000)
    }

    /// The age at which a segment is sealed, in ms.
    pub fn segment_ms(&self) -> i64 {
        self.number("segment.ms", self.settings.roll_ms())
    }

    /// The size at which a segment is sealed, in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.number("segment.bytes", self.settings.segment_bytes())
    }

    /// Whether the broker's timestamp replaces the producer's.
    pub fn is_log_append_time(&self) -> bool {
        self.value("message.timestamp.type")
            .is_some_and(|value| value == "LogAppendTime")
    }

    /// How far in the past a record's timestamp may be, in ms.
    pub fn timestamp_before_max_ms(&self) -> i64 {
        self.number("message.timestamp.before.max.ms", i64::MAX)
    }

    /// How far in the future a record's timestamp may be, in ms.
    pub fn timestamp_after_max_ms(&self) -> i64 {
        self.number("message.timestamp.after.max.ms", 3_600_000)
    }

    /// How long records are kept, in ms; -1 for no limit.
    pub fn retention_ms(&self) -> i64 {
        self.number("retention.ms", self.settings.retention_ms())
    }

    /// Bytes kept per partition; -1 for no limit.
    pub fn retention_bytes(&self) -> i64 {
        self.number("retention.bytes", self.settings.retention_bytes())
    }

    /// The topic's `min.insync.replicas`, capped at `replica_count`. Defaults to the cluster's setting.
    pub fn min_insync_replicas(&self, replica_count: usize) -> usize {
        let default = self.settings.min_insync_replicas(replica_count);
        self.number("min.insync.replicas", default)
            .min(replica_count)
    }

    /// Returns the topic's `compression.type`. The value "producer" means that batches keep the codec that the producer
    /// used.
    pub fn compression_type(&self) -> &str {
        let value = self.value("compression.type");
        value.map_or("producer", String::as_str)
    }
}

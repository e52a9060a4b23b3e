//! The configs that only brokers have. Most are read-only: `--set` sets them when a cluster is created.

use super::ConfigType::{Boolean, Int, Long, String};
use super::DefaultValue::{Computed, Text};
use super::{AllowedValues, ConfigKey, FETCH_MAX_BYTES};
use crate::model::{SyncMode, defaults};

/// Those that are the same on all nodes.
///
/// `DescribeConfigs` adds those that differ between nodes (`broker.id`, `listeners`, ...).
pub const BROKER: &[ConfigKey] = &[
    boolean(
        "auto.create.topics.enable",
        Computed(|scope| scope.settings.auto_create_topics().to_string()),
        "Whether Metadata requests create missing topics.",
    ),
    boolean(
        "auto.leader.rebalance.enable",
        Computed(|scope| scope.settings.auto_leader_rebalance().to_string()),
        "Whether partitions return to their preferred leaders after a failure.",
    ),
    long(
        "connections.max.idle.ms",
        Computed(|_| defaults::CONNECTION_IDLE.as_millis().to_string()),
        "An idle connection is closed after this time.",
    ),
    int(
        "default.replication.factor",
        Computed(|scope| scope.settings.replication_factor(scope.nodes).to_string()),
        "Replication factor of a new topic, unless the request sets one.",
    ),
    boolean(
        "delete.topic.enable",
        Text("true"),
        "Whether topics can be deleted.",
    ),
    int(
        "fetch.max.bytes",
        Computed(|_| FETCH_MAX_BYTES.to_string()),
        "Maximum bytes of records in a Fetch response, not counting its first batch.",
    ),
    int(
        "group.initial.rebalance.delay.ms",
        Computed(|scope| scope.settings.initial_rebalance_delay_ms().to_string()),
        "How long an empty group waits for more members before its first rebalance.",
    ),
    int(
        "group.max.session.timeout.ms",
        Text("1800000"),
        "The longest session timeout that a group member can request.",
    ),
    int(
        "group.min.session.timeout.ms",
        Text("6000"),
        "The shortest session timeout that a group member can request.",
    ),
    long(
        "log.cleaner.backoff.ms",
        Text("15000"),
        "Accepted but ignored: each log is checked once a second.",
    )
    .dynamic(),
    int(
        "log.cleaner.threads",
        Text("1"),
        "Accepted but ignored: one thread of each node compacts its logs.",
    )
    .dynamic(),
    int(
        "log.retention.hours",
        Computed(|scope| {
            scope
                .settings
                .retention_ms()
                .div_euclid(3_600_000)
                .to_string()
        }),
        "How long records are kept, in whole hours; -1 for no limit.",
    ),
    long(
        "log.retention.check.interval.ms",
        Computed(|scope| scope.settings.retention_check_ms().to_string()),
        "How often retention removes old records, rounded up to whole seconds.",
    ),
    int(
        "max.connections",
        Computed(|scope| scope.settings.max_connections().to_string()),
        "Maximum number of Kafka connections per node.",
    ),
    int(
        "max.partitions",
        Computed(|scope| scope.settings.max_partitions().to_string()),
        "Maximum number of partitions in the cluster.",
    ),
    int(
        "num.partitions",
        Computed(|scope| scope.settings.num_partitions().to_string()),
        "Number of partitions of a new topic, unless the request sets one.",
    ),
    long(
        "offsets.retention.check.interval.ms",
        Computed(|scope| scope.settings.offsets_check_ms().to_string()),
        "Time between two checks for expired offsets.",
    ),
    int(
        "offsets.retention.minutes",
        Computed(|scope| (scope.settings.offsets_retention().as_secs() / 60).to_string()),
        "How long the offsets of a group without members are kept.",
    ),
    int(
        "offsets.topic.num.partitions",
        Computed(|scope| {
            scope
                .settings
                .offsets_topic(scope.nodes)
                .partitions
                .to_string()
        }),
        "Partitions of __consumer_offsets.",
    ),
    int(
        "offsets.topic.replication.factor",
        Computed(|scope| {
            scope
                .settings
                .offsets_topic(scope.nodes)
                .replicas
                .to_string()
        }),
        "Replicas of __consumer_offsets.",
    ),
    int(
        "producer.id.expiration.ms",
        Computed(|_| defaults::PRODUCER_ID_EXPIRATION.as_millis().to_string()),
        "How long an idempotent producer's state is kept after its last batch.",
    ),
    int(
        "socket.request.max.bytes",
        Computed(|_| defaults::MAX_FRAME_BYTES.to_string()),
        "Maximum size of a request in bytes.",
    ),
    string(
        "storage.sync",
        Computed(|scope| match scope.settings.sync() {
            SyncMode::Always => "always".to_owned(),
            SyncMode::Os => "os".to_owned(),
        }),
        "When an append counts as stored: after fdatasync (always) or in the page cache (os).",
    ),
    long(
        "storage.wal.bytes",
        Computed(|scope| scope.settings.wal_bytes().to_string()),
        "Size of a write-ahead log file in bytes.",
    ),
    int(
        "transaction.max.timeout.ms",
        Text("900000"),
        "The longest transaction timeout that a producer may ask for.",
    ),
    int(
        "transaction.state.log.min.isr",
        Computed(|scope| {
            let topic = scope.settings.transaction_topic(scope.nodes);
            let default = scope.settings.min_insync_replicas(topic.replicas);
            topic.min_insync_replicas.unwrap_or(default).to_string()
        }),
        "The min.insync.replicas of __transaction_state.",
    ),
    int(
        "transaction.state.log.num.partitions",
        Computed(|scope| {
            scope
                .settings
                .transaction_topic(scope.nodes)
                .partitions
                .to_string()
        }),
        "Partitions of __transaction_state.",
    ),
    int(
        "transaction.state.log.replication.factor",
        Computed(|scope| {
            scope
                .settings
                .transaction_topic(scope.nodes)
                .replicas
                .to_string()
        }),
        "Replicas of __transaction_state.",
    ),
];

const fn boolean(name: &'static str, default: super::DefaultValue, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, (Boolean, AllowedValues::Boolean), default, doc)
}

const fn string(name: &'static str, default: super::DefaultValue, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, (String, AllowedValues::Anything), default, doc)
}

const fn int(name: &'static str, default: super::DefaultValue, doc: &'static str) -> ConfigKey {
    ConfigKey::new(
        name,
        (Int, AllowedValues::Between(-1, i32::MAX as i64)),
        default,
        doc,
    )
}

const fn long(name: &'static str, default: super::DefaultValue, doc: &'static str) -> ConfigKey {
    ConfigKey::new(
        name,
        (Long, AllowedValues::Between(-1, i64::MAX)),
        default,
        doc,
    )
}

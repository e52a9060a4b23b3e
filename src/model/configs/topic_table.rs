//! The topic configs that `CreateTopics` accepts and `DescribeConfigs` lists.

use super::ConfigType::{Boolean, Double, Int, List, Long, String};
use super::DefaultValue::{Computed, Text};
use super::{AllowedValues, ConfigKey};

const INT_MAX: i64 = i32::MAX as i64;
const ANY_LONG: AllowedValues = AllowedValues::Between(0, i64::MAX);
const LONG_OR_NONE: AllowedValues = AllowedValues::Between(-1, i64::MAX);
const COMPRESSIONS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const FOREVER: &str = "9223372036854775807";

pub const TOPIC: &[ConfigKey] = &[
    ConfigKey::new(
        "cleanup.policy",
        (List, AllowedValues::ListOf(&["delete", "compact"])),
        Text("delete"),
        "How old records are removed: delete by retention, compact to the last record of each key, both, or neither.",
    )
    .defaulting_to("log.cleanup.policy"),
    ConfigKey::new(
        "compression.gzip.level",
        (Int, AllowedValues::Between(-1, 9)),
        Text("-1"),
        "the level of the compression cannot be changed",
    )
    .ignored()
    .defaulting_to("compression.gzip.level"),
    ConfigKey::new(
        "compression.lz4.level",
        (Int, AllowedValues::Between(1, 17)),
        Text("9"),
        "the level of the compression cannot be changed",
    )
    .ignored()
    .defaulting_to("compression.lz4.level"),
    ConfigKey::new(
        "compression.type",
        (String, AllowedValues::OneOf(COMPRESSIONS)),
        Text("producer"),
        "The compression of stored batches; producer keeps that of the producer.",
    )
    .defaulting_to("compression.type"),
    ConfigKey::new(
        "compression.zstd.level",
        (Int, AllowedValues::Between(-131_072, 22)),
        Text("3"),
        "the level of the compression cannot be changed",
    )
    .ignored()
    .defaulting_to("compression.zstd.level"),
    ConfigKey::new(
        "delete.retention.ms",
        (Long, ANY_LONG),
        Text("86400000"),
        "How long compaction keeps the tombstone of a deleted key, at least.",
    )
    .defaulting_to("log.cleaner.delete.retention.ms"),
    ConfigKey::new(
        "file.delete.delay.ms",
        (Long, ANY_LONG),
        Text("60000"),
        "files are deleted as soon as no reader uses them",
    )
    .ignored()
    .defaulting_to("log.segment.delete.delay.ms"),
    ConfigKey::new(
        "flush.messages",
        (Long, AllowedValues::Between(1, i64::MAX)),
        Text(FOREVER),
        "storage.sync controls when records are synced",
    )
    .ignored()
    .defaulting_to("log.flush.interval.messages"),
    ConfigKey::new(
        "flush.ms",
        (Long, ANY_LONG),
        Text(FOREVER),
        "storage.sync controls when records are synced",
    )
    .ignored()
    .defaulting_if_set("log.flush.interval.ms"),
    ConfigKey::new(
        "follower.replication.throttled.replicas",
        (List, AllowedValues::Anything),
        Text(""),
        "replication is not throttled",
    )
    .ignored(),
    ConfigKey::new(
        "index.interval.bytes",
        (Int, AllowedValues::Between(0, INT_MAX)),
        Text("4096"),
        "the spacing of the index cannot be changed",
    )
    .ignored()
    .defaulting_to("log.index.interval.bytes"),
    ConfigKey::new(
        "leader.replication.throttled.replicas",
        (List, AllowedValues::Anything),
        Text(""),
        "replication is not throttled",
    )
    .ignored(),
    ConfigKey::new(
        "local.retention.bytes",
        (Long, AllowedValues::Between(-2, i64::MAX)),
        Text("-2"),
        "tiered storage is not supported",
    )
    .ignored()
    .defaulting_to("log.local.retention.bytes"),
    ConfigKey::new(
        "local.retention.ms",
        (Long, AllowedValues::Between(-2, i64::MAX)),
        Text("-2"),
        "tiered storage is not supported",
    )
    .ignored()
    .defaulting_to("log.local.retention.ms"),
    ConfigKey::new(
        "max.compaction.lag.ms",
        (Long, AllowedValues::Between(1, i64::MAX)),
        Text(FOREVER),
        "The longest time before a record is compacted, even if the log is cleaner than min.cleanable.dirty.ratio.",
    )
    .defaulting_to("log.cleaner.max.compaction.lag.ms"),
    ConfigKey::new(
        "max.message.bytes",
        (Int, AllowedValues::Between(0, INT_MAX)),
        Computed(|scope| scope.settings.message_max_bytes().to_string()),
        "Maximum size of a record batch in bytes.",
    )
    .capped_at(crate::defaults::MAX_BATCH_BYTES)
    .on_brokers_between(1024, INT_MAX)
    .defaulting_to("message.max.bytes"),
    ConfigKey::new(
        "message.timestamp.after.max.ms",
        (Long, ANY_LONG),
        Text("3600000"),
        "How far in the future a record's timestamp may be.",
    )
    .defaulting_to("log.message.timestamp.after.max.ms"),
    ConfigKey::new(
        "message.timestamp.before.max.ms",
        (Long, ANY_LONG),
        Text(FOREVER),
        "How far in the past a record's timestamp may be.",
    )
    .defaulting_to("log.message.timestamp.before.max.ms"),
    ConfigKey::new(
        "message.timestamp.type",
        (String, AllowedValues::OneOf(&["CreateTime", "LogAppendTime"])),
        Text("CreateTime"),
        "Whether records have the producer's timestamp or the broker's.",
    )
    .defaulting_to("log.message.timestamp.type"),
    ConfigKey::new(
        "min.cleanable.dirty.ratio",
        (Double, AllowedValues::Fraction),
        Text("0.5"),
        "Compaction runs when more than this part of the sealed segments is not compacted.",
    )
    .defaulting_to("log.cleaner.min.cleanable.ratio"),
    ConfigKey::new(
        "min.compaction.lag.ms",
        (Long, ANY_LONG),
        Text("0"),
        "The shortest time before a record is compacted.",
    )
    .defaulting_to("log.cleaner.min.compaction.lag.ms"),
    ConfigKey::new(
        "min.insync.replicas",
        (Int, AllowedValues::Between(1, 100)),
        Computed(|scope| scope.settings.min_insync_replicas(scope.replicas).to_string()),
        "Replicas that must have a record before acks=all is acknowledged.",
    )
    .defaulting_to("min.insync.replicas"),
    ConfigKey::new(
        "preallocate",
        (Boolean, AllowedValues::Boolean),
        Text("false"),
        "the write-ahead log is always preallocated",
    )
    .ignored()
    .defaulting_to("log.preallocate"),
    ConfigKey::new(
        "remote.log.copy.disable",
        (Boolean, AllowedValues::Boolean),
        Text("false"),
        "tiered storage is not supported",
    )
    .ignored(),
    ConfigKey::new(
        "remote.log.delete.on.disable",
        (Boolean, AllowedValues::Boolean),
        Text("false"),
        "tiered storage is not supported",
    )
    .ignored(),
    ConfigKey::new(
        "remote.storage.enable",
        (Boolean, AllowedValues::OneOf(&["false"])),
        Text("false"),
        "Tiered storage is not supported.",
    ),
    ConfigKey::new(
        "retention.bytes",
        (Long, LONG_OR_NONE),
        Computed(|scope| scope.settings.retention_bytes().to_string()),
        "Bytes kept per partition; -1 for no limit.",
    )
    .defaulting_to("log.retention.bytes"),
    ConfigKey::new(
        "retention.ms",
        (Long, LONG_OR_NONE),
        Computed(|scope| scope.settings.retention_ms().to_string()),
        "How long records are kept, in milliseconds; -1 for no limit.",
    )
    .defaulting_if_set("log.retention.ms"),
    ConfigKey::new(
        "segment.bytes",
        (Int, AllowedValues::Between(14, INT_MAX)),
        Computed(|scope| scope.settings.segment_bytes().to_string()),
        "Size in bytes at which a segment is sealed, checked every one to five seconds. Never more than log.segment.bytes was when the cluster started.",
    )
    .on_brokers_between(1 << 20, 1 << 40)
    .defaulting_to("log.segment.bytes"),
    ConfigKey::new(
        "segment.index.bytes",
        (Int, AllowedValues::Between(4, INT_MAX)),
        Text("10485760"),
        "the size of the index cannot be changed",
    )
    .ignored()
    .defaulting_to("log.index.size.max.bytes"),
    ConfigKey::new(
        "segment.jitter.ms",
        (Long, ANY_LONG),
        Text("0"),
        "segments are sealed without a random delay",
    )
    .ignored()
    .defaulting_if_set("log.roll.jitter.ms"),
    ConfigKey::new(
        "segment.ms",
        (Long, AllowedValues::Between(1, i64::MAX)),
        Computed(|scope| scope.settings.roll_ms().to_string()),
        "Age in milliseconds at which a segment is sealed, checked every one to five seconds.",
    )
    .defaulting_if_set("log.roll.ms"),
    ConfigKey::new(
        "unclean.leader.election.enable",
        (Boolean, AllowedValues::Boolean),
        Text("false"),
        "Raft never elects a leader that lacks a committed record",
    )
    .ignored()
    .defaulting_to("unclean.leader.election.enable"),
];

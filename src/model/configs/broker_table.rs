//! The configs that only brokers have. Most are read-only: `--set` sets them when a cluster is created.

use super::ConfigType::{Boolean, Int, Long, String};
use super::DefaultValue::{Computed, Text};
use super::{AllowedValues, ConfigKey, FETCH_MAX_BYTES};
use crate::{Settings, SyncMode, defaults};

const INT_MAX: i64 = i32::MAX as i64;
/// The authorizers of KRaft, of ZooKeeper and of Confluent Server. They all apply ACLs in the same way.
const AUTHORIZERS: &[&str] = &[
    Settings::STANDARD_AUTHORIZER,
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
    "io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer",
    "",
];

/// The size of one of Kafka's thread pools, which tools change while a broker runs.
const fn thread_pool(name: &'static str, default: &'static str) -> ConfigKey {
    int(name, Text(default), "it tunes Kafka's threads")
        .between(1, INT_MAX)
        .ignored()
        .dynamic()
}

/// Those that are the same on all nodes.
///
/// `DescribeConfigs` adds those that differ between nodes (`broker.id`, `listeners`, ...).
pub const BROKER: &[ConfigKey] = &[
    ConfigKey::new(
        Settings::ADVERTISED_HOST,
        (String, AllowedValues::Host),
        Text("127.0.0.1"),
        "The host of the brokers for clients on this machine. It must resolve to 127.0.0.1.",
    ),
    boolean(
        "allow.everyone.if.no.acl.found",
        Text("false"),
        "Whether everyone may use a resource that has no ACL.",
    ),
    ConfigKey::new(
        Settings::AUTHORIZER,
        (String, AllowedValues::OneOf(AUTHORIZERS)),
        Text(""),
        "The class name of Kafka's authorizer turns ACLs on. The key acls in chronik.toml also does.",
    ),
    boolean(
        "auto.create.topics.enable",
        Computed(|scope| scope.settings.auto_create_topics().to_string()),
        "Whether Metadata requests create missing topics.",
    ),
    ConfigKey::new(
        Settings::AUTO_CREATE_ERROR,
        (
            String,
            AllowedValues::OneOf(&["UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE"]),
        ),
        Text("UNKNOWN_TOPIC_OR_PARTITION"),
        "The error in the Metadata response that creates a topic. Brokers with ZooKeeper send LEADER_NOT_AVAILABLE.",
    ),
    boolean(
        "auto.leader.rebalance.enable",
        Computed(|scope| scope.settings.auto_leader_rebalance().to_string()),
        "Whether partitions return to their preferred leaders after a failure.",
    ),
    ConfigKey::new(
        Settings::BROKER_IDS,
        (String, AllowedValues::BrokerIds),
        Text(""),
        "The broker ids of node 1, node 2 and so on, such as 101,102. Further nodes count up. The default is 1,2,3.",
    ),
    #[cfg(feature = "planted-bugs")]
    ConfigKey::new(
        "bug",
        (String, AllowedValues::PlantedBug),
        Text(""),
        "The planted bug.",
    ),
    ConfigKey::new(
        Settings::CLUSTER_ID,
        (String, AllowedValues::Anything),
        Text(""),
        "The cluster id in responses. The default is a random one.",
    ),
    long(
        "connections.max.idle.ms",
        Computed(|scope| {
            scope
                .settings
                .connection_idle_timeout()
                .as_millis()
                .to_string()
        }),
        "An idle connection is closed after this time.",
    ),
    int(
        "default.replication.factor",
        Computed(|scope| scope.settings.replication_factor(scope.nodes).to_string()),
        "Replication factor of a new topic, unless the request sets one.",
    )
    .between(1, 100),
    thread_pool("background.threads", "10"),
    thread_pool("num.io.threads", "8"),
    thread_pool("num.network.threads", "3"),
    thread_pool("num.recovery.threads.per.data.dir", "2"),
    thread_pool("num.replica.fetchers", "1"),
    boolean(
        "delete.topic.enable",
        Text("true"),
        "Whether topics can be deleted. Unlike in Kafka it is dynamic, so that `reset` works.",
    )
    .dynamic(),
    int(
        "election.delay.ms",
        Text("0"),
        "How long replicas wait before they replace a leader that has failed.",
    )
    .between(0, 30_000),
    int(
        "fetch.max.bytes",
        Computed(|scope| scope.settings.fetch_max_bytes().to_string()),
        "Maximum bytes of records in a Fetch response, not counting its first batch.",
    )
    .between(1024, INT_MAX)
    .capped_at(FETCH_MAX_BYTES),
    int(
        "group.initial.rebalance.delay.ms",
        Computed(|scope| scope.settings.initial_rebalance_delay_ms().to_string()),
        "How long an empty group waits for more members before its first rebalance.",
    )
    .between(0, INT_MAX),
    int(
        "group.max.session.timeout.ms",
        Computed(|scope| {
            scope
                .settings
                .session_timeouts()
                .end()
                .as_millis()
                .to_string()
        }),
        "The longest session timeout that a group member can request.",
    )
    .between(1, INT_MAX),
    int(
        "group.max.size",
        Computed(|scope| scope.settings.group_max_size().to_string()),
        "Maximum number of members of a consumer group; never more than 1000.",
    )
    .between(1, INT_MAX),
    int(
        "group.min.session.timeout.ms",
        Computed(|scope| {
            scope
                .settings
                .session_timeouts()
                .start()
                .as_millis()
                .to_string()
        }),
        "The shortest session timeout that a group member can request.",
    )
    .between(0, INT_MAX),
    long(
        "log.cleaner.backoff.ms",
        Text("15000"),
        "each log is checked every one to five seconds",
    )
    .ignored()
    .dynamic(),
    boolean(
        "log.cleaner.enable",
        Text("true"),
        "Whether topics are compacted.",
    ),
    int(
        "log.cleaner.threads",
        Text("1"),
        "one thread of each node compacts its logs",
    )
    .ignored()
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
    )
    .between(1, i64::MAX),
    int(
        "log.retention.minutes",
        Computed(|scope| scope.settings.retention_ms().div_euclid(60_000).to_string()),
        "Like log.retention.hours, which it overrides. log.retention.ms overrides both.",
    ),
    int(
        "log.roll.hours",
        Text("168"),
        "Age at which a segment is sealed, unless log.roll.ms is set.",
    )
    .between(1, INT_MAX),
    int(
        "max.connections",
        Computed(|scope| scope.settings.max_connections().to_string()),
        "Maximum number of Kafka connections per node.",
    )
    .between(1, 100_000),
    int(
        "max.partitions",
        Computed(|scope| scope.settings.max_partitions().to_string()),
        "Maximum number of partitions in the cluster, without those of internal topics.",
    )
    .between(1, 100_000),
    boolean(
        "node.debug",
        Text("false"),
        "Whether a node's log also has debug lines, and the progress of each Raft group.",
    ),
    int(
        "node.threads",
        Text("0"),
        "Threads of a node's async runtime. With 0, the nodes share the cores, up to 4 each.",
    )
    .between(0, 64),
    int(
        "num.partitions",
        Computed(|scope| scope.settings.num_partitions().to_string()),
        "Number of partitions of a new topic, unless the request sets one.",
    )
    .between(1, 1000),
    long(
        "offsets.retention.check.interval.ms",
        Computed(|scope| scope.settings.offsets_check_ms().to_string()),
        "Time between two checks for expired offsets.",
    )
    .between(1, i64::MAX),
    int(
        "offsets.retention.minutes",
        Computed(|scope| (scope.settings.offsets_retention().as_secs() / 60).to_string()),
        "How long the offsets of a group without members are kept.",
    )
    .between(1, INT_MAX),
    long(
        "offsets.retention.ms",
        Computed(|scope| scope.settings.offsets_retention().as_millis().to_string()),
        "Overrides offsets.retention.minutes, for tests. Apache Kafka has no such setting.",
    )
    .between(1, INT_MAX * 60_000),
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
    )
    .between(1, 50),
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
    )
    .between(1, 100),
    int(
        "producer.id.expiration.ms",
        Computed(|scope| {
            scope
                .settings
                .producer_id_expiration()
                .as_millis()
                .to_string()
        }),
        "How long a partition remembers an idempotent producer after its last batch, in ms.",
    )
    .between(1, INT_MAX),
    int(
        "socket.request.max.bytes",
        Computed(|scope| scope.settings.request_max_bytes().to_string()),
        "Maximum size of a request in bytes.",
    )
    .between(1024, INT_MAX)
    .capped_at(defaults::MAX_FRAME_BYTES),
    ConfigKey::new(
        SyncMode::KEY,
        (String, AllowedValues::OneOf(&["always", "os", "simulated"])),
        Computed(|scope| scope.settings.sync_mode().name().to_owned()),
        "When an append counts as stored: after fdatasync (always), in the page cache (os), or after a sync without the \
         system call (simulated, the default of temporary clusters).",
    ),
    long(
        "storage.wal.bytes",
        Computed(|scope| scope.settings.wal_bytes().to_string()),
        "Size of a write-ahead log file in bytes.",
    )
    .between(4 << 20, 1 << 40),
    ConfigKey::new(
        "super.users",
        (String, AllowedValues::Principals),
        Text(""),
        "The principals to which no ACL applies, as in User:admin;User:ANONYMOUS.",
    ),
    int(
        "transactional.id.expiration.ms",
        Computed(|scope| {
            scope
                .settings
                .transactional_id_expiration()
                .as_millis()
                .to_string()
        }),
        "How long a coordinator remembers a transactional id after its last transaction, in ms.",
    )
    .between(1, INT_MAX),
    int(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        Computed(|scope| {
            scope
                .settings
                .transaction_abort_delay()
                .as_millis()
                .to_string()
        }),
        "How long after its timeout the coordinator aborts an open transaction, in ms. Kafka instead checks for \
         timed-out transactions at this interval, by default every 10000 ms.",
    )
    .between(1, INT_MAX),
    int(
        "transaction.max.timeout.ms",
        Computed(|scope| {
            scope
                .settings
                .max_transaction_timeout()
                .as_millis()
                .to_string()
        }),
        "The longest transaction timeout that a producer may ask for.",
    )
    .between(1, INT_MAX),
    int(
        "transaction.state.log.min.isr",
        Computed(|scope| {
            let topic = scope.settings.transaction_topic(scope.nodes);
            let default = scope.settings.min_insync_replicas(topic.replicas);
            topic.min_insync_replicas.unwrap_or(default).to_string()
        }),
        "The min.insync.replicas of __transaction_state.",
    )
    .between(1, 100),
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
    )
    .between(1, 50),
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
    )
    .between(1, 100),
];

const fn boolean(name: &'static str, default: super::DefaultValue, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, (Boolean, AllowedValues::Boolean), default, doc)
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

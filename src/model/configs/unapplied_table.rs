//! The configs of Kafka 4.x and of its ZooKeeper era that the broker neither applies nor describes.

use super::AllowedValues::{self, Anything, Between, OneOf};

#[derive(Debug)]
pub(super) struct UnappliedConfigs {
    /// Separated by spaces. A name that ends with `*` is a prefix.
    pub names: &'static str,
    /// The values that are accepted without effect. Others are refused, because ignoring them would mislead a test.
    pub accepted: AllowedValues,
    pub reason: &'static str,
}

impl UnappliedConfigs {
    /// Whether `name` is in this list of Kafka configs that the broker does not apply. A list entry that ends in `*`
    /// matches every name that starts with the text before the `*`.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.names.split(' ').any(|known| {
            known
                .strip_suffix('*')
                .map_or(known == name, |prefix| name.starts_with(prefix))
        })
    }
}

pub(super) const SECURITY_TABLE: &str =
    "SASL and TLS are set by --sasl, --tls, or [security] in chronik.toml";

/// The first row that contains a name applies.
pub(super) const UNAPPLIED_BROKER: &[UnappliedConfigs] = &[
    UnappliedConfigs {
        names: "principal.builder.class sasl.kerberos.principal.to.local.rules ssl.principal.mapping.rules",
        accepted: OneOf(&[
            "",
            "DEFAULT",
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        ]),
        reason: "a principal is the SASL user, or the whole subject of the client's certificate",
    },
    UnappliedConfigs {
        names: "ssl.client.auth ssl.endpoint.identification.algorithm",
        accepted: OneOf(&["", "https", "HTTPS", "none"]),
        reason: SECURITY_TABLE,
    },
    UnappliedConfigs {
        names: "ssl.*",
        accepted: OneOf(&[""]),
        reason: SECURITY_TABLE,
    },
    UnappliedConfigs {
        names: "delegation.token.* sasl.kerberos.* sasl.oauthbearer.*",
        accepted: OneOf(&[""]),
        reason: "delegation tokens, Kerberos and OAuth are not supported",
    },
    UnappliedConfigs {
        names: "sasl.*",
        accepted: OneOf(&[""]),
        reason: SECURITY_TABLE,
    },
    UnappliedConfigs {
        names: "listener.name.*",
        accepted: OneOf(&[""]),
        reason: SECURITY_TABLE,
    },
    UnappliedConfigs {
        names: "group.consumer.migration.policy",
        accepted: OneOf(&["bidirectional", "BIDIRECTIONAL"]),
        reason: "a group may always change its protocol",
    },
    UnappliedConfigs {
        names: "group.consumer.* group.coordinator.new.enable",
        accepted: Anything,
        reason: "the coordinator assigns at once, and a group may set any timeout",
    },
    UnappliedConfigs {
        names: "group.share.enable",
        accepted: OneOf(&["false"]),
        reason: "share groups are not supported",
    },
    UnappliedConfigs {
        names: "errors.deadletterqueue.* group.share.* group.streams.* \
            share.coordinator.* share.fetch.purgatory.purge.interval.requests",
        accepted: Anything,
        reason: "there are no share groups and streams groups",
    },
    UnappliedConfigs {
        names: "remote.log.storage.system.enable",
        accepted: OneOf(&["false"]),
        reason: "tiered storage is not supported",
    },
    UnappliedConfigs {
        names: "follower.fetch.last.tiered.offset.enable log.remote.copy.lag.bytes log.remote.copy.lag.ms remote.* \
            rlmm.config.* rsm.config.*",
        accepted: Anything,
        reason: "tiered storage is off",
    },
    UnappliedConfigs {
        names: "transaction.two.phase.commit.enable",
        accepted: OneOf(&["false"]),
        reason: "two-phase commit (KIP-939) is not supported",
    },
    UnappliedConfigs {
        names: "transaction.partition.verification.enable",
        accepted: Anything,
        reason: "the partitions of a transaction are always verified",
    },
    UnappliedConfigs {
        names: "alter.config.policy.class.name client.quota.callback.class config.providers \
            create.topic.policy.class.name security.providers",
        accepted: OneOf(&[""]),
        reason: "Java plugins cannot be loaded",
    },
    UnappliedConfigs {
        names: "offset.metadata.max.bytes",
        accepted: OneOf(&["4096"]),
        reason: "the metadata of an offset may have 4096 characters",
    },
    UnappliedConfigs {
        names: "max.decompressed.message.bytes",
        accepted: Between(64 << 20, i64::MAX),
        reason: "a decompressed batch may have 64 MiB",
    },
    UnappliedConfigs {
        names: "max.connection.creation.rate max.connections.per.ip",
        accepted: Between(1000, i64::MAX),
        reason: "only max.connections limits connections",
    },
    UnappliedConfigs {
        names: "max.connections.per.ip.overrides quota.consumer.default quota.producer.default",
        accepted: OneOf(&[""]),
        reason: "quotas are not supported",
    },
    UnappliedConfigs {
        names: "advertised.listeners listeners security.inter.broker.protocol",
        accepted: AllowedValues::Plaintext,
        reason: "chronik-dev assigns addresses and directories",
    },
    UnappliedConfigs {
        names: "broker.id node.id",
        accepted: Anything,
        reason: "broker.ids sets the ids of all nodes",
    },
    UnappliedConfigs {
        names: "advertised.port broker.id.generation.enable \
            control.plane.listener.name controller.listener.names cordoned.log.dirs early.start.listeners host.name \
            inter.broker.listener.name listener.security.protocol.map log.dir log.dirs metadata.log.dir \
            port process.roles reserved.broker.max.id",
        accepted: Anything,
        reason: "chronik-dev assigns addresses and directories",
    },
    UnappliedConfigs {
        names: "password.encoder.* zookeeper.*",
        accepted: Anything,
        reason: "there is no ZooKeeper",
    },
    UnappliedConfigs {
        names: "broker.rack replica.selector.class",
        accepted: Anything,
        reason: "nodes have no racks, and clients read from leaders",
    },
    UnappliedConfigs {
        names: "broker.heartbeat.interval.ms broker.session.timeout.ms controlled.shutdown.enable \
            controlled.shutdown.max.retries controlled.shutdown.retry.backoff.ms \
            leader.imbalance.check.interval.seconds leader.imbalance.per.broker.percentage \
            unclean.leader.election.interval.ms",
        accepted: Anything,
        reason: "failures are detected at once; election.delay.ms delays the failover",
    },
    UnappliedConfigs {
        names: "alter.log.dirs.replication.quota.window.num alter.log.dirs.replication.quota.window.size.seconds \
            controller.* initial.broker.registration.timeout.ms internal.metadata.* \
            metadata.log.max.record.bytes.between.snapshots metadata.log.max.snapshot.interval.ms \
            metadata.log.segment.bytes metadata.log.segment.ms metadata.max.idle.interval.ms \
            metadata.max.retention.bytes metadata.max.retention.ms num.replica.alter.log.dirs.threads \
            offsets.commit.required.acks replica.fetch.backoff.ms replica.fetch.max.bytes \
            replica.fetch.min.bytes replica.fetch.response.max.bytes replica.fetch.wait.max.ms \
            replica.high.watermark.checkpoint.interval.ms replica.lag.time.max.ms \
            replica.socket.receive.buffer.bytes replica.socket.timeout.ms replication.quota.window.num \
            replication.quota.window.size.seconds",
        accepted: Anything,
        reason: "metadata and records are replicated by Raft, which needs no tuning",
    },
    UnappliedConfigs {
        names: "auto.include.jmx.reporter kafka.csv.metrics.* kafka.metrics.polling.interval.secs \
            kafka.metrics.reporters metric.reporters metrics.num.samples metrics.recording.level \
            metrics.sample.window.ms telemetry.max.bytes",
        accepted: Anything,
        reason: "nodes have their own Prometheus metrics",
    },
    UnappliedConfigs {
        names: "inter.broker.protocol.version log.message.downconversion.enable log.message.format.version \
            unstable.api.versions.enable unstable.feature.versions.enable",
        accepted: Anything,
        reason: "all nodes use the same protocol, and record format 2",
    },
    UnappliedConfigs {
        names: "log.message.timestamp.difference.max.ms",
        accepted: Between(86_400_000, i64::MAX),
        reason: "log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms have replaced it",
    },
    UnappliedConfigs {
        names: "confluent.*",
        accepted: Anything,
        reason: "it belongs to Confluent Platform",
    },
    UnappliedConfigs {
        names: "add.partitions.to.txn.retry.backoff.max.ms add.partitions.to.txn.retry.backoff.ms \
            connection.failed.authentication.delay.ms connections.max.reauth.ms \
            delete.records.purgatory.purge.interval.requests fetch.purgatory.purge.interval.requests \
            group.coordinator.append.linger.ms group.coordinator.background.threads \
            group.coordinator.cached.buffer.max.bytes group.coordinator.threads log.cleaner.dedupe.buffer.size \
            log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size log.cleaner.io.max.bytes.per.second \
            log.dir.failure.timeout.ms log.flush.offset.checkpoint.interval.ms log.flush.scheduler.interval.ms \
            log.flush.start.offset.checkpoint.interval.ms log.initial.task.delay.ms log.roll.jitter.hours \
            max.incremental.fetch.session.cache.slots max.request.partition.size.limit \
            offsets.commit.timeout.ms offsets.load.buffer.size \
            offsets.topic.compression.codec offsets.topic.segment.bytes producer.id.expiration.check.interval.ms \
            producer.purgatory.purge.interval.requests queued.max.request.bytes queued.max.requests quota.window.num \
            quota.window.size.seconds request.timeout.ms server.max.startup.time.ms \
            socket.connection.setup.timeout.max.ms socket.connection.setup.timeout.ms socket.listen.backlog.size \
            socket.receive.buffer.bytes socket.send.buffer.bytes \
            transaction.remove.expired.transaction.cleanup.interval.ms transaction.state.log.load.buffer.size \
            transaction.state.log.segment.bytes",
        accepted: Anything,
        reason: "it tunes Kafka's threads, buffers or timers",
    },
];

pub(super) const UNAPPLIED_TOPIC: &[UnappliedConfigs] = &[
    UnappliedConfigs {
        names: "remote.copy.lag.bytes remote.copy.lag.ms",
        accepted: Anything,
        reason: "tiered storage is off",
    },
    UnappliedConfigs {
        names: "errors.deadletterqueue.group.enable",
        accepted: OneOf(&["false"]),
        reason: "share groups are not supported",
    },
    UnappliedConfigs {
        names: "max.decompressed.message.bytes",
        accepted: Between(64 << 20, i64::MAX),
        reason: "a decompressed batch may have 64 MiB",
    },
    UnappliedConfigs {
        names: "internal.segment.bytes",
        accepted: Anything,
        reason: "segment.bytes may be as small",
    },
];

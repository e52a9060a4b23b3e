//! Translates the options of `redpanda start` into the settings of Apache Kafka.

use super::listener::registry_ports_in;
use super::setup::BrokerProperties;
use super::shell::ShellCommand;
use super::variables::assignment;

/// Redpanda's names, and Kafka's.
const SETTINGS: [(&str, &str); 9] = [
    ("auto_create_topics_enabled", "auto.create.topics.enable"),
    ("default_topic_partitions", "num.partitions"),
    ("default_topic_replications", "default.replication.factor"),
    (
        "group_min_session_timeout_ms",
        "group.min.session.timeout.ms",
    ),
    ("kafka_batch_max_bytes", "message.max.bytes"),
    ("log_cleanup_policy", "log.cleanup.policy"),
    ("log_message_timestamp_type", "log.message.timestamp.type"),
    ("log_retention_ms", "log.retention.ms"),
    ("log_segment_size", "log.segment.bytes"),
];

/// The options of a Redpanda broker.
pub(super) struct RedpandaStart(ShellCommand);

impl RedpandaStart {
    /// `None` unless the command is `rpk redpanda start`. The image splits each argument at white space.
    pub(super) fn of(command: &ShellCommand) -> Option<Self> {
        let arguments: Vec<_> = [&command.program]
            .into_iter()
            .chain(&command.arguments)
            .flat_map(|word| word.split_whitespace())
            .map(|word| word.trim_matches(['"', '\'']).to_owned())
            .collect();
        let is_start = arguments
            .windows(2)
            .take(2)
            .any(|pair| pair == ["redpanda", "start"])
            && command.program != "echo";
        is_start.then(|| {
            Self(ShellCommand {
                program: command.program.clone(),
                arguments,
            })
        })
    }

    /// A setting that Kafka lacks keeps its name.
    pub(super) fn properties(&self) -> BrokerProperties {
        let settings = self
            .0
            .values(&["--set"])
            .filter_map(assignment)
            .map(|(name, value)| {
                let known = SETTINGS
                    .iter()
                    .find(|(own, _)| name.trim_start_matches("redpanda.") == *own);
                (known.map_or(name, |(_, kafka)| (*kafka).to_owned()), value)
            });
        let listeners = [
            ("listeners", "--kafka-addr"),
            ("advertised.listeners", "--advertise-kafka-addr"),
        ];
        settings
            .chain(listeners.map(|(name, option)| (name.to_owned(), self.list(option))))
            .collect()
    }

    /// The ports of its built-in Schema Registry.
    pub(super) fn registry_ports(&self) -> Vec<u16> {
        registry_ports_in(&self.list("--schema-registry-addr"))
    }

    /// The brokers that it joins, separated by commas.
    pub(super) fn seeds(&self) -> String {
        self.list("--seeds")
    }

    fn list(&self, option: &str) -> String {
        self.0.values(&[option]).collect::<Vec<_>>().join(",")
    }
}

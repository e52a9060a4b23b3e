//! Tests the user's own application: `crash-test`, `run --faults` and `verdict`.
//!
//! This crate may use `supervisor`, `report` and the crates below them.
//!
//! The verdict has two sources: the traffic that the relays recorded, and the topics after the run.
//! `topics` reads them; `checks` compares the two without any I/O, `explanation` lists the events
//! of one affected record, and `report` has the words.

mod checks;
mod command;
pub mod crash_test;
mod explanation;
pub mod fault;
pub mod finding;
mod known_defects;
mod late_output;
mod library;
mod outcome;
mod postgres;
pub mod report;
pub mod round;
mod rule_graph;
pub mod run;
mod service_history;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use chronik_model::{ClusterSpec, SyncMode};
use chronik_supervisor::traffic::{Partition, Traffic};
use chronik_supervisor::{ClusterHandle, FaultId};
use report::ApplicationReport;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use topics::TopicReader;

pub use self::command::{CommandSpec, RunnerError, last_error};
pub use self::crash_test::LOG_MARK;
use self::finding::{Finding, FindingKind, Severity};
use self::outcome::Topics;
pub use self::postgres::{PostgresError, PostgresSettings};
use self::round::CrashTestResult;
use self::run::RequestedFault;
pub use self::service_history::{LogLine, ServiceHistory};
pub use self::topics::CheckError;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct VerdictOptions {
    pub rules: Vec<Rule>,
    /// Whether warnings count as errors.
    pub strict: bool,
    /// Findings of these kinds stay warnings.
    pub allowed: Vec<FindingKind>,
    /// The longest wait until the application has finished its work.
    pub settle: Duration,
    /// Each of these must have hit the application.
    pub faults: Vec<RequestedFault>,
    /// The exit code of the application's command, if it failed.
    pub failed_with: Option<i32>,
    /// The exit code of the application's command, if SIGINT or SIGTERM interrupted it.
    pub interrupted_with: Option<i32>,
    /// Whether the verdict is for everything that one command has done, as in `run`.
    #[serde(default)]
    pub covers_whole_command: bool,
    /// Whether the test keeps the application running. A consumer that has stopped is then the application's mistake.
    #[serde(default)]
    pub is_supervised: bool,
    #[serde(skip)]
    pub postgres: PostgresSettings,
}

/// Everything that a verdict depends on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Recording {
    /// For people, such as `kafka 4.4.0`.
    #[serde(default)]
    pub broker: String,
    pub traffic: Traffic,
    pub topics: Topics,
    pub options: VerdictOptions,
    pub crash_test: Option<CrashTestResult>,
    #[serde(default)]
    pub service: ServiceHistory,
}

impl VerdictOptions {
    fn severity(&self, finding: &Finding) -> Severity {
        match finding.severity {
            Severity::Note => Severity::Note,
            _ if self.allowed.contains(&finding.kind) => Severity::Warning,
            Severity::Warning if self.strict && finding.kind == FindingKind::NotTested => {
                Severity::Unknown
            }
            Severity::Warning if self.strict => Severity::Error,
            other => other,
        }
    }
}

impl Recording {
    /// Serializes the recording as MessagePack. JSON would not work, because the recording has maps with partitions as
    /// keys.
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("a recording is plain data")
    }

    /// Decodes a saved recording of an application's Kafka traffic. Returns `None` if the bytes are damaged or have
    /// another format version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let recording: Self = rmp_serde::from_slice(bytes).ok()?;
        let traffic = &recording.traffic;
        let clients = (traffic.batches.iter().map(|batch| batch.client))
            .chain(traffic.fetches.iter().map(|fetch| fetch.client))
            .chain(traffic.commits.iter().map(|commit| commit.client))
            .chain(
                traffic
                    .resumptions
                    .iter()
                    .map(|resumption| resumption.client),
            )
            .chain(traffic.incidents.iter().map(|incident| incident.client));
        (clients.max() < Some(traffic.clients.len())).then_some(recording)
    }

    /// Whether the user's input-to-output rules (such as `in -> out`) name this partition's topic as an input of the
    /// application.
    pub(crate) fn is_input(&self, partition: &Partition) -> bool {
        self.options
            .rules
            .iter()
            .any(|rule| self.sides(partition).contains(&rule.input))
    }

    /// The faults that may have hit only requests that an ACL denies. A test that expects no denial has none, because any
    /// denial fails that test.
    fn doubtful_faults(&self) -> BTreeSet<FaultId> {
        if self.options.allowed.contains(&FindingKind::Denied) {
            self.traffic.unconfirmed_faults.clone()
        } else {
            BTreeSet::new()
        }
    }

    /// Whether `crash-test` doubts that its failure is the service's mistake.
    pub(crate) fn has_doubt(&self) -> bool {
        self.crash_test
            .as_ref()
            .is_some_and(|test| test.doubt.is_some())
    }

    fn is_output(&self, partition: &Partition) -> bool {
        self.options
            .rules
            .iter()
            .flat_map(|rule| &rule.outputs)
            .any(|side| self.sides(partition).contains(side))
    }

    /// The topics that the service has written with `acks=0`, and that the outputs of a rule depend on or may depend on.
    fn topics_without_acks(&self) -> BTreeMap<&str, TopicUse> {
        let batches = self.traffic.batches.iter();
        let partitions: BTreeSet<_> = batches
            .filter(|batch| batch.acks == 0 && !self.traffic.is_manual(batch.client))
            .map(|batch| &batch.partition)
            .collect();
        partitions
            .into_iter()
            .filter_map(|partition| Some((&*partition.topic, self.use_of(partition)?)))
            .collect()
    }

    /// `None` if no output can depend on the service's writes to the partition.
    fn use_of(&self, partition: &Partition) -> Option<TopicUse> {
        if self.is_output(partition) {
            Some(TopicUse::Output)
        } else if self.is_consumed(&partition.topic) {
            Some(TopicUse::Intermediate)
        } else {
            let mut outputs = self.options.rules.iter().flat_map(|rule| &rule.outputs);
            let has_command = outputs.any(|side| matches!(side, Side::Command(_)));
            has_command.then_some(TopicUse::MayBeReadByCommand)
        }
    }

    /// Whether the service has fetched from the topic.
    fn is_consumed(&self, topic: &str) -> bool {
        let mut fetches = self.traffic.fetches.iter();
        fetches
            .any(|fetch| *fetch.partition.topic == *topic && !self.traffic.is_manual(fetch.client))
    }

    fn sides(&self, partition: &Partition) -> &[Side] {
        self.topics
            .logs
            .get(partition)
            .map_or(&[], |log| &log.sides)
    }
}

/// How the outputs of a rule depend on a topic that the service writes to. The most certain use comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TopicUse {
    Output,
    /// The service also reads the topic.
    Intermediate,
    /// A rule reads its outputs with a command, and the test cannot tell what that command reads.
    MayBeReadByCommand,
}

/// The engine, its version if that is known, and the syncs of our own node.
fn describe_broker(spec: &ClusterSpec) -> String {
    let engine = &spec.engine;
    let mut text = engine.name().to_owned();
    text.extend(engine.version().map(|version| format!(" {version}")));
    let sync = engine.is_built_in().then(|| spec.settings.sync_mode());
    text.extend(sync.map(|sync| format!(", {}={}", SyncMode::KEY, sync.name())));
    text
}

/// Compares an application's recorded Kafka traffic with the topics' contents, and returns a report of the problems
/// found. Fails if the traffic or the topics cannot be read.
///
/// Waits up to `options.settle` for an application that is still writing records, so that they are not reported as
/// missing.
pub async fn verdict(
    handle: &ClusterHandle,
    spec: &ClusterSpec,
    options: &VerdictOptions,
) -> Result<ApplicationReport, CheckError> {
    let mut reader = TopicReader::new(spec, handle);
    reader.postgres = options.postgres.clone();
    let deadline = Instant::now() + options.settle;
    let mut waits = !options.rules.is_empty();
    let first_ends = reader.high_watermarks(&options.rules).await?;
    loop {
        let is_busy = waits && !reader.wait_until_quiet(&options.rules, deadline).await?;
        let mut traffic = handle.traffic().await?;
        let is_connected = traffic.open_connections > 0;
        let mut topics = Topics::default();
        reader
            .update(&mut topics, &mut traffic, &options.rules)
            .await?;
        if is_busy && is_connected {
            topics.input_ends.clone_from(&first_ends);
        }
        let report = ApplicationReport::new(Recording {
            broker: describe_broker(spec),
            traffic,
            topics,
            options: options.clone(),
            ..Recording::default()
        });
        let is_missing = |finding: &Finding| {
            finding.severity <= Severity::Unknown
                && matches!(
                    finding.kind,
                    FindingKind::Unacked
                        | FindingKind::MissingOutput
                        | FindingKind::WrongAmount
                        | FindingKind::Pending
                )
        };
        waits = is_connected && Instant::now() < deadline && report.findings.iter().any(is_missing);
        if !waits {
            return Ok(report);
        }
    }
}

//! Reads the topics and the stores, judges them by the rules, and keeps the last result.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_model::rule::{Rule, Side};
use chronik_supervisor::traffic::Partition;

use super::environment::Environment;
use super::error::CrashTestError;
use crate::finding::FindingKind;
use crate::known_defects::{self, FoundDefect};
use crate::late_output::{is_changelog, is_internal};
use crate::outcome::Topics;
use crate::report::ApplicationReport;
use crate::{Recording, TopicUse, VerdictOptions};

pub(super) struct Checker {
    options: VerdictOptions,
    /// The records and the ids of stores that the checker has read so far.
    pub topics: Topics,
    /// The input of the last complete check.
    pub recording: Recording,
    /// Whether an input was ever committed before its output was acknowledged, unless the user allows that.
    pub has_seen_early_commit: bool,
    /// Whether a store had an id, or an amount other than zero, before the test.
    pub had_old_data: bool,
    /// The stores of rules whose writes no fault has been seen to hit.
    pub untested_stores: BTreeSet<Side>,
    /// The known defects of libraries that showed before this time have been dealt with.
    pub defects_handled_until: Duration,
    /// The checks ignore the traffic before this time.
    checked_since: Duration,
}

impl Checker {
    pub(super) fn new(options: &VerdictOptions) -> Self {
        let sides = options.rules.iter().flat_map(Rule::sides);
        Self {
            options: VerdictOptions {
                is_supervised: true,
                ..options.clone()
            },
            topics: Topics::default(),
            recording: Recording::default(),
            has_seen_early_commit: false,
            had_old_data: false,
            defects_handled_until: Duration::ZERO,
            checked_since: Duration::ZERO,
            untested_stores: sides.filter(|side| side.is_store()).cloned().collect(),
        }
    }

    /// Judges the present state. Cancel safe.
    pub(super) async fn check(
        &mut self,
        environment: &dyn Environment,
    ) -> Result<ApplicationReport, CrashTestError> {
        let mut traffic = environment.traffic().await?;
        traffic.discard_before(self.checked_since);
        let mut options = self.options.clone();
        if !options.strict {
            // The rounds show whether these lose anything.
            options
                .allowed
                .extend([FindingKind::EarlyCommit, FindingKind::Unacked]);
        }
        environment
            .read(&mut self.topics, &mut traffic, &options.rules)
            .await?;
        let report = ApplicationReport::new(Recording {
            broker: environment.properties().description.clone(),
            traffic,
            topics: self.topics.clone(),
            options,
            ..Recording::default()
        });
        let early = FindingKind::EarlyCommit;
        self.has_seen_early_commit |= report.has(early) && !self.options.allowed.contains(&early);
        Ok(report)
    }

    /// The end offset of each input partition, as far as it has been read.
    pub(super) fn input_ends(&self) -> BTreeMap<Partition, i64> {
        self.topics
            .logs
            .iter()
            .filter(|(_, log)| {
                self.options
                    .rules
                    .iter()
                    .any(|rule| log.sides.contains(&rule.input))
            })
            .map(|(partition, log)| (partition.clone(), log.end))
            .collect()
    }

    /// Notes the ids that a store has before the test. They do not count as outputs.
    pub(super) fn note_old_ids(&mut self, store: &Side, old_ids: Vec<String>) {
        let is_zero = |value: &String| value.parse::<f64>().is_ok_and(|number| number == 0.0);
        self.had_old_data |= !old_ids.iter().all(is_zero);
        self.topics
            .listings
            .entry(store.clone())
            .or_default()
            .old_ids = old_ids;
    }

    /// Lets no rule count the inputs from `starts` to the end of what has been read.
    pub(super) fn ignore_inputs_since(&mut self, starts: &BTreeMap<Partition, i64>) {
        for (partition, end) in self.input_ends() {
            let start = starts.get(&partition).copied().unwrap_or(0);
            self.topics
                .ignored_inputs
                .entry(partition)
                .or_default()
                .push(start..end);
        }
    }

    /// Notes that each input that has been read so far has its output.
    pub(super) fn note_all_outputs(&mut self) {
        self.topics.settled_at = self.recording.traffic.now;
        let logs = self.topics.logs.iter();
        self.topics.settled_ends = logs
            .map(|(partition, log)| (partition.clone(), log.end))
            .collect();
    }

    /// Makes later checks ignore the records and ids that have been read so far, and the traffic before `now`.
    pub(super) fn ignore_everything_before(&mut self, now: Duration) {
        self.checked_since = now;
        let topics = &mut self.topics;
        for (partition, log) in &topics.logs {
            topics
                .ignored_inputs
                .entry(partition.clone())
                .or_default()
                .push(0..log.end);
        }
        for listing in topics.listings.values_mut() {
            listing.old_ids.clone_from(&listing.ids);
        }
    }

    /// The first known defect of a library that `report` shows, and that has not been dealt with.
    pub(super) fn new_defect(&self, report: &ApplicationReport) -> Option<FoundDefect> {
        known_defects::find(&report.recording, &report.findings)
            .into_iter()
            .find(|defect| defect.at > self.defects_handled_until)
    }

    /// The number of batches that the service has sent to each output topic of the rules.
    fn output_batches(&self) -> BTreeMap<&str, usize> {
        let mut batches = BTreeMap::<&str, usize>::new();
        for batch in &self.recording.traffic.batches {
            if self.recording.is_output(&batch.partition) {
                *batches.entry(&batch.partition.topic).or_default() += 1;
            }
        }
        batches
    }

    /// The values of `acks` with which the service has written to `topic`.
    pub(super) fn acks_of(&self, topic: &str) -> BTreeSet<i16> {
        self.recording
            .traffic
            .batches
            .iter()
            .filter(|batch| *batch.partition.topic == *topic)
            .map(|batch| batch.acks)
            .collect()
    }

    /// The topics whose writes with `acks=0` may lose outputs, the most likely one first. With `--allow weak-acks`, only the
    /// outputs of rules count.
    pub(super) fn topics_without_acks(&self) -> Vec<(String, TopicUse)> {
        let is_allowed = self.options.allowed.contains(&FindingKind::WeakAcks);
        let batches = self.output_batches();
        let mut topics: Vec<_> = self
            .recording
            .topics_without_acks()
            .into_iter()
            .filter(|(_, topic_use)| *topic_use == TopicUse::Output || !is_allowed)
            .map(|(topic, topic_use)| (topic.to_owned(), topic_use))
            .collect();
        topics.sort_by_key(|(topic, topic_use)| {
            (*topic_use, Reverse(batches.get(&**topic).copied()))
        });
        topics
    }

    /// The topics for which the service has committed offsets.
    pub(super) fn consumed_topics(&self) -> BTreeSet<&str> {
        let commits = &self.recording.traffic.commits;
        commits
            .iter()
            .map(|commit| &*commit.partition.topic)
            .collect()
    }

    /// Whether the service consumes a topic that it writes to, such as a repartition topic or a retry topic.
    pub(super) fn has_intermediate_topic(&self) -> bool {
        let consumed = self.consumed_topics();
        let batches = &self.recording.traffic.batches;
        batches
            .iter()
            .any(|batch| consumed.contains(&*batch.partition.topic))
    }

    /// Whether the service keeps its state in a changelog topic, as Kafka Streams does.
    pub(super) fn has_changelog(&self) -> bool {
        let batches = &self.recording.traffic.batches;
        batches
            .iter()
            .any(|batch| is_changelog(&batch.partition.topic))
    }

    /// The topics to which the service has sent a batch since this time of the recording. A topic counts if it is or may
    /// be the output of a rule, or if the service also consumes it, as it does with a retry topic.
    pub(super) fn outputs_since(&self, since: Duration) -> BTreeSet<&str> {
        let mut possible_outputs = self.consumed_topics();
        possible_outputs.extend(self.possible_outputs_of_commands());
        self.recording
            .traffic
            .batches
            .iter()
            .filter(|batch| batch.sent >= since)
            .map(|batch| &batch.partition)
            .filter(|partition| {
                self.recording.is_output(partition) || possible_outputs.contains(&*partition.topic)
            })
            .map(|partition| &*partition.topic)
            .collect()
    }

    /// The topics that a rule with `exec:` may read, and for whose writes the service gets acks. A write from before its
    /// first input is no output.
    fn possible_outputs_of_commands(&self) -> BTreeSet<&str> {
        let traffic = &self.recording.traffic;
        let first_input = traffic
            .fetches
            .iter()
            .find(|fetch| fetch.records > 0 && !traffic.is_manual(fetch.client));
        let partitions: BTreeSet<_> = traffic
            .batches
            .iter()
            .filter(|batch| batch.acks != 0 && !traffic.is_manual(batch.client))
            .filter(|batch| first_input.is_none_or(|fetch| fetch.at <= batch.sent))
            .map(|batch| &batch.partition)
            .collect();
        partitions
            .into_iter()
            .filter(|partition| {
                self.recording.use_of(partition) == Some(TopicUse::MayBeReadByCommand)
            })
            .map(|partition| &*partition.topic)
            .filter(|topic| !is_internal(topic))
            .collect()
    }

    /// The output topic with the most batches; `None` if the service has written to none.
    pub(super) fn main_output(&self) -> Option<&str> {
        self.busiest_output(|_| true)
    }

    /// Like [`Self::main_output`], among the topics for which `counts` is true.
    pub(super) fn busiest_output(&self, counts: impl Fn(&str) -> bool) -> Option<&str> {
        let batches = self.output_batches();
        batches
            .keys()
            .copied()
            .filter(|topic| counts(topic))
            .max_by_key(|topic| batches[topic])
    }

    /// The other topics that the rules join to the output `topic` with `|`, as far as the service has written to them. An
    /// `exec:` output counts as every topic that the command may read.
    pub(super) fn alternatives_to(&self, topic: &str) -> Vec<String> {
        let batches = self.output_batches();
        let topics_of_side = |side: &Side| match side {
            Side::Command(_) => Vec::from_iter(
                self.possible_outputs_of_commands()
                    .into_iter()
                    .map(str::to_owned),
            ),
            _ => Vec::from_iter(
                side.topic(|name| batches.contains_key(name))
                    .map(str::to_owned),
            ),
        };
        let topics_of = |rule: &Rule| Vec::from_iter(rule.outputs.iter().flat_map(topics_of_side));
        self.options
            .rules
            .iter()
            .map(topics_of)
            .filter(|topics| topics.iter().any(|other| other == topic))
            .flatten()
            .filter(|other| other != topic)
            .collect()
    }

    /// Whether a rule joins the output `topic` to a store with `|`.
    pub(super) fn has_store_as_alternative_to(&self, topic: &str) -> bool {
        let is_topic = |side: &Side| side.topic(|name| name == topic) == Some(topic);
        self.options.rules.iter().any(|rule| {
            rule.outputs.iter().any(is_topic) && rule.outputs.iter().any(Side::is_store)
        })
    }

    /// For each rule with `in order`, its output topic with the most batches.
    pub(super) fn ordered_outputs(&self) -> BTreeSet<String> {
        let batches = self.output_batches();
        let main_output_of = |rule: &Rule| {
            rule.outputs
                .iter()
                .filter_map(|side| side.topic(|name| batches.contains_key(name)))
                .max_by_key(|topic| batches[topic])
                .map(str::to_owned)
        };
        self.options
            .rules
            .iter()
            .filter(|rule| rule.in_order)
            .filter_map(main_output_of)
            .collect()
    }

    /// Whether a producer without idempotence has written to an output of a rule with `in order`.
    pub(super) fn may_reorder(&self) -> bool {
        let batches = &self.recording.traffic.batches;
        let unprotected: BTreeSet<&str> = batches
            .iter()
            .filter(|batch| !batch.idempotent)
            .map(|batch| &*batch.partition.topic)
            .collect();
        let written = self.output_batches();
        self.options
            .rules
            .iter()
            .filter(|rule| rule.in_order)
            .flat_map(|rule| &rule.outputs)
            .filter_map(|side| side.topic(|name| written.contains_key(name)))
            .any(|topic| unprotected.contains(topic))
    }
}

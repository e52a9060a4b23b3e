//! Finds the input and the output records of a rule by their ids.

use std::collections::{HashMap, HashSet};
use std::fmt;

use chronik_supervisor::traffic::Partition;
use indexmap::IndexMap;
use uuid::Uuid;

use super::record_times::{AckedBatches, RecordTimes};
use crate::Recording;
use crate::late_output::is_named_for_dead_letters;
use crate::outcome::{BatchState, InputRelation, Listing, Topics};
use crate::rule_graph::RuleGraph;
use chronik_model::rule::{Rule, Side};

/// A finding shows this many characters of an id.
const ID_SHOWN: usize = 40;
/// The outputs of this many ids show whether a service joins two inputs or merges them. The first ids are taken, because
/// faults repeat later ones.
const MERGE_SAMPLE_SIZE: usize = 10;

pub(crate) struct Matching<'a> {
    pub rule: &'a Rule,
    pub inputs: Occurrences<'a>,
    pub outputs: Occurrences<'a>,
    pub times: RecordTimes<'a>,
    pub topics: &'a Topics,
    pub recording: &'a Recording,
}

/// Links an output to its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RecordId<'a> {
    /// A database prints a UUID in its own case, and with or without dashes.
    Uuid(Uuid),
    Text(&'a str),
}

impl<'a> RecordId<'a> {
    pub(crate) fn parse(text: &'a str) -> Self {
        Uuid::try_parse(text).map_or(Self::Text(without_zero_fraction(text)), Self::Uuid)
    }
}

/// A store may print the integer 7 as `7.0`, as SQLite does for a column of the type REAL.
pub(crate) fn without_zero_fraction(id: &str) -> &str {
    id.strip_suffix(".0")
        .filter(|integer| integer.parse::<i64>().is_ok())
        .unwrap_or(id)
}

/// A record of a topic, or an id in a store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Occurrence<'a> {
    pub id: RecordId<'a>,
    pub id_text: &'a str,
    pub key: Option<&'a str>,
    /// Its ids for all rules.
    ids: &'a [Option<String>],
    /// `None` for a store.
    pub partition: Option<&'a Partition>,
    /// For a store, the position in its list of ids, counted from 1.
    pub offset: i64,
}

type OccurrencesById<'a> = IndexMap<RecordId<'a>, Vec<Occurrence<'a>>>;

/// The ids on one side of a rule, in the order of partitions and offsets.
#[derive(Default)]
pub(crate) struct Occurrences<'a> {
    pub committed: OccurrencesById<'a>,
    pub open: OccurrencesById<'a>,
    pub aborted: OccurrencesById<'a>,
    /// The ids of the records that no rule counts. See [`Topics::counts`].
    pub ignored: HashSet<RecordId<'a>>,
    /// The number of committed records without an id, except tombstones and those before [`Topics::settled_ends`].
    pub unreadable: u64,
    pub lacks_records: bool,
}

impl<'a> Occurrences<'a> {
    fn new(sides: &[Side], topics: &'a Topics) -> Self {
        let mut all = Self::default();
        for side in sides {
            for partition in topics.logs.keys() {
                all.add_log(side, partition, topics);
            }
            let lines = topics
                .listings
                .get(side)
                .into_iter()
                .flat_map(Listing::new_ids);
            for (offset, id_text) in lines {
                let id = RecordId::parse(id_text);
                all.committed.entry(id).or_default().push(Occurrence {
                    id,
                    id_text,
                    key: None,
                    ids: &[],
                    partition: None,
                    offset,
                });
            }
        }
        if topics.has_unreadable_input {
            // A service may pass a bad record on, for example to a dead-letter topic.
            all.unreadable = 0;
        }
        all
    }

    /// Whether a record has this id, even one that is ignored, open or aborted.
    pub(crate) fn contains(&self, id: RecordId<'a>) -> bool {
        self.ignored.contains(&id)
            || [&self.committed, &self.open, &self.aborted]
                .iter()
                .any(|by_id| by_id.contains_key(&id))
    }

    /// The number of committed records with this id.
    fn count(&self, id: &RecordId<'a>) -> usize {
        self.committed.get(id).map_or(0, Vec::len)
    }

    fn add_log(&mut self, side: &Side, partition: &'a Partition, topics: &'a Topics) {
        let log = &topics.logs[partition];
        let Some(index) = log.sides.iter().position(|own| own == side) else {
            return;
        };
        self.lacks_records |= !log.is_complete;
        let settled_end = topics.settled_ends.get(partition).copied().unwrap_or(0);
        for batch in &log.batches {
            let by_id = match batch.state {
                BatchState::Committed => &mut self.committed,
                BatchState::Open => &mut self.open,
                BatchState::Aborted => &mut self.aborted,
            };
            for record in &batch.records {
                let id_text = record.ids.get(index).and_then(Option::as_deref);
                if !topics.counts(partition, record.offset) {
                    self.ignored.extend(id_text.map(RecordId::parse));
                } else if let Some(id_text) = id_text {
                    let id = RecordId::parse(id_text);
                    by_id.entry(id).or_default().push(Occurrence {
                        id,
                        id_text,
                        key: record.key.as_deref(),
                        ids: &record.ids,
                        partition: Some(partition),
                        offset: record.offset,
                    });
                } else if batch.state == BatchState::Committed
                    && !record.is_tombstone
                    && record.offset >= settled_end
                {
                    self.unreadable += 1;
                }
            }
        }
    }
}

impl<'a> Matching<'a> {
    /// Prepares to check an `--expect` rule against `recording`. Indexes the application's input and output records by
    /// the id that links them, such as the record key.
    pub(crate) fn new(rule: &'a Rule, recording: &'a Recording) -> Self {
        let Recording {
            traffic, topics, ..
        } = recording;
        let mut inputs = Occurrences::new(std::slice::from_ref(&rule.input), topics);
        // The numbers in the store of an amount are no ids.
        let mut outputs = Occurrences::default();
        if rule.amount.is_none() {
            outputs = Occurrences::new(&rule.outputs, topics);
            if topics.shared_ids.contains(&rule.input) {
                for events in inputs.committed.values_mut() {
                    events.drain(..events.len() - 1);
                }
            }
        }
        // A topic that a client has deleted has no log that could say so.
        let was_deleted = |side: &Side| {
            let has_no_log = topics.logs.values().all(|log| !log.sides.contains(side));
            has_no_log
                && side
                    .topic(|name| traffic.deleted_topics.contains(name))
                    .is_some()
        };
        inputs.lacks_records |= was_deleted(&rule.input);
        outputs.lacks_records |= rule.outputs.iter().any(was_deleted);
        Self {
            recording,
            rule,
            inputs,
            outputs,
            times: RecordTimes::new(traffic),
            topics,
        }
    }

    /// The outputs of the rule that no input has reached.
    pub(crate) fn unused_outputs(&self) -> impl Iterator<Item = &Side> {
        self.rule.outputs.iter().filter(|side| {
            let own = Occurrences::new(std::slice::from_ref(side), &self.recording.topics);
            self.rule.amount.is_none()
                && own
                    .committed
                    .keys()
                    .all(|id| !self.inputs.committed.contains_key(id))
        })
    }

    /// Whether two different input records have the same id, so that an output record with that id cannot be traced to
    /// one input record.
    pub(crate) fn has_ambiguous_ids(&self) -> bool {
        self.inputs
            .committed
            .values()
            .filter(|all| all.len() > 1)
            .any(|all| {
                let is_output = all[0]
                    .partition
                    .is_some_and(|partition| self.recording.is_output(partition));
                !is_output || all.iter().any(|input| input.ids != all[0].ids)
            })
    }

    /// Returns another rule's input that has the same ids and the same output, so that an output for one input can hide a
    /// loss in the other. [`Self::can_hide_loss`] distinguishes a join from a merge.
    pub(crate) fn merged_input(&self) -> Option<&'a Side> {
        let graph = self.rule_graph();
        let is_merged = |other: &&Rule| {
            // A record that has gone to a retry topic is one input, although two rules count it.
            !graph.is_on_same_path(self.rule, other)
                && self.rule.outputs.iter().any(|output| {
                    graph.is_output_of(output, other) && self.can_hide_loss(other, output)
                })
        };
        let others = graph.rules_with_shared_output(self.rule);
        others.into_iter().find(is_merged).map(|other| &other.input)
    }

    /// The inputs of the other rules that may lead to one of this rule's outputs.
    pub(crate) fn other_inputs(&self) -> Occurrences<'a> {
        let others = self.rule_graph().rules_with_shared_output(self.rule);
        let sides: Vec<_> = others.iter().map(|other| other.input.clone()).collect();
        Occurrences::new(&sides, self.topics)
    }

    /// Whether the last input of the last partition has an output. True without any input.
    pub(crate) fn has_last_output(&self) -> bool {
        let last = self.inputs.committed.last();
        last.is_none_or(|(id, _)| self.outputs.committed.contains_key(id))
    }

    fn rule_graph(&self) -> RuleGraph<'a> {
        let topics = self.topics.logs.keys().map(|partition| &*partition.topic);
        RuleGraph::new(&self.recording.options.rules, topics)
    }

    /// Whether a record in `output`, which both rules name, can hide a loss in one of the two inputs.
    ///
    /// A merge writes most shared ids twice, and a join writes them once. A store with a unique key hides that difference,
    /// so a store counts as merged unless `crash-test` has proven otherwise. A dead letter can hide a loss in any service, if it
    /// is the only output for the records of both inputs. With `=>`, it also looks like a duplicate for the other input.
    fn can_hide_loss(&self, other: &Rule, output: &Side) -> bool {
        let other_inputs = Occurrences::new(std::slice::from_ref(&other.input), self.topics);
        let outputs = Occurrences::new(std::slice::from_ref(output), self.topics);
        let mut shared_ids = self
            .inputs
            .committed
            .keys()
            .filter(|id| other_inputs.count(id) > 0 && outputs.count(id) > 0);
        if self.rule.outputs.len() > 1 && is_named_for_dead_letters(output) {
            let other_outputs = Occurrences::new(&other.outputs, self.topics);
            return shared_ids.any(|id| {
                self.rule.exactly_once
                    || (self.outputs.count(id) == 1 && other_outputs.count(id) == 1)
            });
        }
        let sample: Vec<_> = shared_ids.take(MERGE_SAMPLE_SIZE).collect();
        if sample.is_empty() || self.topics.input_relation == InputRelation::NotMerged {
            return false;
        }
        let repeated = sample.iter().filter(|id| outputs.count(id) > 1).count();
        output.is_store() || 2 * repeated > sample.len()
    }

    /// The number of committed input records that are compared with the application's output. Records are matched by
    /// id, so those without an id are not counted.
    pub(crate) fn input_record_count(&self) -> u64 {
        self.inputs
            .committed
            .values()
            .map(|all| all.len() as u64)
            .sum()
    }

    /// Pairs the application's committed input records with its committed output records by record id. Yields (inputs,
    /// outputs) for each id that occurs on both sides.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&[Occurrence<'a>], &[Occurrence<'a>])> {
        self.inputs
            .committed
            .iter()
            .filter_map(|(id, inputs)| Some((&inputs[..], &self.outputs.committed.get(id)?[..])))
    }

    /// The acked batches for topics that the service consumes, and that the rule does not name. The recording cannot tell
    /// whether an input went on to a later stage of the service in such a batch.
    pub(crate) fn writes_to_next_stages(&self) -> AckedBatches<'a> {
        let recording = self.recording;
        let is_named = |side: &Side| *side == self.rule.input || self.rule.outputs.contains(side);
        let is_stage = |partition: &Partition| {
            !recording.sides(partition).iter().any(is_named)
                && recording.is_consumed(&partition.topic)
        };
        let mut by_topic = HashMap::new();
        AckedBatches::new(&recording.traffic, |batch| {
            let known = by_topic.entry(&batch.partition.topic);
            *known.or_insert_with(|| is_stage(&batch.partition))
                && !recording.traffic.is_manual(batch.client)
        })
    }
}

impl Occurrence<'_> {
    /// The beginning of the id, for a report.
    pub(crate) fn short_id(&self) -> String {
        match self.id_text.char_indices().nth(ID_SHOWN) {
            Some((end, _)) => format!("{}…", &self.id_text[..end]),
            None => self.id_text.to_owned(),
        }
    }
}

impl fmt::Display for Occurrence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.short_id();
        match self.partition {
            Some(partition) => write!(f, "{partition} offset {} ({id:?})", self.offset),
            None => write!(f, "the id {id:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_with_a_zero_fraction_is_the_same_id() {
        assert_eq!(RecordId::parse("7.0"), RecordId::parse("7"));
        assert_ne!(RecordId::parse("v7.0"), RecordId::parse("v7"));
        assert_ne!(RecordId::parse("7.10"), RecordId::parse("7.1"));
    }
}

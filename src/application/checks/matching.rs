//! Finds the input and the output records of a rule by their ids.

use std::collections::HashMap;
use std::fmt;

use chronik_supervisor::traffic::Partition;
use indexmap::IndexMap;
use uuid::Uuid;

use super::record_times::{AckedBatches, RecordTimes};
use crate::Recording;
use crate::outcome::{BatchState, Listing, Topics};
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

    /// Whether a record has this id, whatever the state of its transaction is.
    pub(crate) fn contains(&self, id: RecordId<'a>) -> bool {
        [&self.committed, &self.open, &self.aborted]
            .iter()
            .any(|by_id| by_id.contains_key(&id))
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
                if !topics.counts(partition, record.offset) {
                    continue;
                }
                if let Some(Some(id_text)) = record.ids.get(index) {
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

    /// The input of another rule that has the same ids, and whose outputs go to the same place. An output for one of the
    /// two inputs then hides a loss in the other. That does not apply to a join, which writes one output for both.
    pub(crate) fn merged_input(&self) -> Option<&'a Side> {
        if self.topics.has_joined_inputs {
            return None;
        }
        let rule = self.rule;
        let is_merged = |other: &&Rule| {
            // A record that has gone to a retry topic is one input, although two rules count it.
            let is_detour =
                rule.outputs.contains(&other.input) || other.outputs.contains(&rule.input);
            let mut shared = rule
                .outputs
                .iter()
                .filter(|side| other.outputs.contains(side));
            !is_detour && shared.any(|output| self.has_output_for_both(&other.input, output))
        };
        self.rules_with_same_output()
            .find(is_merged)
            .map(|other| &other.input)
    }

    /// The inputs of the other rules that lead to one of this rule's outputs.
    pub(crate) fn other_inputs(&self) -> Occurrences<'a> {
        let sides: Vec<_> = self
            .rules_with_same_output()
            .map(|other| other.input.clone())
            .collect();
        Occurrences::new(&sides, self.topics)
    }

    fn rules_with_same_output(&self) -> impl Iterator<Item = &'a Rule> {
        let rule = self.rule;
        self.recording.options.rules.iter().filter(move |other| {
            other.input != rule.input
                && rule.amount.or(other.amount).is_none()
                && other.outputs.iter().any(|side| rule.outputs.contains(side))
        })
    }

    /// Whether `output` has most of the ids twice that are both in this rule's input and in `other_input`.
    fn has_output_for_both(&self, other_input: &Side, output: &Side) -> bool {
        let other = Occurrences::new(std::slice::from_ref(other_input), self.topics);
        let outputs = Occurrences::new(std::slice::from_ref(output), self.topics);
        let copies: Vec<_> = self
            .inputs
            .committed
            .keys()
            .filter(|id| other.committed.contains_key(*id))
            .filter_map(|id| Some(outputs.committed.get(id)?.len()))
            .take(MERGE_SAMPLE_SIZE)
            .collect();
        2 * copies.iter().filter(|count| **count > 1).count() > MERGE_SAMPLE_SIZE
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

//! Builds the numbered and the bad records of one input topic.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_client::json_record::InputRecord;
use chronik_registry::client::{EncodeError, Encoder};
use chronik_supervisor::traffic::Partition;
use serde_json::{Value, json};

use super::sample::Sample;
use super::{BadInput, FedRecord, TopicFormat};
use crate::crash_test::CrashTestPlan;

/// No JSON, no Protobuf, and without the magic byte of the Schema Registry.
const MALFORMED: &[u8] = br#"{"id": "#;
/// The magic byte, a schema id that no registry reaches, and one byte of data.
const UNKNOWN_SCHEMA: &[u8] = &[0, 0x7f, 0, 0, 0, 0];

pub(super) struct FedTopic<'a> {
    name: &'a str,
    pub samples: Vec<Sample>,
    /// The paths of the JSON fields that get the record's number.
    fields: Vec<&'a str>,
    /// The keys that repeat, one for each partition, if a rule checks the order. Otherwise each record has its own.
    keys: Vec<Bytes>,
    partitions: u32,
    encoder: Encoder,
}

impl<'a> FedTopic<'a> {
    pub(super) fn new(name: &'a str, plan: &'a CrashTestPlan, format: TopicFormat) -> Self {
        let rules =
            plan.options.rules.iter().filter(|rule| {
                rule.input.topic(|topic| plan.topics.contains_key(topic)) == Some(name)
            });
        let fields: Vec<&str> = rules
            .clone()
            .filter_map(|rule| rule.input.field(name))
            .collect();
        let repeats_keys = rules.clone().any(|rule| rule.in_order) && fields.len() == rules.count();
        let mut topic = Self {
            name,
            samples: plan.feed.topics[name]
                .iter()
                .map(|line| Sample::parse(line))
                .collect(),
            fields,
            keys: Vec::new(),
            partitions: format.partitions,
            encoder: format.encoder,
        };
        if repeats_keys {
            let numbers = topic.next_number_of_each_partition(0);
            topic.keys = numbers
                .iter()
                .map(|number| topic.own_key(*number))
                .collect();
        }
        topic
    }

    pub(super) fn has_schema(&self) -> bool {
        self.encoder.value.is_some()
    }

    /// A key that no other number has. A number fits the schemas of both strings and numbers.
    fn own_key(&self, number: u64) -> Bytes {
        let id_field = self.fields.first().filter(|_| self.encoder.key.is_none());
        in_turn(&self.samples, number)
            .and_then(|sample| sample.key(id_field.copied(), number))
            .unwrap_or_else(|| number.to_string().into())
    }

    fn key(&self, number: u64) -> Bytes {
        in_turn(&self.keys, number).map_or_else(|| self.own_key(number), Bytes::clone)
    }

    /// A key that does not fit its schema is reported when its record is written.
    fn with_encoded_key(&self, key: Bytes) -> InputRecord {
        let plain = InputRecord {
            key: Some(key),
            ..InputRecord::default()
        };
        self.encoder.encode(plain.clone()).unwrap_or(plain)
    }

    fn partition(&self, number: u64) -> u32 {
        self.with_encoded_key(self.key(number))
            .choose_partition(0, self.partitions)
    }

    /// For each partition, the first number after `last` whose record goes there.
    pub(super) fn next_number_of_each_partition(&self, last: u64) -> Vec<u64> {
        let mut reached = BTreeSet::new();
        let partitions = self.partitions as usize;
        (last + 1..u64::MAX)
            .filter(|number| reached.insert(self.partition(*number)))
            .take(partitions)
            .collect()
    }

    /// Without samples, the id is a string if the topic's schema allows no number. Fails if the sample does not fit the
    /// schema.
    pub(super) fn record(&self, number: u64) -> Result<FedRecord, EncodeError> {
        let with_id = |id: Value| {
            let generated = Sample::parse(&json!({ "id": id }).to_string());
            let sample = in_turn(&self.samples, number).unwrap_or(&generated);
            self.encoder.encode(InputRecord {
                key: Some(self.key(number)),
                ..sample.record(&self.fields, number)
            })
        };
        let record = with_id(number.into())
            .or_else(|first| with_id(number.to_string().into()).map_err(|_| first))?;
        let partition = Partition {
            topic: self.name.into(),
            index: self.partition(number) as i32,
        };
        Ok(FedRecord { partition, record })
    }

    /// Fails as [`Self::record`] does.
    pub(super) fn bad_record(&self, number: u64, kind: BadInput) -> Result<FedRecord, EncodeError> {
        let mut fed = self.record(number)?;
        fed.record.value = match kind {
            BadInput::Repeated => return Ok(fed),
            BadInput::Malformed => Some(MALFORMED.into()),
            BadInput::UnknownSchema => Some(UNKNOWN_SCHEMA.into()),
            BadInput::Tombstone => None,
        };
        // A tombstone for a key in use could rightly delete an output.
        fed.record.key = self.with_encoded_key(self.own_key(number)).key;
        Ok(fed)
    }
}

fn in_turn<T>(all: &[T], number: u64) -> Option<&T> {
    Some(&all[(number as usize - 1).checked_rem(all.len())?])
}

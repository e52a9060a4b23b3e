//! Builds the numbered and the bad records of one input topic.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_client::json_record::InputRecord;
use chronik_model::rule::{AmountFunction, Rule, Side};
use chronik_registry::client::{EncodeError, Encoder};
use chronik_supervisor::traffic::Partition;
use serde_json::{Value, json};

use super::sample::{Numbering, Sample, with_field};
use super::{BadInput, FedRecord, TopicFormat, likely_id_field};

/// No JSON, no Protobuf, and without the magic byte of the Schema Registry.
const MALFORMED: &[u8] = br#"{"id": "#;
/// The magic byte, a schema id that no registry reaches, and one byte of data.
const UNKNOWN_SCHEMA: &[u8] = &[0, 0x7f, 0, 0, 0, 0];

/// The generated amounts go from 1 to this, so that one record is not like the next.
const MAX_AMOUNT: u64 = 9;

/// The numbers of events wrap around here, so that they have at most nine digits and fit a column of 32 bits.
const EVENT_NUMBERS: u64 = 1_000_000_000;

pub(super) struct FedTopic {
    pub name: String,
    /// The events of each sample. Most samples have one.
    pub samples: Vec<Vec<Sample>>,
    /// While this index is set, each number gets that sample.
    pub only_sample: Option<u64>,
    /// The paths of the JSON fields that are the same in all events of a sample, and get its number.
    entity_fields: Vec<String>,
    /// The paths of the other fields that rules name as ids. Each event has its own number there.
    event_fields: Vec<String>,
    /// The paths of the fields that rules add up.
    amount_fields: Vec<String>,
    /// The numbers of the keys that repeat, one for each partition, if a rule checks the order. Otherwise each copy of a
    /// sample has its own key.
    key_numbers: Vec<u64>,
    partitions: u32,
    encoder: Encoder,
}

impl FedTopic {
    /// `rules` are those whose input is this topic.
    pub(super) fn new(name: &str, lines: &[String], rules: &[&Rule], format: TopicFormat) -> Self {
        let samples: Vec<_> = lines
            .iter()
            .map(|line| Sample::parse_events(line))
            .collect();
        let is_sum = |rule: &Rule| {
            rule.amount
                .is_some_and(|amount| amount.function == AmountFunction::Sum)
        };
        let (sums, others): (Vec<&Rule>, _) = rules.iter().partition(|rule| is_sum(rule));
        let fields = |rules: &[&Rule]| -> Vec<String> {
            rules
                .iter()
                .filter_map(|rule| rule.input.field(name))
                .map(str::to_owned)
                .collect()
        };
        let mut ids = fields(&others);
        let repeats_keys = rules.iter().any(|rule| rule.in_order) && ids.len() == others.len();
        if ids.is_empty() && rules.iter().any(|rule| rule.amount.is_some()) {
            // A service can count each record once only if it can tell the records apart.
            ids.extend(likely_id_field(name, lines));
        }
        let entity_fields = entity_fields(&samples, &ids);
        let mut topic = Self {
            name: name.to_owned(),
            samples,
            only_sample: None,
            event_fields: ids
                .into_iter()
                .filter(|path| !entity_fields.contains(path))
                .collect(),
            entity_fields,
            amount_fields: fields(&sums),
            key_numbers: Vec::new(),
            partitions: format.partitions,
            encoder: format.encoder,
        };
        if repeats_keys {
            topic.key_numbers = topic.next_number_of_each_partition(0);
        }
        topic
    }

    pub(super) fn has_schema(&self) -> bool {
        self.encoder.value.is_some()
    }

    /// Whether several events have the same id for this input of a rule.
    pub(super) fn shares_id(&self, input: &Side) -> bool {
        let is_own = input.topic(|name| name == self.name).is_some();
        let field = input.field(&self.name);
        is_own
            && self.most_events() > 1
            && field.is_none_or(|path| self.entity_fields.iter().any(|shared| shared == path))
    }

    /// After how many numbers the samples repeat, and after how many the keys do. Each is 1 if there are none to repeat.
    pub(super) fn cycle_lengths(&self) -> [u64; 2] {
        [self.samples.len(), self.key_numbers.len()].map(|length| length.max(1) as u64)
    }

    fn most_events(&self) -> u64 {
        self.samples
            .iter()
            .map(|events| events.len() as u64)
            .fold(1, u64::max)
    }

    /// The events of the sample that a number gets; `None` without samples.
    fn events(&self, number: u64) -> Option<&Vec<Sample>> {
        in_turn(
            &self.samples,
            self.only_sample.map_or(number, |index| index + 1),
        )
    }

    /// A key that no other number has. A number fits the schemas of both strings and numbers.
    fn own_key(&self, number: u64) -> Bytes {
        let id_field = self
            .entity_fields
            .first()
            .or(self.event_fields.first())
            .filter(|_| self.encoder.key.is_none());
        // A key that repeats must stay the same while one sample is selected, or its partition would change.
        let events = if self.key_numbers.is_empty() {
            self.events(number)
        } else {
            in_turn(&self.samples, number)
        };
        events
            .and_then(|events| events[0].key(id_field.map(String::as_str), number))
            .unwrap_or_else(|| number.to_string().into())
    }

    fn key(&self, number: u64) -> Bytes {
        self.own_key(self.key_number(number))
    }

    fn key_number(&self, number: u64) -> u64 {
        in_turn(&self.key_numbers, number).map_or(number, |repeated| *repeated)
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

    /// The events of one number. Fails if a sample does not fit the schema.
    pub(super) fn records(&self, number: u64) -> Result<Vec<FedRecord>, EncodeError> {
        let Some(events) = self.events(number) else {
            // The id is a string if the topic's schema allows no number.
            let with_id = |id: Value| self.record(&self.generate(&id, number), number, 0);
            let record = with_id(number.into())
                .or_else(|first| with_id(number.to_string().into()).map_err(|_| first));
            return Ok(vec![record?]);
        };
        (0..)
            .zip(events)
            .map(|(index, event)| self.record(event, number, index))
            .collect()
    }

    fn generate(&self, id: &Value, number: u64) -> Sample {
        let json = Bytes::from(json!({ "id": id }).to_string());
        let with_amount = |json, path: &String| with_field(json, path, number % MAX_AMOUNT + 1);
        Sample::parse(&String::from_utf8_lossy(
            &self.amount_fields.iter().fold(json, with_amount),
        ))
    }

    /// `index` is the position of the event in its sample.
    fn numbering(&self, number: u64, index: u64) -> Numbering<'_> {
        Numbering {
            key: self.key_number(number),
            entity: number,
            entity_fields: &self.entity_fields,
            event: (number * self.most_events() + index) % EVENT_NUMBERS,
            event_fields: &self.event_fields,
            amount_fields: &self.amount_fields,
        }
    }

    /// The fields that get a new number in each copy of a sample, as `TOPIC.FIELD`.
    pub(super) fn numbered_fields(&self) -> impl Iterator<Item = String> {
        self.samples
            .iter()
            .flatten()
            .flat_map(|event| event.numbered_fields(self.numbering(1, 0)).into_keys())
            .map(|path| format!("{}.{path}", self.name))
    }

    fn record(&self, event: &Sample, number: u64, index: u64) -> Result<FedRecord, EncodeError> {
        let record = self.encoder.encode(InputRecord {
            key: Some(self.key(number)),
            ..event.record(self.numbering(number, index))
        })?;
        let partition = Partition {
            topic: self.name.as_str().into(),
            index: self.partition(number) as i32,
        };
        Ok(FedRecord { partition, record })
    }

    /// Fails as [`Self::records`] does.
    pub(super) fn bad_records(
        &self,
        number: u64,
        kind: BadInput,
    ) -> Result<Vec<FedRecord>, EncodeError> {
        let mut records = self.records(number)?;
        records[0].record.value = match kind {
            BadInput::Repeated => return Ok(records),
            BadInput::Malformed => Some(MALFORMED.into()),
            BadInput::UnknownSchema => Some(UNKNOWN_SCHEMA.into()),
            BadInput::Tombstone => None,
        };
        // A tombstone for a key in use could rightly delete an output.
        records[0].record.key = self.with_encoded_key(self.own_key(number)).key;
        records.truncate(1);
        Ok(records)
    }
}

/// The fields among `ids` that are the same in all events of each sample. Empty if no sample has several events.
fn entity_fields(samples: &[Vec<Sample>], ids: &[String]) -> Vec<String> {
    let sequences = samples.iter().filter(|events| events.len() > 1);
    let is_shared = |path: &str| {
        sequences.clone().all(|events| {
            events
                .iter()
                .all(|event| event.field(path) == events[0].field(path))
        }) && sequences
            .clone()
            .any(|events| events[0].field(path).is_some())
    };
    ids.iter().filter(|path| is_shared(path)).cloned().collect()
}

fn in_turn<T>(all: &[T], number: u64) -> Option<&T> {
    Some(&all[(number as usize - 1).checked_rem(all.len())?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seventh(lines: &[&str], rule: &str) -> Vec<String> {
        records_of(7, lines, rule)
    }

    /// The key and the value of each record of a number.
    fn records_of(number: u64, lines: &[&str], rule: &str) -> Vec<String> {
        let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
        let format = TopicFormat {
            partitions: 3,
            encoder: Encoder::default(),
        };
        let topic = FedTopic::new("in", &lines, &[&rule.parse().unwrap()], format);
        let text = |bytes: Option<Bytes>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
        let show = |fed: FedRecord| format!("{} {}", text(fed.record.key), text(fed.record.value));
        topic
            .records(number)
            .unwrap()
            .into_iter()
            .map(show)
            .collect()
    }

    #[test]
    fn the_events_of_one_sample_share_their_key_and_the_id_of_their_entity() {
        let line = r#"[{"eventId":"e1","order":"o-1"}, {"eventId":"e2","order":"o-1"}]"#;
        assert_eq!(
            seventh(&[line], "in.order -> out"),
            [
                r#"o-7 {"eventId":"e14","order":"o-7"}"#,
                r#"o-7 {"eventId":"e15","order":"o-7"}"#
            ]
        );
        let line =
            r#"[{"key":"1","value":{"n":1,"order":1}}, {"key":"1","value":{"n":2,"order":1}}]"#;
        assert_eq!(
            seventh(&[line], "in.n -> out"),
            [r#"7 {"n":14,"order":7}"#, r#"7 {"n":15,"order":7}"#]
        );
    }

    #[test]
    fn a_field_that_repeats_the_key_or_the_id_gets_the_same_number() {
        for (line, copy) in [
            (
                r#"{"key":"c-1","value":{"customer":"c-1","id":1}}"#,
                r#"c-7 {"customer":"c-7","id":7}"#,
            ),
            (
                r#"{"id":"o-1","items":[{"order":"o-1"}]}"#,
                r#"o-7 {"id":"o-7","items":[{"order":"o-7"}]}"#,
            ),
            (
                r#"{"key":"2","value":{"count":2,"id":1,"userId":2}}"#,
                r#"7 {"count":2,"id":7,"userId":7}"#,
            ),
        ] {
            assert_eq!(seventh(&[line], "in.id -> out"), [copy]);
        }
    }

    #[test]
    fn a_small_number_that_equals_the_id_stays() {
        let line = r#"{"key":"1","value":{"id":1,"productId":1}}"#;
        assert_eq!(
            seventh(&[line], "in.id -> out"),
            [r#"7 {"id":7,"productId":1}"#]
        );
    }

    #[test]
    fn a_field_that_repeats_the_key_also_repeats_with_it() {
        let line = r#"{"key":"c-1","value":{"customer":"c-1","id":1}}"#;
        let copy = records_of(700, &[line], "in.id -> out.id in order").remove(0);
        let (key, value) = copy.split_once(' ').unwrap();
        assert_eq!(value, format!(r#"{{"customer":"{key}","id":700}}"#));
    }

    #[test]
    fn the_ids_of_many_events_have_at_most_nine_digits() {
        let line = format!("[{}]", [r#"{"eventId":"e1"}"#; 13].join(","));
        let records = records_of(199_999_999, &[&line], "in -> out");
        assert_eq!(records[12], r#"199999999 {"eventId":"e599999999"}"#);
    }

    #[test]
    fn an_amount_is_that_of_the_sample_or_is_generated() {
        let rule = "sum(in.price) == exec:total";
        assert_eq!(seventh(&[r#"{"price":2.5}"#], rule), [r#"7 {"price":2.5}"#]);
        assert_eq!(seventh(&[], rule), [r#"7 {"id":7,"price":8}"#]);
    }

    #[test]
    fn a_rule_for_an_amount_numbers_the_likely_id() {
        let line = r#"{"id":1001,"price":2.5}"#;
        for rule in ["sum(in.price) == exec:total", "count(in) == exec:total"] {
            assert_eq!(seventh(&[line], rule), [r#"7 {"id":7,"price":2.5}"#]);
        }
    }
}

//! Writes numbered, bad and aborted records to one input topic.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::ErrorCode;
use chronik_client::admin::{Admin, CoordinatorOf, OffsetSpec, ProducerIdentity};
use chronik_client::json_record::InputRecord;
use chronik_client::producer::{
    Acks, Producer, ProducerEvent, ProducerSettings, now_ms, produce_request,
};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_protocol::records::{BatchBuilder, TransactionResult};
use chronik_registry::client::{EncodeError, Encoder};
use chronik_supervisor::traffic::Partition;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};
use kafka_protocol::messages::TransactionalId;
use serde_json::{Value, json};

use super::sample::Sample;
use crate::crash_test::{CrashTestPlan, Result};
use crate::fault::InputFault;
use crate::topics::TopicReader;

const TRANSACTIONAL_ID: &str = "chronik-dev-feed";
/// A large transaction has this many batches, each with a header of [`PADDING_BYTES`]: more than two fetches of 1 MiB.
const LARGE_BATCHES: i32 = 72;
const PADDING_BYTES: usize = 32 << 10;
/// No JSON, no Protobuf, and without the magic byte of the Schema Registry.
const MALFORMED: &[u8] = br#"{"id": "#;
/// The magic byte, a schema id that no registry reaches, and one byte of data.
const UNKNOWN_SCHEMA: &[u8] = &[0, 0x7f, 0, 0, 0, 0];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionSize {
    OneRecord,
    /// Some clients stall at a fetch response that has only aborted records.
    AboveOneFetch,
}

pub(super) struct FedTopic<'a> {
    name: &'a str,
    pub samples: Vec<Sample>,
    /// The paths of the JSON fields that get the record's number.
    fields: Vec<&'a str>,
    /// The keys that repeat, one for each partition, if a rule checks the order. Otherwise each record has its own.
    keys: Vec<Bytes>,
    pub producer: Producer,
    encoder: Encoder,
}

/// Each method fails if a record does not fit the topic's schema, or the cluster does not take it.
impl<'a> FedTopic<'a> {
    pub(super) async fn open(
        name: &'a str,
        plan: &'a CrashTestPlan,
        reader: &TopicReader,
    ) -> Result<Self> {
        let settings = ProducerSettings::new(reader.brokers.clone(), name);
        let producer = Producer::open(settings, reader.limit)
            .await
            .map_err(Unmet::observed)?;
        let rules =
            plan.options.rules.iter().filter(|rule| {
                rule.input.topic(|topic| plan.topics.contains_key(topic)) == Some(name)
            });
        let fields: Vec<&str> = rules
            .clone()
            .filter_map(|rule| rule.input.field(name))
            .collect();
        let repeats_keys = rules.clone().any(|rule| rule.in_order) && fields.len() == rules.count();
        let encoder = Encoder::of_topic(reader.registry, name)
            .await
            .map_err(Unmet::observed)?;
        let mut topic = Self {
            name,
            samples: plan.feed.topics[name]
                .iter()
                .map(|line| Sample::parse(line))
                .collect(),
            fields,
            keys: Vec::new(),
            producer,
            encoder,
        };
        if repeats_keys {
            let numbers = topic.next_number_of_each_partition(0);
            topic.keys = numbers
                .iter()
                .map(|number| topic.own_key(*number))
                .collect();
        }
        Ok(topic)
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
            .choose_partition(0, self.producer.partition_count())
    }

    /// For each partition, the first number after `last` whose record goes there.
    pub(super) fn next_number_of_each_partition(&self, last: u64) -> Vec<u64> {
        let mut reached = BTreeSet::new();
        let partitions = self.producer.partition_count() as usize;
        (last + 1..u64::MAX)
            .filter(|number| reached.insert(self.partition(*number)))
            .take(partitions)
            .collect()
    }

    /// Without samples, the id is a string if the topic's schema allows no number.
    fn record(&self, number: u64) -> std::result::Result<InputRecord, EncodeError> {
        let with_id = |id: Value| {
            let generated = Sample::parse(&json!({ "id": id }).to_string());
            let sample = in_turn(&self.samples, number).unwrap_or(&generated);
            self.encoder.encode(InputRecord {
                key: Some(self.key(number)),
                ..sample.record(&self.fields, number)
            })
        };
        with_id(number.into())
            .or_else(|first| with_id(number.to_string().into()).map_err(|_| first))
    }

    pub(super) fn push(&mut self, number: u64) -> Result<()> {
        self.queue(number, &self.record(number)?)
    }

    pub(super) fn push_bad(&mut self, number: u64, fault: InputFault) -> Result<()> {
        let value = match fault {
            InputFault::Repeated => return self.push(number),
            InputFault::Malformed => Some(MALFORMED.into()),
            InputFault::UnknownSchema => Some(UNKNOWN_SCHEMA.into()),
            InputFault::Tombstone => None,
        };
        // A tombstone for a key in use could rightly delete an output.
        let key = self.with_encoded_key(self.own_key(number)).key;
        self.queue(
            number,
            &InputRecord {
                key,
                value,
                ..self.record(number)?
            },
        )
    }

    fn queue(&mut self, number: u64, record: &InputRecord) -> Result<()> {
        self.producer
            .push(self.partition(number), record.as_new(), Instant::now())
            .map_err(Unmet::observed)?;
        Ok(())
    }

    pub(super) async fn send(&mut self) -> Result<()> {
        while let Some(event) = self.producer.next().await {
            if let ProducerEvent::GaveUp(range) = event {
                return Err(
                    unmet!("{}/{} does not accept a record", self.name, range.partition).into(),
                );
            }
        }
        Ok(())
    }

    async fn connect_to_leader(
        &self,
        index: u32,
        reader: &TopicReader,
    ) -> std::result::Result<Admin, Unmet> {
        let partition = Partition {
            topic: self.name.into(),
            index: index as i32,
        };
        reader
            .connect_to_leader(&reader.fetch_metadata().await?, &partition)
            .await
    }

    /// Writes the record `number` in a transaction, aborts that, and waits for the marker.
    pub(super) async fn abort_transaction(
        &self,
        number: u64,
        size: TransactionSize,
        reader: &TopicReader,
    ) -> Result<()> {
        let offset = poll_until("a transaction is aborted", reader.limit, async || {
            self.write_aborted(number, size, reader).await
        })
        .await?;
        // A coordinator responds before it writes the marker.
        poll_until("the abort marker is written", reader.limit, async || {
            let index = self.partition(number);
            let leader = self.connect_to_leader(index, reader).await?;
            let end = leader
                .list_offset(self.name, index, OffsetSpec::Latest)
                .await?;
            (end > offset + 1)
                .then_some(())
                .ok_or_else(|| unmet!("{}/{index} ends at {end}", self.name))
        })
        .await?;
        Ok(())
    }

    /// Returns the offset of the last aborted record.
    async fn write_aborted(
        &self,
        number: u64,
        size: TransactionSize,
        reader: &TopicReader,
    ) -> std::result::Result<i64, Unmet> {
        let check = |code| ErrorCode::check(code).map_err(Unmet::observed);
        let coordinator = reader
            .coordinator(CoordinatorOf::TransactionalId, TRANSACTIONAL_ID)
            .await?;
        let id = TransactionalId(TRANSACTIONAL_ID.into());
        let started = coordinator
            .call(init_request(
                &id,
                reader.max_transaction_timeout.min(Duration::from_mins(1)),
            ))
            .await?;
        check(started.error_code)?;
        let identity = ProducerIdentity {
            id: started.producer_id.0,
            epoch: started.producer_epoch,
        };
        let producer = TransactionalProducer {
            id,
            protocol: TransactionProtocol::Classic,
            identity,
        };
        // If this fails, the leader rejects the batch.
        coordinator
            .call(producer.add_partitions(self.name, self.producer.partition_count()))
            .await?;
        let record = self.record(number).map_err(Unmet::observed)?;
        let index = self.partition(number);
        let leader = self.connect_to_leader(index, reader).await?;
        let mut offset = 0;
        for batch in transaction_batches(record, identity, size) {
            let request = produce_request(self.name, [(index, batch)], Acks::All, reader.timeout);
            let response = leader.call(producer.produce_request(request)).await?;
            let written = response
                .responses
                .iter()
                .find_map(|topic| topic.partition_responses.first())
                .ok_or_else(|| unmet!("the Produce response has no partition"))?;
            check(written.error_code)?;
            offset = written.base_offset;
        }
        let abort = producer.end_request(TransactionResult::Abort);
        check(coordinator.call(abort).await?.error_code)?;
        Ok(offset)
    }
}

fn transaction_batches(
    mut record: InputRecord,
    identity: ProducerIdentity,
    size: TransactionSize,
) -> impl Iterator<Item = Bytes> {
    let mut count = 1;
    if size == TransactionSize::AboveOneFetch {
        count = LARGE_BATCHES;
        record
            .headers
            .push(("padding".into(), Some(vec![b'x'; PADDING_BYTES].into())));
    }
    (0..count).map(move |sequence| {
        let mut batch = BatchBuilder::new()
            .producer(identity.id, identity.epoch, sequence)
            .transactional();
        batch.push(
            now_ms(),
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        batch.build()
    })
}

fn in_turn<T>(all: &[T], number: u64) -> Option<&T> {
    Some(&all[(number as usize - 1).checked_rem(all.len())?])
}

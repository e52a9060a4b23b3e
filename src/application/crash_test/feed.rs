//! Writes numbered records to the inputs of the service, or lets the user's command do so.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::{Duration, Instant};

use chronik_client::ErrorCode;
use chronik_client::admin::{Admin, CoordinatorOf, OffsetSpec, ProducerIdentity};
use chronik_client::json_record::InputRecord;
use chronik_client::producer::{
    Acks, Producer, ProducerEvent, ProducerSettings, now_ms, produce_request,
};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_protocol::records::{BatchBuilder, TransactionResult};
use chronik_registry::client::{EncodeError, Encoder};
use chronik_scenarios::{ScenarioError, Unmet, poll_until, unmet};
use chronik_supervisor::traffic::Partition;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, try_join_all};
use kafka_protocol::messages::TransactionalId;
use serde_json::{Value, json};

use super::{CrashTestError, CrashTestPlan, Result};
use crate::topics::{TopicReader, run_command};

/// Enough records at once for several batches, and for several records of each key.
const BURST: u64 = 24;
const TRANSACTIONAL_ID: &str = "chronik-dev-feed";

#[derive(Debug, Default)]
pub struct FeedPlan {
    /// The sample values of each topic. A topic without samples gets `{"id": N}`.
    pub topics: BTreeMap<String, Vec<String>>,
    /// Writes `$FEED_COUNT` records with the numbers from `$FEED_FIRST` on.
    pub command: Option<String>,
}

pub struct Feed<'a> {
    topics: Vec<FedTopic<'a>>,
    command: Option<FeedCommand<'a>>,
    /// The last number that was given to a record.
    pub last: u64,
}

struct FedTopic<'a> {
    name: &'a str,
    samples: &'a [String],
    /// The paths of the JSON fields that get the record's number.
    fields: Vec<&'a str>,
    /// The keys that repeat, one for each partition, if a rule checks the order. Otherwise the key is the number.
    keys: Vec<String>,
    producer: Producer,
    encoder: Encoder,
}

struct FeedCommand<'a> {
    text: &'a str,
    variables: Vec<(&'static str, String)>,
    /// The last number that the command was asked for.
    last: u64,
    running: Option<LocalBoxFuture<'a, std::result::Result<String, ScenarioError>>>,
}

/// Each method fails if the cluster does not take the records.
impl<'a> Feed<'a> {
    /// Creates the source of input records for a crash test, with one producer per input topic. Fails if a producer
    /// cannot be opened.
    pub async fn open(plan: &'a CrashTestPlan, reader: &TopicReader) -> Result<Self> {
        let mut topics = Vec::new();
        for (name, samples) in &plan.feed.topics {
            let settings = ProducerSettings::new(reader.brokers.clone(), name);
            let producer = Producer::open(settings, reader.limit)
                .await
                .map_err(Unmet::observed)?;
            let rules = plan.options.rules.iter().filter(|rule| {
                rule.input.topic(|topic| plan.topics.contains_key(topic)) == Some(name)
            });
            let fields: Vec<&str> = rules
                .clone()
                .filter_map(|rule| rule.input.field(name))
                .collect();
            let repeats_keys =
                rules.clone().any(|rule| rule.in_order) && fields.len() == rules.count();
            let encoder = Encoder::of_topic(reader.registry, name)
                .await
                .map_err(Unmet::observed)?;
            let keys = if repeats_keys {
                key_for_each(producer.partition_count(), &encoder)
            } else {
                Vec::new()
            };
            topics.push(FedTopic {
                name,
                samples,
                fields,
                keys,
                producer,
                encoder,
            });
        }
        let command = plan.feed.command.as_deref().map(|text| FeedCommand {
            text,
            variables: reader.variables.clone(),
            last: 0,
            running: None,
        });
        Ok(Self {
            topics,
            command,
            last: 0,
        })
    }

    /// Whether any input record has been generated yet.
    pub fn has_begun(&self) -> bool {
        self.last > 0
    }

    /// Whether all input records queued so far for the application under test have been written.
    pub fn is_idle(&self) -> bool {
        self.topics.iter().all(|topic| !topic.producer.is_busy())
            && self
                .command
                .as_ref()
                .is_none_or(|command| command.running.is_none() && command.last == self.last)
    }

    /// Queues `count` numbered records for each input topic. All topics get the same record numbers, so that an
    /// application that joins the topics finds matching records. Fails if a producer's buffer is full.
    pub fn push(&mut self, count: u64) -> Result<()> {
        for _ in 0..count {
            self.last += 1;
            for topic in &mut self.topics {
                topic.push(self.last)?;
            }
        }
        Ok(())
    }

    /// Queues input records for the application under test, enough to send each of the user's sample values at least
    /// once. Fails if a producer's buffer is full.
    pub fn push_each_sample(&mut self) -> Result<()> {
        self.push(
            self.topics
                .iter()
                .map(|topic| topic.samples.len() as u64)
                .max()
                .unwrap_or(0),
        )
    }

    /// Queues enough records that every partition of every input topic gets at least one. Fails if a producer's buffer
    /// is full.
    pub fn push_to_each_partition(&mut self) -> Result<()> {
        self.push(
            self.topics
                .iter()
                .flat_map(|topic| topic.next_number_of_each_partition(self.last))
                .map(|number| number - self.last)
                .fold(BURST, u64::max),
        )
    }

    /// Queues one record for each partition, or a few if the topics differ in their partitions. Fails if a producer's
    /// buffer is full.
    pub fn push_one_to_each_partition(&mut self) -> Result<()> {
        for number in self.take_number_for_each_partition() {
            for topic in &mut self.topics {
                topic.push(number)?;
            }
        }
        Ok(())
    }

    /// The numbers between the returned ones are never used.
    fn take_number_for_each_partition(&mut self) -> BTreeSet<u64> {
        let numbers: BTreeSet<u64> = self
            .topics
            .iter()
            .flat_map(|topic| topic.next_number_of_each_partition(self.last))
            .collect();
        self.last = numbers.last().copied().unwrap_or(self.last);
        numbers
    }

    /// Sends the queued input records to the application under test. Meant to run in a `select!` beside other work, so
    /// it returns only if sending fails, and stays pending after success. It is cancel safe.
    pub async fn send(&mut self) -> CrashTestError {
        let sent = match &mut self.command {
            Some(command) => command.run_up_to(self.last).await,
            None => try_join_all(self.topics.iter_mut().map(FedTopic::send))
                .await
                .map(drop),
        };
        match sent {
            Ok(()) => pending().await,
            Err(error) => error,
        }
    }

    /// Writes a record to each input partition, each in a transaction that is then aborted. `reader`
    /// supplies the broker addresses and the timeout. Returns when the abort markers are in the logs, so that they leave
    /// a gap before the next records. Fails if that takes longer than the timeout.
    pub async fn write_aborted(&mut self, reader: &TopicReader) -> Result<()> {
        for number in self.take_number_for_each_partition() {
            self.abort_record(number, reader).await?;
        }
        Ok(())
    }

    async fn abort_record(&self, number: u64, reader: &TopicReader) -> Result<()> {
        for topic in &self.topics {
            let offset = poll_until("a transaction is aborted", reader.limit, async || {
                topic.write_aborted(number, reader).await
            })
            .await?;
            // A coordinator responds before it writes the marker.
            poll_until("the abort marker is written", reader.limit, async || {
                let index = topic.partition(number);
                let leader = topic.connect_to_leader(index, reader).await?;
                let end = leader
                    .list_offset(topic.name, index, OffsetSpec::Latest)
                    .await?;
                if end > offset + 1 {
                    Ok(())
                } else {
                    Err(unmet!("{}/{index} ends at {end}", topic.name))
                }
            })
            .await?;
        }
        Ok(())
    }
}

impl FedTopic<'_> {
    fn key(&self, number: u64) -> String {
        in_turn(&self.keys, number).map_or_else(|| number.to_string(), str::to_owned)
    }

    fn partition(&self, number: u64) -> u32 {
        partition_of(
            self.key(number),
            self.producer.partition_count(),
            &self.encoder,
        )
    }

    /// For each partition, the first number after `last` whose record goes there.
    fn next_number_of_each_partition(&self, last: u64) -> Vec<u64> {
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
            let generated = json!({ "id": id }).to_string();
            let value = numbered(
                in_turn(self.samples, number).unwrap_or(&generated),
                &self.fields,
                number,
            );
            self.encoder.encode(InputRecord {
                key: Some(self.key(number).into()),
                value: Some(value.into()),
                ..InputRecord::default()
            })
        };
        with_id(number.into())
            .or_else(|first| with_id(number.to_string().into()).map_err(|_| first))
    }

    fn push(&mut self, number: u64) -> Result<()> {
        self.producer
            .push(
                self.partition(number),
                self.record(number)?.as_new(),
                Instant::now(),
            )
            .map_err(Unmet::observed)?;
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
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

    /// Returns the offset of the aborted record.
    async fn write_aborted(
        &self,
        number: u64,
        reader: &TopicReader,
    ) -> std::result::Result<i64, Unmet> {
        let check = |code| ErrorCode::check(code).map_err(Unmet::observed);
        let coordinator = reader
            .coordinator(CoordinatorOf::TransactionalId, TRANSACTIONAL_ID)
            .await?;
        let id = TransactionalId(TRANSACTIONAL_ID.into());
        let started = coordinator
            .call(init_request(&id, Duration::from_mins(1)))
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
        let mut batch = BatchBuilder::new()
            .producer(identity.id, identity.epoch, 0)
            .transactional();
        let record = self.record(number).map_err(Unmet::observed)?;
        batch.push(
            now_ms(),
            record.key.as_deref(),
            record.value.as_deref(),
            &[],
        );
        let index = self.partition(number);
        let leader = self.connect_to_leader(index, reader).await?;
        let response = leader
            .call(producer.produce_request(produce_request(
                self.name,
                [(index, batch.build())],
                Acks::All,
                reader.timeout,
            )))
            .await?;
        let written = response
            .responses
            .iter()
            .find_map(|topic| topic.partition_responses.first())
            .ok_or_else(|| unmet!("the Produce response has no partition"))?;
        check(written.error_code)?;
        let abort = producer.end_request(TransactionResult::Abort);
        check(coordinator.call(abort).await?.error_code)?;
        Ok(written.base_offset)
    }
}

impl FeedCommand<'_> {
    async fn run_up_to(&mut self, last: u64) -> Result<()> {
        if self.running.is_none() && self.last < last {
            let text = self.text;
            let mut variables = self.variables.clone();
            variables.extend([
                ("FEED_FIRST", (self.last + 1).to_string()),
                ("FEED_COUNT", (last - self.last).to_string()),
            ]);
            self.running = Some(async move { run_command(text, &variables).await }.boxed_local());
            self.last = last;
        }
        if let Some(running) = &mut self.running {
            let result = running.await;
            self.running = None;
            result?;
        }
        Ok(())
    }
}

fn in_turn(all: &[String], number: u64) -> Option<&str> {
    Some(&all[(number as usize - 1).checked_rem(all.len())?])
}

/// A key that does not fit its schema is reported when its record is written.
fn partition_of(key: String, partitions: u32, encoder: &Encoder) -> u32 {
    let plain = InputRecord {
        key: Some(key.into()),
        ..InputRecord::default()
    };
    encoder
        .encode(plain.clone())
        .unwrap_or(plain)
        .choose_partition(0, partitions)
}

fn key_for_each(partitions: u32, encoder: &Encoder) -> Vec<String> {
    // A number fits the schemas of both strings and numbers.
    let prefix = if encoder.key.is_some() { "" } else { "key-" };
    let keys = (0..u32::MAX).map(|number| format!("{prefix}{number}"));
    (0..partitions)
        .filter_map(|partition| {
            keys.clone()
                .find(|key| partition_of(key.clone(), partitions, encoder) == partition)
        })
        .collect()
}

/// Sets these fields of a sample to a number; a string stays a string. A sample that is no JSON object stays as it is.
fn numbered(sample: &str, fields: &[&str], number: u64) -> String {
    let Some(mut value) = serde_json::from_str::<Value>(sample)
        .ok()
        .filter(|value| value.is_object() && !fields.is_empty())
    else {
        return sample.to_owned();
    };
    for path in fields {
        let field = path.split('.').try_fold(&mut value, |parent, name| {
            Some(parent.as_object_mut()?.entry(name).or_insert(json!({})))
        });
        if let Some(field) = field {
            *field = if field.is_string() {
                number.to_string().into()
            } else {
                number.into()
            };
        }
    }
    value.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_feed_writes_the_record_number_into_each_field_that_a_rule_uses_as_id() {
        assert_eq!(
            numbered(r#"{"a":"x","c":1}"#, &["a", "b.id", "c.id"], 7),
            r#"{"a":"7","b":{"id":7},"c":1}"#
        );
        assert_eq!(numbered("no JSON", &["id"], 7), "no JSON");
    }
}

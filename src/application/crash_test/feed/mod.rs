//! Writes numbered records to the inputs of the service, or lets the user's command do so.

mod command;
mod sample;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;

use crate::CheckError;
use futures::future::try_join_all;

use self::command::FeedCommand;
use self::topic::{FedTopic, TransactionSize};
use super::{CrashTestError, CrashTestPlan, Result};
use crate::fault::InputFault;
use crate::topics::TopicReader;

/// Enough records at once for several batches, and for several records of each key.
const BURST: u64 = 24;

#[derive(Debug, Default)]
pub struct FeedPlan {
    /// The lines with the samples of each topic. A topic without samples gets `{"id": N}`.
    pub topics: BTreeMap<String, Vec<String>>,
    /// Writes `$FEED_COUNT` records with the numbers from `$FEED_FIRST` on.
    pub command: Option<String>,
}

pub(super) struct Feed<'a> {
    topics: Vec<FedTopic<'a>>,
    command: Option<FeedCommand<'a>>,
    next_transaction: TransactionSize,
    /// The last number that was given to a record.
    pub last: u64,
}

/// Each method fails if the cluster does not take the records.
impl<'a> Feed<'a> {
    /// Creates the source of input records for a crash test, with one producer per input topic. Fails if a producer
    /// cannot be opened.
    pub(super) async fn open(plan: &'a CrashTestPlan, reader: &TopicReader) -> Result<Self> {
        let mut topics = Vec::new();
        for name in plan.feed.topics.keys() {
            topics.push(FedTopic::open(name, plan, reader).await?);
        }
        let command = plan
            .feed
            .command
            .as_deref()
            .map(|text| FeedCommand::new(text, reader.variables.clone()));
        Ok(Self {
            topics,
            command,
            next_transaction: TransactionSize::AboveOneFetch,
            last: 0,
        })
    }

    /// The error of the user's command, if its last run has failed.
    pub(super) fn take_failure(&mut self) -> Option<CheckError> {
        self.command.as_mut()?.failure.take()
    }

    /// Whether the values of an input topic have a schema in the registry.
    pub(super) fn has_schema(&self) -> bool {
        self.topics.iter().any(FedTopic::has_schema)
    }

    /// Whether all input records queued so far for the application under test have been written.
    pub(super) fn is_idle(&self) -> bool {
        self.topics.iter().all(|topic| !topic.producer.is_busy())
            && self
                .command
                .as_ref()
                .is_none_or(|command| command.has_written(self.last))
    }

    /// Queues `count` numbered records for each input topic. All topics get the same record numbers, so that an
    /// application that joins the topics finds matching records. Fails if a producer's buffer is full.
    pub(super) fn push(&mut self, count: u64) -> Result<()> {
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
    pub(super) fn push_each_sample(&mut self) -> Result<()> {
        self.push(self.sample_count())
    }

    /// The number of samples of the topic that has the most; 1 without any.
    pub(super) fn sample_count(&self) -> u64 {
        self.topics
            .iter()
            .map(|topic| topic.samples.len() as u64)
            .fold(1, u64::max)
    }

    /// A field of a sample that the feed takes for the id of the event.
    pub(super) fn event_id_path(&self) -> Option<String> {
        self.topics
            .iter()
            .flat_map(|topic| &topic.samples)
            .find_map(|sample| sample.event_id_paths().pop())
    }

    /// Queues one record of the sample with this index. Fails if a producer's buffer is full.
    pub(super) fn push_sample(&mut self, index: u64) -> Result<()> {
        // Each topic takes its samples in turn, so all begin again at a common multiple.
        let counts: BTreeSet<_> = self
            .topics
            .iter()
            .map(|topic| topic.samples.len().max(1) as u64)
            .collect();
        self.last = self.last.next_multiple_of(counts.into_iter().product()) + index;
        self.push(1)
    }

    /// Queues enough records that every partition of every input topic gets at least one. Fails if a producer's buffer
    /// is full.
    pub(super) fn push_to_each_partition(&mut self) -> Result<()> {
        self.push(
            self.topics
                .iter()
                .flat_map(|topic| topic.next_number_of_each_partition(self.last))
                .map(|number| number - self.last)
                .fold(BURST, u64::max),
        )
    }

    /// Queues one record for each partition, or a few if the topics differ in their partitions, and returns their numbers.
    /// Fails if a producer's buffer is full.
    pub(super) fn push_one_to_each_partition(&mut self) -> Result<BTreeSet<u64>> {
        let numbers = self.take_number_for_each_partition();
        for topic in &mut self.topics {
            numbers.iter().try_for_each(|number| topic.push(*number))?;
        }
        Ok(numbers)
    }

    /// Queues a bad record for each partition. [`InputFault::Repeated`] repeats the records with the numbers `earlier`.
    pub(super) fn push_bad_records(
        &mut self,
        fault: InputFault,
        earlier: BTreeSet<u64>,
    ) -> Result<()> {
        let numbers = match fault {
            InputFault::Repeated => earlier,
            _ => self.take_number_for_each_partition(),
        };
        for topic in &mut self.topics {
            numbers
                .iter()
                .try_for_each(|number| topic.push_bad(*number, fault))?;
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
    pub(super) async fn send(&mut self) -> CrashTestError {
        let sent = match &mut self.command {
            Some(command) => {
                command.run_up_to(&mut self.last).await;
                Ok(())
            }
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
    pub(super) async fn write_aborted(&mut self, reader: &TopicReader) -> Result<()> {
        for number in self.take_number_for_each_partition() {
            let size = std::mem::replace(&mut self.next_transaction, TransactionSize::OneRecord);
            for topic in &self.topics {
                topic.abort_transaction(number, size, reader).await?;
            }
        }
        Ok(())
    }
}

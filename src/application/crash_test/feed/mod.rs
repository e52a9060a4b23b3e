//! Builds numbered records for the inputs of the service, or lets the user's command write them.

mod command;
mod sample;
mod topic;

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::json_record::InputRecord;
use chronik_registry::client::{EncodeError, Encoder};
use chronik_supervisor::traffic::Partition;

pub(super) use self::command::FeedCommand;
use self::topic::FedTopic;
use super::CrashTestPlan;
use crate::CheckError;

/// Enough records at once for several batches, and for several records of each key.
const BURST: u64 = 24;

#[derive(Debug, Default)]
pub struct FeedPlan {
    /// The lines with the samples of each topic. A topic without samples gets `{"id": N}`.
    pub topics: BTreeMap<String, Vec<String>>,
    /// Writes `$FEED_COUNT` records with the numbers from `$FEED_FIRST` on.
    pub command: Option<String>,
}

/// The records that each input topic gets. All topics get the same numbers, so that a join finds matching records.
#[derive(Debug, Clone, Copy)]
pub(super) enum Input {
    Records(u64),
    /// One record of the sample with this index.
    Sample(u64),
    /// Some batches, with at least one record for each partition.
    Burst,
    /// One record for each partition, or a few if the topics differ in their partitions.
    OnePerPartition,
    /// One bad record for each partition.
    Bad(BadInput),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadInput {
    /// A copy of the last [`Input::OnePerPartition`].
    Repeated,
    Malformed,
    Tombstone,
    UnknownSchema,
}

#[derive(Debug, Clone)]
pub(super) struct FedRecord {
    pub partition: Partition,
    pub record: InputRecord,
}

/// What the records of an input topic must fit.
pub(super) struct TopicFormat {
    pub partitions: u32,
    pub encoder: Encoder,
}

pub(super) struct Feed<'a> {
    topics: Vec<FedTopic<'a>>,
    command: Option<FeedCommand<'a>>,
    /// The last number that was given to a record.
    pub last: u64,
    /// The numbers of the last [`Input::OnePerPartition`].
    last_per_partition: Vec<u64>,
}

impl<'a> Feed<'a> {
    /// `formats` has an entry for each topic of the plan's feed.
    pub(super) fn new(
        plan: &'a CrashTestPlan,
        formats: Vec<(&'a str, TopicFormat)>,
        command: Option<FeedCommand<'a>>,
    ) -> Self {
        Self {
            topics: formats
                .into_iter()
                .map(|(name, format)| FedTopic::new(name, plan, format))
                .collect(),
            command,
            last: 0,
            last_per_partition: Vec::new(),
        }
    }

    /// Takes the next numbers, and returns their records. With a feed command, the list is empty, and
    /// [`Self::run_command`] writes the records. Fails if a sample does not fit the schema of its topic.
    pub(super) fn next_records(&mut self, input: Input) -> Result<Vec<FedRecord>, EncodeError> {
        let numbers = self.take_numbers(input);
        let record = |topic: &FedTopic<'_>, number| match input {
            Input::Bad(kind) => topic.bad_record(number, kind),
            _ => topic.record(number),
        };
        numbers
            .into_iter()
            .flat_map(|number| self.topics.iter().map(move |topic| record(topic, number)))
            .collect()
    }

    /// The numbers between the returned ones are never used.
    fn take_numbers(&mut self, input: Input) -> Vec<u64> {
        let last = self.last;
        let numbers: Vec<u64> = match input {
            Input::Records(count) => (last + 1..=last + count).collect(),
            Input::Sample(index) => vec![last.next_multiple_of(self.sample_period()) + index + 1],
            Input::Burst => {
                let end = self.next_number_of_each_partition().into_iter();
                (last + 1..=end.fold(last + BURST, u64::max)).collect()
            }
            Input::Bad(BadInput::Repeated) => return self.last_per_partition.clone(),
            Input::Bad(_) => self.next_number_of_each_partition(),
            Input::OnePerPartition => {
                self.last_per_partition = self.next_number_of_each_partition();
                self.last_per_partition.clone()
            }
        };
        self.last = numbers.last().copied().unwrap_or(last);
        numbers
    }

    fn next_number_of_each_partition(&self) -> Vec<u64> {
        let numbers: BTreeSet<u64> = self
            .topics
            .iter()
            .flat_map(|topic| topic.next_number_of_each_partition(self.last))
            .collect();
        numbers.into_iter().collect()
    }

    /// Each topic takes its samples in turn, so all begin again at a common multiple.
    fn sample_period(&self) -> u64 {
        let counts: BTreeSet<_> = self
            .topics
            .iter()
            .map(|topic| topic.samples.len().max(1) as u64)
            .collect();
        counts.into_iter().product()
    }

    /// The number of samples of the topic that has the most; 1 without any.
    pub(super) fn sample_count(&self) -> u64 {
        self.topics
            .iter()
            .map(|topic| topic.samples.len() as u64)
            .fold(1, u64::max)
    }

    /// Whether the values of an input topic have a schema in the registry.
    pub(super) fn has_schema(&self) -> bool {
        self.topics.iter().any(FedTopic::has_schema)
    }

    /// A field of a sample that the feed takes for the id of the event.
    pub(super) fn event_id_path(&self) -> Option<String> {
        self.topics
            .iter()
            .flat_map(|topic| &topic.samples)
            .find_map(|sample| sample.event_id_paths().pop())
    }

    /// Runs the user's command once, if there is one and it has records to write. Cancel safe.
    pub(super) async fn run_command(&mut self) {
        if let Some(command) = &mut self.command {
            command.run_up_to(&mut self.last).await;
        }
    }

    pub(super) fn is_command_behind(&self) -> bool {
        self.command
            .as_ref()
            .is_some_and(|command| !command.has_written(self.last))
    }

    /// The error of the user's command, if its last run has failed.
    pub(super) fn take_failure(&mut self) -> Option<CheckError> {
        self.command.as_mut()?.failure.take()
    }
}

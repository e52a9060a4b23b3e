//! Builds numbered records for the inputs of the service, or lets the user's command write them.

mod command;
mod default_samples;
pub(super) mod numbers;
mod relations;
mod sample;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use chronik_client::json_record::InputRecord;
use chronik_model::rule::{Rule, Side};
use chronik_registry::client::{EncodeError, Encoder};
use chronik_supervisor::traffic::Partition;

pub(super) use self::command::FeedCommand;
pub(super) use self::default_samples::sample_of_schema;
pub use self::default_samples::samples_of_seed;
use self::sample::Sample;
use self::topic::FedTopic;
use crate::CheckError;

/// Enough records at once for several batches, and for several records of each key.
const BURST: u64 = 24;

#[derive(Debug, Clone, Default)]
pub struct FeedPlan {
    /// The inputs, each with the lines of the user's file of samples. An input without any samples gets `{"id": N}`.
    pub topics: BTreeMap<String, Vec<String>>,
    /// By topic: the samples if `topics` has none. They come from a seed or from a schema.
    pub default_samples: BTreeMap<String, Vec<String>>,
    /// The topics for whose values chronik.toml has a schema.
    pub topics_with_schema: BTreeSet<String>,
    /// Writes `$FEED_COUNT` records with the numbers from `$FEED_FIRST` on.
    pub command: Option<String>,
    /// The lowest number of a record. Without it, the numbers have nine digits.
    pub first_id: Option<NonZeroU32>,
}

impl FeedPlan {
    pub(super) fn samples(&self, topic: &str) -> &[String] {
        [self.topics.get(topic), self.default_samples.get(topic)]
            .into_iter()
            .flatten()
            .find(|lines| !lines.is_empty())
            .map_or(&[], Vec::as_slice)
    }
}

/// The records that each input topic gets. All topics get the same numbers, so that a join finds matching records, unless
/// they are among [`Feed::separate_topics`].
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

/// The records of one kind, for which the service may have a handler of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InputSelection {
    /// One of the [`Feed::independent_topics`]. `None` means all topics.
    pub topic: Option<String>,
    /// The index of a sample. In a topic with fewer samples, the index wraps around.
    pub sample: u64,
}

#[derive(Debug, Clone)]
pub(super) struct FedRecord {
    pub partition: Partition,
    pub record: InputRecord,
}

/// The number of partitions and the schemas of an input topic.
pub(super) struct TopicFormat {
    pub partitions: u32,
    pub encoder: Encoder,
}

#[derive(Default)]
pub(super) struct Feed {
    topics: Vec<FedTopic>,
    command: Option<FeedCommand>,
    /// The last number that was given to a record.
    pub last: u64,
    /// How many numbers an input has got so far.
    pub numbers_per_input: u64,
    /// No two of these topics get the same number.
    pub separate_topics: BTreeSet<String>,
    /// The service processes each of these topics without the records of the others.
    pub independent_topics: BTreeSet<String>,
    /// While this is set, the feed writes only the selected records.
    selection: Option<InputSelection>,
    /// The numbers of the last [`Input::OnePerPartition`], for each set of topics that get the same numbers.
    last_per_partition: BTreeMap<BTreeSet<String>, Vec<u64>>,
}

impl Feed {
    pub(super) fn of_command(command: FeedCommand) -> Self {
        Self {
            command: Some(command),
            ..Self::default()
        }
    }

    /// `lines` has the topic's samples, and `rules` are those whose input is this topic.
    pub(super) fn add_topic(
        &mut self,
        name: &str,
        lines: &[String],
        rules: &[&Rule],
        format: TopicFormat,
    ) {
        self.topics.push(FedTopic::new(name, lines, rules, format));
    }

    /// The next record gets this number, or a slightly higher one with which each topic is at its first sample.
    pub(super) fn start_at(&mut self, number: u64) {
        self.last = (number - 1).next_multiple_of(self.sample_period());
        if let Some(command) = &mut self.command {
            command.skip_to(self.last);
        }
    }

    /// Whether several events have the same id for this input of a rule.
    pub(super) fn shares_id(&self, input: &Side) -> bool {
        self.topics.iter().any(|topic| topic.shares_id(input))
    }

    /// Takes the next numbers, and returns their records. With a feed command, the list is empty, and
    /// [`Self::run_command`] writes the records. Fails if a sample does not fit the schema of its topic.
    pub(super) fn next_records(&mut self, input: Input) -> Result<Vec<FedRecord>, EncodeError> {
        let mut records = Vec::new();
        let mut count = 0;
        for recipients in self.recipient_sets() {
            if !self.separate_topics.is_empty() {
                self.skip_to_next_sample(&recipients);
            }
            let numbers = self.take_numbers(input, &recipients);
            count = numbers.len() as u64;
            for number in numbers {
                for topic in self
                    .topics
                    .iter()
                    .filter(|topic| recipients.contains(&topic.name))
                {
                    records.extend(match input {
                        Input::Bad(kind) => topic.bad_records(number, kind)?,
                        _ => topic.records(number)?,
                    });
                }
            }
        }
        self.numbers_per_input += count;
        Ok(records)
    }

    /// Each sample of each topic that can be fed on its own.
    pub(super) fn selections(&self) -> Vec<InputSelection> {
        let of_topic = |topic: Option<String>, count: u64| {
            (0..count).map(move |sample| InputSelection {
                topic: topic.clone(),
                sample,
            })
        };
        if self.independent_topics.len() < 2 {
            return of_topic(None, self.sample_count()).collect();
        }
        self.topics
            .iter()
            .filter(|topic| self.independent_topics.contains(&topic.name))
            .flat_map(|topic| of_topic(Some(topic.name.clone()), topic.samples.len().max(1) as u64))
            .collect()
    }

    /// Limits the next records to `selection`. `None` ends that limit.
    pub(super) fn select(&mut self, selection: Option<&InputSelection>) {
        for topic in &mut self.topics {
            topic.only_sample = selection.map(|selection| selection.sample);
        }
        self.selection = selection.cloned();
    }

    /// The sets of topics that get the same numbers. Each set has one of the separate topics, and all other topics. With a
    /// selected topic, there is one set.
    fn recipient_sets(&self) -> Vec<BTreeSet<String>> {
        let mut common: BTreeSet<_> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        common.retain(|name| !self.separate_topics.contains(name));
        if let Some(input) = self
            .selection
            .as_ref()
            .and_then(|selection| selection.topic.as_ref())
        {
            common.retain(|name| !self.independent_topics.contains(name));
            common.insert(input.clone());
            return vec![common];
        }
        if self.separate_topics.is_empty() {
            return vec![common];
        }
        self.separate_topics
            .iter()
            .map(|own| common.iter().chain([own]).cloned().collect())
            .collect()
    }

    /// A number decides the sample and the key of its record. The numbers of a separate topic have gaps, so without this
    /// skip it would get only some of its samples and keys.
    fn skip_to_next_sample(&mut self, recipients: &BTreeSet<String>) {
        let lengths: BTreeSet<u64> = self
            .topics
            .iter()
            .filter(|topic| recipients.contains(&topic.name))
            .flat_map(FedTopic::cycle_lengths)
            .collect();
        let period: u64 = lengths.into_iter().product();
        self.last += (self.numbers_per_input % period + period - self.last % period) % period;
    }

    /// The numbers between the returned ones are never used.
    fn take_numbers(&mut self, input: Input, recipients: &BTreeSet<String>) -> Vec<u64> {
        let last = self.last;
        let numbers: Vec<u64> = match input {
            Input::Records(count) => (last + 1..=last + count).collect(),
            Input::Sample(index) => vec![last.next_multiple_of(self.sample_period()) + index + 1],
            Input::Burst => {
                let end = self.next_number_of_each_partition().into_iter();
                (last + 1..=end.fold(last + BURST, u64::max)).collect()
            }
            Input::Bad(BadInput::Repeated) => {
                return self
                    .last_per_partition
                    .get(recipients)
                    .cloned()
                    .unwrap_or_default();
            }
            Input::Bad(_) => self.next_number_of_each_partition(),
            Input::OnePerPartition => {
                let numbers = self.next_number_of_each_partition();
                self.last_per_partition
                    .insert(recipients.clone(), numbers.clone());
                numbers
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

    /// The number of samples of the topic that has the most; 1 without any, and while one sample is selected.
    pub(super) fn sample_count(&self) -> u64 {
        if self.selection.is_some() {
            return 1;
        }
        self.topics
            .iter()
            .map(|topic| topic.samples.len() as u64)
            .fold(1, u64::max)
    }

    /// Whether the values of an input topic have a schema in the registry.
    pub(super) fn has_schema(&self) -> bool {
        self.topics.iter().any(FedTopic::has_schema)
    }

    /// The fields of the samples that get a new number in each copy, as `TOPIC.FIELD`.
    pub(super) fn numbered_fields(&self) -> BTreeSet<String> {
        self.topics
            .iter()
            .flat_map(FedTopic::numbered_fields)
            .collect()
    }

    /// Whether a sample has several events.
    pub(super) fn has_sequences(&self) -> bool {
        let mut samples = self.topics.iter().flat_map(|topic| &topic.samples);
        samples.any(|events| events.len() > 1)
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

/// The field of the first sample that seems to be its id: `id`, `orderId` for the topic `orders`, or else a nested `id`.
pub(crate) fn likely_id_field(topic: &str, lines: &[String]) -> Option<String> {
    let sample = Sample::parse_events(lines.first()?).swap_remove(0);
    let entities = topic
        .split(['.', '-', '_'])
        .map(|word| word.trim_end_matches('s').to_lowercase());
    let of_entities = entities.flat_map(|entity| {
        ["Id", "_id", "Uuid", "_uuid", "_uid"].map(|ending| format!("{entity}{ending}"))
    });
    ["eventId", "event_id", "id", "uuid"]
        .map(String::from)
        .into_iter()
        .chain(of_entities)
        .chain(
            sample
                .top_level_fields()
                .into_iter()
                .map(|name| format!("{name}.id")),
        )
        .find(|name| sample.field(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPICS: [&str; 2] = ["shop", "web"];

    /// Each topic has four samples.
    fn two_topics() -> Feed {
        let samples = ["a", "b", "c", "d"].map(|kind| format!(r#"{{"kind":"{kind}"}}"#));
        let mut feed = Feed::default();
        for name in TOPICS {
            let format = TopicFormat {
                partitions: 3,
                encoder: Encoder::default(),
            };
            feed.add_topic(name, &samples, &[], format);
        }
        feed
    }

    #[test]
    fn a_selection_gets_one_sample_in_each_partition_of_one_topic() {
        let mut feed = two_topics();
        feed.independent_topics = TOPICS.map(String::from).into();
        let selections = feed.selections();
        assert_eq!(selections.len(), 8);

        feed.select(Some(&selections[6]));
        let records = feed.next_records(Input::OnePerPartition).unwrap();

        let partitions: BTreeSet<_> = records
            .iter()
            .map(|fed| fed.partition.to_string())
            .collect();
        assert_eq!(Vec::from_iter(partitions), ["web/0", "web/1", "web/2"]);
        let expected = Some(r#"{"kind":"c"}"#.into());
        assert!(records.iter().all(|fed| fed.record.value == expected));
    }

    #[test]
    fn separate_topics_get_different_numbers_and_each_gets_all_its_samples() {
        let mut feed = two_topics();
        feed.separate_topics = TOPICS.map(String::from).into();

        let records: Vec<_> = (0..4)
            .flat_map(|_| feed.next_records(Input::Records(1)).unwrap())
            .collect();

        let keys: BTreeSet<_> = records.iter().map(|fed| &fed.record.key).collect();
        let kinds: BTreeSet<_> = records
            .iter()
            .map(|fed| (&fed.partition.topic, &fed.record.value))
            .collect();
        assert_eq!([keys.len(), kinds.len()], [8, 8]);
        assert_eq!(feed.numbers_per_input, 4);
    }
}

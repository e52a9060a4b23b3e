//! Records when the clients of a workload ran, so that the checker knows whom the cluster had to serve.

use std::time::Duration;

use super::partition_producer::{BrokerChoice, LoadConfig};
use super::route::ATTEMPT_TIMEOUT;
use super::{LoadTopic, Recorder};
use crate::history::{ClientSpan, Event, LoadClient, Micros, TopicPartition};

#[derive(Debug)]
pub(super) struct ClientSpans {
    recorder: Recorder,
    /// Each producer with the time from its first record to its last one, if their number is limited.
    producers: Vec<(LoadClient, TopicPartition, Option<Duration>)>,
    consumers: Vec<(LoadClient, TopicPartition)>,
    began: Option<Micros>,
    load_stopped: Option<Micros>,
}

impl ClientSpans {
    /// Creates a tracker for the periods in which the workload's producers and consumers are active. It writes these
    /// periods to `recorder`.
    pub(super) fn new(recorder: &Recorder) -> Self {
        Self {
            recorder: recorder.clone(),
            producers: Vec::new(),
            consumers: Vec::new(),
            began: None,
            load_stopped: None,
        }
    }

    /// Registers a producer, so that the history records the period in which it must make progress.
    ///
    /// Ignores a producer that could stall through no fault of the cluster: one that sends nothing, never switches
    /// brokers, or has a non-default timeout.
    pub(super) fn add_producer(&mut self, config: &LoadConfig) {
        let options = config.options;
        let pace = config.pace;
        let finds_leader =
            options.broker_choice == BrokerChoice::Next && options.timeout == ATTEMPT_TIMEOUT;
        if !finds_leader || pace.most == 0 {
            return;
        }
        let every = Duration::from_secs_f64(1.0 / pace.per_second);
        let client = LoadClient::Producer {
            id: config.producer.client,
            idempotent: options.identity.is_some(),
            every: Micros::of(every),
        };
        let lasts = u32::try_from(pace.most - 1).ok().map(|later| every * later);
        self.producers.push((client, config.partition, lasts));
    }

    /// Registers a consumer of `partition`, so that the time during which it runs is recorded for the checker.
    pub(super) fn add_consumer(&mut self, client: LoadClient, partition: TopicPartition) {
        self.consumers.push((client, partition));
    }

    /// Registers the consumer group of `topic` as a client that is expected to read and commit on every partition while
    /// the workload runs.
    pub(super) fn add_group(&mut self, topic: &LoadTopic) {
        for partition in topic.all_partitions() {
            self.add_consumer(LoadClient::GroupReads, partition);
            self.add_consumer(LoadClient::GroupCommits, partition);
        }
    }

    /// The tracked consumers, each with the partition that it reads.
    pub(super) fn consumers(&self) -> &[(LoadClient, TopicPartition)] {
        &self.consumers
    }

    /// Records that all clients of the workload start running now.
    pub(super) fn record_start(&mut self) {
        self.began = Some(self.recorder.now());
    }

    /// Records when the load stopped. Only the first call counts.
    pub(super) fn record_load_stop(&mut self) {
        self.load_stopped.get_or_insert(self.recorder.now());
    }

    /// Records in the history when each test client was active: consumers from [`Self::record_start`] until now, and producers
    /// from [`Self::record_start`] until they stopped producing. Does nothing if [`Self::record_start`] was not called.
    pub(super) fn record(&self) {
        let Some(began) = self.began else { return };
        let now = self.recorder.now();
        let load = self.load_stopped.unwrap_or(now).since(began);
        let producers = self.producers.iter().map(|(client, partition, lasts)| {
            let lasted = lasts.unwrap_or(load).min(load);
            (*client, *partition, Micros::of(began.duration() + lasted))
        });
        let consumers = self
            .consumers
            .iter()
            .map(|(client, partition)| (*client, *partition, now));
        for (client, partition, ended) in producers.chain(consumers) {
            self.recorder.record(Event::ClientSpan(ClientSpan {
                client,
                partition,
                began,
                ended,
            }));
        }
    }
}

//! Copies the logs of a topic before a client deletes it. Test suites delete their topics long before the verdict, and
//! often create them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::BrokerAddress;
use chronik_client::admin::{self, Admin, ClusterView, OffsetSpec};
use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use chronik_model::TopicId;
use chronik_protocol::records::{BatchHeader, Batches};
use futures::future::join_all;
use kafka_protocol::messages::DeleteTopicsRequest;
use tokio::time::{interval, timeout};

use super::recorder::SharedRecorder;
use crate::api::traffic::{DeletedLog, Partition, Traffic};

/// The longest delay of a deletion. The shortest default timeout of a client for it is the 5 s of kafkajs.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// A paused node delays a deletion by this much.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_EVERY: Duration = Duration::from_millis(50);
/// All copies together have at most about this size.
const MAX_COPIED_BYTES: usize = 64 << 20;
const FETCH: FetchOptions = FetchOptions {
    bytes: 0,
    wait: Duration::ZERO,
    most: FETCH_BYTES,
};

#[derive(Debug, Clone, Copy)]
pub(super) enum DeletionResult {
    Confirmed,
    /// The request has timed out, or got no response. The topic may be deleted all the same.
    Unknown,
}

/// The logs of a topic whose deletion was requested.
#[derive(Debug, Default)]
pub(super) struct TopicCopy {
    /// The logs need not have the batches that ended later.
    began: Duration,
    pub id: Option<TopicId>,
    /// By partition. One that could not be read is absent.
    logs: BTreeMap<i32, DeletedLog>,
}

impl TopicCopy {
    /// Gives the deleted topic a name of its own in all events, and adds its logs under that name.
    pub(super) fn add_to(mut self, traffic: &mut Traffic, topic: &str) {
        // No real topic has a space in its name.
        let name: Arc<str> =
            format!("{topic} (deleted at {:.3} s)", traffic.now.as_secs_f64()).into();
        for batch in traffic
            .batches
            .iter_mut()
            .filter(|batch| *batch.partition.topic == *topic)
        {
            batch.partition.topic = Arc::clone(&name);
            let log = self.logs.get_mut(&batch.partition.index);
            // With `acks=1`, the ack comes before the high watermark moves.
            let is_covered = log.as_ref().is_some_and(|log| {
                batch.ended < self.began
                    && (batch.acks != 1 || batch.acked_offset() < Some(log.offsets.end))
            });
            batch.first_digest.take_if(|_| !is_covered);
            if let Some(log) = log {
                log.has_later_writes |= !is_covered;
            }
        }
        let fetched = traffic.fetches.iter_mut().map(|fetch| &mut fetch.partition);
        let committed = traffic
            .commits
            .iter_mut()
            .map(|commit| &mut commit.partition);
        let emptied = traffic
            .deleted_records
            .iter_mut()
            .map(|deletion| &mut deletion.partition);
        for partition in fetched
            .chain(committed)
            .chain(emptied)
            .filter(|partition| *partition.topic == *topic)
        {
            partition.topic = Arc::clone(&name);
        }
        traffic
            .deleted_topics
            .extend([topic.to_owned(), name.to_string()]);
        let logs = self.logs.into_iter().map(|(index, log)| {
            (
                Partition {
                    topic: Arc::clone(&name),
                    index,
                },
                log,
            )
        });
        traffic.deleted_logs.extend(logs);
    }
}

/// Gives the recorder a copy of each topic of `request`, as far as it can be read in time. `brokers` are the nodes' own
/// addresses, node 1 first.
pub(super) async fn copy(
    request: &DeleteTopicsRequest,
    brokers: &[BrokerAddress],
    recorder: &SharedRecorder,
) {
    let named = request.topics.iter().flat_map(|topic| &topic.name);
    let reader = LogReader { brokers, recorder };
    let copies = named
        .chain(&request.topic_names)
        .map(|topic| reader.copy_topic(topic));
    join_all(copies).await;
}

/// For each partition of `topic` that a client has written to: the lowest end of a log that has lost nothing.
fn expected_ends(traffic: &Traffic, topic: &str) -> BTreeMap<i32, i64> {
    let mut ends = BTreeMap::<_, i64>::new();
    for batch in traffic
        .batches
        .iter()
        .filter(|batch| *batch.partition.topic == *topic && batch.first_digest.is_some())
    {
        let end = ends.entry(batch.partition.index).or_default();
        if let Some(offset) = batch.acked_offset().or((batch.acks == 0).then_some(*end)) {
            *end = offset.saturating_add(batch.records.into()).max(*end);
        }
    }
    ends
}

struct LogReader<'a> {
    brokers: &'a [BrokerAddress],
    recorder: &'a SharedRecorder,
}

impl LogReader<'_> {
    async fn copy_topic(&self, topic: &str) {
        let mut copy = TopicCopy {
            began: self.recorder.lock().now(),
            ..TopicCopy::default()
        };
        drop(timeout(READ_TIMEOUT, self.read_topic(topic, &mut copy)).await);
        let mut recorder = self.recorder.lock();
        if !copy.logs.is_empty() && !recorder.was_deleted_since(topic, copy.began) {
            recorder.topic_copies.insert(topic.to_owned(), copy);
        }
    }

    /// Reads each log until it has its expected end.
    async fn read_topic(&self, topic: &str, copy: &mut TopicCopy) {
        let mut ends = expected_ends(self.recorder.lock().traffic(), topic);
        let mut retries = interval(RETRY_EVERY);
        while !ends.is_empty() && self.has_room() {
            retries.tick().await;
            let Some(view) = newest_metadata(topic, self.brokers).await else {
                continue;
            };
            copy.id = view.topic(topic).and_then(|found| found.id).or(copy.id);
            for (index, end) in ends.clone() {
                let partition = Partition {
                    topic: topic.into(),
                    index,
                };
                let known = copy.logs.get(&index).cloned();
                if let Some(log) = self.read_log(&view, &partition, known).await {
                    if log.offsets.end >= end {
                        ends.remove(&index);
                    }
                    copy.logs.insert(index, log);
                }
            }
        }
    }

    fn has_room(&self) -> bool {
        self.recorder.lock().copied_bytes < MAX_COPIED_BYTES
    }

    /// Extends the `known` part of a log up to the high watermark. `None` if a request fails, or the log is too large.
    async fn read_log(
        &self,
        view: &ClusterView,
        partition: &Partition,
        known: Option<DeletedLog>,
    ) -> Option<DeletedLog> {
        let topic = &*partition.topic;
        let index = partition.index as u32;
        let address = self.brokers.get(view.leader(topic, index)?.position())?;
        let leader = Admin::connect(address, REQUEST_TIMEOUT).await.ok()?;
        let start = leader
            .list_offset(topic, index, OffsetSpec::Earliest)
            .await
            .ok()?;
        let end = leader
            .list_offset(topic, index, OffsetSpec::Latest)
            .await
            .ok()?;
        let mut log = known.unwrap_or(DeletedLog {
            offsets: start..start,
            ..DeletedLog::default()
        });
        while log.offsets.end < end {
            let position = Position {
                partition: index,
                offset: log.offsets.end,
            };
            let mut response = leader
                .call(fetch_request(topic, &[position], FETCH))
                .await
                .ok()?;
            let records = response.responses.pop()?.partitions.pop()?.records?;
            self.recorder.lock().copied_bytes += records.len();
            log.batches.extend(Batches::new(records).flatten());
            log.offsets.end = BatchHeader::parse(log.batches.last()?)
                .ok()?
                .last_offset()
                .saturating_add(1);
            if log.offsets.end <= position.offset || !self.has_room() {
                return None;
            }
        }
        Some(log)
    }
}

/// `None` unless a majority responds: an isolated leader may still name itself, and lack the newest records.
async fn newest_metadata(topic: &str, brokers: &[BrokerAddress]) -> Option<ClusterView> {
    let topics = [topic];
    let asked = brokers
        .iter()
        .map(|broker| admin::metadata(broker, Some(&topics), REQUEST_TIMEOUT));
    let views: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let is_majority = 2 * views.len() > brokers.len();
    views
        .into_iter()
        .reduce(ClusterView::merge)
        .filter(|_| is_majority)
}

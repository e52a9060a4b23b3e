//! Looks for the acked batches of a topic before a client deletes it. Test suites delete their topics long before the
//! verdict, and no log shows a loss afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use chronik_client::Connection;
use chronik_client::admin::{self, Admin, ClusterView, OffsetSpec};
use chronik_client::consumer::{Position, fetch};
use futures::future::join_all;
use kafka_protocol::messages::DeleteTopicsRequest;
use tokio::time::{interval, timeout};

use super::recorder::SharedRecorder;
use crate::api::traffic::{LastRead, Partition, SentBatch, digest};

/// The longest delay of a deletion. The shortest default timeout of a client for it is the 5 s of kafkajs.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// A paused node delays a deletion by this much.
const METADATA_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// What a leader has at the offsets of the acked batches.
struct LogSample {
    high_watermark: i64,
    /// By offset: the digest of the record, or `None` for a transaction marker. Offsets that retention or compaction has
    /// removed are absent.
    digests: BTreeMap<i64, Option<u64>>,
}

impl LogSample {
    /// `None` if the sample does not decide.
    fn lacks(&self, batch: &SentBatch) -> Option<bool> {
        let offset = batch.acked_offset()?;
        if offset.saturating_add(batch.records.into()) > self.high_watermark {
            // With `acks=1`, the ack comes before the high watermark moves.
            return (batch.acks == -1).then_some(true);
        }
        let stored = self.digests.get(&offset);
        Some(stored.is_some_and(|stored| *stored != batch.first_digest))
    }
}

/// Sets [`SentBatch::last_read`] for the topics of `request`, as far as they can be read in time. `brokers` are the nodes'
/// own addresses, node 1 first.
pub async fn record(
    request: &DeleteTopicsRequest,
    brokers: &[SocketAddr],
    recorder: &SharedRecorder,
) {
    let named = request.topics.iter().flat_map(|topic| &topic.name);
    let topics = named.chain(&request.topic_names);
    let reads = topics.map(|topic| timeout(READ_TIMEOUT, read_topic(topic, brokers, recorder)));
    join_all(reads).await;
}

async fn read_topic(topic: &str, brokers: &[SocketAddr], recorder: &SharedRecorder) {
    let at = recorder.lock().now();
    let mut retries = interval(RETRY_EVERY);
    loop {
        let unread = unread_offsets(topic, at, recorder);
        if unread.is_empty() {
            return;
        }
        retries.tick().await;
        let Some(view) = newest_metadata(topic, brokers).await else {
            continue;
        };
        for (partition, offsets) in unread {
            let leader = view.leader(topic, partition.index as u32);
            if let Some(leader) = leader.and_then(|node| brokers.get(node.position()))
                && let Some(log) = sample(*leader, &partition, &offsets).await
            {
                let mut recorder = recorder.lock();
                let batches = recorder.acked_batches(topic, at);
                for batch in batches.filter(|batch| batch.partition == partition) {
                    batch.last_read = log.lacks(batch).map(|is_lost| LastRead { at, is_lost });
                }
            }
        }
    }
}

/// The base offsets of the acked batches, for each partition in which the read that began `at` has not yet decided all.
fn unread_offsets(
    topic: &str,
    at: Duration,
    recorder: &SharedRecorder,
) -> BTreeMap<Partition, BTreeSet<i64>> {
    let mut offsets = BTreeMap::<_, BTreeSet<_>>::new();
    let mut undecided = BTreeSet::new();
    for batch in recorder.lock().acked_batches(topic, at) {
        offsets
            .entry(batch.partition.clone())
            .or_default()
            .extend(batch.acked_offset());
        // An older result is from a deletion that has failed.
        batch.last_read.take_if(|read| read.at < at);
        if batch.last_read.is_none() {
            undecided.insert(batch.partition.index);
        }
    }
    offsets.retain(|partition, _| undecided.contains(&partition.index));
    offsets
}

/// `None` unless a majority responds: an isolated leader may still name itself, and lack the newest records.
async fn newest_metadata(topic: &str, brokers: &[SocketAddr]) -> Option<ClusterView> {
    let topics = [topic];
    let asked = brokers
        .iter()
        .map(|broker| admin::metadata(*broker, Some(&topics), METADATA_TIMEOUT));
    let views: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let is_majority = 2 * views.len() > brokers.len();
    views
        .into_iter()
        .reduce(ClusterView::merge)
        .filter(|_| is_majority)
}

/// `None` if a request fails.
async fn sample(
    leader: SocketAddr,
    partition: &Partition,
    offsets: &BTreeSet<i64>,
) -> Option<LogSample> {
    let topic = &*partition.topic;
    let index = partition.index as u32;
    let admin = Admin::connect(leader, METADATA_TIMEOUT).await.ok()?;
    let mut next = admin
        .list_offset(topic, index, OffsetSpec::Earliest)
        .await
        .ok()?;
    let high_watermark = admin
        .list_offset(topic, index, OffsetSpec::Latest)
        .await
        .ok()?;
    let connection = Connection::open(leader, METADATA_TIMEOUT).await.ok()?;
    let mut digests = BTreeMap::new();
    while let Some(&offset) = offsets
        .range(next..)
        .next()
        .filter(|offset| **offset < high_watermark)
    {
        let position = Position {
            partition: index,
            offset,
        };
        let fetched = fetch(&connection, topic, &[position]).await.ok()?.pop();
        let fetched = fetched.filter(|fetched| fetched.next > offset)?;
        let markers = fetched.batches.iter().filter(|header| header.is_control());
        digests.extend(markers.map(|header| (header.base_offset, None)));
        let records = fetched
            .records
            .iter()
            .filter(|record| offsets.contains(&record.offset));
        digests.extend(records.map(|record| (record.offset, Some(digest(record)))));
        next = fetched.next;
    }
    Some(LogSample {
        high_watermark,
        digests,
    })
}

//! Reads the topics after a run. It uses the nodes' own ports, so the relays do not record it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::Instant;

use super::rule::{Rule, Side};
use crate::client::admin::{self, Admin, ClusterView, OffsetSpec};
use crate::client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use crate::client::{Connection, ErrorCode};
use crate::model::ClusterSpec;
use crate::protocol::records::{BatchHeader, Batches, Record, records};
use crate::scenarios::error::{ScenarioError, Unmet, unmet, until};
use crate::scenarios::workload::{AbortedBatches, fetched};
use crate::supervisor::traffic::{Partition, Traffic, digest};

/// Topics are quiet when their ends stay the same for this long. Consumers wait as long in a fetch.
const QUIET: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH: FetchOptions = FetchOptions {
    bytes: 0,
    wait: Duration::ZERO,
    most: FETCH_BYTES,
};

#[derive(Debug, Default)]
pub struct Topics {
    /// The high watermarks of the partitions that clients fetched.
    pub ends: BTreeMap<Partition, i64>,
    /// The partitions of each topic that a check needs.
    pub logs: BTreeMap<Partition, PartitionLog>,
    /// Set if the topics did not become quiet: rules ignore the inputs from these offsets on.
    pub input_ends: BTreeMap<Partition, i64>,
}

#[derive(Debug, Default)]
pub struct PartitionLog {
    /// Sorted by offset, without markers and aborted transactions.
    pub batches: Vec<StoredBatch>,
    /// False if retention or compaction has removed records.
    pub is_complete: bool,
    /// For each side of a rule in this topic: the offset and the key of each committed record.
    pub keys: BTreeMap<Side, Vec<(i64, Option<Bytes>)>>,
}

#[derive(Debug)]
pub struct StoredBatch {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub digests: Vec<u64>,
}

impl PartitionLog {
    pub fn new(sides: impl Iterator<Item = Side>) -> Self {
        Self {
            batches: Vec::new(),
            is_complete: true,
            keys: sides.map(|side| (side, Vec::new())).collect(),
        }
    }

    pub fn add_keys(&mut self, topic: &str, records: &[Record]) {
        for (side, keys) in &mut self.keys {
            keys.extend(
                records
                    .iter()
                    .map(|record| (record.offset, side.key_of(topic, record))),
            );
        }
    }
}

pub struct TopicReader {
    /// Node 1 first.
    brokers: Vec<SocketAddr>,
    limit: Duration,
    timeout: Duration,
}

fn partitions(view: &ClusterView) -> impl Iterator<Item = Partition> {
    view.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Partition {
            topic: topic.name.as_str().into(),
            index: partition.index as i32,
        })
    })
}

/// Merges two Metadata responses. For each partition, the higher leader epoch wins.
pub fn newest(mut all: ClusterView, other: ClusterView) -> ClusterView {
    for topic in other.topics {
        let Some(known) = all
            .topics
            .iter_mut()
            .find(|candidate| candidate.name == topic.name)
        else {
            all.topics.push(topic);
            continue;
        };
        known.partitions.extend(topic.partitions);
        known.partitions.sort_by_key(|partition| {
            (
                partition.index,
                Reverse(partition.epoch),
                partition.leader.is_none(),
            )
        });
        known.partitions.dedup_by_key(|partition| partition.index);
    }
    all
}

/// The sides of the rules that mean this topic.
fn sides_in(rules: &[Rule], view: &ClusterView, topic: &str) -> impl Iterator<Item = Side> {
    let sides = rules.iter().flat_map(|rule| [&rule.input, &rule.output]);
    sides
        .filter(move |side| side.topic(|name| view.topic(name).is_some()) == Some(topic))
        .cloned()
}

impl TopicReader {
    pub fn new(spec: &ClusterSpec) -> Self {
        let brokers = spec
            .ports
            .0
            .iter()
            .map(|ports| ([127, 0, 0, 1], ports.kafka).into());
        Self {
            brokers: brokers.collect(),
            limit: spec.engine.progress_within() + spec.settings.election_delay(),
            timeout: spec.engine.request_timeout(ANSWER_TIMEOUT),
        }
    }

    /// The high watermarks of the topics of the rules. Fails if they cannot be read in time.
    pub async fn rule_ends(
        &self,
        rules: &[Rule],
    ) -> Result<BTreeMap<Partition, i64>, ScenarioError> {
        until("the topics can be read", self.limit, async || {
            let view = self.view().await?;
            self.ends(&view, |partition| {
                sides_in(rules, &view, &partition.topic).next().is_some()
            })
            .await
        })
        .await
    }

    /// Waits until the high watermarks stop moving; false if the deadline passes first. Fails like
    /// [`Self::rule_ends`].
    pub async fn wait_until_quiet(
        &self,
        rules: &[Rule],
        deadline: Instant,
    ) -> Result<bool, ScenarioError> {
        let (mut polls, mut last) = (tokio::time::interval(QUIET), None);
        while polls.tick().await < deadline {
            let ends = Some(self.rule_ends(rules).await?);
            if ends == last {
                return Ok(true);
            }
            last = ends;
            polls.reset();
        }
        Ok(false)
    }

    /// Reads the logs and high watermarks that the checks need. Fails if they cannot be read in time.
    pub async fn read(&self, traffic: &Traffic, rules: &[Rule]) -> Result<Topics, ScenarioError> {
        let fetched: BTreeSet<_> = traffic
            .fetches
            .iter()
            .map(|fetch| &fetch.partition)
            .collect();
        let unsure = traffic
            .batches
            .iter()
            .filter(|batch| batch.acked().is_none() || batch.acks == 1);
        let unsure: BTreeSet<_> = unsure.map(|batch| &batch.partition.topic).collect();
        until("the topics can be read", self.limit, async || {
            let (view, mut logs) = (self.view().await?, BTreeMap::new());
            for partition in partitions(&view) {
                let mut log = PartitionLog::new(sides_in(rules, &view, &partition.topic));
                if unsure.contains(&partition.topic) || !log.keys.is_empty() {
                    read_log(
                        self.leader(&view, &partition)?,
                        &partition,
                        &mut log,
                        self.timeout,
                    )
                    .await?;
                    logs.insert(partition, log);
                }
            }
            let ends = self
                .ends(&view, |partition| fetched.contains(partition))
                .await?;
            Ok(Topics {
                ends,
                logs,
                input_ends: BTreeMap::new(),
            })
        })
        .await
    }

    /// Asks all nodes, and keeps the highest epoch of each partition. A leader that was isolated a moment
    /// ago may not know yet that it was replaced, and lacks the newest records.
    async fn view(&self) -> Result<ClusterView, Unmet> {
        let asked = self
            .brokers
            .iter()
            .map(|broker| admin::metadata(*broker, None, self.timeout));
        let views = join_all(asked).await.into_iter().flatten();
        views.reduce(newest).ok_or_else(|| "no node answers".into())
    }

    fn leader(&self, view: &ClusterView, partition: &Partition) -> Result<SocketAddr, Unmet> {
        let leader = view.leader(&partition.topic, partition.index as u32);
        let address = leader.and_then(|node| self.brokers.get(node.position()));
        address
            .copied()
            .ok_or_else(|| unmet!("{partition} has no leader"))
    }

    async fn ends(
        &self,
        view: &ClusterView,
        wanted: impl Fn(&Partition) -> bool,
    ) -> Result<BTreeMap<Partition, i64>, Unmet> {
        let mut ends = BTreeMap::new();
        for partition in partitions(view).filter(wanted) {
            let end = offset(
                self.leader(view, &partition)?,
                &partition,
                OffsetSpec::Latest,
                self.timeout,
            )
            .await?;
            ends.insert(partition, end);
        }
        Ok(ends)
    }
}

async fn offset(
    leader: SocketAddr,
    partition: &Partition,
    which: OffsetSpec,
    timeout: Duration,
) -> Result<i64, Unmet> {
    let admin = Admin::connect(leader, timeout).await?;
    admin
        .list_offset(&partition.topic, partition.index as u32, which)
        .await
        .map_err(Unmet::observed)
}

/// Reads with `read_committed` as far as possible. Behind an open transaction, it goes on with the
/// records that belong to no transaction.
async fn read_log(
    leader: SocketAddr,
    partition: &Partition,
    log: &mut PartitionLog,
    timeout: Duration,
) -> Result<(), Unmet> {
    let mut next = offset(leader, partition, OffsetSpec::Earliest, timeout).await?;
    let end = offset(leader, partition, OffsetSpec::Latest, timeout).await?;
    let connection = Connection::open(leader, timeout).await?;
    let (mut is_stable, mut offsets) = (true, 0);
    while next < end {
        let position = Position {
            partition: partition.index as u32,
            offset: next,
        };
        let request = fetch_request(&partition.topic, &[position], FETCH)
            .with_isolation_level(is_stable.into());
        let answer = connection.call(request, timeout).await?;
        let data = fetched(answer, &partition.topic, partition.index as u32)
            .map_err(ErrorCode)
            .map_err(Unmet::observed)?;
        let mut aborted = AbortedBatches::new(data.aborted_transactions);
        for batch in Batches::new(data.records.unwrap_or_default()) {
            let batch = batch.map_err(Unmet::observed)?;
            let header = BatchHeader::parse(&batch).map_err(Unmet::observed)?;
            next = next.max(header.last_offset() + 1);
            offsets += i64::from(header.count);
            if aborted.has(&batch)
                || header.is_control()
                || (header.is_transactional() && !is_stable)
            {
                continue;
            }
            let records = records(&batch).map_err(Unmet::observed)?;
            log.add_keys(&partition.topic, &records);
            log.batches.push(StoredBatch {
                offset: header.base_offset,
                timestamp_ms: header.base_timestamp,
                digests: records.iter().map(digest).collect(),
            });
        }
        if next == position.offset && !std::mem::take(&mut is_stable) {
            return Err(unmet!("{partition} returns no records at offset {next}"));
        }
    }
    log.is_complete = offsets == next;
    Ok(())
}

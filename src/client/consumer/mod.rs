//! Reads partitions of one topic without a consumer group.
//!
//! Each broker has one connection and one fetch at a time, for all partitions that it leads. After
//! a failed fetch the consumer reports the error, asks the other brokers in turn for the leader,
//! and continues at the same offset. Records of one partition arrive in order; there is no order
//! between partitions. The consumer works only while [`Consumer::next`] runs.

mod fetch;
mod isolation;
mod resolve_offsets;
mod settings;

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_protocol::records::{BatchHeader, Record};
pub use fetch::{
    FETCH_BYTES, FetchOptions, FetchedPartition, Position, fetch, fetch_request, partition_data,
};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
pub use isolation::{AbortedBatches, Isolation};
pub use settings::{ConsumerSettings, End, Partitions, Start};
use tokio::time::Instant;

use super::admin::{self, ClusterView};
use super::bootstrap::{self, BootstrapError};
use super::connection::Connection;
use super::error::{CallError, ErrorCode};
use crate::BrokerAddress;

const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Clone)]
pub enum ConsumerEvent {
    Records {
        partition: u32,
        records: Vec<Record>,
    },
    /// A request failed; the consumer retries with other brokers.
    Trouble(CallError),
    /// The topic has transactions, so with [`Isolation::ReadUncommitted`] records may be aborted ones. Sent once.
    Transactional,
    /// Records were deleted before they could be read.
    Skipped {
        partition: u32,
        /// The first missed offset.
        from: i64,
        /// The first offset that still exists.
        to: i64,
    },
}

impl ConsumerEvent {
    /// The offset of the first record that this event returns or skips, if it is about partition
    /// `of`.
    fn begins_at(&self, of: u32) -> Option<i64> {
        match self {
            Self::Records { partition, records } if *partition == of => {
                records.first().map(|record| record.offset)
            }
            Self::Skipped {
                partition, from, ..
            } if *partition == of => Some(*from),
            _ => None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConsumeError {
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("there is no topic {0:?}")]
    NoTopic(String),
    #[error("topic {topic:?} has no partition {partition}; it has {partitions}, numbered from 0")]
    NoPartition {
        topic: String,
        partition: u32,
        partitions: usize,
    },
    /// A partition could not be read for [`ConsumerSettings::give_up_after`].
    #[error("partition {partition} cannot be read at offset {offset}: {source}")]
    Stuck {
        partition: u32,
        offset: i64,
        /// The last failure.
        source: CallError,
    },
    /// The start or end offset was not found within [`ConsumerSettings::place_within`].
    #[error("the offsets of partition {partition} could not be found in time: {source}")]
    OffsetsUnknown {
        partition: u32,
        /// The last failure.
        source: CallError,
    },
    /// The lookup of the start or end offset failed with an error that is not retriable.
    #[error("cannot look up the offsets of partition {partition}: {source}")]
    Offsets { partition: u32, source: CallError },
}

#[derive(Debug)]
struct Reader {
    partition: u32,
    offset: i64,
    end: Option<i64>,
    leader: Option<NodeId>,
    /// Whether a fetch of this partition is in flight.
    busy: bool,
    last_success: Instant,
}

impl Reader {
    fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.offset >= end)
    }

    fn is_idle(&self) -> bool {
        !self.busy && !self.is_done()
    }
}

enum ReadOutcome {
    Fetched {
        node: NodeId,
        partitions: Vec<u32>,
        fetched: Result<(Connection, Vec<FetchedPartition>), CallError>,
    },
    Refreshed(Result<ClusterView, CallError>),
}

type PendingRead = Pin<Box<dyn Future<Output = ReadOutcome> + Send>>;

pub struct Consumer {
    settings: ConsumerSettings,
    readers: Vec<Reader>,
    addrs: BTreeMap<NodeId, BrokerAddress>,
    idle: BTreeMap<NodeId, Connection>,
    turn: usize,
    refreshing: bool,
    has_seen_transactions: bool,
    work: FuturesUnordered<PendingRead>,
    pending: VecDeque<ConsumerEvent>,
    last: Option<CallError>,
}

impl Consumer {
    /// Finds the topic, and the start and end offset of each partition. Retries while leaders move. Fails if
    /// no broker answers, the topic or partition does not exist, or the offset lookup fails.
    pub async fn open(settings: ConsumerSettings) -> Result<Self, ConsumeError> {
        let (admin, _) = bootstrap::connect_any(&settings.bootstrap, TIMEOUT).await?;
        let unreachable = |error| BootstrapError::Unreachable(vec![error]);
        let view = admin
            .metadata(Some(&[&settings.topic]))
            .await
            .map_err(unreachable)?;
        let mut consumer = Self {
            readers: readers(&settings, &view)?,
            settings,
            addrs: BTreeMap::new(),
            idle: BTreeMap::new(),
            turn: 0,
            refreshing: false,
            has_seen_transactions: false,
            work: FuturesUnordered::new(),
            pending: VecDeque::new(),
            last: None,
        };
        consumer.learn(&view);
        consumer.find_offsets().await?;
        Ok(consumer)
    }

    /// Waits for the next event; `None` once all partitions are read up to their end offsets. Fails if a
    /// partition was unreadable for [`ConsumerSettings::give_up_after`].
    pub async fn next(&mut self) -> Result<Option<ConsumerEvent>, ConsumeError> {
        loop {
            if let Some(pending) = self.pending.pop_front() {
                return Ok(Some(pending));
            }
            self.check_progress()?;
            self.arm();
            match self.work.next().await {
                Some(done) => self.take_in(done),
                None => return Ok(None),
            }
        }
    }

    /// For each partition, the offset of the next record that [`Consumer::next`] returns.
    pub fn positions(&self) -> impl Iterator<Item = (u32, i64)> + '_ {
        let next_pending = |partition| {
            self.pending
                .iter()
                .find_map(|pending| pending.begins_at(partition))
        };
        let position =
            move |reader: &Reader| next_pending(reader.partition).unwrap_or(reader.offset);
        self.readers
            .iter()
            .map(move |reader| (reader.partition, position(reader)))
    }

    fn next_to_ask(&mut self) -> BrokerAddress {
        let addrs: Vec<BrokerAddress> = self.addrs.values().cloned().collect();
        let asked = if addrs.is_empty() {
            &self.settings.bootstrap
        } else {
            &addrs
        };
        self.turn = (self.turn + 1) % asked.len();
        asked[self.turn].clone()
    }

    fn check_progress(&self) -> Result<(), ConsumeError> {
        let max_pause = self.settings.give_up_after;
        let waiting =
            |reader: &&Reader| !reader.is_done() && reader.last_success.elapsed() > max_pause;
        match (self.readers.iter().find(waiting), &self.last) {
            (Some(reader), Some(last)) => Err(ConsumeError::Stuck {
                partition: reader.partition,
                offset: reader.offset,
                source: last.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Starts a fetch at each leader that has none in flight, and a metadata refresh if a leader is
    /// unknown.
    fn arm(&mut self) {
        let mut wanted: BTreeMap<NodeId, Vec<Position>> = BTreeMap::new();
        let mut lost = false;
        for reader in self.readers.iter_mut().filter(|reader| reader.is_idle()) {
            match reader.leader.filter(|node| self.addrs.contains_key(node)) {
                Some(node) => wanted.entry(node).or_default().push(Position {
                    partition: reader.partition,
                    offset: reader.offset,
                }),
                None => lost = true,
            }
        }
        for (node, positions) in wanted {
            // A second fetch on the same connection would have to wait for the first.
            if !self.is_fetching(node) {
                self.start_fetch(node, positions);
            }
        }
        if lost && !self.refreshing {
            self.start_refresh();
        }
    }

    fn is_fetching(&self, node: NodeId) -> bool {
        self.readers
            .iter()
            .any(|reader| reader.busy && reader.leader == Some(node))
    }

    fn start_fetch(&mut self, node: NodeId, positions: Vec<Position>) {
        let partitions: Vec<u32> = positions.iter().map(|at| at.partition).collect();
        for reader in &mut self.readers {
            reader.busy |= partitions.contains(&reader.partition);
        }
        let addr = self.addrs[&node].clone();
        let idle = self.idle.remove(&node);
        let topic = self.settings.topic.clone();
        let isolation = self.settings.isolation;
        self.work.push(Box::pin(async move {
            let fetched = async {
                let connection = match idle {
                    Some(connection) => connection,
                    None => Connection::open(&addr, TIMEOUT).await?,
                };
                let fetched =
                    fetch::with_log_starts(&connection, &topic, &positions, isolation).await?;
                Ok((connection, fetched))
            };
            ReadOutcome::Fetched {
                node,
                partitions,
                fetched: fetched.await,
            }
        }));
    }

    fn start_refresh(&mut self) {
        self.refreshing = true;
        let addr = self.next_to_ask();
        let topic = self.settings.topic.clone();
        self.work.push(Box::pin(async move {
            tokio::time::sleep(RETRY_PAUSE).await;
            ReadOutcome::Refreshed(admin::metadata(&addr, Some(&[&topic]), TIMEOUT).await)
        }));
    }

    fn take_in(&mut self, done: ReadOutcome) {
        match done {
            ReadOutcome::Refreshed(view) => {
                self.refreshing = false;
                match view {
                    Ok(view) => self.learn(&view),
                    Err(error) => self.trouble(error),
                }
            }
            ReadOutcome::Fetched {
                node,
                partitions,
                fetched,
            } => {
                for reader in &mut self.readers {
                    reader.busy &= !partitions.contains(&reader.partition);
                }
                match fetched {
                    Ok((connection, fetched)) => {
                        for fetched in fetched {
                            self.take_fetched(&connection, fetched);
                        }
                        self.idle.insert(node, connection);
                    }
                    Err(error) => {
                        self.forget_leader(&partitions);
                        self.trouble(error);
                    }
                }
            }
        }
    }

    fn take_fetched(&mut self, connection: &Connection, fetched: FetchedPartition) {
        let partition = fetched.partition;
        let found = self
            .readers
            .iter_mut()
            .find(|reader| reader.partition == partition);
        let Some(reader) = found else { return };
        match fetched.error {
            None => reader.last_success = Instant::now(),
            Some(ErrorCode::OFFSET_OUT_OF_RANGE) if fetched.log_start > reader.offset => {
                let from = reader.offset;
                let to = fetched.log_start;
                reader.offset = to;
                self.pending.push_back(ConsumerEvent::Skipped {
                    partition,
                    from,
                    to,
                });
                return;
            }
            Some(code) => {
                let addr = connection.addr();
                let message = None;
                self.forget_leader(&[partition]);
                return self.trouble(CallError::Broker {
                    addr,
                    code,
                    message,
                });
            }
        }
        reader.offset = fetched.next;
        if self.settings.isolation == Isolation::ReadCommitted {
            // An open transaction may never end.
            reader.end = reader.end.map(|end| end.min(fetched.last_stable));
        } else if !self.has_seen_transactions
            && fetched.batches.iter().any(BatchHeader::is_transactional)
        {
            self.has_seen_transactions = true;
            self.pending.push_back(ConsumerEvent::Transactional);
        }
        let end = reader.end.unwrap_or(i64::MAX);
        let mut records = fetched.records;
        records.retain(|record| record.offset < end);
        if !records.is_empty() {
            self.pending
                .push_back(ConsumerEvent::Records { partition, records });
        }
    }

    fn forget_leader(&mut self, partitions: &[u32]) {
        for reader in &mut self.readers {
            if partitions.contains(&reader.partition) {
                reader.leader = None;
            }
        }
    }

    fn trouble(&mut self, error: CallError) {
        self.last = Some(error.clone());
        self.pending.push_back(ConsumerEvent::Trouble(error));
    }

    fn learn(&mut self, view: &ClusterView) {
        for broker in &view.brokers {
            if let Some(addr) = broker.addr.clone()
                && self.addrs.insert(broker.id, addr.clone()) != Some(addr)
            {
                self.idle.remove(&broker.id);
            }
        }
        for reader in self.readers.iter_mut().filter(|reader| !reader.busy) {
            let leader = view.leader(&self.settings.topic, reader.partition);
            reader.leader = leader.or(reader.leader);
        }
    }
}

fn readers(settings: &ConsumerSettings, view: &ClusterView) -> Result<Vec<Reader>, ConsumeError> {
    let topic = view
        .topic(&settings.topic)
        .filter(|topic| !topic.partitions.is_empty())
        .ok_or_else(|| ConsumeError::NoTopic(settings.topic.clone()))?;
    let wanted = |partition: &u32| settings.partitions.has(*partition);
    let readers: Vec<Reader> = topic
        .partitions
        .iter()
        .map(|partition| partition.index)
        .filter(wanted)
        .map(reader)
        .collect();
    match settings.partitions {
        Partitions::One(partition) if readers.is_empty() => Err(ConsumeError::NoPartition {
            topic: settings.topic.clone(),
            partition,
            partitions: topic.partitions.len(),
        }),
        _ => Ok(readers),
    }
}

fn reader(partition: u32) -> Reader {
    Reader {
        partition,
        offset: 0,
        end: None,
        leader: None,
        busy: false,
        last_success: Instant::now(),
    }
}

#[cfg(test)]
mod tests;

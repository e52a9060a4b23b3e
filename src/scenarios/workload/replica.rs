//! Reads one replica's log with consumer fetches that are sent to that replica.
//!
//! As in Apache Kafka, a follower serves consumers below its own high watermark (KIP-392) and
//! answers `OFFSET_NOT_AVAILABLE` above it. A fetch with that error is repeated.
//!
//! Each replica derives the aborted transactions from its own log. So scenarios with transactions
//! also read each replica with `read_committed`.

use std::ops::Range;
use std::time::Duration;

use chronik_client::consumer::partition_data;
use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::{Connection, ErrorCode};
use chronik_model::NodeId;
use chronik_protocol::records::BatchBuilder;
use chronik_supervisor::wait::{Unmet, unmet};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use tokio::time::Instant;

use super::contents::{Bounds, decode_records, last_stable_lag};
use super::outcome::partition_result;
use super::{RunContext, holds};
use crate::history::{
    ClientId, Event, LogEnd, MIN_VALUE_LEN, Micros, Records, ReplicaRead, StableRead,
    TopicPartition, ValueHeader, ValueId, encode_value, topic_hash,
};

/// A fetch that returns as soon as there is any data.
const FETCH: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::from_millis(20),
    most: FETCH_BYTES,
};
/// A fetch that is sent only for the high watermark in its response.
const SMALL_FETCH: FetchOptions = FetchOptions { most: 1, ..FETCH };
/// The isolation levels of a fetch.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// Pause between two fetches of [`Replica::poll_read_committed`].
const STABLE_EVERY: Duration = Duration::from_millis(20);
/// Timeout of a request. A fetch may return some megabytes on a busy machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The replica of a partition on a node.
#[derive(Debug, Clone, Copy)]
pub struct Replica<'a> {
    pub context: &'a RunContext,
    pub node: NodeId,
    pub topic: &'a str,
    pub partition: TopicPartition,
}

impl Replica<'_> {
    /// Reads a range of offsets. Stops early if no records arrive within `idle_timeout`, or if retention has deleted
    /// the next ones. [`ReplicaRead::unread`] then gives the reason.
    pub async fn read(self, offsets: Range<i64>, idle_timeout: Duration) -> ReplicaRead {
        let reading = ReplicaReadState::new(self, offsets, READ_UNCOMMITTED);
        reading.run(self, idle_timeout).await
    }

    /// Reads this replica's records at the offsets `0..end_offset` with `read_committed`, retrying failed fetches.
    ///
    /// Stops early if no more records arrive within `idle_timeout`, or if retention deletes records before they are
    /// read. The result's `unread` field then gives the reason.
    pub(crate) async fn read_stable(self, end_offset: i64, idle_timeout: Duration) -> StableRead {
        let reading = ReplicaReadState::new(self, 0..end_offset, READ_COMMITTED);
        let read = reading.run(self, idle_timeout).await;
        StableRead {
            node: read.node,
            partition: read.partition,
            sent: read.began,
            answered: read.ended,
            high_watermark: None,
            last_stable_lag: None,
            goal: Some(end_offset),
            unread: read.unread,
            records: read.records,
        }
    }

    /// Polls this replica with `read_committed` fetches, starting at offset 0, until the task is aborted. Records each
    /// successful response in the run's history, and retries failed fetches.
    pub(crate) async fn poll_read_committed(self) {
        let mut reading = ReplicaReadState::new(self, 0..i64::MAX, READ_COMMITTED);
        loop {
            if let Ok(end) = reading.step(self).await {
                self.context.recorder.record(Event::StableRead(StableRead {
                    node: self.node,
                    partition: self.partition,
                    sent: end.sent,
                    answered: end.at,
                    high_watermark: Some(end.end),
                    last_stable_lag: end.last_stable_lag,
                    goal: None,
                    unread: None,
                    records: std::mem::take(&mut reading.found.records),
                }));
            }
            tokio::time::sleep(STABLE_EVERY + self.context.recorder.load_pause()).await;
        }
    }

    /// Reads this replica's high watermark with a single Fetch request at `log_start`, its log start offset. Fails if
    /// the request gets an error or no response.
    pub async fn log_end(self, log_start: i64) -> Result<LogEnd, Unmet> {
        let connection = dial(self.context, self.node).await?;
        let sent = self.context.recorder.now();
        let answer = connection
            .call(
                self.request(log_start, SMALL_FETCH),
                self.context.recorder.extend_timeout(ANSWER_TIMEOUT),
            )
            .await?;
        let data = partition_data(answer, self.topic, self.partition.1)
            .map_err(|code| self.check_fetch_error(log_start, 0, ErrorCode(code)))?;
        Ok(self.end_in(&data, sent))
    }

    /// Checks and describes the error of a fetch at `offset`. `served_end` is the offset up to which the
    /// replica has returned records. Unless records may expire or be lost, the log has all offsets up to
    /// that one, so `OFFSET_OUT_OF_RANGE` fails the run: a real consumer would reset its position.
    fn check_fetch_error(self, offset: i64, served_end: i64, code: ErrorCode) -> Unmet {
        let recorder = &self.context.recorder;
        let may_lack_records = recorder.with_history(|history| {
            let header = &history.header;
            let engine = history.header.engine.as_ref();
            header.minimum.keeps.is_some()
                || engine.is_some_and(|engine| engine.allowed_loss.is_some())
        });
        if code == ErrorCode::OFFSET_OUT_OF_RANGE && offset <= served_end && !may_lack_records {
            let node = self.node;
            let topic = self.topic;
            let index = self.partition.1;
            let why = format!("{node} rejected offset {offset} of {topic}-{index} as out of range");
            recorder.record_failed_check("each replica accepts the offsets of its log", why);
        }
        unmet!("at offset {offset}: {code}")
    }

    fn end_in(self, response: &PartitionData, sent: Micros) -> LogEnd {
        LogEnd {
            sent,
            at: self.context.recorder.now(),
            node: self.node,
            partition: self.partition,
            end: response.high_watermark,
            last_stable_lag: Some(last_stable_lag(response)),
        }
    }

    fn request(&self, offset: i64, options: FetchOptions) -> FetchRequest {
        let partition = self.partition.1;
        fetch_request(self.topic, &[Position { partition, offset }], options)
    }
}

struct ReplicaReadState {
    found: ReplicaRead,
    isolation_level: i8,
    connection: Option<Connection>,
    /// The offset up to which the replica has returned records.
    served_end: i64,
    last: String,
    out_of_range: bool,
}

impl ReplicaReadState {
    fn new(replica: Replica<'_>, offsets: Range<i64>, isolation_level: i8) -> Self {
        let began = replica.context.recorder.now();
        Self {
            found: ReplicaRead {
                node: replica.node,
                partition: replica.partition,
                began,
                ended: began,
                log_start: offsets.start,
                end: offsets.start,
                goal: offsets.end,
                hash: 0,
                unread: None,
                records: Records::default(),
            },
            isolation_level,
            connection: None,
            served_end: 0,
            last: String::from("no fetch was sent"),
            out_of_range: false,
        }
    }

    async fn run(mut self, replica: Replica<'_>, patience: Duration) -> ReplicaRead {
        let mut deadline = Instant::now() + patience;
        while self.found.end < self.found.goal || self.connection.is_none() {
            if Instant::now() > deadline || self.out_of_range {
                self.found.unread = Some(self.last);
                break;
            }
            match self.advance(replica).await {
                Ok(()) => deadline = Instant::now() + patience,
                Err(why) => {
                    self.last = why.to_string();
                    tokio::time::sleep(replica.context.recorder.retry_pause()).await;
                }
            }
        }
        self.found.ended = replica.context.recorder.now();
        self.found
    }

    /// Sends one fetch and records its log end. An error says why it returned no new records.
    async fn advance(&mut self, replica: Replica<'_>) -> Result<(), Unmet> {
        let from = self.found.end;
        let end = self.step(replica).await?;
        let high_watermark = end.end;
        // The probe topic is not in the history.
        if holds(replica.context, replica.partition, replica.node) {
            replica.context.recorder.record(Event::LogEnd(end));
        }
        if self.found.end == from && from < self.found.goal {
            return Err(unmet!(
                "it serves records up to offset {from} only (high watermark {high_watermark})"
            ));
        }
        Ok(())
    }

    /// Sends one fetch and adds its records to those found.
    async fn step(&mut self, replica: Replica<'_>) -> Result<LogEnd, Unmet> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => dial(replica.context, replica.node).await?,
        };
        let from = self.found.end;
        let to = self.found.goal;
        let request = replica.request(from, FETCH);
        let request = request.with_isolation_level(self.isolation_level);
        let sent = replica.context.recorder.now();
        let answer = connection
            .call(
                request,
                replica.context.recorder.extend_timeout(ANSWER_TIMEOUT),
            )
            .await?;
        self.connection = Some(connection);
        let data = partition_data(answer, replica.topic, replica.partition.1).map_err(|code| {
            self.out_of_range = ErrorCode(code) == ErrorCode::OFFSET_OUT_OF_RANGE;
            replica.check_fetch_error(from, self.served_end, ErrorCode(code))
        })?;
        self.found.log_start = data.log_start_offset.max(0);
        let end = replica.end_in(&data, sent);
        let fetched = decode_records(
            data,
            Bounds { from, to },
            replica.context.run,
            self.found.hash,
        );
        self.found.hash = fetched.hash;
        self.found.end = fetched.next;
        if fetched.next > from {
            self.served_end = fetched.next;
        }
        append(&mut self.found.records, &fetched.records);
        Ok(end)
    }
}

fn append(all: &mut Records, more: &Records) {
    for epoch in &more.epochs {
        all.push_epoch(epoch.0, epoch.1);
    }
    for (offset, value) in more.values.iter().flat_map(|run| run.pairs()) {
        all.push(offset, value);
    }
    all.unexpected.extend(&more.unexpected);
}

async fn dial(context: &RunContext, node: NodeId) -> Result<Connection, Unmet> {
    let addr = context
        .brokers
        .get(&node)
        .cloned()
        .ok_or_else(|| unmet!("{node} is not a known broker"))?;
    let dialed = Connection::open(&addr, context.recorder.extend_timeout(ANSWER_TIMEOUT)).await;
    dialed.map_err(Unmet::from)
}

/// Checks that `leader` accepts writes by producing one record to partition 0 of `topic`. Fails if the record is not
/// acked.
///
/// Use a topic that the checker ignores. The write is not in the test history, so the checker would report the record
/// as unexpected.
pub async fn write_probe(context: &RunContext, topic: &str, leader: NodeId) -> Result<(), Unmet> {
    let value_header = ValueHeader {
        run: context.run,
        topic: topic_hash(topic),
        partition: 0,
        producer: ClientId(0),
        value: ValueId(0),
    };
    let mut builder = BatchBuilder::new();
    builder.push(
        now_ms(),
        None,
        Some(&encode_value(&value_header, MIN_VALUE_LEN)),
        &[],
    );
    let request = produce_request(
        topic,
        [(0, builder.build())],
        Acks::All,
        context.recorder.extend_timeout(ANSWER_TIMEOUT),
    );
    let connection = dial(context, leader)
        .await
        .map_err(|error| unmet!("{leader}: {error}"))?;
    let answer = connection
        .call(request, context.recorder.extend_timeout(ANSWER_TIMEOUT))
        .await
        .map_err(|error| unmet!("{leader}: {error}"))?;
    match partition_result(&answer, topic, 0) {
        Some((0, _)) => Ok(()),
        Some((code, _)) => Err(unmet!("{leader}: {}", ErrorCode(code))),
        None => Err(unmet!("the response of {leader} lacks the partition")),
    }
}

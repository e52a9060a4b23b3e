//! Sends one fetch and reads the records of its response.

use std::net::SocketAddr;
use std::time::Duration;

use chronik_protocol::records::{BatchHeader, Record, records, split, verify};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::{AbortedBatches, Isolation, TIMEOUT};
use crate::admin::{Admin, OffsetSpec, topic_name};
use crate::connection::Connection;
use crate::error::{CallError, ClientError, ErrorCode};

/// Maximum bytes of one partition in a fetch response.
pub const FETCH_BYTES: i32 = 4 << 20;
/// Maximum size of a response, as a multiple of the limit for one partition.
const MAX_FULL_PARTITIONS: i32 = 4;
/// A broker may hold a fetch for half a second while there are no new records.
const OPTIONS: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::from_millis(500),
    most: FETCH_BYTES,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub partition: u32,
    /// Offset of the first record to read.
    pub offset: i64,
}

/// One partition of a fetch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedPartition {
    pub partition: u32,
    pub error: Option<ErrorCode>,
    /// Records below this offset are committed, as far as this replica knows.
    pub high_watermark: i64,
    /// The first offset of an open transaction, or else the high watermark.
    pub last_stable: i64,
    pub log_start: i64,
    /// The records from the requested offset on, without control records.
    pub records: Vec<Record>,
    pub next: i64,
    /// The headers of all batches in the response.
    pub batches: Vec<BatchHeader>,
}

/// How long a fetch waits and how much it returns.
#[derive(Debug, Clone, Copy)]
pub struct FetchOptions {
    /// The broker responds once it has this many bytes.
    pub bytes: i32,
    /// Maximum time that the broker waits for `bytes`.
    pub wait: Duration,
    /// Maximum bytes of each partition. The broker may exceed it to return at least one batch.
    pub most: i32,
}

/// Fetches partitions of one topic with one request. Fails if no valid response arrives, or if it has a
/// top-level error code.
pub async fn fetch(
    connection: &Connection,
    topic: &str,
    positions: &[Position],
) -> Result<Vec<FetchedPartition>, CallError> {
    fetch_isolated(connection, topic, positions, Isolation::ReadUncommitted).await
}

/// Like [`fetch`], and looks up the log start offset after `OFFSET_OUT_OF_RANGE`, which brokers send without it.
pub(super) async fn with_log_starts(
    connection: &Connection,
    topic: &str,
    positions: &[Position],
    isolation: Isolation,
) -> Result<Vec<FetchedPartition>, CallError> {
    let mut fetched = fetch_isolated(connection, topic, positions, isolation).await?;
    for part in &mut fetched {
        if part.error == Some(ErrorCode::OFFSET_OUT_OF_RANGE) && part.log_start < 0 {
            let leader = Admin::connect(connection.broker(), TIMEOUT).await?;
            part.log_start = leader
                .list_offset(topic, part.partition, OffsetSpec::Earliest)
                .await?;
        }
    }
    Ok(fetched)
}

async fn fetch_isolated(
    connection: &Connection,
    topic: &str,
    positions: &[Position],
    isolation: Isolation,
) -> Result<Vec<FetchedPartition>, CallError> {
    let request = fetch_request(topic, positions, OPTIONS).with_isolation_level(isolation as i8);
    let answer = connection.call(request, OPTIONS.wait + TIMEOUT).await?;
    ErrorCode::check(answer.error_code).map_err(|code| CallError::Broker {
        addr: connection.addr(),
        code,
        message: None,
    })?;
    let found = answer
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let mut fetched = Vec::with_capacity(positions.len());
    for data in found {
        let at = positions
            .iter()
            .find(|position| position.partition as i32 == data.partition_index)
            .ok_or_else(|| {
                ClientError::malformed(connection.addr(), "a partition that was not requested")
            })?;
        fetched.push(read(connection.addr(), *at, data)?);
    }
    Ok(fetched)
}

/// Builds a consumer's Fetch request, without a session, for the partitions and offsets in `positions`.
pub fn fetch_request(topic: &str, positions: &[Position], options: FetchOptions) -> FetchRequest {
    let partition = |position: &Position| {
        FetchPartition::default()
            .with_partition(position.partition as i32)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(position.offset)
            .with_partition_max_bytes(options.most)
    };
    let topic = FetchTopic::default()
        .with_topic(topic_name(topic))
        .with_partitions(positions.iter().map(partition).collect());
    FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(i32::try_from(options.wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(options.bytes)
        .with_max_bytes(options.most.saturating_mul(MAX_FULL_PARTITIONS))
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Returns the requested partition of a fetch response, or the error code of the partition or of the
/// whole response.
pub fn partition_data(
    response: FetchResponse,
    topic: &str,
    partition: u32,
) -> Result<PartitionData, i16> {
    ErrorCode::check(response.error_code).map_err(|code| code.0)?;
    let topic = response
        .responses
        .into_iter()
        .find(|one| one.topic.as_str() == topic);
    let data = topic
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .find(|data| u32::try_from(data.partition_index) == Ok(partition));
    // Apache Kafka's client treats a response without the partition as this error.
    let data = data.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR.0)?;
    ErrorCode::check(data.error_code).map_err(|code| code.0)?;
    Ok(data)
}

/// The records from `at` on. Brokers return whole batches, so the response may begin earlier.
fn read(
    addr: SocketAddr,
    at: Position,
    data: PartitionData,
) -> Result<FetchedPartition, ClientError> {
    let malformed = |why| ClientError::malformed(addr, why);
    let mut fetched = FetchedPartition {
        partition: at.partition,
        error: ErrorCode::of(data.error_code),
        high_watermark: data.high_watermark,
        // A broker without transactions sends -1.
        last_stable: match data.last_stable_offset {
            ..0 => data.high_watermark,
            offset => offset,
        },
        log_start: data.log_start_offset,
        records: Vec::new(),
        next: at.offset,
        batches: Vec::new(),
    };
    // Brokers list aborted transactions only for `read_committed`.
    let mut aborted = AbortedBatches::new(data.aborted_transactions);
    for batch in split(data.records.unwrap_or_default()).map_err(malformed)? {
        let header = verify(&batch).map_err(malformed)?;
        // The last offset comes from the header, because compaction may have removed the last
        // records.
        fetched.next = fetched.next.max(header.last_offset().saturating_add(1));
        fetched.batches.push(header);
        if !aborted.is_aborted(&batch) && !header.is_control() {
            let wanted = records(&batch).map_err(malformed)?.into_iter();
            fetched
                .records
                .extend(wanted.filter(|record| record.offset >= at.offset));
        }
    }
    Ok(fetched)
}

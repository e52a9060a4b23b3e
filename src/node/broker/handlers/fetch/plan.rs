//! The rules of a fetch as pure functions: size limits, when to respond, and errors.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_model::configs::FETCH_MAX_BYTES;
use chronik_protocol::records::BatchHeader;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::FetchPartition;

use super::super::checks::is_consumer;
use super::PartitionResult;
use crate::partition::{AbortedTransaction, Offsets};

/// The first version that has the replica id in `replica_state` (KIP-903).
const REPLICA_STATE: i16 = 15;

/// What was read from one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FetchPartitionData {
    /// Whole batches.
    pub records: Bytes,
    /// The replica's offsets. All records are between its log start and its high watermark.
    pub offsets: Offsets,
    /// If the client's log diverges (KIP-595): the last common epoch, and its end offset.
    pub diverging: Option<(i32, i64)>,
    /// For `read_committed`: the aborted transactions whose records the client has to skip.
    pub aborted: Option<Vec<AbortedTransaction>>,
}

impl FetchPartitionData {
    /// Creates one partition's part of a Fetch response, from its encoded record batches and its current `offsets`,
    /// such as the high watermark.
    pub(super) fn new(records: Bytes, offsets: Offsets) -> Self {
        Self {
            records,
            offsets,
            diverging: None,
            aborted: None,
        }
    }

    /// Adds the list of aborted transactions to a `read_committed` fetch result, so that the consumer can skip their
    /// records (KIP-98). `aborted_below(end)` must return the aborted transactions that begin before offset `end`, and
    /// `log_start()` the current log start offset.
    ///
    /// Fails with `OffsetOutOfRange` if records at `fetch_offset` were deleted in the meantime, because the list may
    /// then be incomplete.
    pub(super) fn with_aborted_transactions(
        mut self,
        fetch_offset: i64,
        aborted_below: impl FnOnce(i64) -> Vec<AbortedTransaction>,
        log_start: impl FnOnce() -> i64,
    ) -> PartitionResult {
        let end = last_end(&self.records);
        let aborted = end.map_or_default(aborted_below);
        if let Some(length) = length_to_lost_marker(&self.records, &aborted) {
            self.records.truncate(length);
        }
        self.aborted = Some(aborted);
        if log_start() > fetch_offset {
            return Err(ResponseError::OffsetOutOfRange);
        }
        Ok(self)
    }

    /// Whether more records follow that the client may read. If so, the fetch responds at once.
    fn is_cut(&self) -> bool {
        let end = match self.aborted {
            Some(_) => self.offsets.last_stable,
            None => self.offsets.high_watermark,
        };
        last_end(&self.records).is_some_and(|last| last < end)
    }
}

fn headers(mut records: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(records).ok()?;
        records = records.get(header.size()..).unwrap_or_default();
        Some(header)
    })
}

/// The offset after the last batch.
fn last_end(records: &[u8]) -> Option<i64> {
    Some(headers(records).last()?.last_offset() + 1)
}

/// The bytes of `records` up to the end of the empty batch that replaces an abort marker, if a damaged block
/// held one. The response has to end there: a consumer skips a producer's records until it sees the marker,
/// or until the next response.
fn length_to_lost_marker(records: &[u8], aborted: &[AbortedTransaction]) -> Option<usize> {
    let mut markers: BTreeSet<i64> = aborted.iter().map(|one| one.last_offset).collect();
    let mut length = 0;
    for header in headers(records) {
        length += header.size();
        if header.is_control() {
            markers.remove(&header.base_offset);
        }
        if *markers.first()? <= header.last_offset() {
            return Some(length);
        }
    }
    None
}

/// Whether a Fetch request comes from a consumer rather than a follower. A consumer sends a negative replica id.
pub(super) fn is_from_consumer(version: i16, request: &FetchRequest) -> bool {
    is_consumer(match version {
        REPLICA_STATE.. => request.replica_state.replica_id,
        _ => request.replica_id,
    })
}

/// Checks whether a fetching client's log has diverged from this replica's (KIP-595). If so, returns the last common
/// leader epoch and its end offset; otherwise `None`.
///
/// `end_of_epoch` must return this replica's newest epoch up to `requested.last_fetched_epoch`, and that epoch's end
/// offset, or -1 if it is unknown. An unknown end offset makes the check fail with `OffsetOutOfRange`.
pub(super) fn diverging_epoch(
    requested: &FetchPartition,
    end_of_epoch: impl FnOnce() -> (i32, i64),
) -> Result<Option<(i32, i64)>, ResponseError> {
    if requested.last_fetched_epoch < 0 {
        return Ok(None);
    }
    match end_of_epoch() {
        (_, ..0) => Err(ResponseError::OffsetOutOfRange),
        (epoch, end) if epoch < requested.last_fetched_epoch || end < requested.fetch_offset => {
            Ok(Some((epoch, end)))
        }
        _ => Ok(None),
    }
}

/// Whether the broker can answer a Fetch request now, instead of waiting for more records. True if `results` has at
/// least the requested `min_bytes`, or has no partitions.
///
/// Also true if waiting would not help: a partition has an error, has diverged from the client's leader epoch, or has
/// more records than were read.
pub(super) fn is_complete(request: &FetchRequest, results: &[PartitionResult]) -> bool {
    let wanted = usize::try_from(request.min_bytes)
        .unwrap_or(0)
        .min(response_limit(request));
    let mut bytes = 0;
    for result in results {
        match result {
            Err(_) => return true,
            Ok(read) if read.diverging.is_some() => return true,
            Ok(read) => bytes += read.records.len(),
        }
    }
    results.is_empty()
        || bytes >= wanted
        || results.iter().flatten().any(FetchPartitionData::is_cut)
}

/// The total size of the records in the successful results, in bytes.
pub(super) fn record_bytes(results: &[PartitionResult]) -> usize {
    results
        .iter()
        .flatten()
        .map(|data| data.records.len())
        .sum()
}

/// Updates a waiting Fetch request so that it does not read the records in `results` again. Moves its fetch offsets
/// past them, and reduces `min_bytes` by their size.
pub(super) fn advance_past(request: &mut FetchRequest, results: &[PartitionResult]) {
    let wanted = request.min_bytes.min(response_limit(request) as i32);
    request.min_bytes = wanted - record_bytes(results) as i32;
    let topics = request.topics.iter_mut();
    for (requested, result) in topics.flat_map(|topic| &mut topic.partitions).zip(results) {
        if let Some(end) = result
            .as_ref()
            .ok()
            .and_then(|data| last_end(&data.records))
        {
            requested.fetch_offset = end;
            requested.last_fetched_epoch = -1;
        }
    }
}

/// The maximum bytes of records in a Fetch response: the request's `max_bytes`, capped at [`FETCH_MAX_BYTES`]. The
/// first batch may exceed this limit, so that a large batch cannot block a consumer.
pub(super) fn response_limit(request: &FetchRequest) -> usize {
    usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(FETCH_MAX_BYTES)
}

/// Divides the size limit of a response among its partitions, in the order of the request.
///
/// The first batch of a response is always complete, however large, so that a consumer always makes
/// progress (KIP-74). If the first batch of a later partition does not fit, it is left for another
/// fetch.
#[derive(Debug)]
pub(super) struct FetchBudget {
    left: usize,
    is_first: bool,
}

impl FetchBudget {
    /// A budget of `limit` bytes of records for one fetch response.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            left: limit,
            is_first: true,
        }
    }

    /// How many bytes to read from a partition; `None` if the response has no space left.
    pub(super) fn limit(&self, partition_max_bytes: i32) -> Option<usize> {
        let limit = self.room(partition_max_bytes);
        (self.is_first || limit > 0).then_some(limit)
    }

    /// Returns `records` if they fit in both the remaining budget and `partition_max_bytes`, and subtracts their size
    /// from the budget. Otherwise returns empty bytes. The first records of a Fetch response are accepted at any size,
    /// so that a large batch cannot block a consumer.
    pub(super) fn accept(&mut self, records: Bytes, partition_max_bytes: i32) -> Bytes {
        if records.is_empty() {
            return records;
        }
        if !self.is_first && records.len() > self.room(partition_max_bytes) {
            // The response is full. Each further partition would read a batch, most likely in vain.
            if records.len() > self.left {
                self.left = 0;
            }
            return Bytes::new();
        }
        self.is_first = false;
        self.left = self.left.saturating_sub(records.len());
        records
    }

    fn room(&self, partition_max_bytes: i32) -> usize {
        usize::try_from(partition_max_bytes)
            .unwrap_or(0)
            .min(self.left)
    }
}

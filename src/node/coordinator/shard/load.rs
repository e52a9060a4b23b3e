//! Reads the log: each committed record while another node leads, the rest after an election, and
//! single ranges after an append that failed but whose records may be stored.

use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::records::{BatchHeader, Marker, Record, records, split};
use kafka_protocol::ResponseError;

use super::{CoordinatorShard, StateLog, now};
use crate::coordinator::{LoggedRecord, ReplayMode, StateMachine, limits};

/// A coordinator that follows the log and serves no requests yet.
pub(crate) struct StandbyCoordinator<M> {
    pub coordinator: M,
    /// Offset after the last record read.
    pub next: i64,
    /// The log's `tombstones_upto` when the first record was read.
    tombstones_upto: i64,
}

impl<M: StateMachine, L: StateLog> CoordinatorShard<M, L> {
    /// Creates a coordinator with empty state that serves no requests yet. The caller rebuilds the state by replaying
    /// the coordinator's log (a partition of `__consumer_offsets` or `__transaction_state`) from the start.
    pub(crate) fn new_standby(&self) -> StandbyCoordinator<M> {
        let offsets = self.log.offsets();
        StandbyCoordinator {
            coordinator: (self.create)(),
            next: offsets.log_start,
            tombstones_upto: offsets.tombstones_upto,
        }
    }

    /// Brings a standby coordinator up to date by replaying the log up to the high watermark. Fails if the log cannot
    /// be read or a batch cannot be decoded.
    pub(crate) async fn replay_new_records(
        &self,
        standby: &mut StandbyCoordinator<M>,
    ) -> Result<(), ResponseError> {
        while standby.next < self.log.offsets().high_watermark {
            let chunk = self.read(standby.next).await?;
            let tombstones_upto = self.log.offsets().tombstones_upto;
            if tombstones_upto > standby.next.max(standby.tombstones_upto) {
                // Compaction may have removed tombstones and markers that were not read yet.
                *standby = self.new_standby();
                continue;
            }
            replay(&mut standby.coordinator, &chunk, ReplayMode::Load)?;
            standby.next = chunk.offsets.end;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Reads the committed batches at `offsets` from the coordinator's log. The coordinator's in-memory state is
    /// neither locked nor changed. Fails if the log cannot be read at these offsets.
    pub(crate) async fn read_all(&self, offsets: Range<i64>) -> Result<Vec<Chunk>, ResponseError> {
        let mut chunks = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end {
            let chunk = self.read(next).await?;
            next = chunk.offsets.end;
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    async fn read(&self, from: i64) -> Result<Chunk, ResponseError> {
        let batches = split(self.log.read(from, limits::LOAD_CHUNK).await?);
        let batches = batches.map_err(|error| error.code())?;
        // `from` is below the high watermark, so an empty result is a storage error.
        let last = batches.last().ok_or(ResponseError::KafkaStorageError)?;
        let last = BatchHeader::parse(last).map_err(|error| error.code())?;
        Ok(Chunk {
            offsets: from..last.last_offset() + 1,
            batches,
        })
    }
}

/// Batches of the log. The first one may begin before the requested offsets.
pub(crate) struct Chunk {
    offsets: Range<i64>,
    batches: Vec<Bytes>,
}

/// Updates a running coordinator's state with the batches in its log that it has not applied yet, such as transaction
/// markers. Fails if a batch cannot be decoded.
pub(super) fn catch_up(
    coordinator: &mut impl StateMachine,
    missed_batches: &[Chunk],
) -> Result<(), ResponseError> {
    missed_batches
        .iter()
        .try_for_each(|chunk| replay(coordinator, chunk, ReplayMode::CatchUp))
}

fn replay(
    coordinator: &mut impl StateMachine,
    chunk: &Chunk,
    mode: ReplayMode,
) -> Result<(), ResponseError> {
    for batch in &chunk.batches {
        let header = BatchHeader::parse(batch).map_err(|error| error.code())?;
        if header.last_offset() < chunk.offsets.start {
            continue;
        }
        if header.is_control() {
            let marker = Marker::parse(batch).map_err(|error| error.code())?;
            if let Some(marker) = marker {
                coordinator.end_transaction(marker.producer_id, marker.result);
            }
            continue;
        }
        let transaction = header.is_transactional().then_some(header.producer_id);
        let records = records(batch).map_err(|error| error.code())?;
        for record in records
            .iter()
            .filter(|record| record.offset >= chunk.offsets.start)
        {
            replay_record(coordinator, record, transaction, mode);
        }
    }
    Ok(())
}

/// Applies one record. An unreadable record is logged and skipped: its key loses its last change,
/// but an error would make the whole partition unavailable.
fn replay_record<M: StateMachine>(
    coordinator: &mut M,
    record: &Record,
    transaction: Option<i64>,
    mode: ReplayMode,
) {
    let Some(key) = &record.key else {
        return;
    };
    let logged = LoggedRecord {
        offset: record.offset,
        key,
        value: record.value.as_ref(),
        transaction,
    };
    if let Err(error) = coordinator.replay(logged, mode, now()) {
        let offset = record.offset;
        tracing::error!(offset, %error, "the coordinator of {} skipped a record that it cannot read", M::CONTENT);
    }
}

//! The planted bugs of Produce and Fetch that need to know a partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use chronik_model::Bug;
use chronik_platform::host::ProcessLocal;
use chronik_protocol::records::{self, BatchHeader};
use kafka_protocol::ResponseError;

use crate::cluster::Cluster;
use crate::partition::{Appended, Isolation, Partition, ServingRole};
use crate::planted_bugs::records::{
    should_corrupt, with_wrong_value, without_last_record, without_producer,
};
use crate::planted_bugs::{
    FIRST_UNKNOWN_ID, TriggerCounter, is_newly_elected, is_restarted, planted,
};

/// Returns the partition to append to and the batch to append. Both are as requested, unless the planted bug
/// `last-record-dropped`, `value-corrupted` or `wrong-partition` changes them.
pub(super) fn corrupt_append(
    cluster: &Cluster,
    requested: Arc<Partition>,
    batch: Bytes,
) -> (Arc<Partition>, Bytes) {
    if planted(Bug::LastRecordDropped) && should_corrupt(&batch) {
        return (requested, without_last_record(&batch).unwrap_or(batch));
    }
    if planted(Bug::ValueCorrupted) && should_corrupt(&batch) {
        return (requested, with_wrong_value(&batch).unwrap_or(batch));
    }
    if planted(Bug::WrongPartition)
        && let Some(other) = another_led(cluster, &requested)
        && should_corrupt(&batch)
    {
        return (other, without_producer(&batch));
    }
    (requested, batch)
}

/// Returns the error with which a leader wrongly rejects `batch` when a planted bug is enabled. These bugs are
/// `unknown-id-after-restart`, `ack-as-duplicate` and `late-for-idempotent`. Returns `None` if none applies.
pub(super) fn planted_error(partition: &Partition, batch: &[u8]) -> Option<ResponseError> {
    if planted(Bug::UnknownIdAfterRestart)
        && BatchHeader::parse(batch).is_ok_and(|header| header.producer_id >= FIRST_UNKNOWN_ID)
    {
        return Some(ResponseError::UnknownProducerId);
    }
    if !planted(Bug::AckAsDuplicate) && !planted(Bug::LateForIdempotent) {
        return None;
    }
    match partition.serving_role() {
        _ if !is_idempotent(batch) => None,
        ServingRole::Leader { epoch: 2.. } if planted(Bug::AckAsDuplicate) => {
            Some(ResponseError::DuplicateSequenceNumber)
        }
        ServingRole::Leader { epoch } if is_newly_elected(partition.group(), epoch as u64) => {
            Some(ResponseError::NotLeaderOrFollower)
        }
        _ => None,
    }
}

/// Implements the planted bug `plain-batch-stored-twice`, which duplicates some non-idempotent batches. Returns a copy
/// of `batch` for the caller to append, or `None` if the bug is disabled or spares this batch.
pub(super) fn second_copy(batch: &Bytes) -> Option<Bytes> {
    let is_due =
        planted(Bug::PlainBatchStoredTwice) && !is_idempotent(batch) && should_corrupt(batch);
    is_due.then(|| batch.clone())
}

fn is_idempotent(batch: &[u8]) -> bool {
    BatchHeader::parse(batch).is_ok_and(|header| header.producer_id >= 0)
}

/// Returns the batches for a fetch response: unchanged, unless the planted bug `fetch-skips-a-batch`,
/// `fetch-repeats-a-batch` or `torn-read` drops or repeats one.
pub(super) fn corrupt_fetch(batches: Bytes, isolation: Isolation) -> Bytes {
    static ANSWERS: ProcessLocal<TriggerCounter> = ProcessLocal::new(TriggerCounter::default);
    let tears = planted(Bug::TornRead) && isolation == Isolation::ReadCommitted && !is_restarted();
    if !planted(Bug::FetchSkipsABatch) && !planted(Bug::FetchRepeatsABatch) && !tears {
        return batches;
    }
    let mut kept = records::split(batches.clone()).unwrap_or_default();
    if kept.len() < 2 || !ANSWERS.count_event(if tears { 10 } else { 3 }) {
        return batches;
    }
    if planted(Bug::FetchRepeatsABatch) {
        kept.push(kept[0].clone());
    } else {
        kept.remove(usize::from(!tears));
    }
    kept.concat().into()
}

/// Returns another partition that this node leads, if possible one of the same topic.
fn another_led(cluster: &Cluster, requested: &Partition) -> Option<Arc<Partition>> {
    let led = cluster.local_replicas().into_iter().filter(|other| {
        let leads = matches!(other.serving_role(), ServingRole::Leader { .. });
        leads && other.group() != requested.group() && !other.topic().starts_with("__")
    });
    led.max_by_key(|other| other.topic() == requested.topic())
}

/// Whether a planted bug makes this fetch return no records.
///
/// With `passive-followers`, followers never return records. With `consumers-starve`, leaders return none from leader
/// epoch 2 on. The latter bug spares fetches with a `min_bytes` of at most 1, which scenarios use to verify the logs.
pub(super) fn withholds_records(serving: ServingRole, min_bytes: i32) -> bool {
    match serving {
        ServingRole::Leader { epoch } => {
            planted(Bug::ConsumersStarve) && min_bytes > 1 && epoch >= 2
        }
        ServingRole::Follower { .. } => planted(Bug::PassiveFollowers),
    }
}

/// Whether the planted bug `out-of-range-once` rejects this fetch with `OffsetOutOfRange`. That happens only on a
/// follower, and at most once per process.
pub(super) fn rejects_offset(role: ServingRole, max_bytes: i32) -> bool {
    static HAS_REJECTED: ProcessLocal<AtomicBool> = ProcessLocal::new(AtomicBool::default);
    planted(Bug::OutOfRangeOnce)
        && matches!(role, ServingRole::Follower { .. })
        && max_bytes > 1
        && !HAS_REJECTED.swap(true, Ordering::Relaxed)
}

/// Returns the offsets to report in a Produce response, which are normally `appended` unchanged. If the deliberate test
/// bug `offset-off-by-one-after-restart` is enabled, a restarted node adds 1 to the base offset.
pub(super) fn reported_offsets(appended: Appended) -> Appended {
    let off = planted(Bug::OffsetOffByOneAfterRestart) && is_restarted();
    Appended {
        base_offset: appended.base_offset + i64::from(off),
        ..appended
    }
}

//! The traffic by which each known defect shows. A signature must not match a mistake of the service.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_supervisor::traffic::{Resumption, SentBatch};
use chronik_supervisor::{FaultApi, ServiceFault};
use kafka_protocol::ResponseError;

use super::client_traffic::{ClientTraffic, RECONNECT_TIMEOUT, error_of};
use crate::checks::disturbances::disturbances;
use crate::finding::FindingKind;
use crate::outcome::BatchState;
use crate::report::format::{format_count, format_seconds};

/// Clients repeat a request within a second. One that has not done so after this time has dropped it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// librdkafka resets its position within this time after a rebalance. A service that seeks because its own query for the
/// committed offsets has timed out usually does so later.
const RESET_DELAY: Duration = Duration::from_secs(2);
/// A service that exits this often in a row does not recover.
const REPEATED_EXITS: usize = 2;
/// librdkafka fails to rebuild a batch only if it wakes up between the retry times of the first and the last record. Those
/// differ by well under a microsecond for each record, so the exit after a smaller batch has another cause.
const MIN_LARGE_BATCH: u32 = 50;
const TRANSACTION_REQUESTS: [FaultApi; 5] = [
    FaultApi::InitProducerId,
    FaultApi::AddPartitionsToTxn,
    FaultApi::AddOffsetsToTxn,
    FaultApi::TxnOffsetCommit,
    FaultApi::EndTxn,
];
/// The keys of an abort marker and of a commit marker.
const MARKER_KEYS: [&str; 2] = ["\0\0\0\0", "\0\0\0\u{1}"];

pub(super) struct SignatureMatch {
    pub at: Duration,
    /// Describes the traffic for the user.
    pub text: String,
}

impl SignatureMatch {
    fn new(at: Duration, event: &str) -> Self {
        Self {
            at,
            text: format!("at {}, {event}", format_seconds(at)),
        }
    }
}

fn describe_reuse(batch: &SentBatch) -> SignatureMatch {
    let event = format!(
        "new records for {} had the sequence number {} of earlier ones",
        batch.partition, batch.sequence
    );
    SignatureMatch::new(batch.sent, &event)
}

/// The resumptions at which the client has applied `auto.offset.reset` after an error of OffsetFetch.
fn resets_after_error<'a>(own: &ClientTraffic<'a>) -> impl Iterator<Item = &'a Resumption> {
    own.traffic().resumptions.iter().filter(|resumption| {
        resumption.client == own.index && resumption.follows_error && resumption.has_jumped()
    })
}

fn describe_reset(reset: &Resumption) -> SignatureMatch {
    let event = format!(
        "its OffsetFetch had failed, and it read {} from offset {} instead of the committed offset {}",
        reset.partition, reset.position, reset.committed
    );
    SignatureMatch::new(reset.at, &event)
}

pub(super) fn resets_after_offset_fetch_error(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    resets_after_error(own).next().map(describe_reset)
}

/// The client must have waited for its offsets since an earlier rebalance. After a single rebalance, the service itself has
/// chosen the position.
pub(super) fn resets_during_open_transaction(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let last_unstable = own.traffic().offsets_unstable_at?;
    let is_defect = |reset: &&Resumption| {
        let waiting = own.last_fetch_before(&reset.partition, reset.at)..=reset.at;
        let just_before = reset.at.saturating_sub(RESET_DELAY)..=reset.at;
        let mut rebalances = own.rebalances().filter(|at| waiting.contains(at));
        let has_new_assignment =
            rebalances.next().is_some() && rebalances.any(|at| just_before.contains(&at));
        // UNSTABLE_OFFSET_COMMIT is the only error of OffsetFetch that does not count as a refusal.
        let has_other_error = own
            .refusals(FaultApi::OffsetFetch)
            .any(|refusal| just_before.contains(&refusal.at));
        has_new_assignment && !has_other_error && last_unstable >= *just_before.start()
    };
    resets_after_error(own).find(is_defect).map(describe_reset)
}

pub(super) fn abandons_offset_fetch(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let moved_errors = [
        ResponseError::NotCoordinator,
        ResponseError::CoordinatorNotAvailable,
    ];
    let refusal = own.refusals(FaultApi::OffsetFetch).rfind(|refusal| {
        moved_errors
            .iter()
            .any(|error| error.code() == refusal.code)
    })?;
    let has_asked_again = own.has_succeeded_since(FaultApi::OffsetFetch, refusal.at)
        || own
            .refusals(FaultApi::OffsetFetch)
            .any(|later| later.at > refusal.at);
    // The consumers of a service often share their client id, so a later request may be that of another consumer.
    let lacks_offsets = !has_asked_again || own.has_left_out_partition_since(refusal.at);
    let is_abandoned = own.has_succeeded_since(FaultApi::FindCoordinator, refusal.at)
        && lacks_offsets
        && own.is_stalled(refusal.at, RETRY_TIMEOUT);
    let event = format!(
        "its OffsetFetch got {}; it found the coordinator again, but did not repeat the request",
        ErrorCode(refusal.code).name()
    );
    is_abandoned.then(|| SignatureMatch::new(refusal.at, &event))
}

pub(super) fn keeps_dead_coordinator(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let exit = own.stall_after_coordinator_exit()?;
    (!own.has_succeeded_since(FaultApi::FindCoordinator, exit)).then(|| {
        SignatureMatch::new(
            exit,
            "its coordinator went down, and it has not asked for another one since",
        )
    })
}

pub(super) fn drops_request_for_new_coordinator(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let exit = own.stall_after_coordinator_exit()?;
    let found = own
        .client()
        .last_success
        .get(&FaultApi::FindCoordinator)?
        .at;
    let has_result = TRANSACTION_REQUESTS
        .iter()
        .any(|api| own.has_result_since(*api, found));
    let event = "its coordinator went down; it found the next one, but completed no request there";
    (found > exit && !has_result).then(|| SignatureMatch::new(exit, event))
}

/// One call of the library sends both requests, so a service cannot stall between them by itself. The library loses its
/// coordinator if that node exits, but also if all connections are reset.
pub(super) fn never_sends_transaction_offsets(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let added = own
        .client()
        .last_success
        .get(&FaultApi::AddOffsetsToTxn)?
        .at;
    let faults_ended = disturbances(own.traffic())
        .map(|excused| excused.end)
        .max()?;
    let silence = faults_ended.saturating_sub(added) + RECONNECT_TIMEOUT;
    let is_hung = own.is_stalled(added, silence) && !has_call_returned(own, added);
    let event = "its AddOffsetsToTxn succeeded, but no TxnOffsetCommit was completed";
    is_hung.then(|| SignatureMatch::new(added, event))
}

/// Whether the call that sent AddOffsetsToTxn at the time `added` has returned. It also returns without a TxnOffsetCommit
/// if a batch of its transaction has failed.
fn has_call_returned(own: &ClientTraffic<'_>, added: Duration) -> bool {
    let transaction_began = [FaultApi::InitProducerId, FaultApi::EndTxn]
        .iter()
        .filter_map(|api| own.client().last_success.get(api))
        .map(|success| success.at)
        .max();
    own.has_result_since(FaultApi::TxnOffsetCommit, added)
        || own.has_result_since(FaultApi::EndTxn, added)
        || own.has_final_error_since(FaultApi::Produce, transaction_began.unwrap_or_default())
}

pub(super) fn forgets_batch_after_epoch_bump(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let fenced = own
        .batches()
        .rfind(|batch| error_of(batch) == Some(ResponseError::InvalidProducerEpoch))?;
    let mut last_batches = BTreeMap::new();
    for batch in own.batches() {
        last_batches.insert(&batch.partition, batch);
    }
    let forgotten = last_batches.into_values().find(|batch| {
        batch.producer == fenced.producer
            && error_of(batch).is_some_and(|error| error.is_retriable())
    })?;
    let is_hung = own.has_succeeded_since(FaultApi::InitProducerId, fenced.ended)
        && own.is_stalled(fenced.ended, RECONNECT_TIMEOUT);
    let event = format!(
        "it got INVALID_PRODUCER_EPOCH and raised its epoch, but never repeated a batch for {}",
        forgotten.partition
    );
    is_hung.then(|| SignatureMatch::new(fenced.ended, &event))
}

pub(super) fn is_silent_after_sync(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let synced = own.client().last_success.get(&FaultApi::SyncGroup)?.at;
    let is_silent = [
        FaultApi::Heartbeat,
        FaultApi::OffsetFetch,
        FaultApi::LeaveGroup,
    ]
    .into_iter()
    .all(|api| {
        !own.has_succeeded_since(api, synced)
            && own.refusals(api).all(|refusal| refusal.at < synced)
    });
    (is_silent && own.is_stalled(synced, RECONNECT_TIMEOUT)).then(|| {
        SignatureMatch::new(
            synced,
            "it got its assignment, and has sent no heartbeat and no OffsetFetch since",
        )
    })
}

pub(super) fn reuses_sequence(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    own.reused_sequences().next().map(describe_reuse)
}

pub(super) fn reuses_sequence_after_stale_metadata(
    own: &ClientTraffic<'_>,
) -> Option<SignatureMatch> {
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    let stale = own
        .refusals(FaultApi::Metadata)
        .find(|refusal| refusal.code == unknown)?;
    own.reused_sequences()
        .find(|batch| batch.sequence == 0 && batch.sent > stale.at)
        .map(describe_reuse)
}

pub(super) fn exits_instead_of_retry(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let is_repeated = |failed: &SentBatch| {
        own.batches().any(|later| {
            later.sent > failed.sent
                && later.producer == failed.producer
                && later.partition == failed.partition
        })
    };
    let is_followed_by_exit = |failed: &SentBatch| {
        let mut exits = own.ends(&[ServiceFault::Exit]);
        exits.any(|exit| (failed.ended..failed.ended + RETRY_TIMEOUT).contains(&exit))
    };
    let has_other_error = |failed: &SentBatch| {
        own.batches()
            .filter(|other| other.producer == failed.producer)
            .filter_map(error_of)
            .any(|error| !error.is_retriable() && error != ResponseError::OutOfOrderSequenceNumber)
    };
    // After an error of Metadata, the library fails its waiting records, and a correct service may exit for that.
    let meets_metadata_error = |failed: &SentBatch| {
        own.refusals(FaultApi::Metadata)
            .any(|error| error.at.abs_diff(failed.ended) < RETRY_TIMEOUT)
    };
    let dropped = own
        .batches()
        .filter(|batch| batch.idempotent && batch.records >= MIN_LARGE_BATCH)
        .filter(|batch| error_of(batch).is_some_and(|error| error.is_retriable()))
        .rfind(|batch| {
            is_followed_by_exit(batch)
                && !is_repeated(batch)
                && !has_other_error(batch)
                && !meets_metadata_error(batch)
        })?;
    let event = format!(
        "a batch of {} for {} got a retriable error, and the service exited without a retry",
        format_count(dropped.records.into(), "record"),
        dropped.partition
    );
    Some(SignatureMatch::new(dropped.ended, &event))
}

pub(super) fn commits_before_split_batch(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let commits = &own.traffic().commits;
    let mut too_large = own.batches().filter(|batch| {
        error_of(batch) == Some(ResponseError::MessageTooLarge) && !batch.transactional
    });
    let has_early_commit = own.findings.iter().any(|finding| {
        [FindingKind::MissingOutput, FindingKind::EarlyCommit].contains(&finding.kind)
    });
    let commit = too_large.find_map(|failed| {
        let commit = commits.iter().find(|commit| commit.at > failed.ended)?;
        let is_acked_before = own.batches().any(|later| {
            later.partition == failed.partition
                && later.acked_offset().is_some()
                && (failed.ended..commit.at).contains(&later.ended)
        });
        (!is_acked_before).then_some(commit)
    })?;
    has_early_commit.then(|| {
        SignatureMatch::new(commit.at, "it committed offsets, although no part of a batch that had got MESSAGE_TOO_LARGE was acknowledged yet")
    })
}

/// The times at which the client has fetched the end of an aborted batch.
fn fetches_of_aborted_records<'a>(
    own: &'a ClientTraffic<'_>,
) -> impl DoubleEndedIterator<Item = Duration> + 'a {
    let fetches = own
        .traffic()
        .fetches
        .iter()
        .filter(|fetch| fetch.client == own.index);
    fetches
        .filter(|fetch| {
            let mut batches = own
                .recording
                .topics
                .logs
                .get(&fetch.partition)
                .into_iter()
                .flat_map(|log| &log.batches);
            // The marker follows the last aborted batch.
            batches.any(|batch| {
                batch.state == BatchState::Aborted && fetch.offsets.contains(&batch.end())
            })
        })
        .map(|fetch| fetch.at)
}

pub(super) fn exits_while_skipping_aborted_records(
    own: &ClientTraffic<'_>,
) -> Option<SignatureMatch> {
    exits_at_abort_marker(own).filter(|_| own.client().reads_committed)
}

/// A service that is given a marker as a record copies it, or cannot parse it.
pub(super) fn returns_marker(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    copies_marker(own).or_else(|| exits_at_abort_marker(own))
}

fn exits_at_abort_marker(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let first = fetches_of_aborted_records(own).next()?;
    let is_after_marker = |exit: &Duration| {
        fetches_of_aborted_records(own).any(|fetch| (fetch..fetch + RETRY_TIMEOUT).contains(exit))
    };
    let exits = own
        .ends(&[ServiceFault::Exit])
        .filter(is_after_marker)
        .count();
    let is_waiting = own
        .findings
        .iter()
        .any(|finding| finding.kind == FindingKind::Pending);
    (exits >= REPEATED_EXITS && is_waiting).then(|| {
        SignatureMatch::new(
            first,
            "it fetched an abort marker, and the service has exited after each such fetch",
        )
    })
}

pub(super) fn returns_aborted_records(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let has_output = own.findings.iter().any(|finding| {
        [FindingKind::AbortedInput, FindingKind::UnexpectedOutput].contains(&finding.kind)
    });
    if !own.client().reads_committed || !has_output {
        return None;
    }
    let fetch = fetches_of_aborted_records(own).next()?;
    Some(SignatureMatch::new(
        fetch,
        "it fetched aborted records with read_committed, and the service wrote outputs for them",
    ))
}

fn copies_marker(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let recording = own.recording;
    let has_copy = recording.topics.logs.iter().any(|(partition, log)| {
        let mut records = log.batches.iter().flat_map(|batch| &batch.records);
        records.any(|record| {
            record
                .key
                .as_deref()
                .is_some_and(|key| MARKER_KEYS.contains(&key))
                && recording.topics.counts(partition, record.offset)
        })
    });
    if !has_copy {
        return None;
    }
    let fetch = fetches_of_aborted_records(own).next()?;
    Some(SignatureMatch::new(
        fetch,
        "it fetched an abort marker, and the service wrote an output with the key of that marker",
    ))
}

pub(super) fn is_fenced_at_each_start(own: &ClientTraffic<'_>) -> Option<SignatureMatch> {
    let fenced: Vec<_> = own
        .refusals(FaultApi::InitProducerId)
        .filter(|refusal| refusal.code == ResponseError::ProducerFenced.code())
        .filter(|refusal| !own.has_succeeded_since(FaultApi::InitProducerId, refusal.at))
        .collect();
    let first = fenced.first()?.at;
    let exits = own
        .ends(&[ServiceFault::Exit])
        .filter(|exit| *exit > first)
        .count();
    (exits >= REPEATED_EXITS && fenced.len() >= REPEATED_EXITS).then(|| {
        SignatureMatch::new(
            first,
            "the InitProducerId of a new process got PRODUCER_FENCED, and so did each later one",
        )
    })
}

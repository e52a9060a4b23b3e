//! A record that was sent without an ack must be stored, or be sent again.
//!
//! A client that was killed had no chance to retry. A service may build an output again with other bytes, so for the
//! output of a rule, the rule decides.

use std::time::Duration;

use chronik_model::defaults::STUCK_AFTER;
use chronik_supervisor::traffic::Traffic;

use super::disturbances::disturbances;
use super::non_empty;
use super::problem::{BatchPart, ClientProblem};
use super::producer::{Producer, StoredRecords};
use crate::Recording;
use crate::finding::FindingKind;

/// Reports the records that `producer` sent, but that were neither acked nor found in the log.
///
/// Returns `[missing, undecided]`: the records that never reached the log, and those that may have been stored and
/// later deleted. An element is `None` if there are no such records.
pub(super) fn check<'a>(
    producer: &Producer<'a>,
    stored_records: &StoredRecords<'_>,
    recording: &Recording,
) -> [Option<ClientProblem<'a>>; 2] {
    let mut absent = producer.last_attempts(|digest| !stored_records.acked.contains_key(digest));
    absent.retain(|part| {
        !producer.was_killed_after(part.batch) && !recording.is_output(&part.batch.partition)
    });
    if recording.options.allowed.contains(&FindingKind::Denied) {
        absent.retain(|part| !part.batch.was_denied());
    }
    let (missing, mut undecided): (Vec<_>, _) = absent
        .into_iter()
        .partition(|part| producer.has_full_log(&part.batch.partition));
    undecided.retain(|part| !producer.was_acked_later(part.batch));
    // If missing records are allowed, the verdict does not wait for their retry.
    let is_allowed = recording.options.allowed.contains(&FindingKind::Unacked);
    let may_retry = !is_allowed && may_still_retry(producer.traffic, &missing);
    // A command that exits with 0 claims to have finished its sends.
    let is_unfinished = recording
        .options
        .interrupted_with
        .is_some_and(|code| code != 0);
    let problem = if is_unfinished {
        ClientProblem::InterruptedBeforeRetry
    } else if may_retry {
        ClientProblem::MayBeRetried
    } else {
        ClientProblem::Unacked
    };
    [
        non_empty(missing).map(problem),
        non_empty(undecided).map(ClientProblem::UnackedOrRemoved),
    ]
}

/// Whether a fault that still lasts may keep a connected producer from its retry. A broker that stays down is no excuse
/// once the others have taken over, and the producer has had [`STUCK_AFTER`] to find them.
fn may_still_retry(traffic: &Traffic, missing: &[BatchPart<'_>]) -> bool {
    let has_fault = traffic.faults.iter().any(|fault| fault.ended.is_none());
    let excused_until = disturbances(traffic)
        .map(|disturbance| disturbance.end)
        .chain(missing.iter().map(|part| part.batch.ended))
        .fold(Duration::ZERO, Duration::max);
    // With `acks=0`, a producer never learns that a retry is needed.
    let expects_ack = missing.iter().any(|part| part.batch.acks != 0);
    expects_ack
        && traffic.open_connections > 0
        && has_fault
        && traffic.now < excused_until + STUCK_AFTER
}

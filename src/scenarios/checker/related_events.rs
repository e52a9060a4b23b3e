//! Collects the events that explain a violation.
//!
//! These are the writes and reads of the affected record, commits and committed offsets of consumer
//! groups, the faults at that time, and the leader of each epoch.

use super::findings::{EventKind, RelatedEvent, ViolationLocation};
use crate::history::{
    Commit, CommitOutcome, CommittedOffset, History, Micros, ProduceAttempt, ProduceOutcome, Read,
    ReadAnswer, Records, TopicPartition, Transaction, TransactionOutcome, ValueId, millis,
};

/// Limits the number of events of each kind that are reported for a violation.
const KEPT: usize = 8;

/// Returns the recorded events that help explain an invariant violation at `location`, sorted by time. They include the
/// writes and reads of the affected record, faults, and leader changes.
pub(super) fn find_related(history: &History, location: ViolationLocation) -> Vec<RelatedEvent> {
    let mut found = writes(history, location);
    found.extend(reads(history, location));
    found.extend(transactions(history, location));
    found.extend(groups(history, location));
    found.extend(replicas(history, location));
    // If the violation has neither an offset nor a time, all faults may be relevant.
    let has_moment = location.offset.is_some() || location.moment.is_some();
    let moments = found.iter().filter(|_| has_moment).map(|event| event.at);
    let from = moments.clone().min();
    let to = moments.max();
    found.extend(faults(history, from, to));
    found.extend(leaders(history, location.partition));
    found.sort();
    found
}

/// Gives a location without a value the one that was acknowledged at its offset.
pub(super) fn with_acked_value(
    history: &History,
    location: ViolationLocation,
) -> ViolationLocation {
    ViolationLocation {
        value: location.value.or_else(|| acked_at(history, location)),
        ..location
    }
}

fn acked_at(history: &History, place: ViolationLocation) -> Option<ValueId> {
    let partition = place.partition?;
    let offset = place.offset?;
    history.attempts.iter().find_map(|attempt| {
        let base = attempt.acked_offset()?;
        let there =
            attempt.partition == partition && (base..=attempt.last_offset()?).contains(&offset);
        there.then(|| ValueId(attempt.values.0.0 + (offset - base) as u64))
    })
}

fn writes(history: &History, place: ViolationLocation) -> Vec<RelatedEvent> {
    let written = history.attempts.iter().filter_map(|attempt| {
        let value = place.value?;
        let position = attempt.values.position(value)?;
        Some(write(history, attempt, (value, position)))
    });
    written.take(KEPT).collect()
}

fn write(
    history: &History,
    attempt: &ProduceAttempt,
    (value, position): (ValueId, i64),
) -> RelatedEvent {
    let outcome = match &attempt.outcome {
        ProduceOutcome::Ok { base } => format!("acked at offset {}", base + position),
        ProduceOutcome::OkWithoutOffset { code } => format!("acked with code {code} and no offset"),
        ProduceOutcome::Failed { code } => format!("rejected with error {code}"),
        ProduceOutcome::Unknown { why, .. } => format!("unknown: {why}"),
    };
    let kind = match attempt.identity {
        Some(identity) => format!("sequence {}", i64::from(identity.sequence) + position),
        None => String::from("not idempotent"),
    };
    RelatedEvent {
        at: attempt.sent,
        answered: attempt.answered,
        kind: EventKind::Write,
        node: Some(attempt.broker),
        what: format!(
            "{} sends {value} to {} for {} ({kind}); after {:.3} ms: {outcome}",
            attempt.client,
            attempt.broker,
            history.name_of(attempt.partition),
            millis(attempt.answered.since(attempt.sent)),
        ),
    }
}

/// Returns the fetches around the offset of `place`, and the fetches that returned the value of
/// `place`.
fn reads(history: &History, place: ViolationLocation) -> Vec<RelatedEvent> {
    let touches = |read: &&Read| {
        let here = Some(read.partition) == place.partition;
        match &read.answer {
            ReadAnswer::Records { records, .. } => {
                let range = read.offset - 1..=records.end().unwrap_or(read.offset);
                here && place.offset.is_some_and(|offset| range.contains(&offset))
                    || offset_of(records, place.value).is_some()
            }
            ReadAnswer::Error { .. } => here && place.offset == Some(read.offset),
            ReadAnswer::Lost { .. } => false,
        }
    };
    let reads = history.reads.iter().filter(touches).take(KEPT);
    reads.map(|read| of_read(history, read, place)).collect()
}

fn of_read(history: &History, read: &Read, place: ViolationLocation) -> RelatedEvent {
    let result = match &read.answer {
        ReadAnswer::Records {
            high_watermark,
            records,
            ..
        } => format!("{} (high watermark {high_watermark})", show(records, place)),
        ReadAnswer::Error { code } => format!("error {code}"),
        ReadAnswer::Lost { why } => why.clone(),
    };
    RelatedEvent {
        at: read.sent,
        answered: read.answered,
        kind: EventKind::Read,
        node: Some(read.broker),
        what: format!(
            "{} reads {} from offset {} at {}: {result}",
            read.client,
            history.name_of(read.partition),
            read.offset,
            read.broker,
        ),
    }
}

/// Returns the transaction that wrote the value of `place`, and the reads with `read_committed` that
/// returned it. Without a value, returns the transactions that are closest in time.
fn transactions(history: &History, place: ViolationLocation) -> Vec<RelatedEvent> {
    let all = history.transactions.iter();
    let Some(value) = place.value else {
        let own = all.filter(|transaction| Some(transaction.input) == place.partition);
        return place
            .moment
            .map(|moment| near(moment, own, |transaction| transaction.sent))
            .into_iter()
            .flatten()
            .map(|transaction| of_transaction(history, transaction))
            .collect();
    };
    let wrote = |transaction: &&Transaction| {
        transaction
            .values
            .iter()
            .any(|range| range.position(value).is_some())
    };
    let transactions = all
        .filter(wrote)
        .map(|transaction| of_transaction(history, transaction));
    let reads = history.stable_reads.iter().filter_map(|read| {
        let offset = offset_of(&read.records, Some(value))?;
        let node = read.node;
        let name = history.name_of(read.partition);
        let what = format!("{node} returns {value} at offset {offset} of {name} as committed");
        Some(RelatedEvent {
            at: read.answered,
            answered: read.answered,
            kind: EventKind::Read,
            node: Some(node),
            what,
        })
    });
    transactions.chain(reads.take(KEPT)).collect()
}

fn of_transaction(history: &History, transaction: &Transaction) -> RelatedEvent {
    let outcome = match &transaction.outcome {
        TransactionOutcome::Committed => String::from("committed"),
        TransactionOutcome::Aborted => String::from("aborted"),
        TransactionOutcome::Unknown { why } => format!("unknown: {why}"),
    };
    RelatedEvent {
        at: transaction.sent,
        answered: transaction.sent,
        kind: EventKind::Transaction,
        node: None,
        what: format!(
            "{} ends its transaction for offsets {}..{} of {}: {outcome}",
            transaction.client,
            transaction.from,
            transaction.end,
            history.name_of(transaction.input),
        ),
    }
}

/// Returns the commits, committed offsets and reads of consumer groups in a partition that are
/// closest in time to the violation.
fn groups(history: &History, place: ViolationLocation) -> Vec<RelatedEvent> {
    let (Some(partition), Some(moment)) = (place.partition, place.moment) else {
        return Vec::new();
    };
    let commits = history
        .commits
        .iter()
        .filter(|commit| commit.partition == partition);
    let committed = history.committed.iter();
    let committed = committed.filter(|committed| committed.partition == partition);
    let reads = history.reads.iter().filter(|read| {
        let has_records = read.records().is_some_and(|records| records.count() > 0);
        read.partition == partition && read.is_by_group() && has_records
    });
    let commits =
        near(moment, commits, |commit| commit.answered).map(|commit| of_commit(history, commit));
    let committed = near(moment, committed, |offset| offset.answered)
        .map(|offset| of_committed(history, offset));
    let reads = near(moment, reads, |read| read.answered).map(|read| of_read(history, read, place));
    commits.chain(committed).chain(reads).collect()
}

/// Returns the last few items up to `moment`, inclusive, and the first few after it.
fn near<'a, T: 'a>(
    moment: Micros,
    all: impl Iterator<Item = &'a T>,
    at: fn(&T) -> Micros,
) -> impl Iterator<Item = &'a T> {
    let mut all: Vec<&T> = all.collect();
    all.sort_by_key(|one| at(one));
    let after = all.partition_point(|one| at(one) <= moment);
    let first = after.saturating_sub(KEPT);
    all.into_iter().take(after + KEPT / 2).skip(first)
}

fn of_commit(history: &History, commit: &Commit) -> RelatedEvent {
    let outcome = match &commit.outcome {
        CommitOutcome::Ok => String::from("committed"),
        CommitOutcome::Failed { code } => format!("rejected with error {code}"),
        CommitOutcome::Unknown { why } => format!("unknown: {why}"),
    };
    RelatedEvent {
        at: commit.sent,
        answered: commit.answered,
        kind: EventKind::Commit,
        node: Some(commit.broker),
        what: format!(
            "{} commits offset {} of {} for group {} in generation {} at {}: {outcome} at {}",
            commit.client,
            commit.offset,
            history.name_of(commit.partition),
            commit.group,
            commit.generation,
            commit.broker,
            commit.answered,
        ),
    }
}

fn of_committed(history: &History, committed: &CommittedOffset) -> RelatedEvent {
    let offset = committed.offset.map(|offset| offset.to_string());
    RelatedEvent {
        at: committed.sent,
        answered: committed.answered,
        kind: EventKind::OffsetFetch,
        node: Some(committed.broker),
        what: format!(
            "{} asks {} for the committed offset of group {} in {}: {} at {}",
            committed.client,
            committed.broker,
            committed.group,
            history.name_of(committed.partition),
            offset.as_deref().unwrap_or("none"),
            committed.answered,
        ),
    }
}

fn replicas(history: &History, place: ViolationLocation) -> Vec<RelatedEvent> {
    let lines = history
        .replicas
        .iter()
        .rev()
        .filter(|replica| Some(replica.partition) == place.partition)
        .take(KEPT)
        .map(|replica| RelatedEvent {
            at: replica.ended,
            answered: replica.ended,
            kind: EventKind::Replica,
            node: Some(replica.node),
            what: format!(
                "{}'s replica of {} was read from offset {} to {}: {}",
                replica.node,
                history.name_of(replica.partition),
                replica.log_start,
                replica.end,
                show(&replica.records, place),
            ),
        });
    lines.collect()
}

/// Describes which record is at the offset of `place`, and at which offset the value of `place` is.
fn show(records: &Records, place: ViolationLocation) -> String {
    let mut parts = vec![format!("{} records", records.count())];
    if let Some(offset) = place.offset {
        parts.push(match content_at(records, offset) {
            Some(content) => format!("offset {offset} holds {content}"),
            None => format!("nothing at offset {offset}"),
        });
    }
    if let Some(value) = place.value {
        parts.push(match offset_of(records, Some(value)) {
            Some(offset) => format!("{value} at offset {offset}"),
            None => format!("no {value}"),
        });
    }
    parts.join(", ")
}

pub(super) fn content_at(records: &Records, offset: i64) -> Option<String> {
    let mut runs = records.values.iter();
    if let Some(run) = runs.find(|run| (run.0..run.end()).contains(&offset)) {
        return Some(ValueId(run.1.0 + (offset - run.0) as u64).to_string());
    }
    let other = records
        .unexpected
        .iter()
        .find(|other| other.offset == offset)?;
    Some(format!("{:?} bytes", other.kind).to_lowercase())
}

pub(super) fn offset_of(records: &Records, value: Option<ValueId>) -> Option<i64> {
    records
        .values
        .iter()
        .find_map(|run| Some(run.0 + run.range().position(value?)?))
}

/// Returns the faults between two times, or all faults if there are no times.
fn faults(history: &History, from: Option<Micros>, to: Option<Micros>) -> Vec<RelatedEvent> {
    let from = from.unwrap_or_default();
    let to = to.unwrap_or(Micros(u64::MAX));
    let lines = history
        .faults
        .iter()
        .filter(|fault| fault.overlaps(from, to))
        .take(KEPT)
        .flat_map(|fault| {
            let began = (fault.began.at, format!("fault begins: {fault}"));
            let ended = fault.ended.map(|at| (at, format!("fault ends: {fault}")));
            std::iter::once(began)
                .chain(ended)
                .map(|(at, what)| RelatedEvent {
                    at,
                    what,
                    kind: EventKind::Fault,
                    node: fault.began.nodes.first().copied(),
                    answered: at,
                })
        });
    lines.collect()
}

/// Returns each change of a partition's leader or epoch, as first reported by any node.
fn leaders(history: &History, partition: Option<TopicPartition>) -> Vec<RelatedEvent> {
    let Some(partition) = partition else {
        return Vec::new();
    };
    let mut newest = None;
    let mut lines = Vec::new();
    for (answer, seen) in history.metadata_of(partition) {
        if newest.is_some_and(|epoch| seen.epoch <= epoch) {
            continue;
        }
        newest = Some(seen.epoch);
        let leader = seen.leader.map(|leader| leader.to_string());
        lines.push(RelatedEvent {
            at: answer.at,
            answered: answer.at,
            kind: EventKind::Leader,
            node: seen.leader,
            what: format!(
                "{} reports {} as leader of {} in epoch {}",
                answer.node,
                leader.as_deref().unwrap_or("no node"),
                history.name_of(partition),
                seen.epoch,
            ),
        });
    }
    let surplus = lines.len().saturating_sub(2 * KEPT);
    lines.split_off(surplus)
}

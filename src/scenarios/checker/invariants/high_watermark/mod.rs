//! Checks the high watermarks that clients see.
//!
//! The high watermark that one client sees, or that one process returns, must never decrease. It must
//! not pass the records that exist, and no fetch may return records beyond it. Brokers must not reject
//! acked offsets as out of range, nor list an end below them.

use std::collections::BTreeMap;

use super::{KnownSince, StartsAndKnownOffsets, decreases, largest_before};
use crate::checker::facts::{HistoryIndex, ReplicaProcess, Watermarks};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    ClientId, History, Micros, ProduceAttempt, ProduceOutcome, Read, ReadAnswer, TopicPartition,
    TransactionOutcome,
};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const REQUEST_TIMED_OUT: i16 = 7;
const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;

/// Checks the high watermarks that brokers returned, and adds violations to `findings`. A high watermark must never
/// decrease, and must be above every offset that the same broker has acked. A broker must not return records above it,
/// or reject an acked offset as out of range.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    regressions(facts, findings);
    decreases(
        facts,
        |response| Some(response.high_watermark),
        |response, before| {
            let but = || format!("had returned {} earlier, at {}", before.offset, before.at);
            report(response, but, findings);
        },
    );
    behind_own_acks(facts, findings);
    bounds(facts, findings);
    rejections(facts, findings);
    stale_ends(facts, findings);
}

fn high_watermark(read: &Read) -> Option<i64> {
    match read.answer {
        ReadAnswer::Records { high_watermark, .. } => Some(high_watermark),
        ReadAnswer::Error { .. } | ReadAnswer::Lost { .. } => None,
    }
}

fn regressions(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let reads = &facts.history.reads;
    let mut clients: BTreeMap<(ClientId, TopicPartition), StartsAndKnownOffsets> = BTreeMap::new();
    for (place, read) in reads.iter().enumerate() {
        if let Some(offset) = high_watermark(read) {
            findings.examined += 1;
            let (starts, known) = clients.entry((read.client, read.partition)).or_default();
            starts.push((read.sent, place));
            known.push(KnownSince::new(read.answered, offset, place));
        }
    }
    for comparison in clients.into_values() {
        largest_before(comparison, |place, before| {
            let read = &reads[place];
            let earlier = &reads[before.place];
            let Some(now) = high_watermark(read).filter(|now| *now < before.offset) else {
                return;
            };
            findings.record_violation(ViolationLocation::offset(read.partition, now), |name| {
                format!(
                    "{} got high watermark {now} of {name} from {} at {}, after it got {} from {} \
                     at {}",
                    read.client,
                    read.broker,
                    read.answered,
                    before.offset,
                    earlier.broker,
                    earlier.answered,
                )
            });
        });
    }
}

/// Reports each fetch response whose high watermark is not above an offset that the same broker
/// process had acked before. Acks of other brokers do not count, because a broker may learn later
/// than the leader that a record is committed.
fn behind_own_acks(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let history = facts.history;
    let mut replicas: BTreeMap<ReplicaProcess, StartsAndKnownOffsets> = BTreeMap::new();
    for (place, response) in facts.watermarks.iter().enumerate() {
        let (starts, _) = replicas.entry(response.replica(history)).or_default();
        starts.push((response.sent, place));
    }
    for (place, attempt) in history.attempts.iter().enumerate() {
        if let Some(offset) = attempt.last_offset() {
            let replica =
                ReplicaProcess::at(history, attempt.broker, attempt.partition, attempt.sent);
            let (_, known) = replicas.entry(replica).or_default();
            known.push(KnownSince::new(attempt.answered, offset, place));
        }
    }
    for comparison in replicas.into_values() {
        largest_before(comparison, |place, acked| {
            let response = &facts.watermarks[place];
            if response.high_watermark <= acked.offset {
                let but = || format!("had acked offset {} before", acked.offset);
                report(response, but, findings);
            }
        });
    }
}

/// Reports each response with records beyond its high watermark, and each high watermark that covers
/// records which do not exist.
fn bounds(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let ends: Vec<Option<i64>> = facts
        .partitions
        .iter()
        .map(|partition| largest_end(facts, *partition))
        .collect();
    let numbers = 0..facts.partitions.len();
    let all_sent: Vec<_> = numbers.map(|number| all_sent(facts, number)).collect();
    for response in &facts.watermarks {
        let number = facts.partition_index(response.partition);
        let high_watermark = response.high_watermark;
        let present = facts.offsets[number].offsets();
        let below = present.partition_point(|offset| *offset < high_watermark);
        if let Some(end) = response.records_end.filter(|end| *end > high_watermark) {
            report(
                response,
                || format!("sent offset {} with it", end - 1),
                findings,
            );
        } else if let Some(end) = ends[number].filter(|end| *end < high_watermark) {
            report(
                response,
                || format!("the log never grew beyond {end}"),
                findings,
            );
        } else if all_sent[number][below] > response.answered {
            report(
                response,
                || String::from("a record below it was not sent yet"),
                findings,
            );
        }
    }
}

/// For each count from 0 on, the time by which that many first records of a partition had been sent.
fn all_sent(facts: &HistoryIndex<'_>, partition: usize) -> Vec<Micros> {
    let mut latest = Micros(0);
    let times = facts.offsets[partition].contents().map(|content| {
        if let Some(value) = facts.sent.get(content.0 as usize) {
            latest = latest.max(facts.history.attempts[value.first_attempt_index()].sent);
        }
        latest
    });
    std::iter::once(Micros(0)).chain(times).collect()
}

/// The largest end that a log can have had. After the final read, a request that timed out may still
/// append its records, and a transaction without a result its marker. `None` without a final read.
fn largest_end(facts: &HistoryIndex<'_>, partition: TopicPartition) -> Option<i64> {
    let history = facts.history;
    let pending = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == partition)
        .filter(|attempt| {
            matches!(
                attempt.outcome,
                ProduceOutcome::Unknown {
                    code: None | Some(REQUEST_TIMED_OUT | NOT_ENOUGH_REPLICAS_AFTER_APPEND),
                    ..
                }
            )
        });
    let records: i64 = pending.map(|attempt| i64::from(attempt.values.1)).sum();
    let undecided = history.transactions.iter().filter(|transaction| {
        transaction.input.0 != partition.0
            && matches!(transaction.outcome, TransactionOutcome::Unknown { .. })
    });
    Some(facts.final_log(partition)?.end + records + undecided.count() as i64)
}

fn report(response: &Watermarks, but: impl FnOnce() -> String, findings: &mut ViolationLog<'_>) {
    let Watermarks {
        node,
        high_watermark,
        answered,
        ..
    } = response;
    findings.record_violation(
        ViolationLocation::offset(response.partition, *high_watermark),
        |name| {
            let but = but();
            format!(
                "{node} returned high watermark {high_watermark} of {name} at {answered}, but {but}"
            )
        },
    );
}

/// For each partition, the log ends that acks and responses have shown.
fn known_ends(facts: &HistoryIndex<'_>) -> Vec<StartsAndKnownOffsets> {
    let history = facts.history;
    let fetched = history
        .reads
        .iter()
        .map(|read| (read.partition, read.answered, high_watermark(read)));
    let listed = history
        .listed_ends
        .iter()
        .map(|listed| (listed.partition, listed.at, Some(listed.end)));
    let acked = history.attempts.iter().map(|ack| {
        (
            ack.partition,
            ack.answered,
            ack.last_offset().map(|last| last + 1),
        )
    });
    let empty_log = KnownSince::new(Micros(0), 0, 0);
    let mut partitions = vec![(Vec::new(), vec![empty_log]); facts.partitions.len()];
    for (partition, at, end) in fetched.chain(listed).chain(acked) {
        let (_, known) = &mut partitions[facts.partition_index(partition)];
        known.extend(end.map(|end| KnownSince::new(at, end, 0)));
    }
    partitions
}

/// Reports responses to ListOffsets with an end that the log had passed on any broker. A consumer that
/// starts there gets old records as new ones.
fn stale_ends(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let responses = &facts.history.listed_ends;
    let mut partitions = known_ends(facts);
    for (place, listed) in responses.iter().enumerate() {
        findings.examined += 1;
        let (starts, _) = &mut partitions[facts.partition_index(listed.partition)];
        starts.push((listed.sent, place));
    }
    for comparison in partitions {
        largest_before(comparison, |place, known| {
            let listed = &responses[place];
            if listed.end < known.offset {
                findings.record_violation(
                    ViolationLocation::offset(listed.partition, listed.end),
                    |name| {
                        format!(
                            "{} listed {} as the latest offset of {name} at {}, but the log had \
                         reached offset {} at {}",
                            listed.node, listed.end, listed.at, known.offset, known.at,
                        )
                    },
                );
            }
        });
    }
}

/// Reports offsets that a broker rejected as out of range, although the log had reached them. Such an
/// error makes a consumer reset its position.
fn rejections(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let reads = &facts.history.reads;
    let mut partitions = known_ends(facts);
    let rejected = ReadAnswer::Error {
        code: OFFSET_OUT_OF_RANGE,
    };
    for (place, read) in reads.iter().enumerate() {
        let (starts, _) = &mut partitions[facts.partition_index(read.partition)];
        starts.extend((read.answer == rejected).then_some((read.sent, place)));
    }
    for comparison in partitions
        .into_iter()
        .filter(|(starts, _)| !starts.is_empty())
    {
        largest_before(comparison, |place, end| {
            let read = &reads[place];
            if read.offset <= end.offset && read.offset >= may_have_expired(facts.history, read) {
                findings.record_violation(ViolationLocation::offset(read.partition, read.offset), |name| {
                    format!(
                        "{} rejected offset {} of {name} as out of range at {}, but the log had \
                         reached offset {} before",
                        read.broker, read.offset, read.answered, end.offset,
                    )
                });
            }
        });
    }
}

/// Returns the offset below which records may have expired when `read` was answered.
///
/// Retention counts from the log end. The log end at that time is estimated from the acked records,
/// and from the high watermarks that clients got, because a log may have records without an ack.
fn may_have_expired(history: &History, read: &Read) -> i64 {
    let acked = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == read.partition && attempt.sent <= read.answered)
        .filter_map(ProduceAttempt::last_offset)
        .max()
        .unwrap_or(-1)
        + 1;
    let seen = history
        .reads
        .iter()
        .filter(|fetch| fetch.partition == read.partition && fetch.sent <= read.answered)
        .filter_map(|fetch| match fetch.answer {
            ReadAnswer::Records { high_watermark, .. } => Some(high_watermark),
            _ => None,
        });
    history
        .header
        .minimum
        .retention_bound(seen.fold(acked, i64::max))
}

#[cfg(test)]
mod tests;

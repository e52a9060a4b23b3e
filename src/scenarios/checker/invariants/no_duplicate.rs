//! Checks that each value of an idempotent producer has only one offset.
//!
//! Without idempotence, each attempt that was not rejected may store the value once. Such copies are
//! counted, but allowed.
//!
//! A broker must also not reject a batch whose sequence number directly follows the previous batch.
//! A client that gets such an error starts again with a new producer id, and sends records again
//! that are already in the log.

use std::collections::{BTreeMap, BTreeSet};

use crate::checker::facts::{DuplicateValue, HistoryIndex};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{BatchIdentity, ClientId, Micros, ProduceAttempt, TopicPartition};

/// OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_PRODUCER_EPOCH and UNKNOWN_PRODUCER_ID.
const SEQUENCE_ERRORS: [i16; 3] = [45, FENCED, 59];
/// INVALID_PRODUCER_EPOCH. A transactional producer gets it when a successor has fenced it.
const FENCED: i16 = 47;

/// Reports duplicate records in the partition logs. A producer without idempotence is allowed one copy per send
/// attempt.
///
/// Also reports batches that a broker rejected although their sequence number was correct.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    wrong_rejections(facts, findings);
    let found = facts.sent.iter().filter(|sent| sent.found.is_some());
    findings.examined = found.count() as u64;
    let mut allowed = 0u64;
    for double in &facts.duplicates {
        let DuplicateValue {
            index,
            first,
            other,
        } = *double;
        let sent = &facts.sent[index as usize];
        if sent.may_be_repeated() {
            allowed += 1;
            continue;
        }
        let value = facts.contents.values.id(index);
        let partition = facts.partitions[sent.partition as usize];
        let place = ViolationLocation::offset(partition, other).with_value(value);
        let both =
            |name: &str| format!("{value} is in {name} at offset {first} and at offset {other}");
        if sent.idempotent {
            findings.record_violation(place, both);
        } else {
            findings.report_unless_truncated(place, |name| {
                let both = both(name);
                let copies = sent.copies;
                let attempts = sent.may_be_stored;
                format!("{both}: {copies} copies, but its attempts explain only {attempts}")
            });
        }
    }
    if allowed > 0 {
        findings.add_note(format!(
            "not counted: {allowed} values that a producer without idempotence has written twice by a retry"
        ));
    }
}

/// The batches of one producer in one partition.
#[derive(Default)]
struct ProducerBatches<'a> {
    /// Acked batches by their first sequence number, each with its number of records and the time
    /// of its first ack.
    acked: BTreeMap<i64, (u32, Micros)>,
    /// The number of an acked attempt, by its connection and the sequence number after it. A broker
    /// handles the requests of one connection in order.
    pipelined: BTreeMap<(u32, i64), u64>,
    refused: Vec<(&'a ProduceAttempt, i64)>,
}

/// Reports each batch that was rejected with a sequence error although all earlier batches had been
/// acked when it was sent.
fn wrong_rejections(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let transactional: BTreeSet<ClientId> = facts
        .history
        .transactions
        .iter()
        .map(|transaction| transaction.client)
        .collect();
    let is_fenced = |attempt: &ProduceAttempt| {
        attempt.code() == Some(FENCED) && transactional.contains(&attempt.client)
    };
    let mut streams: BTreeMap<(TopicPartition, i64, i16), ProducerBatches<'_>> = BTreeMap::new();
    for attempt in &facts.history.attempts {
        let Some(BatchIdentity {
            producer,
            epoch,
            sequence,
        }) = attempt.identity
        else {
            continue;
        };
        let key = (attempt.partition, producer, epoch);
        let sequence = i64::from(sequence);
        let stream = streams.entry(key).or_default();
        if attempt.is_acked() {
            let batch = (attempt.values.1, attempt.answered);
            let known = stream.acked.entry(sequence).or_insert(batch);
            known.1 = known.1.min(attempt.answered);
            let next = sequence + i64::from(attempt.values.1);
            stream
                .pipelined
                .entry((attempt.connection, next))
                .or_insert(attempt.number);
        } else if attempt
            .code()
            .is_some_and(|code| SEQUENCE_ERRORS.contains(&code))
            && !is_fenced(attempt)
            && !may_be_deposed(facts, attempt, sequence)
        {
            stream.refused.push((attempt, sequence));
        }
    }
    for stream in streams.values().filter(|stream| !stream.refused.is_empty()) {
        stream.look(findings);
    }
}

/// Whether another engine's broker rejected a batch after a different broker had acked the one
/// before. An isolated leader of Apache Kafka does not know that it was replaced, and compares the
/// sequence number with its own, shorter log.
fn may_be_deposed(facts: &HistoryIndex<'_>, rejected: &ProduceAttempt, sequence: i64) -> bool {
    let precedes = |attempt: &&ProduceAttempt| {
        let end = attempt
            .identity
            .map(|batch| i64::from(batch.sequence) + i64::from(attempt.values.1));
        (attempt.client, attempt.partition, end)
            == (rejected.client, rejected.partition, Some(sequence))
    };
    let mut before = facts.history.attempts.iter().filter(precedes);
    facts.history.header.engine.is_some()
        && before.any(|attempt| attempt.is_acked() && attempt.broker != rejected.broker)
}

impl ProducerBatches<'_> {
    fn look(&self, findings: &mut ViolationLog<'_>) {
        let complete = self.complete();
        for (attempt, sequence) in &self.refused {
            let fits = complete.get(sequence).is_some_and(|at| *at < attempt.sent);
            let before = self.pipelined.get(&(attempt.connection, *sequence));
            let follows_an_ack = before.is_some_and(|before| *before < attempt.number);
            if !fits && !follows_an_ack {
                continue;
            }
            let place =
                ViolationLocation::partition(attempt.partition).with_value(attempt.values.0);
            findings.record_violation(place, |name| {
                format!(
                    "{} rejected sequence {sequence} of {} in {name} with error {}, but all \
                     before it was acked",
                    attempt.broker,
                    attempt.client,
                    attempt.code().unwrap_or_default(),
                )
            });
        }
    }

    /// Returns 0 and the sequence number after each acked batch, up to the first gap. Each has the
    /// time at which all records before it were acked. If a batch starts with this sequence number
    /// and is sent after that time, the broker must not reject it with a sequence error.
    fn complete(&self) -> BTreeMap<i64, Micros> {
        let mut next = 0;
        let mut since = Micros(0);
        let mut complete = BTreeMap::from([(next, since)]);
        while let Some((records, acked)) = self.acked.get(&next) {
            next += i64::from(*records);
            since = since.max(*acked);
            complete.insert(next, since);
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, idempotent, lost, plain};
    use crate::checker::{Invariant, check_history};
    use crate::history::{ProduceAttempt, ProduceOutcome};

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::NoDuplicate)
    }

    #[test]
    fn the_duplicate_check_passes_if_a_retried_batch_is_acked_with_its_original_offset() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, lost()));
        let history = history.send(idempotent(1, 20, ProduceOutcome::Ok { base: 0 }));
        assert_eq!(result(history.copies(&[1])), InvariantResult::Passed);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_check_fails_if_a_record_of_an_idempotent_producer_is_stored_twice() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, lost()));
        let history = history.send(idempotent(1, 20, ProduceOutcome::Ok { base: 1 }));
        assert_eq!(result(history.copies(&[1, 1])), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_broker_rejects_an_in_order_batch_as_out_of_order() {
        let refused = |value, at| idempotent(value, at, ProduceOutcome::Failed { code: 45 });
        let first =
            || HistoryBuilder::new().send(idempotent(0, 10, ProduceOutcome::Ok { base: 0 }));
        assert_eq!(
            result(first().send(refused(1, 50))),
            InvariantResult::Failed
        );
        assert_eq!(
            result(first().send(refused(2, 50))),
            InvariantResult::Passed
        );
        let early = |connection| {
            result(first().send(ProduceAttempt {
                connection,
                ..refused(1, 12)
            }))
        };
        assert_eq!(early(2), InvariantResult::Passed, "the first was under way");
        assert_eq!(
            early(1),
            InvariantResult::Failed,
            "a connection keeps the order"
        );
        let other = plain(1, 50, ProduceOutcome::Failed { code: 45 });
        assert_eq!(result(first().send(other)), InvariantResult::Passed);
    }

    #[test]
    fn the_check_passes_if_a_non_idempotent_producer_writes_a_duplicate() {
        let history = HistoryBuilder::new().send(plain(1, 10, lost()));
        let history = history
            .send(plain(1, 20, ProduceOutcome::Ok { base: 1 }))
            .copies(&[1, 1]);
        let report = check_history(&history.finish());
        let verdict = report.invariant(Invariant::NoDuplicate);
        assert_eq!(verdict.result, InvariantResult::Passed);
        assert!(verdict.remarks[0].starts_with("not counted: 1 values"));
        assert_eq!(report.counts.duplicated, Some(0));
        assert_eq!(report.counts.duplicates_allowed, Some(1));
    }

    #[test]
    fn the_check_fails_if_a_record_is_not_stored_at_the_acked_offset() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, ProduceOutcome::Ok { base: 0 }));
        let history = history.send(idempotent(2, 20, ProduceOutcome::Ok { base: 1 }));
        assert_eq!(result(history.copies(&[2, 1])), InvariantResult::Failed);
    }

    #[test]
    fn the_duplicate_check_fails_if_a_record_is_stored_more_often_than_sent() {
        let acked = || plain(1, 20, ProduceOutcome::Ok { base: 1 });
        let once = HistoryBuilder::new().send(acked());
        assert_eq!(result(once.copies(&[1, 1])), InvariantResult::Failed);
        let not_enough_replicas = plain(1, 10, ProduceOutcome::Failed { code: 19 });
        let rejected = HistoryBuilder::new()
            .send(not_enough_replicas)
            .send(acked());
        assert_eq!(result(rejected.copies(&[1, 1])), InvariantResult::Failed);
        let twice = HistoryBuilder::new()
            .send(plain(1, 10, lost()))
            .send(acked());
        assert_eq!(result(twice.copies(&[1, 1, 1])), InvariantResult::Failed);
    }
}

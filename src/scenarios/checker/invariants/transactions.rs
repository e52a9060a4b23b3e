//! Checks the transactions of clients that process records.
//!
//! - Clients with `read_committed` get the records of committed transactions only, at any time.
//! - At the end they get all records of a committed transaction, from each replica.
//! - A producer writes and commits nothing after a successor with the same transactional id has
//!   fenced it.
//! - Committed transactions process each record of their input once. A client continues at the
//!   committed offset, so this also shows that offsets are committed together with the records.

use std::collections::{BTreeMap, BTreeSet};

use chronik_platform::host::HashSet;

use crate::checker::facts::{HistoryIndex, Visibility, final_stable_reads};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    ClientId, ClientKind, History, Micros, StableRead, TopicPartition, Transaction,
    TransactionOutcome,
};

/// Reports `read_committed` fetches that returned records of an aborted or still open transaction. Reports at most one
/// violation per transaction and node.
pub(super) fn check_reads(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut reported = HashSet::default();
    for read in &facts.history.stable_reads {
        facts
            .contents
            .for_each_record(&read.records, |offset, content| {
                findings.examined += 1;
                let transaction = facts.transactions.transaction_of(facts.history, content);
                let is_hidden = facts.transactions.is_hidden(content);
                let at_the_end = is_hidden.then_some("but no replica returns it at the end");
                let hidden = transaction.and_then(|transaction| {
                    Some((transaction, hides(transaction, read).or(at_the_end)?))
                });
                let Some((transaction, why)) = hidden else {
                    return;
                };
                if !reported.insert((read.node, transaction.client, transaction.sent)) {
                    return;
                }
                let value = facts.contents.values.id(content.0);
                let place = ViolationLocation::offset(read.partition, offset).with_value(value);
                findings.record_violation(place, |name| {
                    format!(
                        "{} returned {value} of {name} to a client with read_committed, {why}",
                        read.node
                    )
                });
            });
    }
}

/// Why a read must not return the records of this transaction.
fn hides(transaction: &Transaction, read: &StableRead) -> Option<&'static str> {
    match transaction.outcome {
        TransactionOutcome::Aborted => Some("but its transaction was aborted"),
        _ if read.answered < transaction.sent => Some("before its transaction was committed"),
        _ => None,
    }
}

/// Checks that transactions are atomic. Reports each transaction that is only partly visible, or that committed but has
/// no visible records. Also reports replicas that do not return all committed records at the end of the run.
pub(super) fn check_atomicity(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    for read in &facts.history.stable_reads {
        let Some(why) = &read.unread else { continue };
        if was_stopped(facts.history) {
            findings.record_missing_evidence(|| String::from(STOPPED));
            continue;
        }
        findings.record_after_wait(
            &(read.sent..read.answered),
            ViolationLocation::partition(read.partition),
            |name| {
                format!(
                    "{} does not return all of {name} with read_committed: {why}",
                    read.node
                )
            },
        );
    }
    final_reads(facts.history, findings);
    for (transaction, visibility) in facts.transactions.all(facts.history) {
        let client = transaction.client;
        let is_committed = transaction.outcome == TransactionOutcome::Committed;
        match visibility {
            _ if transaction.outcome == TransactionOutcome::Aborted => continue,
            Visibility::Part { shown, hidden } => {
                let place = ViolationLocation::default().with_value(hidden);
                findings.record_violation(place, |_| {
                    format!(
                        "{client} wrote {shown} and {hidden} in one transaction, but clients with \
                         read_committed only get {shown} from each replica"
                    )
                });
            }
            Visibility::None if is_committed => {
                let place = ViolationLocation::default();
                let place = transaction
                    .values
                    .first()
                    .map_or(place, |range| place.with_value(range.0));
                findings.record_violation(place, |_| {
                    let at = transaction.sent;
                    format!("{client} committed a transaction at {at}, but its records are missing")
                });
            }
            Visibility::Unread => {
                findings.record_missing_evidence(|| {
                    String::from("no replica was read with read_committed")
                });
            }
            Visibility::All | Visibility::None => {}
        }
        findings.examined += 1;
    }
}

/// Notes missing evidence for each replica that was not read with `read_committed` at the end.
fn final_reads(history: &History, findings: &mut ViolationLog<'_>) {
    let topics = history
        .header
        .minimum
        .topics_with(ClientKind::ReadCommitted);
    let finals = final_stable_reads(history);
    for partition in history.partitions().filter(|one| topics.contains(&one.0)) {
        for node in history.replicas_of(partition) {
            if !finals
                .iter()
                .any(|read| (read.partition, read.node) == (partition, *node))
            {
                let name = history.name_of(partition);
                findings.record_missing_evidence(|| {
                    format!(
                        "{node}'s replica of {name} was not read with read_committed at the end"
                    )
                });
            }
        }
    }
}

/// Reports each write and each transaction commit that succeeded although its producer was already fenced.
pub(super) fn check_fencing(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let fenced = fenced(&facts.history.transactions);
    let is_late = |client, at| fenced.get(&client).is_some_and(|since| at > *since);
    for attempt in &facts.history.attempts {
        let first = facts.original_attempt(attempt);
        if first.number != attempt.number || !is_late(first.client, first.sent) {
            continue;
        }
        findings.examined += 1;
        let value = attempt.values.0;
        let sent = &facts.sent[facts.contents.values.index(value)];
        if sent.found.is_none() && sent.ack_event_index().is_none() {
            continue;
        }
        let place = ViolationLocation {
            offset: sent.found,
            ..ViolationLocation::partition(attempt.partition).with_value(value)
        };
        findings.record_violation(place, |name| {
            let client = attempt.client;
            let sent = attempt.sent;
            format!("{client} was fenced, but wrote {value} to {name} at {sent}")
        });
    }
    for (transaction, visibility) in facts.transactions.all(facts.history) {
        if !is_late(transaction.client, transaction.sent) {
            continue;
        }
        findings.examined += 1;
        if visibility.is_committed(transaction) == Some(true) {
            let place = ViolationLocation::partition(transaction.input).at(transaction.sent);
            findings.record_violation(place, |_| {
                let client = transaction.client;
                let sent = transaction.sent;
                format!("{client} was fenced, but committed a transaction at {sent}")
            });
        }
    }
}

/// When each client was fenced by a successor.
fn fenced(transactions: &[Transaction]) -> BTreeMap<ClientId, Micros> {
    let sessions: Vec<_> = transactions
        .iter()
        .map(|transaction| {
            (
                &transaction.transactional_id,
                transaction.session,
                transaction.client,
            )
        })
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    sessions
        .windows(2)
        .filter(|pair| pair[0].0 == pair[1].0)
        .map(|pair| (pair[0].2, pair[1].1))
        .collect()
}

/// Checks exactly-once processing: reports each input record that was processed by several committed transactions, or
/// by none.
pub(super) fn check_processing(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut inputs: BTreeMap<TopicPartition, Vec<&Transaction>> = BTreeMap::new();
    for (transaction, visibility) in facts.transactions.all(facts.history) {
        findings.examined += 1;
        let committed = inputs.entry(transaction.input).or_default();
        match visibility.is_committed(transaction) {
            Some(true) => committed.push(transaction),
            Some(false) => {}
            None => {
                return findings.record_missing_evidence(|| {
                    let client = transaction.client;
                    format!("it is not known whether {client} committed a transaction")
                });
            }
        }
    }
    for (input, mut transactions) in inputs {
        transactions.sort_by_key(|transaction| (transaction.from, transaction.end));
        let mut next = 0;
        for transaction in transactions {
            if transaction.from != next {
                misplaced(transaction, next, findings);
            }
            next = transaction.end.max(next);
        }
        unprocessed(facts, (input, next), findings);
    }
}

/// Reports a transaction that does not begin at `next`, where the one before it ended.
fn misplaced(transaction: &Transaction, next: i64, findings: &mut ViolationLog<'_>) {
    let client = transaction.client;
    let from = transaction.from;
    let place = ViolationLocation::partition(transaction.input).at(transaction.sent);
    findings.record_violation(place, |name| {
        if from < next {
            format!("{client} processed {name} from offset {from} on again, up to {next}")
        } else {
            format!("{client} processed {name} from offset {from} on, and skipped {next}")
        }
    });
}

/// Whether a client was stopped in the middle of a transaction. That transaction stays open until its
/// timeout, and records may be left.
fn was_stopped(history: &History) -> bool {
    history
        .transactions
        .iter()
        .any(|transaction| transaction.answered.is_none())
}

const STOPPED: &str = "a client was stopped in the middle of a transaction";

/// Reports the first acked record that was not processed. Processors only stop after the last one.
fn unprocessed(
    facts: &HistoryIndex<'_>,
    (input, next): (TopicPartition, i64),
    findings: &mut ViolationLog<'_>,
) {
    if !facts
        .history
        .stable_reads
        .iter()
        .any(|read| read.goal.is_some())
    {
        return findings.record_missing_evidence(|| String::from("the processing did not end"));
    }
    if was_stopped(facts.history) {
        return findings.record_missing_evidence(|| String::from(STOPPED));
    }
    let number = facts.partition_index(input);
    let mut acked = facts.acked.iter();
    if let Some(left) = acked.find(|ack| ack.partition == number && ack.offset >= Some(next)) {
        let value = facts.contents.values.id(left.index);
        let place = ViolationLocation::offset(input, left.offset.unwrap_or(next)).with_value(value);
        findings.record_violation(place, |name| {
            format!("{value} of {name} was never processed")
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_model::NodeId;

    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HERE, HistoryBuilder, idempotent};
    use crate::checker::{Invariant, check_history};
    use crate::history::{
        ClientId, Event, History, Micros, ProduceAttempt, ProduceOutcome, Records, StableRead,
        Transaction, TransactionOutcome, ValueId, ValueRange,
    };

    /// Client `client` writes two values at `at` and asks for the end of the transaction 20 µs later.
    fn transact(
        history: HistoryBuilder,
        (client, value, at): (u32, u64, u64),
        outcome: TransactionOutcome,
    ) -> HistoryBuilder {
        let values = ValueRange(ValueId(value), 2);
        let acked = ProduceOutcome::Ok { base: value as i64 };
        let history = history.send(ProduceAttempt {
            client: ClientId(client),
            values,
            ..idempotent(value, at, acked)
        });
        history.event(Event::Transaction(Transaction {
            client: ClientId(client),
            transactional_id: Arc::from("t"),
            session: Micros(100 * u64::from(client)),
            input: HERE,
            from: value as i64,
            end: value as i64 + 2,
            values: vec![values],
            sent: Micros(at + 20),
            answered: Some(Micros(at + 30)),
            outcome,
        }))
    }

    /// Node-1 returns these values at offsets that equal their numbers.
    fn read(history: HistoryBuilder, at: u64, values: &[u64]) -> HistoryBuilder {
        let mut records = Records::default();
        for value in values {
            records.push(*value as i64, ValueId(*value));
        }
        history.event(Event::StableRead(StableRead {
            node: NodeId(1),
            high_watermark: None,
            last_stable_lag: None,
            partition: HERE,
            sent: Micros(at),
            answered: Micros(at + 5),
            goal: Some(1),
            unread: None,
            records,
        }))
    }

    /// Client 1 processes the values 0 and 1.
    fn first(outcome: TransactionOutcome) -> HistoryBuilder {
        transact(HistoryBuilder::new(), (1, 0, 110), outcome)
    }

    fn unknown() -> TransactionOutcome {
        let why = String::from("time-out");
        TransactionOutcome::Unknown { why }
    }

    #[test]
    fn the_read_committed_check_fails_on_a_record_of_an_open_or_aborted_transaction() {
        let result = |history: HistoryBuilder| history.result(Invariant::ReadCommitted);
        let committed = || first(TransactionOutcome::Committed);
        assert_eq!(
            result(read(committed(), 135, &[0, 1])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(read(committed(), 120, &[0, 1])),
            InvariantResult::Failed
        );
        let aborted = read(first(TransactionOutcome::Aborted), 200, &[0, 1]);
        assert_eq!(result(aborted), InvariantResult::Failed);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_atomicity_check_fails_if_a_transaction_is_only_partly_visible() {
        let result = |history: HistoryBuilder| history.result(Invariant::AtomicTransactions);
        assert_eq!(
            result(read(first(unknown()), 200, &[0, 1])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(read(first(unknown()), 200, &[])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(read(first(unknown()), 200, &[0])),
            InvariantResult::Failed
        );
        assert_eq!(result(first(unknown())), InvariantResult::Unknown);
        let committed = first(TransactionOutcome::Committed);
        assert_eq!(result(read(committed, 200, &[])), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_broker_accepts_a_write_from_a_fenced_producer() {
        let result = |history: HistoryBuilder| history.result(Invariant::FencedProducers);
        let both = |at| {
            let history = transact(first(unknown()), (2, 2, 210), unknown());
            transact(history, (1, 4, at), unknown())
        };
        assert_eq!(
            result(both(150)),
            InvariantResult::Unknown,
            "nobody was late"
        );
        assert_eq!(result(both(250)), InvariantResult::Failed);
    }

    #[test]
    fn the_exactly_once_check_fails_if_an_input_record_is_processed_twice_or_skipped() {
        let result = |history: HistoryBuilder| history.result(Invariant::ExactlyOnce);
        let committed = TransactionOutcome::Committed;
        let two = |second| {
            let history = transact(
                first(committed.clone()),
                (1, second, 150),
                committed.clone(),
            );
            read(history, 200, &[0, 1, 2, 3, 4])
        };
        assert_eq!(result(two(2)), InvariantResult::Passed);
        assert_eq!(result(two(1)), InvariantResult::Failed);
        assert_eq!(result(two(3)), InvariantResult::Failed);
        let unprocessed = transact(first(committed.clone()), (1, 2, 150), unknown());
        assert_eq!(
            result(read(unprocessed, 200, &[0, 1])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn atomicity_is_unknown_if_a_partial_read_misses_records_of_an_unacked_commit() {
        let mut history = read(first(TransactionOutcome::Committed), 200, &[0, 1]).finish();
        history.stable_reads[0].unread =
            Some(String::from("it serves records up to offset 1 only"));
        let result = |history: &History| {
            check_history(history)
                .invariant(Invariant::AtomicTransactions)
                .result
        };
        assert_eq!(result(&history), InvariantResult::Failed);
        history.transactions[0].answered = None;
        assert_eq!(result(&history), InvariantResult::Unknown);
    }

    #[test]
    fn a_read_committed_violation_lists_the_aborted_transaction_as_evidence() {
        let history = read(first(TransactionOutcome::Aborted), 200, &[0, 1]).finish();
        let report = check_history(&history);
        let violation = &report.invariant(Invariant::ReadCommitted).anomalies[0];
        let evidence: Vec<&str> = violation
            .evidence
            .iter()
            .map(|event| event.what.as_str())
            .collect();
        let says = |words: &str| evidence.iter().any(|line| line.contains(words));
        assert!(
            says("client-1 ends its transaction for offsets 0..2 of t-0: aborted"),
            "{evidence:#?}"
        );
        assert!(
            says("node-1 returns v0.0 at offset 0 of t-0 as committed"),
            "{evidence:#?}"
        );
    }

    #[test]
    fn the_checker_reports_the_offset_at_which_a_fenced_producer_wrote() {
        let history = transact(first(unknown()), (2, 2, 210), unknown());
        let history = transact(history, (1, 4, 250), unknown()).copies(&[0, 1, 2, 3, 4, 5]);
        assert_eq!(
            history.violation(Invariant::FencedProducers).offset,
            Some(4)
        );
    }
}

//! Checks the last stable offset in each fetch response (KIP-98).
//!
//! It is the first offset of the oldest open transaction, or else the high watermark. If it is too
//! low, consumers with `read_committed` starve. If it is too high, they get open transactions.

use std::collections::BTreeSet;

use chronik_platform::host::HashMap;

use super::decreases;
use crate::Invariant;
use crate::checker::facts::{HistoryIndex, Watermarks};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{Micros, TransactionOutcome};

/// Adds a violation to `findings` for each wrong last stable offset that a broker returned (KIP-98). The correct value
/// is the first offset of the oldest open transaction, or the high watermark if none is open.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let transactions = transactions(facts);
    // Apache Kafka reads the offsets of a response one after the other, and they may go back.
    let is_exact = (facts
        .history
        .header
        .exemption_reason(Invariant::HighWatermark))
    .is_none();
    for response in &facts.watermarks {
        let Some(last_stable) = response.last_stable() else {
            continue;
        };
        findings.examined += 1;
        let known = &transactions[facts.partition_index(response.partition)];
        let too_low = known.is_complete
            && last_stable < response.high_watermark
            && !known.starts.contains(&last_stable);
        let beyond = response.records_end.filter(|end| *end > last_stable);
        if too_low {
            report(response, "no transaction begins there", findings);
        } else if let Some(open) = known
            .open_at(response.answered)
            .filter(|open| *open < last_stable)
        {
            report(
                response,
                &format!("the transaction at offset {open} was open"),
                findings,
            );
        } else if is_exact && last_stable > response.high_watermark {
            report(response, "the high watermark is lower", findings);
        } else if let Some(end) = beyond.filter(|_| is_exact && response.is_read_committed) {
            report(
                response,
                &format!("sent offset {} as committed", end - 1),
                findings,
            );
        }
    }
    if is_exact {
        decreases(facts, Watermarks::last_stable, |response, before| {
            let but = format!("had returned {} earlier, at {}", before.offset, before.at);
            report(response, &but, findings);
        });
    }
}

fn report(response: &Watermarks, but: &str, findings: &mut ViolationLog<'_>) {
    let node = response.node;
    let at = response.answered;
    let offset = response.last_stable().unwrap_or_default();
    findings.record_violation(
        ViolationLocation::offset(response.partition, offset),
        |name| format!("{node} returned last stable offset {offset} of {name} at {at}, but {but}"),
    );
}

/// The transactions that wrote to one partition.
#[derive(Debug, Default)]
struct PartitionTransactions {
    /// The first offset of each.
    starts: BTreeSet<i64>,
    /// Whether `starts` has all of them: the history and the final log are complete.
    is_complete: bool,
    /// Until each time, a transaction with at most this first offset was open or had not begun.
    /// Sorted by time.
    open: Vec<(Micros, i64)>,
}

impl PartitionTransactions {
    /// The smallest first offset of the transactions that their clients had not ended at this time.
    fn open_at(&self, at: Micros) -> Option<i64> {
        let later = self.open.partition_point(|(until, _)| *until <= at);
        self.open.get(later).map(|(_, start)| *start)
    }

    fn sort(&mut self) {
        self.open.sort_unstable();
        let mut smallest = i64::MAX;
        for (_, start) in self.open.iter_mut().rev() {
            smallest = smallest.min(*start);
            *start = smallest;
        }
    }
}

/// The transactions of each partition, by its number.
fn transactions(facts: &HistoryIndex<'_>) -> Vec<PartitionTransactions> {
    let history = facts.history;
    let empty = facts
        .partitions
        .iter()
        .map(|partition| PartitionTransactions {
            is_complete: history.end.is_some() && facts.final_log(*partition).is_some(),
            ..PartitionTransactions::default()
        });
    let mut partitions: Vec<_> = empty.collect();
    let last: HashMap<_, _> = history
        .transactions
        .iter()
        .map(|one| (one.client, one.sent))
        .collect();
    for transaction in &history.transactions {
        // A successor may abort the last transaction of a session before its client ends it.
        let is_ended_by_client = transaction.outcome == TransactionOutcome::Committed
            || transaction.sent < last[&transaction.client];
        for batch in &transaction.values {
            let sent = facts.sent_value(batch.0);
            if let Some((number, start)) = sent.and_then(|sent| Some((sent.partition, sent.found?)))
            {
                let partition = &mut partitions[number as usize];
                partition.starts.insert(start);
                partition
                    .open
                    .extend(is_ended_by_client.then_some((transaction.sent, start)));
            }
        }
    }
    partitions.iter_mut().for_each(PartitionTransactions::sort);
    partitions
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_model::NodeId;

    use super::*;
    use crate::checker::check_history;
    use crate::checker::findings::InvariantResult::{self, Failed, Passed, Unknown};
    use crate::checker::tests::history_builder::{HERE, HistoryBuilder, THERE};
    use crate::history::{
        ClientId, EnginePromises, Event, History, InapplicableInvariant, Records, StableRead,
        Transaction, ValueId, ValueRange,
    };

    /// Offset 0 is outside of transactions. Offsets 1 and 2 are in one that is committed at 100. Each
    /// response has its time, its last stable offset and high watermark 3.
    fn history(responses: &[(u64, i64)]) -> History {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 2);
        let mut history = history.event(Event::Transaction(Transaction {
            client: ClientId(1),
            transactional_id: Arc::from("t"),
            session: Micros(0),
            input: THERE,
            from: 0,
            end: 2,
            values: vec![ValueRange(ValueId(2), 2)],
            sent: Micros(100),
            answered: Some(Micros(110)),
            outcome: TransactionOutcome::Committed,
        }));
        for (at, last_stable) in responses {
            history = history.event(Event::StableRead(StableRead {
                node: NodeId(1),
                partition: HERE,
                sent: Micros(*at),
                answered: Micros(at + 5),
                high_watermark: Some(3),
                last_stable_lag: Some(3 - last_stable),
                goal: None,
                unread: None,
                records: Records::default(),
            }));
        }
        history.copies(&[1, 2, 3]).finish()
    }

    fn result(history: &History) -> InvariantResult {
        check_history(history)
            .invariant(Invariant::LastStableOffset)
            .result
    }

    #[test]
    fn the_check_fails_if_the_last_stable_offset_is_beyond_an_open_transaction() {
        assert_eq!(result(&history(&[(50, 1), (120, 1), (130, 3)])), Passed);
        assert_eq!(result(&history(&[(50, 3)])), Failed);
        assert_eq!(result(&history(&[])), Unknown);
    }

    #[test]
    fn the_checker_fails_if_the_last_stable_offset_lags_after_all_transactions_end() {
        for last_stable in [0, 2, 4] {
            assert_eq!(
                result(&history(&[(120, last_stable)])),
                Failed,
                "{last_stable}"
            );
        }
    }

    #[test]
    fn the_check_fails_if_a_read_committed_fetch_reads_past_the_last_stable_offset() {
        let mut history = history(&[(120, 1)]);
        history.stable_reads[0].records.push(0, ValueId(1));
        assert_eq!(result(&history), Passed);
        history.stable_reads[0].records.push(1, ValueId(2));
        assert_eq!(result(&history), Failed);
    }

    #[test]
    fn the_check_fails_if_the_last_stable_offset_decreases() {
        let mut history = history(&[(120, 3), (130, 1)]);
        assert_eq!(result(&history), Failed);
        let invariant = Invariant::HighWatermark;
        let why = String::new();
        history.header.engine = Some(EnginePromises {
            excepted: vec![InapplicableInvariant { invariant, why }],
            allowed_loss: None,
        });
        assert_eq!(result(&history), Passed);
    }
}

//! A naive checker of transactions, with a few lines for each invariant and quadratic time. It must
//! agree with the real checker on randomly changed histories.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};

use super::transactions::{INPUT, INVARIANTS, clean, failed};
use crate::Invariant;
use crate::history::{
    ClientId, History, Micros, ProduceAttempt, ProduceOutcome, StableRead, Transaction,
    TransactionOutcome, ValueId,
};

/// The invariants that are violated.
fn naive(history: &History) -> BTreeSet<Invariant> {
    let broken = INVARIANTS.into_iter().filter(|invariant| match invariant {
        Invariant::ReadCommitted => shown_too_much(history),
        Invariant::AtomicTransactions => torn(history),
        Invariant::FencedProducers => accepted_fenced(history),
        _ => not_once(history),
    });
    broken.collect()
}

fn has(read: &StableRead, value: ValueId) -> bool {
    let runs = &read.records.values;
    runs.iter().any(|run| run.range().position(value).is_some())
}

fn values(transaction: &Transaction) -> impl Iterator<Item = ValueId> {
    transaction.values.iter().flat_map(|range| range.ids())
}

fn shown_too_much(history: &History) -> bool {
    history.transactions.iter().any(|transaction| {
        let hides = |read: &&StableRead| {
            transaction.outcome == TransactionOutcome::Aborted
                || read.answered < transaction.sent
                || shown(history, transaction).is_some_and(|shown| !shown.contains(&true))
        };
        history
            .stable_reads
            .iter()
            .filter(hides)
            .any(|read| values(transaction).any(|value| has(read, value)))
    })
}

/// For each value of a transaction and each replica of its partition, whether the replica returns
/// it at the end. `None` if a partition was not read.
fn shown(history: &History, transaction: &Transaction) -> Option<Vec<bool>> {
    let mut shown = Vec::new();
    for value in values(transaction) {
        let attempt = history
            .attempts
            .iter()
            .find(|attempt| attempt.values.position(value).is_some())?;
        let reads = history.stable_reads.iter().filter(|read| {
            read.partition == attempt.partition && read.goal.is_some() && read.unread.is_none()
        });
        let before = shown.len();
        shown.extend(reads.map(|read| has(read, value)));
        if shown.len() == before {
            return None;
        }
    }
    Some(shown)
}

fn is_committed(history: &History, transaction: &Transaction) -> Option<bool> {
    match transaction.outcome {
        TransactionOutcome::Committed => Some(true),
        TransactionOutcome::Aborted => Some(false),
        TransactionOutcome::Unknown { .. } => Some(shown(history, transaction)?.contains(&true)),
    }
}

fn torn(history: &History) -> bool {
    let unread = history
        .stable_reads
        .iter()
        .any(|read| read.unread.is_some());
    unread
        || history.transactions.iter().any(|transaction| {
            let Some(shown) = shown(history, transaction) else {
                return false;
            };
            let wants_all = match transaction.outcome {
                TransactionOutcome::Committed => true,
                TransactionOutcome::Aborted => return false,
                TransactionOutcome::Unknown { .. } => shown.contains(&true),
            };
            wants_all && shown.contains(&false)
        })
}

fn accepted_fenced(history: &History) -> bool {
    let is_late = |client: ClientId, at: Micros| {
        let all = &history.transactions;
        all.iter().filter(|own| own.client == client).any(|own| {
            let later =
                |other: &&Transaction| (other.session, other.client) > (own.session, own.client);
            all.iter()
                .filter(later)
                .any(|successor| successor.session < at)
        })
    };
    let wrote = history.attempts.iter().any(|attempt| {
        let value = attempt.values.0;
        let is_read = history.stable_reads.iter().any(|read| has(read, value));
        is_late(attempt.client, attempt.sent) && (attempt.acked_offset().is_some() || is_read)
    });
    let committed = |transaction: &Transaction| is_committed(history, transaction) == Some(true);
    wrote
        || history.transactions.iter().any(|transaction| {
            is_late(transaction.client, transaction.sent) && committed(transaction)
        })
}

fn not_once(history: &History) -> bool {
    let transactions = history.transactions.iter();
    let Some(committed) = transactions
        .map(|transaction| Some((transaction, is_committed(history, transaction)?)))
        .collect::<Option<Vec<_>>>()
    else {
        return false;
    };
    let committed: Vec<_> = committed
        .into_iter()
        .filter_map(|(transaction, is_committed)| is_committed.then_some(transaction))
        .collect();
    let acked = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == INPUT)
        .filter_map(ProduceAttempt::last_offset)
        .max()
        .unwrap_or(-1)
        + 1;
    let end = committed
        .iter()
        .map(|transaction| transaction.end)
        .max()
        .unwrap_or(0)
        .max(acked);
    (0..end).any(|offset| {
        committed
            .iter()
            .filter(|transaction| (transaction.from..transaction.end).contains(&offset))
            .count()
            != 1
    })
}

/// A random change: its kind, position and amount.
fn change(history: &mut History, (what, place, by): (u8, usize, u8)) {
    let small = i64::from(by % 3);
    let transactions = history.transactions.len();
    let transaction = &mut history.transactions[place % transactions];
    let reads = history.stable_reads.len();
    let read = &mut history.stable_reads[place % reads];
    match what % 8 {
        0 => {
            let why = String::from("time-out");
            transaction.outcome = match by % 3 {
                0 => TransactionOutcome::Committed,
                1 => TransactionOutcome::Aborted,
                _ => TransactionOutcome::Unknown { why },
            };
        }
        1 => transaction.from = (transaction.from - small).max(0),
        2 => transaction.end += small,
        3 => transaction.sent.0 = transaction.sent.0.saturating_sub(300 * u64::from(by)),
        4 => drop(read.records.values.pop()),
        5 => read.answered = Micros(0),
        6 => drop(history.stable_reads.remove(place % reads)),
        _ => {
            let attempts = history.attempts.len() - 1;
            let attempt = &mut history.attempts[place % attempts];
            attempt.outcome = ProduceOutcome::Ok { base: 9_000 };
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn the_transaction_checks_agree_with_a_reference_implementation_on_random_histories(
        seed in any::<u64>(),
        changes in vec(any::<(u8, usize, u8)>(), 0..4),
    ) {
        let mut history = clean(seed);
        for one in changes {
            change(&mut history, one);
        }
        prop_assert_eq!(failed(&history), naive(&history));
    }
}

//! Which transaction a value belongs to, and which transactions clients with `read_committed` see at
//! the end.

use std::collections::BTreeMap;

use super::contents::ContentId;
use super::{HistoryIndex, sent};
use crate::history::{History, StableRead, Transaction, TransactionOutcome, ValueId};

/// Marks a value that was not written in a transaction.
const NONE: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(crate) struct TransactionIndex {
    /// The index of each value's transaction. Empty if the history has no transactions.
    owners: Vec<u32>,
    /// The visibility of each transaction, in the order of the history.
    visibility: Vec<Visibility>,
}

/// Which records of a transaction clients with `read_committed` get at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// All, from each replica.
    All,
    None,
    Part {
        /// A value that a replica returns.
        shown: ValueId,
        /// A value that a replica does not return. It may be the same value on another replica.
        hidden: ValueId,
    },
    /// No replica of a partition was read completely.
    Unread,
}

impl TransactionIndex {
    /// Builds an index of the transactions in a scenario run. For each transaction, it stores which records were
    /// written and whether they were readable at the end of the run.
    pub(crate) fn new(facts: &HistoryIndex<'_>) -> Self {
        let transactions = &facts.history.transactions;
        if transactions.is_empty() {
            return Self::default();
        }
        let mut owners = vec![NONE; facts.sent.len()];
        for (owner, transaction) in (0..).zip(transactions) {
            for index in indexes(facts, transaction) {
                owners[index] = owner;
            }
        }
        let finals = final_stable_reads(facts.history);
        let mut replicas = vec![0; facts.partitions.len()];
        for read in &finals {
            replicas[facts.partition_index(read.partition)] += 1;
        }
        let copies = sent::count_copies(
            facts,
            finals.iter().map(|read| (read.partition, &read.records)),
        );
        let visibility = transactions.iter().map(|transaction| {
            let values = indexes(facts, transaction).map(|index| {
                let replicas = replicas[facts.sent[index].partition as usize];
                (
                    facts.contents.values.id(index as u32),
                    copies[index],
                    replicas,
                )
            });
            visibility(values)
        });
        Self {
            visibility: visibility.collect(),
            owners,
        }
    }

    /// Returns the transaction in `history` that wrote the record identified by `content`. `None` if the record was not
    /// written in a transaction.
    pub(crate) fn transaction_of<'a>(
        &self,
        history: &'a History,
        content: ContentId,
    ) -> Option<&'a Transaction> {
        let owner = *self.owners.get(content.0 as usize)?;
        history.transactions.get(owner as usize)
    }

    /// Whether the record identified by `content` belongs to a transaction that `read_committed` consumers cannot see.
    /// That is the case if no replica returned any record of the transaction when the logs were read at the end of the
    /// scenario.
    pub(crate) fn is_hidden(&self, content: ContentId) -> bool {
        let owner = self.owners.get(content.0 as usize);
        owner.and_then(|owner| self.visibility.get(*owner as usize)) == Some(&Visibility::None)
    }

    /// Returns each transaction in `history` with its visibility: how much of it `read_committed` consumers could read
    /// at the end of the run.
    pub(crate) fn all<'a>(
        &self,
        history: &'a History,
    ) -> impl Iterator<Item = (&'a Transaction, Visibility)> {
        let visibility = self.visibility.iter().copied();
        history.transactions.iter().zip(visibility)
    }
}

impl Visibility {
    /// Whether `transaction` was committed. Uses the outcome that its producer received, if any. Otherwise, it counts
    /// as committed if any of its records is visible to consumers. Returns `None` if that is also unknown, because its
    /// partitions were not read completely.
    pub(crate) fn is_committed(self, transaction: &Transaction) -> Option<bool> {
        match (&transaction.outcome, self) {
            (TransactionOutcome::Committed, _) => Some(true),
            (TransactionOutcome::Aborted, _) | (_, Self::None) => Some(false),
            (_, Self::All | Self::Part { .. }) => Some(true),
            (_, Self::Unread) => None,
        }
    }
}

/// The indexes of a transaction's values. Skips values that were never sent, which only a damaged
/// history has.
fn indexes(facts: &HistoryIndex<'_>, transaction: &Transaction) -> impl Iterator<Item = usize> {
    let mut found = Vec::new();
    for range in &transaction.values {
        let values = &facts.contents.values;
        values.for_each_piece(*range, |_, count, index| {
            found.extend(index.map(|index| index..index + count));
        });
    }
    found.into_iter().flatten().map(|index| index as usize)
}

/// Returns, for each replica, the last `read_committed` read of its whole log that completed during the test run.
pub(crate) fn final_stable_reads(history: &History) -> Vec<&StableRead> {
    let finals: BTreeMap<_, _> = history
        .stable_reads
        .iter()
        .filter(|read| read.goal.is_some() && read.unread.is_none())
        .map(|read| ((read.partition, read.node), read))
        .collect();
    finals.into_values().collect()
}

/// `values` has each value with the number of replicas that return it, and the number of replicas.
fn visibility(values: impl Iterator<Item = (ValueId, u16, u16)>) -> Visibility {
    let mut shown = None;
    let mut hidden = None;
    for (value, copies, replicas) in values {
        if replicas == 0 {
            return Visibility::Unread;
        }
        shown = shown.or((copies > 0).then_some(value));
        hidden = hidden.or((copies < replicas).then_some(value));
    }
    match (shown, hidden) {
        (Some(shown), Some(hidden)) => Visibility::Part { shown, hidden },
        (Some(_), None) => Visibility::All,
        (None, _) => Visibility::None,
    }
}

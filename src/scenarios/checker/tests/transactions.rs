//! Generates correct histories with transactions, and changes them in one way each, which the checker
//! must notice.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_model::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::history_builder::{NODES, header};
use crate::Invariant;
use crate::checker::check_history;
use crate::checker::findings::InvariantResult;
use crate::history::{
    BatchIdentity, ClientId, EndReason, Event, History, Micros, MinimumEvidence, ProduceAttempt,
    ProduceOutcome, Records, ScenarioEnd, StableRead, Topic, TopicPartition, Transaction,
    TransactionOutcome, ValueId, ValueRange,
};

pub(super) const INVARIANTS: [Invariant; 4] = [
    Invariant::ReadCommitted,
    Invariant::AtomicTransactions,
    Invariant::FencedProducers,
    Invariant::ExactlyOnce,
];
pub(super) const INPUT: TopicPartition = TopicPartition(0, 0);
const OUTPUTS: [TopicPartition; 2] = [TopicPartition(1, 0), TopicPartition(1, 1)];
const TRANSACTIONS: u32 = 40;

/// Returns a history without violations: one processor, whose sessions replace each other.
pub(super) fn clean(seed: u64) -> History {
    let mut world = World::new(seed);
    for _ in 0..TRANSACTIONS {
        world.transact();
        if world.rng.random_ratio(1, 2) {
            world.read(None);
        }
    }
    world.finish()
}

struct World {
    rng: StdRng,
    now: u64,
    client: ClientId,
    session: Micros,
    position: i64,
    values: u64,
    /// The values of each output partition, if they were committed. Markers have offsets, too.
    logs: [Vec<Option<ValueId>>; 2],
    history: History,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            rng: StdRng::seed_from_u64(seed),
            now: 0,
            client: ClientId(1),
            session: Micros(0),
            position: 0,
            values: 0,
            logs: Default::default(),
            history: History::new(header(MinimumEvidence::default())),
        };
        for (name, partitions) in [("in", 1), ("out", 2)] {
            let at = Micros(0);
            let name = String::from(name);
            let partitions = vec![NODES.into(); partitions];
            world.push(Event::Topic(Topic {
                at,
                name,
                partitions,
                moves: false,
            }));
        }
        world
    }

    fn push(&mut self, event: Event) {
        self.history.push(event).expect("the event is valid");
    }

    fn tick(&mut self) -> Micros {
        self.now += self.rng.random_range(5..50);
        Micros(self.now)
    }

    fn transact(&mut self) {
        let sent = self.tick();
        let end = self.position + self.rng.random_range(1..5);
        let luck = self.rng.random_range(0..8);
        let is_committed = luck > 2;
        let mut transaction = Transaction {
            client: self.client,
            transactional_id: Arc::from("t"),
            session: self.session,
            input: INPUT,
            from: self.position,
            end,
            values: vec![self.write(OUTPUTS[0], Some(is_committed))],
            sent,
            answered: None,
            outcome: TransactionOutcome::Aborted,
        };
        if luck == 0 {
            self.client.0 += 1;
            self.session = self.tick();
        }
        // A session that was replaced is rejected.
        let second = (luck > 0).then_some(is_committed);
        let own = std::mem::replace(&mut self.client, transaction.client);
        transaction.values.push(self.write(OUTPUTS[1], second));
        self.client = own;
        transaction.sent = self.tick();
        transaction.answered = Some(self.tick());
        let why = String::from("time-out");
        transaction.outcome = match luck {
            0 | 1 => TransactionOutcome::Aborted,
            2 | 3 => TransactionOutcome::Unknown { why },
            _ => TransactionOutcome::Committed,
        };
        if is_committed {
            self.position = end;
        }
        self.push(Event::Transaction(transaction));
        self.logs.iter_mut().for_each(|log| log.push(None));
    }

    /// Writes up to three values. `committed` is `None` if the broker rejects them.
    fn write(&mut self, partition: TopicPartition, committed: Option<bool>) -> ValueRange {
        let sent = self.tick();
        let answered = self.tick();
        let values = ValueRange(ValueId(self.values), self.rng.random_range(1..4));
        self.values += u64::from(values.1);
        let log = &mut self.logs[partition.1 as usize];
        let base = log.len() as i64;
        let outcome = match committed {
            Some(committed) => {
                log.extend(values.ids().map(|value| committed.then_some(value)));
                ProduceOutcome::Ok { base }
            }
            None => ProduceOutcome::Failed { code: 47 },
        };
        let attempt = self.attempt(partition, values, outcome);
        self.push(Event::Produce(ProduceAttempt {
            intended: sent,
            sent,
            answered,
            ..attempt
        }));
        values
    }

    fn attempt(
        &self,
        partition: TopicPartition,
        values: ValueRange,
        outcome: ProduceOutcome,
    ) -> ProduceAttempt {
        ProduceAttempt {
            client: self.client,
            number: self.values,
            connection: 1,
            identity: Some(BatchIdentity {
                producer: 7,
                epoch: self.values as i16,
                sequence: 0,
            }),
            partition,
            values,
            intended: Micros(0),
            sent: Micros(0),
            answered: Micros(0),
            broker: NodeId(1),
            outcome,
        }
    }

    /// Reads all committed records from each replica.
    fn read(&mut self, goal: Option<i64>) {
        for partition in OUTPUTS {
            for node in NODES {
                let sent = self.tick();
                let answered = self.tick();
                let mut records = Records::default();
                for (offset, value) in (0..).zip(&self.logs[partition.1 as usize]) {
                    if let Some(value) = value {
                        records.push(offset, *value);
                    }
                }
                self.push(Event::StableRead(StableRead {
                    node,
                    high_watermark: None,
                    last_stable_lag: None,
                    partition,
                    sent,
                    answered,
                    goal,
                    unread: None,
                    records,
                }));
            }
        }
    }

    /// The processor ends after the last record of its input.
    fn finish(mut self) -> History {
        self.read(Some(1));
        let records = self.position as u32;
        let values = ValueRange(ValueId::of(1, 0), records.max(1));
        let input = self.attempt(INPUT, values, ProduceOutcome::Ok { base: 0 });
        self.push(Event::Produce(input));
        let at = self.tick();
        let how = EndReason::Complete;
        self.push(Event::End(ScenarioEnd { at, how }));
        self.history
    }
}

/// The invariants that the checker reports as violated.
pub(super) fn failed(history: &History) -> BTreeSet<Invariant> {
    let report = check_history(history);
    let failed =
        |invariant: &Invariant| report.invariant(*invariant).result == InvariantResult::Failed;
    INVARIANTS.into_iter().filter(failed).collect()
}

#[test]
fn the_transaction_checks_report_no_false_violations_on_random_valid_histories() {
    for seed in 0..100 {
        let report = check_history(&clean(seed));
        for invariant in INVARIANTS {
            let report = report.invariant(invariant);
            assert_eq!(
                report.result,
                InvariantResult::Passed,
                "seed {seed}: {report:#?}"
            );
        }
    }
}

/// Changes a history. Returns `None` if the history has nothing to change.
type Spoil = fn(&mut History) -> Option<()>;

/// Each change with the invariant that must report it.
const CHANGES: [(&str, Invariant, Spoil); 11] = [
    (
        "show an aborted record",
        Invariant::ReadCommitted,
        |history| {
            transaction(history, &TransactionOutcome::Committed)?.outcome =
                TransactionOutcome::Aborted;
            Some(())
        },
    ),
    (
        "show an open transaction",
        Invariant::ReadCommitted,
        |history| {
            let end = history.end?.at;
            transaction(history, &TransactionOutcome::Committed)?.sent = end;
            Some(())
        },
    ),
    (
        "hide a record on one replica",
        Invariant::AtomicTransactions,
        |history| {
            history
                .stable_reads
                .last_mut()?
                .records
                .values
                .pop()
                .map(drop)
        },
    ),
    (
        "hide a partition",
        Invariant::AtomicTransactions,
        |history| {
            history
                .stable_reads
                .iter_mut()
                .filter(|read| read.partition == OUTPUTS[0])
                .for_each(|read| read.records.values.clear());
            Some(())
        },
    ),
    (
        "hide every record",
        Invariant::AtomicTransactions,
        |history| {
            history
                .stable_reads
                .iter_mut()
                .for_each(|read| read.records.values.clear());
            Some(())
        },
    ),
    (
        "never end a transaction",
        Invariant::AtomicTransactions,
        |history| {
            let why = String::from("it serves records up to offset 3 only");
            history.stable_reads.last_mut()?.unread = Some(why);
            Some(())
        },
    ),
    (
        "accept a fenced producer",
        Invariant::FencedProducers,
        |history| {
            let fenced = history
                .attempts
                .iter_mut()
                .find(|attempt| attempt.code() == Some(47))?;
            fenced.outcome = ProduceOutcome::Ok { base: 9_000 };
            Some(())
        },
    ),
    (
        "accept a fenced producer without an offset",
        Invariant::FencedProducers,
        |history| {
            let fenced = history
                .attempts
                .iter_mut()
                .find(|attempt| attempt.code() == Some(47))?;
            fenced.outcome = ProduceOutcome::OkWithoutOffset { code: 46 };
            Some(())
        },
    ),
    (
        "commit for a fenced producer",
        Invariant::FencedProducers,
        |history| {
            let fenced = history
                .attempts
                .iter()
                .find(|attempt| attempt.code() == Some(47))?
                .client;
            history
                .transactions
                .iter_mut()
                .rev()
                .find(|transaction| transaction.client == fenced)?
                .outcome = TransactionOutcome::Committed;
            Some(())
        },
    ),
    (
        "process a record twice",
        Invariant::ExactlyOnce,
        |history| {
            let mut transactions = history.transactions.iter_mut().rev();
            let committed = |transaction: &&mut Transaction| {
                transaction.outcome == TransactionOutcome::Committed && transaction.from > 0
            };
            transactions.find(committed)?.from -= 1;
            Some(())
        },
    ),
    ("skip the last record", Invariant::ExactlyOnce, |history| {
        history.attempts.last_mut()?.values.1 += 1;
        Some(())
    }),
];

fn transaction<'a>(
    history: &'a mut History,
    outcome: &TransactionOutcome,
) -> Option<&'a mut Transaction> {
    history
        .transactions
        .iter_mut()
        .find(|transaction| transaction.outcome == *outcome)
}

#[test]
fn the_checker_fails_a_history_that_was_edited_to_break_a_transaction_invariant() {
    for (name, invariant, spoil) in CHANGES {
        let mut spoilt = 0;
        for seed in 0..40 {
            let mut history = clean(seed);
            if spoil(&mut history).is_some() {
                spoilt += 1;
                assert!(failed(&history).contains(&invariant), "{name}, seed {seed}");
            }
        }
        assert!(spoilt >= 10, "{name} was tried {spoilt} times");
    }
}

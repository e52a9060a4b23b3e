//! A naive checker with a few lines for each invariant and quadratic time. It must agree with the
//! real checker on randomly changed histories.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::NodeId;
use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

use super::random_change::histories;
use crate::Invariant;
use crate::checker::check_history;
use crate::checker::findings::InvariantResult;
use crate::history::{
    AssignmentId, BatchIdentity, CommitOutcome, CommittedOffset, History, Micros, NodeChange,
    ProduceAttempt, ProduceOutcome, Read, ReadAnswer, TopicPartition, ValueId,
};

/// The invariants that have a naive check.
const INVARIANTS: [Invariant; 8] = [
    Invariant::AckedIsDurable,
    Invariant::OneOffsetOneValue,
    Invariant::NoDuplicate,
    Invariant::NoPhantomRecords,
    Invariant::Order,
    Invariant::HighWatermark,
    Invariant::OneLeaderPerEpoch,
    Invariant::CommittedOffsets,
];

/// A value at an offset, from an ack or a read.
#[derive(Clone, Copy)]
struct Sighting {
    partition: TopicPartition,
    offset: i64,
    value: ValueId,
    at: Micros,
    acked: bool,
}

struct Naive<'a> {
    history: &'a History,
    seen: Vec<Sighting>,
}

impl<'a> Naive<'a> {
    fn new(history: &'a History) -> Self {
        let mut seen = Vec::new();
        for attempt in &history.attempts {
            let Some(base) = attempt.acked_offset() else {
                continue;
            };
            for (offset, value) in (base..).zip(attempt.values.ids()) {
                let partition = attempt.partition;
                let at = attempt.answered;
                seen.push(Sighting {
                    partition,
                    offset,
                    value,
                    at,
                    acked: true,
                });
            }
        }
        for read in &history.reads {
            for (offset, value) in records(read) {
                let partition = read.partition;
                let at = read.answered;
                seen.push(Sighting {
                    partition,
                    offset,
                    value,
                    at,
                    acked: false,
                });
            }
        }
        for copy in &history.replicas {
            for (offset, value) in copy.records.values.iter().flat_map(|run| run.pairs()) {
                let partition = copy.partition;
                let at = copy.ended;
                seen.push(Sighting {
                    partition,
                    offset,
                    value,
                    at,
                    acked: false,
                });
            }
        }
        Self { history, seen }
    }

    fn broken(&self) -> BTreeSet<Invariant> {
        let broken = INVARIANTS.into_iter().filter(|invariant| match invariant {
            Invariant::AckedIsDurable => self.lost(),
            Invariant::OneOffsetOneValue => self.two_values(),
            Invariant::NoDuplicate => self.two_offsets() || self.unfit(),
            Invariant::NoPhantomRecords => self.appeared(),
            Invariant::Order => self.disordered(),
            Invariant::HighWatermark => self.watermark(),
            Invariant::OneLeaderPerEpoch => self.two_leaders() || self.two_epochs(),
            _ => self.uncommitted(),
        });
        broken.collect()
    }

    fn attempts_of(&self, value: ValueId) -> Vec<&'a ProduceAttempt> {
        let mut of: Vec<_> = self
            .history
            .attempts
            .iter()
            .filter(|a| a.values.ids().any(|id| id == value))
            .collect();
        of.sort_by_key(|attempt| attempt.number);
        of
    }

    /// The attempts that may have stored a value.
    fn storing(&self, value: ValueId) -> Vec<&'a ProduceAttempt> {
        let mut attempts = self.attempts_of(value);
        attempts.retain(|a| !matches!(a.outcome, ProduceOutcome::Failed { .. }));
        attempts
    }

    fn lost(&self) -> bool {
        let read = self.history.reads.iter().flat_map(|read| {
            records(read)
                .into_iter()
                .map(|(offset, _)| offset)
                .map(|offset| (read.partition, offset))
        });
        let mut copies = self.history.replicas.iter();
        let read: Vec<_> = read.collect();
        let cut = copies.any(|copy| {
            read.iter()
                .any(|(partition, offset)| *partition == copy.partition && *offset >= copy.end)
        });
        cut || self.acked_and_lost()
    }

    fn acked_and_lost(&self) -> bool {
        self.seen.iter().filter(|seen| seen.acked).any(|acked| {
            self.history
                .replicas
                .iter()
                .filter(|copy| copy.partition == acked.partition)
                .any(|copy| {
                    let mut held = copy.records.values.iter().flat_map(|run| run.range().ids());
                    !held.any(|value| value == acked.value)
                })
        })
    }

    fn two_values(&self) -> bool {
        self.pairs(|a, b| a.offset == b.offset && a.value != b.value)
    }

    fn two_offsets(&self) -> bool {
        self.pairs(|a, b| {
            if a.value != b.value || a.offset == b.offset {
                return false;
            }
            let attempts = self.attempts_of(a.value);
            let Some(first) = attempts
                .first()
                .filter(|first| first.partition == a.partition)
            else {
                return false;
            };
            let same = |other: &&ProduceAttempt| {
                other.identity.is_some() && other.identity == first.identity
            };
            let copies: BTreeSet<i64> = self
                .seen
                .iter()
                .filter(|c| (c.value, c.partition) == (a.value, a.partition))
                .map(|copy| copy.offset)
                .collect();
            attempts.iter().all(same) || copies.len() > self.storing(a.value).len()
        })
    }

    /// Whether a sequence number was rejected although all before it were acked.
    fn unfit(&self) -> bool {
        let attempts = &self.history.attempts;
        attempts
            .iter()
            .filter(|a| a.code() == Some(45))
            .filter_map(|a| Some((a, a.identity?)))
            .any(|(a, own)| {
                let follows = |b: &ProduceAttempt| {
                    let precedes = |of: BatchIdentity| {
                        (of.producer, of.sequence + b.values.1 as i32)
                            == (own.producer, own.sequence)
                    };
                    (b.partition, b.connection) == (a.partition, a.connection)
                        && b.identity.is_some_and(precedes)
                        && b.acked_offset().is_some()
                        && b.number < a.number
                };
                attempts.iter().any(follows)
                    || (0..own.sequence).all(|sequence| {
                        attempts.iter().any(|b| {
                            let same = |of: &BatchIdentity| {
                                let last = of.sequence + b.values.1 as i32;
                                (of.producer, b.partition) == (own.producer, a.partition)
                                    && (of.sequence..last).contains(&sequence)
                            };
                            b.identity.as_ref().is_some_and(same)
                                && b.acked_offset().is_some()
                                && b.answered < a.sent
                        })
                    })
            })
    }

    /// Whether `blame` holds for two sightings in the same partition.
    fn pairs(&self, blame: impl Fn(&Sighting, &Sighting) -> bool) -> bool {
        self.seen.iter().enumerate().any(|(place, a)| {
            self.seen[place + 1..]
                .iter()
                .filter(|b| a.partition == b.partition)
                .any(|b| blame(a, b))
        })
    }

    fn appeared(&self) -> bool {
        self.seen.iter().filter(|seen| !seen.acked).any(|seen| {
            let attempts = self.attempts_of(seen.value);
            let Some(first) = attempts.first() else {
                return true;
            };
            first.partition != seen.partition
                || self.storing(seen.value).iter().all(|a| a.sent > seen.at)
        })
    }

    fn disordered(&self) -> bool {
        self.sends_disordered()
            || self
                .history
                .reads
                .iter()
                .any(|read| self.read_disordered(read))
    }

    fn sends_disordered(&self) -> bool {
        let acked: Vec<&ProduceAttempt> = self
            .history
            .attempts
            .iter()
            .filter(|attempt| attempt.acked_offset().is_some())
            .collect();
        let first = |attempt: &ProduceAttempt| self.attempts_of(attempt.values.0)[0];
        acked.iter().any(|a| {
            acked
                .iter()
                .filter(|b| a.partition == b.partition)
                .any(|b| {
                    let began = match b.identity {
                        Some(_) => self.storing(b.values.0)[0].sent,
                        None => b.sent,
                    };
                    let producer =
                        |a: &ProduceAttempt| a.identity.map(|id| (id.producer, id.epoch));
                    let turn = |a: &ProduceAttempt| match a.identity {
                        Some(_) => first(a).number,
                        None => a.number,
                    };
                    let stream = a.client == b.client
                        && producer(a) == producer(b)
                        && (producer(a).is_some() || a.connection == b.connection);
                    let before = a.answered < began || stream && turn(a) < turn(b);
                    before && b.acked_offset() <= a.last_offset()
                })
        })
    }

    /// Whether a read goes back or skips a record within its assignment.
    fn read_disordered(&self, read: &Read) -> bool {
        let own = |other: &&Read| {
            (other.client, other.partition, &other.assignment)
                == (read.client, read.partition, &read.assignment)
        };
        let mine: Vec<&Read> = self.history.reads.iter().filter(own).collect();
        let ends = mine
            .iter()
            .filter(|other| other.sent < read.sent)
            .flat_map(|other| records(other).into_iter().map(|(at, _)| at + 1));
        let started = mine
            .iter()
            .min_by_key(|other| other.sent)
            .map_or(read.offset, |read| read.offset);
        let mut next = ends.max().unwrap_or(0).max(started);
        for (offset, _) in records(read) {
            let exists = |at: i64| {
                self.seen
                    .iter()
                    .filter(|seen| seen.partition == read.partition)
                    .any(|seen| seen.offset == at)
            };
            if offset < next || (next..offset).any(exists) {
                return true;
            }
            next = offset + 1;
        }
        false
    }

    fn watermark(&self) -> bool {
        let History {
            reads, attempts, ..
        } = self.history;
        reads.iter().any(|read| {
            let acks = attempts
                .iter()
                .filter(|a| a.partition == read.partition && a.answered < read.sent);
            let earlier = reads
                .iter()
                .filter(|r| r.partition == read.partition && r.answered < read.sent);
            let Some(now) = reported(read) else {
                let ends = acks.filter_map(|ack| Some(ack.last_offset()? + 1));
                let end = ends.chain(earlier.filter_map(reported)).fold(0, i64::max);
                return read.answer == ReadAnswer::Error { code: 1 } && end >= read.offset;
            };
            let is_own = |node, at| {
                node == read.broker && self.exits(node, at) == self.exits(node, read.sent)
            };
            let mut earlier =
                earlier.filter(|r| r.client == read.client || is_own(r.broker, r.sent));
            let mut acks = acks.filter(|ack| is_own(ack.broker, ack.sent));
            records(read).last().is_some_and(|last| last.0 >= now)
                || earlier.any(|earlier| reported(earlier) > Some(now))
                || acks.any(|ack| ack.last_offset() >= Some(now))
                || self.covers_unsent(read, now)
        })
    }

    fn exits(&self, node: NodeId, until: Micros) -> usize {
        self.history
            .nodes
            .iter()
            .filter(|event| event.node == node && event.at <= until)
            .filter(|event| matches!(event.change, NodeChange::Exited { .. }))
            .count()
    }

    /// Whether a record below a high watermark was sent after the response.
    fn covers_unsent(&self, read: &Read, high_watermark: i64) -> bool {
        let below = self
            .seen
            .iter()
            .filter(|seen| seen.partition == read.partition && seen.offset < high_watermark);
        // The first value that was seen at an offset counts.
        let values: BTreeMap<_, _> = below.rev().map(|seen| (seen.offset, seen.value)).collect();
        values
            .into_values()
            .filter_map(|value| self.attempts_of(value).first().copied())
            .any(|first| first.sent > read.answered)
    }

    fn two_leaders(&self) -> bool {
        let acked = |a: &ProduceAttempt| {
            let copy = self
                .history
                .replicas
                .iter()
                .rfind(|copy| copy.partition == a.partition)?;
            let base = a.acked_offset().filter(|base| *base < copy.end)?;
            let first = a.identity.is_none() || self.attempts_of(a.values.0)[0] == a;
            let epoch = copy.records.epoch_at(base).filter(|_| first)?;
            let mut stored = copy.records.values.iter().flat_map(|run| run.pairs());
            let replaced = stored.any(|(offset, value)| offset == base && value != a.values.0);
            // The epoch of a record that has replaced the acked one says nothing about the ack.
            let acked_earlier = replaced && self.epoch_led(a).is_some_and(|led| led < epoch);
            (!acked_earlier).then_some(epoch)
        };
        let attempts = &self.history.attempts;
        attempts.iter().any(|a| {
            let mut named = self.history.metadata_of(a.partition);
            named.any(|(_, seen)| Some(seen.epoch) == acked(a) && seen.leader != Some(a.broker))
        })
    }

    /// The epoch in which the broker last named itself as the leader, before it responded.
    fn epoch_led(&self, attempt: &ProduceAttempt) -> Option<i32> {
        let (_, seen) = self
            .history
            .metadata_of(attempt.partition)
            .filter(|(response, _)| response.node == attempt.broker)
            .filter(|(response, _)| response.at <= attempt.answered)
            .last()?;
        (seen.leader == Some(attempt.broker)).then_some(seen.epoch)
    }

    fn two_epochs(&self) -> bool {
        self.history.reads.iter().any(|read| {
            let log = self
                .history
                .replicas
                .iter()
                .rfind(|copy| copy.partition == read.partition)
                .unwrap();
            records(read).into_iter().any(|(offset, _)| {
                let returned = read.records().and_then(|records| records.epoch_at(offset));
                offset < log.end && returned.is_some() && returned != log.records.epoch_at(offset)
            })
        })
    }

    fn uncommitted(&self) -> bool {
        let History {
            commits, committed, ..
        } = self.history;
        let done = commits
            .iter()
            .filter(|commit| commit.outcome == CommitOutcome::Ok);
        let known = |at: Micros, partition: TopicPartition| {
            let by_commit = done
                .clone()
                .filter(move |c| c.partition == partition)
                .filter(move |c| c.answered < at)
                .map(|c| c.offset);
            let seen = committed
                .iter()
                .filter(move |c| c.partition == partition)
                .filter(move |c| c.answered < at)
                .filter_map(|c| c.offset);
            by_commit.chain(seen).max()
        };
        let fell = done
            .clone()
            .any(|c| Some(c.offset) < known(c.sent, c.partition));
        let told_less = committed
            .iter()
            .any(|c| c.offset < known(c.sent, c.partition));
        let invented = |c: &CommittedOffset| {
            let mut sent = commits.iter().filter(|other| {
                let is_rejected = matches!(other.outcome, CommitOutcome::Failed { .. });
                other.partition == c.partition && other.sent <= c.answered && !is_rejected
            });
            c.offset
                .is_some_and(|offset| !sent.any(|commit| commit.offset == offset))
        };
        let passed = commits.iter().any(|commit| {
            let given = self.history.reads.iter().filter(|read| {
                matches!(read.assignment, AssignmentId::Group { .. })
                    && reported(read).is_some()
                    && read.partition == commit.partition
                    && read.answered <= commit.sent
            });
            let ends =
                given.map(|read| records(read).last().map_or(read.offset, |last| last.0 + 1));
            let seen = committed
                .iter()
                .filter(|c| c.partition == commit.partition)
                .filter(|c| c.answered <= commit.sent);
            let processed = ends.chain(seen.filter_map(|c| c.offset)).max();
            processed.is_none_or(|processed| commit.offset > processed)
        });
        fell || told_less || passed || committed.iter().any(invented)
    }
}

fn records(read: &Read) -> Vec<(i64, ValueId)> {
    match &read.answer {
        ReadAnswer::Records { records, .. } => {
            records.values.iter().flat_map(|run| run.pairs()).collect()
        }
        _ => Vec::new(),
    }
}

fn reported(read: &Read) -> Option<i64> {
    match read.answer {
        ReadAnswer::Records { high_watermark, .. } => Some(high_watermark),
        _ => None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]
    #[test]
    fn the_checker_agrees_with_a_naive_reference_implementation_on_random_histories(history in histories()) {
        let report = check_history(&history);
        let failed = |invariant: &Invariant| report.invariant(*invariant).result == InvariantResult::Failed;
        let fast: BTreeSet<Invariant> = INVARIANTS.into_iter().filter(failed).collect();
        prop_assert_eq!(fast, Naive::new(&history).broken());
    }
}

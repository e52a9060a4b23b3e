//! Checks the order of records: offsets follow the order of sends, and readers neither go back nor
//! skip.
//!
//! There are three rules:
//!
//! - The acked records of one producer in one partition have offsets in the order in which they
//!   were sent. If an idempotent producer retries a batch, the first attempt counts. For other
//!   producers the rule only applies within a connection.
//! - Until its partition is assigned anew, a reader reads increasing offsets and skips no record.
//!   With `read_committed`, it gets a prefix of what such readers get at the end.
//! - If record A was acked before record B was sent, A has the smaller offset.

use chronik_platform::host::HashMap;

use super::{KnownSince, StartsAndKnownOffsets, largest_before, offsets, ranges};
use crate::checker::facts::{HistoryIndex, final_stable_reads};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    AssignmentId, BatchIdentity, ClientId, History, ProduceAttempt, Read, Records, StableRead,
    TopicPartition,
};

/// Reports records whose offsets contradict the order of sends and acks, and readers that go back or skip records.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    producers(facts, findings);
    readers(facts, findings);
    committed_readers(facts, findings);
    final_readers(facts.history, findings);
    repeated_reads(facts, findings);
    real_time(facts, findings);
}

/// Identifies a sequence of produce requests that a broker must append in the order of sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OrderedSender {
    /// The producer id and epoch of an idempotent producer.
    Idempotent(i64, i16),
    /// The connection number of a producer without idempotence. Its requests only have a guaranteed
    /// order within one connection.
    Plain(u32),
}

/// An acked produce request, with its position among the requests of the same [`OrderedSender`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Acked {
    stream: (TopicPartition, ClientId, OrderedSender),
    position: u64,
    last: i64,
    place: usize,
}

/// Reports each acked batch whose offset is not above the offsets of earlier batches.
fn producers(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut acked: Vec<Acked> = facts
        .history
        .attempts
        .iter()
        .enumerate()
        .filter_map(|(place, attempt)| acked(facts, place, attempt))
        .collect();
    acked.sort_unstable();
    let mut highest: Option<Acked> = None;
    for next in acked {
        findings.examined += 1;
        let Some(before) = highest.filter(|before| before.stream == next.stream) else {
            highest = Some(next);
            continue;
        };
        let attempt = &facts.history.attempts[next.place];
        let base = facts.base_offset_of(attempt).unwrap_or_default();
        if before.position < next.position && base <= before.last {
            let earlier = facts.history.attempts[before.place].values.0;
            let client = attempt.client;
            let value = attempt.values.0;
            let place = ViolationLocation::offset(attempt.partition, base).with_value(value);
            findings.record_violation(place, |name| {
                format!(
                    "{client} sent {value} after {earlier} to {name}, but it was acked at offset \
                     {base}, and the earlier one ends at {}",
                    before.last,
                )
            });
        }
        if next.last > before.last {
            highest = Some(next);
        }
    }
}

fn acked(facts: &HistoryIndex<'_>, place: usize, attempt: &ProduceAttempt) -> Option<Acked> {
    let last = facts.base_offset_of(attempt)? + i64::from(attempt.values.1) - 1;
    let (stream, position) = match attempt.identity {
        Some(BatchIdentity {
            producer, epoch, ..
        }) => (
            OrderedSender::Idempotent(producer, epoch),
            facts.original_attempt(attempt).number,
        ),
        None => (OrderedSender::Plain(attempt.connection), attempt.number),
    };
    Some(Acked {
        stream: (attempt.partition, attempt.client, stream),
        position,
        last,
        place,
    })
}

/// Reports each read that goes back or skips a record.
fn readers(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut reads: Vec<&Read> = facts.history.reads.iter().collect();
    reads.sort_by_key(|read| (read.sent, read.answered));
    let mut readers: HashMap<(ClientId, TopicPartition, &AssignmentId), Reader<'_>> =
        HashMap::default();
    for read in reads {
        let key = (read.client, read.partition, &read.assignment);
        let reader = readers.entry(key).or_insert_with(|| Reader {
            name: read.client.to_string(),
            partition: read.partition,
            log: facts.offsets[facts.partition_index(read.partition)].offsets(),
            next: read.offset,
        });
        if let Some(records) = read.records() {
            reader.follow(records, findings);
        }
    }
}

/// Reports each running reader with `read_committed` that goes back, or skips a record which such
/// readers get at the end.
fn committed_readers(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let logs: HashMap<_, _> = final_stable_reads(facts.history)
        .into_iter()
        .map(|read| (read.partition, offsets(&read.records)))
        .collect();
    let mut reads: Vec<&StableRead> = facts.history.stable_reads.iter().collect();
    reads.retain(|read| read.goal.is_none());
    reads.sort_by_key(|read| (read.sent, read.answered));
    let mut readers = HashMap::default();
    for read in reads {
        let reader = readers
            .entry((read.node, read.partition))
            .or_insert_with(|| Reader {
                name: format!("the consumer with read_committed at {}", read.node),
                partition: read.partition,
                log: logs.get(&read.partition).map_or(&[][..], Vec::as_slice),
                next: 0,
            });
        reader.follow(&read.records, findings);
    }
}

/// Reports each final read that goes back. Other invariants report the records that it lacks.
fn final_readers(history: &History, findings: &mut ViolationLog<'_>) {
    let replicas = history
        .replicas
        .iter()
        .map(|read| (read.node, read.partition, &read.records));
    let stable = history
        .stable_reads
        .iter()
        .filter(|read| read.goal.is_some())
        .map(|read| (read.node, read.partition, &read.records));
    for (node, partition, records) in replicas.chain(stable) {
        let mut reader = Reader {
            name: format!("the final reader of {node}"),
            partition,
            log: &[],
            next: 0,
        };
        reader.follow(records, findings);
    }
}

/// Reports each read of a replica that skips a record, and that a later read has replaced.
fn repeated_reads(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    for read in &facts.history.replicas {
        let last = facts.finals.get(&(read.partition, read.node));
        if last.is_none_or(|last| std::ptr::eq(*last, read)) {
            continue;
        }
        let first = ranges(&read.records).into_iter().next();
        let mut reader = Reader {
            name: format!("a reader of {}'s replica", read.node),
            partition: read.partition,
            log: facts.offsets[facts.partition_index(read.partition)].offsets(),
            next: first
                .map_or(read.end, |first| first.start)
                .min(read.log_start),
        };
        reader.follow(&read.records, findings);
        reader.continue_at(read.end.max(reader.next), findings);
    }
}

/// A client in one partition.
struct Reader<'a> {
    name: String,
    partition: TopicPartition,
    /// The sorted offsets that the reader must not skip.
    log: &'a [i64],
    /// The offset at which the reader must continue.
    next: i64,
}

impl Reader<'_> {
    /// Moves the reader through the records of a response.
    fn follow(&mut self, records: &Records, findings: &mut ViolationLog<'_>) {
        for range in ranges(records) {
            findings.examined += (range.end - range.start) as u64;
            self.continue_at(range.start, findings);
            self.next = self.next.max(range.end);
        }
    }

    fn continue_at(&self, first: i64, findings: &mut ViolationLog<'_>) {
        let client = &self.name;
        let next = self.next;
        let due = self
            .log
            .get(self.log.partition_point(|offset| *offset < next));
        if first < next {
            findings.record_violation(ViolationLocation::offset(self.partition, first), |name| {
                let last = next - 1;
                format!("{client} reads offset {first} of {name} after offset {last}")
            });
        } else if let Some(skipped) = due.filter(|due| **due < first) {
            findings.record_violation(
                ViolationLocation::offset(self.partition, *skipped),
                |name| {
                    format!(
                        "{client} skips offset {skipped} of {name}: it reads on at {first} after \
                     reading up to {next}"
                    )
                },
            );
        }
    }
}

/// Reports each acked batch whose offset is not higher than an offset that was already acked when
/// the batch was sent.
fn real_time(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let attempts = &facts.history.attempts;
    let mut partitions = vec![StartsAndKnownOffsets::default(); facts.partitions.len()];
    for (place, attempt) in attempts.iter().enumerate() {
        let Some(last) = attempt.last_offset() else {
            continue;
        };
        // If a batch was retried, the first attempt that was not rejected may have appended it.
        let began = match attempt.identity {
            Some(_) => facts.sent[facts.contents.values.index(attempt.values.0)].storable_since,
            None => attempt.sent,
        };
        let (starts, known) = &mut partitions[facts.partition_index(attempt.partition)];
        starts.push((began, place));
        known.push(KnownSince::new(attempt.answered, last, place));
    }
    for comparison in partitions {
        largest_before(comparison, |place, before| {
            let attempt = &attempts[place];
            let Some(base) = attempt.acked_offset().filter(|base| *base <= before.offset) else {
                return;
            };
            let place =
                ViolationLocation::offset(attempt.partition, base).with_value(attempt.values.0);
            findings.record_violation(place, |name| {
                format!(
                    "{} was sent at {} and acked at offset {base} of {name}, but offset {} had \
                     been acked at {}",
                    attempt.values.0, attempt.sent, before.offset, before.at,
                )
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::Invariant;
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{
        HistoryBuilder, copy, idempotent, lost, plain, read,
    };
    use crate::history::{
        AssignmentId, ClientId, Event, Micros, ProduceAttempt, ProduceOutcome, Read, ValueId,
    };

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::Order)
    }

    /// A slow attempt. It overlaps with other attempts, so that their times define no order.
    fn slow(attempt: ProduceAttempt) -> ProduceAttempt {
        ProduceAttempt {
            answered: Micros(900),
            ..attempt
        }
    }

    #[test]
    fn the_order_check_passes_if_offsets_increase_in_the_order_that_records_were_sent() {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 5);
        assert_eq!(result(history.copies(&[1, 2])), InvariantResult::Passed);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_order_check_fails_if_records_sent_on_one_connection_are_reordered() {
        let later = slow(plain(2, 20, ProduceOutcome::Ok { base: 0 }));
        let earlier = slow(plain(1, 10, ProduceOutcome::Ok { base: 1 }));
        let other = ProduceAttempt {
            connection: 2,
            ..earlier.clone()
        };
        let history = HistoryBuilder::new().send(later.clone());
        assert_eq!(result(history.send(earlier)), InvariantResult::Failed);
        assert_eq!(
            result(HistoryBuilder::new().send(later).send(other)),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_order_check_fails_if_idempotent_batches_are_reordered_across_connections() {
        let later = slow(idempotent(2, 20, ProduceOutcome::Ok { base: 0 }));
        let earlier = ProduceAttempt {
            connection: 2,
            ..slow(idempotent(1, 10, ProduceOutcome::Ok { base: 1 }))
        };
        assert_eq!(
            result(HistoryBuilder::new().send(later).send(earlier)),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_order_check_passes_if_a_retried_batch_is_stored_in_the_original_order() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, lost()));
        let history = history.send(idempotent(2, 20, ProduceOutcome::Ok { base: 1 }));
        let history = history.send(idempotent(1, 30, ProduceOutcome::Ok { base: 0 }));
        assert_eq!(result(history.copies(&[1, 2])), InvariantResult::Passed);
    }

    #[test]
    fn the_order_check_fails_if_a_new_record_gets_an_offset_below_an_acked_one() {
        let first = ProduceAttempt {
            client: ClientId(2),
            ..plain(1, 10, ProduceOutcome::Ok { base: 5 })
        };
        let overlapping = plain(2, 15, ProduceOutcome::Ok { base: 4 });
        let after = plain(2, 16, ProduceOutcome::Ok { base: 4 });
        let history = HistoryBuilder::new().send(first.clone());
        assert_eq!(result(history.send(overlapping)), InvariantResult::Passed);
        assert_eq!(
            result(HistoryBuilder::new().send(first).send(after)),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_order_check_passes_if_each_fetch_continues_where_the_previous_one_ended() {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 3);
        let history = history
            .read(0, 100, &[(0, 1)])
            .read(1, 110, &[(1, 2), (3, 3)]);
        assert_eq!(
            result(history.copies(&[1, 2])),
            InvariantResult::Passed,
            "offset 2 does not exist"
        );
    }

    #[test]
    fn the_order_check_fails_if_a_fetch_returns_an_offset_that_the_consumer_already_read() {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
        let history = history
            .read(0, 100, &[(0, 1), (1, 2)])
            .read(2, 110, &[(1, 2)]);
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_order_check_fails_if_a_consumer_skips_records() {
        let history = || HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 2);
        assert_eq!(
            result(history().read(0, 100, &[(0, 1), (2, 3)])),
            InvariantResult::Failed
        );
        let apart = history().read(0, 100, &[(0, 1)]).read(1, 110, &[(2, 3)]);
        assert_eq!(result(apart), InvariantResult::Failed);
        assert_eq!(
            result(history().read(0, 100, &[(1, 2)])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_order_check_lets_a_consumer_rewind_after_a_new_partition_assignment() {
        let again = Read {
            assignment: AssignmentId::Own(1),
            ..read(0, 120, 2, &[(0, 1), (1, 2)])
        };
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .read(1, 100, &[(1, 2)]);
        assert_eq!(
            result(history.event(Event::Read(again))),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_check_fails_if_a_replica_returns_an_offset_twice() {
        let mut repeated = copy(1, &[1, 2]);
        repeated.records.push(1, ValueId(2));
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
        assert_eq!(
            result(history.event(Event::Replica(repeated))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_order_check_detects_a_reordered_batch_even_if_its_ack_has_no_offset() {
        let duplicate = ProduceOutcome::OkWithoutOffset { code: 46 };
        let history = HistoryBuilder::new().send(idempotent(1, 10, duplicate));
        let history = history.send(idempotent(2, 20, ProduceOutcome::Ok { base: 0 }));
        assert_eq!(result(history.copies(&[2, 1])), InvariantResult::Failed);
    }

    #[test]
    fn the_order_check_fails_if_a_replica_read_skips_a_record() {
        let without = |dropped| {
            let mut read = copy(1, &[1, 2, 3]);
            read.records.values.clear();
            for offset in (0..3).filter(|offset| Some(*offset) != dropped) {
                read.records.push(offset, ValueId(offset as u64 + 1));
            }
            let history = HistoryBuilder::new().acked(1, 0).acked(2, 1).acked(3, 2);
            result(history.event(Event::Replica(read)).copies(&[1, 2, 3]))
        };
        assert_eq!(without(None), InvariantResult::Passed);
        assert_eq!(
            [Some(0), Some(1), Some(2)].map(without),
            [InvariantResult::Failed; 3]
        );
    }

    #[test]
    fn the_order_check_reports_both_offsets_when_a_consumer_moves_backward() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .read(0, 100, &[(0, 1), (1, 2)])
            .read(2, 120, &[(0, 1)]);
        let text = history.violation(Invariant::Order).what;
        assert!(
            text.ends_with("reads offset 0 of t-0 after offset 1"),
            "{text}"
        );
    }
}

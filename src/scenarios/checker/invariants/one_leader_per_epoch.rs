//! Checks that each leader epoch of a partition has one leader: in Metadata responses, and in acks.
//!
//! A produce response does not contain the epoch, so the epoch is taken from the batch in the log.
//! When an idempotent producer retries a batch, the ack comes from the current leader, which may
//! not be the leader that appended the batch. So acks of retries are skipped.
//! The check also skips an earlier leader's acks whose records were replaced: another invariant reports that loss.

use std::collections::BTreeMap;

use chronik_model::NodeId;
use chronik_platform::host::HashMap;

use crate::checker::facts::{HistoryIndex, all_records};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    ProduceAttempt, Records, ReplicaRead, TopicPartition, ValueId, ValuesFromOffset,
};

/// The first leader that was seen in each epoch, and how it was seen.
type Leaders = HashMap<(TopicPartition, i32), (NodeId, LeaderEvidence)>;
/// For each offset that retention has deleted: the first node that returned it, and its epoch there.
type ExpiredEpochs = HashMap<(TopicPartition, i64), (NodeId, i32)>;

#[derive(Debug, Clone, Copy)]
enum LeaderEvidence {
    /// In a Metadata response of this node.
    NamedBy(NodeId),
    /// The leader acked this offset.
    Acked(i64),
}

impl LeaderEvidence {
    fn show(self, leader: NodeId) -> String {
        match self {
            Self::NamedBy(node) => format!("{node} named {leader} as the leader"),
            Self::Acked(offset) => format!("{leader} acked offset {offset}"),
        }
    }
}

/// Reports epochs with two leaders, logs whose epochs decrease, and records whose epoch differs
/// between two reads.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let logs: BTreeMap<TopicPartition, &ReplicaRead> = facts
        .finals
        .values()
        .filter(|copy| !copy.records.epochs.is_empty())
        .map(|copy| (copy.partition, *copy))
        .collect();
    let mut leaders = Leaders::default();
    for attempt in &facts.history.attempts {
        let (Some(base), Some(log)) = (attempt.acked_offset(), logs.get(&attempt.partition)) else {
            continue;
        };
        let epoch = log.records.epoch_at(base);
        if let Some(epoch) = epoch.filter(|_| is_first(facts, attempt) && base < log.end)
            && !(is_replaced(attempt, base, log) && led_earlier_epoch(facts, attempt, epoch))
        {
            findings.examined += 1;
            let leader = (attempt.broker, LeaderEvidence::Acked(base));
            add_leader(&mut leaders, (attempt.partition, epoch), leader, findings);
        }
    }
    named_leaders(facts, &mut leaders, findings);
    for copy in facts.finals.values() {
        backwards(copy, findings);
    }
    let mut expired = ExpiredEpochs::default();
    for (node, partition, records) in all_records(facts.history) {
        if let Some(log) = logs.get(&partition) {
            compare_epochs((node, records), log, &mut expired, findings);
        }
    }
}

fn named_leaders(facts: &HistoryIndex<'_>, leaders: &mut Leaders, findings: &mut ViolationLog<'_>) {
    for partition in &facts.partitions {
        for (response, seen) in facts.history.metadata_of(*partition) {
            // The epoch is -1 if the broker does not report it.
            if let Some(leader) = seen.leader.filter(|_| seen.epoch >= 0) {
                findings.examined += 1;
                let leader = (leader, LeaderEvidence::NamedBy(response.node));
                add_leader(leaders, (*partition, seen.epoch), leader, findings);
            }
        }
    }
}

fn add_leader(
    leaders: &mut Leaders,
    (partition, epoch): (TopicPartition, i32),
    (leader, how): (NodeId, LeaderEvidence),
    findings: &mut ViolationLog<'_>,
) {
    let (first, first_how) = *leaders.entry((partition, epoch)).or_insert((leader, how));
    if first == leader {
        return;
    }
    let place = match how {
        LeaderEvidence::Acked(offset) => ViolationLocation::offset(partition, offset),
        LeaderEvidence::NamedBy(_) => ViolationLocation::partition(partition),
    };
    findings.record_violation(place, |name| {
        let one = first_how.show(first);
        let other = how.show(leader);
        format!("{one} and {other} of {name} in the same epoch {epoch}")
    });
}

/// Reports the first record that a node returned with another epoch than it has in the final log, or
/// in an earlier read if it has expired. Consumers detect truncation by these epochs (KIP-320).
fn compare_epochs(
    (node, read): (NodeId, &Records),
    log: &ReplicaRead,
    expired: &mut ExpiredEpochs,
    findings: &mut ViolationLog<'_>,
) {
    let differs = read
        .values
        .iter()
        .flat_map(|run| run.0..run.end())
        .filter(|offset| *offset < log.end)
        .find_map(|offset| {
            let returned = read.epoch_at(offset)?;
            let (other, stored) = match log.records.epoch_at(offset) {
                Some(stored) => (log.node, stored),
                None => *expired
                    .entry((log.partition, offset))
                    .or_insert((node, returned)),
            };
            (returned != stored).then_some((offset, returned, other, stored))
        });
    if let Some((offset, returned, other, stored)) = differs {
        findings.record_violation(ViolationLocation::offset(log.partition, offset), |name| {
            format!(
                "{node} returned offset {offset} of {name} with epoch {returned}, but {other} with \
                 epoch {stored}"
            )
        });
    }
}

/// Whether this attempt is known to have appended the batch. If an idempotent producer retried the
/// batch, an earlier attempt may have appended it.
fn is_first(facts: &HistoryIndex<'_>, attempt: &ProduceAttempt) -> bool {
    attempt.identity.is_none() || std::ptr::eq(facts.original_attempt(attempt), attempt)
}

/// Whether the log has another record at the acked offset `base`.
fn is_replaced(attempt: &ProduceAttempt, base: i64, log: &ReplicaRead) -> bool {
    let runs = &log.records.values;
    let run = runs.get(runs.partition_point(|run| run.end() <= base));
    let acked_value = attempt.values.0;
    run.is_some_and(|&ValuesFromOffset(offset, first_value, _)| {
        offset <= base && ValueId(first_value.0 + offset.abs_diff(base)) != acked_value
    })
}

/// Whether the broker's last Metadata before its ack named it as the leader of an epoch below `epoch`.
fn led_earlier_epoch(facts: &HistoryIndex<'_>, attempt: &ProduceAttempt, epoch: i32) -> bool {
    facts
        .history
        .metadata_of(attempt.partition)
        .filter(|(response, _)| response.node == attempt.broker && response.at <= attempt.answered)
        .last()
        .is_some_and(|(_, seen)| seen.leader == Some(attempt.broker) && seen.epoch < epoch)
}

fn backwards(copy: &ReplicaRead, findings: &mut ViolationLog<'_>) {
    for pair in copy.records.epochs.windows(2) {
        let before = pair[0];
        let after = pair[1];
        if after.1 < before.1 {
            findings.record_violation(ViolationLocation::offset(copy.partition, after.0), |name| {
                format!(
                    "in {}'s replica of {name}, epoch {} follows epoch {} at offset {}",
                    copy.node, after.1, before.1, after.0,
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;

    use crate::checker::Invariant;
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{
        HistoryBuilder, copy, idempotent, lost, metadata, plain, read,
    };
    use crate::history::{Event, LeaderEpochStart, ProduceAttempt, ProduceOutcome, ReadAnswer};

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::OneLeaderPerEpoch)
    }

    /// A log with offset 0 in the first epoch and offset 1 in the second.
    fn with_epochs(history: HistoryBuilder, epochs: [i32; 2]) -> HistoryBuilder {
        let mut log = copy(1, &[1, 2]);
        log.records.epochs = vec![
            LeaderEpochStart(0, epochs[0]),
            LeaderEpochStart(1, epochs[1]),
        ];
        history.event(Event::Replica(log))
    }

    fn by(node: u64, attempt: ProduceAttempt) -> ProduceAttempt {
        ProduceAttempt {
            broker: NodeId(node),
            ..attempt
        }
    }

    #[test]
    fn the_check_passes_if_a_new_leader_has_a_new_leader_epoch() {
        let history = HistoryBuilder::new().acked(1, 0);
        let history = history.send(by(2, plain(2, 20, ProduceOutcome::Ok { base: 1 })));
        assert_eq!(
            result(with_epochs(history, [1, 2])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(HistoryBuilder::new().acked(1, 0)),
            InvariantResult::Unknown
        );
    }

    #[test]
    fn the_checker_fails_if_two_nodes_ack_records_in_the_same_leader_epoch() {
        let history = HistoryBuilder::new().acked(1, 0);
        let history = history.send(by(2, plain(2, 20, ProduceOutcome::Ok { base: 1 })));
        assert_eq!(result(history.copies(&[1, 2])), InvariantResult::Failed);
    }

    #[test]
    fn a_record_lost_in_an_unclean_election_does_not_prove_a_second_leader() {
        let with_first_leader = |leader| {
            let mut before = metadata(1, leader, 0);
            before.at.0 = 0;
            let history = HistoryBuilder::new()
                .event(Event::Metadata(before))
                .acked(9, 0);
            let history = history.send(by(2, plain(1, 200, ProduceOutcome::Ok { base: 0 })));
            result(history.copies(&[1]))
        };
        assert_eq!(with_first_leader(1), InvariantResult::Passed);
        assert_eq!(with_first_leader(3), InvariantResult::Failed);
    }

    #[test]
    fn the_checker_passes_if_a_new_partition_leader_acks_a_retried_batch() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, ProduceOutcome::Ok { base: 0 }));
        let history = history.send(idempotent(2, 20, lost()));
        let history = history.send(by(2, idempotent(2, 30, ProduceOutcome::Ok { base: 1 })));
        assert_eq!(result(history.copies(&[1, 2])), InvariantResult::Passed);
    }

    #[test]
    fn the_check_fails_if_the_leader_epoch_decreases_within_a_partition_log() {
        let history = HistoryBuilder::new().acked(1, 0);
        assert_eq!(
            result(with_epochs(history, [2, 1])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_check_fails_if_metadata_names_a_second_partition_leader_for_an_epoch() {
        let named = |leader, epoch| Event::Metadata(metadata(3, leader, epoch));
        let history = || HistoryBuilder::new().acked(1, 0).copies(&[1]);
        let correct = || history().event(named(1, 1)).event(named(2, 2));
        assert_eq!(result(correct()), InvariantResult::Passed);
        assert_eq!(
            result(correct().event(named(1, 2))),
            InvariantResult::Failed
        );
        assert_eq!(
            result(history().event(named(2, 1))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_check_fails_if_the_same_record_is_read_with_two_different_leader_epochs() {
        let with_epoch = |epoch| {
            let mut read = read(0, 50, 1, &[(0, 1)]);
            if let ReadAnswer::Records { records, .. } = &mut read.answer {
                records.push_epoch(0, epoch);
            }
            result(
                HistoryBuilder::new()
                    .acked(1, 0)
                    .event(Event::Read(read))
                    .copies(&[1]),
            )
        };
        assert_eq!(with_epoch(1), InvariantResult::Passed);
        assert_eq!(with_epoch(2), InvariantResult::Failed);
    }

    #[test]
    fn the_one_leader_per_epoch_check_passes_a_run_with_only_retried_batches() {
        let history = HistoryBuilder::new().send(idempotent(1, 10, lost()));
        let history = history.send(idempotent(1, 20, ProduceOutcome::Ok { base: 0 }));
        let history = history.event(Event::Metadata(metadata(1, 1, 1)));
        assert_eq!(result(history.copies(&[1])), InvariantResult::Passed);
    }

    #[test]
    fn the_check_fails_if_fetches_disagree_on_the_leader_epoch_of_a_record_deleted_later() {
        let with_epochs = |epochs: [i32; 2]| {
            let mut log = copy(1, &[1, 2]);
            log.records.epochs = vec![LeaderEpochStart(1, 2)];
            let mut history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
            for epoch in epochs {
                let mut read = read(0, 50, 1, &[(0, 1)]);
                if let ReadAnswer::Records { records, .. } = &mut read.answer {
                    records.push_epoch(0, epoch);
                }
                history = history.event(Event::Read(read));
            }
            result(history.event(Event::Replica(log)))
        };
        assert_eq!(with_epochs([1, 1]), InvariantResult::Passed);
        assert_eq!(with_epochs([1, 2]), InvariantResult::Failed);
    }

    #[test]
    fn the_leader_epoch_check_ignores_acks_beyond_the_final_log_end() {
        let history = HistoryBuilder::new().acked(1, 0);
        let history = history.send(by(2, plain(2, 20, ProduceOutcome::Ok { base: 1 })));
        assert_eq!(result(history.copies(&[1])), InvariantResult::Passed);
    }
}

//! Checks that all replicas of a partition are equal at the end, record by record.

use chronik_platform::host::HashMap;

use crate::checker::facts::{ContentId, HistoryIndex};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::ReplicaRead;

/// Checks that all replicas of each partition have the same log at the end of the run. Reports replicas that differ or
/// could not be read to their end.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    if facts.history.healed.is_none() {
        // Replicas may differ until all faults are healed, and this history ends before that.
        return findings
            .record_missing_evidence(|| String::from("no replica was read after healing"));
    }
    for partition in &facts.partitions {
        let copies: Vec<&ReplicaRead> = facts.final_reads(*partition).collect();
        for copy in copies.iter().filter(|copy| !copy.is_complete()) {
            behind(copy, findings);
        }
        if let [only] = copies[..]
            && facts.history.replicas_of(*partition).len() > 1
        {
            let name = facts.history.name_of(*partition);
            findings.record_missing_evidence(|| format!("{name} was only read from {}", only.node));
        }
        let Some((first, others)) = copies
            .split_first()
            .filter(|(_, others)| !others.is_empty())
        else {
            continue;
        };
        findings.examined += copies.len() as u64;
        for other in others {
            compare(facts, first, other, findings);
        }
    }
    compare_hashes(&facts.history.replicas, findings);
}

fn behind(copy: &ReplicaRead, findings: &mut ViolationLog<'_>) {
    findings.record_incomplete_replica(copy, |name| {
        format!(
            "{}'s replica of {name} ends at offset {}, expected {}: {}",
            copy.node,
            copy.end,
            copy.goal,
            copy.unread.as_deref().unwrap_or("the log ends there"),
        )
    });
}

fn compare(
    facts: &HistoryIndex<'_>,
    first: &ReplicaRead,
    other: &ReplicaRead,
    findings: &mut ViolationLog<'_>,
) {
    let partition = first.partition;
    let nodes = format!("{} and {}", first.node, other.node);
    if let Some(offset) = difference(facts, first, other) {
        findings.record_violation(ViolationLocation::offset(partition, offset), |name| {
            format!("the replicas of {name} on {nodes} differ at offset {offset}")
        });
    } else if first.end != other.end {
        let shorter = if first.end < other.end { first } else { other };
        findings.record_incomplete_replica(shorter, |name| {
            format!(
                "the replicas of {name} on {nodes} end at {} and {}",
                first.end, other.end
            )
        });
    }
}

/// Reports each read whose hash differs from that of an earlier read of the same records. Retention
/// can give each replica another log start, and can make the scenario repeat a read.
fn compare_hashes(reads: &[ReplicaRead], findings: &mut ViolationLog<'_>) {
    for (place, read) in reads.iter().enumerate() {
        let first = reads[..place].iter().find(|first| {
            (first.partition, first.end) == (read.partition, read.end)
                && first.records.values == read.records.values
                && first.records.unexpected == read.records.unexpected
        });
        if let Some(first) = first.filter(|first| first.hash != read.hash) {
            findings.record_violation(ViolationLocation::partition(read.partition), |name| {
                format!(
                    "the replicas of {name} on {} and {} have the same values, but the hashes of all \
                     their bytes differ: {:016x} and {:016x}",
                    first.node, read.node, first.hash, read.hash
                )
            });
        }
    }
}

/// Returns the first offset at which two replicas differ, within the range that both have.
fn difference(facts: &HistoryIndex<'_>, first: &ReplicaRead, other: &ReplicaRead) -> Option<i64> {
    let start = first.log_start.max(other.log_start);
    let end = first.end.min(other.end);
    if first.records == other.records && first.log_start == other.log_start {
        return None;
    }
    let held = |copy: &ReplicaRead| {
        let mut held: HashMap<i64, ContentId> = HashMap::default();
        facts
            .contents
            .for_each_record(&copy.records, |offset, content| {
                if (start..end).contains(&offset) {
                    held.insert(offset, content);
                }
            });
        held
    };
    let first = held(first);
    let other = held(other);
    first
        .keys()
        .chain(other.keys())
        .filter(|offset| first.get(offset) != other.get(offset))
        .min()
        .copied()
}

#[cfg(test)]
mod tests {
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, copy};
    use crate::checker::{Invariant, check_history};
    use crate::history::{
        DelaySource, EndReason, Event, Expectation, Healed, MachineDelay, Micros, ReplicaRead,
    };

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::ReplicasConverge)
    }

    fn with(replica: ReplicaRead) -> HistoryBuilder {
        HistoryBuilder::new()
            .copy(1, &[1, 2])
            .copy(2, &[1, 2])
            .event(Event::Replica(replica))
    }

    #[test]
    fn a_replica_may_be_behind_if_a_busy_machine_has_ended_the_run() {
        let after_delay = |length, values| {
            let at = Micros(800_000);
            let of = DelaySource::RunQueue;
            let ending = Expectation {
                began: Some(Micros(0)),
                ..Expectation::broken(at, "nodes start", String::new())
            };
            let history = with(ReplicaRead {
                goal: 2,
                ..copy(3, values)
            })
            .event(ending.into())
            .event(Event::MachineDelay(MachineDelay { at, of, length }))
            .ended(EndReason::GaveUp);
            check_history(&history)
                .invariant(Invariant::ReplicasConverge)
                .result
        };
        assert_eq!(after_delay(Micros(700_000), &[1]), InvariantResult::Unknown);
        assert_eq!(after_delay(Micros(100_000), &[1]), InvariantResult::Failed);
        assert_eq!(after_delay(Micros(700_000), &[3]), InvariantResult::Failed);
    }

    #[test]
    fn the_convergence_check_passes_if_all_replicas_have_the_same_records() {
        assert_eq!(
            result(HistoryBuilder::new().copies(&[1, 2])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(HistoryBuilder::new().copy(1, &[1, 2])),
            InvariantResult::Unknown
        );
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_check_fails_if_one_replica_has_different_missing_or_extra_records() {
        assert_eq!(result(with(copy(3, &[1, 3]))), InvariantResult::Failed);
        assert_eq!(result(with(copy(3, &[1]))), InvariantResult::Failed);
        assert_eq!(result(with(copy(3, &[1, 2, 3]))), InvariantResult::Failed);
        assert_eq!(
            result(with(ReplicaRead {
                hash: 9,
                ..copy(3, &[1, 2])
            })),
            InvariantResult::Failed
        );
        assert_eq!(
            result(with(ReplicaRead {
                goal: 3,
                ..copy(3, &[1, 2])
            })),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_convergence_check_allows_a_replica_to_lack_records_before_its_log_start_offset() {
        let mut later = copy(3, &[1, 2]);
        later.log_start = 1;
        later.hash = 4;
        later.records.values.clear();
        later.records.push(1, crate::history::ValueId(2));
        assert_eq!(result(with(later)), InvariantResult::Passed);
    }

    #[test]
    fn the_convergence_check_ignores_replica_reads_made_before_all_faults_ended() {
        let early = ReplicaRead {
            began: Micros(1),
            ended: Micros(2),
            ..copy(3, &[1])
        };
        let history = HistoryBuilder::new()
            .event(Event::Replica(early))
            .copies(&[1, 2]);
        assert_eq!(
            result(history.event(Event::Healed(Healed { at: Micros(500) }))),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_convergence_check_is_unknown_if_replicas_differ_during_a_fault() {
        let differ = || HistoryBuilder::unhealed().copy(1, &[1, 2]).copy(2, &[1]);
        assert_eq!(result(differ()), InvariantResult::Unknown);
        let result = |history| {
            check_history(&history)
                .invariant(Invariant::ReplicasConverge)
                .result
        };
        assert_eq!(result(differ().cut()), InvariantResult::Unknown);
        let healed = HistoryBuilder::new().copy(1, &[1, 2]).copy(2, &[1]);
        assert_eq!(result(healed.cut()), InvariantResult::Failed);
    }

    #[test]
    fn the_checker_fails_if_replicas_have_different_hashes_for_the_same_offsets() {
        let with_hashes = |reads: [(u64, u64); 2]| {
            let mut history = HistoryBuilder::new().copy(1, &[1, 2]);
            for (node, hash) in reads {
                let mut later = copy(node, &[1, 2]);
                later.log_start = 1;
                later.hash = hash;
                later.records.values.clear();
                later.records.push(1, crate::history::ValueId(2));
                history = history.event(Event::Replica(later));
            }
            result(history)
        };
        assert_eq!(with_hashes([(2, 4), (3, 4)]), InvariantResult::Passed);
        assert_eq!(with_hashes([(2, 4), (3, 5)]), InvariantResult::Failed);
        assert_eq!(with_hashes([(2, 4), (2, 5)]), InvariantResult::Failed);
    }
}

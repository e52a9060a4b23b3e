//! Checks that every acked record is on every replica at the end.
//!
//! A replica that cannot be read up to the log end also violates the invariant. A record that a
//! client has read was committed, so every replica must have it, even if its producer got no ack.

use std::collections::BTreeSet;

use chronik_model::NodeId;

use super::{offsets, ranges};
use crate::checker::facts::{AckedValue, ContentKind, HistoryIndex, PresenceOnReplicas};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{History, Micros, ReadAnswer, RecordedFault, ReplicaRead, TopicPartition};
use crate::metrics::stops_node;

/// Reports each acked value that a replica lacks, and each replica that could not be read
/// completely.
pub fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut acked_in = vec![false; facts.partitions.len()];
    for acked in &facts.acked {
        acked_in[acked.partition] = true;
        match acked.presence {
            PresenceOnReplicas::Unread => continue,
            PresenceOnReplicas::Missing => lost(facts, acked, findings),
            PresenceOnReplicas::Everywhere | PresenceOnReplicas::OnReadReplicas => {}
        }
        findings.examined += 1;
    }
    for copy in facts.finals.values().filter(|copy| !copy.is_complete()) {
        unread(facts.history, copy, findings);
    }
    for (number, _) in acked_in.iter().enumerate().filter(|(_, acked)| **acked) {
        missing(facts, facts.partitions[number], findings);
    }
    for copy in facts.finals.values().filter(|copy| copy.is_complete()) {
        read_and_lost(facts, copy, findings);
    }
    log_starts(facts.history, findings);
    // Another engine may be set up to ack with fewer replicas.
    if facts.history.header.engine.is_none() {
        acks_without_majority(facts, findings);
    }
}

/// Reports each batch that was sent and acked while no majority of its replicas ran. It was not
/// durable when it was acked, even if it is on every replica at the end.
fn acks_without_majority(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let history = facts.history;
    let acks = history.attempts.iter().filter(|attempt| attempt.is_acked());
    // The history does not say where the replicas of a topic that moves were at that time.
    for ack in acks.filter(|ack| !history.topics[ack.partition.0 as usize].moves) {
        let sent = facts.original_attempt(ack).sent;
        let lasts = |fault: &&RecordedFault| {
            fault.proven.as_ref().is_some_and(|proven| proven.at < sent)
                && fault.ended.is_some_and(|ended| ack.answered < ended)
        };
        let is_down = |node: &&NodeId| {
            let mut faults = history.faults.iter().filter(lasts);
            faults.any(|fault| stops_node(fault, **node))
        };
        let replicas = history.replicas_of(ack.partition);
        let (all, down) = (replicas.len(), replicas.iter().filter(is_down).count());
        // A partition with two replicas has an extra voter, if the cluster has a node for it.
        let voters = all + usize::from(all == 2 && history.header.nodes.len() > 2);
        if down > 0 && down * 2 >= voters {
            let (node, value, at) = (ack.broker, ack.values.0, ack.answered);
            let place = ViolationLocation::partition(ack.partition).with_value(value);
            findings.record_violation(place, |name| {
                format!("{node} acked {value} at {at}, while {down} of {all} replicas of {name} were down")
            });
        }
    }
}

fn unread(history: &History, copy: &ReplicaRead, findings: &mut ViolationLog<'_>) {
    let why = copy.unread.as_deref().unwrap_or("the log ends there");
    let describe = |name: &str| {
        format!(
            "{}'s replica of {name} was read up to offset {}, but not to {}: {why}",
            copy.node, copy.end, copy.goal
        )
    };
    if is_leader_with_short_log(history, copy) {
        findings.record_violation(ViolationLocation::partition(copy.partition), describe);
    } else {
        findings.record_incomplete_replica(copy, describe);
    }
}

/// More time would not help such a replica, unless the engine lets a leader's high watermark lag (KIP-207).
fn is_leader_with_short_log(history: &History, copy: &ReplicaRead) -> bool {
    let mut ends = history
        .log_ends
        .iter()
        .filter(|end| (end.node, end.partition) == (copy.node, copy.partition));
    let Some(last) = ends.next_back().filter(|last| last.sent >= copy.began) else {
        return false;
    };
    let known = history
        .metadata_of(copy.partition)
        .filter(|(response, _)| response.at <= last.sent);
    let newest = known.max_by_key(|(response, seen)| (seen.epoch, response.at));
    last.end < copy.goal
        && newest.is_some_and(|(_, seen)| seen.leader == Some(copy.node))
        && history
            .header
            .exemption_reason(chronik_model::Invariant::HighWatermark)
            .is_none()
}

/// Reports each replica that lacks a record that a running client has read.
fn read_and_lost(facts: &HistoryIndex<'_>, copy: &ReplicaRead, findings: &mut ViolationLog<'_>) {
    let history = facts.history;
    // A replica is read up to the log end at one moment. Clients may get more afterwards.
    let ends = history.log_ends.iter().filter(|end| end.at <= copy.began);
    let ends = ends.filter(|end| end.partition == copy.partition);
    let compared = ends.map(|end| end.at).max().unwrap_or(Micros::MAX);
    let start = copy
        .log_start
        .min(history.header.minimum.retention_bound(copy.end));
    let held = offsets(&copy.records);
    let reads = history.reads.iter();
    let reads = reads.filter(|read| read.partition == copy.partition && read.answered <= compared);
    for read in reads {
        let mut got = read.records().into_iter().flat_map(ranges).flatten();
        if let Some(offset) = got.find(|at| *at >= start && held.binary_search(at).is_err()) {
            return findings.record_violation(ViolationLocation::offset(copy.partition, offset), |name| {
                format!(
                    "{} read offset {offset} of {name} at {}, but {}'s replica lacks it at the end",
                    read.client, read.answered, copy.node,
                )
            });
        }
    }
}

/// Reports log start offsets that retention does not explain. A client takes the records below the
/// log start for deleted, and skips them.
fn log_starts(history: &History, findings: &mut ViolationLog<'_>) {
    let may_expire = |end| history.header.minimum.retention_bound(end);
    let reads = history.reads.iter().filter_map(|read| match read.answer {
        ReadAnswer::Records {
            high_watermark,
            log_start,
            ..
        } if log_start > may_expire(high_watermark).min(read.offset) => {
            Some((read.broker, read.partition, log_start))
        }
        _ => None,
    });
    let replicas = history.replicas.iter();
    let replicas = replicas.filter(|copy| copy.log_start > may_expire(copy.goal));
    let replicas = replicas.map(|copy| (copy.node, copy.partition, copy.log_start));
    for (node, partition, start) in reads.chain(replicas).collect::<BTreeSet<_>>() {
        findings.record_violation(ViolationLocation::offset(partition, start), |name| {
            format!(
                "{node} reports that {name} starts at offset {start}, but no retention explains it"
            )
        });
    }
}

fn lost(facts: &HistoryIndex<'_>, acked: &AckedValue, findings: &mut ViolationLog<'_>) {
    let (index, offset) = (acked.index, acked.offset);
    let partition = facts.partitions[acked.partition];
    let value = facts.contents.values.id(index);
    let lacks = |copy: &&ReplicaRead| {
        let mut there = false;
        facts.contents.for_each_record(&copy.records, |_, content| {
            there |= facts.contents.kind(content) == ContentKind::Sent(index);
        });
        !there
    };
    findings.record_violation(
        ViolationLocation {
            offset,
            ..ViolationLocation::partition(partition).with_value(value)
        },
        |name| {
            let lacking = facts.final_reads(partition).filter(lacks);
            let nodes: Vec<String> = lacking.map(|copy| copy.node.to_string()).collect();
            let is_missing = if nodes.len() == facts.final_reads(partition).count() {
                String::from("is on no replica at the end")
            } else {
                format!("is not on {} at the end", nodes.join(" and "))
            };
            let acked = match facts.acked_offset(index) {
                Some(offset) => format!("at offset {offset} of {name}"),
                None => format!("without an offset in {name}"),
            };
            format!("{value}, acked {acked}, {is_missing}")
        },
    );
}

/// Notes missing evidence for each replica of a partition that was not read at the end.
fn missing(facts: &HistoryIndex<'_>, partition: TopicPartition, findings: &mut ViolationLog<'_>) {
    for node in facts.history.replicas_of(partition) {
        if !facts.finals.contains_key(&(partition, *node)) {
            let name = facts.history.name_of(partition);
            findings.record_missing_evidence(|| {
                format!("{node}'s replica of {name} was not read at the end")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;
    use chronik_report::Conclusion;

    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{
        HERE, HistoryBuilder, THERE, copy, lost, plain, read,
    };
    use crate::checker::{Invariant, check_history};
    use crate::history::{
        EndReason, Event, FaultBegan, FaultEnded, FaultKind, FaultNumber, FaultProven, LogEnd,
        Micros, ProduceOutcome, ReadAnswer, ReplicaRead, TopicPartition, ValueId, ValuesFromOffset,
    };

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::AckedIsDurable)
    }

    #[test]
    fn the_durability_check_passes_if_every_replica_has_all_acked_records() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1, 2]);
        assert_eq!(result(history), InvariantResult::Passed);
    }

    #[test]
    fn a_run_whose_faults_could_not_be_ended_still_shows_a_loss() {
        let verdict = |values| {
            let history = HistoryBuilder::unhealed().acked(1, 0).acked(2, 1);
            check_history(&history.copy(1, values).ended(EndReason::GaveUp)).verdict
        };
        assert_eq!(verdict(&[1, 2]), Conclusion::Unknown);
        assert_eq!(verdict(&[1]), Conclusion::Fail);
    }

    #[test]
    fn the_durability_check_passes_if_an_unacked_record_is_missing() {
        let history = HistoryBuilder::new().acked(1, 0);
        let history = history
            .send(plain(2, 30, lost()))
            .send(plain(3, 40, lost()));
        let refused = plain(4, 50, ProduceOutcome::Failed { code: 29 });
        assert_eq!(
            result(history.send(refused).copies(&[1, 3])),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_durability_check_fails_if_a_consumed_but_unacked_record_is_lost() {
        let history = || {
            let history = HistoryBuilder::new().acked(1, 0).send(plain(2, 20, lost()));
            history.read(0, 50, &[(0, 1), (1, 2)])
        };
        assert_eq!(result(history().copies(&[1, 2])), InvariantResult::Passed);
        assert_eq!(result(history().copies(&[1])), InvariantResult::Failed);
    }

    #[test]
    fn the_durability_check_passes_if_the_log_grows_after_the_final_read() {
        let history = |at| {
            let history = HistoryBuilder::new().acked(1, 0).send(plain(2, 20, lost()));
            let end = LogEnd {
                sent: Micros(0),
                last_stable_lag: None,
                at: Micros(at),
                node: NodeId(1),
                partition: TopicPartition(0, 0),
                end: 1,
            };
            let history = history.read(0, 50, &[(0, 1), (1, 2)]);
            result(history.event(Event::LogEnd(end)).copies(&[1]))
        };
        assert_eq!(history(40), InvariantResult::Passed);
        assert_eq!(history(90), InvariantResult::Failed);
    }

    #[test]
    fn the_durability_check_passes_if_retention_deletes_an_acked_record() {
        let expired = |keeps| {
            let mut history = HistoryBuilder::keeping(keeps)
                .acked(1, 0)
                .acked(2, 1)
                .acked(3, 2);
            for node in 1..=3 {
                let mut copy = copy(node, &[1, 2, 3]);
                copy.log_start = 1;
                copy.records.values = vec![ValuesFromOffset(1, ValueId(2), 2)];
                history = history.event(Event::Replica(copy));
            }
            result(history)
        };
        assert_eq!(expired(Some(2)), InvariantResult::Passed);
        assert_eq!(expired(Some(3)), InvariantResult::Failed);
        assert_eq!(expired(None), InvariantResult::Failed);
    }

    #[test]
    fn the_durability_check_fails_if_an_acked_record_is_missing_from_one_replica() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1, 2]);
        let reported = history.copy(3, &[1]).finish();
        let report = check_history(&reported);
        let violation = &report.invariant(Invariant::AckedIsDurable).anomalies[0];
        assert_eq!(
            violation.what,
            "v0.2, acked at offset 1 of t-0, is not on node-3 at the end"
        );
        assert_eq!((report.counts.read, report.counts.lost), (Some(1), Some(1)));
    }

    #[test]
    fn the_report_of_a_lost_acked_record_shows_its_produce_request_and_acked_offset() {
        let reported = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1])
            .finish();
        let report = check_history(&reported);
        let violation = &report.invariant(Invariant::AckedIsDurable).anomalies[0];
        assert!(
            violation.what.ends_with("is on no replica at the end"),
            "{}",
            violation.what
        );
        let evidence: Vec<&str> = violation
            .evidence
            .iter()
            .map(|line| line.what.as_str())
            .collect();
        assert!(
            evidence[0].contains("client-1 sends v0.2 to node-1 for t-0"),
            "{evidence:?}"
        );
        assert!(evidence[0].contains("acked at offset 1"), "{evidence:?}");
        assert_eq!(violation.repeat, "chronik-dev scenario story --seed 1");
    }

    #[test]
    fn the_durability_check_fails_if_a_replica_cannot_be_read_to_its_end() {
        let short = ReplicaRead {
            goal: 2,
            unread: Some(String::from("OffsetNotAvailable (78) for 10 s")),
            ..copy(3, &[1])
        };
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .copy(1, &[1])
            .copy(2, &[1]);
        assert_eq!(
            result(history.event(Event::Replica(short))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_durability_check_is_unknown_if_the_log_of_a_replica_was_not_read() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .copy(1, &[1])
            .copy(2, &[1]);
        assert_eq!(result(history), InvariantResult::Unknown);
        assert_eq!(
            result(HistoryBuilder::new().acked(1, 0)),
            InvariantResult::Unknown
        );
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_durability_check_fails_if_an_acked_record_is_stored_in_the_wrong_partition() {
        let mut history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1, 2]);
        for node in 1..=3 {
            history = history.copy(node, &[1]);
            let elsewhere = ReplicaRead {
                partition: THERE,
                ..copy(node, &[2])
            };
            history = history.event(Event::Replica(elsewhere));
        }
        assert_eq!(copy(1, &[1]).partition, HERE);
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_record_is_lost_after_a_duplicate_sequence_number_response() {
        let outcome = ProduceOutcome::OkWithoutOffset { code: 46 };
        let history = || {
            HistoryBuilder::new()
                .acked(1, 0)
                .send(plain(2, 20, outcome.clone()))
        };
        assert_eq!(result(history().copies(&[1, 2])), InvariantResult::Passed);
        let report = check_history(&history().copies(&[1]).finish());
        assert_eq!(
            (report.counts.acked, report.counts.lost),
            (Some(2), Some(1))
        );
    }

    #[test]
    fn the_durability_check_fails_if_a_consumed_offset_is_missing_from_the_final_log() {
        let mut history = HistoryBuilder::new().send(plain(1, 10, lost())).acked(2, 1);
        for node in 1..=3 {
            let mut copy = copy(node, &[1, 2]);
            copy.records.values = vec![ValuesFromOffset(1, ValueId(2), 1)];
            history = history.event(Event::Replica(copy));
        }
        assert_eq!(
            result(history.read(0, 50, &[(0, 1)])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_durability_check_fails_if_the_log_start_offset_advances_unexpectedly() {
        let history = || {
            HistoryBuilder::new()
                .acked(1, 0)
                .acked(2, 1)
                .copies(&[1, 2])
        };
        let mut skipping = read(1, 50, 2, &[(1, 2)]);
        if let ReadAnswer::Records { log_start, .. } = &mut skipping.answer {
            *log_start = 1;
        }
        let replica = ReplicaRead {
            log_start: 1,
            ..copy(3, &[1, 2])
        };
        for event in [Event::Read(skipping), Event::Replica(replica)] {
            assert_eq!(result(history().event(event)), InvariantResult::Failed);
        }
    }

    #[test]
    fn the_durability_check_fails_if_a_record_is_acked_without_a_live_majority() {
        let with_killed = |nodes| {
            let (at, fault, proof) = (Micros(1), FaultNumber(1), String::new());
            let began = FaultBegan {
                at,
                fault,
                kind: FaultKind::Kill,
                nodes,
                edges: Vec::new(),
            };
            let ended = FaultEnded {
                at: Micros(100),
                fault,
            };
            let history = HistoryBuilder::new()
                .event(Event::FaultBegan(began))
                .event(Event::FaultProven(FaultProven { at, fault, proof }))
                .acked(1, 0)
                .event(Event::FaultEnded(ended));
            result(history.copies(&[1]))
        };
        assert_eq!(with_killed(vec![NodeId(2)]), InvariantResult::Passed);
        assert_eq!(
            with_killed(vec![NodeId(2), NodeId(3)]),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_durability_check_reports_the_offset_of_a_lost_record() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .send(plain(3, 30, lost()))
            .copies(&[1, 3]);
        assert_eq!(history.violation(Invariant::AckedIsDurable).offset, Some(1));
    }
}

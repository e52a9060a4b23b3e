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
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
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
            history
                .faults
                .iter()
                .filter(lasts)
                .any(|fault| stops_node(fault, **node))
        };
        let replicas = history.replicas_of(ack.partition);
        let all = replicas.len();
        let down = replicas.iter().filter(is_down).count();
        // A partition with two replicas has an extra voter, if the cluster has a node for it.
        let voters = all + usize::from(all == 2 && history.header.nodes.len() > 2);
        if down > 0 && down * 2 >= voters {
            let node = ack.broker;
            let value = ack.values.0;
            let at = ack.answered;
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
    let newest = history
        .metadata_of(copy.partition)
        .filter(|(response, _)| response.at <= last.sent)
        .max_by_key(|(response, seen)| (seen.epoch, response.at));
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
    let compared = history
        .log_ends
        .iter()
        .filter(|end| end.at <= copy.began)
        .filter(|end| end.partition == copy.partition)
        .map(|end| end.at)
        .max()
        .unwrap_or(Micros::MAX);
    let start = copy
        .log_start
        .min(history.header.minimum.retention_bound(copy.end));
    let held = offsets(&copy.records);
    let reads = history
        .reads
        .iter()
        .filter(|read| read.partition == copy.partition && read.answered <= compared);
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
    let replicas = history
        .replicas
        .iter()
        .filter(|copy| copy.log_start > may_expire(copy.goal))
        .map(|copy| (copy.node, copy.partition, copy.log_start));
    for (node, partition, start) in reads.chain(replicas).collect::<BTreeSet<_>>() {
        findings.record_violation(ViolationLocation::offset(partition, start), |name| {
            format!(
                "{node} reports that {name} starts at offset {start}, but no retention explains it"
            )
        });
    }
}

fn lost(facts: &HistoryIndex<'_>, acked: &AckedValue, findings: &mut ViolationLog<'_>) {
    let index = acked.index;
    let offset = acked.offset;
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
            let nodes: Vec<String> = facts
                .final_reads(partition)
                .filter(lacks)
                .map(|copy| copy.node.to_string())
                .collect();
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
mod tests;

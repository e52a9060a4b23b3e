//! Checks that the cluster served its clients: no gap is longer than its limit, and each consumer
//! and group got every acked record.
//!
//! `metrics` measures the gaps. A gap that the delays of the machine explain gives the result "unknown".

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::ranges;
use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    ClientKind, ClientSpan, EndReason, GapLimits, History, LoadClient, Micros, Timeliness,
    TopicPartition, millis,
};
use crate::metrics::{
    ClientProgress, Gap, Interval, allowed_stall_times, measure_waits, reached_offsets,
    received_records,
};

/// Adds a violation to `findings` if a client made no progress for longer than the history's [`GapLimits`] allow. Also
/// reports consumers and consumer groups that missed an acked record.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let history = facts.history;
    // Exceptions and delays are recorded when they end, so a run that was cut short may lack some.
    if history
        .end
        .is_none_or(|end| end.how == EndReason::Interrupted)
    {
        return findings
            .record_missing_evidence(|| String::from("the load did not run to its end"));
    }
    needed_clients(history, findings);
    let clients = measure_waits(history);
    for client in &clients {
        findings.examined += 1;
        check_client(history, history.header.limits, client, findings);
        unseen(history, client.span, findings);
    }
    for exception in allowed_stall_times(history) {
        findings.add_note(exception.to_string());
    }
    for gap in longest_of_each_kind(history, &clients) {
        let length = millis(gap.length());
        findings.add_note(format!("longest gap of {}: {length:.0} ms", gap.what));
    }
}

/// Notes missing evidence for each client that the scenario needs, but that did not run.
fn needed_clients(history: &History, findings: &mut ViolationLog<'_>) {
    for (kind, topic) in &history.header.minimum.clients {
        if !history
            .spans
            .iter()
            .any(|span| (span.client.kind(), span.partition.0) == (*kind, *topic))
        {
            findings
                .record_missing_evidence(|| format!("topic {topic} of the history has no {kind}"));
            continue;
        }
        for partition in history
            .partitions()
            .filter(|partition| partition.0 == *topic)
        {
            if let Some(at) = first_without(history, *kind, partition) {
                let name = history.name_of(partition);
                findings.record_missing_evidence(|| format!("{name} has no {kind} at {at}"));
            }
        }
    }
}

/// The first time at which a partition had load, but lacked a kind of client. Each replica needs its
/// own consumer with `read_committed`. The span of a producer does not include its last retries.
fn first_without(history: &History, kind: ClientKind, partition: TopicPartition) -> Option<Micros> {
    let spans: Vec<_> = history
        .spans
        .iter()
        .filter(|span| (span.client.kind(), span.partition) == (kind, partition))
        .collect();
    let has_client = |at: Micros| {
        let running = spans
            .iter()
            .filter(|span| (span.began..=span.ended).contains(&at));
        match kind {
            ClientKind::IdempotentProducer | ClientKind::PlainProducer => {
                spans.iter().any(|span| span.began <= at)
            }
            ClientKind::ReadCommitted => running.count() >= history.replicas_of(partition).len(),
            _ => running.count() > 0,
        }
    };
    history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == partition)
        .map(|attempt| attempt.sent)
        .find(|at| !has_client(*at))
}

fn check_client(
    history: &History,
    limits: GapLimits,
    client: &ClientProgress<'_>,
    findings: &mut ViolationLog<'_>,
) {
    let span = client.span;
    let name = || format!("{}, {}", span.client, history.name_of(span.partition));
    if client.is_unserved && !has_requests(history, span) {
        return findings.record_missing_evidence(|| format!("{}: no request is recorded", name()));
    }
    for gap in &client.gaps {
        let limit = limit(history, limits, span, &gap.during)
            + history.load_at(gap.during.end).pause.duration();
        if gap.length > limit {
            check_long_gap(history, client, (gap, limit), findings);
        }
    }
    if client.is_unserved {
        findings.record_missing_evidence(|| {
            format!(
                "{}: the client was still waiting when it was stopped",
                name()
            )
        });
    }
}

/// Reports the first acked offset that a consumer or a group is past, but never received. Each
/// starts at offset 0, and a group continues across its generations.
fn unseen(history: &History, span: &ClientSpan, findings: &mut ViolationLog<'_>) {
    if !matches!(
        span.client.kind(),
        ClientKind::Consumer | ClientKind::GroupReads
    ) {
        return;
    }
    let responses = received_records(history, span.client, span.partition);
    let seen: BTreeSet<i64> = responses
        .flat_map(|(_, records)| ranges(records))
        .flatten()
        .collect();
    let acked = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == span.partition)
        .filter_map(|ack| Some(ack.acked_offset()?..=ack.last_offset()?));
    let is_skipped = |offset: &i64| Some(offset) < seen.last() && !seen.contains(offset);
    if let Some(offset) = acked.flatten().filter(is_skipped).min() {
        findings.record_violation(ViolationLocation::offset(span.partition, offset), |name| {
            format!(
                "{}, {name}: offset {offset} was acked, but only later ones were received",
                span.client
            )
        });
    }
}

fn has_requests(history: &History, span: &ClientSpan) -> bool {
    let mut reads = history.reads.iter();
    let partition = span.partition;
    match span.client {
        LoadClient::Producer { id, .. } => history
            .attempts
            .iter()
            .any(|attempt| attempt.client == id && attempt.partition == partition),
        LoadClient::Consumer(id) => {
            reads.any(|read| read.client == id && read.partition == partition)
        }
        LoadClient::GroupReads | LoadClient::GroupCommits => {
            reads.any(|read| read.is_by_group() && read.partition == partition)
        }
        LoadClient::ReadCommitted(node) => history
            .stable_reads
            .iter()
            .any(|read| read.goal.is_none() && (read.node, read.partition) == (node, partition)),
    }
}

/// The limit of a gap on a machine without delays.
fn limit(history: &History, limits: GapLimits, span: &ClientSpan, gap: &Range<Micros>) -> Duration {
    match span.client {
        LoadClient::Producer { every, .. } => {
            limits.producers.duration() + every.duration() * history.load_at(gap.end).divisor.into()
        }
        LoadClient::Consumer(_) | LoadClient::ReadCommitted(_) => limits.consumers.duration(),
        LoadClient::GroupReads | LoadClient::GroupCommits => {
            limits.consumers.duration() + wait_for_lost_member(history, span, gap)
        }
    }
}

/// The session timeout of a lost member, if the coordinator may have waited for it in this gap. A
/// member of an earlier load holds up the first rebalance of the next one. A group is named after its
/// topic, so it keeps its members when the topic is created again.
fn wait_for_lost_member(history: &History, span: &ClientSpan, gap: &Range<Micros>) -> Duration {
    let name = |topic| history.name_of(TopicPartition(topic, 0));
    let lost = history.lost_members.iter().filter(|lost| {
        let is_first_rebalance = lost.at <= span.began && !was_served(history, span, gap.start);
        name(lost.topic) == name(span.partition.0)
            && lost.at < gap.end
            && (is_first_rebalance || gap.start.since(lost.at) <= lost.session_timeout.duration())
    });
    lost.map(|lost| lost.session_timeout.duration())
        .max()
        .unwrap_or_default()
}

/// Whether a consumer has advanced in its span, up to `until`.
fn was_served(history: &History, span: &ClientSpan, until: Micros) -> bool {
    let mut positions = reached_offsets(history, span.client, span.partition);
    positions.any(|position| (span.began..=until).contains(&position.at))
}

/// Judges a gap that is longer than its limit by the delays of the machine.
fn check_long_gap(
    history: &History,
    client: &ClientProgress<'_>,
    (gap, limit): (&Gap, Duration),
    findings: &mut ViolationLog<'_>,
) {
    let span = client.span;
    let start = gap.during.start;
    let interval = client.interval(history, gap);
    let ending = if client.is_unserved && gap.during.end >= span.ended {
        " until it was stopped"
    } else {
        ""
    };
    let missed = format!(
        "{}: not served for {:.0} ms from {start}{ending}; the limit is {:.0} ms",
        interval.what,
        millis(gap.length),
        millis(limit)
    );
    match history.timeliness(&(interval.from..interval.to), limit) {
        Timeliness::InTime => {}
        Timeliness::Explained(lost) => findings.record_missing_evidence(|| lost.explain(&missed)),
        Timeliness::Late(lost) => {
            findings.record_stall(span, gap, format!("{missed}, and there were only {lost}"));
        }
    }
}

fn longest_of_each_kind(history: &History, clients: &[ClientProgress<'_>]) -> Vec<Interval> {
    let mut kinds = BTreeMap::<ClientKind, Vec<Interval>>::new();
    for client in clients {
        let gaps = kinds.entry(client.span.client.kind()).or_default();
        gaps.extend(client.longest_wait(history));
    }
    kinds
        .into_values()
        .filter_map(|gaps| gaps.into_iter().max_by_key(Interval::length))
        .collect()
}

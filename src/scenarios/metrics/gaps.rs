//! Measures how long each client of the load waited for the cluster.
//!
//! A producer waits from one ack to the next. A consumer or a group waits while there is an acked
//! record beyond its position, until the position advances. The time in which the scenario has taken
//! the majority away or has stated an exception is subtracted from each wait.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use chronik_platform::host::HashMap;

use super::Interval;
use super::leadership::{periods_without_majority, stops_node};
use crate::history::{
    ClientId, ClientSpan, Commit, CommitOutcome, FaultKind, History, LoadClient, Micros,
    NodeChange, ProduceAttempt, Read, RecordedFault, Records, TopicPartition, TransactionOutcome,
    ValueId,
};

/// How the cluster served one client in one partition.
#[derive(Debug)]
pub struct ClientProgress<'a> {
    pub span: &'a ClientSpan,
    pub gaps: Vec<Gap>,
    /// Whether the client was still waiting when it was stopped.
    pub is_unserved: bool,
}

/// A wait of a client.
#[derive(Debug, Clone)]
pub struct Gap {
    pub during: Range<Micros>,
    /// The length of the wait without the time that is excused.
    pub length: Duration,
}

impl ClientProgress<'_> {
    /// Converts a stall of this client (`gap`) to an interval for the report, labeled with the client and its
    /// partition. The interval ends when the stall ends. Its length excludes any time in which the scenario allowed the
    /// client to stall.
    pub fn interval(&self, history: &History, gap: &Gap) -> Interval {
        let partition = history.name_of(self.span.partition);
        Interval {
            from: Micros::of(gap.during.end.duration().saturating_sub(gap.length)),
            to: gap.during.end,
            what: format!("{} on {partition}", self.span.client),
        }
    }

    /// The longest time in which the client waited without progress; `None` if it never waited.
    pub(crate) fn longest_wait(&self, history: &History) -> Option<Interval> {
        let longest = self.gaps.iter().max_by_key(|gap| gap.length);
        let interval = self.interval(history, longest?);
        Some(Interval {
            what: format!("no progress for {}", interval.what),
            ..interval
        })
    }
}

/// Measures how long each client waited for acks or records on each partition.
///
/// Excludes the periods in which no progress is expected: the partition has no majority, the scenario allows a stall,
/// or the only node that the client reads from is down.
pub fn measure_waits(history: &History) -> Vec<ClientProgress<'_>> {
    let mut no_majority = HashMap::default();
    let measured = history.spans.iter().map(|span| {
        let replicas = history.replicas_of(span.partition);
        let no_majority = no_majority
            .entry(replicas)
            .or_insert_with(|| periods_without_majority(history, replicas));
        let (waits, is_unserved) = match span.client {
            LoadClient::Producer { id, .. } => of_producer(history, span, id),
            _ => of_consumer(history, span),
        };
        let excused = merged(no_majority.iter().cloned().chain(excused(history, span)));
        let gaps = waits
            .into_iter()
            .map(|wait| without(wait, &excused))
            .filter(|gap| !gap.length.is_zero())
            .collect();
        ClientProgress {
            span,
            gaps,
            is_unserved,
        }
    });
    measured.collect()
}

/// The waits of a client, and whether the last one did not end.
type Waits = (Vec<Range<Micros>>, bool);

fn of_producer(history: &History, span: &ClientSpan, id: ClientId) -> Waits {
    let own = history
        .attempts
        .iter()
        .filter(|attempt| attempt.client == id && attempt.partition == span.partition);
    let last_answer = own.clone().map(|attempt| attempt.answered).max();
    let mut times: Vec<Micros> = own
        .filter(|attempt| attempt.is_acked())
        .map(|ack| ack.answered)
        .collect();
    let is_unserved = times.is_empty() || times.iter().max().copied() < last_answer;
    times.extend([span.began, span.ended.max(last_answer.unwrap_or_default())]);
    times.sort_unstable();
    let waits = times.windows(2).map(|pair| pair[0]..pair[1]);
    (waits.collect(), is_unserved)
}

/// All offsets below `end` are available, or have been reached, from `at` on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetAtTime {
    pub at: Micros,
    pub end: i64,
}

fn of_consumer(history: &History, span: &ClientSpan) -> Waits {
    let available = readable_offsets(history, span.client, span.partition);
    let reached = reached_offsets(history, span.client, span.partition);
    let reached = reached.filter(|position| position.at <= span.ended);
    let reached = advances(reached.chain(confirmed_commit(history, span)));
    let waits_since = |position: OffsetAtTime| {
        let next = available.partition_point(|available| available.end <= position.end);
        let since = available.get(next)?.at.max(position.at).max(span.began);
        (since <= span.ended).then_some(since)
    };
    let mut waits = Vec::new();
    let mut position = OffsetAtTime::default();
    for next in reached {
        waits.extend(waits_since(position).map(|since| since..next.at));
        position = next;
    }
    let unserved = waits_since(position);
    waits.extend(unserved.map(|since| since..span.ended));
    (waits, unserved.is_some())
}

/// The positions that are beyond all earlier ones, sorted by time.
fn advances(positions: impl Iterator<Item = OffsetAtTime>) -> Vec<OffsetAtTime> {
    let mut positions: Vec<OffsetAtTime> = positions.collect();
    positions.sort_unstable();
    positions.dedup_by(|next, kept| next.end <= kept.end);
    positions
}

/// Returns each time at which more of `partition` became readable for `client`, with the new end offset, oldest first.
/// A batch becomes readable when it is acked or, for a `read_committed` consumer, when its transaction commits.
pub fn readable_offsets(
    history: &History,
    client: LoadClient,
    partition: TopicPartition,
) -> Vec<OffsetAtTime> {
    let committed: HashMap<_, _> = history
        .transactions
        .iter()
        .filter(|one| one.outcome == TransactionOutcome::Committed)
        .flat_map(|one| one.values.iter().map(|batch| (batch.0, one.answered)))
        .collect();
    let since = |ack: &ProduceAttempt| match client {
        LoadClient::ReadCommitted(_) => *committed.get(&ack.values.0)?,
        _ => Some(ack.answered),
    };
    let own = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == partition);
    let seen = LazyCell::new(|| first_offsets(history, partition));
    advances(own.filter(|attempt| attempt.is_acked()).filter_map(|ack| {
        let base = ack
            .acked_offset()
            .or_else(|| seen.get(&ack.values.0).copied())?;
        let at = since(ack)?;
        let end = base + i64::from(ack.values.1);
        Some(OffsetAtTime { at, end })
    }))
}

/// The offset at which each value was read first. An ack need not state an offset.
fn first_offsets(history: &History, partition: TopicPartition) -> HashMap<ValueId, i64> {
    let reads = history
        .reads
        .iter()
        .filter(|read| read.partition == partition);
    let replicas = history
        .replicas
        .iter()
        .filter(|read| read.partition == partition);
    let runs = reads
        .filter_map(Read::records)
        .chain(replicas.map(|read| &read.records))
        .flat_map(|records| &records.values);
    let mut offsets = HashMap::default();
    for (offset, value) in runs.flat_map(|run| run.pairs()) {
        offsets.entry(value).or_insert(offset);
    }
    offsets
}

/// Returns the offsets that `client` reached in a partition, each with its time, in recorded order. Each read yields
/// the offset after its last record. If `client` is `LoadClient::GroupCommits`, returns the consumer group's
/// successfully committed offsets instead.
pub fn reached_offsets(
    history: &History,
    client: LoadClient,
    partition: TopicPartition,
) -> Box<dyn DoubleEndedIterator<Item = OffsetAtTime> + '_> {
    if client == LoadClient::GroupCommits {
        let commits = commits(history, partition);
        let accepted = commits.filter(|commit| commit.outcome == CommitOutcome::Ok);
        return Box::new(accepted.map(position_of));
    }
    let received = received_records(history, client, partition);
    Box::new(received.filter_map(|(at, records)| {
        Some(OffsetAtTime {
            at,
            end: records.end()?,
        })
    }))
}

/// Returns the arrival time and the records of each fetch response that the consumer `client` received for `partition`.
pub fn received_records(
    history: &History,
    client: LoadClient,
    partition: TopicPartition,
) -> impl DoubleEndedIterator<Item = (Micros, &Records)> {
    let is_own = move |read: &&Read| match client {
        LoadClient::Consumer(id) => read.client == id,
        LoadClient::GroupReads => read.is_by_group(),
        _ => false,
    };
    let reads = history
        .reads
        .iter()
        .filter(move |read| read.partition == partition)
        .filter(is_own);
    let stable = history.stable_reads.iter().filter(move |read| {
        let is_running = read.goal.is_none();
        is_running && read.partition == partition && client == LoadClient::ReadCommitted(read.node)
    });
    let reads = reads.filter_map(|read| Some((read.answered, read.records()?)));
    reads.chain(stable.map(|read| (read.answered, &read.records)))
}

fn commits(
    history: &History,
    partition: TopicPartition,
) -> impl DoubleEndedIterator<Item = &Commit> {
    history
        .commits
        .iter()
        .filter(move |commit| commit.partition == partition)
}

fn position_of(commit: &Commit) -> OffsetAtTime {
    OffsetAtTime {
        at: commit.answered,
        end: commit.offset,
    }
}

/// The last commit of a group that was served until then, if it is stored although its response was
/// lost.
fn confirmed_commit(history: &History, span: &ClientSpan) -> Option<OffsetAtTime> {
    let mut newest = commits(history, span.partition)
        .rev()
        .filter(|commit| commit.answered <= span.ended);
    let last = newest.next()?;
    let before = newest.next()?;
    let mut returned = history.committed.iter();
    let is_confirmed = span.client == LoadClient::GroupCommits
        && before.outcome == CommitOutcome::Ok
        && returned.any(|one| one.partition == span.partition && one.offset == Some(last.offset));
    is_confirmed.then(|| position_of(last))
}

/// The exceptions for a client. A consumer of one replica is also excused while that node is down.
fn excused(history: &History, span: &ClientSpan) -> Vec<Range<Micros>> {
    let exceptions = history
        .exceptions
        .iter()
        .filter(|one| one.covers(span.client, span.partition));
    let down = stops_of(history, span.client);
    let down = down.map(|fault| fault.began.at..back_at(history, span.client, fault));
    let exceptions = exceptions.map(|exception| exception.began..exception.ended);
    exceptions.chain(down).collect()
}

/// When the node that a client reads is back. A new process opens its Kafka port only when it is ready.
fn back_at(history: &History, client: LoadClient, fault: &RecordedFault) -> Micros {
    let ended = fault.ended.unwrap_or(Micros::MAX);
    let mut later = history
        .nodes
        .iter()
        .filter(|event| event.at >= ended && client == LoadClient::ReadCommitted(event.node));
    match (later.next().map(|event| &event.change), later.next()) {
        (Some(NodeChange::Spawned { .. }), Some(next)) if fault.began.kind != FaultKind::Pause => {
            next.at
        }
        _ => ended,
    }
}

/// Returns whether `client` reads from one fixed node, and that node is down at the end of the recorded test run.
pub fn is_source_down(history: &History, client: LoadClient) -> bool {
    stops_of(history, client).any(|fault| fault.ended.is_none())
}

fn stops_of(history: &History, client: LoadClient) -> impl Iterator<Item = &RecordedFault> {
    history.faults.iter().filter(
        move |fault| matches!(client, LoadClient::ReadCommitted(node) if stops_node(fault, node)),
    )
}

/// The same times as ranges that do not overlap.
fn merged(ranges: impl Iterator<Item = Range<Micros>>) -> Vec<Range<Micros>> {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    ranges
}

fn without(wait: Range<Micros>, excused: &[Range<Micros>]) -> Gap {
    let overlap =
        |range: &Range<Micros>| range.end.min(wait.end).since(range.start.max(wait.start));
    let excused: Duration = excused.iter().map(overlap).sum();
    Gap {
        length: wait.end.since(wait.start).saturating_sub(excused),
        during: wait,
    }
}

/// The time for which a scenario did not expect clients to be served, for one reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExceptedTime {
    pub length: Duration,
    pub why: String,
}

impl fmt::Display for ExceptedTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.length.as_secs_f64();
        let why = &self.why;
        write!(f, "gaps were not checked for {seconds:.2}s: {why}")
    }
}

/// The total time for which the scenario allowed clients to make no progress, by reason.
pub fn allowed_stall_times(history: &History) -> Vec<ExceptedTime> {
    let mut reasons = BTreeMap::<&str, Duration>::new();
    for exception in &history.exceptions {
        let length = reasons.entry(&exception.why).or_default();
        *length = length.saturating_add(exception.ended.since(exception.began));
    }
    let reasons = reasons.into_iter().map(|(why, length)| ExceptedTime {
        length,
        why: why.to_owned(),
    });
    reasons.collect()
}

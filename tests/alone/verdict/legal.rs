//! The changes of an answer that may pass, because a correct broker could have answered so.
//!
//! These rules use nothing of the checker. They look at the history as it was before the change.

use std::collections::{BTreeMap, BTreeSet};

use chronik_model::NodeId;
use chronik_scenarios::history::{
    Commit, CommitOutcome, Event, History, MetadataSeen, Micros, NodeChange, ProduceAttempt,
    ProduceOutcome, Read, ReadAnswer, Records, ReplicaRead, TopicPartition, TransactionOutcome,
    ValueId,
};

pub(crate) struct Difference<'a> {
    pub(crate) history: &'a History,
    pub(crate) before: &'a Event,
    pub(crate) after: &'a Event,
}

type Rule = fn(&Difference<'_>) -> bool;

const LEGAL: [(&str, Rule); 8] = [
    (
        "any request may end without a definite result",
        has_no_result,
    ),
    (
        "a result is true if the final state agrees with it",
        has_a_true_result,
    ),
    (
        "Fetch and ListOffsets may return any state that the log had at that time",
        is_a_state_of_the_log,
    ),
    (
        "a commit that is under way may be visible or not",
        is_a_current_commit,
    ),
    (
        "Metadata may be out of date until the end, and its lists have no order",
        is_stale_metadata,
    ),
    (
        "a running search returns only some records, and hits have no order",
        has_true_hits,
    ),
    (
        "retention may have deleted more or fewer of the old records",
        differs_in_retention,
    ),
    (
        "a hash may have any value if no other read has the same records",
        is_the_only_hash,
    ),
];

pub(crate) fn why_legal(difference: &Difference<'_>) -> Option<&'static str> {
    LEGAL
        .iter()
        .find(|(_, applies)| applies(difference))
        .map(|(why, _)| *why)
}

/// OFFSET_OUT_OF_RANGE is a definite result, and DUPLICATE_SEQUENCE_NUMBER and 0 are acks.
fn has_no_result(change: &Difference<'_>) -> bool {
    match (change.before, change.after) {
        (_, Event::Produce(attempt)) => {
            matches!(attempt.outcome, ProduceOutcome::Unknown { code, .. } if !matches!(code, Some(0 | 46)))
        }
        (_, Event::Commit(commit)) => matches!(commit.outcome, CommitOutcome::Unknown { .. }),
        (_, Event::Transaction(one)) => matches!(one.outcome, TransactionOutcome::Unknown { .. }),
        (Event::Read(before), Event::Read(after)) => {
            after.records().is_none()
                && after.answer != ReadAnswer::Error { code: 1 }
                && keeps_the_position(change.history, before, after)
        }
        _ => false,
    }
}

/// Whether the client's next fetch still fits the response.
fn keeps_the_position(history: &History, before: &Read, after: &Read) -> bool {
    let end = |read: &Read| read.records().and_then(Records::end);
    let mut later = history.reads.iter().filter(|read| read.sent > before.sent);
    end(before) == end(after)
        || !later.any(|read| {
            (read.client, read.partition, &read.assignment)
                == (before.client, before.partition, &before.assignment)
                && end(read).is_some()
        })
}

fn has_a_true_result(change: &Difference<'_>) -> bool {
    let history = change.history;
    match change.after {
        Event::Produce(attempt) => is_true_for_the_log(history, attempt),
        Event::Commit(commit) => is_true_for_the_group(history, commit),
        Event::Transaction(transaction) => {
            let is_visible = history
                .stable_reads
                .iter()
                .filter(|read| read.goal.is_some())
                .flat_map(|read| pairs(&read.records))
                .any(|(_, value)| transaction.values.iter().any(|batch| batch.0 == value));
            is_visible == (transaction.outcome == TransactionOutcome::Committed)
        }
        _ => false,
    }
}

fn is_true_for_the_log(history: &History, attempt: &ProduceAttempt) -> bool {
    let copies: Vec<i64> = log(history, attempt.partition)
        .into_iter()
        .filter(|(_, value)| *value == attempt.values.0)
        .map(|(at, _)| at)
        .collect();
    let others = history.attempts.iter().filter(|other| {
        let is_rejected = matches!(other.outcome, ProduceOutcome::Failed { .. });
        other.values == attempt.values && other.number != attempt.number && !is_rejected
    });
    match attempt.outcome {
        ProduceOutcome::Ok { base } => copies.contains(&base),
        ProduceOutcome::Failed { code } if !matches!(code, 0 | 46) => {
            copies.len() <= others.count()
        }
        _ => !copies.is_empty(),
    }
}

fn is_true_for_the_group(history: &History, commit: &Commit) -> bool {
    let mut returned = history
        .committed
        .iter()
        .filter(|one| one.partition == commit.partition);
    if commit.outcome == CommitOutcome::Ok {
        return returned
            .all(|one| one.sent <= commit.answered || one.offset >= Some(commit.offset));
    }
    let is_repeated = history.commits.iter().any(|other| {
        (other.partition, other.offset) == (commit.partition, commit.offset)
            && other.sent != commit.sent
    });
    is_repeated || returned.all(|one| one.offset != Some(commit.offset))
}

/// The header of a fetch response.
struct Fetch {
    node: NodeId,
    partition: TopicPartition,
    sent: Micros,
    answered: Micros,
    high_watermark: i64,
    last_stable_lag: Option<i64>,
}

fn is_a_state_of_the_log(change: &Difference<'_>) -> bool {
    let history = change.history;
    let has_true_records = match (change.before, change.after) {
        (Event::Read(before), Event::Read(after)) => {
            after
                .records()
                .is_some_and(|records| is_part_of_the_log(history, after, records))
                && keeps_the_position(history, before, after)
        }
        (Event::StableRead(before), Event::StableRead(after)) => {
            same_records(&before.records, &after.records)
        }
        (_, Event::ListedEnd(listed)) => history.attempts.iter().all(|ack| {
            let is_earlier = ack.partition == listed.partition && ack.answered < listed.sent;
            !is_earlier || ack.last_offset() < Some(listed.end)
        }),
        _ => true,
    };
    has_true_records
        && fetch(change.after).is_some_and(|fetch| has_true_watermarks(history, &fetch))
}

fn fetch(event: &Event) -> Option<Fetch> {
    let ((node, partition, sent, answered), high_watermark, last_stable_lag) = match event {
        Event::Read(read) => match read.answer {
            ReadAnswer::Records {
                high_watermark,
                last_stable_lag,
                ..
            } => (
                (read.broker, read.partition, read.sent, read.answered),
                high_watermark,
                Some(last_stable_lag),
            ),
            _ => return None,
        },
        Event::StableRead(read) => (
            (read.node, read.partition, read.sent, read.answered),
            read.high_watermark?,
            read.last_stable_lag,
        ),
        Event::LogEnd(end) | Event::ListedEnd(end) => (
            (end.node, end.partition, end.sent, end.at),
            end.end,
            end.last_stable_lag,
        ),
        _ => return None,
    };
    Some(Fetch {
        node,
        partition,
        sent,
        answered,
        high_watermark,
        last_stable_lag,
    })
}

fn is_part_of_the_log(history: &History, read: &Read, records: &Records) -> bool {
    let log = log(history, read.partition);
    let expected = log
        .range(read.offset..)
        .map(|(offset, value)| (*offset, *value));
    let ReadAnswer::Records {
        log_start,
        high_watermark,
        ..
    } = read.answer
    else {
        return false;
    };
    let has_its_epoch = |offset| {
        let mut reads = all_records(history, read.partition);
        let other = reads.find(|other| pairs(other).any(|(at, _)| at == offset));
        other.is_some_and(|other| other.epoch_at(offset) == records.epoch_at(offset))
    };
    pairs(records).eq(expected.take(records.count() as usize))
        && records.end() <= Some(high_watermark)
        && pairs(records).all(|(offset, _)| has_its_epoch(offset))
        && (log_start <= 0 || history.header.minimum.keeps.is_some() && log_start <= read.offset)
}

/// The high watermark is above what this process has acked, and below what was not sent yet. The last
/// stable offset equals it, or is the first offset of a batch in a transaction.
fn has_true_watermarks(history: &History, fetch: &Fetch) -> bool {
    let starts = history.nodes.iter().filter(|event| {
        let is_start = matches!(event.change, NodeChange::Spawned { .. });
        is_start && event.node == fetch.node && event.at <= fetch.sent
    });
    let started = starts.map(|event| event.at).max().unwrap_or_default();
    let attempts = history
        .attempts
        .iter()
        .filter(|one| one.partition == fetch.partition);
    let covers_own_acks = attempts.clone().all(|ack| {
        let is_earlier =
            ack.broker == fetch.node && ack.sent > started && ack.answered < fetch.sent;
        !is_earlier || ack.last_offset() < Some(fetch.high_watermark)
    });
    let log = log(history, fetch.partition);
    let was_sent = log
        .range(..fetch.high_watermark)
        .next_back()
        .is_none_or(|(_, value)| {
            attempts
                .clone()
                .any(|one| one.values.position(*value).is_some() && one.sent <= fetch.answered)
        });
    let unanswered = attempts
        .clone()
        .filter(|one| !one.is_acked() && matches!(one.code(), None | Some(7 | 20)));
    let markers = history
        .transactions
        .iter()
        .filter(|one| matches!(one.outcome, TransactionOutcome::Unknown { .. }));
    let late = unanswered.map(|one| i64::from(one.values.1)).sum::<i64>() + markers.count() as i64;
    let exists = history
        .replicas
        .iter()
        .filter(|copy| copy.partition == fetch.partition)
        .map(|copy| copy.end + late)
        .max()
        >= Some(fetch.high_watermark);
    let lag = fetch.last_stable_lag.unwrap_or(0);
    let mut batches = history.transactions.iter().flat_map(|one| &one.values);
    let is_stable =
        lag == 0 || batches.any(|batch| log.get(&(fetch.high_watermark - lag)) == Some(&batch.0));
    covers_own_acks
        && was_sent
        && exists
        && lag >= 0
        && is_stable
        && !goes_back(history, fetch, started)
}

/// Whether the same process had returned a higher high watermark to a consumer before.
fn goes_back(history: &History, fetch: &Fetch, started: Micros) -> bool {
    history.reads.iter().any(|read| {
        (read.broker, read.partition) == (fetch.node, fetch.partition)
            && read.sent > started
            && read.answered < fetch.sent
            && matches!(read.answer, ReadAnswer::Records { high_watermark, .. } if high_watermark > fetch.high_watermark)
    })
}

fn is_a_current_commit(change: &Difference<'_>) -> bool {
    let Event::Committed(returned) = change.after else {
        return false;
    };
    let commits = change
        .history
        .commits
        .iter()
        .filter(|one| one.partition == returned.partition);
    let done = commits
        .clone()
        .filter(|one| one.outcome == CommitOutcome::Ok && one.answered < returned.sent);
    let mut possible = commits.filter(|one| {
        one.sent <= returned.answered && !matches!(one.outcome, CommitOutcome::Failed { .. })
    });
    returned.offset >= done.map(|one| one.offset).max()
        && returned
            .offset
            .is_none_or(|offset| possible.any(|one| one.offset == offset))
}

fn is_stale_metadata(change: &Difference<'_>) -> bool {
    let (Event::Metadata(before), Event::Metadata(after)) = (change.before, change.after) else {
        return false;
    };
    let history = change.history;
    let last = history
        .metadata
        .iter()
        .rfind(|seen| seen.node == before.node);
    if last == Some(before) {
        return sorted(before) == sorted(after);
    }
    let mut changed = History::new(history.header.clone());
    changed.topics.clone_from(&history.topics);
    changed.deleted.clone_from(&history.deleted);
    changed.metadata.push(after.clone());
    history.partitions().all(|partition| {
        changed.metadata_of(partition).all(|(_, new)| {
            let mut rivals = history
                .metadata_of(partition)
                .filter(|(response, _)| *response != before)
                .filter(|(_, old)| old.epoch == new.epoch && old.leader.is_some());
            let original = history.replicas_of(partition).len();
            let may_be_moved = history.topics[partition.0 as usize].moves
                && (1..=original).contains(&new.replicas.len());
            (new.replicas.len() == original || may_be_moved)
                && (new.leader.is_none() || rivals.all(|(_, old)| old.leader == new.leader))
        })
    })
}

fn sorted(response: &MetadataSeen) -> MetadataSeen {
    let mut response = response.clone();
    response.brokers.sort_unstable();
    response
        .topics
        .sort_by(|one, other| one.name.cmp(&other.name));
    for topic in &mut response.topics {
        topic.partitions.sort_by_key(|one| one.partition);
        for partition in &mut topic.partitions {
            partition.replicas.sort_unstable();
            partition.isr.sort_unstable();
        }
    }
    response
}

fn has_true_hits(change: &Difference<'_>) -> bool {
    let Event::Search(search) = change.after else {
        return false;
    };
    let log = log(change.history, search.partition);
    let hits: BTreeSet<_> = pairs(&search.hits).collect();
    hits.len() as u64 == search.hits.count()
        && hits
            .iter()
            .all(|(offset, value)| log.get(offset) == Some(value))
        && (search.goal.is_none() || hits.len() == log.len())
}

fn differs_in_retention(change: &Difference<'_>) -> bool {
    let minimum = &change.history.header.minimum;
    match (change.before, change.after) {
        (Event::Replica(before), Event::Replica(after)) => {
            let kept = minimum.retention_bound(after.goal);
            // The log start may have moved during a read, which could have begun there as well.
            let first = pairs(&after.records).next().map_or(after.end, |(at, _)| at);
            let begins_later = first <= after.log_start
                && pairs(&before.records).any(|(at, _)| at < first)
                && pairs(&before.records)
                    .filter(|(at, _)| *at >= first)
                    .eq(pairs(&after.records));
            after.log_start <= kept
                && after.hash == before.hash
                && (begins_later || same_records(&before.records, &after.records))
        }
        (Event::Read(before), Event::Read(after)) => {
            let has_expired = change.history.attempts.iter().any(|ack| {
                let expired_below = ack
                    .last_offset()
                    .map(|last| minimum.retention_bound(last + 1));
                ack.partition == after.partition
                    && ack.sent <= after.answered
                    && Some(after.offset) < expired_below
            });
            after.answer == ReadAnswer::Error { code: 1 }
                && has_expired
                && keeps_the_position(change.history, before, after)
        }
        _ => false,
    }
}

/// A wrong byte changes the hash, but the client then also records the record as unexpected. Only a
/// LogAppendTime, which the broker chooses, changes the hash alone.
fn is_the_only_hash(change: &Difference<'_>) -> bool {
    let (Event::Replica(before), Event::Replica(after)) = (change.before, change.after) else {
        return false;
    };
    let same = change.history.replicas.iter().filter(|read| {
        read.partition == before.partition && same_records(&read.records, &before.records)
    });
    let restored = ReplicaRead {
        hash: before.hash,
        ..after.clone()
    };
    restored == *before && same.count() == 1
}

fn pairs(records: &Records) -> impl Iterator<Item = (i64, ValueId)> {
    records.values.iter().flat_map(|run| run.pairs())
}

fn same_records(one: &Records, other: &Records) -> bool {
    pairs(one).eq(pairs(other)) && pairs(one).all(|(at, _)| one.epoch_at(at) == other.epoch_at(at))
}

/// The records of a partition. Readers have seen those that expired.
fn log(history: &History, partition: TopicPartition) -> BTreeMap<i64, ValueId> {
    all_records(history, partition).flat_map(pairs).collect()
}

fn all_records(history: &History, partition: TopicPartition) -> impl Iterator<Item = &Records> {
    let reads = history
        .reads
        .iter()
        .filter(move |read| read.partition == partition);
    let replicas = history
        .replicas
        .iter()
        .filter(move |copy| copy.partition == partition);
    reads
        .filter_map(Read::records)
        .chain(replicas.map(|copy| &copy.records))
}

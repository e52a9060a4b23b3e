//! The mutations of a correct history. Each returns `None` if the history has nothing to change.

mod final_state;

use chronik_model::NodeId;
pub(super) use final_state::{
    commit_back, commit_gone, commit_passes, diverge, diverge_byte, metadata_differs, topic_gone,
};
use rand::RngExt;
use rand::rngs::StdRng;

use super::history_builder::NODES;
use crate::history::{
    AssignmentId, ClientId, CommitOutcome, History, Micros, ProduceAttempt, ProduceOutcome, Read,
    ReadAnswer, Records, ReplicaRead, TopicPartition, UnexpectedKind, UnexpectedRecord, ValueId,
    ValueRange,
};

/// Chooses a random item.
fn some<T>(all: impl Iterator<Item = T>, rng: &mut StdRng) -> Option<T> {
    let mut all: Vec<T> = all.collect();
    if all.is_empty() {
        return None;
    }
    let chosen = rng.random_range(0..all.len());
    Some(all.swap_remove(chosen))
}

/// The index of a random acked attempt that satisfies `wanted`.
fn acked(
    history: &History,
    rng: &mut StdRng,
    wanted: fn(&ProduceAttempt) -> bool,
) -> Option<usize> {
    let acked = history
        .attempts
        .iter()
        .enumerate()
        .filter(|(_, attempt)| attempt.acked_offset().is_some() && wanted(attempt));
    some(acked.map(|(place, _)| place), rng)
}

/// The values of a replica, by offset.
fn values(replica: &ReplicaRead) -> Vec<ValueId> {
    replica
        .records
        .values
        .iter()
        .flat_map(|run| run.range().ids())
        .collect()
}

/// Changes the replicas of a partition on some nodes. Their offsets stay dense and start at 0.
fn rewrite(
    history: &mut History,
    partition: TopicPartition,
    nodes: &[NodeId],
    change: impl Fn(&mut Vec<ValueId>),
) {
    for replica in &mut history.replicas {
        if replica.partition != partition || !nodes.contains(&replica.node) {
            continue;
        }
        let mut held = values(replica);
        change(&mut held);
        let mut records = Records {
            epochs: replica.records.epochs.clone(),
            ..Records::default()
        };
        for (offset, value) in held.iter().enumerate() {
            records.push(offset as i64, *value);
        }
        replica.end = held.len() as i64;
        replica.goal = replica.end;
        replica.records = records;
    }
}

pub(super) fn drop_record(history: &mut History, rng: &mut StdRng) -> Option<()> {
    drop_value(history, rng, &NODES, 0)
}

pub(super) fn drop_on_one(history: &mut History, rng: &mut StdRng) -> Option<()> {
    drop_value(history, rng, &NODES[2..], 0)
}

pub(super) fn drop_last_of_batch(history: &mut History, rng: &mut StdRng) -> Option<()> {
    drop_value(history, rng, &NODES, 1)
}

fn drop_value(history: &mut History, rng: &mut StdRng, nodes: &[NodeId], from: u32) -> Option<()> {
    // A value without idempotence may be in the log twice.
    let attempt = acked(history, rng, |attempt| {
        attempt.identity.is_some() && attempt.values.1 > 1
    })?;
    let attempt = &history.attempts[attempt];
    let step = if from == 0 {
        0
    } else {
        attempt.values.1 - from
    };
    let value = ValueId(attempt.values.0.0 + u64::from(step));
    rewrite(history, attempt.partition, nodes, |held| {
        held.retain(|kept| *kept != value);
    });
    Some(())
}

pub(super) fn cut_tail(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |attempt| attempt.identity.is_some())?;
    let attempt = &history.attempts[place];
    let partition = attempt.partition;
    let base = attempt.acked_offset()?;
    rewrite(history, partition, &NODES, |held| {
        held.truncate(base as usize);
    });
    Some(())
}

pub(super) fn leave_unread(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let replica = some(history.replicas.iter_mut(), rng)?;
    replica.unread = Some(String::from("error 78 until the deadline"));
    Some(())
}

pub(super) fn same_offset(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let one = acked(history, rng, |_| true)?;
    let other = acked(history, rng, |_| true)?;
    let base = history.attempts[other].acked_offset()?;
    let differ = history.attempts[one].values != history.attempts[other].values
        && history.attempts[one].partition == history.attempts[other].partition;
    history.attempts[one].outcome = ProduceOutcome::Ok { base };
    differ.then_some(())
}

pub(super) fn swap_records(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |attempt| attempt.values.1 > 1)?;
    let attempt = &history.attempts[place];
    let partition = attempt.partition;
    let base = attempt.acked_offset()? as usize;
    rewrite(history, partition, &NODES, |held| held.swap(base, base + 1));
    Some(())
}

pub(super) fn overwrite(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let read = some(reads_with(history, 1), rng)?;
    let partition = read.partition;
    let offset = read.offset as usize;
    rewrite(history, partition, &NODES, |held| {
        let last = held.len() - 1;
        held.swap(offset, last);
    });
    let length = values(
        history
            .replicas
            .iter()
            .find(|copy| copy.partition == partition)?,
    )
    .len();
    (offset + 1 < length).then_some(())
}

pub(super) fn offset_plus_one(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |attempt| attempt.identity.is_some())?;
    let base = history.attempts[place].acked_offset()? + 1;
    history.attempts[place].outcome = ProduceOutcome::Ok { base };
    Some(())
}

pub(super) fn store_twice(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |attempt| attempt.identity.is_some())?;
    let attempt = &history.attempts[place];
    let partition = attempt.partition;
    let values = attempt.values;
    rewrite(history, partition, &NODES, |held| held.extend(values.ids()));
    Some(())
}

pub(super) fn phantom(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let partition = some(history.partitions().collect::<Vec<_>>().into_iter(), rng)?;
    rewrite(history, partition, &NODES, |held| {
        held.push(ValueId::of(500, 3));
    });
    Some(())
}

/// The reads with at least `least` records.
fn reads_with(history: &History, least: u64) -> impl Iterator<Item = Read> {
    let enough = move |read: &&Read| match &read.answer {
        ReadAnswer::Records { records, .. } => records.count() >= least,
        _ => false,
    };
    let reads: Vec<Read> = history.reads.iter().filter(enough).cloned().collect();
    reads.into_iter()
}

/// Changes a read with at least `least` records.
fn change_read(
    history: &mut History,
    rng: &mut StdRng,
    least: u64,
    change: impl FnOnce(&mut i64, &mut Records),
) -> Option<()> {
    let chosen = some(reads_with(history, least), rng)?;
    let read = history.reads.iter_mut().find(|read| **read == chosen)?;
    let ReadAnswer::Records {
        high_watermark,
        records,
        ..
    } = &mut read.answer
    else {
        return None;
    };
    change(high_watermark, records);
    Some(())
}

pub(super) fn phantom_read(history: &mut History, rng: &mut StdRng) -> Option<()> {
    change_read(history, rng, 1, |_, records| {
        records.values[0].1 = ValueId::of(501, 0);
    })
}

pub(super) fn refused(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let failed = history
        .attempts
        .iter()
        .filter(|attempt| matches!(attempt.outcome, ProduceOutcome::Failed { .. }));
    let attempt = some(failed, rng)?;
    let value = attempt.values.0;
    let others = history
        .attempts
        .iter()
        .filter(|other| other.values.0 == value);
    if others.count() > 1 {
        return None;
    }
    let partition = attempt.partition;
    rewrite(history, partition, &NODES, |held| held.push(value));
    Some(())
}

pub(super) fn wrong_partition(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |_| true)?;
    let attempt = &history.attempts[place];
    let other = TopicPartition(0, 1 - attempt.partition.1);
    let value = attempt.values.0;
    rewrite(history, other, &NODES, |held| held.push(value));
    Some(())
}

pub(super) fn corrupt(history: &mut History, rng: &mut StdRng) -> Option<()> {
    change_read(history, rng, 1, |_, records| {
        let offset = records.values[0].0;
        records.values[0].0 += 1;
        records.values[0].1.0 += 1;
        records.values[0].2 -= 1;
        if records.values[0].2 == 0 {
            records.values.remove(0);
        }
        records.unexpected.push(UnexpectedRecord {
            offset,
            kind: UnexpectedKind::Corrupt,
            hash: 1,
        });
    })
}

/// Swaps two batches of an idempotent producer, in the acks and on every replica.
pub(super) fn swap_sends(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let one = acked(history, rng, |attempt| {
        attempt.identity.is_some() && attempt.values.1 == 1
    })?;
    let client = history.attempts[one].client;
    let first = history.attempts[one].values;
    let same = |(_, attempt): &(usize, &ProduceAttempt)| {
        let single = attempt.values.1 == 1 && attempt.values != first;
        attempt.client == client && attempt.acked_offset().is_some() && single
    };
    let other = some(history.attempts.iter().enumerate().filter(same), rng)?.0;
    exchange(history, one, other)
}

/// Swaps a batch with another producer's batch that was sent after the first one was acked.
pub(super) fn append_late(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let one = acked(history, rng, |attempt| attempt.values.1 == 1)?;
    let early = history.attempts[one].clone();
    let later = |(_, attempt): &(usize, &ProduceAttempt)| {
        attempt.client != early.client
            && attempt.partition == early.partition
            && attempt.values.1 == 1
            && attempt.acked_offset().is_some()
            && attempt.sent > early.answered
    };
    let other = some(history.attempts.iter().enumerate().filter(later), rng)?.0;
    let repeated = |values: ValueRange| {
        history
            .attempts
            .iter()
            .filter(|attempt| attempt.values == values)
            .count()
            > 1
    };
    if repeated(early.values) || repeated(history.attempts[other].values) {
        return None;
    }
    exchange(history, one, other)
}

fn exchange(history: &mut History, one: usize, other: usize) -> Option<()> {
    let bases = (
        history.attempts[one].acked_offset()?,
        history.attempts[other].acked_offset()?,
    );
    history.attempts[one].outcome = ProduceOutcome::Ok { base: bases.1 };
    history.attempts[other].outcome = ProduceOutcome::Ok { base: bases.0 };
    let partition = history.attempts[one].partition;
    rewrite(history, partition, &NODES, |held| {
        held.swap(bases.0 as usize, bases.1 as usize);
    });
    history.reads.clear();
    Some(())
}

pub(super) fn rewind(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let read = some(reads_with(history, 1), rng)?;
    let mut again = read.clone();
    let late = history.reads.iter().map(|read| read.answered.0).max()?;
    again.sent = Micros(late + 10);
    again.answered = Micros(late + 20);
    if matches!(again.assignment, AssignmentId::Group { .. }) {
        return None;
    }
    history.reads.push(again);
    Some(())
}

pub(super) fn skip(history: &mut History, rng: &mut StdRng) -> Option<()> {
    change_read(history, rng, 2, |_, records| {
        let first = &mut records.values[0];
        first.0 += 1;
        first.1.0 += 1;
        first.2 -= 1;
        if first.2 == 0 {
            records.values.remove(0);
        }
    })
}

pub(super) fn watermark_back(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let read = some(reads_with(history, 1), rng)?;
    let later = |other: &&mut Read| {
        let same = other.client == read.client && other.partition == read.partition;
        same && other.sent > read.answered
    };
    let ReadAnswer::Records {
        high_watermark: reported,
        ..
    } = read.answer
    else {
        return None;
    };
    let other = history.reads.iter_mut().find(later)?;
    if let ReadAnswer::Records { high_watermark, .. } = &mut other.answer {
        *high_watermark = reported - 1;
    }
    Some(())
}

pub(super) fn watermark_below_ack(history: &mut History, rng: &mut StdRng) -> Option<()> {
    // The first node is killed during the run.
    let place = acked(history, rng, |attempt| attempt.broker != NodeId(1))?;
    let ack = history.attempts[place].clone();
    let mut later = history.reads.iter_mut().filter(|read| {
        (read.partition, read.broker) == (ack.partition, ack.broker) && read.sent > ack.answered
    });
    let read = later.next()?;
    let ReadAnswer::Records { high_watermark, .. } = &mut read.answer else {
        return None;
    };
    *high_watermark = ack.last_offset()?;
    Some(())
}

pub(super) fn refuse_sequence(history: &mut History, _: &mut StdRng) -> Option<()> {
    let first = history.attempts.iter_mut().find(|attempt| {
        let identity = attempt.identity;
        identity.is_some_and(|identity| identity.sequence == 0) && attempt.acked_offset().is_some()
    })?;
    first.outcome = ProduceOutcome::Failed { code: 45 };
    Some(())
}

/// Makes the last batch of a log unacked, lets a client read it, and removes it from the end.
pub(super) fn lose_what_was_read(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let copy = some(history.replicas.iter(), rng)?;
    let partition = copy.partition;
    let held = values(copy);
    let last = *held.last()?;
    let offset = held.len() as i64 - 1;
    let mut batch = last;
    for attempt in &mut history.attempts {
        if attempt.values.ids().any(|value| value == last) {
            batch = attempt.values.0;
            let why = String::from("disconnect");
            attempt.outcome = ProduceOutcome::Unknown { code: None, why };
        }
    }
    let mut read = reads_with(history, 1).next()?;
    read.client = ClientId(77);
    read.partition = partition;
    read.offset = offset;
    let mut records = Records::default();
    records.push(offset, last);
    read.answer = ReadAnswer::Records {
        high_watermark: offset + 1,
        last_stable_lag: 0,
        log_start: 0,
        records,
    };
    read.answered = history.healed?;
    history.reads.push(read);
    let kept = held.iter().rposition(|value| *value == batch)?;
    rewrite(history, partition, &NODES, |held| held.truncate(kept));
    Some(())
}

pub(super) fn past_watermark(history: &mut History, rng: &mut StdRng) -> Option<()> {
    change_read(history, rng, 1, |high_watermark, records| {
        *high_watermark = records.end().unwrap_or_default() - 1;
    })
}

pub(super) fn out_of_range(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let place = acked(history, rng, |_| true)?;
    let attempt = &history.attempts[place];
    let partition = attempt.partition;
    let offset = attempt.acked_offset()?;
    let after = attempt.answered;
    let read = history
        .reads
        .iter_mut()
        .find(|read| read.partition == partition && read.sent > after)?;
    read.offset = offset;
    read.answer = ReadAnswer::Error { code: 1 };
    Some(())
}

pub(super) fn deposed(history: &mut History, rng: &mut StdRng) -> Option<()> {
    let healed = history.faults[0].ended?;
    let late = history.attempts.iter_mut().filter(|attempt| {
        attempt.sent > healed && attempt.identity.is_none() && attempt.acked_offset().is_some()
    });
    let attempt = some(late, rng)?;
    attempt.broker = NodeId(attempt.broker.0 % 3 + 1);
    Some(())
}

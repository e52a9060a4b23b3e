//! Random changes of a history, on which the naive checker and the real one must agree.

use proptest::collection::vec;
use proptest::prelude::{Strategy, any};

use super::generator::{Shape, clean};
use crate::history::{History, ProduceOutcome, Read, ReadAnswer};

/// A random change: its kind, position and amount.
type Change = (u8, usize, i64);

/// Valid histories with up to three random changes.
pub(super) fn histories() -> impl Strategy<Value = History> {
    let shape = Shape {
        partitions: 2,
        batches: 60,
        batch: 3,
        claimed: 0,
    };
    let changes = vec((any::<u8>(), any::<usize>(), any::<i64>()), 0..4);
    (any::<u64>(), changes).prop_map(move |(seed, changes)| {
        let mut history = clean(seed, shape);
        for one in changes {
            change(&mut history, one);
        }
        history
    })
}

fn change(history: &mut History, (what, place, by): Change) {
    let of = |len: usize| place % len.max(1);
    let small = by.rem_euclid(4) + 1;
    match what % 10 {
        0 => {
            let at = of(history.attempts.len());
            if let ProduceOutcome::Ok { base } = &mut history.attempts[at].outcome {
                *base = (*base + small - 3).max(0);
            }
        }
        1 => {
            let at = of(history.attempts.len());
            let code = if small % 2 == 0 { 29 } else { 45 };
            history.attempts[at].outcome = ProduceOutcome::Failed { code };
        }
        2 => {
            let at = of(history.attempts.len());
            history.attempts.swap_remove(at);
        }
        3 => {
            let at = of(history.attempts.len());
            history.attempts[at].broker.0 = small as u64 % 3 + 1;
        }
        4 => {
            let at = of(history.reads.len());
            if let Some(Read {
                answer: ReadAnswer::Records { high_watermark, .. },
                ..
            }) = history.reads.get_mut(at)
            {
                *high_watermark = (*high_watermark - small).max(0);
            }
        }
        5 => {
            let at = of(history.reads.len());
            if let Some(read) = history.reads.get_mut(at) {
                shift(&mut read.answer, small);
            }
        }
        6 => {
            let at = of(history.reads.len());
            if let Some(read) = history.reads.get_mut(at) {
                read.answer = ReadAnswer::Error { code: 1 };
            }
        }
        7 => {
            let at = of(history.replicas.len());
            let runs = &mut history.replicas[at].records.values;
            let at = of(runs.len());
            runs[at].1.0 += small as u64 - 1;
        }
        8 => {
            let at = of(history.commits.len());
            if let Some(commit) = history.commits.get_mut(at) {
                commit.offset = (commit.offset + small - 3).max(0);
            }
        }
        _ => {
            let at = of(history.committed.len());
            if let Some(reported) = history.committed.get_mut(at) {
                reported.offset = reported.offset.map(|offset| (offset + small - 3).max(0));
            }
        }
    }
}

fn shift(answer: &mut ReadAnswer, by: i64) {
    if let ReadAnswer::Records { records, .. } = answer
        && let Some(run) = records.values.last_mut()
    {
        run.0 += by - 2;
        run.0 = run.0.max(0);
    }
}

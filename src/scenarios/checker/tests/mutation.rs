//! Changes correct histories in one way each, and checks that the right invariant reports it.

use chronik_report::Conclusion;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::generator::{Shape, clean};
use super::{spoil, spoil_search};
use crate::Invariant;
use crate::checker::check_history;
use crate::checker::findings::InvariantResult;
use crate::history::{History, NodeChange};

/// The seeds that each mutation is tried with.
const SEEDS: std::ops::Range<u64> = 0..40;

/// Changes a history. Returns `None` if the history has nothing to change.
type Spoil = fn(&mut History, &mut StdRng) -> Option<()>;

/// Each mutation with the invariant that must report it.
const MUTATIONS: [(&str, Invariant, Spoil); 36] = [
    (
        "drop a record",
        Invariant::AckedIsDurable,
        spoil::drop_record,
    ),
    ("cut the tail", Invariant::AckedIsDurable, spoil::cut_tail),
    (
        "drop a batch's last record",
        Invariant::AckedIsDurable,
        spoil::drop_last_of_batch,
    ),
    (
        "drop a record on one replica",
        Invariant::AckedIsDurable,
        spoil::drop_on_one,
    ),
    (
        "leave a replica unread",
        Invariant::AckedIsDurable,
        spoil::leave_unread,
    ),
    (
        "lose what was read",
        Invariant::AckedIsDurable,
        spoil::lose_what_was_read,
    ),
    (
        "one offset twice",
        Invariant::OneOffsetOneValue,
        spoil::same_offset,
    ),
    (
        "swap two records",
        Invariant::OneOffsetOneValue,
        spoil::swap_records,
    ),
    (
        "overwrite after a read",
        Invariant::OneOffsetOneValue,
        spoil::overwrite,
    ),
    (
        "offset plus one",
        Invariant::NoDuplicate,
        spoil::offset_plus_one,
    ),
    ("store twice", Invariant::NoDuplicate, spoil::store_twice),
    (
        "refuse a sequence that fits",
        Invariant::NoDuplicate,
        spoil::refuse_sequence,
    ),
    ("phantom", Invariant::NoPhantomRecords, spoil::phantom),
    (
        "phantom for one reader",
        Invariant::NoPhantomRecords,
        spoil::phantom_read,
    ),
    (
        "a refused value",
        Invariant::NoPhantomRecords,
        spoil::refused,
    ),
    (
        "wrong partition",
        Invariant::NoPhantomRecords,
        spoil::wrong_partition,
    ),
    ("corrupt value", Invariant::NoPhantomRecords, spoil::corrupt),
    ("swap two sends", Invariant::Order, spoil::swap_sends),
    ("append late", Invariant::Order, spoil::append_late),
    ("rewind a reader", Invariant::Order, spoil::rewind),
    ("skip a record", Invariant::Order, spoil::skip),
    (
        "watermark regresses",
        Invariant::HighWatermark,
        spoil::watermark_back,
    ),
    (
        "watermark below an ack",
        Invariant::HighWatermark,
        spoil::watermark_below_ack,
    ),
    (
        "fetch past the watermark",
        Invariant::HighWatermark,
        spoil::past_watermark,
    ),
    (
        "out of range below an ack",
        Invariant::HighWatermark,
        spoil::out_of_range,
    ),
    (
        "ack of a deposed leader",
        Invariant::OneLeaderPerEpoch,
        spoil::deposed,
    ),
    (
        "commit rewinds",
        Invariant::CommittedOffsets,
        spoil::commit_back,
    ),
    (
        "commit is forgotten",
        Invariant::CommittedOffsets,
        spoil::commit_gone,
    ),
    (
        "commit passes",
        Invariant::CommittedOffsets,
        spoil::commit_passes,
    ),
    (
        "one replica diverges",
        Invariant::ReplicasConverge,
        spoil::diverge,
    ),
    (
        "one byte diverges",
        Invariant::ReplicasConverge,
        spoil::diverge_byte,
    ),
    (
        "metadata differs",
        Invariant::MetadataAgrees,
        spoil::metadata_differs,
    ),
    (
        "a topic is gone everywhere",
        Invariant::MetadataAgrees,
        spoil::topic_gone,
    ),
    (
        "search lacks a record",
        Invariant::SearchFollowsLog,
        spoil_search::lacks,
    ),
    (
        "search finds a record twice",
        Invariant::SearchFollowsLog,
        spoil_search::twice,
    ),
    (
        "search is ahead of the log",
        Invariant::SearchFollowsLog,
        spoil_search::ahead,
    ),
];

#[test]
fn each_defect_injected_into_a_valid_history_fails_the_expected_invariant_check() {
    for (name, invariant, spoil) in MUTATIONS {
        let mut spoilt = 0;
        for seed in SEEDS {
            let mut history = clean(seed, Shape::SMALL);
            let mut rng = StdRng::seed_from_u64(seed);
            if spoil(&mut history, &mut rng).is_none() {
                continue;
            }
            spoilt += 1;
            let report = check_history(&history);
            assert_eq!(report.verdict, Conclusion::Fail, "{name}, seed {seed}");
            let verdict = report.invariant(invariant);
            assert_eq!(
                verdict.result,
                InvariantResult::Failed,
                "{name}, seed {seed}: {invariant}"
            );
            assert!(!verdict.anomalies.is_empty() && verdict.anomalies.len() <= 10);
        }
        assert!(spoilt >= 10, "{name} was tried {spoilt} times");
    }
}

#[test]
fn the_checker_fails_if_a_node_exits_unexpectedly() {
    let mut history = clean(1, Shape::SMALL);
    for event in &mut history.nodes {
        if let NodeChange::Exited { expected, .. } = &mut event.change {
            *expected = false;
        }
    }
    assert_eq!(
        check_history(&history)
            .invariant(Invariant::NoNodeDies)
            .result,
        InvariantResult::Failed
    );
}

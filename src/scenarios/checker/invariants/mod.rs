//! The invariants. Each check reads the indexed history and reports violations.

mod acked_is_durable;
mod committed_offsets;
mod expectations;
mod high_watermark;
mod last_stable_offset;
mod metadata_agrees;
mod no_duplicate;
mod no_phantom_records;
mod one_leader_per_epoch;
mod one_offset_one_value;
mod one_owner_per_generation;
mod order;
mod progress;
mod replicas_converge;
mod search_follows_log;
mod transactions;

use std::collections::BTreeMap;
use std::ops::Range;

use super::facts::{HistoryIndex, ReplicaProcess, Watermarks};
use super::findings::ViolationLog;
use crate::Invariant;
use crate::history::{Micros, Records};

/// Checks the recorded history of a run against one invariant. Adds each violation to `findings`, and also notes there
/// if the history has too little data to decide.
pub(super) fn check(
    invariant: Invariant,
    facts: &HistoryIndex<'_>,
    findings: &mut ViolationLog<'_>,
) {
    let check = match invariant {
        Invariant::AckedIsDurable => acked_is_durable::check,
        Invariant::OneOffsetOneValue => one_offset_one_value::check,
        Invariant::NoDuplicate => no_duplicate::check,
        Invariant::NoPhantomRecords => no_phantom_records::check,
        Invariant::Order => order::check,
        Invariant::HighWatermark => high_watermark::check,
        Invariant::OneLeaderPerEpoch => one_leader_per_epoch::check,
        Invariant::CommittedOffsets => committed_offsets::check,
        Invariant::ReplicasConverge => replicas_converge::check,
        Invariant::MetadataAgrees => metadata_agrees::check,
        Invariant::SearchFollowsLog => search_follows_log::check,
        Invariant::ReadCommitted => transactions::check_reads,
        Invariant::AtomicTransactions => transactions::check_atomicity,
        Invariant::FencedProducers => transactions::check_fencing,
        Invariant::ExactlyOnce => transactions::check_processing,
        Invariant::LastStableOffset => last_stable_offset::check,
        Invariant::OneOwnerPerGeneration => one_owner_per_generation::check,
        Invariant::ReleaseBeforeAssignment => one_owner_per_generation::check_releases,
        Invariant::Progress => progress::check,
        Invariant::NoNodeDies => expectations::check_exits,
        Invariant::Expectations => expectations::check,
    };
    check(facts, findings);
}

/// An offset that clients know from `at` on, for example an acked offset or a high watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KnownSince {
    at: Micros,
    offset: i64,
    /// The index of the request whose response showed the offset. 0 if the check does not use it.
    place: usize,
}

impl KnownSince {
    fn new(at: Micros, offset: i64, place: usize) -> Self {
        Self { at, offset, place }
    }
}

/// The input of [`largest_before`]: the start time and index of each operation, and the offsets
/// that clients know.
type StartsAndKnownOffsets = (Vec<(Micros, usize)>, Vec<KnownSince>);

/// For each operation, calls `visit` with the operation's index and the largest offset that was
/// known strictly before its start. Skips an operation if no offset was known before its start.
///
/// Two events in the same microsecond have no defined order, so they are not compared.
fn largest_before(
    (mut starts, mut known): StartsAndKnownOffsets,
    mut visit: impl FnMut(usize, KnownSince),
) {
    starts.sort_unstable();
    known.sort_unstable();
    let mut next = 0;
    let mut largest: Option<KnownSince> = None;
    for (start, place) in starts {
        while let Some(candidate) = known.get(next).filter(|known| known.at < start) {
            if largest.is_none_or(|largest| candidate.offset > largest.offset) {
                largest = Some(*candidate);
            }
            next += 1;
        }
        if let Some(largest) = largest {
            visit(place, largest);
        }
    }
}

/// Visits each response in which `offset` is lower than in an earlier response of the same process,
/// together with that response.
fn decreases(
    facts: &HistoryIndex<'_>,
    offset: impl Fn(&Watermarks) -> Option<i64>,
    mut visit: impl FnMut(&Watermarks, KnownSince),
) {
    let mut replicas = BTreeMap::<ReplicaProcess, StartsAndKnownOffsets>::new();
    for (place, response) in facts.watermarks.iter().enumerate() {
        if let Some(offset) = offset(response) {
            let (starts, known) = replicas.entry(response.replica(facts.history)).or_default();
            starts.push((response.sent, place));
            known.push(KnownSince::new(response.answered, offset, place));
        }
    }
    for comparison in replicas.into_values() {
        largest_before(comparison, |place, before| {
            let response = &facts.watermarks[place];
            if offset(response) < Some(before.offset) {
                visit(response, before);
            }
        });
    }
}

/// The ranges of consecutive offsets that were read, in the order of the response.
fn ranges(records: &Records) -> Vec<Range<i64>> {
    let mut others = records
        .unexpected
        .iter()
        .map(|other| other.offset)
        .peekable();
    let mut ranges = Vec::new();
    for run in &records.values {
        while let Some(offset) = others.next_if(|offset| *offset < run.0) {
            ranges.push(offset..offset + 1);
        }
        ranges.push(run.0..run.end());
    }
    ranges.extend(others.map(|offset| offset..offset + 1));
    ranges
}

/// The offsets of all records, sorted.
fn offsets(records: &Records) -> Vec<i64> {
    let mut offsets: Vec<i64> = ranges(records).into_iter().flatten().collect();
    offsets.sort_unstable();
    offsets.dedup();
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_pairs_each_request_with_the_largest_offset_observed_before_it_started() {
        let known = |at, offset, place| KnownSince::new(Micros(at), offset, place);
        let starts = vec![(Micros(9), 2), (Micros(1), 0), (Micros(5), 1)];
        let known = vec![known(1, 7, 0), known(5, 9, 1), known(6, 8, 2)];
        let mut seen = Vec::new();
        largest_before((starts, known), |place, largest| {
            seen.push((place, largest.offset));
        });
        assert_eq!(seen, [(1, 7), (2, 9)]);
    }
}

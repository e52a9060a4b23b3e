//! Tests of the overall verdict: correct histories pass, and missing evidence gives "unknown".

use super::generator::{Shape, clean};
use super::history_builder::{lost, skip};
use crate::Invariant;
use crate::checker::check_history;
use crate::checker::findings::{Counts, InvariantResult};
use crate::history::{
    EndReason, Event, History, InapplicableInvariant, Phase, Recording, read_history,
};
use chronik_report::Conclusion;

fn unknown(history: &History, reason: &str) {
    let report = check_history(history);
    assert_eq!(report.verdict, Conclusion::Unknown, "{:?}", report.reasons);
    let said = report.reasons.iter().any(|said| said.contains(reason));
    assert!(said, "{reason:?} is not among {:?}", report.reasons);
}

#[test]
fn the_checker_finds_no_violation_in_randomly_generated_correct_histories() {
    for seed in 0..200 {
        let shape = Shape {
            partitions: 1 + seed as u32 % 4,
            batch: 1 + seed as u32 % 7,
            ..Shape::SMALL
        };
        let report = check_history(&clean(seed, shape));
        assert_eq!(
            report.verdict,
            Conclusion::Pass,
            "seed {seed}: {:?}",
            report.reasons
        );
        assert_eq!(report.violations().count(), 0, "seed {seed}");
        let Counts {
            acked, read, lost, ..
        } = report.counts;
        assert_eq!((acked, lost), (read, Some(0)), "seed {seed}");
    }
}

#[test]
fn a_history_gets_the_same_verdict_after_it_is_written_and_read_back() {
    let history = clean(3, Shape::SMALL);
    let mut file = Vec::new();
    let mut recording = Recording::new(&mut file, history.header.clone()).unwrap();
    for topic in &history.topics {
        recording.record(Event::Topic(topic.clone())).unwrap();
    }
    for attempt in &history.attempts {
        let event = Event::Produce(attempt.clone());
        recording.record(event).unwrap();
    }
    let recorded = recording.finish().unwrap();
    let read = read_history(file.as_slice()).unwrap();
    assert_eq!(check_history(&recorded), check_history(&read));
}

#[test]
fn the_verdict_is_unknown_if_too_few_records_were_acked() {
    let claimed = |claimed| Shape {
        claimed,
        ..Shape::SMALL
    };
    unknown(
        &clean(1, claimed(100_000)),
        "acked records before the fault; 100000 are needed",
    );
}

#[test]
fn the_verdict_is_unknown_if_a_run_wrote_too_few_records_to_roll_segments() {
    let mut history = clean(1, Shape::SMALL);
    history.header.minimum.each = 1;
    assert_eq!(check_history(&history).verdict, Conclusion::Pass);
    history.header.minimum.each = 100_000;
    unknown(&history, "100000 are needed to seal enough segments");
}

#[test]
fn the_checker_does_not_require_acks_during_quorum_loss() {
    let mut history = clean(1, Shape::SMALL);
    let from = history.phases[1].at;
    let to = history.phases[2].at;
    for attempt in &mut history.attempts {
        if (from..to).contains(&attempt.answered) {
            attempt.outcome = lost();
        }
    }
    unknown(&history, "0 acked records during the fault");
    history.phases[1].quorum = false;
    let report = check_history(&history);
    let vacuous = report
        .reasons
        .iter()
        .any(|reason| reason.contains("acked records"));
    assert!(!vacuous, "{:?}", report.reasons);
}

#[test]
fn the_verdict_is_unknown_if_the_history_lacks_the_phase_after_the_fault() {
    let mut history = clean(1, Shape::SMALL);
    history.phases.retain(|mark| mark.phase != Phase::After);
    unknown(&history, "no phase after the fault");
}

#[test]
fn a_run_is_unknown_without_proof_of_a_required_fault() {
    let mut history = clean(1, Shape::SMALL);
    history.faults[0].proven = None;
    unknown(&history, "no proof of the fault at 0.0");
    history.faults.clear();
    unknown(&history, "0 faults began; 1 are needed");
}

#[test]
fn the_verdict_is_unknown_if_a_scenario_requires_a_leader_change_and_none_is_seen() {
    let mut history = clean(1, Shape::SMALL);
    let healed = history.healed.unwrap();
    history.metadata.retain(|seen| seen.at >= healed);
    unknown(&history, "no partition changed its leader");
}

#[test]
fn the_verdict_is_unknown_if_the_run_never_ended_its_injected_faults() {
    let mut history = clean(1, Shape::SMALL);
    history.healed = None;
    unknown(&history, "the faults were not healed");
}

#[test]
fn an_interrupted_scenario_is_unknown() {
    let mut history = clean(1, Shape::SMALL);
    if let Some(end) = &mut history.end {
        end.how = EndReason::Interrupted;
    }
    unknown(&history, "interrupted");
    history.end = None;
    unknown(&history, "has no end");
}

#[test]
fn an_invariant_check_is_unknown_without_relevant_events() {
    let mut history = clean(1, Shape::SMALL);
    history.commits.clear();
    history.committed.clear();
    unknown(&history, "committed group offsets");
    history.searches.clear();
    unknown(&history, "search follows the log");
    skip(&mut history.header, &[Invariant::SearchFollowsLog]);
    history.header.skipped.push(InapplicableInvariant {
        invariant: Invariant::CommittedOffsets,
        why: String::from("no group reads here"),
    });
    let report = check_history(&history);
    assert_eq!(report.verdict, Conclusion::Pass, "{:?}", report.reasons);
    let verdict = report.invariant(Invariant::CommittedOffsets);
    assert_eq!(verdict.result, InvariantResult::NotApplicable);
    assert_eq!(verdict.remarks, ["no group reads here"]);
    let verdict = report.invariant(Invariant::SearchFollowsLog);
    assert_eq!(verdict.result, InvariantResult::NotApplicable);
}

#[test]
fn the_checker_reports_empty_record_counts_if_nothing_was_produced_or_read() {
    let mut history = clean(1, Shape::SMALL);
    history.replicas.clear();
    history.attempts.clear();
    history.reads.clear();
    let counts = check_history(&history).counts;
    assert_eq!(counts, Counts::default());
}

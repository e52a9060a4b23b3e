//! Checks that committed group offsets never decrease, and are never beyond the processed records.
//!
//! Records count as processed if a fetch had returned them to a member of the group before the
//! commit was sent. Records below an offset that was committed before also count as processed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{KnownSince, largest_before};
use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{
    AssignmentId, ClientKind, Commit, CommitOutcome, CommittedOffset, History, Micros, ReadAnswer,
    TopicPartition,
};

/// The commits, committed offsets and reads of one group in one partition.
#[derive(Default)]
struct GroupView<'a> {
    commits: Vec<&'a Commit>,
    committed: Vec<&'a CommittedOffset>,
    /// The offsets up to which the group has received or committed records.
    processed: Vec<KnownSince>,
}

/// Checks the committed offsets of consumer groups. Reports a violation if an offset decreased or is beyond the
/// processed records. Also reports an offset that no member committed, or whose commit was rejected.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    for ((group, partition), view) in &views(facts) {
        let name = format!("group {group} on {}", facts.history.name_of(*partition));
        let place = ViolationLocation::partition(*partition);
        findings.examined += (view.commits.len() + view.committed.len()) as u64;
        regressions(view, place, &name, findings);
        unprocessed(view, place, &name, findings);
        invented(view, place, &name, findings);
    }
    final_offsets(facts.history, findings);
}

fn views<'a>(facts: &HistoryIndex<'a>) -> BTreeMap<(Arc<str>, TopicPartition), GroupView<'a>> {
    let mut views: BTreeMap<_, GroupView<'a>> = BTreeMap::new();
    for commit in &facts.history.commits {
        let key = (commit.group.clone(), commit.partition);
        views.entry(key).or_default().commits.push(commit);
    }
    for committed in &facts.history.committed {
        let key = (committed.group.clone(), committed.partition);
        let view = views.entry(key).or_default();
        let known = committed
            .offset
            .map(|offset| KnownSince::new(committed.answered, offset, 0));
        view.processed.extend(known);
        view.committed.push(committed);
    }
    for read in &facts.history.reads {
        if let AssignmentId::Group { group, .. } = &read.assignment
            && let ReadAnswer::Records { records, .. } = &read.answer
            && let Some(view) = views.get_mut(&(group.clone(), read.partition))
        {
            let end = records.end().unwrap_or(read.offset);
            view.processed.push(KnownSince::new(read.answered, end, 0));
        }
    }
    views
}

/// Reports decreasing offsets. After a commit, or after a response with a committed offset, later
/// responses and later commits must not have a lower offset.
fn regressions(
    view: &GroupView<'_>,
    place: ViolationLocation,
    name: &str,
    findings: &mut ViolationLog<'_>,
) {
    let accepted = view
        .commits
        .iter()
        .enumerate()
        .filter(|(_, commit)| commit.outcome == CommitOutcome::Ok);
    let known = accepted
        .clone()
        .map(|(place, commit)| KnownSince::new(commit.answered, commit.offset, place));
    let returned = view.committed.iter().filter_map(|committed| {
        let offset = committed.offset?;
        Some(KnownSince::new(committed.answered, offset, 0))
    });
    let known: Vec<KnownSince> = known.chain(returned).collect();
    let starts = view
        .committed
        .iter()
        .enumerate()
        .map(|(place, committed)| (committed.sent, place));
    largest_before((starts.collect(), known.clone()), |at, before| {
        let committed = view.committed[at];
        if committed.offset.is_none_or(|offset| offset < before.offset) {
            findings.record_violation(place.at(committed.answered), |_| {
                let now = committed.offset.map(|offset| offset.to_string());
                format!(
                    "{name}: {} returned at {} that {} is committed, but {} was at {}",
                    committed.broker,
                    committed.answered,
                    now.as_deref().unwrap_or("nothing"),
                    before.offset,
                    before.at,
                )
            });
        }
    });
    let starts = accepted.map(|(place, commit)| (commit.sent, place));
    largest_before((starts.collect(), known), |at, before| {
        let commit = view.commits[at];
        if commit.offset < before.offset {
            findings.record_violation(place.at(commit.answered), |_| {
                format!(
                    "{name}: {} accepted {}'s commit of offset {} in generation {} at {}, after {} \
                     had been committed at {}",
                    commit.broker,
                    commit.client,
                    commit.offset,
                    commit.generation,
                    commit.answered,
                    before.offset,
                    before.at,
                )
            });
        }
    });
}

/// Reports commits beyond the records that the group had received when the commit was sent.
fn unprocessed(
    view: &GroupView<'_>,
    place: ViolationLocation,
    name: &str,
    findings: &mut ViolationLog<'_>,
) {
    let starts = view
        .commits
        .iter()
        .enumerate()
        .map(|(place, commit)| (Micros(commit.sent.0.saturating_add(1)), place));
    let mut processed = vec![None; view.commits.len()];
    largest_before((starts.collect(), view.processed.clone()), |at, known| {
        processed[at] = Some(known.offset);
    });
    for (commit, processed) in view.commits.iter().zip(processed) {
        if processed.is_some_and(|processed| commit.offset <= processed) {
            continue;
        }
        findings.record_violation(place.at(commit.answered), |_| {
            let up_to = processed.map_or_else(|| String::from("nothing"), |p| format!("up to {p}"));
            format!(
                "{name}: {} commits offset {} at {}, but has processed {up_to}",
                commit.client, commit.offset, commit.sent,
            )
        });
    }
}

/// Reports offsets that a coordinator returned as committed, although no member had tried to commit
/// them, or each such commit was rejected.
fn invented(
    view: &GroupView<'_>,
    place: ViolationLocation,
    name: &str,
    findings: &mut ViolationLog<'_>,
) {
    let mut storable_since = BTreeMap::new();
    for commit in &view.commits {
        if !matches!(commit.outcome, CommitOutcome::Failed { .. }) {
            let since = storable_since.entry(commit.offset).or_insert(commit.sent);
            *since = commit.sent.min(*since);
        }
    }
    for committed in &view.committed {
        let is_explained = |offset: &i64| {
            let since = storable_since.get(offset);
            since.is_some_and(|since| *since <= committed.answered)
        };
        let Some(offset) = committed.offset.filter(|offset| !is_explained(offset)) else {
            continue;
        };
        findings.report_unless_truncated(place.at(committed.answered), |_| {
            let was_sent = view
                .commits
                .iter()
                .any(|one| one.offset == offset && one.sent <= committed.answered);
            let but = if was_sent {
                "that commit was rejected"
            } else {
                "no member had done that"
            };
            format!(
                "{name}: {} returned at {} that {offset} is committed, but {but}",
                committed.broker, committed.answered,
            )
        });
    }
}

/// Notes missing evidence for each partition whose committed offset was not read at the end.
fn final_offsets(history: &History, findings: &mut ViolationLog<'_>) {
    let topics = history.header.minimum.topics_with(ClientKind::GroupCommits);
    for partition in history.partitions().filter(|one| topics.contains(&one.0)) {
        let mut responses = history.committed.iter();
        if !responses.any(|one| one.partition == partition && history.is_after_healing(one.sent)) {
            let name = history.name_of(partition);
            findings.record_missing_evidence(|| {
                format!("the committed offset of {name} was not read at the end")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, commit, committed, group_read};
    use crate::checker::{Invariant, check_history};
    use crate::history::CommitOutcome;

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::CommittedOffsets)
    }

    /// A group that has received two records and committed the first.
    fn history() -> HistoryBuilder {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
        let history = history.event(committed(None, 5));
        let history = history.event(group_read(0, 40, &[(0, 1), (1, 2)]));
        history.event(commit(1, 50, CommitOutcome::Ok))
    }

    fn refused() -> CommitOutcome {
        CommitOutcome::Failed { code: 22 }
    }

    #[test]
    fn the_check_passes_if_a_broker_returns_the_group_offset_that_was_last_committed() {
        let history = history().event(committed(Some(1), 60));
        let history = history.event(commit(2, 70, CommitOutcome::Ok));
        assert_eq!(
            result(history.event(committed(Some(2), 80))),
            InvariantResult::Passed
        );
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_checker_accepts_the_old_or_the_new_offset_after_an_offset_commit_times_out() {
        let unknown = || CommitOutcome::Unknown {
            why: String::from("time-out"),
        };
        for reported in [1, 2] {
            let history = history().event(commit(2, 60, unknown()));
            assert_eq!(
                result(history.event(committed(Some(reported), 80))),
                InvariantResult::Passed
            );
        }
    }

    #[test]
    fn the_check_fails_if_a_broker_returns_a_group_offset_older_than_the_last_commit() {
        let forward = || history().event(commit(2, 60, CommitOutcome::Ok));
        assert_eq!(
            result(forward().event(committed(Some(1), 80))),
            InvariantResult::Failed
        );
        assert_eq!(
            result(forward().event(committed(None, 80))),
            InvariantResult::Failed
        );
        let reported = history()
            .event(commit(2, 60, refused()))
            .event(committed(Some(2), 70));
        assert_eq!(
            result(reported.event(committed(Some(1), 80))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_check_fails_if_an_accepted_commit_lowers_the_offset_of_a_consumer_group() {
        let forward = || history().event(commit(2, 60, CommitOutcome::Ok));
        assert_eq!(
            result(forward().event(commit(1, 80, CommitOutcome::Ok))),
            InvariantResult::Failed
        );
        assert_eq!(
            result(forward().event(commit(1, 80, refused()))),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_check_fails_if_a_consumer_commits_an_offset_beyond_the_consumed_records() {
        assert_eq!(
            result(history().event(commit(3, 80, CommitOutcome::Ok))),
            InvariantResult::Failed
        );
        let early = HistoryBuilder::new().event(commit(1, 10, CommitOutcome::Ok));
        assert_eq!(result(early), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_broker_returns_a_group_offset_that_no_consumer_committed() {
        assert_eq!(
            result(history().event(committed(Some(2), 80))),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_report_of_a_wrong_committed_offset_lists_the_related_commits_and_fetches() {
        let history = history().event(commit(2, 60, CommitOutcome::Ok));
        let report = check_history(&history.event(committed(Some(1), 80)).finish());
        let violation = &report.invariant(Invariant::CommittedOffsets).anomalies[0];
        let lines: Vec<&str> = violation
            .evidence
            .iter()
            .map(|event| event.what.as_str())
            .collect();
        let reported = |words: &str| lines.iter().any(|line| line.contains(words));
        assert!(
            reported("commits offset 2 of t-0 for group g"),
            "{lines:#?}"
        );
        assert!(
            reported("asks node-1 for the committed offset of group g in t-0: 1"),
            "{lines:#?}"
        );
        assert!(reported("reads t-0 from offset 0"), "{lines:#?}");
    }

    #[test]
    fn the_check_fails_if_a_group_offset_is_returned_for_a_rejected_or_future_commit() {
        let returned = |outcome, at| {
            let history = history().event(commit(2, 70, outcome));
            result(history.event(committed(Some(2), at)))
        };
        assert_eq!(returned(CommitOutcome::Ok, 80), InvariantResult::Passed);
        assert_eq!(returned(CommitOutcome::Ok, 60), InvariantResult::Failed);
        assert_eq!(returned(refused(), 80), InvariantResult::Failed);
    }

    #[test]
    fn a_wrong_group_offset_report_says_whether_its_commit_was_rejected_or_never_sent() {
        let text = |history: HistoryBuilder| {
            history
                .event(committed(Some(2), 90))
                .violation(Invariant::CommittedOffsets)
                .what
        };
        assert!(text(history()).ends_with("no member had done that"));
        assert!(
            text(history().event(commit(2, 60, refused()))).ends_with("that commit was rejected")
        );
    }
}

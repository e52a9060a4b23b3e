//! Checks that search only finds committed records, each of them once, and all of them at the end. A search that
//! calls its result complete must also find the newest record that was acked before it.
//!
//! All search results of the run are compared with a replica that was read at the end. If a record
//! that search found is not in that replica, it was never committed.

use std::collections::BTreeMap;

use chronik_platform::host::HashSet;

use crate::checker::facts::HistoryIndex;
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{History, SearchRead, TopicPartition, ValueId};

/// Checks search results against the partition logs. Reports duplicate hits, hits that are not in the log, and records
/// that a node's search misses at the end of the run.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    for partition in &facts.partitions {
        let reads: Vec<&SearchRead> = facts
            .history
            .searches
            .iter()
            .filter(|read| read.partition == *partition)
            .collect();
        if reads.is_empty() {
            continue;
        }
        let Some(log) = log(facts, *partition) else {
            let name = facts.history.name_of(*partition);
            findings.record_missing_evidence(|| {
                format!("no replica of {name} was read for comparison")
            });
            continue;
        };
        for read in reads {
            committed_only(facts, &log, read, findings);
            let found = once(read, findings);
            if read.goal.is_some() {
                everything(&log, &found, read, findings);
            } else if read.unread.is_none() {
                newest(facts.history, &found, read, findings);
            }
        }
    }
    final_searches(facts.history, findings);
}

/// The values in a partition's log at the end of the scenario, by offset.
type Log = BTreeMap<i64, ValueId>;

fn log(facts: &HistoryIndex<'_>, partition: TopicPartition) -> Option<Log> {
    Some(
        facts
            .final_log(partition)?
            .records
            .values
            .iter()
            .flat_map(|run| run.pairs())
            .collect(),
    )
}

/// Notes missing evidence for each node that was not asked for all records of the first topic.
fn final_searches(history: &History, findings: &mut ViolationLog<'_>) {
    let finals: HashSet<_> = history
        .searches
        .iter()
        .filter(|read| read.goal.is_some() && history.is_after_healing(read.sent))
        .map(|read| (read.partition, read.node))
        .collect();
    for partition in history.partitions().filter(|partition| partition.0 == 0) {
        let nodes = history.header.nodes.iter();
        for node in nodes.filter(|node| !finals.contains(&(partition, **node))) {
            let name = history.name_of(partition);
            findings.record_missing_evidence(|| {
                format!("{node} did not search all of {name} at the end")
            });
        }
    }
}

fn committed_only(
    facts: &HistoryIndex<'_>,
    log: &Log,
    read: &SearchRead,
    findings: &mut ViolationLog<'_>,
) {
    let pairs = read.hits.values.iter().flat_map(|run| run.pairs());
    for (offset, value) in pairs {
        findings.examined += 1;
        let was_sent = |there: &ValueId| {
            let sent = facts.sent_value(*there);
            sent.is_none_or(|sent| sent.storable_since <= read.answered)
        };
        let there = log.get(&offset).copied().filter(was_sent);
        if there == Some(value) {
            continue;
        }
        let place = ViolationLocation::offset(read.partition, offset).with_value(value);
        findings.record_violation(place, |name| {
            let holds = there.map_or(String::from("nothing"), |there| there.to_string());
            let node = read.node;
            let at = read.answered;
            format!(
                "{node}'s search finds {value} at offset {offset} of {name} at {at}, where the log \
                 has {holds}"
            )
        });
    }
    for unexpected in &read.hits.unexpected {
        findings.record_violation(ViolationLocation::offset(read.partition, unexpected.offset), |name| {
            let node = read.node;
            let offset = unexpected.offset;
            format!(
                "{node}'s search finds a record at offset {offset} of {name} that is not from this \
                 run"
            )
        });
    }
}

/// Reports records that were found twice, and returns the offsets that were found.
fn once(read: &SearchRead, findings: &mut ViolationLog<'_>) -> HashSet<i64> {
    let node = read.node;
    let mut found = HashSet::default();
    for (offset, value) in read.hits.values.iter().flat_map(|run| run.pairs()) {
        if !found.insert(offset) {
            let place = ViolationLocation::offset(read.partition, offset).with_value(value);
            findings.record_violation(place, |name| {
                format!("{node}'s search finds {value} at offset {offset} of {name} more than once")
            });
        }
    }
    found
}

/// Before the end, a search asks for the newest records of its partition.
fn newest(
    history: &History,
    found: &HashSet<i64>,
    read: &SearchRead,
    findings: &mut ViolationLog<'_>,
) {
    let last_acked = history
        .attempts
        .iter()
        .filter(|attempt| attempt.partition == read.partition && attempt.answered < read.sent)
        .filter_map(|attempt| Some(attempt.acked_offset()? + i64::from(attempt.values.1) - 1))
        .max();
    if let Some(offset) = last_acked.filter(|acked| found.iter().all(|offset| offset < acked)) {
        findings.record_violation(ViolationLocation::offset(read.partition, offset), |name| {
            format!(
                "{}'s search at {} is complete, but ends before offset {offset} of {name}, which was acked earlier",
                read.node, read.sent
            )
        });
    }
}

fn everything(log: &Log, found: &HashSet<i64>, read: &SearchRead, findings: &mut ViolationLog<'_>) {
    let node = read.node;
    if let Some(why) = &read.unread {
        findings.record_after_wait(
            &(read.sent..read.answered),
            ViolationLocation::partition(read.partition),
            |name| format!("{node}'s search did not find all of {name} in time: {why}"),
        );
        // The node has not called this result complete, so only its time is judged.
        return;
    }
    for (offset, value) in log {
        findings.examined += 1;
        if !found.contains(offset) {
            let place = ViolationLocation::offset(read.partition, *offset).with_value(*value);
            findings.record_violation(place, |name| {
                format!("{value} at offset {offset} of {name} is not found by {node}'s search at the end")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;

    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HERE, HistoryBuilder};
    use crate::checker::{Invariant, check_history};
    use crate::history::{
        Event, Micros, Records, SearchRead, UnexpectedKind, UnexpectedRecord, ValueId,
    };

    fn search(goal: Option<i64>, hits: &[(i64, u64)]) -> SearchRead {
        let mut records = Records::default();
        for (offset, value) in hits {
            records.push(*offset, ValueId(*value));
        }
        SearchRead {
            node: NodeId(2),
            partition: HERE,
            sent: Micros(960_000),
            answered: Micros(960_100),
            goal,
            unread: None,
            hits: records,
        }
    }

    fn result(reads: Vec<SearchRead>) -> InvariantResult {
        let mut history = HistoryBuilder::new()
            .acked(1, 0)
            .acked(2, 1)
            .copies(&[1, 2]);
        for read in reads {
            history = history.event(Event::Search(read));
        }
        let mut history = history.finish();
        history.header.nodes = vec![NodeId(2)];
        history.topics[0].partitions.truncate(1);
        check_history(&history)
            .invariant(Invariant::SearchFollowsLog)
            .result
    }

    #[test]
    fn the_search_check_passes_if_a_search_returns_each_acked_record_once() {
        assert_eq!(
            result(vec![search(Some(2), &[(0, 1), (1, 2)])]),
            InvariantResult::Passed
        );
    }

    #[test]
    fn the_search_check_tolerates_incomplete_results_before_the_final_search() {
        let some = search(None, &[(1, 2)]);
        let all = search(Some(2), &[(0, 1), (1, 2)]);
        assert_eq!(result(vec![some.clone(), all]), InvariantResult::Passed);
        assert_eq!(
            result(vec![some]),
            InvariantResult::Unknown,
            "no final search"
        );
    }

    #[test]
    fn a_search_may_miss_the_newest_acked_record_only_if_it_says_that_it_timed_out() {
        let all = search(Some(2), &[(0, 1), (1, 2)]);
        let mut stale = search(None, &[(0, 1)]);
        assert_eq!(
            result(vec![stale.clone(), all.clone()]),
            InvariantResult::Failed
        );
        stale.unread = Some(String::from("the search timed out"));
        assert_eq!(result(vec![stale, all]), InvariantResult::Passed);
    }

    #[test]
    fn the_check_fails_if_the_final_search_misses_a_record_or_returns_it_twice() {
        assert_eq!(
            result(vec![search(Some(2), &[(0, 1)])]),
            InvariantResult::Failed
        );
        let twice = search(Some(2), &[(0, 1), (1, 2), (1, 2)]);
        assert_eq!(result(vec![twice]), InvariantResult::Failed);
    }

    #[test]
    fn the_search_check_fails_if_a_search_returns_a_record_that_is_not_in_the_log() {
        assert_eq!(
            result(vec![search(None, &[(1, 1)])]),
            InvariantResult::Failed
        );
        assert_eq!(
            result(vec![search(None, &[(2, 3)])]),
            InvariantResult::Failed
        );
        let mut unexpected = search(None, &[]);
        unexpected.hits.unexpected.push(UnexpectedRecord {
            offset: 0,
            kind: UnexpectedKind::Foreign,
            hash: 1,
        });
        assert_eq!(result(vec![unexpected]), InvariantResult::Failed);
    }

    #[test]
    fn the_search_check_fails_if_a_node_returns_only_partial_results_at_the_end_of_a_run() {
        let late = SearchRead {
            unread: Some(String::from("1 of 3 shards failed")),
            ..search(Some(2), &[(0, 1), (1, 2)])
        };
        assert_eq!(result(vec![late]), InvariantResult::Failed);
    }

    #[test]
    fn the_search_check_is_unknown_if_search_results_or_replica_logs_are_missing() {
        assert_eq!(result(Vec::new()), InvariantResult::Unknown);
        let history = HistoryBuilder::new().acked(1, 0);
        let history = history.event(Event::Search(search(None, &[(0, 1)])));
        assert_eq!(
            history.result(Invariant::SearchFollowsLog),
            InvariantResult::Unknown
        );
    }

    #[test]
    fn the_check_fails_if_a_search_returns_a_record_twice_or_before_it_was_produced() {
        let early = SearchRead {
            sent: Micros(1),
            answered: Micros(2),
            ..search(None, &[(0, 1)])
        };
        for wrong in [search(None, &[(0, 1), (0, 1)]), early] {
            assert_eq!(result(vec![wrong]), InvariantResult::Failed);
        }
    }
}

//! Known anomalies and gaps in the evidence that span several events, forged into real histories.

use chronik_model::NodeId;
use chronik_report::Conclusion;
use chronik_scenarios::Invariant;
use chronik_scenarios::checker::{InvariantResult, check_history};
use chronik_scenarios::history::{
    ClientKind, ClientSpan, CommitOutcome, History, LoadClient, Micros, ProduceOutcome, ReadAnswer,
    Records, StableRead, TopicPartition, Transaction, TransactionOutcome, ValueId,
};

use crate::recorded::history;

/// The partition that loses its leader, and a partition to which transactions write.
const ORDERS: TopicPartition = TopicPartition(0, 0);
const INVOICES: TopicPartition = TopicPartition(1, 0);

fn result(
    scenario: &str,
    invariant: Invariant,
    forge: impl FnOnce(&mut History),
) -> InvariantResult {
    let mut history = history(scenario);
    forge(&mut history);
    check_history(&history).invariant(invariant).result
}

#[track_caller]
fn fails(scenario: &str, invariant: Invariant, forge: impl FnOnce(&mut History)) {
    assert_eq!(result(scenario, invariant, forge), InvariantResult::Failed);
}

/// For clients that are still waiting when a short history ends.
#[track_caller]
fn is_not_served(forge: impl FnOnce(&mut History)) {
    let result = result("leader-failover", Invariant::Progress, forge);
    assert!(
        matches!(result, InvariantResult::Failed | InvariantResult::Unknown),
        "{result:?}"
    );
}

#[track_caller]
fn is_unknown(scenario: &str, reason: &str, remove: impl FnOnce(&mut History)) {
    let mut history = history(scenario);
    remove(&mut history);
    let report = check_history(&history);
    assert_eq!(report.verdict, Conclusion::Unknown, "{:?}", report.reasons);
    assert!(
        report.reasons.join("\n").contains(reason),
        "{:?}",
        report.reasons
    );
}

fn fault(history: &History) -> Micros {
    history.faults[0].began.at
}

#[test]
fn the_progress_check_does_not_pass_if_consumers_stall_after_the_leader_is_killed() {
    let _turn = crate::TURN.blocking_lock();
    is_not_served(|history| {
        let fault = fault(history);
        for read in history.reads.iter_mut().filter(|read| read.sent > fault) {
            if let ReadAnswer::Records { records, .. } = &mut read.answer {
                *records = Records::default();
            }
        }
    });
}

#[test]
fn the_checker_does_not_pass_a_run_in_which_no_offset_commit_succeeded() {
    let _turn = crate::TURN.blocking_lock();
    is_not_served(|history| {
        for commit in &mut history.commits {
            commit.outcome = CommitOutcome::Unknown { why: String::new() };
        }
    });
}

#[test]
fn the_checker_does_not_pass_if_a_partition_stops_acking_after_a_node_kill() {
    let _turn = crate::TURN.blocking_lock();
    is_not_served(|history| {
        let fault = fault(history);
        let late = history
            .attempts
            .iter_mut()
            .filter(|one| one.answered > fault);
        for attempt in late.filter(|one| one.partition == ORDERS) {
            attempt.outcome = ProduceOutcome::Unknown {
                code: Some(7),
                why: String::new(),
            };
        }
    });
}

#[test]
fn the_progress_check_fails_if_acks_stop_for_eight_seconds_after_a_restart() {
    let _turn = crate::TURN.blocking_lock();
    fails("leader-failover", Invariant::Progress, |history| {
        let returned = history.faults[0].ended.unwrap();
        for attempt in history
            .attempts
            .iter_mut()
            .filter(|one| one.answered > returned)
        {
            attempt.answered.0 += 8_000_000;
        }
    });
}

#[test]
fn the_progress_check_fails_if_a_consumer_or_group_never_reads_the_earliest_records() {
    let _turn = crate::TURN.blocking_lock();
    for is_group in [false, true] {
        fails("leader-failover", Invariant::Progress, |history| {
            let fault = fault(history);
            history
                .reads
                .retain(|read| read.sent > fault || read.is_by_group() != is_group);
        });
    }
}

#[test]
fn the_checker_reports_a_record_acked_while_a_majority_of_nodes_was_down() {
    let _turn = crate::TURN.blocking_lock();
    fails("leader-failover", Invariant::AckedIsDurable, |history| {
        history.faults[0].began.nodes = vec![NodeId(1), NodeId(2)];
    });
}

#[test]
fn the_checker_reports_two_group_members_that_read_one_partition_in_the_same_generation() {
    let _turn = crate::TURN.blocking_lock();
    fails(
        "leader-failover",
        Invariant::OneOwnerPerGeneration,
        |history| {
            let mut read = history
                .reads
                .iter()
                .rfind(|read| read.is_by_group())
                .unwrap()
                .clone();
            read.client.0 += 1_000;
            history.reads.push(read);
        },
    );
}

#[test]
fn the_checker_fails_if_a_rejected_offset_commit_takes_effect() {
    let _turn = crate::TURN.blocking_lock();
    fails("leader-failover", Invariant::CommittedOffsets, |history| {
        let last = history.committed.last().unwrap().clone();
        let own = history
            .commits
            .iter_mut()
            .filter(|one| one.partition == last.partition);
        for commit in own.filter(|one| Some(one.offset) == last.offset) {
            commit.outcome = CommitOutcome::Failed { code: 22 };
        }
    });
}

#[test]
fn the_verdict_is_fail_if_a_partition_has_two_leaders_in_one_epoch() {
    let _turn = crate::TURN.blocking_lock();
    fails(
        "network-partition",
        Invariant::OneLeaderPerEpoch,
        |history| {
            let mut claim = history.metadata.last().unwrap().clone();
            let name = &history.topics[0].name;
            let topic = claim
                .topics
                .iter_mut()
                .find(|topic| topic.name == *name)
                .unwrap();
            let leader = topic.partitions[0].leader.as_mut().unwrap();
            *leader = NodeId(leader.0 % 3 + 1);
            history.metadata.insert(0, claim);
        },
    );
}

/// The first transaction with this outcome whose first batch is in [`INVOICES`], and that batch.
fn transaction(history: &History, outcome: &TransactionOutcome) -> (usize, Vec<(i64, ValueId)>) {
    let log = history
        .replicas
        .iter()
        .rfind(|copy| copy.partition == INVOICES)
        .unwrap();
    let stored = |transaction: &Transaction| {
        let records = log.records.values.iter().flat_map(|run| run.pairs());
        let own = |value| {
            transaction
                .values
                .iter()
                .any(|batch| batch.position(value).is_some())
        };
        records.filter(|(_, value)| own(*value)).collect::<Vec<_>>()
    };
    history
        .transactions
        .iter()
        .enumerate()
        .filter(|(_, one)| one.outcome == *outcome)
        .map(|(place, one)| (place, stored(one)))
        .into_iter()
        .find(|(_, records)| !records.is_empty())
        .unwrap()
}

fn running_reads(history: &mut History) -> impl DoubleEndedIterator<Item = &mut StableRead> {
    history
        .stable_reads
        .iter_mut()
        .filter(|read| read.goal.is_none())
}

fn withhold(history: &mut History, is_withheld: impl Fn(ValueId) -> bool) {
    for read in running_reads(history) {
        for run in std::mem::take(&mut read.records.values) {
            run.pairs()
                .filter(|(_, value)| !is_withheld(*value))
                .for_each(|(offset, value)| read.records.push(offset, value));
        }
    }
}

#[test]
fn the_order_check_fails_if_a_consumer_misses_part_of_a_committed_transaction() {
    let _turn = crate::TURN.blocking_lock();
    fails("transactions", Invariant::Order, |history| {
        let (_, batch) = transaction(history, &TransactionOutcome::Committed);
        withhold(history, |value| batch.iter().any(|(_, own)| *own == value));
    });
}

#[test]
fn the_order_check_fails_if_a_consumer_skips_a_committed_transaction() {
    let _turn = crate::TURN.blocking_lock();
    fails("transactions", Invariant::Order, |history| {
        let (place, _) = transaction(history, &TransactionOutcome::Committed);
        let batches = history.transactions[place].values.clone();
        withhold(history, |value| {
            batches.iter().any(|batch| batch.position(value).is_some())
        });
    });
}

/// Adds records to the last response of a running consumer of [`INVOICES`].
fn show_at_the_end(history: &mut History, records: &[(i64, ValueId)]) {
    let last = running_reads(history)
        .rfind(|read| read.partition == INVOICES)
        .unwrap();
    for (offset, value) in records {
        last.records.push(*offset, *value);
    }
}

#[test]
fn the_checker_reports_a_read_committed_consumer_whose_offsets_move_backward() {
    let _turn = crate::TURN.blocking_lock();
    fails("transactions", Invariant::Order, |history| {
        let (_, batch) = transaction(history, &TransactionOutcome::Committed);
        show_at_the_end(history, &batch);
    });
}

#[test]
fn the_checker_detects_reads_of_aborted_records_even_if_the_abort_response_was_lost() {
    let _turn = crate::TURN.blocking_lock();
    fails("transactions", Invariant::ReadCommitted, |history| {
        let (place, batch) = transaction(history, &TransactionOutcome::Aborted);
        history.transactions[place].outcome = TransactionOutcome::Unknown { why: String::new() };
        show_at_the_end(history, &batch);
    });
}

#[test]
fn the_verdict_is_unknown_if_a_group_offset_is_not_read_after_the_faults_end() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("leader-failover", "the committed offset of", |history| {
        let healed = history.healed.unwrap();
        history
            .committed
            .retain(|one| one.sent < healed || one.partition != ORDERS);
    });
}

#[test]
fn the_verdict_is_unknown_if_the_history_lacks_the_result_of_a_scenario_assertion() {
    let _turn = crate::TURN.blocking_lock();
    for scenario in ["clean-startup", "leader-failover", "metadata-persistence"] {
        is_unknown(scenario, "expectations", |history| {
            drop(history.expectations.pop());
        });
    }
}

#[test]
fn the_verdict_is_unknown_if_the_final_search_queries_skip_a_node() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("search-after-failover", "did not search all", |history| {
        history
            .searches
            .retain(|read| read.goal.is_none() || read.node != NodeId(2));
    });
}

#[test]
fn the_verdict_is_unknown_if_a_partition_lacks_its_final_read_committed_fetch() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown(
        "transactions",
        "was not read with read_committed",
        |history| {
            history.stable_reads.pop();
        },
    );
}

#[test]
fn the_verdict_is_unknown_if_the_replicas_of_a_deleted_topic_were_not_read() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("clean-startup", "was not read at the end", |history| {
        history.replicas.retain(|copy| copy.partition != ORDERS);
    });
}

#[test]
fn the_verdict_is_unknown_if_the_history_lacks_required_evidence() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("search-after-failover", "search", |history| {
        history.searches.clear();
    });
    is_unknown("transactions", "transactions are atomic", |history| {
        history.stable_reads.clear();
    });
}

#[test]
fn the_failover_verdict_is_unknown_if_no_client_commits_offsets() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("leader-failover", "has no group commits", |history| {
        history
            .spans
            .retain(|span| span.client.kind() != ClientKind::GroupCommits);
    });
}

#[test]
fn the_verdict_is_unknown_without_the_times_of_the_clients() {
    let _turn = crate::TURN.blocking_lock();
    is_unknown("leader-failover", "clients are served", |history| {
        history.spans.clear();
    });
}

/// A lower high watermark is legal while an ack is under way, so the last poll has to follow the load.
#[test]
fn the_checker_fails_a_run_if_the_final_high_watermark_is_too_low() {
    let _turn = crate::TURN.blocking_lock();
    fails("leader-failover", Invariant::HighWatermark, |history| {
        let is_consumer = |span: &&ClientSpan| matches!(span.client, LoadClient::Consumer(_));
        let consumer_ended = history.spans.iter().find(is_consumer).unwrap().ended;
        let last = history
            .reads
            .iter_mut()
            .rev()
            .find(|read| read.partition == ORDERS && read.offset == 0)
            .unwrap();
        assert!(last.sent >= consumer_ended, "{last:?}");
        let ReadAnswer::Records { high_watermark, .. } = &mut last.answer else {
            panic!("{last:?}");
        };
        *high_watermark -= 1;
    });
}

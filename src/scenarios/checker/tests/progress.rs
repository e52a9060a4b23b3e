//! Tests of the check of progress. Times are in milliseconds. Producers may wait 600, and others 2,000.

use chronik_model::NodeId;

use super::history_builder::{
    HERE, HistoryBuilder, NODES, THERE, commit, committed, fault, group_read, lost, metadata,
    plain, read,
};
use crate::Invariant;
use crate::checker::findings::InvariantResult::{self, Failed, Passed, Unknown};
use crate::checker::{InvariantReport, check_history};
use crate::history::{
    ClientId, ClientKind, ClientSpan, CommitOutcome, DelaySource, EndReason, Event, FaultBegan,
    FaultEnded, FaultKind, FaultNumber, GapException, GapLimits, History, LoadClient, MachineDelay,
    MemberLost, MetadataSeen, Micros, NodeChange, NodeEvent, ProduceAttempt, ProduceOutcome,
    StableRead, Topic, Transaction, TransactionOutcome, ValueId, ValueRange,
};

const PRODUCER: LoadClient = LoadClient::Producer {
    id: ClientId(1),
    idempotent: false,
    every: Micros(0),
};
const CONSUMER: LoadClient = LoadClient::Consumer(ClientId(9));

fn ms(millis: u64) -> Micros {
    Micros(millis * 1_000)
}

/// Client 1 gets an ack at each of these times. The values equal their offsets.
fn acks(times: &[u64]) -> HistoryBuilder {
    (0..)
        .zip(times)
        .fold(HistoryBuilder::new(), |history, (offset, at)| {
            history.send(plain(
                offset as u64,
                ms(*at).0,
                ProduceOutcome::Ok { base: offset },
            ))
        })
}

/// Adds a client that runs from 0 on.
fn ran(history: HistoryBuilder, client: LoadClient, until: u64) -> HistoryBuilder {
    history.event(Event::ClientSpan(ClientSpan {
        client,
        partition: HERE,
        began: Micros(0),
        ended: ms(until),
    }))
}

fn report(history: HistoryBuilder) -> InvariantReport {
    report_of(history.finish())
}

fn report_of(mut history: History) -> InvariantReport {
    history.header.limits = GapLimits {
        producers: ms(600),
        consumers: ms(2_000),
    };
    check_history(&history)
        .invariant(Invariant::Progress)
        .clone()
}

fn result(history: HistoryBuilder) -> InvariantResult {
    report(history).result
}

/// A producer that gets no ack from 100 to 3,100.
fn outage() -> HistoryBuilder {
    ran(acks(&[100, 3_100]), PRODUCER, 3_100)
}

#[test]
fn the_progress_check_fails_on_a_long_period_without_acks_anywhere_in_the_run() {
    assert_eq!(result(ran(acks(&[500, 1_000]), PRODUCER, 1_500)), Passed);
    for (times, until) in [([700, 1_000], 1_000), ([100, 800], 800), ([100, 200], 900)] {
        assert_eq!(
            result(ran(acks(&times), PRODUCER, until)),
            Failed,
            "{times:?}"
        );
    }
}

/// node-1 is killed at 110. Metadata names node-2 as leader at `elected`. node-2 refuses a batch each `retry_interval`, and acks
/// it at 3,100.
fn failover(elected: u64, retry_interval: usize) -> HistoryBuilder {
    let leader = |node, epoch, at| {
        Event::Metadata(MetadataSeen {
            at: ms(at),
            ..metadata(3, node, epoch)
        })
    };
    let to_successor = |at, outcome| ProduceAttempt {
        broker: NodeId(2),
        ..plain(1, ms(at).0, outcome)
    };
    let history = acks(&[100])
        .event(leader(1, 1, 0))
        .event(fault(0, FaultKind::Kill, 1, ms(110)))
        .send(plain(1, ms(120).0, lost()))
        .event(leader(2, 2, elected));
    let history = (elected + 10..3_100)
        .step_by(retry_interval)
        .map(|at| to_successor(at, ProduceOutcome::Failed { code: 6 }))
        .fold(history, HistoryBuilder::send)
        .send(to_successor(3_100, ProduceOutcome::Ok { base: 1 }));
    ran(history, PRODUCER, 3_100)
}

#[test]
fn the_explanations_of_stalls_match_their_snapshot() {
    let behind = acks(&[100, 200]).read(0, ms(150).0, &[(0, 0)]);
    let histories = [
        ("a late leader", failover(200, 100)),
        ("a late election", failover(3_000, 100)),
        ("a client that pauses", failover(200, 2_800)),
        (
            "a further fault",
            failover(200, 100).event(fault(1, FaultKind::Client, 3, ms(300))),
        ),
        ("no known leader", ran(behind, CONSUMER, 3_000)),
    ];
    let texts = histories
        .map(|(name, history)| format!("# {name}\n{}", report(history).anomalies[0].explanation));
    insta::assert_snapshot!(texts.join("\n"));
}

#[test]
fn the_progress_check_fails_if_one_producer_stalls_on_one_partition() {
    for (client, partition) in [(ClientId(2), HERE), (ClientId(1), THERE)] {
        let ack = plain(7, ms(500).0, ProduceOutcome::Ok { base: 7 });
        let other = ProduceAttempt {
            client,
            partition,
            ..ack
        };
        assert_eq!(
            result(ran(acks(&[100, 900]).send(other), PRODUCER, 900)),
            Failed
        );
    }
}

#[test]
fn the_progress_check_is_unknown_if_a_stalled_client_stops_before_its_deadline() {
    let unacked = acks(&[100]).send(plain(1, ms(200).0, lost()));
    assert_eq!(result(ran(unacked, PRODUCER, 300)), Unknown);
    let behind = |until| {
        result(ran(
            acks(&[100, 200]).read(0, ms(150).0, &[(0, 0)]),
            CONSUMER,
            until,
        ))
    };
    assert_eq!((behind(1_000), behind(3_000)), (Unknown, Failed));
}

#[test]
fn the_progress_check_fails_if_a_consumer_reads_an_acked_record_too_late() {
    let second_read_at = |at| {
        let history = acks(&[100, 5_000]).read(0, ms(150).0, &[(0, 0)]);
        let empty = Event::Read(read(1, ms(6_000).0, 2, &[]));
        result(ran(
            history.event(empty).read(1, ms(at).0, &[(1, 1)]),
            CONSUMER,
            20_000,
        ))
    };
    assert_eq!(
        (second_read_at(6_900), second_read_at(7_100)),
        (Passed, Failed)
    );
}

#[test]
fn the_progress_check_is_unknown_if_a_client_has_no_recorded_request() {
    assert_eq!(result(ran(acks(&[100]), CONSUMER, 9_000)), Unknown);
}

/// A group that reads two records at once, and commits them one by one at these times.
fn group(commits: [(u64, CommitOutcome); 2]) -> HistoryBuilder {
    let mut history = acks(&[100, 110]).event(group_read(0, ms(150).0, &[(0, 0), (1, 1)]));
    for (offset, (at, outcome)) in (1..).zip(commits) {
        history = history.event(commit(offset, ms(at).0, outcome));
    }
    ran(history, LoadClient::GroupCommits, 20_000)
}

#[test]
fn the_progress_check_accepts_an_unacked_last_offset_commit_if_the_broker_stored_it() {
    let unknown = || CommitOutcome::Unknown { why: String::new() };
    let stored = || committed(Some(2), ms(21_000).0);
    let last_lost = || group([(200, CommitOutcome::Ok), (300, unknown())]);
    assert_eq!(result(last_lost()), Failed);
    assert_eq!(result(last_lost().event(stored())), Passed);
    assert_eq!(
        result(group([(200, unknown()), (300, unknown())]).event(stored())),
        Failed
    );
}

#[test]
fn the_checker_allows_a_longer_stall_after_a_consumer_group_loses_a_member() {
    let late = |at| group([(200, CommitOutcome::Ok), (at, CommitOutcome::Ok)]);
    let member = |topic| {
        let at = ms(250);
        let session_timeout = ms(6_000);
        Event::MemberLost(MemberLost {
            at,
            topic,
            session_timeout,
        })
    };
    assert_eq!(result(late(2_100)), Passed);
    assert_eq!(result(late(8_000)), Failed);
    assert_eq!(result(late(8_000).event(member(0))), Passed);
    assert_eq!(result(late(8_000).event(member(1))), Failed);
    assert_eq!(result(late(8_500).event(member(0))), Failed);

    let with_topic = |name: &str| {
        late(8_000).event(Event::Topic(Topic {
            at: ms(0),
            name: name.to_owned(),
            partitions: vec![NODES.into()],
            moves: false,
        }))
    };
    assert_eq!(result(with_topic("t").event(member(1))), Passed);
    assert_eq!(result(with_topic("other").event(member(1))), Failed);
}

#[test]
fn the_progress_check_tolerates_missing_acks_while_a_majority_is_down() {
    let killed = |nodes: usize, until| {
        let fault = FaultNumber(0);
        let history = outage().event(Event::FaultBegan(FaultBegan {
            at: ms(200),
            fault,
            kind: FaultKind::Kill,
            nodes: NODES[..nodes].to_vec(),
            edges: Vec::new(),
        }));
        result(history.event(Event::FaultEnded(FaultEnded {
            at: ms(until),
            fault,
        })))
    };
    assert_eq!(killed(2, 3_000), Passed);
    assert_eq!(killed(1, 3_000), Failed);
    assert_eq!(killed(2, 2_000), Failed);
    assert_eq!(killed(2, 2_550), Failed, "100 before and 550 after add up");
}

#[test]
fn a_scenario_can_exempt_selected_clients_from_the_progress_check() {
    let excepted = |only| {
        let began = ms(200);
        let ended = ms(3_000);
        let why = String::from("a reason");
        report(outage().event(Event::GapException(GapException {
            began,
            ended,
            why,
            only,
        })))
    };
    let all = excepted(None);
    assert_eq!(all.result, Passed);
    assert_eq!(all.remarks[0], "gaps were not checked for 2.80s: a reason");
    assert_eq!(
        excepted(Some(vec![(ClientKind::PlainProducer, HERE)])).result,
        Passed
    );
    assert_eq!(
        excepted(Some(vec![(ClientKind::Consumer, HERE)])).result,
        Failed
    );
}

#[test]
fn nodes_that_use_all_cores_do_not_excuse_their_own_outage() {
    let delay = |of| {
        Event::MachineDelay(MachineDelay {
            at: ms(3_000),
            of,
            length: ms(2_800),
        })
    };
    let starved = || outage().event(delay(DelaySource::RunQueue));
    assert_eq!(result(starved()), Unknown);
    assert_eq!(
        result(starved().event(delay(DelaySource::BusyNodes))),
        Failed
    );
}

#[test]
fn an_outage_that_the_machine_explains_is_unknown() {
    let delayed = |of, at, length| {
        let at = ms(at);
        let length = ms(length);
        result(outage().event(Event::MachineDelay(MachineDelay { at, of, length })))
    };
    assert_eq!(delayed(DelaySource::Timer, 2_000, 300), Failed);
    assert_eq!(delayed(DelaySource::Timer, 2_000, 500), Unknown);
    assert_eq!(delayed(DelaySource::Timer, 2_000, 1_000), Unknown);
    assert_eq!(delayed(DelaySource::Sync, 2_000, 1_300), Unknown);
    for source in [
        DelaySource::RunQueue,
        DelaySource::Throttling,
        DelaySource::Disk,
    ] {
        assert_eq!(delayed(source, 3_000, 2_800), Unknown);
        assert_eq!(delayed(source, 3_000, 1_500), Failed);
    }
    assert_eq!(
        delayed(DelaySource::Timer, 9_000, 1_000),
        Failed,
        "a later delay"
    );
}

#[test]
fn the_progress_check_fails_if_a_consumer_misses_a_record_acked_without_an_offset() {
    let ack = plain(1, ms(200).0, ProduceOutcome::OkWithoutOffset { code: 46 });
    let history = acks(&[100]).send(ack).read(0, ms(150).0, &[(0, 0)]);
    assert_eq!(
        result(ran(history.copies(&[0, 1]), CONSUMER, 9_000)),
        Failed
    );
}

#[test]
fn the_progress_check_fails_if_a_consumer_group_stalls() {
    let history = || {
        let history = acks(&[100, 110]).event(group_read(0, ms(150).0, &[(0, 0)]));
        ran(
            history.read(0, ms(150).0, &[(0, 0), (1, 1)]),
            LoadClient::GroupReads,
            9_000,
        )
    };
    assert_eq!(result(history()), Failed);
    assert_eq!(
        result(history().event(group_read(1, ms(200).0, &[(1, 1)]))),
        Passed
    );
}

#[test]
fn the_progress_check_is_unknown_if_a_partition_lacks_a_required_producer() {
    let needing_producers = |history: HistoryBuilder| {
        let mut history = ran(history, PRODUCER, 100).finish();
        history.header.minimum.clients = vec![(ClientKind::PlainProducer, HERE.0)];
        report_of(history).result
    };
    let elsewhere = ProduceAttempt {
        partition: THERE,
        ..plain(7, ms(100).0, ProduceOutcome::Ok { base: 0 })
    };
    assert_eq!(needing_producers(acks(&[100])), Passed);
    assert_eq!(needing_producers(acks(&[100]).send(elsewhere)), Unknown);
}

#[test]
fn the_progress_check_is_unknown_if_a_consumer_stops_before_the_producers_do() {
    let consumer_until = |until| {
        let history = acks(&[100, 500])
            .read(0, ms(150).0, &[(0, 0)])
            .read(1, ms(550).0, &[(1, 1)]);
        let mut history = ran(history, CONSUMER, until).finish();
        history.header.minimum.clients = vec![(ClientKind::Consumer, HERE.0)];
        report_of(history).result
    };
    assert_eq!(
        (consumer_until(600), consumer_until(300)),
        (Passed, Unknown)
    );
}

#[test]
fn the_progress_check_is_unknown_for_an_interrupted_run() {
    assert_eq!(
        report_of(outage().ended(EndReason::Interrupted)).result,
        Unknown
    );
}

#[test]
fn the_progress_check_accepts_a_consumer_stall_while_the_broker_is_down() {
    let starving_with_a_kill_of = |killed: NodeId, (ready, read_at): (u64, u64)| {
        let node = NODES[0];
        let stable = |at, records: &[(i64, u64)]| {
            let answered = ms(at);
            let records = read(0, answered.0, 1, records).records().unwrap().clone();
            Event::StableRead(StableRead {
                node,
                partition: HERE,
                sent: answered,
                answered,
                high_watermark: Some(2),
                last_stable_lag: Some(0),
                goal: None,
                unread: None,
                records,
            })
        };
        let change = |at, change| {
            Event::Node(NodeEvent {
                at: ms(at),
                node: killed,
                change,
            })
        };
        let history = acks(&[100])
            .event(Event::Transaction(Transaction {
                client: ClientId(1),
                transactional_id: "t".into(),
                session: Micros(0),
                input: THERE,
                from: 0,
                end: 1,
                values: vec![ValueRange(ValueId(0), 1)],
                sent: ms(110),
                answered: Some(ms(120)),
                outcome: TransactionOutcome::Committed,
            }))
            .event(fault(0, FaultKind::Kill, killed.0, ms(130)))
            .event(Event::FaultEnded(FaultEnded {
                at: ms(4_000),
                fault: FaultNumber(0),
            }))
            .event(change(4_010, NodeChange::Spawned { pid: 1 }))
            .event(change(ready, NodeChange::Ready))
            .event(stable(read_at, &[(0, 0)]));
        result(ran(history, LoadClient::ReadCommitted(node), 9_000))
    };
    assert_eq!(starving_with_a_kill_of(NODES[0], (6_000, 7_000)), Passed);
    assert_eq!(starving_with_a_kill_of(NODES[0], (4_100, 7_000)), Failed);
    assert_eq!(starving_with_a_kill_of(NODES[1], (6_000, 7_000)), Failed);
}

/// Whether the checker reports that the load ran without a kind of client that the scenario needs.
fn lacks(history: HistoryBuilder, kind: ClientKind) -> bool {
    let mut history = history.finish();
    history.header.minimum.clients = vec![(kind, 0)];
    format!("{:?}", report_of(history)).contains(&format!("has no {kind}"))
}

#[test]
fn the_progress_check_accepts_an_ack_that_arrives_after_the_producer_stops() {
    assert!(!lacks(
        ran(acks(&[100, 300]), PRODUCER, 200),
        ClientKind::PlainProducer
    ));
}

#[test]
fn the_progress_check_requires_a_read_committed_consumer_on_every_replica() {
    let on = |nodes: &[NodeId]| {
        nodes.iter().fold(acks(&[100]), |history, node| {
            ran(history, LoadClient::ReadCommitted(*node), 200)
        })
    };
    assert!(!lacks(on(&NODES), ClientKind::ReadCommitted));
    assert!(lacks(on(&NODES[1..]), ClientKind::ReadCommitted));
}

#[test]
fn the_progress_check_fails_if_a_consumer_never_receives_the_first_acked_record() {
    let history = acks(&[100, 200]).read(1, ms(250).0, &[(1, 1)]);
    assert_eq!(result(ran(history, CONSUMER, 300)), Failed);
}

#[test]
fn the_progress_check_lets_only_the_first_read_be_late_after_a_group_member_dies() {
    let with_reads_at = |first, second| {
        let member = MemberLost {
            at: ms(0),
            topic: 0,
            session_timeout: ms(6_000),
        };
        let history = acks(&[10_000, 20_000])
            .event(Event::MemberLost(member))
            .event(group_read(0, ms(first).0, &[(0, 0)]))
            .event(group_read(1, ms(second).0, &[(1, 1)]));
        result(ran(history, LoadClient::GroupReads, 30_000))
    };
    assert_eq!(with_reads_at(15_000, 20_100), Passed);
    assert_eq!(with_reads_at(10_100, 25_000), Failed);
}

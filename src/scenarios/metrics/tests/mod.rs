//! Tests of the metrics with small histories whose results are known.

mod nodes_and_counts;

use std::time::Duration;

use chronik_model::NodeId;

use super::*;
use crate::history::{
    ClientId, ClientSpan, Event, FaultBegan, FaultEnded, FaultKind, FaultNumber, Header, Healed,
    LoadClient, LogEnd, MetadataSeen, Milestone, MinimumEvidence, NodeChange, NodeEvent,
    PartitionSeen, ProduceAttempt, ProduceOutcome, Records, ReplicaRead, Topic, TopicPartition,
    TopicSeen, VERSION, ValueId, ValueRange,
};

const PLACE: TopicPartition = TopicPartition(0, 0);

/// Builds a history step by step. Times are in milliseconds.
struct TestHistory(History, u64);

impl TestHistory {
    /// Three nodes, and a topic with one partition that has a replica on each node.
    fn new() -> Self {
        let nodes: Vec<NodeId> = (1..=3).map(NodeId).collect();
        let header = Header {
            engine: None,
            untested: Vec::new(),
            limits: crate::history::GapLimits::default(),
            version: VERSION,
            scenario: String::from("test"),
            seed: 1,
            run: 1,
            target: String::from("ephemeral"),
            repeat: String::from("chronik-dev scenario test --seed 1"),
            nodes: nodes.clone(),
            settings: Vec::new(),
            skipped: Vec::new(),
            minimum: MinimumEvidence::acks_only(),
        };
        let topic = Event::Topic(Topic {
            at: Micros(0),
            name: String::from("orders"),
            partitions: vec![nodes],
            moves: false,
        });
        Self(History::new(header), 0).with(topic)
    }

    fn with(mut self, event: Event) -> Self {
        self.0.push(event).unwrap();
        self
    }

    fn attempt(mut self, sent: u64, answered: u64, broker: u64, acked: bool) -> Self {
        let offset = self.1;
        self.1 += u64::from(acked);
        let base = offset as i64;
        let unknown = ProduceOutcome::Unknown {
            code: None,
            why: String::from("disconnected"),
        };
        let outcome = if acked {
            ProduceOutcome::Ok { base }
        } else {
            unknown
        };
        self.with(Event::Produce(ProduceAttempt {
            client: ClientId(1),
            number: 0,
            connection: 0,
            identity: None,
            partition: PLACE,
            values: ValueRange(ValueId::of(1, offset), 1),
            intended: ms(sent),
            sent: ms(sent),
            answered: ms(answered),
            broker: NodeId(broker),
            outcome,
        }))
    }

    fn ack(self, at: u64, broker: u64) -> Self {
        self.attempt(at, at, broker, true)
    }

    fn acks(mut self, times: &[u64], broker: u64) -> Self {
        for at in times {
            self = self.ack(*at, broker);
        }
        self
    }

    fn reported(self, at: u64, by: u64, leader: u64, epoch: i32, isr: &[u64]) -> Self {
        let partition = PartitionSeen {
            partition: 0,
            leader: Some(NodeId(leader)),
            epoch,
            replicas: (1..=3).map(NodeId).collect(),
            isr: isr.iter().copied().map(NodeId).collect(),
            error: 0,
        };
        self.with(Event::Metadata(MetadataSeen {
            at: ms(at),
            node: NodeId(by),
            brokers: (1..=3).map(NodeId).collect(),
            topics: vec![TopicSeen {
                name: String::from("orders"),
                error: 0,
                partitions: vec![partition],
            }],
        }))
    }

    /// The new leader names itself in a Metadata response, in an epoch that is later than any before.
    fn elected(self, at: u64, leader: u64) -> Self {
        self.reported(at, leader, leader, at as i32, &[leader])
    }

    fn fault(self, at: u64, kind: FaultKind, nodes: &[u64], edges: &[(u64, u64)]) -> Self {
        let fault = FaultNumber(self.0.faults.len() as u32);
        let edges = edges
            .iter()
            .map(|(a, b)| (NodeId(*a), NodeId(*b)))
            .collect();
        self.with(Event::FaultBegan(FaultBegan {
            at: ms(at),
            fault,
            kind,
            nodes: nodes.iter().copied().map(NodeId).collect(),
            edges,
        }))
    }

    fn node(self, at: u64, node: u64, change: NodeChange) -> Self {
        self.with(Event::Node(NodeEvent {
            at: ms(at),
            node: NodeId(node),
            change,
        }))
    }

    fn spawned(self, at: u64, node: u64) -> Self {
        self.node(at, node, NodeChange::Spawned { pid: 9 })
    }

    fn exited(self, at: u64, node: u64) -> Self {
        let status = String::from("exit 0");
        let expected = true;
        self.node(at, node, NodeChange::Exited { status, expected })
    }

    fn milestone(self, at: u64, what: &str, node: Option<u64>) -> Self {
        self.with(Event::Milestone(Milestone {
            at: ms(at),
            what: String::from(what),
            node: node.map(NodeId),
        }))
    }

    fn log_end(self, at: u64, node: u64, end: i64) -> Self {
        self.with(Event::LogEnd(LogEnd {
            sent: Micros(0),
            last_stable_lag: None,
            at: ms(at),
            node: NodeId(node),
            partition: PLACE,
            end,
        }))
    }

    /// A replica with the values of these sequence numbers.
    fn replica(self, node: u64, sequences: &[u64]) -> Self {
        let mut records = Records::default();
        for (offset, sequence) in (0..).zip(sequences) {
            records.push(offset, ValueId::of(1, *sequence));
        }
        self.with(Event::Replica(ReplicaRead {
            node: NodeId(node),
            partition: PLACE,
            began: ms(1),
            ended: ms(2),
            log_start: 0,
            end: sequences.len() as i64,
            goal: sequences.len() as i64,
            hash: 0,
            unread: None,
            records,
        }))
    }

    fn ran(self, client: LoadClient, from: u64, to: u64) -> Self {
        self.with(Event::ClientSpan(ClientSpan {
            client,
            partition: PLACE,
            began: ms(from),
            ended: ms(to),
        }))
    }

    fn producing(self, from: u64, to: u64) -> Self {
        let id = ClientId(1);
        let idempotent = false;
        let every = ms(1);
        self.ran(
            LoadClient::Producer {
                id,
                idempotent,
                every,
            },
            from,
            to,
        )
    }

    fn measure(&self) -> Metrics {
        measure(&self.0)
    }
}

fn ms(at: u64) -> Micros {
    Micros(at * 1000)
}

fn span(measured: Option<&Interval>) -> Option<(u64, u64)> {
    measured.map(|measured| (measured.from.0 / 1000, measured.to.0 / 1000))
}

/// node-1 leads and is killed at 100. node-2 acks from 160 on.
fn failover() -> TestHistory {
    TestHistory::new()
        .reported(1, 2, 1, 4, &[1, 2, 3])
        .acks(&[10, 40, 90], 1)
        .fault(100, FaultKind::Kill, &[1], &[])
}

#[test]
fn an_empty_history_yields_no_metrics() {
    assert_eq!(TestHistory::new().measure(), Metrics::default());
}

#[test]
fn cluster_formation_time_runs_from_the_first_node_spawn_until_the_cluster_is_ready() {
    let history = TestHistory::new().spawned(7, 2).spawned(5, 1);
    assert_eq!(history.measure().measured_interval(Metric::Formation), None);
    let history = history
        .milestone(55, FORMED, None)
        .milestone(99, FORMED, None);
    assert_eq!(
        span(history.measure().measured_interval(Metric::Formation)),
        Some((5, 55))
    );
}

#[test]
fn election_time_is_measured_from_the_kill_until_a_live_node_reports_the_new_leader() {
    let history = failover()
        .reported(110, 2, 1, 4, &[1, 2, 3])
        .reported(120, 1, 2, 5, &[2])
        .reported(130, 3, 2, 4, &[2, 3])
        .reported(140, 3, 2, 5, &[2, 3])
        .reported(135, 2, 2, 5, &[2, 3]);
    let metrics = history.measure();
    let election = metrics.measured_interval(Metric::Election).unwrap();
    assert_eq!(span(Some(election)), Some((100, 135)));
    assert_eq!(election.what, "kill node-1, orders-0");
    assert_eq!(election.length(), Duration::from_millis(35));
}

#[test]
fn no_election_time_is_reported_if_the_run_recorded_no_election() {
    assert_eq!(
        failover().measure().measured_interval(Metric::Election),
        None
    );
}

#[test]
fn the_measured_failover_time_ends_with_the_new_leaders_first_ack() {
    let history = failover().elected(150, 2).acks(&[160, 165, 1150, 9000], 2);
    // The longer gaps after the failover have other causes.
    assert_eq!(
        span(history.measure().measured_interval(Metric::Failover)),
        Some((100, 160))
    );
    let gap = history
        .producing(1, 9000)
        .measure()
        .measured_interval(Metric::LongestGap)
        .cloned();
    assert_eq!(span(gap.as_ref()), Some((1150, 9000)));
    assert_eq!(
        gap.unwrap().what,
        "no progress for plain producer on orders-0"
    );
}

#[test]
fn an_ack_from_another_node_is_no_failover_while_metadata_names_the_old_leader() {
    let forwarded = failover().reported(150, 2, 1, 4, &[1, 2, 3]).ack(160, 2);
    assert_eq!(forwarded.measure().value(Metric::Failover), None);
}

#[test]
fn the_failover_metric_ignores_an_ack_from_the_old_partition_leader() {
    let history = failover().ack(105, 1);
    assert_eq!(history.measure().measured_interval(Metric::Failover), None);
    let history = history.elected(140, 3).ack(150, 3);
    assert_eq!(
        span(history.measure().measured_interval(Metric::Failover)),
        Some((105, 150))
    );
}

#[test]
fn failed_requests_after_the_last_ack_count_toward_the_longest_outage() {
    let gap = |history: &TestHistory| span(history.measure().measured_interval(Metric::LongestGap));
    let history = failover().acks(&[120], 2).producing(1, 130);
    assert_eq!(gap(&history), Some((40, 90)));
    let history = history.attempt(130, 400, 2, false);
    assert_eq!(gap(&history), Some((120, 400)));
}

#[test]
fn no_failover_time_is_measured_when_a_follower_is_killed() {
    let history = TestHistory::new()
        .reported(1, 2, 1, 4, &[1, 2, 3])
        .acks(&[10, 40], 1)
        .fault(100, FaultKind::Kill, &[3], &[])
        .acks(&[200], 1);
    assert_eq!(
        (
            history.measure().measured_interval(Metric::Failover),
            history.measure().measured_interval(Metric::Election)
        ),
        (None, None)
    );
}

#[test]
fn the_failover_metric_treats_the_node_that_acked_last_before_a_kill_as_the_leader() {
    let history = TestHistory::new()
        .reported(1, 2, 1, 4, &[1, 2, 3])
        .acks(&[10], 1)
        .acks(&[50, 90], 3)
        .fault(100, FaultKind::Kill, &[3], &[])
        .elected(120, 1)
        .acks(&[130], 1);
    assert_eq!(
        span(history.measure().measured_interval(Metric::Failover)),
        Some((100, 130))
    );
}

#[test]
fn failover_time_is_measured_when_the_leader_is_cut_off_from_the_majority() {
    let isolated = [(1, 2), (1, 3)];
    let cut = |edges: &[(u64, u64)]| {
        TestHistory::new()
            .acks(&[10, 90], 1)
            .fault(100, FaultKind::Cut, &[], edges)
            .elected(170, 2)
            .acks(&[180], 2)
            .measure()
            .measured_interval(Metric::Failover)
            .cloned()
    };
    assert_eq!(span(cut(&isolated).as_ref()), Some((100, 180)));
    assert_eq!(cut(&[(1, 2)]), None, "node-3 is still connected to both");
    assert_eq!(
        cut(&[(1, 2), (1, 3), (2, 3)]),
        None,
        "no side has a majority"
    );
}

#[test]
fn quorum_loss_is_not_measured_as_a_failover() {
    let history = failover()
        .fault(101, FaultKind::Kill, &[2], &[])
        .fault(102, FaultKind::Kill, &[3], &[])
        .elected(890, 2)
        .acks(&[900], 2);
    assert_eq!(history.measure().measured_interval(Metric::Failover), None);
}

#[test]
fn the_failover_metric_ignores_a_kill_while_another_node_is_down() {
    let second: Vec<u64> = (3..24).map(|step| step * 50).collect();
    let history = failover()
        .elected(140, 2)
        .acks(&second, 2)
        .fault(5000, FaultKind::Kill, &[2], &[])
        .elected(5090, 3)
        .acks(&[5100], 3);
    let first = history
        .measure()
        .measured_interval(Metric::Failover)
        .cloned();
    assert_eq!(span(first.as_ref()), Some((100, 150)), "then two are down");
    let healed = self::failover()
        .elected(140, 2)
        .acks(&second, 2)
        .with(Event::FaultEnded(FaultEnded {
            at: ms(1000),
            fault: FaultNumber(0),
        }))
        .acks(&[4970, 4990], 2)
        .fault(5000, FaultKind::Kill, &[2], &[])
        .elected(5090, 3)
        .acks(&[5100], 3);
    assert_eq!(
        span(healed.measure().measured_interval(Metric::Failover)),
        Some((5000, 5100))
    );
}

#[test]
fn the_metrics_of_a_graceful_stop_include_handover_and_shutdown_times() {
    let history = TestHistory::new()
        .acks(&[10, 90], 1)
        .fault(100, FaultKind::Stop, &[1], &[])
        .elected(110, 2)
        .acks(&[115], 2);
    assert_eq!(
        history.measure().measured_interval(Metric::Shutdown),
        None,
        "not reaped yet"
    );
    let metrics = history.exited(170, 1).measure();
    assert_eq!(
        span(metrics.measured_interval(Metric::HandoverGap)),
        Some((100, 115))
    );
    assert_eq!(
        span(metrics.measured_interval(Metric::Shutdown)),
        Some((100, 170))
    );
    assert_eq!(metrics.measured_interval(Metric::Failover), None);
}

#[test]
fn the_failover_time_is_reported_in_milliseconds() {
    let metrics = failover().elected(150, 2).acks(&[160], 2).measure();
    assert_eq!(metrics.value(Metric::Failover), Some(60.0));
    assert_eq!(metrics.value(Metric::Formation), None);
}

#[test]
fn percentiles_are_not_interpolated() {
    let distribution = Distribution::of((1..=20).rev().map(f64::from)).unwrap();
    let figures = (
        distribution.min,
        distribution.p50,
        distribution.p95,
        distribution.max,
    );
    assert_eq!(figures, (1.0, 10.0, 19.0, 20.0));
    let one = Distribution::of([7.5]).unwrap();
    assert_eq!((one.min, one.p50, one.p95, one.max), (7.5, 7.5, 7.5, 7.5));
    assert_eq!(Distribution::of([]), None);
}

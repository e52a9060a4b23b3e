//! Made-up histories for the tests of reports: a failover that succeeds, one that loses records,
//! one that is interrupted, and one with strings that must be escaped.

mod checked;

use std::time::Duration;

pub(crate) use checked::{checked, one_of_each};
use chronik_model::{Engine, NodeId};

use crate::checker::check_history;
use crate::history::{
    AssignmentId, ClientId, ClientSpan, EndReason, Event, Expectation, ExpectationResult,
    FaultBegan, FaultEnded, FaultKind, FaultNumber, FaultProven, Header, Healed, History,
    InapplicableInvariant, LoadClient, LogEnd, MetadataSeen, Micros, Milestone, MinimumEvidence,
    NodeChange, NodeEvent, PartitionSeen, Phase, PhaseMark, ProduceAttempt, ProduceOutcome, Read,
    ReadAnswer, Records, ReplicaRead, ScenarioEnd, Topic, TopicPartition, TopicSeen, VERSION,
    ValueId, ValueRange,
};
use crate::metrics::{FORMED, REJOINED, measure};
use crate::report::{Report, RunReport, ScenarioReport};
use crate::{Invariant, catalog};

/// A string that must be escaped in every document.
pub(crate) const HOSTILE: &str =
    "a\"b'<script>alert(1)</script>&amp;]]>--><img src=x onerror=1>\u{1b}[31m\u{0}";

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Time in µs between two attempts of a partition, each with two records: 1,000 records a second.
const PACE: u64 = 2_000;
const KILLED: u64 = 2_500_000;
const LED_AGAIN: u64 = 2_541_000;
const RESTARTED: u64 = 3_600_000;
const LOAD: std::ops::Range<u64> = 320_000..5_200_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct SampleRun {
    pub scenario: &'static str,
    pub topic: &'static str,
    /// Additional time in µs until a new leader serves.
    pub slower: u64,
    /// Number of records that were acked before the kill and are on no replica.
    pub lost: u64,
    pub how: EndReason,
}

impl SampleRun {
    pub(crate) fn good() -> Self {
        Self {
            scenario: "leader-failover",
            topic: "e2e-failover",
            slower: 0,
            lost: 0,
            how: EndReason::Complete,
        }
    }

    pub(crate) fn lossy() -> Self {
        Self {
            lost: 14,
            slower: 60_000,
            ..Self::good()
        }
    }

    pub(crate) fn hostile() -> Self {
        Self {
            topic: HOSTILE,
            ..Self::lossy()
        }
    }

    pub(crate) fn interrupted() -> Self {
        Self {
            scenario: "rolling-restart",
            how: EndReason::Interrupted,
            ..Self::good()
        }
    }

    /// The report of the run, as the checker and the metrics see its history.
    pub(crate) fn run(self) -> RunReport {
        let history = self.history();
        let check = check_history(&history);
        let metrics = measure(&history);
        let took = Duration::from_millis(5_640);
        RunReport::new(&history, check, metrics, took)
    }

    pub(crate) fn history(self) -> History {
        let mut builder = SampleBuilder {
            history: History::new(self.header()),
            plot: self,
            next: [0; 3],
            next_epoch: 0,
        };
        builder.beginning();
        builder.load();
        builder.end();
        builder.history
    }

    fn header(self) -> Header {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let skipped = [
            Invariant::CommittedOffsets,
            Invariant::OneOwnerPerGeneration,
            Invariant::SearchFollowsLog,
            Invariant::ReadCommitted,
            Invariant::AtomicTransactions,
            Invariant::FencedProducers,
            Invariant::ExactlyOnce,
        ];
        let skipped = skipped.map(|invariant| InapplicableInvariant {
            invariant,
            why: String::from("this sample has no such clients"),
        });
        Header {
            engine: None,
            untested: Vec::new(),
            limits: catalog::leader_failover::SCENARIO
                .gap_limits(&Engine::Own, std::time::Duration::ZERO),
            version: VERSION,
            scenario: self.scenario.to_owned(),
            seed: 42,
            run: 7,
            target: crate::runner::Target::Fresh(3).to_string(),
            repeat: format!("chronik-dev scenario {} --seed 42", self.scenario),
            nodes: NODES.into(),
            settings: vec![
                pair("size", "512"),
                pair("sync_p50_ms", "0.41"),
                pair("load_average", "1.7"),
                pair("topic", self.topic),
            ],
            skipped: skipped.into(),
            minimum: MinimumEvidence::with_faults(1).with_leader_change(),
        }
    }
}

struct SampleBuilder {
    history: History,
    plot: SampleRun,
    /// The next offset of each partition, which is also the next value.
    next: [u64; 3],
    /// The first offset in the epoch of partition 0's second leader.
    next_epoch: i64,
}

impl SampleBuilder {
    fn say(&mut self, event: Event) {
        self.history.push(event).unwrap();
    }

    fn node(&mut self, at: u64, node: NodeId, change: NodeChange) {
        let at = Micros(at);
        self.say(Event::Node(NodeEvent { at, node, change }));
    }

    fn phase(&mut self, at: u64, phase: Phase) {
        self.say(Event::Phase(PhaseMark {
            at: Micros(at),
            phase,
            quorum: true,
        }));
    }

    fn milestone(&mut self, at: u64, what: &str, node: Option<NodeId>) {
        self.say(Event::Milestone(Milestone {
            at: Micros(at),
            what: what.to_owned(),
            node,
        }));
    }

    /// The leader of a partition: node-1 leads partition 0 until it is killed, then node-2 does.
    fn leader(partition: u32, after: bool) -> NodeId {
        match (partition, after) {
            (0, true) => NodeId(2),
            (partition, _) => NODES[partition as usize],
        }
    }

    fn reported(&mut self, at: u64, node: NodeId, after: bool, isr: &[NodeId]) {
        let partitions = (0..3).map(|partition| PartitionSeen {
            partition,
            leader: Some(Self::leader(partition, after)),
            epoch: if after && partition == 0 { 2 } else { 1 },
            replicas: NODES.into(),
            isr: isr.to_vec(),
            error: 0,
        });
        let topic = TopicSeen {
            name: self.plot.topic.to_owned(),
            error: 0,
            partitions: partitions.collect(),
        };
        self.say(Event::Metadata(MetadataSeen {
            at: Micros(at),
            node,
            brokers: NODES.into(),
            topics: vec![topic],
        }));
    }

    fn beginning(&mut self) {
        for (place, node) in NODES.into_iter().enumerate() {
            let at = 4_000 + 2_000 * place as u64;
            self.node(at, node, NodeChange::Spawned { pid: 4_700 });
            self.node(160_000 + at, node, NodeChange::Ready);
        }
        self.milestone(214_300, FORMED, None);
        self.say(Event::Topic(Topic {
            at: Micros(290_000),
            name: self.plot.topic.to_owned(),
            partitions: vec![NODES.into(); 3],
            moves: false,
        }));
        self.phase(LOAD.start, Phase::Before);
        for node in NODES {
            self.reported(300_000, node, false, &NODES);
        }
    }

    fn load(&mut self) {
        let again = LED_AGAIN + self.plot.slower;
        let mut course: Vec<(u64, u32)> = Vec::new();
        for intended in LOAD.step_by(PACE as usize) {
            course.extend((0..3).map(|partition| (intended, partition)));
        }
        let mut reported = 0;
        for (intended, partition) in course {
            if intended >= KILLED && reported == 0 {
                reported = 1;
                self.kill();
            }
            if intended >= again && reported == 1 {
                reported = 2;
                self.reported(again - 2_000, NodeId(3), true, &NODES[1..]);
            }
            if intended >= RESTARTED && reported == 2 {
                reported = 3;
                self.restart();
            }
            self.send(intended, partition, again);
        }
        for partition in 0..3 {
            let id = ClientId(partition + 1);
            let idempotent = false;
            let every = Micros(PACE);
            self.say(Event::ClientSpan(ClientSpan {
                client: LoadClient::Producer {
                    id,
                    idempotent,
                    every,
                },
                partition: TopicPartition(0, partition),
                began: Micros(LOAD.start),
                ended: Micros(LOAD.end),
            }));
        }
    }

    fn send(&mut self, intended: u64, partition: u32, again: u64) {
        // The hash varies the latencies.
        let noise = (intended / PACE * 7_919 + u64::from(partition) * 104_729) % 997;
        let usual = 900 + noise * noise / 800;
        let stalled = partition == 0 && (KILLED..again).contains(&intended);
        if stalled && intended.is_multiple_of(8_000) {
            let tried = (intended, intended + 1_500);
            self.attempt(intended, tried, partition, NodeId(1), false);
        }
        // Delayed records are sent in order, just before the first one that was not delayed.
        let waited = (intended - KILLED.min(intended)) * 1_400 / (again - KILLED);
        let sent = if stalled {
            again - 1_500 + waited
        } else {
            intended
        };
        let broker = Self::leader(partition, sent >= KILLED);
        self.attempt(intended, (sent, sent + usual), partition, broker, true);
    }

    fn attempt(
        &mut self,
        intended: u64,
        (sent, answered): (u64, u64),
        partition: u32,
        broker: NodeId,
        acked: bool,
    ) {
        let next = self.next[partition as usize];
        let base = next as i64;
        let why = String::from("connection reset");
        let outcome = if acked {
            ProduceOutcome::Ok { base }
        } else {
            ProduceOutcome::Unknown { code: None, why }
        };
        self.next[partition as usize] += if acked { 2 } else { 0 };
        self.say(Event::Produce(ProduceAttempt {
            client: ClientId(partition + 1),
            number: intended,
            connection: 0,
            identity: None,
            partition: TopicPartition(0, partition),
            values: ValueRange(ValueId::of(partition, next), 2),
            intended: Micros(intended),
            sent: Micros(sent),
            answered: Micros(answered),
            broker,
            outcome,
        }));
    }

    fn kill(&mut self) {
        self.next_epoch = self.next[0] as i64;
        self.phase(KILLED, Phase::During);
        self.say(Event::FaultBegan(FaultBegan {
            at: Micros(KILLED),
            fault: FaultNumber(0),
            kind: FaultKind::Kill,
            nodes: vec![NodeId(1)],
            edges: Vec::new(),
        }));
        let status = String::from("killed by SIGKILL");
        let expected = true;
        self.node(
            KILLED + 900,
            NodeId(1),
            NodeChange::Exited { status, expected },
        );
        self.say(Event::FaultProven(FaultProven {
            at: Micros(KILLED + 1_100),
            fault: FaultNumber(0),
            proof: String::from("pid 4700 is gone"),
        }));
    }

    fn restart(&mut self) {
        let at = Micros(RESTARTED);
        self.node(at.0, NodeId(1), NodeChange::Spawned { pid: 4_801 });
        let fault = FaultNumber(0);
        self.say(Event::FaultEnded(FaultEnded { at, fault }));
        self.node(at.0 + 92_000, NodeId(1), NodeChange::Ready);
        self.phase(at.0 + 131_000, Phase::After);
        self.milestone(at.0 + 131_000, REJOINED, Some(NodeId(1)));
    }

    fn end(&mut self) {
        if self.plot.how == EndReason::Complete {
            let at = Micros(LOAD.end + 60_000);
            self.say(Event::Healed(Healed { at }));
            self.look();
        }
        let at = Micros(LOAD.end + 400_000);
        let how = self.plot.how;
        self.say(Event::End(ScenarioEnd { at, how }));
    }

    /// The final checks, after all faults are healed: metadata, log ends, replicas and
    /// expectations.
    fn look(&mut self) {
        for node in NODES {
            self.reported(LOAD.end + 100_000, node, true, &NODES);
            for partition in 0..3 {
                self.replica(node, partition);
                self.read(node, partition);
            }
        }
        self.say(Event::Expectation(Expectation {
            began: None,
            at: Micros(LOAD.end + 300_000),
            what: String::from("a gap of at most 250 ms"),
            found: ExpectationResult::Satisfied,
        }));
    }

    fn read(&mut self, broker: NodeId, partition: u32) {
        let end = self.next[partition as usize] as i64;
        let at = Micros(LOAD.end + 250_000);
        self.say(Event::Read(Read {
            client: ClientId(9),
            assignment: AssignmentId::Own(broker.0),
            partition: TopicPartition(0, partition),
            offset: end,
            sent: at,
            answered: at,
            broker,
            answer: ReadAnswer::Records {
                high_watermark: end,
                last_stable_lag: 0,
                log_start: 0,
                records: Records::default(),
            },
        }));
    }

    /// A replica's log, without the records that this sample loses.
    fn replica(&mut self, node: NodeId, partition: u32) {
        let all = self.next[partition as usize];
        let kept = match partition {
            0 => all - self.plot.lost,
            _ => all,
        };
        let mut records = Records::default();
        records.push_epoch(0, 1);
        if partition == 0 {
            records.push_epoch(self.next_epoch, 2);
        }
        let gap = (all / 2)..(all / 2 + (all - kept));
        for offset in (0..all).filter(|offset| !gap.contains(offset)) {
            records.push(offset as i64, ValueId::of(partition, offset));
        }
        let place = TopicPartition(0, partition);
        let at = Micros(LOAD.end + 200_000);
        let end = all as i64;
        self.say(Event::LogEnd(LogEnd {
            sent: Micros(0),
            last_stable_lag: None,
            at,
            node,
            partition: place,
            end,
        }));
        self.say(Event::Replica(ReplicaRead {
            node,
            partition: place,
            began: at,
            ended: Micros(at.0 + 20_000),
            log_start: 0,
            end,
            goal: end,
            hash: u64::from(partition) + 1,
            unread: None,
            records,
        }));
    }
}

pub(crate) fn scenario(plots: &[SampleRun]) -> ScenarioReport {
    let runs = plots.iter().map(|plot| plot.run()).collect();
    ScenarioReport::new(plots[0].scenario, runs)
}

pub(crate) fn report(scenarios: Vec<ScenarioReport>) -> Report {
    Report {
        seed: 42,
        scenarios,
        skipped: Vec::new(),
        interrupted: false,
    }
}

//! Builds small histories by hand, for the tests of the invariants.

use std::sync::Arc;

use chronik_model::NodeId;

use crate::Invariant;
use crate::checker::check_history;
use crate::checker::findings::{InvariantResult, Violation};
use crate::history::{
    AssignmentId, BatchIdentity, ClientId, Commit, CommitOutcome, CommittedOffset, EndReason,
    Event, Expectation, ExpectationResult, FaultBegan, FaultKind, FaultNumber, Header, Healed,
    History, InapplicableInvariant, MetadataSeen, Micros, MinimumEvidence, NodeChange, NodeEvent,
    PartitionSeen, ProduceAttempt, ProduceOutcome, Read, ReadAnswer, Records, ReplicaRead,
    ScenarioEnd, SearchRead, Topic, TopicPartition, TopicSeen, UnexpectedKind, UnexpectedRecord,
    VERSION, ValueId, ValueRange,
};

/// The partition that most tests use.
pub(crate) const HERE: TopicPartition = TopicPartition(0, 0);
/// Another partition.
pub(crate) const THERE: TopicPartition = TopicPartition(0, 1);
pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

pub(crate) fn header(minimum: MinimumEvidence) -> Header {
    Header {
        engine: None,
        untested: Vec::new(),
        limits: crate::history::GapLimits::default(),
        version: VERSION,
        scenario: String::from("story"),
        seed: 1,
        run: 1,
        target: String::from("story"),
        repeat: String::from("chronik-dev scenario story --seed 1"),
        nodes: NODES.into(),
        settings: Vec::new(),
        skipped: Vec::new(),
        minimum,
    }
}

/// Says in the header that these invariants do not apply.
pub(crate) fn skip(header: &mut Header, invariants: &[Invariant]) {
    let skipped = invariants.iter().map(|invariant| InapplicableInvariant {
        invariant: *invariant,
        why: String::from("this history has no such clients"),
    });
    header.skipped.extend(skipped);
}

/// A history under construction.
pub(crate) struct HistoryBuilder(History);

impl HistoryBuilder {
    /// Starts with topic `t`, which has two partitions on three nodes. The history needs no minimum
    /// evidence and has no faults.
    pub(crate) fn new() -> Self {
        Self::unhealed().event(Event::Healed(Healed { at: Micros(0) }))
    }

    /// Like [`Self::new`], but each replica must keep this number of records and older ones may
    /// expire.
    pub(crate) fn keeping(keeps: Option<u64>) -> Self {
        let mut history = Self::new();
        history.0.header.minimum.keeps = keeps;
        history
    }

    /// Like [`Self::new`], but without the event that all faults are healed.
    pub(crate) fn unhealed() -> Self {
        let history = Self(History::new(header(MinimumEvidence {
            acks: 0,
            ..MinimumEvidence::acks_only()
        })));
        history.event(Event::Topic(Topic {
            at: Micros(0),
            name: String::from("t"),
            partitions: vec![NODES.into(), NODES.into()],
            moves: false,
        }))
    }

    pub(crate) fn event(mut self, event: Event) -> Self {
        self.0.push(event).expect("the event is valid");
        self
    }

    /// Adds an attempt of [`plain`] or [`idempotent`].
    pub(crate) fn send(self, attempt: ProduceAttempt) -> Self {
        self.event(Event::Produce(attempt))
    }

    /// Adds a record of a producer without idempotence, acked by node-1.
    pub(crate) fn acked(self, value: u64, offset: i64) -> Self {
        let at = 10 * value;
        self.send(plain(value, at, ProduceOutcome::Ok { base: offset }))
    }

    /// Adds a read of client 9.
    pub(crate) fn read(self, offset: i64, at: u64, records: &[(i64, u64)]) -> Self {
        let end = records.last().map_or(offset, |record| record.0 + 1);
        self.event(Event::Read(read(offset, at, end, records)))
    }

    /// Adds three equal replicas with these values from offset 0 on.
    pub(crate) fn copies(self, values: &[u64]) -> Self {
        let history = self.copy(1, values).copy(2, values);
        history.copy(3, values)
    }

    /// Adds the replica of one node.
    pub(crate) fn copy(self, node: u64, values: &[u64]) -> Self {
        self.event(Event::Replica(copy(node, values)))
    }

    /// Ends the history and returns the result of one invariant.
    pub(crate) fn result(self, invariant: Invariant) -> InvariantResult {
        let reported = self.finish();
        let report = check_history(&reported);
        let verdict = report.invariant(invariant);
        assert_eq!(
            verdict.result == InvariantResult::Failed,
            !verdict.anomalies.is_empty(),
            "a failed invariant has a violation"
        );
        verdict.result
    }

    /// Ends the history and returns the first violation of one invariant.
    pub(crate) fn violation(self, invariant: Invariant) -> Violation {
        check_history(&self.finish()).invariant(invariant).anomalies[0].clone()
    }

    /// Ends the history normally.
    pub(crate) fn finish(self) -> History {
        self.ended(EndReason::Complete)
    }

    /// Ends the history in this way.
    pub(crate) fn ended(self, how: EndReason) -> History {
        let at = Micros(1_000_000);
        self.event(Event::End(ScenarioEnd { at, how })).0
    }

    /// Returns the history without an end, as if its file was truncated.
    pub(crate) fn cut(self) -> History {
        self.0
    }
}

/// A record of client 1, which is not idempotent. It is sent at `at` to node-1, which answers 5 µs
/// later.
pub(crate) fn plain(value: u64, at: u64, outcome: ProduceOutcome) -> ProduceAttempt {
    ProduceAttempt {
        client: ClientId(1),
        number: at,
        connection: 1,
        identity: None,
        partition: HERE,
        values: ValueRange(ValueId(value), 1),
        intended: Micros(at),
        sent: Micros(at),
        answered: Micros(at + 5),
        broker: NodeId(1),
        outcome,
    }
}

/// Like [`plain`], but from an idempotent producer. The sequence number is the value's number.
pub(crate) fn idempotent(value: u64, at: u64, outcome: ProduceOutcome) -> ProduceAttempt {
    ProduceAttempt {
        identity: Some(BatchIdentity {
            producer: 7,
            epoch: 0,
            sequence: value as i32,
        }),
        ..plain(value, at, outcome)
    }
}

/// The outcome without a response.
pub(crate) fn lost() -> ProduceOutcome {
    ProduceOutcome::Unknown {
        code: None,
        why: String::from("time-out"),
    }
}

/// A read of client 9 from node-1, answered 5 µs later.
pub(crate) fn read(offset: i64, at: u64, high_watermark: i64, records: &[(i64, u64)]) -> Read {
    let mut fetched = Records::default();
    for (offset, value) in records {
        fetched.push(*offset, ValueId(*value));
    }
    Read {
        client: ClientId(9),
        assignment: AssignmentId::Own(0),
        partition: HERE,
        offset,
        sent: Micros(at),
        answered: Micros(at + 5),
        broker: NodeId(1),
        answer: ReadAnswer::Records {
            high_watermark,
            last_stable_lag: 0,
            log_start: 0,
            records: fetched,
        },
    }
}

/// Like [`read`], but with a single, unexpected record.
pub(crate) fn unexpected(offset: i64, at: u64, kind: UnexpectedKind) -> Read {
    let mut read = read(offset, at, offset + 1, &[]);
    if let ReadAnswer::Records { records, .. } = &mut read.answer {
        records.unexpected.push(UnexpectedRecord {
            offset,
            kind,
            hash: at,
        });
    }
    read
}

/// A replica with these values from offset 0 on, all in epoch 1.
pub(crate) fn copy(node: u64, values: &[u64]) -> ReplicaRead {
    let mut records = Records::default();
    records.push_epoch(0, 1);
    for (offset, value) in values.iter().enumerate() {
        records.push(offset as i64, ValueId(*value));
    }
    ReplicaRead {
        node: NodeId(node),
        partition: HERE,
        began: Micros(900_000),
        ended: Micros(900_010),
        log_start: 0,
        end: values.len() as i64,
        goal: values.len() as i64,
        hash: 0,
        unread: None,
        records,
    }
}

/// A commit of group `g` by client 9.
pub(crate) fn commit(offset: i64, at: u64, outcome: CommitOutcome) -> Event {
    Event::Commit(Commit {
        client: ClientId(9),
        group: Arc::from("g"),
        generation: 1,
        partition: HERE,
        offset,
        sent: Micros(at),
        answered: Micros(at + 5),
        broker: NodeId(1),
        outcome,
    })
}

/// The committed offset that a coordinator returns to group `g`.
pub(crate) fn committed(offset: Option<i64>, at: u64) -> Event {
    Event::Committed(CommittedOffset {
        client: ClientId(9),
        group: Arc::from("g"),
        partition: HERE,
        sent: Micros(at),
        answered: Micros(at + 5),
        broker: NodeId(1),
        offset,
    })
}

/// A read by a member of group `g`.
pub(crate) fn group_read(offset: i64, at: u64, records: &[(i64, u64)]) -> Event {
    let end = records.last().map_or(offset, |record| record.0 + 1);
    Event::Read(Read {
        assignment: AssignmentId::Group {
            group: Arc::from("g"),
            generation: 1,
        },
        ..read(offset, at, end, records)
    })
}

/// A Metadata response for topic `t`, with one leader for both partitions.
pub(crate) fn metadata(node: u64, leader: u64, epoch: i32) -> MetadataSeen {
    let partition = |partition| PartitionSeen {
        partition,
        leader: Some(NodeId(leader)),
        epoch,
        replicas: NODES.into(),
        isr: NODES.into(),
        error: 0,
    };
    MetadataSeen {
        at: Micros(950_000),
        node: NodeId(node),
        brokers: NODES.into(),
        topics: vec![TopicSeen {
            name: String::from("t"),
            error: 0,
            partitions: vec![partition(0), partition(1)],
        }],
    }
}

/// The beginning of a fault on one node.
pub(crate) fn fault(number: u32, kind: FaultKind, node: u64, at: Micros) -> Event {
    Event::FaultBegan(FaultBegan {
        at,
        fault: FaultNumber(number),
        kind,
        nodes: vec![NodeId(node)],
        edges: Vec::new(),
    })
}

pub(crate) fn exit(node: u64, expected: bool) -> Event {
    let status = String::from("killed by signal 9");
    Event::Node(NodeEvent {
        at: Micros(100),
        node: NodeId(node),
        change: NodeChange::Exited { status, expected },
    })
}

pub(crate) fn promise(found: ExpectationResult) -> Event {
    Event::Expectation(Expectation {
        began: None,
        at: Micros(100),
        what: String::from("exits within 5 s"),
        found,
    })
}

/// A final search that finds all records of a replica.
pub(crate) fn searched(copy: &ReplicaRead) -> SearchRead {
    SearchRead {
        node: copy.node,
        partition: copy.partition,
        sent: copy.began,
        answered: copy.ended,
        goal: Some(copy.goal),
        unread: None,
        hits: Records {
            epochs: Vec::new(),
            ..copy.records.clone()
        },
    }
}

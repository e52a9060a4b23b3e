//! `verdict FILE` checks a recorded history, and names the problem in a damaged one.

use std::fs;
use std::path::PathBuf;

use chronik_model::{Engine, NodeId};
use chronik_scenarios::history::{
    self, ClientId, ClientSpan, EndReason, Event, Expectation, ExpectationResult, Header, Healed,
    LoadClient, MetadataSeen, Micros, MinimumEvidence, NodeChange, NodeEvent, PartitionSeen,
    ProduceAttempt, ProduceOutcome, Read, ReadAnswer, Recording, Records, ReplicaRead, ScenarioEnd,
    Topic, TopicPartition, TopicSeen, VERSION, ValueId, ValueRange,
};
use chronik_scenarios::runner::Target;
use chronik_scenarios::{Invariant, catalog};

use crate::support::cluster::NODES;
use crate::support::command::CommandResult;
use crate::support::user::User;

const PLACE: TopicPartition = TopicPartition(0, 0);
const RECORDS: u32 = 600;

fn header() -> Header {
    Header {
        engine: None,
        untested: Vec::new(),
        limits: catalog::topic_replication::SCENARIO
            .gap_limits(&Engine::Own, std::time::Duration::ZERO),
        version: VERSION,
        scenario: String::from("topic-replication"),
        seed: 7,
        run: 1,
        target: String::from("by hand"),
        repeat: String::from("chronik-dev scenario topic-replication --seed 7"),
        nodes: NODES.into(),
        settings: Vec::new(),
        skipped: catalog::topic_replication::SCENARIO.inapplicable_invariants(&Target::Fresh(3), 3),
        minimum: MinimumEvidence::acks_only(),
    }
}

fn records(count: u32) -> Records {
    let mut records = Records::default();
    records.push_epoch(0, 1);
    for offset in 0..count {
        records.push(i64::from(offset), ValueId(u64::from(offset)));
    }
    records
}

fn load() -> Vec<Event> {
    vec![
        Event::Topic(Topic {
            at: Micros(1),
            name: String::from("t"),
            partitions: vec![NODES.into()],
            moves: false,
        }),
        Event::Produce(ProduceAttempt {
            client: ClientId(1),
            number: 0,
            connection: 0,
            identity: None,
            partition: PLACE,
            values: ValueRange(ValueId(0), RECORDS),
            intended: Micros(10),
            sent: Micros(10),
            answered: Micros(20),
            broker: NodeId(1),
            outcome: ProduceOutcome::Ok { base: 0 },
        }),
        Event::Read(Read {
            client: ClientId(2),
            assignment: history::AssignmentId::Own(0),
            partition: PLACE,
            offset: 0,
            sent: Micros(30),
            answered: Micros(40),
            broker: NodeId(1),
            answer: ReadAnswer::Records {
                high_watermark: i64::from(RECORDS),
                last_stable_lag: 0,
                log_start: 0,
                records: records(RECORDS),
            },
        }),
        Event::ClientSpan(ClientSpan {
            client: LoadClient::Consumer(ClientId(2)),
            partition: PLACE,
            began: Micros(10),
            ended: Micros(40),
        }),
        Event::Expectation(Expectation {
            at: Micros(40),
            began: None,
            what: String::from("every record is acked or rejected"),
            found: ExpectationResult::Satisfied,
        }),
    ]
}

/// The events of one node: its state, its copy of `held` records and its metadata.
fn node(node: NodeId, held: u32) -> [Event; 3] {
    let change = NodeChange::Ready;
    [
        Event::Node(NodeEvent {
            at: Micros(2),
            node,
            change,
        }),
        Event::Replica(ReplicaRead {
            node,
            partition: PLACE,
            began: Micros(50),
            ended: Micros(60),
            log_start: 0,
            end: i64::from(held),
            goal: i64::from(held),
            hash: 0,
            unread: None,
            records: records(held),
        }),
        Event::Metadata(MetadataSeen {
            at: Micros(70),
            node,
            brokers: NODES.into(),
            topics: vec![TopicSeen {
                name: String::from("t"),
                error: 0,
                partitions: vec![PartitionSeen {
                    partition: 0,
                    leader: Some(NodeId(1)),
                    epoch: 1,
                    replicas: NODES.into(),
                    isr: NODES.into(),
                    error: 0,
                }],
            }],
        }),
    ]
}

/// A history in which the last node has only `held_by_the_last` records.
fn stored(held_by_the_last: u32) -> Vec<u8> {
    let mut file = Vec::new();
    let mut recording = Recording::new(&mut file, header()).unwrap();
    let held = [RECORDS, RECORDS, held_by_the_last];
    let nodes = NODES
        .into_iter()
        .zip(held)
        .flat_map(|(id, held)| node(id, held));
    let healed = Event::Healed(Healed { at: Micros(45) });
    let end = Event::End(ScenarioEnd {
        at: Micros(80),
        how: EndReason::Complete,
    });
    for event in load().into_iter().chain([healed]).chain(nodes).chain([end]) {
        recording.record(event).unwrap();
    }
    recording.finish().unwrap();
    file
}

async fn verify(bytes: &[u8]) -> CommandResult {
    let user = User::new();
    let path: PathBuf = user.path("history.jsonl");
    fs::write(&path, bytes).unwrap();
    user.call(&["verdict", path.to_str().unwrap()]).await
}

#[tokio::test]
async fn the_verify_command_accepts_a_recorded_run_without_violations() {
    let data = verify(&stored(RECORDS)).await.data();
    assert_eq!(data["verdict"], "pass", "{data:#}");
    assert_eq!(data["seed"], 7);
    assert_eq!(data["counts"]["acked"], RECORDS);
    assert_eq!(data["counts"]["read"], RECORDS);
    assert_eq!(data["counts"]["lost"], 0);
    assert_eq!(
        data["invariants"].as_array().unwrap().len(),
        Invariant::ALL.len()
    );
    assert_eq!(data["invariants"][0]["invariant"], "acked-is-durable");
    assert_eq!(data["invariants"][0]["result"], "passed");
    assert_eq!(data["invariants"][7]["result"], "not-applicable");
}

#[tokio::test]
async fn the_verify_command_fails_and_prints_evidence_if_a_recorded_run_lost_a_record() {
    let ran = verify(&stored(RECORDS - 1)).await;
    assert_eq!(ran.code, Some(1), "{ran}");
    assert_eq!(ran.envelope["status"], "error", "{ran}");
    assert_eq!(ran.error_code(), "LAW_BROKEN", "{ran}");
    let details = &ran.envelope["error"]["details"];
    assert_eq!(details["broken"][0], "acked-is-durable", "{ran}");
    let data = &ran.envelope["data"];
    assert_eq!(data["verdict"], "fail", "{ran}");
    assert_eq!(data["counts"]["lost"], 1, "{ran}");
    let anomaly = &data["anomalies"][0];
    let what = anomaly["what"].as_str().unwrap();
    assert!(what.contains("is not on node-3 at the end"), "{ran}");
    assert_eq!(
        anomaly["repeat"],
        "chronik-dev scenario topic-replication --seed 7"
    );
    assert!(!anomaly["evidence"].as_array().unwrap().is_empty(), "{ran}");
}

#[tokio::test]
async fn the_verify_command_is_unknown_if_the_history_file_lacks_its_last_line() {
    let file = String::from_utf8(stored(RECORDS)).unwrap();
    let cut = file.trim_end().rsplit_once('\n').unwrap().0.to_owned() + "\n";
    let ran = verify(cut.as_bytes()).await;
    assert_eq!(ran.code, Some(7), "{ran}");
    assert_eq!(ran.envelope["status"], "error", "{ran}");
    assert_eq!(ran.error_code(), "UNKNOWN", "{ran}");
    assert_eq!(ran.envelope["data"]["verdict"], "unknown", "{ran}");
}

/// The history of a killed scenario ends early, when nodes may still have different states.
#[tokio::test]
async fn the_verify_command_reports_a_truncated_history_as_unknown() {
    let file = String::from_utf8(stored(RECORDS - 1)).unwrap();
    let is_last_word =
        |line: &&str| line.starts_with("{\"closed\"") || line.starts_with("{\"end\"");
    let lines: Vec<&str> = file.lines().filter(|line| !is_last_word(line)).collect();
    let told = |line: &str| {
        let third = line.starts_with("{\"metadata\"") && line.contains("\"node\":3");
        let line = line.replace("\"epoch\":1", "\"epoch\":2");
        third.then_some(line)
    };
    let last = lines.iter().find_map(|line| told(line)).unwrap();
    let kept: Vec<&str> = lines
        .iter()
        .filter(|line| {
            let compares = line.starts_with("{\"healed\"") || line.starts_with("{\"replica\"");
            !compares
        })
        .copied()
        .chain([last.as_str()])
        .collect();
    let cut = kept.join("\n") + "\n";
    let ran = verify(cut.as_bytes()).await;
    assert_eq!((ran.code, ran.error_code()), (Some(7), "UNKNOWN"), "{ran}");
    let invariants = ran.envelope["data"]["invariants"].as_array().unwrap();
    for invariant in ["metadata-agrees", "replicas-converge"] {
        let verdict = invariants
            .iter()
            .find(|verdict| verdict["invariant"] == invariant)
            .unwrap();
        assert_eq!(verdict["result"], "unknown", "{ran}");
    }
}

#[tokio::test]
async fn verify_rejects_an_invalid_or_missing_history_file_with_the_reason() {
    let file = String::from_utf8(stored(RECORDS)).unwrap();
    let cases = [
        (file[..file.len() - 10].to_owned(), "is incomplete"),
        (
            file.replace("\"base\":0", "\"base\":5"),
            "damaged or edited",
        ),
        (
            file.replace("\"produce\"", "\"prduce\""),
            "line 3 is not an event",
        ),
        (
            file.replace("\"version\":1", "\"version\":9"),
            "format version 9",
        ),
        (String::new(), "the file is empty"),
    ];
    for (bytes, said) in cases {
        let ran = verify(bytes.as_bytes()).await;
        assert_eq!(ran.code, Some(5), "{ran}");
        assert_eq!(ran.error_code(), "BAD_HISTORY", "{ran}");
        let message = ran.envelope["error"]["message"].as_str().unwrap();
        assert!(
            message.contains("history.jsonl") && message.contains(said),
            "{ran}"
        );
    }
    let user = User::new();
    let ran = user.call(&["verdict", "/nowhere/history.jsonl"]).await;
    assert_eq!(
        (ran.code, ran.error_code()),
        (Some(5), "NO_HISTORY"),
        "{ran}"
    );
}

#[tokio::test]
async fn the_verify_command_refuses_a_history_of_an_older_format() {
    let ran = verify(include_bytes!("../corpus/older-history.jsonl")).await;
    assert_eq!(ran.code, Some(5), "{ran}");
    assert!(ran.to_string().contains("of this version"), "{ran}");
}

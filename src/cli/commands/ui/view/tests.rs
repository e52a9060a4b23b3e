//! Snapshots of each state in two sizes, and a test that no size causes a panic.

use std::collections::BTreeMap;

use chronik_model::{NodeId, NodeStatus, PartitionStatus, ReplicaRole};
use chronik_supervisor::{
    ActiveFault, ClusterEvent, ClusterState, ClusterStatus, CompletedPhase, ControlError,
    ControlErrorCode, Fault, FaultId, LinkFault, NodeState, ProcessExit, ProcessFault, StartPhase,
};
use crossterm::event::KeyCode;
use insta::assert_snapshot;
use ratatui::Terminal;
use ratatui::backend::TestBackend;

use super::{Theme, draw};
use crate::cli::commands::logs::Line;
use crate::cli::commands::ui::model::fixture::{
    cluster, linked, node, partition, press, press_char,
};
use crate::cli::commands::ui::model::{
    CommandStatus, LastCommand, Message, Model, Ownership, ProcessUsage, StatusSample, TestLoad,
};

const SMALL: (u16, u16) = (80, 24);
const LARGE: (u16, u16) = (120, 40);

fn picture(model: &Model, size: (u16, u16)) -> String {
    let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
    terminal
        .draw(|frame| draw(model, Theme::Plain, frame))
        .unwrap();
    terminal.backend().to_string()
}

/// The replicas on one node. Each node leads one partition of `orders`.
fn replicas(id: u64, high: i64, isr: &[u64]) -> Vec<PartitionStatus> {
    let replica = |(topic, index, leader): (&str, u32, u64)| PartitionStatus {
        role: if leader == id {
            ReplicaRole::Leader
        } else {
            ReplicaRole::Follower
        },
        isr: isr.iter().copied().map(NodeId).collect(),
        ..partition(topic, index, leader, high)
    };
    let all = [
        ("orders", 0, 1),
        ("orders", 1, 2),
        ("orders", 2, 3),
        ("__consumer_offsets", 0, 1),
    ];
    all.into_iter().map(replica).collect()
}

fn node_status(id: u64, high: i64, with: &[u64]) -> NodeStatus {
    let mut isr = vec![id];
    isr.extend(with);
    linked(node(id, replicas(id, high, &isr)), with)
}

fn sample(seen: Vec<NodeStatus>) -> Message {
    let silent = 3 - seen.len();
    Message::Sample(StatusSample {
        spans: 1,
        seen,
        silent,
    })
}

fn whole(high: i64) -> Message {
    sample(vec![
        node_status(1, high, &[2, 3]),
        node_status(2, high, &[1, 3]),
        node_status(3, high, &[1, 2]),
    ])
}

fn event(model: &mut Model, event: ClusterEvent) {
    let at = String::from("12:00:01");
    let event = Box::new(event);
    model.apply(Message::Event { at, event });
}

fn status(model: &mut Model, status: ClusterStatus) {
    model.apply(Message::Status(Box::new(status)));
}

/// A ready cluster with a steady flow of records. Also returns the last high watermark.
fn ready() -> (Model, i64) {
    let mut model = Model::new(String::from("dev"), Ownership::Theirs);
    status(&mut model, cluster());
    let mut high = 1_000;
    for number in 0..60 {
        high += 8 + number % 5;
        model.apply(whole(high));
    }
    let usage = |cpu, memory| ProcessUsage {
        cpu: Some(cpu),
        memory,
    };
    let all = [(1, usage(12, 21)), (2, usage(4, 19)), (3, usage(3, 19))];
    let all = all.map(|(id, usage)| (NodeId(id), usage));
    model.apply(Message::Usage(BTreeMap::from(all)));
    event(
        &mut model,
        ClusterEvent::LeaderChanged {
            leader: Some(NodeId(1)),
            term: 1,
        },
    );
    event(&mut model, ClusterEvent::NodeReady { node: NodeId(3) });
    let stamped = |second: u32, text: &str| format!("2026-01-31T12:00:{second:02}.123456Z {text}");
    model.apply(Message::Log(vec![
        Line::new(NodeId(1), &stamped(1, " INFO metadata: leads"), ""),
        Line::new(NodeId(2), &stamped(2, " WARN link: lost"), ""),
        Line::new(NodeId(3), &stamped(3, "ERROR a\u{1b}[2Jb\t日本語"), ""),
    ]));
    (model, high)
}

fn starting() -> Model {
    let mut model = Model::new(String::from("dev"), Ownership::Ours);
    let mut early = cluster();
    early.state = ClusterState::Starting;
    early.leader = None;
    early.took_ms = None;
    early.phases = [(StartPhase::Prepared, 12.0), (StartPhase::Spawned, 20.5)]
        .map(|(name, ms)| CompletedPhase { name, ms })
        .to_vec();
    for node in &mut early.nodes {
        node.state = NodeState::Starting;
        node.role = None;
        node.load = None;
        node.term = None;
        node.applied = None;
        node.waiting_for = Some("node-1 (1/2 peers reached)".into());
    }
    status(&mut model, early);
    event(
        &mut model,
        ClusterEvent::NodeSpawned {
            node: NodeId(1),
            pid: 4_001,
        },
    );
    model
}

fn killed() -> Model {
    let (mut model, mut high) = ready();
    let mut degraded = cluster();
    degraded.state = ClusterState::Degraded;
    degraded.leader = Some("node-1".into());
    let dead = &mut degraded.nodes[1];
    dead.state = NodeState::Exited;
    dead.pid = None;
    dead.role = None;
    dead.load = None;
    dead.exit = Some("killed by SIGKILL".into());
    degraded.faults.push(ActiveFault::new(
        FaultId(1),
        Fault::Process(NodeId(2), ProcessFault::Kill),
        None,
    ));
    press(&mut model, KeyCode::Down);
    status(&mut model, degraded);
    let survivors = |high| sample(vec![node_status(1, high, &[3]), node_status(3, high, &[1])]);
    for _ in 0..6 {
        model.apply(survivors(high));
    }
    for _ in 0..8 {
        high += 9;
        model.apply(survivors(high));
    }
    event(
        &mut model,
        ClusterEvent::NodeExited {
            node: NodeId(2),
            exit: ProcessExit::Signal(9),
            unasked: false,
        },
    );
    model.apply(Message::CommandEnded {
        at: String::from("12:00:01"),
        command: LastCommand {
            command: String::from("chronik-dev kill 2"),
            status: CommandStatus::Done(String::from("killed node-2 in 3.2 ms")),
        },
    });
    model
}

fn partitioned() -> Model {
    let (mut model, mut high) = ready();
    let mut parted = cluster();
    parted.state = ClusterState::Degraded;
    parted.nodes[2].waiting_for = Some("a majority: hears 0 of 2 peers".into());
    let groups = vec![[NodeId(3)].into(), [NodeId(1), NodeId(2)].into()];
    let mut fault = ActiveFault::new(FaultId(1), Fault::Link(LinkFault::Partition(groups)), None);
    fault.ends_in_ms = Some(12_400.0);
    parted.faults.push(fault);
    status(&mut model, parted);
    for _ in 0..8 {
        high += 9;
        let mut alone = node_status(3, high - 90, &[]);
        alone.partitions.iter_mut().for_each(|own| own.term = 0);
        model.apply(sample(vec![
            node_status(1, high, &[2]),
            node_status(2, high, &[1]),
            alone,
        ]));
    }
    let faults = vec![String::from("partition node-3 | node-1,node-2")];
    event(&mut model, ClusterEvent::FaultsChanged { faults });
    model
}

fn gone() -> Model {
    let (mut model, _) = ready();
    event(&mut model, ClusterEvent::Stopped);
    let trouble = ControlError::new(ControlErrorCode::NotRunning, "cluster dev is not running");
    model.apply(Message::Lost(Box::new(trouble)));
    model
}

fn helped() -> Model {
    let (mut model, _) = ready();
    press_char(&mut model, '?');
    model
}

fn choosing() -> Model {
    let (mut model, _) = ready();
    press_char(&mut model, 'x');
    press(&mut model, KeyCode::Down);
    model
}

fn leaving() -> Model {
    let mut model = starting();
    press_char(&mut model, 'q');
    model
}

fn filtering() -> Model {
    let (mut model, _) = ready();
    model.apply(Message::Load(TestLoad::On));
    model.apply(Message::Scenario(Some(String::from(
        "leader-failover: acks, 1.2 s, 431 acked",
    ))));
    for key in "/err".chars() {
        press_char(&mut model, key);
    }
    model
}

/// Thirty nodes and two hundred partitions, one of them without a leader.
fn crowd() -> Model {
    let mut model = Model::new(String::from("crowd"), Ownership::Theirs);
    let mut many = cluster();
    many.nodes = (0..30)
        .map(|place| {
            let mut node = cluster().nodes[place % 3].clone();
            node.id = NodeId(place as u64 + 1);
            node.name = node.id.to_string();
            node
        })
        .collect();
    status(&mut model, many);
    let replica = |index| {
        let mut replica = partition("a-topic-with-a-long-name-日本語", index, 1, 1_234_567_890);
        if index == 0 {
            replica.leader = None;
        }
        replica
    };
    model.apply(sample(vec![node(1, (0..200).map(replica).collect())]));
    for _ in 0..25 {
        press(&mut model, KeyCode::Down);
    }
    model
}

#[test]
fn each_dashboard_state_matches_its_snapshot() {
    let states = [
        ("starting", starting()),
        ("ready", ready().0),
        ("killed", killed()),
        ("partitioned", partitioned()),
        ("gone", gone()),
        ("help", helped()),
        ("scenarios", choosing()),
        ("leaving", leaving()),
        ("filtering", filtering()),
        ("crowd", crowd()),
    ];
    for (name, model) in states {
        assert_snapshot!(format!("{name}_80x24"), picture(&model, SMALL));
        assert_snapshot!(format!("{name}_120x40"), picture(&model, LARGE));
    }
}

#[test]
fn the_quit_prompt_says_whether_data_is_kept() {
    let mut model = leaving();
    assert!(picture(&model, SMALL).contains("its data stays"));
    let mut ephemeral = cluster();
    ephemeral.ephemeral = true;
    status(&mut model, ephemeral);
    assert!(picture(&model, SMALL).contains("its data is removed"));
}

#[test]
fn drawing_never_panics_at_any_terminal_size() {
    for model in [killed(), gone(), helped(), choosing(), leaving(), crowd()] {
        for width in [1, 2, 13, 37, 60, 61, 200] {
            for height in [1, 2, 3, 5, 8, 13, 24, 70] {
                picture(&model, (width, height));
            }
        }
    }
}

#[test]
fn the_dashboard_shows_node_states_and_roles_in_a_60_column_terminal() {
    let picture = picture(&killed(), (60, 24));
    for word in ["node-2", "○ exited", "★ controller", "kill 2", "degraded"] {
        assert!(picture.contains(word), "{word} is not in\n{picture}");
    }
}

#[test]
fn the_dashboard_shows_the_number_of_each_partition_and_whole_figures_at_any_width() {
    let mut model = ready().0;
    let mut long = node_status(1, 0, &[2, 3]);
    long.partitions = [0, 1, 12]
        .map(|index| partition("shop.orders.created.by-customer.v2", index, 1, 0))
        .into();
    model.apply(sample(vec![long]));
    let mut busy = cluster();
    busy.nodes[0].term = Some(1_234_567);
    status(&mut model, busy);
    for width in [60, 80, 100, 120] {
        let picture = picture(&model, (width, 40));
        for text in ["v2/0 ", "v2/1 ", "v2/12 ", " 1234567 "] {
            assert!(picture.contains(text), "{text} is not in\n{picture}");
        }
    }
    for width in [80, 100] {
        let picture = picture(&ready().0, (width, 40));
        assert!(picture.contains("__consumer_offsets/0 "), "{picture}");
    }
}

#[test]
fn control_characters_in_the_log_pane_are_escaped() {
    let picture = picture(&ready().0, LARGE);
    assert!(picture.contains("a\\u{1b}[2Jb"));
    assert!(!picture.contains('\u{1b}'));
}

#[test]
fn the_dashboard_draws_crosses_in_the_ack_chart_during_an_outage() {
    let picture = picture(&killed(), LARGE);
    let crosses = picture
        .lines()
        .skip_while(|line| !line.contains("acks per 100 ms"))
        .take(6)
        .map(|line| line.matches("×××").count());
    assert!(crosses.sum::<usize>() >= 5, "{picture}");
}

#[test]
fn the_dashboard_shows_the_same_text_with_and_without_color() {
    let mut terminal = Terminal::new(TestBackend::new(LARGE.0, LARGE.1)).unwrap();
    let model = killed();
    let plain = picture(&model, LARGE);
    terminal
        .draw(|frame| draw(&model, Theme::Colored, frame))
        .unwrap();
    assert_eq!(terminal.backend().to_string(), plain);
}

//! Tests how the model handles messages, and when it asks for a redraw.

use chronik_supervisor::{ControlErrorCode, NodeState};

use super::fixture::{cluster, node, partition};
use super::*;

fn met(ownership: Ownership) -> Model {
    let mut model = Model::new(String::from("dev"), ownership);
    model.apply(Message::Status(Box::new(cluster())));
    assert!(model.take_changed());
    model
}

fn sample(high: i64) -> Message {
    Message::Sample(StatusSample {
        spans: 1,
        seen: vec![node(1, vec![partition("t", 0, 1, high)])],
        silent: 2,
    })
}

#[test]
fn the_dashboard_does_not_redraw_if_its_state_is_unchanged() {
    let mut model = met(Ownership::Theirs);
    model.apply(sample(7));
    assert!(model.take_changed());
    for second in 0..30 {
        let mut status = cluster();
        for load in status
            .nodes
            .iter_mut()
            .filter_map(|node| node.load.as_mut())
        {
            load.uptime_ms = 1_000 * second;
        }
        model.apply(Message::Status(Box::new(status)));
        model.apply(sample(7));
        model.apply(Message::Usage(BTreeMap::new()));
        model.apply(Message::Log(Vec::new()));
        assert!(!model.take_changed());
    }
}

#[test]
fn the_partition_table_shows_the_replicas_of_an_unresponsive_node_as_silent() {
    let mut model = met(Ownership::Theirs);
    model.apply(sample(7));
    assert_eq!(model.rows[0].cells[0], ReplicaCell::Leader);
    for _ in 0..SILENT_AFTER {
        model.apply(Message::Sample(StatusSample {
            spans: 1,
            seen: vec![node(2, vec![partition("t", 0, 1, 7)])],
            silent: 2,
        }));
    }
    assert_eq!(model.rows[0].cells[0], ReplicaCell::Silent);
}

#[test]
fn the_dashboard_removes_the_partition_rows_reported_by_a_node_when_it_exits() {
    let mut model = met(Ownership::Theirs);
    model.apply(sample(7));
    let mut status = cluster();
    status.nodes[0].state = NodeState::Exited;
    status.nodes[0].pid = None;
    model.apply(Message::Status(Box::new(status)));
    assert_eq!(model.rows, []);
}

#[test]
fn the_dashboard_clears_its_data_while_it_is_disconnected_from_the_cluster() {
    let mut model = met(Ownership::Theirs);
    model.apply(sample(7));
    model.selected = 2;
    let error = ControlError::new(ControlErrorCode::NotRunning, "cluster dev is not running");
    model.apply(Message::Lost(Box::new(error.clone())));
    assert!(model.take_changed());
    assert!(model.rows.is_empty() && model.selected_node().is_none());
    model.apply(Message::Lost(Box::new(error)));
    assert!(!model.take_changed(), "still gone is no news");
    let mut smaller = cluster();
    smaller.nodes.truncate(1);
    model.apply(Message::Status(Box::new(smaller)));
    assert_eq!(model.selected_node().unwrap().id, NodeId(1));
}

#[test]
fn the_dashboard_shows_connecting_while_a_new_cluster_is_being_launched() {
    let mut model = Model::new(String::from("dev"), Ownership::Ours);
    let error = ControlError::new(ControlErrorCode::NoCluster, "there is no cluster dev");
    model.apply(Message::Lost(Box::new(error)));
    assert_eq!(model.connection, ClusterConnection::Connecting);
}

#[test]
fn the_dashboard_keeps_only_a_fixed_number_of_cluster_events() {
    let mut model = met(Ownership::Theirs);
    for _ in 0..EVENTS + 5 {
        let event = Box::new(ClusterEvent::Stopped);
        let at = String::from("12:00:00");
        model.apply(Message::Event { at, event });
    }
    assert_eq!(model.events.len(), EVENTS);
}

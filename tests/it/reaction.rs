//! Each selector works in each fault command, and the command returns when the cluster has reacted.
//!
//! These tests do not poll: the state right after a command is what they check.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf, NewTopic};
use chronik_model::NodeId;

use crate::produce;
use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::user::User;
use crate::support::wait::until;

const ROLES: [&str; 4] = [
    "controller",
    "leader:orders/1",
    "coordinator:billing",
    "txn-coordinator:pay",
];
const NOT_CONTROLLER: i16 = 41;
const REQUEST_TIMED_OUT: i16 = 7;
/// Longer than a node waits once it is cut off.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(2);

/// The node that has `role` according to `witness`, which is asked once.
async fn holder(cluster: &Cluster, role: &str, witness: NodeId) -> Option<NodeId> {
    let coordinator = async |key_type, key| {
        let admin = Admin::connect(&cluster.kafka(witness), SOON).await.ok()?;
        Some(admin.find_coordinator(key_type, key).await.ok()?.node)
    };
    match role.split_once(':') {
        None => cluster.node_status(witness).await.ok()?.metadata.leader,
        Some(("coordinator", group)) => coordinator(CoordinatorOf::Group, group).await,
        Some(("txn-coordinator", id)) => coordinator(CoordinatorOf::TransactionalId, id).await,
        Some(_) => cluster.view(witness).await.ok()?.leader("orders", 1),
    }
}

/// Runs `command` on each of `roles`. It must hit that role's node, and return when another node has the role.
async fn moves_each_role(command: &str, roles: &[&str]) {
    let settings = ["auto.leader.rebalance.enable=false"];
    let cluster = Cluster::up_with(Data::Ephemeral, &settings).await;
    cluster.create_topic("orders", 3).await;
    for role in roles {
        let known = async || {
            holder(&cluster, role, NODES[0])
                .await
                .ok_or(format!("no {role}"))
        };
        let old = until("a node has the role", known).await;
        let command = command.replace("SEL", role);
        cluster.run(&command).await;
        let fault = cluster.status().await.faults.remove(0).text;
        assert_eq!(
            fault.split(' ').nth(1),
            Some(&*old.to_string()),
            "{command}"
        );
        let mut named = Vec::new();
        for witness in others(old) {
            named.extend(holder(&cluster, role, witness).await);
        }
        assert!(
            !named.is_empty() && !named.contains(&old),
            "{command}: {named:?}"
        );
        cluster.run("heal").await;
        assert_eq!(cluster.status().await.ready_nodes(), 3, "{command}");
        cluster.in_sync("orders").await;
    }
}

#[tokio::test]
async fn kill_returns_when_another_node_has_the_selected_role() {
    moves_each_role("kill SEL", &ROLES).await;
}

#[tokio::test]
async fn pause_returns_when_another_node_has_the_selected_role() {
    moves_each_role("pause SEL", &ROLES).await;
}

#[tokio::test]
async fn net_partition_returns_when_another_node_has_the_selected_role() {
    moves_each_role("net partition SEL", &ROLES).await;
}

#[tokio::test]
async fn net_cut_returns_when_another_node_has_the_selected_role() {
    moves_each_role("net cut SEL all", &ROLES).await;
}

#[tokio::test]
async fn disk_fill_returns_when_another_node_has_the_selected_role() {
    // The controller needs no space for records, and stays.
    moves_each_role("disk fill SEL", &ROLES[1..]).await;
}

#[tokio::test]
async fn the_unnamed_nodes_serve_clients_right_after_the_isolation_of_a_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let old = cluster.leader("orders", 0).await;
    cluster.run("net partition leader:orders/0").await;
    let status = cluster.status().await;
    let ready = status.nodes.iter().filter(|node| node.is_ready());
    assert_eq!(ready.map(|node| node.id).collect::<Vec<_>>(), others(old));
    let view = cluster.view(others(old)[0]).await.unwrap();
    let new = cluster.kafka(view.leader("orders", 0).unwrap());
    assert_eq!(
        produce::one(&new, ("orders", 0), b"first", SOON).await,
        Ok(0)
    );
    cluster.run("topic create invoices").await;
}

#[tokio::test]
async fn net_cut_returns_when_the_controller_has_moved_to_the_node_that_reaches_both_ends() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let old = holder(&cluster, "controller", NODES[0]).await.unwrap();
    cluster.run("net cut controller follower").await;
    let status = cluster.status().await;
    assert_eq!(status.leader, Some(others(old)[0].to_string()));
    assert_eq!(status.ready_nodes(), 3);
}

#[test]
fn a_fault_command_warns_if_the_cluster_cannot_react() {
    let user = User::new();
    user.up(&[]);
    user.script("chronik-dev topic create lone --replication-factor 1");
    let vacant = "no node can become the leader of lone/0";
    for (command, warning) in [
        ("net partition 1 2", "no majority of the nodes"),
        ("pause majority", "no majority of the nodes"),
        ("net partition leader:lone/0", vacant),
        ("kill leader:lone/0", vacant),
        ("disk fill leader:lone/0", vacant),
    ] {
        user.expect(&format!("chronik-dev {command}"), 0, warning);
        let (_, healed) = user.json(&["heal"]);
        assert_eq!(healed["warnings"], serde_json::json!([]), "{command}");
    }
}

#[test]
fn a_disk_fault_hits_each_selected_node_to_which_it_applies() {
    let user = User::new();
    user.up(&["--ephemeral"]);
    user.ok(&["kill", "2"]);
    user.expect("chronik-dev disk lose any", 0, "disk-loss node-2");
    let slowed = user.data(&["disk", "slow", "all", "1ms"]);
    assert_eq!(slowed["fault_ids"], serde_json::json!([3, 4]));
    user.expect("chronik-dev status", 0, "fault 4: disk-slow node-3 1ms");
}

#[tokio::test]
async fn a_node_that_is_cut_off_refuses_a_new_topic_before_the_timeout_of_its_client() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let alone = holder(&cluster, "controller", NODES[0]).await.unwrap();
    let admin = Admin::connect(&cluster.kafka(alone), CLIENT_TIMEOUT)
        .await
        .unwrap();
    let create = async |name: &str| {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            replication_factor: None,
            configs: Vec::new(),
        };
        let created = tokio::time::timeout(CLIENT_TIMEOUT / 4, admin.create_topic(topic)).await;
        let error = created.expect("the node does not wait").unwrap_err();
        error.code().unwrap().0
    };
    cluster.isolate(alone).await;
    // The first request may reach the log before the node notices the fault. Its outcome is then unknown.
    assert!([REQUEST_TIMED_OUT, NOT_CONTROLLER].contains(&create("first").await));
    assert_eq!(create("second").await, NOT_CONTROLLER);
}

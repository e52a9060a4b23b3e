//! Checks that clients can observe the effect of each planted bug.
//!
//! Each test has its own cluster. All other tests run without a bug, so they show that no bug is
//! active by default.

mod acks;
mod logs;
mod reads;

use std::future::Future;

use chronik_client::admin::Admin;
use chronik_model::{Bug, NodeId};
use chronik_scenarios::checker::CheckReport;
use chronik_scenarios::workload::LoadProfile;

use crate::support::cluster::{Cluster, Data, SOON, others};
use crate::support::load::Loaded;
use crate::support::user::User;

const ORDERS: (&str, u32) = ("orders", 0);

async fn infested(bug: &str) -> Cluster {
    Cluster::up_with(Data::Ephemeral, &[&format!("bug={bug}")]).await
}

/// Runs a scenario's whole load on `orders` during `action`, and checks the logs.
async fn check_during(cluster: &Cluster, action: impl Future<Output = ()>) -> CheckReport {
    let orders = Loaded::create(cluster, "orders", 1).await;
    let mut orders = orders.by(&[LoadProfile::FullLoad]);
    Box::pin(orders.during(action)).await;
    orders.check().await
}

/// Isolates the leader of `orders/0` until the other nodes have a new leader, then heals the
/// network.
async fn isolate_leader(cluster: &Cluster) {
    let alone = cluster.leader("orders", 0).await;
    let majority = others(alone);
    let groups = format!("{alone} {},{}", majority[0], majority[1]);
    cluster.run(&format!("net partition {groups}")).await;
    cluster
        .leader_other_than(Some(alone), ORDERS, &majority)
        .await;
    cluster.run("heal").await;
    cluster.healed().await;
    cluster.in_sync("orders").await;
}

/// Runs `verb` on the leader of `orders/0`, waits for a new leader and starts the old one again.
async fn replace_leader(cluster: &Cluster, verb: &str) {
    let old = cluster.leader("orders", 0).await;
    cluster.run(&format!("{verb} {old}")).await;
    cluster
        .leader_other_than(Some(old), ORDERS, &others(old))
        .await;
    cluster.run(&format!("start {old}")).await;
    cluster.in_sync("orders").await;
}

async fn ask(cluster: &Cluster, node: NodeId) -> Result<Admin, String> {
    let admin = Admin::connect(&cluster.kafka(node), SOON).await;
    admin.map_err(|error| error.to_string())
}

#[tokio::test]
async fn an_unknown_bug_name_is_a_usage_error_that_lists_all_bugs() {
    let words = ["up", "-d", "--ephemeral", "--set", "bug=no-such-bug"];
    let ran = User::new().call(&words).await;
    assert_eq!(ran.code, Some(2), "{ran}");
    let said = ran.envelope["error"].to_string();
    for name in Bug::names() {
        assert!(said.contains(&name), "{name} is not named: {ran}");
    }
}

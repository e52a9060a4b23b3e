//! The leader epoch rises after a loss of records, also if only the lost disks knew the last one (KIP-320).

use std::fs;

use chronik_client::admin::{self, PartitionView};
use chronik_model::NodeId;
use serde_json::Value;

use crate::produce;
use crate::support::cluster::{SOON, broker_at, others};
use crate::support::user::User;
use crate::support::wait::until;

/// A cluster with one partition.
struct Orders {
    user: User,
    status: Value,
}

impl Orders {
    fn create(nodes: u16, replicas: u16) -> Self {
        let user = User::new();
        let status = user.up(&["--nodes", &nodes.to_string()]);
        let orders = Self { user, status };
        orders.run(&format!(
            "topic create orders --partitions 1 --replication-factor {replicas}"
        ));
        orders
    }

    fn run(&self, command: &str) {
        self.user.ok(&command.split(' ').collect::<Vec<_>>());
    }

    /// The partition according to a broker that has just acked a record.
    async fn partition(&self) -> PartitionView {
        let mut brokers = self.status["bootstrap"]
            .as_str()
            .unwrap()
            .split(',')
            .cycle();
        until("a leader takes a record", async || {
            let broker = broker_at(brokers.next().unwrap());
            produce::one(&broker, ("orders", 0), b"value", SOON).await?;
            let view = admin::metadata(&broker, None, SOON).await.unwrap();
            Ok(view.topic("orders").unwrap().partitions[0].clone())
        })
        .await
    }

    /// Restarts the leader several times, and returns the last epoch.
    async fn raise_epoch(&self) -> i32 {
        for _ in 0..3 {
            let leader = self.partition().await.leader.unwrap();
            self.run(&format!("kill {leader}"));
            self.run(&format!("start {leader}"));
        }
        self.partition().await.epoch
    }

    async fn repair(&self) {
        until("the nodes report the partition", async || {
            let text = self.user.ok(&["repair", "--accept-loss"]);
            text.contains("orders/0").then_some(()).ok_or(text)
        })
        .await;
    }

    fn remove_disks(&self, nodes: &[NodeId]) {
        for node in nodes {
            let data = &self.status["nodes"][node.position()]["data_dir"];
            fs::remove_dir_all(data.as_str().unwrap()).unwrap();
        }
    }
}

#[tokio::test]
async fn the_leader_epoch_still_increases_after_the_only_replica_loses_its_disk() {
    let orders = Orders::create(3, 1);
    let replica = orders.partition().await.replicas[0];
    let stale = others(replica)[0];
    let current = others(replica)[1];
    orders.run(&format!("net partition {stale}"));
    let before = orders.raise_epoch().await;
    orders.run(&format!("kill {replica},{current}"));
    orders.remove_disks(&[replica]);
    orders.run("heal");
    assert!(orders.partition().await.epoch > before);
}

#[tokio::test]
async fn the_leader_epoch_increases_when_a_partition_is_restored_from_a_stale_replica() {
    let orders = Orders::create(5, 3);
    let replicas = orders.partition().await.replicas;
    orders.run(&format!("kill {}", replicas[0]));
    let before = orders.raise_epoch().await;
    orders.run("down");
    orders.remove_disks(&replicas[1..]);
    orders.run("up -d");
    orders.repair().await;
    assert!(orders.partition().await.epoch > before);
}

#[tokio::test]
async fn the_repair_command_restores_a_partition_whose_followers_both_lost_their_disks() {
    let orders = Orders::create(5, 3);
    let before = orders.partition().await;
    let mut followers = before.replicas;
    followers.retain(|node| Some(*node) != before.leader);
    orders.run(&format!("kill {},{}", followers[0], followers[1]));
    orders.remove_disks(&followers);
    orders.run("start all");
    orders.repair().await;
    assert!(orders.partition().await.epoch > before.epoch);
}

#[tokio::test]
async fn the_repair_command_reports_a_partition_left_without_a_complete_replica() {
    let orders = Orders::create(3, 1);
    let replica = orders.partition().await.replicas[0].to_string();
    let text = orders
        .user
        .ok(&["repair", "--accept-loss", "--without", &replica]);
    assert!(text.contains("orders/0 had no complete replica"), "{text}");
}

#[tokio::test]
async fn the_leader_epoch_increases_after_all_replicas_lose_their_disks() {
    let orders = Orders::create(7, 3);
    let before = orders.partition().await;
    orders.run("down");
    orders.remove_disks(&before.replicas);
    orders.run("up -d");
    assert!(orders.partition().await.epoch > before.epoch);
}

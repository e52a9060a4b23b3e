//! Clusters with hundreds or thousands of partitions.

use chronik_client::admin::NewTopic;
use chronik_model::NodeId;

use crate::support::cluster::{Cluster, Data, SOON};
use crate::support::user::User;
use crate::support::wait::until;
use crate::{TURN, produce};

/// The topic was created, but not all its partitions have a leader yet.
const REQUEST_TIMED_OUT: i16 = 7;

#[tokio::test]
async fn a_restarted_follower_catches_up_to_the_high_watermark_of_idle_partitions() {
    // So many that the node opens the last ones after their leaders' first heartbeats.
    const COUNT: u32 = 500;
    let _turn = TURN.lock().await;
    let cluster = Cluster::up(Data::Kept).await;
    created(&cluster, "idle", COUNT).await;
    let follower = NodeId(3);
    let mut written = Vec::new();
    for partition in (0..COUNT).step_by(25) {
        let leader = cluster.leader("idle", partition).await;
        if leader != follower {
            produce::one(&cluster.kafka(leader), ("idle", partition), b"last", SOON)
                .await
                .unwrap();
            written.push(partition);
        }
    }
    cluster.run(&format!("kill {follower}")).await;
    cluster.run(&format!("start {follower}")).await;
    until(
        "the follower has each record below its high watermark",
        async || {
            let status = cluster.node_status(follower).await?;
            let has_record = |partition: &u32| {
                status
                    .partitions
                    .iter()
                    .any(|replica| replica.partition == *partition && replica.high_watermark == 1)
            };
            written
                .iter()
                .find(|partition| !has_record(partition))
                .map_or(Ok(()), |partition| {
                    Err(format!("not in partition {partition}"))
                })
        },
    )
    .await;
}

/// All groups elect a leader at the same time, and none may starve the others.
#[tokio::test]
async fn hundreds_of_partitions_get_leaders_after_a_restart() {
    const TOPICS: [&str; 4] = ["north", "east", "south", "west"];
    let _turn = TURN.lock().await;
    let cluster = Cluster::up(Data::Kept).await;
    for name in TOPICS {
        created(&cluster, name, 100).await;
    }
    cluster.down().await;
    cluster.up_again().await;
    for name in TOPICS {
        cluster.in_sync(name).await;
    }
}

#[tokio::test]
#[ignore = "takes both cores for minutes"]
async fn three_thousand_partitions_survive_a_kill_a_restart_and_a_lost_disk_with_few_open_files() {
    let _turn = TURN.lock().await;
    let user = User::new();
    let run = |command: &str| user.script(&format!("ulimit -n 10240; chronik-dev {command}"));
    run("up -d");
    run("topic create wide --partitions 3000");
    let mut produced = 0;
    let mut survives = |fault: &str| {
        run(fault);
        run("produce wide --count 10000");
        produced += 10_000;
        let records = run("consume wide --from-beginning").lines().count();
        assert_eq!(records, produced, "after {fault}");
    };
    survives("kill leader");
    survives("start all");

    let metadata_index = || user.data(&["status"])["nodes"][0]["applied"].as_u64();
    let before = metadata_index().unwrap();
    survives("down; chronik-dev up -d");
    // A partition that waits for its election is not new, so it needs no other initializer.
    let added = metadata_index().unwrap() - before;
    assert!(added < 20, "the restart has added {added} metadata entries");

    // If node 2 reported ready before it had its replicas again, the last kill would leave no majority.
    run("kill 2; chronik-dev disk lose 2 --accept-loss; chronik-dev start 2");
    survives("kill 1");
}

#[tokio::test]
#[ignore = "takes both cores for a minute"]
async fn a_repair_after_two_lost_disks_keeps_the_records_of_a_thousand_partitions() {
    let _turn = TURN.lock().await;
    let user = User::new();
    let run = |command: &str| user.script(&format!("chronik-dev {command}"));
    run("up -d");
    run("topic create wide --partitions 1000");
    run("produce wide --count 10000");
    run("down");
    for node in ["node-1", "node-2"] {
        std::fs::remove_dir_all(user.cluster().join(node).join("data")).unwrap();
    }
    run("up -d --wait none");
    run("repair --accept-loss");
    assert_eq!(run("consume wide --from-beginning").lines().count(), 10_000);
}

/// Creates a topic and waits until all its partitions have a leader. With many partitions this can
/// take longer than the request timeout.
async fn created(cluster: &Cluster, name: &str, partitions: u32) {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: Some(3),
        configs: Vec::new(),
    };
    if let Err(error) = cluster.controller().await.create_topic(topic).await {
        let late = error.code().is_some_and(|code| code.0 == REQUEST_TIMED_OUT);
        assert!(late, "{error}");
    }
    cluster.in_sync(name).await;
}

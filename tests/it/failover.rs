//! Kills, stops or pauses the leader of a partition under an idempotent acks=all load.
//!
//! Invariants: no acked record is lost, duplicated or reordered, and all replicas end up with equal
//! logs. The gaps between acks are printed, but not checked.

use std::time::Instant;

use chronik_client::admin::Admin;
use chronik_model::{NodeId, defaults};
use chronik_scenarios::workload::LoadProfile;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;

use crate::produce;
use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::load::Loaded;
use crate::support::output::print_line;
use crate::support::wait::until;

/// Both can be raised for a longer test.
const KILLS: usize = 5;
const STOPS: usize = 5;
const ORDERS: (&str, u32) = ("orders", 0);

/// The output of `kill`, `stop` and `pause`.
#[derive(Debug, Deserialize)]
struct Acted {
    nodes: Vec<NodeId>,
    election_ms: Option<f64>,
}

/// Runs `verb` on the leader of `orders/0`. Returns that node and the output.
async fn to_leader(cluster: &Cluster, verb: &str) -> (NodeId, Acted) {
    let acted = cluster.run(&format!("{verb} leader:orders/0")).await;
    let acted: Acted = serde_json::from_value(acted).expect("the output has the documented format");
    assert_eq!(
        acted.nodes.len(),
        1,
        "a partition has one leader: {acted:?}"
    );
    (acted.nodes[0], acted)
}

#[tokio::test]
async fn a_broker_names_a_controller_during_the_election_of_the_metadata_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = cluster.view(NODES[0]).await.unwrap().controller.unwrap();
    let survivor = cluster.kafka(others(leader)[0]);
    let survivor = Admin::connect(&survivor, SOON).await.unwrap();
    let keep_asking = async {
        loop {
            let view = survivor.metadata(Some(&[])).await.unwrap();
            assert_ne!(view.controller, None);
        }
    };
    tokio::select! {
        _ = cluster.run("kill leader") => {}
        () = keep_asking => {}
    }
}

/// Starts a node and waits until it is in sync again.
async fn start(cluster: &Cluster, node: NodeId) {
    let started = Instant::now();
    cluster.run(&format!("start {node}")).await;
    cluster.in_sync("orders").await;
    print_line(&format!(
        "{node} is in sync {:?} after its start",
        started.elapsed()
    ));
}

#[tokio::test]
async fn records_are_stored_exactly_once_across_partition_leader_kills() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    for round in 0..KILLS {
        let killed = orders
            .during(async {
                let (killed, _) = to_leader(&cluster, "kill").await;
                cluster
                    .leader_other_than(Some(killed), ORDERS, &others(killed))
                    .await;
                killed
            })
            .await;
        orders.say_gap(&format!("kill {round} of {killed}"));
        start(&cluster, killed).await;
    }
    orders.print_gaps("kill leader:orders/0");
    orders.judge().await;
}

#[tokio::test]
async fn killing_and_restarting_a_partition_leader_under_load_loses_no_acked_record() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 1).await;
    orders
        .during(async {
            let (killed, _) = to_leader(&cluster, "kill").await;
            start(&cluster, killed).await;
        })
        .await;
    orders.say_gap("kill and start under load");
    orders.judge().await;
}

#[tokio::test]
async fn a_gracefully_stopped_leader_transfers_leadership_before_it_exits() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut orders = Loaded::create(&cluster, "orders", 3).await;
    for round in 0..STOPS {
        let (stopped, acted) = orders.during(to_leader(&cluster, "stop")).await;
        orders.say_gap(&format!("stop {round} of {stopped}"));
        assert!(acted.election_ms.is_some(), "another leader was named");
        // Other nodes report the new leader some ms later. Only the node's own log shows that it
        // transferred leadership before it exited.
        let log = std::fs::read_to_string(&cluster.node(stopped).await.log).unwrap();
        assert!(log.contains("leadership handed over"), "{log}");
        for late in ["not every leadership was handed over", "no follower can"] {
            assert!(!log.contains(late), "{log}");
        }
        let exit = cluster.node(stopped).await.exit.unwrap_or_default();
        assert!(
            exit.starts_with("exit code 0 "),
            "{stopped} exited with: {exit}"
        );
        start(&cluster, stopped).await;
    }
    orders.print_gaps("stop leader:orders/0");
    orders.judge().await;
}

#[tokio::test]
async fn no_acked_record_is_lost_when_a_paused_leader_resumes_after_a_failover() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let orders = Loaded::create(&cluster, "orders", 1).await;
    // The patient producers still wait for the paused leader when it resumes.
    let mut orders = orders.by(&[LoadProfile::Idempotent, LoadProfile::LongTimeout]);
    orders
        .during(async {
            let (paused, _) = to_leader(&cluster, "pause").await;
            cluster
                .leader_other_than(Some(paused), ORDERS, &others(paused))
                .await;
            cluster.run(&format!("resume {paused}")).await;
        })
        .await;
    orders.say_gap("pause");
    cluster.in_sync("orders").await;
    orders.judge().await;
    let nodes = cluster.status().await.nodes;
    assert!(
        nodes.iter().all(|node| node.restarts == 0),
        "no node was restarted"
    );
    assert_eq!(nodes.len(), NODES.len());
}

/// A leader that hands over rejects batches, and the producer sends them again. Until they arrive,
/// the new leader gets later batches with a sequence gap and returns a retriable error. If no batch
/// was rejected, a gap means that records were lost.
#[tokio::test]
async fn a_new_leader_answers_a_producer_sequence_gap_with_a_retriable_error() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let put = async |node: NodeId, sequence: i32| {
        produce::numbered(&cluster.kafka(node), ORDERS, sequence, SOON).await
    };
    let first = cluster.leader("orders", 0).await;
    assert_eq!(put(first, 0).await, Ok(0));
    assert_eq!(put(first, 5).await, Err(String::from("error 45")));
    let (old, _) = to_leader(&cluster, "stop").await;
    let new = cluster
        .leader_other_than(Some(old), ORDERS, &others(old))
        .await;
    assert_eq!(put(new, 5).await, Err(String::from("error 6")));
    assert_eq!(put(new, 1).await, Ok(1));
    assert_eq!(put(new, 0).await, Ok(0), "a retry is answered as it was");
}

/// A replaced leader lacks the producer's newest batches. If it returned the final error for a gap,
/// the producer would start again with a new id, and send again what is in the log.
#[tokio::test]
async fn a_leader_replaced_while_its_process_was_frozen_rejects_produce_with_not_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let put = async |node: NodeId, sequence: i32| {
        produce::numbered(&cluster.kafka(node), ORDERS, sequence, SOON * 6).await
    };
    let old = cluster.leader("orders", 0).await;
    assert_eq!(put(old, 0).await, Ok(0));
    cluster.run(&format!("pause {old}")).await;
    let new = cluster
        .leader_other_than(Some(old), ORDERS, &others(old))
        .await;
    assert_eq!(put(new, 1).await, Ok(1));
    // The kernel accepts the connection and the bytes for the paused process.
    let wake = format!("resume {old}");
    let (stale, _) = tokio::join!(put(old, 2), cluster.run(&wake));
    assert_eq!(stale, Err(String::from("error 6")));
    assert_eq!(put(new, 2).await, Ok(2));
}

/// A leader is replaced while it is paused, and its link to the new leader is cut. After it
/// resumes, the third node sends it the new leader.
#[tokio::test]
async fn an_old_partition_leader_steps_down_even_if_its_link_to_one_follower_is_cut() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let old = cluster.leader("orders", 0).await;
    let next = others(old)[0];
    cluster.run(&format!("net cut {old} {next}")).await;
    cluster.run(&format!("net cut {next} {old}")).await;
    cluster.run(&format!("pause {old}")).await;
    let new = cluster
        .leader_other_than(Some(old), ORDERS, &others(old))
        .await;
    cluster.run(&format!("resume {old}")).await;
    until("the old leader serves no more", async || {
        let leader = cluster.view(old).await?.leader("orders", 0);
        if leader == Some(old) {
            return Err(format!("{old} says that it leads"));
        }
        Ok(())
    })
    .await;
    cluster.run("heal").await;
    let healed = cluster.leader_other_than(Some(old), ORDERS, &[old]).await;
    assert_eq!(healed, new);
}

#[tokio::test]
async fn a_killed_broker_stays_in_metadata_responses_for_a_grace_period() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let before_kill = Instant::now();
    cluster.run("kill 3").await;
    let lists_two = async || {
        let brokers = cluster.view(NODES[0]).await?.brokers;
        (brokers.len() == 2)
            .then_some(())
            .ok_or(format!("{brokers:?}"))
    };
    until("the killed broker is no longer listed", lists_two).await;
    // The time counts from the last ping, shortly before the kill.
    assert!(before_kill.elapsed() > defaults::FAILED_BROKER_LISTED_FOR / 2);

    cluster.run("start 3").await;
    cluster.healed().await;
    cluster.run("stop 3").await;
    let stopped = Instant::now();
    until("the stopped broker is no longer listed", lists_two).await;
    assert!(stopped.elapsed() < defaults::FAILED_BROKER_LISTED_FOR / 2);
}

/// The node waits only briefly, so on a busy machine an attempt can miss the election. Without the wait, all do.
#[tokio::test]
async fn the_first_metadata_response_after_a_kill_names_the_new_leader() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    for _ in 0..KILLS {
        let killed = cluster.leader("orders", 0).await;
        let pid = cluster.node(killed).await.pid.unwrap();
        let admin = Admin::connect(&cluster.kafka(others(killed)[0]), SOON)
            .await
            .unwrap();
        kill(Pid::from_raw(pid as i32), Signal::SIGKILL).unwrap();
        let view = admin.metadata(Some(&["orders"])).await.unwrap();
        if view.topics[0].partitions[0]
            .leader
            .is_some_and(|leader| leader != killed)
        {
            return;
        }
        until("the process is reaped", async || {
            cluster
                .node(killed)
                .await
                .pid
                .map_or(Ok(()), |pid| Err(format!("{pid} runs")))
        })
        .await;
        start(&cluster, killed).await;
    }
    panic!("each first response named the dead leader or none");
}

#[tokio::test]
async fn an_idle_cluster_replaces_a_leader_that_another_program_freezes() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let frozen = cluster.leader("orders", 0).await;
    // The idle state is defined by this time.
    tokio::time::sleep(defaults::IDLE_AFTER + 3 * defaults::TICK_EVERY).await;
    let pid = Pid::from_raw(cluster.node(frozen).await.pid.unwrap() as i32);
    kill(pid, Signal::SIGSTOP).unwrap();
    until("another node accepts a record", async || {
        for node in others(frozen) {
            if produce::one(&cluster.kafka(node), ("orders", 0), b"a", SOON)
                .await
                .is_ok()
            {
                return Ok(());
            }
        }
        Err("both refuse it".to_owned())
    })
    .await;
    kill(pid, Signal::SIGCONT).unwrap();
    cluster.in_sync("orders").await;
}

#[tokio::test]
async fn a_selector_waits_for_the_running_election_of_a_partition() {
    let cluster = Cluster::up_with(Data::Ephemeral, &["election.delay.ms=1000"]).await;
    cluster.create_topic("orders", 1).await;
    let killed = cluster.leader("orders", 0).await;
    let pid = cluster.node(killed).await.pid.unwrap();
    kill(Pid::from_raw(pid as i32), Signal::SIGKILL).unwrap();
    for node in others(killed) {
        until("the dead leader is no longer named", async || {
            let view = cluster.view(node).await?;
            (view.leader("orders", 0) != Some(killed))
                .then_some(())
                .ok_or_else(|| format!("{view:?}"))
        })
        .await;
    }
    let (second, _) = to_leader(&cluster, "kill").await;
    assert_ne!(second, killed);
}

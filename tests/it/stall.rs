//! A stall of the whole machine is no failure of a coordinator.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use chronik_client::admin::{Admin, BrokerAddresses, CoordinatorOf};
use chronik_model::defaults::TICK_EVERY;

use crate::support::cluster::{Cluster, Data};
use crate::support::wait::until;

/// The nodes are fenced after the longer pause, but not after the shorter one.
#[tokio::test]
async fn a_group_request_waits_through_a_pause_of_all_nodes() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    cluster
        .run("group reset billing --topic orders --to end")
        .await;
    let found = cluster
        .controller()
        .await
        .find_coordinator(CoordinatorOf::Group, "billing")
        .await;
    let address = cluster.kafka(found.unwrap().node);
    let coordinator = Admin::connect(&address, Duration::from_secs(30))
        .await
        .unwrap();
    for pause in ["1600ms", "4500ms"] {
        until("the coordinator answers", async || {
            coordinator
                .group_offsets("billing")
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        cluster.run(&format!("pause all --for {pause}")).await;
        for _ in 0..100 {
            assert_eq!(
                coordinator.group_offsets("billing").await.unwrap().len(),
                1,
                "{pause}"
            );
        }
    }
}

#[tokio::test]
async fn offset_commits_succeed_during_and_after_a_pause_of_all_nodes() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    cluster
        .run("group reset billing --topic orders --to end")
        .await;
    let brokers = BrokerAddresses::Direct(cluster.bootstrap());
    let admin = brokers.connect().await.unwrap();
    let offsets = BTreeMap::from([(0, 0)]);
    let resumed_at = Cell::new(None);
    let pause = async {
        cluster.run("pause all --for 2500ms").await;
        resumed_at.set(Some(Instant::now()));
    };
    let commit = async {
        // The nodes could still be fenced until their next tick.
        while resumed_at.get().is_none_or(|at| at.elapsed() < TICK_EVERY) {
            admin.commit("billing", "orders", &offsets).await.unwrap();
        }
    };
    tokio::join!(pause, commit);
}

//! The Kafka port and the page that belong to the cluster, and not to a node.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};

use chronik_client::admin::metadata;
use chronik_client::http;

use crate::support::cluster::{Cluster, Data, NODES, SOON};
use crate::support::user::User;
use crate::support::wait::until;

fn is_refused(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[tokio::test]
async fn the_bootstrap_port_and_the_page_work_while_any_node_is_killed_or_paused() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let page = SocketAddr::from(([127, 0, 0, 1], cluster.status().await.page_port));
    for (fault, repair) in [("kill", "start"), ("pause", "resume")] {
        for node in NODES {
            cluster.run(&format!("{fault} {node}")).await;
            // Each connection begins with another node.
            for _ in NODES {
                metadata(&cluster.bootstrap_port(), None, SOON)
                    .await
                    .unwrap();
            }
            assert_eq!(http::get(page, "/_ui", SOON).await.unwrap().0, 200);
            assert_eq!(is_refused(cluster.kafka(node).socket), fault == "kill");
            cluster.run(&format!("{repair} {node}")).await;
            cluster.healed().await;
        }
    }
}

#[tokio::test]
async fn the_bootstrap_port_avoids_an_isolated_node() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.run("net partition 3 1,2").await;
    until("node 3 is not ready", async || {
        let node = cluster.node(NODES[2]).await;
        (!node.is_ready())
            .then_some(())
            .ok_or(node.state.to_string())
    })
    .await;
    cluster.run("topic create new --replication-factor 2").await;
    for _ in NODES {
        let view = metadata(&cluster.bootstrap_port(), None, SOON).await;
        assert!(view.unwrap().topic("new").is_some());
    }
}

#[tokio::test]
async fn the_bootstrap_port_refuses_connections_while_no_node_runs() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.run("kill all").await;
    assert!(is_refused(cluster.bootstrap_port().socket));
    cluster.run("start all").await;
    metadata(&cluster.bootstrap_port(), None, SOON)
        .await
        .unwrap();
}

#[tokio::test]
async fn the_page_works_without_search() {
    let user = User::new();
    let port = user.up(&["--no-search"])["page_port"].as_u64().unwrap() as u16;
    let page = SocketAddr::from(([127, 0, 0, 1], port));
    assert_eq!(http::get(page, "/_ui/cluster", SOON).await.unwrap().0, 200);
    let (status, body) = http::get(page, "/_search", SOON).await.unwrap();
    assert_eq!(status, 400);
    assert!(String::from_utf8_lossy(&body).contains("--no-search"));
}

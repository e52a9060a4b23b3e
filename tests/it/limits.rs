//! A limit that refuses something is named in the log, in `status` and in `doctor`.

use std::net::TcpStream;

use crate::support::user::User;
use crate::support::wait::until;

async fn assert_named(user: &User, limit: &str) {
    for command in ["status", "doctor", "logs"] {
        until(&format!("{command} names the limit"), async || {
            let output = String::from_utf8(user.run(&[command]).stdout).unwrap();
            output.contains(limit).then_some(()).ok_or(output)
        })
        .await;
    }
}

#[tokio::test]
async fn the_limit_of_partitions_is_named_and_exempts_the_internal_topics() {
    let user = User::new();
    user.up(&["--nodes", "1", "--set", "max.partitions=2"]);
    user.ok(&["topic", "create", "orders", "--partitions", "2"]);
    user.ok(&[
        "group", "reset", "billing", "--topic", "orders", "--to", "end",
    ]);
    assert!(!user.ok(&["status"]).contains("limit"));
    user.fails(&["topic", "create", "invoices"], 5, "max.partitions");
    assert_named(&user, "the limit of 2 partitions (max.partitions)").await;
    let huge = ["topic", "create", "_schemas", "--partitions", "2000000000"];
    user.fails(&huge, 5, "max.partitions");
}

#[tokio::test]
async fn a_node_refuses_clients_before_they_take_the_files_of_its_storage() {
    let user = User::new();
    let base = crate::support::user::base();
    user.script(&format!(
        "ulimit -n 600; chronik-dev up -d --nodes 1 --port-base {base}"
    ));
    let clients: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(format!("127.0.0.1:{base}")).unwrap())
        .collect();
    assert_named(&user, "the limit of 600 open files").await;
    drop(clients);
}

#[tokio::test]
async fn the_limit_of_connections_is_named_while_clients_hold_all_connections() {
    let user = User::new();
    let up = user.up(&["--nodes", "1", "--set", "max.connections=20"]);
    let clients: Vec<_> = (0..21)
        .map(|_| TcpStream::connect(up["bootstrap"].as_str().unwrap()).unwrap())
        .collect();
    assert_named(&user, "the limit of 20 connections (max.connections)").await;
    drop(clients);
}

//! ACLs with our own commands and clients. `compat/run differential` compares the responses with those of Apache Kafka.

use std::collections::BTreeSet;

use chronik_client::admin::{Admin, metadata};
use chronik_client::{BrokerAddress, BrokerProfile, ErrorCode, http};
use chronik_model::NodePorts;
use chronik_model::acl::{Acl, Operation, Permission, Principal};

use crate::support::cluster::SOON;
use crate::support::user::{User, base};
use crate::support::wait::until;

const DESCRIBE_ALL: &str =
    r#"{ allow = "User:ANONYMOUS", operations = ["Describe"], topic = "*" },"#;
const ADMINISTER: &str = r#"{ allow = "User:ANONYMOUS", operations = ["Alter"], cluster = true },"#;
/// An idempotent producer can start only if it may write to some topic.
const WRITE_OTHER: &str =
    r#"{ allow = "User:ANONYMOUS", operations = ["Write"], topic = "other" },"#;
/// With `--bootstrap`, a command is an ordinary client, and not the built-in super user.
const PRODUCE_ANONYMOUSLY: &str =
    "echo 1 | chronik-dev produce orders --bootstrap $BOOTSTRAP_SERVERS";

fn write_project(user: &User, nodes: u8, acls: &str) {
    let cluster = format!("name = 'dev'\nnodes = {nodes}\nport_base = {}", base());
    let topics = "[topics.orders]\nseed = 'seed'\n[topics.salaries]";
    user.file("seed", r#"{"value": "seeded"}"#);
    user.file(
        "chronik.toml",
        &format!("{cluster}\n[security]\nacls = [\n{acls}\n]\n{topics}"),
    );
}

fn start(nodes: u8, acls: &str) -> (User, Vec<NodePorts>) {
    let user = User::new();
    write_project(&user, nodes, acls);
    user.script("chronik-dev up -d");
    let status = user.data(&["status"]);
    let nodes = status["nodes"].as_array().unwrap().iter();
    let ports = nodes.map(|node| serde_json::from_value(node["ports"].clone()).unwrap());
    (user, ports.collect())
}

fn anonymous(node: &NodePorts) -> BrokerAddress {
    BrokerProfile::anonymous().on_loopback(node.kafka)
}

/// The error of the topic in the first Metadata response that the node gives to an anonymous client.
async fn first_error(node: &NodePorts, topic: &str) -> Option<ErrorCode> {
    let view = until("the node responds", async || {
        let view = metadata(&anonymous(node), Some(&[topic]), SOON).await;
        view.map_err(|error| error.to_string())
    });
    view.await.topic(topic).unwrap().error
}

async fn assert_only_salaries_are_denied(nodes: &[NodePorts]) {
    let denied = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    for node in nodes {
        assert_eq!(first_error(node, "salaries").await, denied);
        assert_eq!(first_error(node, "orders").await, None);
    }
}

fn denying_salaries() -> Acl {
    Acl {
        permission: Permission::Deny,
        ..Acl::allowing(Principal::anonymous(), Operation::All.topic("salaries"))
    }
}

#[tokio::test]
async fn an_acknowledged_acl_holds_on_a_node_that_has_missed_it_and_after_a_restart() {
    let (user, nodes) = start(3, &format!("{DESCRIBE_ALL}{ADMINISTER}"));
    assert_eq!(first_error(&nodes[2], "salaries").await, None);
    user.script("chronik-dev pause 3");
    until("the ACL is stored", async || {
        let admin = Admin::connect(&anonymous(&nodes[0]), SOON).await.unwrap();
        admin
            .create_acls(&[denying_salaries()])
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    user.script("chronik-dev resume 3");
    assert_only_salaries_are_denied(&nodes[2..]).await;

    user.script("chronik-dev kill leader; chronik-dev start all");
    assert_only_salaries_are_denied(&nodes).await;
    user.script("chronik-dev kill all; chronik-dev down; chronik-dev up -d");
    assert_only_salaries_are_denied(&nodes).await;
}

#[tokio::test]
async fn up_deletes_the_acls_that_have_left_the_file_and_reset_also_those_of_clients() {
    let (user, nodes) = start(1, &format!("{DESCRIBE_ALL}{ADMINISTER}"));
    let connect = async || Admin::connect(&anonymous(&nodes[0]), SOON).await.unwrap();
    connect()
        .await
        .create_acls(&[denying_salaries()])
        .await
        .unwrap();
    let administer = Acl::allowing(Principal::anonymous(), Operation::Alter.cluster());

    let file = std::fs::read_to_string(user.path("chronik.toml")).unwrap();
    user.file("chronik.toml", &file.replace(DESCRIBE_ALL, ""));
    user.script("chronik-dev up -d");
    assert_eq!(
        connect().await.acls().await.unwrap(),
        BTreeSet::from([administer.clone(), denying_salaries()])
    );
    user.script("chronik-dev reset");
    assert_eq!(
        connect().await.acls().await.unwrap(),
        BTreeSet::from([administer])
    );
}

#[tokio::test]
async fn a_super_user_that_has_left_the_file_loses_its_rights_at_the_next_start() {
    let (user, nodes) = start(1, "");
    let file = std::fs::read_to_string(user.path("chronik.toml")).unwrap();
    let super_user = "[settings]\n'super.users' = 'User:ANONYMOUS'";
    user.file("chronik.toml", &format!("{file}\n{super_user}"));
    user.script("chronik-dev down; chronik-dev up -d");
    assert_eq!(first_error(&nodes[0], "orders").await, None);

    user.file("chronik.toml", &file);
    user.expect(
        "chronik-dev up -d",
        0,
        "applies only until the cluster stops",
    );
    user.script("chronik-dev down; chronik-dev up -d");
    let denied = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(first_error(&nodes[0], "orders").await, denied);
}

/// Only Linux has more than one loopback address by default.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_acl_for_a_subnet_also_holds_on_the_bootstrap_port() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    // Metadata v1 for the topic orders, without a client id.
    const REQUEST: &[u8] = b"\0\0\0\x16\0\x03\0\x01\0\0\0\x01\xff\xff\0\0\0\x01\0\x06orders";
    // The error code 29, the name, and no partitions.
    const DENIED_TOPIC: &[u8] = b"\0\x1d\0\x06orders\0\0\0\0\0";
    let deny = r#"{ deny = "User:*", operations = ["All"], topic = "*", host = "127.1.0.0/16" },"#;
    let (user, _) = start(3, &format!("{DESCRIBE_ALL}{deny}"));
    let status = user.data(&["status"]);
    for port in status["bootstrap"].as_str().unwrap().split(',') {
        for (host, is_denied) in [([127, 1, 0, 2], true), ([127, 0, 0, 2], false)] {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind((host, 0).into()).unwrap();
            let mut stream = socket.connect(port.parse().unwrap()).await.unwrap();
            stream.write_all(REQUEST).await.unwrap();
            let mut response = vec![0; stream.read_u32().await.unwrap() as usize];
            stream.read_exact(&mut response).await.unwrap();
            assert_eq!(response.ends_with(DENIED_TOPIC), is_denied, "{port}");
        }
    }
}

#[tokio::test]
async fn our_commands_need_no_acl_but_search_and_other_clients_do() {
    let (user, nodes) = start(
        1,
        &format!(
            r#"{DESCRIBE_ALL}{WRITE_OTHER}{{ allow = "User:ANONYMOUS", operations = ["Read"], topic = "orders" }},"#
        ),
    );
    user.script("echo secret | chronik-dev produce salaries");
    assert_eq!(
        user.script("chronik-dev consume orders --from-beginning"),
        "seeded\n"
    );
    user.expect("chronik-dev search salaries '*'", 0, "secret");

    let search = std::net::SocketAddr::from(([127, 0, 0, 1], nodes[0].search.unwrap()));
    for (path, status) in [
        ("/orders/_search", 200),
        ("/salaries/_search", 403),
        ("/_ui/records?topic=salaries", 403),
    ] {
        assert_eq!(
            http::get(search, path, SOON).await.unwrap().0,
            status,
            "{path}"
        );
    }
    user.script(&format!(
        "eval \"$(chronik-dev env)\"; ! {PRODUCE_ANONYMOUSLY}"
    ));
    let denial = "User:ANONYMOUS was denied Write on topic orders";
    for command in ["logs", "status", "doctor"] {
        let output = user.script(&format!("chronik-dev {command} 2>&1 || true"));
        assert!(output.contains(denial), "{command}: {output}");
    }
}

#[test]
fn run_fails_for_an_ignored_denial_and_passes_with_the_line_that_it_suggests() {
    let user = User::new();
    let run = format!("chronik-dev run --report report -- sh -c '{PRODUCE_ANONYMOUSLY} || true'");
    let line = r#"{ allow = "User:ANONYMOUS", operations = ["Write"], topic = "orders" },"#;
    write_project(&user, 1, &format!("{DESCRIBE_ALL}{WRITE_OTHER}"));
    user.expect(&run, 1, line);
    write_project(&user, 1, line);
    user.expect(&run, 0, "PASS");
}

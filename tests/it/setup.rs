//! The setup of a project: no client is served before it is complete, and the cluster is not ready before that.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chronik_client::admin::metadata;
use chronik_client::{BrokerAddress, BrokerProfile, ErrorCode, http};
use chronik_model::NodeStatus;
use chronik_model::security::Secret;
use chronik_model::setup::{SetupId, SetupMarker, SetupMarkerRequest};
use futures::future::join_all;
use serde_json::Value;

use crate::support::cluster::SOON;
use crate::support::user::{User, base};
use crate::support::wait::until;

const DIALING_CLIENTS: usize = 50;
const DENIED: Option<ErrorCode> = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
/// With this setting, a cluster that lacks the ACLs of the file allows everything.
const OPEN_WITHOUT_ACLS: &str = "settings.\"allow.everyone.if.no.acl.found\" = true";
const LOSE_ALL_DISKS: &str =
    "chronik-dev kill all; for node in 1 2 3; do chronik-dev disk lose $node --accept-loss; done";
const VALUES: &str = "chronik-dev consume orders --from-beginning | sort -n";

/// A project with three nodes. Its topic `orders` has a seed with the numbers 1 to 3.
struct Shop {
    user: User,
    port_base: u16,
}

impl Shop {
    fn new() -> Self {
        let user = User::new();
        user.script(r#"seq 3 | sed 's/.*/{"value": &}/' > orders.jsonl"#);
        Self {
            user,
            port_base: base().parse().unwrap(),
        }
    }

    fn write_file(&self, keys: &str) {
        let cluster = format!("name = 'dev'\nport_base = {}", self.port_base);
        let orders = "topics.orders = { partitions = 3, seed = 'orders.jsonl' }";
        self.user
            .file("chronik.toml", &format!("{cluster}\n{orders}\n{keys}"));
    }

    /// `permission` is `allow` or `deny`.
    fn write_acl(&self, permission: &str, keys: &str) {
        let acl = format!(
            "{{ {permission} = 'User:ANONYMOUS', operations = ['All'], topic = 'orders' }}"
        );
        self.write_file(&format!("security.acls = [{acl}]\n{keys}"));
    }

    /// The bootstrap port, and the Kafka port of each node.
    fn addresses(&self) -> [BrokerAddress; 4] {
        [0, 100, 200, 300]
            .map(|offset| BrokerProfile::anonymous().on_loopback(self.port_base + offset))
    }

    /// Runs a script that starts the cluster, while clients dial all its Kafka ports. The first response to each client
    /// must have `expected` as the error of `orders`.
    async fn assert_first_responses(&self, script: &str, expected: Option<ErrorCode>) {
        let addresses = self.addresses();
        let logged = format!("({script}) >log 2>&1");
        let clients = addresses.iter().cycle().take(DIALING_CLIENTS);
        let mut start = self.user.shell(&logged).spawn().unwrap();
        let errors = join_all(clients.map(first_error_of_orders)).await;
        assert!(
            start.wait().unwrap().success(),
            "{}",
            self.user.script("cat log")
        );
        assert_eq!(errors, [expected; DIALING_CLIENTS], "{script}");
    }

    async fn wait_until_healthy(&self) {
        until("`status --exit-code` succeeds", async || {
            let (code, status) = self.user.json(&["status", "--exit-code"]);
            (code == 0).then_some(()).ok_or(status.to_string())
        })
        .await;
    }
}

/// The most records of `orders` that one node has. This asks the metrics ports, because a Kafka client would wait for the
/// setup.
pub(crate) async fn records_on_any_node(user: &User) -> i64 {
    let status = user.json(&["status"]).1;
    let mut most = 0;
    for node in status["data"]["nodes"].as_array().into_iter().flatten() {
        let Ok((200, body)) = http::get(metrics_address(node), "/status", SOON).await else {
            continue;
        };
        let node: NodeStatus = serde_json::from_slice(&body).unwrap();
        let orders = node
            .partitions
            .iter()
            .filter(|replica| replica.topic == "orders");
        most = most.max(orders.map(|replica| replica.log_end).sum());
    }
    most
}

fn metrics_address(node: &Value) -> SocketAddr {
    let port = node["ports"]["metrics"].as_u64().unwrap();
    (Ipv4Addr::LOCALHOST, port as u16).into()
}

async fn first_error_of_orders(address: &BrokerAddress) -> Option<ErrorCode> {
    let view = until("a broker responds", async || {
        let view = metadata(address, Some(&["orders"]), SOON).await;
        view.map_err(|error| error.to_string())
    });
    view.await.topic("orders").unwrap().error
}

#[tokio::test]
async fn clients_that_dial_during_a_start_meet_only_the_acls_and_topics_of_the_file() {
    let shop = Shop::new();
    let starts = [
        ("allow", "chronik-dev up -d", "chronik-dev down"),
        ("deny", "chronik-dev up -d", "chronik-dev down"),
        ("allow", "chronik-dev up -d --wait none", "chronik-dev down"),
        (
            "deny",
            "chronik-dev up -d --wait none",
            "chronik-dev kill all",
        ),
        ("allow", "chronik-dev up -d", "chronik-dev down"),
        (
            "deny",
            "cd /; chronik-dev up -d --cluster dev",
            "chronik-dev down",
        ),
    ];
    for (permission, start, stop) in starts {
        shop.write_acl(permission, "");
        let expected = DENIED.filter(|_| permission == "deny");
        shop.assert_first_responses(start, expected).await;
        assert_eq!(shop.user.script(VALUES), "1\n2\n3\n");
        shop.user.script(stop);
    }
}

#[tokio::test]
async fn a_cluster_that_has_lost_its_metadata_gets_the_project_that_was_applied_last() {
    let shop = Shop::new();
    shop.write_acl("allow", OPEN_WITHOUT_ACLS);
    shop.user.script("chronik-dev up -d");
    for (permission, apply) in [("deny", "up -d"), ("allow", "reset")] {
        shop.write_acl(permission, OPEN_WITHOUT_ACLS);
        shop.user.script(&format!(
            "chronik-dev {apply}; mv orders.jsonl moved; {LOSE_ALL_DISKS}"
        ));
        let expected = DENIED.filter(|_| permission == "deny");
        shop.assert_first_responses("chronik-dev start all", expected)
            .await;
        assert_eq!(shop.user.script(VALUES), "1\n2\n3\n");
        shop.user.script("mv moved orders.jsonl");
    }
}

#[test]
fn reset_starts_the_nodes_of_a_cluster_that_has_lost_all_disks() {
    let shop = Shop::new();
    shop.write_file("");
    shop.user.script(&format!(
        "chronik-dev up -d; {LOSE_ALL_DISKS}; chronik-dev reset"
    ));
    assert_eq!(shop.user.script(VALUES), "1\n2\n3\n");
}

#[test]
fn the_schemas_keep_their_ids_after_a_loss_of_the_metadata_and_a_restart() {
    let shop = Shop::new();
    shop.write_file("schemas.notes-value.file = 'text.avsc'");
    let user = &shop.user;
    user.file("number.avsc", r#""int""#);
    user.file("text.avsc", r#""string""#);
    user.script("chronik-dev up -d");
    shop.write_file("schemas.orders-value.file = 'number.avsc'");
    user.script(&format!(
        "chronik-dev up -d; {LOSE_ALL_DISKS}; chronik-dev start all; chronik-dev down; chronik-dev up -d"
    ));
    assert_eq!(user.script(VALUES), "1\n2\n3\n");
    user.expect("chronik-dev schema list", 0, "notes-value");
}

#[test]
fn restarting_nodes_keeps_what_clients_have_changed() {
    let shop = Shop::new();
    shop.write_file("");
    shop.user.script(
        "chronik-dev up -d; chronik-dev topic delete orders; chronik-dev restart 1; chronik-dev kill all; \
         chronik-dev start all; chronik-dev kill 2; chronik-dev disk lose 2 --accept-loss; chronik-dev start 2; \
         chronik-dev status --exit-code",
    );
    shop.user
        .expect("chronik-dev topic describe orders", 5, "no topic");
}

#[tokio::test]
async fn the_health_check_succeeds_only_after_the_whole_seed() {
    let shop = Shop::new();
    let user = &shop.user;
    // Each batch has one record, so that the seed takes longer than a health check.
    user.script(r#"seq 3000 | sed 's/.*/{"value": &}/' > orders.jsonl"#);
    let file = "topics.orders = { seed = 'orders.jsonl', config.max.message.bytes = 100 }";
    user.file(
        "chronik.toml",
        &format!("name = 'dev'\nport_base = {}\n{file}", shop.port_base),
    );
    user.expect("chronik-dev up -d --wait none", 0, "STARTED");
    shop.wait_until_healthy().await;
    assert_eq!(records_on_any_node(user).await, 3000);
}

#[tokio::test]
async fn a_setup_that_fails_keeps_clients_out_until_up_applies_a_repaired_file() {
    let shop = Shop::new();
    let user = &shop.user;
    // Only the brokers know that this topic collides with the one of the file.
    user.script(&format!(
        "chronik-dev up -d --port-base {}; chronik-dev topic create a.b; chronik-dev down",
        shop.port_base
    ));
    shop.write_file("topics.a_b = {}");
    let up = "chronik-dev up -d --cluster dev";
    user.expect(
        up,
        5,
        "CHRONIK_PROJECT=none chronik-dev up -d --cluster dev",
    );
    user.expect("chronik-dev status", 6, "not running");
    user.script(&format!(
        "CHRONIK_PROJECT=none {up}; chronik-dev topic list; chronik-dev down"
    ));

    user.script(&format!("{up} --wait none"));
    until("the setup has failed", async || {
        let status = user.data(&["status"]);
        let has_failed = status["setup"]["state"] == "failed";
        has_failed.then_some(()).ok_or(status.to_string())
    })
    .await;
    user.expect(
        "chronik-dev status --exit-code",
        3,
        "cannot create the topics",
    );
    let [_, first_node, ..] = shop.addresses();
    let response = metadata(&first_node, None, Duration::from_millis(500)).await;
    assert!(response.is_err(), "{response:?}");

    shop.write_file("");
    user.expect(up, 0, "READY");
    assert_eq!(user.script(VALUES), "1\n2\n3\n");
}

#[tokio::test]
async fn a_file_that_up_could_not_apply_without_a_majority_is_applied_when_the_majority_returns() {
    let shop = Shop::new();
    shop.write_acl("allow", "");
    shop.user
        .script("chronik-dev up -d; chronik-dev net partition 1 2 3");
    shop.write_acl("deny", "");
    shop.user
        .expect("chronik-dev up -d --wait none", 0, "not applied yet");
    shop.user.script("chronik-dev heal");
    shop.wait_until_healthy().await;
    assert_eq!(first_error_of_orders(&shop.addresses()[0]).await, DENIED);
}

#[tokio::test]
async fn waiting_clients_leave_connections_for_the_setup() {
    let shop = Shop::new();
    shop.write_file("settings.max.connections = 16");
    shop.assert_first_responses("chronik-dev up -d", None).await;
}

#[tokio::test]
async fn a_marker_of_the_setup_needs_the_secret_of_the_cluster() {
    let user = User::new();
    let status = user.up(&["--nodes", "1"]);
    let request = SetupMarkerRequest {
        secret: Secret::default(),
        marker: SetupMarker::Begin(SetupId::random()),
    };
    let node = metrics_address(&status["nodes"][0]);
    let body = serde_json::to_vec(&request).unwrap().into();
    let response = http::post(node, SetupMarkerRequest::PATH, body, SOON).await;
    assert_eq!(response.unwrap().0, 403);
}

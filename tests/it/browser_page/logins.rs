//! The brokers check the logins of the page and of search.

use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_client::{BrokerProfile, Connection};
use chronik_model::{ClusterSpec, NodeId, unseal};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};

use super::{JSON, LOCAL, Page};
use crate::support::cluster::SOON;
use crate::support::wait::until;

const USERS: &str = "security.users = { alice = 'sesame', bob = 'second' }\n[topics.orders]";
const ONLY_SCRAM: &str = "security.sasl = ['SCRAM-SHA-256']";
const SCRAM_SHA_256: i8 = 1;
const SCRAM_SHA_512: i8 = 2;
/// PBKDF2 with SHA-256 of the password `changed`, with the salt `salt` and 4,096 iterations.
const SALTED_PASSWORD: &str = "7nG3NxNyL3LPpq9lb1YU0y6CPNnYZwpUDo21wa0oCv0=";

impl Page {
    /// The status that search and each kind of request of the page get with `USER:PASSWORD`. All must get the same one.
    fn status_for(&self, login: &str) -> u16 {
        let header = format!("Authorization: Basic {}", BASE64_STANDARD.encode(login));
        let statuses = [
            ("GET /orders/_search", ""),
            ("GET /_ui", ""),
            ("GET /_ui/records?topic=orders", ""),
            (
                "POST /_ui/chores",
                r#"{"action": "empty_topic", "topic": "orders"}"#,
            ),
        ]
        .map(|(line, body)| self.send(line, &[LOCAL, JSON, &header], body).status);
        assert_eq!(statuses, [statuses[0]; 4], "{login}");
        statuses[0]
    }

    async fn alter_users(&self, node: NodeId, request: AlterUserScramCredentialsRequest) {
        let file = std::fs::read_to_string(self.user.cluster().join("cluster.json")).unwrap();
        let spec: ClusterSpec = unseal(&file).unwrap();
        let broker = BrokerProfile::of(&spec).on_loopback(spec.ports.ports_of(node).kafka);
        let connection = Connection::open(&broker, SOON).await.unwrap();
        let response = connection.call(request, SOON).await.unwrap();
        assert_eq!(response.results[0].error_code, 0, "{response:?}");
    }
}

fn deletion(user: &'static str, mechanism: i8) -> AlterUserScramCredentialsRequest {
    let deletion = ScramCredentialDeletion::default()
        .with_name(user.into())
        .with_mechanism(mechanism);
    AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])
}

/// Gives the user the password `changed`.
fn upsertion(user: &'static str) -> AlterUserScramCredentialsRequest {
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(user.into())
        .with_mechanism(SCRAM_SHA_256)
        .with_iterations(4096)
        .with_salt("salt".into())
        .with_salted_password(BASE64_STANDARD.decode(SALTED_PASSWORD).unwrap().into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
}

#[tokio::test]
async fn the_page_and_search_follow_each_change_of_the_users() {
    let mut page = Page::start(&format!("{ONLY_SCRAM}\n{USERS}"));
    assert_eq!(page.status_for("bob:second"), 200);
    for change in [
        deletion("bob", SCRAM_SHA_256),
        upsertion("alice"),
        upsertion("carol"),
    ] {
        page.alter_users(NodeId(1), change).await;
    }
    let long_password = format!("alice:{}", "x".repeat(20_000));
    for port in [page.port, page.node_port("search")] {
        page.port = port;
        for (login, status) in [
            ("bob:second", 401),
            ("alice:sesame", 401),
            ("alice:changed", 200),
            ("carol:changed", 200),
            ("carol:", 401),
            (":", 401),
            ("CHRONIK-DEV:changed", 401),
            (&long_password, 401),
        ] {
            assert_eq!(page.status_for(login), status, "{login} on port {port}");
        }
    }
}

#[tokio::test]
async fn a_cluster_with_only_client_certificates_checks_the_passwords_of_the_page() {
    let page = Page::start(&format!(
        "security.protocol = 'SSL'\nsecurity.client_certificates = true\n{USERS}"
    ));
    assert_eq!(page.status_for("bob:second"), 200);
    assert_eq!(page.status_for("bob:sesame"), 401);
    for mechanism in [SCRAM_SHA_256, SCRAM_SHA_512] {
        page.alter_users(NodeId(1), deletion("bob", mechanism))
            .await;
    }
    assert_eq!(page.status_for("bob:second"), 401);
}

#[tokio::test]
async fn an_isolated_node_does_not_let_a_deleted_user_in() {
    let page = Page::start_with(&format!("nodes = 3\n{ONLY_SCRAM}\n{USERS}"), "");
    page.user.script("chronik-dev net partition 1 2,3");
    until("only the nodes 2 and 3 have a controller", async || {
        let nodes = page.get("cluster")["nodes"].take();
        let states = [0, 1, 2].map(|position| nodes[position]["state"].as_str());
        (states == ["no_controller", "serving", "serving"].map(Some))
            .then_some(())
            .ok_or(nodes.to_string())
    })
    .await;
    page.alter_users(NodeId(2), deletion("bob", SCRAM_SHA_256))
        .await;
    assert_eq!(page.status_for("bob:second"), 401);

    page.user.script("chronik-dev kill all");
    assert_eq!(page.status_for("bob:second"), 503);
}

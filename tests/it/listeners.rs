//! Several listeners, the ids and names of the brokers, and the responses to features that they lack.

use chronik_client::admin::metadata;
use chronik_client::{BrokerAddress, BrokerProfile, Connection, http};
use kafka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::support::cluster::{SOON, broker_at};
use crate::support::user::{User, base};
use crate::support::wait::until;

fn start(keys: &str) -> User {
    let user = User::new();
    user.file(
        "chronik.toml",
        &format!(
            "name = 'dev'\nport_base = {}\n{keys}\n[topics.orders]",
            base()
        ),
    );
    user.script("chronik-dev up -d");
    user
}

fn variable(user: &User, name: &str) -> String {
    user.script(&format!(
        "eval \"$(chronik-dev env)\"; printf %s \"${name}\""
    ))
}

fn first_broker(user: &User, name: &str) -> BrokerAddress {
    broker_at(variable(user, name).split(',').next().unwrap())
}

async fn log_in(broker: &BrokerAddress, token: &'static str) -> Connection {
    let connection = Connection::open(broker, SOON).await.unwrap();
    let handshake = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
    connection.call(handshake, SOON).await.unwrap();
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
    assert_eq!(connection.call(request, SOON).await.unwrap().error_code, 0);
    connection
}

#[tokio::test]
async fn each_listener_has_its_own_protocol_principal_and_addresses() {
    let user = start(
        r#"[security]
           protocol = "PLAINTEXT"
           users = { admin = "root", alice = "sesame" }
           acls = [{ allow = "User:alice", operations = ["Describe"], topic = "orders" }]
           [listeners.external]
           protocol = "SASL_PLAINTEXT"
           [settings]
           "super.users" = "User:admin""#,
    );
    assert_eq!(variable(&user, "LISTENER_EXTERNAL_SASL_USERNAME"), "alice");
    let plain = metadata(&first_broker(&user, "BOOTSTRAP_SERVERS"), None, SOON)
        .await
        .unwrap();
    assert_eq!(plain.topics, []);

    let external = first_broker(&user, "LISTENER_EXTERNAL_BOOTSTRAP_SERVERS");
    metadata(&external, None, SOON).await.unwrap_err();
    let all_topics = MetadataRequest::default().with_topics(None);
    let response = log_in(&external, "\0alice\0sesame")
        .await
        .call(all_topics, SOON)
        .await
        .unwrap();
    assert_eq!(response.topics.len(), 1);
    let advertised: Vec<_> = response
        .brokers
        .iter()
        .map(|broker| BrokerProfile::anonymous().on_loopback(broker.port as u16))
        .collect();
    assert_eq!(advertised.len(), 3);
    for broker in &advertised {
        metadata(broker, None, SOON).await.unwrap_err();
        log_in(broker, "\0alice\0sesame").await;
    }

    user.script("chronik-dev kill 1");
    log_in(&external, "\0alice\0sesame").await;
}

#[tokio::test]
async fn clients_see_the_chosen_ids_and_host_while_commands_keep_working() {
    let user = start(
        r#"[settings]
           "broker.ids" = "0,102,7"
           "advertised.host.name" = "localhost"
           "cluster.id" = "MkU3OEVBNTcwNTJENDM2Qk""#,
    );
    let broker = first_broker(&user, "BOOTSTRAP_SERVERS");
    let view = metadata(&broker, Some(&["orders"]), SOON).await.unwrap();
    let brokers: Vec<_> = view
        .brokers
        .iter()
        .map(|broker| (broker.id.0, broker.host.as_str()))
        .collect();
    assert_eq!(
        brokers,
        [(0, "localhost"), (7, "localhost"), (102, "localhost")]
    );
    assert_eq!(view.cluster_id.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qk"));
    let mut replicas: Vec<_> = view.topics[0].partitions[0]
        .replicas
        .iter()
        .map(|id| id.0)
        .collect();
    replicas.sort_unstable();
    assert_eq!(replicas, [0, 7, 102]);

    user.script("echo 1 | chronik-dev produce orders -p 0; chronik-dev kill leader:orders/0; echo 2 | chronik-dev produce orders -p 0");
    assert_eq!(
        user.script("chronik-dev consume orders --from-beginning"),
        "1\n2\n"
    );
}

#[tokio::test]
async fn the_registry_can_require_a_password() {
    let user = start("nodes = 1\nschema_registry = true\nsecurity.registry_users.alice = 'sesame'");
    assert_eq!(variable(&user, "SCHEMA_REGISTRY_USER_INFO"), "alice:sesame");
    let port = user.data(&["status"])["nodes"][0]["ports"]["registry"]
        .as_u64()
        .unwrap();
    let registry = std::net::SocketAddr::from(([127, 0, 0, 1], port as u16));
    assert_eq!(http::get(registry, "/subjects", SOON).await.unwrap().0, 401);
    user.script("echo 1 | chronik-dev produce orders");
}

#[tokio::test]
async fn a_missing_feature_gets_an_error_and_doctor_names_it() {
    let user = start("nodes = 1\nsecurity.users.alice = 'sesame'");
    let connection = Connection::open(&first_broker(&user, "BOOTSTRAP_SERVERS"), SOON)
        .await
        .unwrap();
    let handshake = SaslHandshakeRequest::default().with_mechanism("OAUTHBEARER".into());
    let response = connection.call(handshake, SOON).await.unwrap();
    assert_eq!(
        response.error_code,
        kafka_protocol::ResponseError::UnsupportedSaslMechanism.code()
    );
    until("doctor names the feature", async || {
        let output = user.script("chronik-dev doctor 2>&1 || true");
        output.contains("OAuth").then_some(()).ok_or(output)
    })
    .await;
}

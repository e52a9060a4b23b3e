//! The Schema Registry, SASL and TLS with our own commands. `compat/run production` has real clients.

use std::net::SocketAddr;

use chronik_client::{BrokerProfile, Connection, http};
use chronik_model::NodePorts;
use chronik_model::security::Security;
use chronik_registry::client::RegistryClient;
use chronik_registry::schema::{Format, SchemaSource};
use kafka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::support::cluster::SOON;
use crate::support::user::{User, base};

const ORDERS: &str = "[topics.orders]\nseed = 'seed'\n[schemas.orders-value]\nfile = 'order.avsc'";
const CONSUME: &str = "chronik-dev consume orders --from-beginning";

fn start(keys: &str, options: &str) -> (User, NodePorts) {
    let user = User::new();
    user.file(
        "chronik.toml",
        &format!("name = 'dev'\nport_base = {}\n{keys}\n{ORDERS}", base()),
    );
    user.file(
        "order.avsc",
        r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}"#,
    );
    user.file("seed", r#"{"value": {"id": 1}}"#);
    user.script(&format!("chronik-dev up -d {options}"));
    let ports = user.json(&["status"]).1["data"]["nodes"][0]["ports"].take();
    (user, serde_json::from_value(ports).unwrap())
}

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

#[test]
fn commands_encode_and_decode_records_through_sasl_tls_and_relays() {
    let (user, _) = start(
        "security.client_certificates = true",
        "--sasl --client-links",
    );
    user.script(r#"echo '{"id": 2}' | chronik-dev produce orders"#);
    user.expect(
        "echo '{}' | chronik-dev produce orders",
        2,
        "the field id is missing",
    );
    assert_eq!(user.script(CONSUME), "{\"id\":1}\n{\"id\":2}\n");
    user.script("chronik-dev reset");
    assert_eq!(
        user.script(&format!("{CONSUME} --raw")),
        "\0\0\0\0\x01\x02\n"
    );
    user.expect(
        r#"eval "$(chronik-dev env)"; ls -l "$KAFKA_SSL_KEY_LOCATION""#,
        0,
        "-rw-------",
    );
}

#[tokio::test]
async fn acked_schema_ids_survive_a_write_without_a_majority_and_a_restart() {
    let (user, ports) = start("", "");
    let registry = RegistryClient::of(&[ports], &Security::default()).unwrap();
    let source = |name| SchemaSource {
        schema_type: Format::Avro,
        schema: format!("\"{name}\""),
        references: Vec::new(),
    };
    user.script("chronik-dev kill leader:_chronik_schemas/0");
    let first = registry.register("a", &source("int")).await.unwrap();
    user.script("chronik-dev start all; chronik-dev kill majority");
    registry.register("b", &source("long")).await.unwrap_err();
    user.script("chronik-dev start all");
    let second = registry.register("c", &source("string")).await.unwrap();

    user.expect(
        "chronik-dev topic delete _chronik_schemas",
        5,
        "cannot be deleted",
    );
    for (command, reason) in [
        ("alter --config cleanup.policy=delete", "cannot be changed"),
        ("alter --partitions 2", "has one partition"),
        ("truncate", "InvalidTopic"),
    ] {
        user.expect(
            &format!("chronik-dev topic {command} _chronik_schemas"),
            5,
            reason,
        );
    }
    user.expect(
        "echo 'schema 1:' | chronik-dev produce _chronik_schemas -K : -Z",
        1,
        "InvalidTopic",
    );
    user.script("chronik-dev kill all; chronik-dev down; chronik-dev up -d");
    for (id, name) in [(first, "int"), (second, "string")] {
        assert_eq!(
            registry.get(&format!("/schemas/ids/{id}")).await.unwrap(),
            Some(source(name))
        );
    }
}

#[tokio::test]
async fn no_port_serves_records_without_the_right_password() {
    let (user, ports) = start("nodes = 1\nsecurity.users.alice = 'sesame'", "");
    for (mechanism, token, code) in [
        ("PLAIN", "\0alice\0sesame", 0),
        ("PLAIN", "\0alice\0wrong", 58),
        ("PLAIN", "bob\0alice\0sesame", 58),
        ("CHRONIK-DEV", "", 58),
        ("SCRAM-SHA-256", "garbage", 58),
    ] {
        let connection =
            Connection::open(&BrokerProfile::anonymous().on_loopback(ports.kafka), SOON)
                .await
                .unwrap();
        connection
            .call(
                SaslHandshakeRequest::default().with_mechanism(mechanism.into()),
                SOON,
            )
            .await
            .unwrap();
        let response = connection
            .call(
                SaslAuthenticateRequest::default().with_auth_bytes(token.into()),
                SOON,
            )
            .await;
        assert_eq!(response.unwrap().error_code, code);
        assert_eq!(
            connection
                .call(MetadataRequest::default(), SOON)
                .await
                .is_ok(),
            code == 0
        );
    }
    let anonymous = Connection::open(&BrokerProfile::anonymous().on_loopback(ports.kafka), SOON)
        .await
        .unwrap();
    anonymous
        .call(MetadataRequest::default(), SOON)
        .await
        .unwrap_err();
    for path in ["/orders/_search", "/_ui/records?topic=orders"] {
        assert_eq!(
            http::get(local(ports.search.unwrap()), path, SOON)
                .await
                .unwrap()
                .0,
            401
        );
    }
    user.script("chronik-dev search orders '*'");
    assert!(
        !user
            .script("chronik-dev logs; chronik-dev status --json")
            .contains("sesame")
    );
}

#[test]
fn an_error_in_the_security_table_does_not_quote_a_password() {
    let user = User::new();
    user.file("chronik.toml", "[security.users]\nalice = sesame");
    let error = user.script("! chronik-dev up -d 2>&1");
    assert!(
        error.contains("line 2") && !error.contains("sesame"),
        "{error}"
    );
}

#[tokio::test]
async fn a_schema_that_exhausts_its_parser_is_refused_and_the_registry_goes_on() {
    let (_user, ports) = start("", "");
    let registry = RegistryClient::of(&[ports], &Security::default()).unwrap();
    let with_patterns = |count| {
        let patterns: Vec<_> = (0..count)
            .map(|number| serde_json::json!({ "pattern": format!("(a{{300}}){{300}}{number}") }))
            .collect();
        SchemaSource {
            schema_type: Format::Json,
            schema: serde_json::json!({ "anyOf": patterns }).to_string(),
            references: Vec::new(),
        }
    };
    let refusal = registry
        .register("a", &with_patterns(1000))
        .await
        .unwrap_err();
    assert!(
        refusal.to_string().contains("too much memory or time"),
        "{refusal}"
    );
    registry.register("a", &with_patterns(1)).await.unwrap();
}

#[tokio::test]
async fn the_registry_skips_the_trial_of_a_schema_only_if_the_executable_is_gone() {
    let user = User::new();
    user.script(&format!(
        "cp \"$(command -v chronik-dev)\" copy && ./copy up -d --schema-registry --port-base {}",
        base()
    ));
    let ports = user.data(&["status"])["nodes"][0]["ports"].take();
    let registry = RegistryClient::of(
        &[serde_json::from_value(ports).unwrap()],
        &Security::default(),
    )
    .unwrap();
    let schema = SchemaSource {
        schema_type: Format::Json,
        schema: "{}".to_owned(),
        references: Vec::new(),
    };
    user.script("chmod a-x copy");
    registry.register("a", &schema).await.unwrap_err();
    user.script("rm copy");
    registry.register("a", &schema).await.unwrap();
}

#[tokio::test]
async fn the_schema_command_lists_and_shows_schemas_of_a_cluster_with_sasl_and_tls() {
    let (user, ports) = start("", "--sasl --tls");
    let registry = RegistryClient::of(&[ports], &Security::default()).unwrap();
    for name in ["int", "long"] {
        let source = SchemaSource {
            schema_type: Format::Avro,
            schema: format!("\"{name}\""),
            references: Vec::new(),
        };
        registry.register("a/b c+", &source).await.unwrap();
    }
    let listed = user.data(&["schema", "list"]);
    assert_eq!(listed.as_array().unwrap().len(), 2);
    assert_eq!(
        listed[0],
        serde_json::json!({
            "subject": "a/b c+", "version": 2, "id": 3, "format": "AVRO", "schema": "\"long\"", "references": [],
        })
    );
    assert_eq!(user.data(&["schema", "show", "orders"]), listed[1]);
    assert_eq!(
        user.ok(&["schema", "show", "a/b c+", "--version", "1"]),
        "\"int\"\n"
    );
    user.fails(&["schema", "show", "a/b c+", "--version", "3"], 5, "[1, 2]");
    user.fails(
        &["schema", "show", "oders-value"],
        5,
        "did you mean orders-value?",
    );
}

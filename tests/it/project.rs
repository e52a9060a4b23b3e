//! The project file with `up`, `run`, `reset` and `init`.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf};
use chronik_client::transactions::init_request;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, ListTransactionsRequest, TransactionalId};
use nix::sys::signal::Signal;

use crate::setup::records_on_any_node;
use crate::support::cluster::{SOON, broker_at};
use crate::support::user::{Foreground, User, base};
use crate::support::wait::until;

const ORDERS: &str = "[topics.orders]\npartitions = 2\nseed = 'orders.jsonl'\n";
const VALUES: &str = "chronik-dev consume orders --from-beginning | sort -n";

/// A project whose seed has the numbers from 1 to `records`.
fn project(keys: &str, records: u32) -> User {
    let user = User::new();
    user.file("chronik.toml", &format!("port_base = {}\n{keys}", base()));
    user.script(&format!(
        r#"seq {records} | sed 's/.*/{{"value": &}}/' > orders.jsonl"#
    ));
    user
}

#[test]
fn a_seed_never_expires_unless_the_file_gives_its_topic_a_retention() {
    let invoices = "[topics.invoices]\nseed = 'orders.jsonl'\nconfig.retention.ms = 86400000";
    let user = project(&format!("nodes = 1\n{ORDERS}{invoices}"), 1);
    user.script("chronik-dev up -d");
    user.expect("chronik-dev topic describe orders", 0, "retention.ms=-1");
    user.expect(
        "chronik-dev topic describe invoices",
        0,
        "retention.ms=86400000",
    );
}

#[test]
fn repeating_the_up_command_adds_what_is_missing_and_seeds_once() {
    let user = project(ORDERS, 3);
    user.script("mkdir sub; cd sub; chronik-dev up -d & chronik-dev up -d; wait $!");
    user.script("echo 4 | chronik-dev produce orders; chronik-dev down");
    user.file(
        "chronik.toml",
        &format!(
            "{}config.retention.ms = 86400000\n[topics.invoices]",
            ORDERS.replace('2', "3")
        ),
    );
    user.expect("chronik-dev up -d", 0, "/_ui");
    user.expect(
        "chronik-dev topic describe orders",
        0,
        "retention.ms=86400000",
    );
    user.expect("chronik-dev topic list", 0, "invoices");

    user.file("chronik.toml", ORDERS);
    user.expect("chronik-dev up -d", 0, "has 3 partitions, not 2");
    user.file("orders.jsonl", r#"{"value": "other"}"#);
    user.expect("chronik-dev up -d", 0, "earlier version of its seed");
    assert_eq!(user.script(VALUES), "1\n2\n3\n4\n");
}

/// Runs the `up` command with these arguments, and returns when it has written a part of 8000 seed records.
async fn begin_seed(arguments: &[&str]) -> (User, Foreground) {
    // Each batch has one record, so the seed takes long enough to be interrupted.
    let user = project(
        &format!("name = 'dev'\nnodes = 1\n{ORDERS}config.max.message.bytes = 100"),
        8000,
    );
    let mut up = user.command(arguments);
    up.current_dir(user.path(""));
    let up = Foreground::spawn(up);
    until("the seed has begun", async || {
        let records = records_on_any_node(&user).await;
        (records > 10)
            .then_some(())
            .ok_or(format!("{records} records"))
    })
    .await;
    (user, up)
}

#[tokio::test]
async fn an_interrupted_seed_does_not_write_deleted_records_again() {
    let (user, mut up) = begin_seed(&["up", "-d"]).await;
    up.signal(Signal::SIGKILL);
    up.child.wait().unwrap();
    user.script("CHRONIK_PROJECT=none chronik-dev up -d");
    user.script("chronik-dev topic truncate orders; chronik-dev up -d");

    let topic = user.json(&["topic", "describe", "orders"]).1;
    let end = |partition: usize| {
        topic["data"]["partitions"][partition]["log_end"]
            .as_i64()
            .unwrap()
    };
    assert_eq!(end(0) + end(1), 8000);
    assert!(user.script(VALUES).ends_with("\n8000\n"));
}

#[tokio::test]
async fn a_cluster_that_is_stopped_during_its_seed_stays_stopped() {
    let (user, mut up) = begin_seed(&["up", "-d"]).await;
    user.script("chronik-dev down");
    assert_eq!(up.child.wait().unwrap().code(), Some(130));
    user.expect("chronik-dev ls", 0, "stopped");
}

#[tokio::test]
async fn a_seed_continues_without_duplicates_after_the_cluster_was_killed() {
    let (user, mut up) = begin_seed(&["up"]).await;
    up.signal(Signal::SIGKILL);
    up.child.wait().unwrap();
    assert!(up.stdout.next().is_none(), "READY came before the kill");

    user.script("chronik-dev up -d");
    assert_eq!(user.script(VALUES), user.script("seq 8000"));
}

#[test]
fn a_mistake_in_a_seed_is_reported_before_anything_starts() {
    let user = project(ORDERS, 2);
    user.script(r#"echo '{"vaule": 3}' >> orders.jsonl"#);
    user.expect(
        "chronik-dev up -d",
        2,
        r#"line 3: unknown key "vaule"; did you mean value?"#,
    );
    user.expect("chronik-dev status", 6, "error");
}

#[test]
fn the_first_port_of_the_file_is_the_bootstrap_port_unless_each_node_has_one() {
    let user = User::new();
    let port = base().parse::<u16>().unwrap();
    let status_with = |ports: &[u16]| {
        user.file("chronik.toml", &format!("nodes = 3\nports = {ports:?}"));
        let output = user.script("chronik-dev run -- chronik-dev status --json");
        serde_json::from_str::<serde_json::Value>(&output).unwrap()["data"].take()
    };
    let status = status_with(&[port, port + 1]);
    assert_eq!(status["bootstrap"], format!("127.0.0.1:{port}"));
    assert_eq!(status["nodes"][1]["ports"]["kafka"], port + 1);

    let ports = [port, port + 1, port + 2];
    let status = status_with(&ports);
    for (position, port) in ports.into_iter().enumerate() {
        assert_eq!(status["nodes"][position]["ports"]["kafka"], port);
    }
}

#[test]
fn options_override_variables_and_variables_override_the_file() {
    let user = project("nodes = 1", 0);
    user.expect("chronik-dev up --dry-run", 0, "1 nodes");
    user.expect("CHRONIK_NODES=2 chronik-dev up --dry-run", 0, "2 nodes");
    user.expect(
        "CHRONIK_NODES=2 chronik-dev up --dry-run --nodes 3",
        0,
        "3 nodes",
    );
}

#[test]
fn neither_a_test_nor_another_project_resets_the_stored_cluster() {
    let user = project(&format!("name = 'shop'\nnodes = 1\n{ORDERS}"), 1);
    user.script("chronik-dev up -d; echo 2 | chronik-dev produce orders; mkdir other; cp chronik.toml orders.jsonl other");
    assert_eq!(
        user.script(&format!(
            "chronik-dev run --port-base {} -- sh -c 'chronik-dev reset && {VALUES}'",
            base()
        )),
        "1\n"
    );
    for command in ["up -d", "reset", "reset --cluster shop", "down --wipe"] {
        user.expect(
            &format!("cd other; chronik-dev {command}"),
            5,
            "belongs to another project",
        );
    }
    assert_eq!(user.script(VALUES), "1\n2\n");
}

#[test]
fn the_reset_command_in_a_project_refuses_a_cluster_without_a_project() {
    let user = project(ORDERS, 1);
    user.script(&format!(
        "CHRONIK_PROJECT=none chronik-dev up -d --nodes 1 --port-base {}",
        base()
    ));
    user.expect(
        "CHRONIK_CLUSTER=dev chronik-dev reset",
        5,
        "was not set up from",
    );
    user.script("CHRONIK_PROJECT=none chronik-dev reset --cluster dev");
}

#[test]
fn partitions_with_one_replica_start_in_the_first_leader_epoch() {
    let user = project("nodes = 1\ntopics.wide.partitions = 20", 1);
    let printed = user.script("chronik-dev up -d; chronik-dev reset 2>&1");
    assert!(!printed.contains("leader epochs"), "{printed}");
}

#[test]
fn the_reset_command_deletes_nothing_if_the_file_needs_a_setting_that_is_not_in_effect() {
    let user = project(&format!("nodes = 1\n{ORDERS}"), 1);
    user.script("chronik-dev up -d");
    user.file(
        "chronik.toml",
        "settings.max.partitions = 50000\ntopics.wide.partitions = 20000",
    );
    user.expect("chronik-dev reset", 2, "max.partitions");
    assert_eq!(user.script(VALUES), "1\n");
}

#[tokio::test]
async fn the_reset_command_removes_records_topics_groups_and_transactions() {
    let user = project(&format!("name = 'dev'\nnodes = 1\n{ORDERS}"), 2);
    user.script(
        "chronik-dev up -d; chronik-dev topic create extra; echo 3 | chronik-dev produce orders",
    );
    user.script("chronik-dev group reset billing --to end --topic orders");
    let address = user.data(&["status"])["bootstrap"]
        .as_str()
        .map(broker_at)
        .unwrap();
    let broker = Admin::connect(&address, SOON).await.unwrap();
    until("a transaction is open", async || {
        begin_transaction(&broker)
            .await
            .map_err(|error| error.to_string())
    })
    .await;

    user.script("chronik-dev reset");
    assert_eq!(user.script(VALUES), "1\n2\n");
    user.expect("chronik-dev group list", 0, "no groups");
    user.expect("chronik-dev topic describe extra", 5, "no topic");
    let transactions = broker
        .call(ListTransactionsRequest::default())
        .await
        .unwrap()
        .transaction_states;
    let state = transactions[0].transaction_state.as_str();
    assert!(["CompleteAbort", "Empty"].contains(&state), "{state}");
}

async fn begin_transaction(broker: &Admin) -> Result<(), Box<dyn std::error::Error>> {
    let id = TransactionalId("t".into());
    broker
        .find_coordinator(CoordinatorOf::TransactionalId, "t")
        .await?;
    let producer = broker
        .call(init_request(&id, Duration::from_mins(10)))
        .await?;
    let add = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_group_id(chronik_client::admin::group_id("billing"));
    match broker.call(add).await?.error_code {
        0 => Ok(()),
        code => Err(format!("error {code}").into()),
    }
}

#[test]
fn the_init_command_writes_a_valid_file_and_overwrites_nothing() {
    let user = User::new();
    user.script("chronik-dev init; chronik-dev up --dry-run; echo mine > chronik.toml");
    user.expect("chronik-dev init", 5, "exists");
    assert_eq!(user.script("cat chronik.toml"), "mine\n");
}

#[test]
fn the_init_command_imports_compose_and_properties_files() {
    let user = User::new();
    for name in ["compose.yml", "server.properties"] {
        let file = format!("{}/tests/corpus/setups/{name}", env!("CARGO_MANIFEST_DIR"));
        insta::assert_snapshot!(
            name,
            user.script(&format!(
                "cp '{file}' .; chronik-dev init --from {name}; cat chronik.*"
            ))
        );
        user.script(&format!(
            "chronik-dev run --port-base {} --listen-containers=false -- true; rm chronik.*",
            base()
        ));
    }
}

#[test]
fn an_import_writes_nothing_if_the_override_exists() {
    let user = User::new();
    user.file("compose.yml", "services: {kafka: {image: apache/kafka}}");
    user.file("chronik.override.yml", "mine");
    user.expect(
        "chronik-dev init --from compose.yml",
        5,
        "chronik.override.yml exists",
    );
    assert_eq!(user.script("cat chronik.*"), "mine");
}

#[test]
fn only_the_cluster_option_reaches_the_cluster_of_another_project() {
    let user = User::new();
    user.script("mkdir shop blog other");
    for name in ["shop", "blog"] {
        user.file(
            &format!("{name}/chronik.toml"),
            &format!(
                "name = '{name}'\nnodes = 1\nport_base = {}\n[topics.orders]",
                base()
            ),
        );
    }
    user.script(
        "cd shop; chronik-dev up -d --schema-registry; chronik-dev produce orders --count 1",
    );
    user.expect("cd other; chronik-dev down", 5, "add --cluster shop");
    for directory in ["blog", "other"] {
        for command in [
            "down --wipe",
            "topic delete orders",
            "topic truncate orders",
            "reset",
            "kill 1",
            "produce orders --count 1",
        ] {
            user.expect(
                &format!("cd {directory}; CHRONIK_CLUSTER=shop chronik-dev {command}"),
                5,
                "belongs to another project",
            );
        }
    }
    user.expect(
        "cd blog; chronik-dev up -d; CHRONIK_CLUSTER=shop chronik-dev env",
        0,
        "CHRONIK_CLUSTER='blog'",
    );
    user.expect(r#"cd shop; eval "$(chronik-dev env)"; cd ../other; unset CHRONIK_CLUSTER; chronik-dev run -- printenv SCHEMA_REGISTRY_URL"#, 1, "");
    user.expect(
        "mv shop moved; cp moved/chronik.toml other; cd other; chronik-dev down --wipe || chronik-dev up -d", 5, "no longer exists");
    user.script("cd moved; chronik-dev up -d --cluster shop; chronik-dev status");
    let records =
        user.script("cd blog; chronik-dev consume orders --from-beginning --cluster shop");
    assert_eq!(records.lines().count(), 1);
}

#[test]
fn the_run_command_starts_beside_the_running_cluster_of_its_project() {
    let user = User::new();
    user.file(
        "chronik.toml",
        &format!(
            "nodes = 1\nports = [{}]\nschema_registry = {}",
            base(),
            base()
        ),
    );
    user.script("chronik-dev up -d");
    user.expect(
        "chronik-dev run -- chronik-dev topic create own",
        0,
        "this cluster has others",
    );
    user.script(&format!("chronik-dev run --port-base {} -- true", base()));
    user.expect("chronik-dev topic describe own", 5, "no topic");
}

#[test]
fn a_fault_test_can_fail_over_in_a_project_with_one_node_and_one_replica() {
    let user = project(
        "nodes = 1\nsettings.default.replication.factor = 1\ntopics.orders.replication_factor = 1\ntopics.other = {}",
        1,
    );
    let test = "chronik-dev reset && chronik-dev kill leader:orders/0 && chronik-dev produce orders --count 1";
    user.expect(
        &format!("chronik-dev run --settle 1s -- sh -c '{test}'"),
        0,
        "a failover needs 3 nodes",
    );
}

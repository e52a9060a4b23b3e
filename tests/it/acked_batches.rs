//! `verdict` finds out what has become of each acked batch.

use std::time::Duration;

use chronik_client::admin::{Admin, CoordinatorOf, ProducerIdentity};
use chronik_client::producer::{Acks, produce_request};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_client::{Api, BrokerAddress, ClientError, Connection};
use chronik_protocol::records::{BatchBuilder, TransactionResult};
use kafka_protocol::messages::TransactionalId;

use crate::support::cluster::{SOON, broker_at};
use crate::support::user::{User, describe_output};
use crate::support::wait::until;

#[test]
fn records_of_a_deleted_topic_are_no_loss_but_those_of_a_lost_disk_are() {
    let user = User::new();
    user.up(&["--ephemeral", "--client-links"]);
    let fill = || {
        user.ok(&[
            "topic",
            "create",
            "orders",
            "--partitions=3",
            "--replication-factor=1",
        ]);
        user.ok(&["produce", "orders", "--count=10", "--partition=0"]);
    };
    fill();
    user.ok(&["topic", "delete", "orders"]);
    let verdict = user.ok(&["verdict"]);
    assert!(!verdict.contains("not checked"), "{verdict}");
    fill();
    let broker = format!(
        "chronik {}, storage.sync=simulated",
        env!("CARGO_PKG_VERSION")
    );
    assert_eq!(user.data(&["verdict"])["broker"], broker);

    user.ok(&["kill", "leader:orders/0"]);
    let status = user.data(&["status"]);
    let down = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find(|node| node["pid"].is_null());
    user.ok(&["disk", "lose", down.unwrap()["name"].as_str().unwrap()]);
    user.ok(&["start", "all"]);
    let expect_loss = || {
        let (code, envelope) = user.json(&["verdict"]);
        assert_eq!(code, 1, "{envelope}");
        assert!(
            envelope
                .to_string()
                .contains("10 records acknowledged with acks=all"),
            "{envelope}"
        );
    };
    expect_loss();
    user.ok(&["topic", "delete", "orders"]);
    expect_loss();
}

#[test]
fn a_fault_is_injected_although_each_topic_is_deleted_at_once() {
    let user = User::new();
    // It ends when a node is down, or after enough topics for many faults.
    let suite = format!(
        "for n in $(seq 200); do
           for words in 'topic create' 'produce --count=1' 'topic delete'; do {bin} $words t$n; done
           {bin} status | grep -q 'fault.*kill' && break
         done; true",
        bin = env!("CARGO_BIN_EXE_chronik-dev")
    );
    let output = user.run(&["run", "--faults=leader-kill", "--", "sh", "-c", &suite]);
    let printed = describe_output(&output);
    // The suite may end before it meets the fault.
    assert!(matches!(output.status.code(), Some(0 | 7)), "{printed}");
    assert!(printed.contains("faults     kill node-"), "{printed}");
}

#[tokio::test]
async fn a_deletion_that_was_not_executed_does_not_excuse_the_records_of_its_topic() {
    let user = User::new();
    let status = user.up(&["--ephemeral", "--client-links"]);
    user.script("chronik-dev topic create orders; chronik-dev produce orders --count=10");
    let broker = broker_at(status["bootstrap"].as_str().unwrap());
    let admin = Admin::connect(&broker, Duration::from_secs(2))
        .await
        .unwrap();
    user.ok(&["net", "cut", "client", "all"]);
    admin.delete_topic("orders").await.unwrap_err();
    drop(admin);
    user.ok(&["heal"]);
    user.expect("chronik-dev verdict", 7, "delete orders got no result");

    user.ok(&["topic", "delete", "orders"]);
    user.expect("chronik-dev verdict", 0, "PASS");
}

#[test]
fn run_gives_no_pass_if_its_command_discards_records_with_reset() {
    let user = User::new();
    let fill = "chronik-dev topic create orders; chronik-dev produce orders --count=10";
    let run = |script| format!("chronik-dev run --strict -- sh -c '{script}'");
    user.expect(&run(format!("chronik-dev reset; {fill}")), 0, "PASS");
    user.expect(
        &run(format!("{fill}; chronik-dev reset; {fill}")),
        7,
        "has called `chronik-dev reset`",
    );
}

/// Sends a request on a new connection, until its error code is 0.
async fn succeed<R: Api + Clone>(
    broker: &BrokerAddress,
    request: R,
    code: fn(&R::Answer) -> i16,
) -> R::Answer {
    until("the request succeeds", async || {
        match send(broker, request.clone()).await {
            Ok(answer) if code(&answer) == 0 => Ok(answer),
            other => Err(format!("{:?}", other.as_ref().map(code))),
        }
    })
    .await
}

async fn send<R: Api>(broker: &BrokerAddress, request: R) -> Result<R::Answer, ClientError> {
    Connection::open(broker, SOON)
        .await?
        .call(request, SOON)
        .await
}

async fn write(broker: &BrokerAddress, producer: &TransactionalProducer, sequence: i32) {
    succeed(broker, producer.add_partitions("ledger", 1), |answer| {
        answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    })
    .await;
    let mut batch = BatchBuilder::new();
    batch.push(0, None, Some(&sequence.to_be_bytes()), &[]);
    let batch = batch
        .producer(producer.identity.id, producer.identity.epoch, sequence)
        .transactional()
        .build();
    let request =
        producer.produce_request(produce_request("ledger", [(0, batch)], Acks::All, SOON));
    succeed(broker, request, |answer| {
        answer.responses[0].partition_responses[0].error_code
    })
    .await;
}

#[tokio::test]
async fn a_late_commit_tears_the_next_transaction_of_the_older_protocol() {
    let user = User::new();
    let status = user.up(&["--nodes=1", "--client-links"]);
    let broker = broker_at(status["bootstrap"].as_str().unwrap());
    user.ok(&["topic", "create", "ledger"]);
    let admin = Admin::connect(&broker, SOON).await.unwrap();
    until("a coordinator", async || {
        admin
            .find_coordinator(CoordinatorOf::TransactionalId, "bank")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    let id = TransactionalId("bank".into());
    let granted = succeed(
        &broker,
        init_request(&id, Duration::from_mins(5)),
        |answer| answer.error_code,
    )
    .await;
    let producer = TransactionalProducer {
        id,
        protocol: TransactionProtocol::Classic,
        identity: ProducerIdentity {
            id: granted.producer_id.0,
            epoch: granted.producer_epoch,
        },
    };

    write(&broker, &producer, 0).await;
    user.ok(&["net", "deliver-late", "end-txn"]);
    succeed(
        &broker,
        producer.end_request(TransactionResult::Commit),
        |answer| answer.error_code,
    )
    .await;
    user.ok(&["verdict"]);
    write(&broker, &producer, 1).await;
    send(&broker, producer.end_request(TransactionResult::Abort))
        .await
        .unwrap();

    until("the marker is written", async || {
        let (code, envelope) = user.json(&["verdict"]);
        let text = envelope.to_string();
        (code == 1 && text.contains("torn-transaction"))
            .then_some(())
            .ok_or(text)
    })
    .await;
    user.ok(&["topic", "delete", "ledger"]);
    user.expect("chronik-dev verdict", 1, "committed by the cluster");
}

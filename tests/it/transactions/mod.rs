//! Commits and aborts transactions, replaces their producer, kills the coordinator in the middle of
//! a commit, and restarts all nodes.
//!
//! Invariant: a consumer with `read_committed` gets the records of a committed transaction from all
//! partitions, and no others.

mod disk_damage;

use std::collections::BTreeSet;
use std::path::Path;

use chronik_client::consumer::{FetchOptions, Position, fetch_request};
use chronik_client::producer::{Acks, produce_request};
use chronik_client::{BrokerAddress, Connection};
use chronik_model::NodeId;
use chronik_protocol::frame::{decode_response, encode_request};
use chronik_protocol::records::{BatchBuilder, BatchHeader, records, split};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    ApiKey, DescribeTransactionsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProducerId, RequestKind, ResponseKind, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::wait::until;
use crate::{damage, produce};

const TOPIC: &str = "orders";
const STATE_TOPIC: &str = "__transaction_state";
const PARTITIONS: u32 = 3;
const ID: TransactionalId = TransactionalId(StrBytes::from_static_str("payments"));
/// Longer than the test, so that no transaction times out.
const TIMEOUT_MS: i32 = 600_000;

const INVALID_PRODUCER_EPOCH: i16 = 47;
const PRODUCER_FENCED: i16 = 90;
const TRANSACTION_ABORTABLE: i16 = 120;

/// Sends a request in a version that [`Connection`] does not use.
async fn call(
    addr: &BrokerAddress,
    (key, version): (ApiKey, i16),
    request: RequestKind,
) -> Result<ResponseKind, String> {
    let exchange = async {
        let mut stream = TcpStream::connect(addr.socket).await?;
        let frame = encode_request(key, version, 0, "it", &request).unwrap();
        stream.write_all(&frame).await?;
        let mut response = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut response).await?;
        std::io::Result::Ok(response)
    };
    let response = timeout(SOON, exchange)
        .await
        .map_err(|_| format!("{key:?}: no response"))?
        .map_err(|error| format!("{key:?}: {error}"))?;
    Ok(decode_response(key, version, response.into()).unwrap().1)
}

async fn coordinator(cluster: &Cluster) -> NodeId {
    until("a coordinator", async || {
        let request = FindCoordinatorRequest::default()
            .with_key(ID.0.clone())
            .with_key_type(1);
        let mut last = String::new();
        for addr in cluster.bootstrap() {
            let asked = async {
                let connection = Connection::connect(&addr, SOON).await?;
                connection.call(request.clone(), SOON).await
            };
            match asked.await {
                Ok(found) if found.error_code == 0 => return Ok(NodeId(found.node_id.0 as u64)),
                other => last = format!("{other:?}"),
            }
        }
        Err(last)
    })
    .await
}

/// The result of a request: retriable errors are repeated, and these three end the transaction.
fn result(code: i16) -> Result<Result<(), i16>, String> {
    match code {
        0 => Ok(Ok(())),
        INVALID_PRODUCER_EPOCH | PRODUCER_FENCED | TRANSACTION_ABORTABLE => Ok(Err(code)),
        other => Err(format!("error {other}")),
    }
}

struct Producer<'a> {
    cluster: &'a Cluster,
    id: i64,
    epoch: i16,
    /// The next sequence number, which is the same in all partitions.
    sequence: i32,
}

impl<'a> Producer<'a> {
    async fn start(cluster: &'a Cluster) -> Self {
        Self::with_timeout(cluster, TIMEOUT_MS).await
    }

    async fn with_timeout(cluster: &'a Cluster, timeout_ms: i32) -> Self {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(ID))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        until("a producer session", async || {
            let addr = cluster.kafka(coordinator(cluster).await);
            let connection = Connection::connect(&addr, SOON)
                .await
                .map_err(|error| error.to_string())?;
            let session = connection
                .call(request.clone(), SOON)
                .await
                .map_err(|error| error.to_string())?;
            result(session.error_code)?.map_err(|code| format!("error {code}"))?;
            Ok(Self {
                cluster,
                id: session.producer_id.0,
                epoch: session.producer_epoch,
                sequence: 0,
            })
        })
        .await
    }

    /// Writes one record to each partition.
    async fn write(&mut self, value: &str) -> Result<(), i16> {
        for partition in 0..PARTITIONS {
            self.write_to(partition, value).await?;
        }
        self.sequence += 1;
        Ok(())
    }

    async fn write_to(&self, partition: u32, value: &str) -> Result<(), i16> {
        let batch = BatchBuilder::new().producer(self.id, self.epoch, self.sequence);
        let mut batch = batch.transactional();
        batch.push(0, None, Some(value.as_bytes()), &[]);
        let batches = [(partition, batch.build())];
        let request = produce_request(TOPIC, batches, Acks::All, SOON);
        let request = RequestKind::from(request.with_transactional_id(Some(ID)));
        until("a transactional record is written", async || {
            let leader = self.cluster.leader(TOPIC, partition).await;
            let addr = self.cluster.kafka(leader);
            let api = (ApiKey::Produce, 12);
            let ResponseKind::Produce(written) = call(&addr, api, request.clone()).await? else {
                panic!("the response of another API");
            };
            result(written.responses[0].partition_responses[0].error_code)
        })
        .await
    }

    /// Commits or aborts. The next transaction has a new epoch.
    async fn end(&mut self, is_committed: bool) -> Result<(), i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(ID)
            .with_producer_id(ProducerId(self.id))
            .with_producer_epoch(self.epoch)
            .with_committed(is_committed);
        until("a transaction ends", async || {
            let addr = self.cluster.kafka(coordinator(self.cluster).await);
            let api = (ApiKey::EndTxn, 5);
            let ResponseKind::EndTxn(ended) = call(&addr, api, request.clone().into()).await?
            else {
                panic!("the response of another API");
            };
            let ended_well = result(ended.error_code)?;
            if ended_well.is_ok() {
                self.epoch = ended.producer_epoch;
                self.sequence = 0;
            }
            Ok(ended_well)
        })
        .await
    }
}

/// Reads a partition with `read_committed` up to its last stable offset.
async fn read(cluster: &Cluster, partition: u32) -> Result<Vec<String>, String> {
    read_from(cluster, cluster.leader(TOPIC, partition).await, partition).await
}

async fn read_from(
    cluster: &Cluster,
    leader: NodeId,
    partition: u32,
) -> Result<Vec<String>, String> {
    let options = FetchOptions {
        bytes: 1,
        wait: SOON / 100,
        most: 1 << 20,
    };
    let start = Position {
        partition,
        offset: 0,
    };
    let request = fetch_request(TOPIC, &[start], options).with_isolation_level(1);
    let connection = Connection::connect(&cluster.kafka(leader), SOON)
        .await
        .map_err(|error| error.to_string())?;
    let mut fetched = connection
        .call(request, SOON)
        .await
        .map_err(|error| error.to_string())?;
    let data = fetched.responses.remove(0).partitions.remove(0);
    match data.error_code {
        0 => Ok(committed_values(data)),
        code => Err(format!("error {code}")),
    }
}

/// Skips the records of aborted transactions, as Kafka's consumer does.
fn committed_values(data: PartitionData) -> Vec<String> {
    let mut aborted = data.aborted_transactions.unwrap().into_iter().peekable();
    let mut skipped = BTreeSet::new();
    let mut values = Vec::new();
    for batch in split(data.records.unwrap()).unwrap() {
        let header = BatchHeader::parse(&batch).unwrap();
        while let Some(next) = aborted.next_if(|next| next.first_offset <= header.last_offset()) {
            skipped.insert(next.producer_id.0);
        }
        if header.is_control() {
            skipped.remove(&header.producer_id);
        } else if !skipped.contains(&header.producer_id) {
            let found = records(&batch).unwrap().into_iter();
            values.extend(
                found.map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()),
            );
        }
    }
    values
}

/// Waits until all partitions have exactly these values.
async fn shows(cluster: &Cluster, expected: &[&str]) {
    for partition in 0..PARTITIONS {
        until("the committed records", async || {
            let found = read(cluster, partition).await?;
            (found == expected)
                .then_some(())
                .ok_or(format!("{TOPIC}/{partition} has {found:?}"))
        })
        .await;
    }
}

/// Commits while the coordinator cannot reach the only replica of one partition, and kills it before that
/// partition has its marker. Returns the partition.
async fn commit_with_a_killed_coordinator(cluster: &Cluster, producer: &mut Producer<'_>) -> u32 {
    let killed = coordinator(cluster).await;
    let (partition, leader) = until("a partition with another leader", async || {
        for partition in 0..PARTITIONS {
            let leader = cluster.leader(TOPIC, partition).await;
            if leader != killed {
                return Ok((partition, leader));
            }
        }
        Err(format!("{killed} leads all partitions"))
    })
    .await;
    move_to(cluster, (TOPIC, partition), &[leader]).await;
    let before = read(cluster, partition).await.unwrap();
    cluster.isolate(leader).await;
    assert_eq!(producer.end(true).await, Ok(()));
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![ID]);
    let api = (ApiKey::DescribeTransactions, 0);
    let described = call(&cluster.kafka(killed), api, request.into()).await;
    let Ok(ResponseKind::DescribeTransactions(described)) = described else {
        panic!("no description: {described:?}");
    };
    let state = &described.transaction_states[0].transaction_state;
    assert_eq!(&**state, "PrepareCommit");
    assert_eq!(read_from(cluster, leader, partition).await, Ok(before));
    cluster.run(&format!("kill {killed}")).await;
    cluster.heal_links().await;
    // The node that was cut off has not seen the kill, and may name the old coordinator for a moment.
    until("another coordinator", async || {
        let named = coordinator(cluster).await;
        (named != killed)
            .then_some(())
            .ok_or(format!("{named} is named"))
    })
    .await;
    partition
}

#[tokio::test]
async fn search_and_read_committed_skip_aborted_records_and_end_at_an_open_transaction() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    let mut producer = Producer::start(&cluster).await;
    for value in ["aborted", "kept"] {
        producer.write(value).await.unwrap();
        producer.end(value == "kept").await.unwrap();
    }
    producer.write("open").await.unwrap();
    shows(&cluster, &["kept"]).await;
    let all = cluster.try_run("consume orders -o start").await;
    assert!(all.stderr.contains("--read-committed"), "{all}");
    assert_eq!(all.data()["count"], 9);
    for options in ["-o start", "--from-beginning -g billing -n 3"] {
        let command = format!("consume orders --read-committed {options}");
        let read = cluster.run(&command).await;
        let values: Vec<_> = read["messages"]
            .as_array()
            .unwrap()
            .iter()
            .map(|record| &record["value"])
            .collect();
        assert_eq!(values, ["kept"; 3]);
    }
    let found = cluster.run("search orders").await;
    let values: Vec<_> = found["hits"]
        .as_array()
        .unwrap()
        .iter()
        .map(|hit| &hit["document"]["message"])
        .collect();
    assert_eq!(values, ["kept"; 3], "{found}");
}

#[tokio::test]
async fn a_transaction_on_a_new_topic_commits_while_the_coordinator_is_cut_off_from_one_node() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let mut producer = Producer::start(&cluster).await;
    let coordinator = coordinator(&cluster).await;
    let controller = cluster.view(coordinator).await.unwrap().controller;
    let other = others(coordinator)
        .into_iter()
        .find(|node| Some(*node) != controller);
    cluster
        .run(&format!("net cut {} {coordinator}", other.unwrap()))
        .await;
    until("the third node leads the metadata", async || {
        let now = cluster.view(coordinator).await?.controller;
        now.filter(|node| *node != coordinator)
            .ok_or(format!("{now:?} leads"))
    })
    .await;
    cluster
        .run("topic create orders --partitions 3 --replication-factor 1")
        .await;
    producer.write("a").await.unwrap();
    producer.end(true).await.unwrap();
    shows(&cluster, &["a"]).await;
}

#[tokio::test]
async fn transactions_are_atomic_across_aborts_fencing_coordinator_failover_and_restarts() {
    let cluster = Cluster::up(Data::Kept).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    let mut first = Producer::start(&cluster).await;
    first.write("a").await.unwrap();
    shows(&cluster, &[]).await;
    first.end(true).await.unwrap();
    shows(&cluster, &["a"]).await;
    first.write("aborted").await.unwrap();
    first.end(false).await.unwrap();
    first.write("b").await.unwrap();
    first.end(true).await.unwrap();
    shows(&cluster, &["a", "b"]).await;

    first.write("fenced").await.unwrap();
    let mut second = Producer::start(&cluster).await;
    assert_eq!(first.write("fenced").await, Err(INVALID_PRODUCER_EPOCH));
    assert_eq!(first.end(true).await, Err(PRODUCER_FENCED));
    shows(&cluster, &["a", "b"]).await;

    second.write("c").await.unwrap();
    let moved = commit_with_a_killed_coordinator(&cluster, &mut second).await;
    shows(&cluster, &["a", "b", "c"]).await;

    second.write("d").await.unwrap();
    cluster.run("start all").await;
    move_to(&cluster, (TOPIC, moved), &NODES).await;
    cluster.run("kill all").await;
    cluster.run("start all").await;
    cluster.in_sync(TOPIC).await;
    shows(&cluster, &["a", "b", "c"]).await;
    second.end(true).await.unwrap();
    shows(&cluster, &["a", "b", "c", "d"]).await;
}

#[tokio::test]
async fn a_transactional_id_can_be_reused_after_the_topic_of_its_open_transaction_is_deleted() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    Producer::start(&cluster).await.write("open").await.unwrap();
    cluster.run("topic delete orders").await;
    cluster.create_topic(TOPIC, 1).await;
    let mut next = Producer::start(&cluster).await;
    next.write_to(0, "new").await.unwrap();
    next.end(true).await.unwrap();
}

#[tokio::test]
async fn a_producer_can_abort_a_timed_out_transaction_and_commit_the_next_one() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    let mut producer = Producer::with_timeout(&cluster, 3000).await;
    producer.write("late").await.unwrap();
    let leader = cluster.kafka(cluster.leader(TOPIC, 0).await);
    produce::one(&leader, (TOPIC, 0), b"behind", SOON)
        .await
        .unwrap();
    until("the coordinator aborts", async || {
        let found = read(&cluster, 0).await?;
        (found == ["behind"])
            .then_some(())
            .ok_or(format!("{found:?}"))
    })
    .await;
    assert_eq!(producer.write("later").await, Err(INVALID_PRODUCER_EPOCH));
    producer.end(false).await.unwrap();
    producer.write("next").await.unwrap();
    producer.end(true).await.unwrap();
}

/// Moves partition 0 of a topic to the first node alone.
async fn keep_one_replica(cluster: &Cluster, topic: &str) {
    move_to(cluster, (topic, 0), &NODES[..1]).await;
}

async fn move_to(cluster: &Cluster, (topic, partition): (&str, u32), replicas: &[NodeId]) {
    let admin = cluster.controller().await;
    until("the move begins", async || {
        let sent = admin.reassign(topic, partition, Some(replicas)).await;
        sent.map_err(|error| error.to_string())
    })
    .await;
    until("the move ends", async || {
        match admin.reassignments().await {
            Ok(moving) if moving.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

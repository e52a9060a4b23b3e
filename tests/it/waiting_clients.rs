//! Clients that wait for records, or do not read them, beside a consumer that does.

use std::time::Duration;

use chronik_client::consumer::{FetchOptions, Position, fetch_request};
use chronik_client::{BrokerAddress, Connection};
use chronik_protocol::frame;
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::cluster::{Cluster, Data, SOON, broker_at};
use crate::support::user::User;
use crate::support::wait::until;
use crate::{consume, produce};

/// Their largest responses are five times the node's budget.
const CLIENTS: usize = 40;
const RECORDS: usize = 32;
const RECORD_BYTES: usize = 500_000;

fn everything(wait: Duration, offset: usize) -> FetchRequest {
    let position = Position {
        partition: 0,
        offset: offset as i64,
    };
    let options = FetchOptions {
        bytes: 1,
        wait,
        most: 50 << 20,
    };
    fetch_request("orders", &[position], options)
}

/// Returns the leader of a partition that has nearly 16 MiB of records.
async fn filled(cluster: &Cluster) -> BrokerAddress {
    cluster.create_topic("orders", 1).await;
    let leader = cluster.kafka(cluster.leader("orders", 0).await);
    append(&leader, RECORDS).await;
    leader
}

async fn append(leader: &BrokerAddress, records: usize) {
    let value = vec![0; RECORD_BYTES];
    for _ in 0..records {
        let produced = produce::one(leader, ("orders", 0), &value, SOON).await;
        produced.unwrap();
    }
}

/// Sends the requests, and reads none of their responses.
async fn send(leader: &BrokerAddress, requests: &[FetchRequest]) -> TcpStream {
    let mut stream = TcpStream::connect(leader.socket).await.unwrap();
    for request in requests {
        let bytes = frame::encode_request(ApiKey::Fetch, 12, 0, "test", &request.clone().into());
        stream.write_all(&bytes.unwrap()).await.unwrap();
    }
    stream
}

fn records_in(response: &FetchResponse) -> usize {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter_map(|partition| partition.records.as_ref())
        .map(bytes::Bytes::len)
        .sum::<usize>()
        / RECORD_BYTES
}

async fn records_of_one_fetch(broker: &BrokerAddress) -> usize {
    let connection = Connection::connect(broker, SOON).await.unwrap();
    let response = connection.call(everything(Duration::ZERO, 0), SOON).await;
    records_in(&response.unwrap())
}

async fn gets_all_records_at_once(leader: &BrokerAddress) -> Result<(), String> {
    match records_of_one_fetch(leader).await {
        RECORDS => Ok(()),
        records => Err(format!("the response has {records} records")),
    }
}

#[tokio::test]
async fn a_fetch_that_waits_for_several_appends_gets_all_their_records() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = filled(&cluster).await;
    let connection = Connection::connect(&leader, SOON).await.unwrap();
    let request =
        everything(Duration::from_mins(5), RECORDS - 1).with_min_bytes(4 * RECORD_BYTES as i32);
    let response = connection.send(request).await.unwrap();
    append(&leader, 3).await;
    assert_eq!(records_in(&response.wait(SOON).await.unwrap()), 4);
}

#[tokio::test]
async fn a_relay_limits_a_fetch_response_to_one_mebibyte_of_records() {
    let user = User::new();
    let status = user.up(&["--nodes", "1", "--client-links"]);
    user.data(&["topic", "create", "orders", "--partitions", "1"]);
    let relay = broker_at(status["bootstrap"].as_str().unwrap());
    append(&relay, 4).await;
    assert_eq!(records_of_one_fetch(&relay).await, 2);
}

#[tokio::test]
async fn a_fetch_gets_all_records_at_once_while_many_other_consumers_are_long_polling() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = filled(&cluster).await;
    let at_the_end = [Duration::ZERO, Duration::from_mins(5)].map(|wait| everything(wait, RECORDS));
    let mut waiting = Vec::new();
    for _ in 0..CLIENTS {
        let mut stream = send(&leader, &at_the_end).await;
        // The node starts the second fetch before it sends the response to the first.
        stream.read_u32().await.unwrap();
        waiting.push(stream);
    }
    gets_all_records_at_once(&leader).await.unwrap();
}

#[tokio::test]
async fn clients_that_stop_reading_their_fetch_responses_do_not_block_other_consumers() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    let leader = filled(&cluster).await;
    let requests = vec![everything(Duration::ZERO, 0); 20];
    let mut frozen = Vec::new();
    for _ in 0..CLIENTS {
        let mut stream = send(&leader, &requests).await;
        stream.read_u32().await.unwrap();
        frozen.push(stream);
    }
    assert_eq!(consume::all(&cluster, "orders", 0).await.len(), RECORDS);
    drop(frozen);
    let is_whole = async || gets_all_records_at_once(&leader).await;
    until("the memory is free again", is_whole).await;
}

/// Java's consumer does this in `close()`, and waits for both responses.
#[tokio::test]
async fn closing_a_fetch_session_ends_its_long_poll() {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", 1).await;
    let leader = cluster.kafka(cluster.leader("orders", 0).await);
    let connection = Connection::connect(&leader, SOON).await.unwrap();
    let first = everything(Duration::ZERO, 0).with_session_epoch(0);
    let id = connection.call(first, SOON).await.unwrap().session_id;

    let long = everything(Duration::from_mins(5), 0).with_session_id(id);
    let poll = connection.send(long.clone().with_session_epoch(1)).await;
    let close = connection.send(long.with_topics(Vec::new())).await;

    let polled = poll.unwrap().wait(SOON).await.unwrap();
    assert_eq!((polled.error_code, polled.session_id), (0, id));
    let closed = close.unwrap().wait(SOON).await.unwrap();
    assert_eq!((closed.error_code, closed.session_id), (0, 0));
}

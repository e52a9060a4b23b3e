//! Search: every node returns results of the whole cluster, and reports missing partitions.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use chronik_client::http;
use serde_json::{Value, json};

use crate::metrics::samples;
use crate::produce;
use crate::search_errors::send_raw;
use crate::support::cluster::{Cluster, Data, NODES, SOON, others};
use crate::support::user::{User, base};
use crate::support::wait::until;

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 3;
/// Records of each partition.
const EACH: i64 = 10;

/// Returns the status code and the body of the response.
pub(crate) async fn post(
    addr: SocketAddr,
    path: &str,
    body: &Value,
) -> Result<(u16, Value), String> {
    let answer = http::post(addr, path, Bytes::from(body.to_string()), SOON * 3).await;
    let (status, body) = answer.map_err(|error| error.to_string())?;
    let body = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    Ok((status, body))
}

pub(crate) async fn get(addr: SocketAddr, path: &str) -> (u16, Value) {
    let (status, body) = http::get(addr, path, SOON * 3).await.unwrap();
    (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
}

/// A cluster with a topic that has [`EACH`] records in each partition.
pub(crate) async fn orders() -> Cluster {
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic(TOPIC, PARTITIONS).await;
    for partition in 0..PARTITIONS {
        for n in 0..EACH {
            let order = json!({
                "status": if n % 2 == 0 { "failed" } else { "paid" },
                "user": { "name": format!("user {partition}") },
                "amount": n,
            });
            let value = order.to_string();
            assert_eq!(produced(&cluster, partition, &value).await, n);
        }
    }
    cluster
}

/// Appends one record at the current leader and returns its offset. Retries after a change of
/// leaders: leadership may move to the preferred replica meanwhile, and a deposed leader does not
/// append what it rejects.
async fn produced(cluster: &Cluster, partition: u32, value: &str) -> i64 {
    const NOT_LEADER: &str = "error 6";
    let appended = until("a leader takes a record", async || {
        let leader = cluster.kafka(cluster.leader(TOPIC, partition).await);
        match produce::one(&leader, (TOPIC, partition), value.as_bytes(), SOON).await {
            Err(error) if error == NOT_LEADER => Err(error),
            appended => Ok(appended),
        }
    });
    appended.await.unwrap()
}

/// The document ids of all hits in a response.
fn places(answer: &Value) -> BTreeSet<String> {
    let hits = answer["hits"]["hits"].as_array().unwrap();
    let places: BTreeSet<String> = hits
        .iter()
        .map(|hit| hit["_id"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(places.len(), hits.len(), "a record is found once: {answer}");
    places
}

fn total(answer: &Value) -> i64 {
    answer["hits"]["total"]["value"].as_i64().unwrap()
}

/// One search must find all records. It waits for the leaders itself.
pub(crate) async fn all_found(addr: SocketAddr) -> Value {
    let (status, answer) = post(addr, &format!("/{TOPIC}/_search"), &json!({ "size": 100 }))
        .await
        .unwrap();
    assert_eq!(
        (status, &answer["timed_out"]),
        (200, &json!(false)),
        "{answer}"
    );
    assert_eq!(total(&answer), i64::from(PARTITIONS) * EACH, "{answer}");
    assert_eq!(places(&answer).len() as i64, total(&answer), "{answer}");
    assert_eq!(answer["_shards"]["failed"], 0, "{answer}");
    answer
}

#[tokio::test]
async fn a_search_on_any_node_returns_the_records_of_all_partitions() {
    let cluster = orders().await;
    let expected: BTreeSet<String> = (0..PARTITIONS)
        .flat_map(|partition| (0..EACH).map(move |offset| format!("{partition}-{offset}")))
        .collect();
    for node in NODES {
        let addr = cluster.search(node);
        let answer = all_found(addr).await;
        assert_eq!(places(&answer), expected, "{node}");
        assert_eq!(answer["_chronik"]["unsearched"], 0, "{answer}");
        asked_of_one_node(addr).await;
    }
    let data = cluster.run("search orders status:failed --size 100").await;
    assert_eq!(data["total"], i64::from(PARTITIONS) * EACH / 2);
    assert_eq!(data["hits"].as_array().unwrap().len(), 15);
    let data = cluster.run("search orders -status:failed --size 1").await;
    assert_eq!(data["total"], i64::from(PARTITIONS) * EACH / 2);
}

async fn asked_of_one_node(addr: SocketAddr) {
    let path = format!("/{TOPIC}/_search");
    let page = json!({
        "query": { "bool": {
            "must": [{ "match": { "status": "failed" } }],
            "filter": [{ "range": { "amount": { "gte": 4 } } }, { "term": { "_partition": 1 } }],
        } },
        "sort": [{ "amount": "desc" }],
        "from": 1,
        "size": 1,
        "_source": ["user.name"],
        "highlight": { "fields": { "status": {} } },
    });
    let (status, answer) = post(addr, &path, &page).await.unwrap();
    assert_eq!((status, total(&answer)), (200, 3), "{answer}");
    let hit = &answer["hits"]["hits"][0];
    assert_eq!(hit["_id"], "1-6", "{answer}");
    assert_eq!(hit["sort"], json!([6]));
    assert_eq!(hit["_source"], json!({ "user": { "name": "user 1" } }));
    assert_eq!(hit["highlight"]["status"], json!(["<em>failed</em>"]));
    told_by_one_node(addr).await;
}

async fn told_by_one_node(addr: SocketAddr) {
    let (status, answer) = get(addr, "/_all/_count?q=status:paid%20AND%20_partition:2").await;
    assert_eq!(
        (status, answer["count"].as_i64()),
        (200, Some(5)),
        "{answer}"
    );
    let (_, health) = get(addr, "/_cluster/health?wait_for_status=green&timeout=10s").await;
    assert_eq!(health["status"], "green", "{health}");
    let (_, shown) = get(addr, "/_ui/cluster").await;
    assert_eq!(
        shown["nodes"].as_array().unwrap().len(),
        NODES.len(),
        "{shown}"
    );
    assert!(
        shown["nodes"][0]["state"] == "serving" && shown["topics"][0]["name"] == TOPIC,
        "{shown}"
    );
    let page = send_raw(
        addr,
        "GET /_ui HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    )
    .await;
    let (head, body) = page.split_once("\r\n\r\n").unwrap();
    assert!(
        head.contains("content-security-policy: default-src 'none'; script-src 'nonce-"),
        "{head}"
    );
    assert!(
        !body.contains("{{") && !body.contains("//cdn") && body.contains("<script nonce="),
        "{body}"
    );
}

#[tokio::test]
async fn a_record_with_new_fields_is_found_at_once_with_its_exact_text() {
    let cluster = orders().await;
    all_found(cluster.search(NODES[0])).await;
    let own = r#"{"z": -943305.0469559873, "a": 123456789012345678901234567890, "n": 1.0}"#;
    assert_eq!(produced(&cluster, 0, own).await, EACH);
    let addr = cluster.search(others(cluster.leader(TOPIC, 0).await)[0]);
    for path in ["/orders/_search?q=z:*", "/orders/_search?q=z:*&pretty"] {
        let (_, body) = http::get(addr, path, SOON * 3).await.unwrap();
        let body = String::from_utf8(body.to_vec()).unwrap();
        assert!(body.contains(own), "{path}: {body}");
    }
    let (_, body) = http::get(addr, "/orders/_search?q=z:*&_source=z,n", SOON * 3)
        .await
        .unwrap();
    let parts = r#""_source":{"z":-943305.0469559873,"n":1.0}"#;
    assert!(String::from_utf8_lossy(&body).contains(parts), "{body:?}");
}

#[tokio::test]
async fn search_finds_all_records_after_a_leader_kill() {
    without_a_leader("kill").await;
}

#[tokio::test]
async fn search_does_not_wait_for_a_paused_leader() {
    without_a_leader("pause").await;
}

async fn without_a_leader(word: &str) {
    let cluster = orders().await;
    all_found(cluster.search(NODES[0])).await;
    let victim = cluster.leader(TOPIC, 0).await;
    cluster.run(&format!("{word} {}", victim.0)).await;
    for node in others(victim) {
        all_found(cluster.search(node)).await;
    }
}

/// A leader without a majority may have outdated data, because it cannot know about a new leader.
#[tokio::test]
async fn a_search_fails_if_no_node_has_a_majority() {
    let cluster = orders().await;
    let survivor = cluster.leader(TOPIC, 0).await;
    let addr = cluster.search(survivor);
    all_found(addr).await;
    for victim in others(survivor) {
        cluster.run(&format!("kill {victim}")).await;
    }
    let (status, answer) = post(addr, "/orders/_search?timeout=3s", &json!({}))
        .await
        .unwrap();
    assert!(
        status == 503 && answer["error"]["reason"].is_string(),
        "{answer}"
    );
    cluster.run("start all").await;
    all_found(addr).await;
}

/// The isolated node still reaches the Kafka ports of the others, as any client does.
#[tokio::test]
async fn every_node_finds_all_records_during_a_network_partition() {
    let cluster = orders().await;
    let lonely = cluster.leader(TOPIC, 0).await;
    cluster.run(&format!("net partition {lonely}")).await;
    until("the isolated node is not ready", async || {
        let health = http::get(cluster.metrics(lonely), "/health/ready", SOON).await;
        let (status, _) = health.map_err(|error| error.to_string())?;
        (status == 503)
            .then_some(())
            .ok_or(format!("status {status}"))
    })
    .await;
    for node in NODES {
        all_found(cluster.search(node)).await;
    }
    let found = cluster.run("search orders").await;
    assert_eq!(found["total"], i64::from(PARTITIONS) * EACH, "{found}");
    cluster.run("heal").await;
    all_found(cluster.search(lonely)).await;
}

#[tokio::test]
async fn a_search_that_does_not_reach_the_end_says_so_and_a_count_fails() {
    let cluster = orders().await;
    cluster
        .run("topic create single --partitions 1 --replication-factor 1")
        .await;
    let victim = cluster.leader("single", 0).await;
    cluster.run(&format!("kill {victim}")).await;
    let addr = cluster.search(others(victim)[0]);
    all_found(addr).await;

    let ((status, partial), (count_status, count), (strict_status, _), (_, hurried)) = tokio::join!(
        get(addr, "/orders,single/_search?timeout=3s"),
        get(addr, "/orders,single/_count?timeout=3s"),
        get(
            addr,
            "/orders,single/_search?timeout=3s&allow_partial_search_results=false"
        ),
        get(addr, "/orders/_search?timeout=1nanos"),
    );
    assert_eq!(
        (status, count_status, strict_status),
        (200, 503, 503),
        "{count}"
    );
    assert_eq!(total(&partial), i64::from(PARTITIONS) * EACH, "{partial}");
    assert_eq!(
        partial["_shards"]["failures"][0]["index"], "single",
        "{partial}"
    );
    for answer in [partial, hurried] {
        assert_eq!(answer["timed_out"], true, "{answer}");
        assert_eq!(answer["hits"]["total"]["relation"], "gte", "{answer}");
    }
}

/// The response to a search during which `change` deletes the records of the topic. The search
/// cannot end before that, because the partition of a second topic has no leader until afterwards.
async fn search_during(change: &[&str]) -> (u16, Value) {
    let cluster = orders().await;
    cluster
        .run("topic create single --partitions 1 --replication-factor 1")
        .await;
    let victim = cluster.leader("single", 0).await;
    cluster.run(&format!("kill {victim}")).await;
    let node = others(victim)[0];
    all_found(cluster.search(node)).await;
    let fetched_bytes = async || {
        let mut sum = 0.0;
        for node in others(victim) {
            sum += samples(&cluster, node).await["chronik_fetched_bytes_total"];
        }
        sum
    };
    let before = fetched_bytes().await;
    let changed = async {
        until("the search has read records", async || {
            (fetched_bytes().await > before)
                .then_some(())
                .ok_or(String::from("no fetch yet"))
        })
        .await;
        for command in change {
            cluster.run(command).await;
        }
        cluster.run("start all").await;
    };
    tokio::join!(get(cluster.search(node), "/orders,single/_search"), changed).0
}

#[tokio::test]
async fn a_search_is_not_complete_if_its_topic_is_emptied_or_replaced_meanwhile() {
    let (_, emptied) = search_during(&["topic truncate orders"]).await;
    assert_eq!(emptied["timed_out"], true, "{emptied}");
    let (status, replaced) = search_during(&[
        "topic delete orders",
        "topic create orders --partitions 3 --replication-factor 2",
    ])
    .await;
    assert!(
        status == 503 && replaced.to_string().contains("deleted during"),
        "{replaced}"
    );
}

#[test]
fn search_finds_the_fields_of_records_that_have_a_schema() {
    let user = User::new();
    let schemas = [
        (
            "avro",
            "order.avsc",
            r#"{"type":"record","name":"Order","fields":[{"name":"status","type":"string"},{"name":"amount","type":"long"}]}"#,
        ),
        (
            "protobuf",
            "order.proto",
            r#"syntax = "proto3"; message Order { string status = 1; int64 amount = 2; }"#,
        ),
        (
            "json",
            "order.json",
            r#"{"type":"object","properties":{"amount":{"type":"integer"}}}"#,
        ),
    ];
    let mut project = vec![format!("name = 'dev'\nnodes = 1\nport_base = {}", base())];
    for (topic, file, schema) in schemas {
        user.file(file, schema);
        project.push(format!(
            "[topics.{topic}]\n[schemas.{topic}-value]\nfile = '{file}'"
        ));
    }
    user.file("chronik.toml", &project.join("\n"));
    user.file(
        "records",
        "{\"status\":\"failed\",\"amount\":120}\n{\"status\":\"failed\",\"amount\":3}",
    );
    user.script("chronik-dev up -d");
    for (topic, ..) in schemas {
        user.script(&format!("chronik-dev produce {topic} < records"));
        for (query, hits) in [("status:failed", 2), ("failed", 2), ("amount:>100", 1)] {
            assert_eq!(
                user.data(&["search", topic, query])["total"],
                hits,
                "{topic}: {query}"
            );
        }
    }
}

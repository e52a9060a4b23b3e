//! Compares random searches on a real cluster with a simple model: a list of orders, and a function for each clause.

use std::cmp::Reverse;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::search::post;
use crate::support::cluster::{Cluster, Data, NODES};
use crate::support::user::User;

const WORDS: [&str; 5] = ["red", "read", "green", "blue", "black"];
const PARTITIONS: u32 = 3;
const ORDERS: i64 = 600;
const SEARCHES: usize = 200;

struct Order {
    partition: u32,
    offset: i64,
    /// Unique, and not in the order of the offsets.
    timestamp: i64,
    amount: Option<i64>,
    note: Vec<&'static str>,
}

/// A query in both notations, with its meaning.
struct Clause {
    json: Value,
    text: String,
    matches: Box<dyn Fn(&Order) -> bool>,
}

impl Clause {
    fn new(json: Value, text: String, matches: impl Fn(&Order) -> bool + 'static) -> Self {
        Self {
            json,
            text,
            matches: Box::new(matches),
        }
    }
}

fn word(rng: &mut StdRng) -> &'static str {
    WORDS.choose(rng).unwrap()
}

fn random_orders(rng: &mut StdRng) -> Vec<Order> {
    let now = chronik_client::producer::now_ms();
    let mut next_offsets = [0; PARTITIONS as usize];
    let order = |number| {
        let partition = rng.random_range(0..PARTITIONS);
        next_offsets[partition as usize] += 1;
        Order {
            partition,
            offset: next_offsets[partition as usize] - 1,
            timestamp: now - ORDERS * rng.random_range(0..50) + number,
            amount: rng.random_bool(0.8).then(|| rng.random_range(-5..20)),
            note: (0..rng.random_range(0..5)).map(|_| word(rng)).collect(),
        }
    };
    (0..ORDERS).map(order).collect()
}

/// A line of `produce --format json`.
fn line(order: &Order) -> String {
    let value = json!({ "price": { "amount": order.amount }, "note": order.note.join(", ").to_uppercase() });
    json!({ "partition": order.partition, "timestamp": order.timestamp, "value": value.to_string() }).to_string()
}

fn random_leaf(rng: &mut StdRng) -> Clause {
    let one = word(rng);
    let other = word(rng);
    let low = rng.random_range(-5..20);
    let high = low + rng.random_range(0..10);
    match rng.random_range(0..10) {
        0 => Clause::new(
            json!({ "match": { "note": format!("{one} {other}") } }),
            format!("note:({one} {other})"),
            move |order| order.note.contains(&one) || order.note.contains(&other),
        ),
        1 => Clause::new(
            json!({ "match_phrase": { "note": format!("{one} {other}") } }),
            format!("\"{one} {other}\""),
            move |order| order.note.windows(2).any(|pair| pair == [one, other]),
        ),
        2 => Clause::new(
            json!({ "term": { "note": one } }),
            one.to_owned(),
            move |order| order.note.contains(&one),
        ),
        3 => Clause::new(
            json!({ "terms": { "price.amount": [low, high] } }),
            format!("price.amount:(\"{low}\" \"{high}\")"),
            move |order| order.amount == Some(low) || order.amount == Some(high),
        ),
        4 => Clause::new(
            json!({ "range": { "price.amount": { "gte": low, "lt": high } } }),
            format!("price.amount:[{low} TO {high}}}"),
            move |order| {
                order
                    .amount
                    .is_some_and(|amount| (low..high).contains(&amount))
            },
        ),
        5 => Clause::new(
            json!({ "exists": { "field": "price" } }),
            "_exists_:price".to_owned(),
            |order| order.amount.is_some(),
        ),
        6 => Clause::new(
            json!({ "prefix": { "note": one[..2] } }),
            format!("note:{}*", &one[..2]),
            move |order| order.note.iter().any(|word| word.starts_with(&one[..2])),
        ),
        7 => Clause::new(
            json!({ "wildcard": { "note": "?l?ck" } }),
            "?l?ck".to_owned(),
            |order| order.note.contains(&"black"),
        ),
        8 => Clause::new(
            json!({ "range": { "_offset": { "gt": 10 * low } } }),
            format!("_offset:>{}", 10 * low),
            move |order| order.offset > 10 * low,
        ),
        _ => Clause::new(
            json!({ "term": { "_partition": 1 } }),
            "_partition:1".to_owned(),
            |order| order.partition == 1,
        ),
    }
}

fn random_clause(rng: &mut StdRng, depth: u32) -> Clause {
    if depth == 0 || rng.random_bool(0.3) {
        return random_leaf(rng);
    }
    let left = random_clause(rng, depth - 1);
    let right = random_clause(rng, depth - 1);
    let (json, operator, combine): (_, _, fn(bool, bool) -> bool) = match rng.random_range(0..3) {
        0 => (
            json!({ "must": left.json, "filter": right.json }),
            "AND",
            |left, right| left && right,
        ),
        1 => (
            json!({ "should": [left.json, right.json] }),
            "OR",
            |left, right| left || right,
        ),
        _ => (
            json!({ "must": left.json, "must_not": right.json }),
            "AND NOT",
            |left, right| left && !right,
        ),
    };
    let text = format!("({} {operator} {})", left.text, right.text);
    Clause::new(json!({ "bool": json }), text, move |order| {
        combine((left.matches)(order), (right.matches)(order))
    })
}

/// Sorts the orders as a random sort order demands, and returns that order for the request.
fn sort_at_random(rng: &mut StdRng, orders: &mut [&Order]) -> Value {
    match rng.random_range(0..3) {
        0 => {
            orders.sort_by_key(|order| Reverse(order.timestamp));
            Value::Null
        }
        1 => {
            orders.sort_by_key(|order| (order.amount.is_none(), order.amount, order.timestamp));
            json!("price.amount")
        }
        _ => {
            orders.sort_by_key(|order| {
                (
                    Reverse(order.amount),
                    order.partition,
                    Reverse(order.timestamp),
                )
            });
            json!([{ "price.amount": "desc" }, "_partition"])
        }
    }
}

#[tokio::test]
async fn random_searches_find_the_same_records_in_the_same_order_as_a_model() {
    let seed = seed();
    let rng = &mut StdRng::seed_from_u64(seed);
    let orders = random_orders(rng);
    let cluster = Cluster::up(Data::Ephemeral).await;
    cluster.create_topic("orders", PARTITIONS).await;
    let lines: Vec<String> = orders.iter().map(line).collect();
    let bootstrap = cluster.kafka(NODES[0]).socket.to_string();
    let words = [
        "produce",
        "orders",
        "--format",
        "json",
        "--bootstrap",
        &bootstrap,
    ];
    assert!(
        User::new()
            .run_with(&words, lines.join("\n").as_bytes())
            .status
            .success()
    );

    for _ in 0..SEARCHES {
        let clause = random_clause(rng, 3);
        let mut expected: Vec<&Order> = orders
            .iter()
            .filter(|order| (clause.matches)(order))
            .collect();
        let sort = sort_at_random(rng, &mut expected);
        let from = rng.random_range(0..20);
        let size = rng.random_range(0..20);
        let query = if rng.random() {
            clause.json
        } else {
            json!({ "query_string": { "query": clause.text } })
        };
        let request =
            json!({ "query": query, "sort": sort, "from": from, "size": size, "_source": false });
        let (status, answer) = post(
            cluster.search(*NODES.choose(rng).unwrap()),
            "/orders/_search",
            &request,
        )
        .await
        .unwrap();

        let context = format!("SEARCH_SEED={seed} repeats {request}: {answer}");
        assert_eq!(status, 200, "{context}");
        assert_eq!(
            answer["hits"]["total"],
            json!({ "value": expected.len(), "relation": "eq" }),
            "{context}"
        );
        let found: Vec<&str> = answer["hits"]["hits"]
            .as_array()
            .unwrap()
            .iter()
            .map(|hit| hit["_id"].as_str().unwrap())
            .collect();
        let page: Vec<String> = expected
            .iter()
            .skip(from)
            .take(size)
            .map(|order| format!("{}-{}", order.partition, order.offset))
            .collect();
        assert_eq!(found, page, "{context}");
    }
}

#[expect(clippy::disallowed_methods, reason = "the variable repeats a test")]
fn seed() -> u64 {
    std::env::var("SEARCH_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap())
}

//! Tests of sort orders, counts and aggregations.

use std::ops::Bound;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::*;
use crate::request::{Order, SortCriterion, SortKey};
use crate::results::FieldType;

fn by(key: SortKey, order: Order) -> SortCriterion {
    SortCriterion {
        key,
        order,
        may_be_unmapped: false,
    }
}

fn offsets(found: &PartitionHits) -> Vec<i64> {
    found.hits.iter().map(|hit| hit.offset).collect()
}

#[test]
fn hits_are_ranked_by_score_and_then_by_offset() {
    let fixture = Fixture::of(&[
        "fox",
        "fox fox fox",
        "a fox among many other animals",
        "fox",
    ]);
    let found = fixture
        .ask(&question(any_of(Field::AllText, "fox")))
        .unwrap();
    assert_eq!(offsets(&found), [1, 0, 3, 2]);
    assert!(found.hits[0].score > found.hits[1].score);
    assert_eq!(found.hits[1].score, found.hits[2].score);
}

#[test]
fn hits_are_sorted_by_field_with_missing_values_last() {
    let mut fixture = Fixture::of(&[r#"{"a":3,"b":"x"}"#, r#"{"a":1.5}"#, r#"{"b":"y"}"#]);
    fixture.push(&[r#"{"a":[0,9],"b":"x"}"#, r#"{"a":"text"}"#]);
    fixture.settle();
    assert_eq!(
        fixture.index.splits().len(),
        2,
        "values are compared between splits"
    );
    let sorted = |sort| {
        let question = SearchQuery {
            sort,
            ..question(Query::All)
        };
        fixture.ask(&question).unwrap()
    };
    let a = |order| by(SortKey::Field(path("a")), order);
    let rising = sorted(vec![a(Order::Asc)]);
    assert_eq!(offsets(&rising), [3, 1, 0, 4, 2]);
    let values: Vec<_> = rising.hits.iter().map(|hit| hit.sort[0].clone()).collect();
    assert_eq!(
        values[1..],
        [
            Some(Scalar::Float(1.5)),
            Some(Scalar::Float(3.0)),
            Some(Scalar::Text("text".to_owned())),
            None,
        ]
    );
    assert!(rising.hits.iter().all(|hit| hit.score.is_none()));
    let falling = sorted(vec![a(Order::Desc)]);
    assert_eq!(offsets(&falling), [4, 3, 0, 1, 2]);
    let b = by(SortKey::Field(whole("b")), Order::Desc);
    let two = sorted(vec![b, by(SortKey::Place, Order::Desc)]);
    assert_eq!(offsets(&two), [2, 3, 0, 4, 1]);
    let text = SearchQuery {
        sort: vec![by(SortKey::Field(Field::AllText), Order::Asc)],
        ..question(Query::All)
    };
    assert!(matches!(fixture.ask(&text), Err(SearchError::Invalid(_))));
}

#[test]
fn a_search_limits_its_hits_and_its_total_count_as_requested() {
    let mut fixture = Fixture::new();
    fixture.push_many(12_000);
    fixture.settle();
    let ask = |order, top, count_to| {
        let question = SearchQuery {
            query: term(path("word"), "w3"),
            top,
            sort: vec![by(SortKey::Place, order)],
            count_to,
            aggregations: None,
        };
        fixture.ask(&question).unwrap()
    };
    let first = ask(Order::Asc, 3, 100);
    assert_eq!((offsets(&first), first.total), (vec![3, 13, 23], 100));
    let last = ask(Order::Desc, 2, u64::MAX);
    assert_eq!((offsets(&last), last.total), (vec![11_993, 11_983], 1200));
    let none = ask(Order::Asc, 0, 0);
    assert_eq!((none.hits.len(), none.total), (0, 0));
    let n = SearchQuery {
        top: 2,
        sort: vec![by(SortKey::Field(path("n")), Order::Desc)],
        ..question(Query::All)
    };
    assert_eq!(offsets(&fixture.ask(&n).unwrap()), [11_999, 11_998]);
}

/// Texts of random length in which "common" occurs often and "rare" seldom.
fn varied(seed: u64, count: usize) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let one = |_| {
        let words = random.random_range(1..40);
        let word = |_| match random.random_range(0..100) {
            0..40 => "common",
            40 => "rare",
            _ => "other",
        };
        (0..words).map(word).collect::<Vec<_>>().join(" ")
    };
    (0..count).map(one).collect()
}

#[test]
fn an_optimized_top_hits_search_returns_the_same_hits_as_a_full_sort_by_score() {
    let mut fixture = Fixture::new();
    // Several splits, in memory and on disk, with many equal scores.
    for (seed, count) in [(1, 21_000), (2, 3000), (3, 40)] {
        for values in varied(seed, count).chunks(1000) {
            let mut batch = BatchBuilder::new();
            for value in values {
                let key = if value.len() % 2 == 0 {
                    "common"
                } else {
                    "rare"
                };
                batch.push(1000, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
            }
            fixture.append(batch.build());
        }
        fixture.settle();
    }
    fixture.push(&["common"; 500]);
    fixture.settle();
    assert!(fixture.index.splits().len() > 2);
    let fields = [Field::AllText, path("message"), Field::Key];
    for (field, word) in fields
        .iter()
        .flat_map(|field| ["common", "rare", "none"].map(|word| (field, word)))
    {
        for top in [1, 10, 64, 1000] {
            let skipping = SearchQuery {
                top,
                ..question(any_of(field.clone(), word))
            };
            // With an explicit sort order, even by score, each hit is visited.
            let looking = SearchQuery {
                sort: vec![by(SortKey::Score, Order::Desc)],
                ..skipping.clone()
            };
            let (skipping, looking) = (
                fixture.ask(&skipping).unwrap(),
                fixture.ask(&looking).unwrap(),
            );
            let best = |found: &PartitionHits| -> Vec<_> {
                let hits = found.hits.iter();
                hits.map(|hit| (hit.offset, hit.score)).collect()
            };
            assert_eq!(best(&skipping), best(&looking), "{field:?} {word} {top}");
            assert_eq!(skipping.total, looking.total, "{field:?} {word} {top}");
        }
    }
}

#[test]
fn a_search_returns_hits_with_equal_scores_in_offset_order() {
    let mut fixture = Fixture::new();
    fixture.push_many(28_000);
    fixture.settle();
    let filter = Query::Bool {
        must: Vec::new(),
        filter: vec![term(path("word"), "w3")],
        should: Vec::new(),
        must_not: vec![term(path("n"), 13)],
        at_least: 0,
    };
    let range = Query::Range {
        field: path("n"),
        lower: Bound::Included(Scalar::Integer(3)),
        upper: Bound::Unbounded,
    };
    let prefix = Query::Prefix {
        field: path("word"),
        prefix: "w".to_owned(),
    };
    for (query, first, total) in [
        (Query::All, [0, 1, 2], 28_000),
        (filter, [3, 23, 33], 2799),
        (range, [3, 4, 5], 27_997),
        (prefix, [0, 1, 2], 28_000),
    ] {
        for count_to in [0, 7, u64::MAX] {
            let question = SearchQuery {
                top: 3,
                count_to,
                ..question(query.clone())
            };
            let found = fixture.ask(&question).unwrap();
            assert_eq!(
                (offsets(&found), found.total),
                (first.to_vec(), count_to.min(total)),
                "{query:?}"
            );
            assert!(found.hits.iter().all(|hit| hit.score.is_some()));
        }
    }
}

#[test]
fn search_uses_the_kafka_timestamp_if_the_json_value_has_no_valid_timestamp() {
    let fixture = Fixture::of(&[
        r#"{"@timestamp":"1970-01-01T00:01:00Z","paid":"1970-01-01T00:00:09.5Z"}"#,
        r#"{"@timestamp":"no time"}"#,
        r#"{"@timestamp":30000,"paid":"1970-01-01T00:00:01.5Z"}"#,
        "plain",
    ]);
    let within = |field: &Field, from, to| Query::Range {
        field: field.clone(),
        lower: Bound::Included(Scalar::Date(from)),
        upper: Bound::Excluded(Scalar::Date(to)),
    };
    // The timestamps of the records are all in the first second.
    assert_eq!(fixture.find(within(&Field::Date, 0, 2000)), [1, 3]);
    assert_eq!(fixture.find(within(&Field::Date, 30_000, 60_001)), [0, 2]);
    assert_eq!(
        fixture.find(within(&Field::Timestamp, 0, 2000)),
        [0, 1, 2, 3]
    );
    let sorted = SearchQuery {
        sort: vec![by(SortKey::Field(Field::Date), Order::Desc)],
        ..question(Query::All)
    };
    assert_eq!(offsets(&fixture.ask(&sorted).unwrap()), [0, 2, 1, 3]);
    let asked = SearchQuery {
        top: 0,
        aggregations: Some(json!({
            "a": { "max": { "field": "@timestamp" }, "aggs": {} },
            "b": { "stats": { "field": "paid" } },
            "c": { "max": { "field": "_offset" } },
        })),
        ..question(Query::All)
    };
    let kinds = fixture.ask(&asked).unwrap().kinds;
    let kind = |name: &str, kind| (name.to_owned(), kind);
    let expected = [
        kind("@timestamp", FieldType::Date),
        kind("_offset", FieldType::Double),
        kind("paid", FieldType::Date),
    ];
    assert_eq!(kinds, FieldTypes::from(expected));
}

#[test]
fn a_search_reports_sort_fields_that_no_record_has_as_unmapped() {
    let mut fixture = Fixture::of(&[r#"{"user":{"name":"a"}}"#]);
    fixture.push_record(
        None,
        None,
        &[(Bytes::from("trace"), Some(Bytes::from("x")))],
    );
    fixture.settle();
    let fields = [
        path("user.name"),
        whole("user.name"),
        path("name"),
        Field::Timestamp,
        Field::Header(String::from("trace")),
        Field::Header(String::from("other")),
    ];
    let sorted = SearchQuery {
        sort: fields
            .map(|field| by(SortKey::Field(field), Order::Asc))
            .to_vec(),
        ..question(Query::All)
    };
    assert_eq!(fixture.ask(&sorted).unwrap().unmapped, [2, 5]);
}

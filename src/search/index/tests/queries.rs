//! Tests of each type of query on each type of field.

use std::ops::Bound;

use super::*;

const DOCUMENTS: [&str; 8] = [
    r#"{"user":{"name":"Ada Lovelace","age":36},"ok":true,"at":"2026-01-02T03:04:05.250Z"}"#,
    r#"{"user":{"name":"Alan Turing","age":41},"ok":false,"tags":["logic","Code Breaking"]}"#,
    r#"{"user":{"name":"Ada Byron","age":7.5},"at":"2026-02-01"}"#,
    "a plain line: error 404 at /index.html",
    "another plain line without trouble",
    r#"{"message":"the quick brown fox jumps","level":"warn"}"#,
    r#"{"message":"the quick red fox","level":"WARN","size":9007199254740993}"#,
    r#"["no","object"]"#,
];

fn fixture() -> Fixture {
    Fixture::of(&DOCUMENTS)
}

#[test]
fn a_match_query_finds_records_by_words_in_a_given_field_or_in_any_field() {
    let fixture = fixture();
    assert_eq!(fixture.find(any_of(path("user.name"), "ADA")), [0, 2]);
    assert_eq!(
        fixture.find(any_of(path("user.name"), "ada turing")),
        [0, 1, 2]
    );
    assert_eq!(fixture.find(every_of(path("user.name"), "ada byron")), [2]);
    assert_eq!(fixture.find(any_of(path("message"), "ada")), [0_i64; 0]);
    assert_eq!(fixture.find(any_of(Field::AllText, "ada error")), [0, 2, 3]);
    assert_eq!(fixture.find(any_of(path("message"), "plain")), [3, 4]);
    assert_eq!(fixture.find(any_of(path("tags"), "breaking")), [1]);
    assert_eq!(fixture.find(any_of(Field::AllText, "object")), [7]);
    assert_eq!(fixture.find(any_of(Field::AllText, "41")), [1]);
    assert_eq!(fixture.find(any_of(Field::AllText, "...")), [0_i64; 0]);
    assert_eq!(fixture.find(Query::All).len(), 8);
    assert_eq!(fixture.find(Query::Nothing).len(), 0);
}

#[test]
fn phrase_queries_respect_word_order_and_slop() {
    let fixture = fixture();
    let phrase = |text: &str, slop| Query::Phrase {
        field: path("message"),
        text: text.to_owned(),
        slop,
    };
    assert_eq!(fixture.find(phrase("quick brown", 0)), [5]);
    assert_eq!(fixture.find(phrase("brown quick", 0)), [0_i64; 0]);
    assert_eq!(fixture.find(phrase("quick fox", 0)), [0_i64; 0]);
    assert_eq!(fixture.find(phrase("quick fox", 1)), [5, 6]);
    assert_eq!(fixture.find(phrase("fox", 0)), [5, 6]);
    let everywhere = Query::Phrase {
        field: Field::AllText,
        text: "plain line".to_owned(),
        slop: 0,
    };
    assert_eq!(fixture.find(everywhere), [3, 4]);
}

#[test]
fn term_queries_match_exact_values() {
    let fixture = fixture();
    assert_eq!(fixture.find(term(path("user.name"), "ada")), [0, 2]);
    assert_eq!(fixture.find(term(path("user.name"), "Ada")), [0_i64; 0]);
    assert_eq!(fixture.find(term(whole("user.name"), "Ada Lovelace")), [0]);
    assert_eq!(
        fixture.find(term(whole("user.name"), "ada lovelace")),
        [0_i64; 0]
    );
    assert_eq!(fixture.find(term(whole("tags"), "Code Breaking")), [1]);
    assert_eq!(fixture.find(term(whole("nowhere"), "x")), [0_i64; 0]);
    assert_eq!(fixture.find(term(path("user.age"), 41)), [1]);
    assert_eq!(
        fixture.find(term(path("user.age"), Scalar::Float(36.0))),
        [0]
    );
    assert_eq!(
        fixture.find(term(path("user.age"), Scalar::Float(7.5))),
        [2]
    );
    assert_eq!(fixture.find(term(path("user.age"), "41")), [1]);
    assert_eq!(fixture.find(term(path("ok"), Scalar::Bool(false))), [1]);
    assert_eq!(fixture.find(term(path("ok"), "true")), [0]);
    assert_eq!(fixture.find(term(path("size"), 9_007_199_254_740_993)), [6]);
    assert_eq!(
        fixture.find(term(path("size"), 9_007_199_254_740_992)),
        [0_i64; 0]
    );
    let moment = Scalar::Date(1_767_323_045_250);
    assert_eq!(fixture.find(term(path("at"), moment)), [0]);
    assert_eq!(fixture.find(term(path("at"), "2026-02-01")), [2]);
    let several = Query::Terms {
        field: whole("level"),
        values: vec!["warn".into(), "WARN".into(), "info".into()],
    };
    assert_eq!(fixture.find(several), [5, 6]);
}

fn range(field: Field, lower: Bound<Scalar>, upper: Bound<Scalar>) -> Query {
    Query::Range {
        field,
        lower,
        upper,
    }
}

fn from(value: impl Into<Scalar>) -> Bound<Scalar> {
    Bound::Included(value.into())
}

fn beyond(value: impl Into<Scalar>) -> Bound<Scalar> {
    Bound::Excluded(value.into())
}

#[test]
fn range_queries_match_numbers_dates_and_text() {
    let fixture = fixture();
    let age = |lower, upper| range(path("user.age"), lower, upper);
    assert_eq!(fixture.find(age(from(36), Bound::Unbounded)), [0, 1]);
    assert_eq!(fixture.find(age(beyond(36), Bound::Unbounded)), [1]);
    assert_eq!(
        fixture.find(age(Bound::Unbounded, beyond(Scalar::Float(7.6)))),
        [2]
    );
    assert_eq!(fixture.find(age(from("7"), from("36"))), [0, 2]);
    assert_eq!(
        fixture.find(age(Bound::Unbounded, Bound::Unbounded)),
        [0, 1, 2]
    );
    let at = |lower, upper| range(path("at"), lower, upper);
    assert_eq!(fixture.find(at(from("2026-01-15"), Bound::Unbounded)), [2]);
    assert_eq!(
        fixture.find(at(from(Scalar::Date(0)), from("2026-01-31T00:00:00Z"))),
        [0]
    );
    let name = |lower, upper| range(whole("user.name"), lower, upper);
    assert_eq!(
        fixture.find(name(from("Ada C"), beyond("Alan Turing"))),
        [0]
    );
    let mixed = age(from(Scalar::Bool(true)), from(1));
    assert!(matches!(fixture.refuses(mixed), SearchError::Invalid(_)));
    let all = range(Field::AllText, from(1), Bound::Unbounded);
    assert!(matches!(fixture.refuses(all), SearchError::Invalid(_)));
}

#[test]
fn an_integer_in_a_query_matches_numbers_and_dates_in_epoch_milliseconds() {
    let fixture = Fixture::of(&[
        r#"{"when":"2024-01-10T12:00:00Z","price":-15.375}"#,
        r#"{"when":1704888000000,"price":15}"#,
        r#"{"when":"2025-06-01","price":2024}"#,
        r#"{"when":"soon"}"#,
    ]);
    let noon = 1_704_888_000_000;
    let range = |lower, upper| range(path("when"), lower, upper);
    let found = fixture.find(range(from(noon), Bound::Unbounded));
    assert_eq!(found, [0, 1, 2]);
    assert_eq!(fixture.find(range(from(noon), from(noon))), [0, 1]);
    assert_eq!(fixture.find(range(beyond(noon), Bound::Unbounded)), [2]);
    assert_eq!(fixture.find(range(from(noon), from(5))), [0_i64; 0]);
    assert_eq!(fixture.find(term(path("when"), noon)), [0, 1]);
    assert_eq!(fixture.find(term(path("price"), 2024)), [2]);
    let phrase = |name: &str, text: &str| Query::Phrase {
        field: path(name),
        text: text.to_owned(),
        slop: 0,
    };
    assert_eq!(fixture.find(phrase("price", "-15.375")), [0]);
    assert_eq!(fixture.find(phrase("when", "2024-01-10T12:00:00Z")), [0]);
    assert_eq!(
        fixture.find(phrase("when", "2024-01-10T13:00:00+01:00")),
        [0]
    );
}

#[test]
fn a_range_query_rejects_a_boolean_bound_or_a_date_beyond_the_year_2262() {
    let fixture = fixture();
    let far = Bound::Included(Scalar::Date(i64::MAX / 1_000_000 + 1));
    let words = fixture
        .refuses(range(path("at"), far, Bound::Unbounded))
        .to_string();
    assert!(words.contains("2262"), "{words}");
    let truth = Bound::Included(Scalar::Bool(true));
    let words = fixture
        .refuses(range(path("ok"), truth, Bound::Unbounded))
        .to_string();
    assert!(words.contains("have no order"), "{words}");
}

#[test]
fn a_search_can_filter_records_by_partition_offset_or_timestamp() {
    let fixture = fixture();
    assert_eq!(fixture.find(term(Field::Offset, 3)), [3]);
    assert_eq!(
        fixture.find(range(Field::Offset, beyond(2), from(5))),
        [3, 4, 5]
    );
    assert_eq!(
        fixture.find(range(Field::Offset, from(6), Bound::Unbounded)),
        [6, 7]
    );
    assert_eq!(
        fixture.find(range(Field::Offset, from(6), from(2))),
        [0_i64; 0]
    );
    assert_eq!(fixture.find(term(Field::Partition, 3)).len(), 8);
    assert_eq!(fixture.find(term(Field::Partition, 4)), [0_i64; 0]);
    assert_eq!(
        fixture
            .find(term(Field::Timestamp, Scalar::Date(1000)))
            .len(),
        8
    );
    assert_eq!(
        fixture.find(range(Field::Timestamp, beyond(1000), Bound::Unbounded)),
        [0_i64; 0]
    );
    let wrong = fixture.refuses(any_of(Field::Offset, "seven"));
    assert!(matches!(wrong, SearchError::Invalid(_)));
}

#[test]
fn a_term_query_on_a_record_key_or_header_matches_the_exact_value() {
    let mut fixture = Fixture::new();
    let header = |name: &'static str, value: &'static str| -> Header {
        (Bytes::from(name), Some(Bytes::from(value)))
    };
    let headers = [
        header("trace.id", "Abc-1"),
        header("kind", "x"),
        header("kind", "y"),
    ];
    fixture.push_record(Some(b"Order 17"), Some(b"first"), &headers);
    fixture.push_record(Some(&[0xff, 0xfe]), Some(b"second"), &[]);
    fixture.push_record(Some(b"Order 18"), None, &[header("kind", "z")]);
    fixture.settle();
    assert_eq!(fixture.find(term(Field::Key, "Order 17")), [0]);
    assert_eq!(fixture.find(term(Field::Key, "order 17")), [0_i64; 0]);
    assert_eq!(fixture.find(any_of(Field::AllText, "order")), [0, 2]);
    assert_eq!(fixture.find(any_of(Field::AllText, "abc")), [0]);
    let trace = Field::Header("trace.id".to_owned());
    assert_eq!(fixture.find(term(trace, "Abc-1")), [0]);
    let kind = || Field::Header("kind".to_owned());
    assert_eq!(fixture.find(term(kind(), "y")), [0]);
    assert_eq!(fixture.find(Query::Exists { field: kind() }), [0, 2]);
    assert_eq!(fixture.find(Query::Exists { field: Field::Key }), [0, 2]);
    let prefix = Query::Prefix {
        field: Field::Key,
        prefix: "Order".to_owned(),
    };
    assert_eq!(fixture.find(prefix), [0, 2]);
}

#[test]
fn prefix_wildcard_and_regexp_queries_find_records_with_matching_words() {
    let fixture = fixture();
    let prefix = |field: Field, prefix: &str| Query::Prefix {
        field,
        prefix: prefix.to_owned(),
    };
    let wildcard = |field: Field, pattern: &str| Query::Wildcard {
        field,
        pattern: pattern.to_owned(),
    };
    let regexp = |field: Field, pattern: &str| Query::Regexp {
        field,
        pattern: pattern.to_owned(),
    };
    assert_eq!(fixture.find(prefix(path("user.name"), "love")), [0]);
    assert_eq!(fixture.find(prefix(path("user.name"), "quick")), [0_i64; 0]);
    assert_eq!(fixture.find(prefix(Field::AllText, "trou")), [4]);
    assert_eq!(fixture.find(prefix(whole("user.name"), "Ada")), [0, 2]);
    assert_eq!(fixture.find(wildcard(path("message"), "qu*k")), [5, 6]);
    assert_eq!(fixture.find(wildcard(path("message"), "?ox")), [5, 6]);
    assert_eq!(
        fixture.find(wildcard(whole("user.name"), "*a* T?ring")),
        [1]
    );
    assert_eq!(fixture.find(regexp(path("message"), "bro..|red")), [5, 6]);
    assert_eq!(fixture.find(regexp(path("message"), "bro")), [0_i64; 0]);
    assert_eq!(fixture.find(regexp(whole("level"), "(?i)warn")), [5, 6]);
    let bad = fixture.refuses(regexp(path("message"), "(("));
    assert!(matches!(bad, SearchError::Invalid(_)));
    let number = fixture.refuses(prefix(Field::Offset, "1"));
    assert!(matches!(number, SearchError::Invalid(_)));
}

#[test]
fn an_exists_query_matches_records_with_a_value_in_the_field() {
    let long = format!(
        r#"{{"text":{{"long":"{}"}},"nothing":null}}"#,
        "long ".repeat(100)
    );
    let mut fixture = fixture();
    fixture.push(&[&long]);
    fixture.settle();
    let exists = |field: Field| Query::Exists { field };
    assert_eq!(fixture.find(exists(path("user"))), [0, 1, 2]);
    assert_eq!(fixture.find(exists(path("at"))), [0, 2]);
    assert_eq!(fixture.find(exists(path("text.long"))), [8]);
    assert_eq!(fixture.find(exists(path("text"))), [8]);
    assert_eq!(fixture.find(exists(path("nothing"))), [0_i64; 0]);
    assert_eq!(fixture.find(exists(Field::AllText)).len(), 9);
}

#[test]
fn a_bool_query_selects_records_by_its_must_should_filter_and_must_not_clauses() {
    let fixture = fixture();
    let ada = || any_of(path("user.name"), "ada");
    let byron = || any_of(path("user.name"), "byron");
    let quick = || any_of(path("message"), "quick");
    let all = |must: Vec<Query>, should: Vec<Query>, must_not: Vec<Query>, at_least| Query::Bool {
        must,
        filter: Vec::new(),
        should,
        must_not,
        at_least,
    };
    assert_eq!(
        fixture.find(all(vec![ada()], vec![], vec![byron()], 0)),
        [0]
    );
    assert_eq!(
        fixture.find(all(vec![], vec![ada(), quick()], vec![], 1)),
        [0, 2, 5, 6]
    );
    assert_eq!(
        fixture.find(all(vec![], vec![ada(), byron()], vec![], 2)),
        [2]
    );
    assert_eq!(
        fixture.find(all(vec![], vec![ada()], vec![], 2)),
        [0_i64; 0]
    );
    assert_eq!(
        fixture.find(all(vec![ada()], vec![quick()], vec![], 0)),
        [0, 2]
    );
    assert_eq!(
        fixture.find(all(vec![], vec![], vec![ada()], 0)),
        [1, 3, 4, 5, 6, 7]
    );
    assert_eq!(fixture.find(all(vec![], vec![], vec![], 0)).len(), 8);
    let filter = Query::Bool {
        must: Vec::new(),
        filter: vec![ada()],
        should: Vec::new(),
        must_not: Vec::new(),
        at_least: 0,
    };
    assert_eq!(fixture.find(filter.clone()), [0, 2]);
    let found = fixture.ask(&question(filter)).unwrap();
    assert!(found.hits.iter().all(|hit| hit.score == Some(0.0)));
    assert_eq!(
        fixture.find(Query::Best(vec![ada(), quick()])),
        [0, 2, 5, 6]
    );
    let boosted = Query::Boosted {
        query: Box::new(ada()),
        by: 2.0,
    };
    let best = |query| {
        fixture.ask(&question(query)).unwrap().hits[0]
            .score
            .unwrap()
    };
    assert!((best(boosted) - 2.0 * best(ada())).abs() < 0.001);
}

#[test]
fn the_index_rejects_queries_that_are_too_large_or_too_deeply_nested() {
    let mut fixture = fixture();
    let mut deep = Query::All;
    for _ in 0..100 {
        deep = Query::Best(vec![deep]);
    }
    assert!(matches!(fixture.refuses(deep), SearchError::TooMuch(_)));
    let wide = Query::Best(vec![Query::All; 5000]);
    assert!(matches!(fixture.refuses(wide), SearchError::TooMuch(_)));
    let pattern = |pattern: String| Query::Regexp {
        field: path("message"),
        pattern,
    };
    let large = pattern("(a{1000}){1000}".to_owned());
    assert!(matches!(fixture.refuses(large), SearchError::TooMuch(_)));
    let long = pattern("a".repeat(2000));
    assert!(matches!(fixture.refuses(long), SearchError::TooMuch(_)));
    let words: Vec<String> = (0..22_000).map(|n| format!("many{n}")).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    fixture.push(&words);
    fixture.settle();
    let many = Query::Prefix {
        field: path("message"),
        prefix: "many".to_owned(),
    };
    assert!(matches!(fixture.refuses(many), SearchError::TooMuch(_)));
    let top = SearchQuery {
        top: 10_001,
        ..question(Query::All)
    };
    assert!(matches!(fixture.ask(&top), Err(SearchError::TooMuch(_))));
}

#[test]
fn a_search_fails_with_a_timeout_error_if_its_deadline_has_passed() {
    let mut fixture = Fixture::new();
    fixture.push_many(5000);
    fixture.settle();
    let late = fixture.ask_until(&question(Query::All), Instant::now());
    assert_eq!(late.err(), Some(SearchError::TimedOut));
}

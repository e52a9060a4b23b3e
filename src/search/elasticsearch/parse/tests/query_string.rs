//! Tests of the query string syntax.

use super::*;

#[test]
fn a_query_string_follows_lucene_syntax() {
    let everywhere = |text: &str| word(Field::AllText, text);
    let (a, b, c) = (everywhere("a"), everywhere("b"), everywhere("c"));
    assert_eq!(line("a"), a);
    assert_eq!(
        line("a b"),
        boolean(vec![], vec![a.clone(), b.clone()], vec![])
    );
    assert_eq!(line("a OR b"), line("a || b"));
    assert_eq!(
        line("a AND b"),
        boolean(vec![a.clone(), b.clone()], vec![], vec![])
    );
    assert_eq!(line("a AND b"), line("a && b"));
    assert_eq!(
        line("+a -b"),
        boolean(vec![a.clone()], vec![], vec![b.clone()])
    );
    assert_eq!(
        line("a AND NOT b"),
        boolean(vec![a.clone()], vec![], vec![b.clone()])
    );
    assert_eq!(
        line("NOT b"),
        boolean(vec![Query::All], vec![], vec![b.clone()])
    );
    let inner = boolean(vec![], vec![b, c], vec![]);
    assert_eq!(
        line("a AND (b OR c)"),
        boolean(vec![a.clone(), inner], vec![], vec![])
    );
    assert_eq!(
        line("a^2"),
        Query::Boosted {
            query: Box::new(a),
            by: 2.0
        }
    );
    assert_eq!(line("it's"), everywhere("it's"));
    assert_eq!(line("x:a"), word(path("x"), "a"));
    assert_eq!(
        line("x:(a b)"),
        boolean(
            vec![],
            vec![word(path("x"), "a"), word(path("x"), "b")],
            vec![]
        )
    );
    assert_eq!(line("t:10\\:30"), word(path("t"), "10:30"));
    assert_eq!(line("*"), Query::All);
    assert_eq!(line("*:*"), Query::All);
    assert_eq!(line("x:*"), Query::Exists { field: path("x") });
    assert_eq!(line("_exists_:x"), Query::Exists { field: path("x") });
    assert_eq!(line(""), Query::Nothing);
}

#[test]
fn a_query_string_supports_phrases_patterns_and_ranges() {
    let phrase = |slop| Query::Phrase {
        field: Field::AllText,
        text: String::from("a \"b"),
        slop,
    };
    assert_eq!(line("\"a \\\"b\"~3"), phrase(3));
    assert_eq!(line("\"a \\\"b\""), phrase(0));
    assert_eq!(
        line("x:Ab*"),
        Query::Prefix {
            field: path("x"),
            prefix: String::from("ab")
        }
    );
    assert_eq!(
        line("x:a?b*"),
        Query::Wildcard {
            field: path("x"),
            pattern: String::from("a?b*")
        }
    );
    assert_eq!(line("x:a\\*"), word(path("x"), "a*"));
    assert_eq!(
        line("x:/a\\/b/"),
        Query::Regexp {
            field: path("x"),
            pattern: String::from("a/b")
        }
    );
    let range = |lower, upper| Query::Range {
        field: path("x"),
        lower,
        upper,
    };
    let whole = Scalar::Integer;
    assert_eq!(
        line("x:[1 TO 5}"),
        range(Bound::Included(whole(1)), Bound::Excluded(whole(5)))
    );
    assert_eq!(
        line("x:{* TO 5]"),
        range(Bound::Unbounded, Bound::Included(whole(5)))
    );
    assert_eq!(
        line("x:>5"),
        range(Bound::Excluded(whole(5)), Bound::Unbounded)
    );
    assert_eq!(
        line("x:<=5"),
        range(Bound::Unbounded, Bound::Included(whole(5)))
    );
    let since = Query::Range {
        field: Field::Timestamp,
        lower: Bound::Included(Scalar::Date(NOW - DAY)),
        upper: Bound::Unbounded,
    };
    assert_eq!(line("_timestamp:[now-1d TO *]"), since);
}

#[test]
fn a_query_string_query_applies_its_default_operator_and_fields_to_its_terms() {
    let asked = json!({ "query_string": { "query": "a b", "fields": ["x", "y"], "default_operator": "and" } });
    let best = |text| Query::Best(vec![word(path("x"), text), word(path("y"), text)]);
    assert_eq!(
        parsed(&asked),
        boolean(vec![best("a"), best("b")], vec![], vec![])
    );
    let asked = json!({ "query_string": { "query": "a OR b", "default_field": "x", "default_operator": "and" } });
    let either = boolean(
        vec![],
        vec![word(path("x"), "a"), word(path("x"), "b")],
        vec![],
    );
    assert_eq!(parsed(&asked), either);
}

//! Parses the queries that contain no other query. The query string uses the same builders.

use std::collections::BTreeSet;
use std::ops::Bound;

use regex::RegexBuilder;
use serde_json::Value;

use super::field::{field, operand, range_end};
use super::object::{
    RequestObject, invalid, list_contains, plain_text, shorten_and_escape, string_list, wrong_type,
};
use super::{ParseContext, Parsed};
use crate::query::{Field, Predicate, Query, lowercase, words};

/// Maximum values of one `terms` query.
const MAX_VALUES: usize = 4_000;
/// Maximum characters of a regular expression or a pattern.
const MAX_PATTERN: usize = 1000;
/// Maximum bytes of a compiled regular expression.
const MAX_REGEX_BYTES: usize = 1 << 20;
const MAX_REGEX_CACHE_BYTES: usize = 100 << 10;

/// How the words of a text must occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WordRule {
    Any,
    Every,
    Phrase { slop: usize },
}

/// The lower and the upper end of a range, as written.
pub(super) type Ends = [Bound<Value>; 2];

/// `{"FIELD": VALUE}`, or `{"FIELD": {"query": VALUE, ...}}` with options.
struct FieldClause<'a> {
    field: Field,
    value: &'a Value,
    options: RequestObject<'a>,
}

impl<'a> FieldClause<'a> {
    /// The first of the comma-separated `keys` has the value.
    fn read(kind: &'a str, body: &'a Value, keys: &str) -> Parsed<Self> {
        let (name, value) = RequestObject::with_any_keys(kind, body)?.single()?;
        let field = field(name)?;
        if !value.is_object() {
            return Ok(Self {
                field,
                value,
                options: RequestObject::new(kind, &Value::Null, keys)?,
            });
        }
        let options = RequestObject::new(kind, value, keys)?;
        let value = options.required(keys.split(',').next().unwrap_or(keys))?;
        Ok(Self {
            field,
            value,
            options,
        })
    }
}

pub(super) fn match_query(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let clause = FieldClause::read("match", body, "query, operator")?;
    let rule = parse_operator(clause.options.text("operator")?)?;
    text_query(&clause.field, clause.value, rule, context)
}

pub(super) fn match_phrase(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let clause = FieldClause::read("match_phrase", body, "query, slop")?;
    let slop = clause.options.count("slop")?.unwrap_or(0);
    text_query(
        &clause.field,
        clause.value,
        WordRule::Phrase { slop },
        context,
    )
}

pub(super) fn multi_match(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let object = RequestObject::new("multi_match", body, "query, fields, type, operator, slop")?;
    let rule = match object.text("type")? {
        None | Some("best_fields" | "most_fields") => parse_operator(object.text("operator")?)?,
        Some("phrase") => WordRule::Phrase {
            slop: object.count("slop")?.unwrap_or(0),
        },
        Some(other) => {
            return invalid(format!(
                "[multi_match.type] [{}] is not supported",
                shorten_and_escape(other)
            ));
        }
    };
    let text = object.required("query")?;
    in_any_field(&field_list(object)?, context, |field, context| {
        text_query(field, text, rule, context)
    })
}

/// The option `fields`. Without it, all fields are searched.
pub(super) fn field_list(object: RequestObject) -> Parsed<Vec<Field>> {
    match object.get("fields") {
        None => Ok(vec![Field::Everything]),
        Some(names) => string_list("fields", names)?
            .iter()
            .map(|name| field(name))
            .collect(),
    }
}

/// Builds one query for each field. Each further field counts as a clause.
pub(super) fn in_any_field(
    fields: &[Field],
    context: &mut ParseContext,
    build: impl Fn(&Field, &mut ParseContext) -> Parsed<Query>,
) -> Parsed<Query> {
    context.count_clauses(fields.len().saturating_sub(1))?;
    let queries = fields
        .iter()
        .map(|field| build(field, context))
        .collect::<Parsed<Vec<_>>>()?;
    Ok(Query::any_of(queries))
}

/// Parses `operator` or `default_operator`: `and` or `or` (the default), ignoring case.
pub(super) fn parse_operator(operator: Option<&str>) -> Parsed<WordRule> {
    match operator.map(str::to_lowercase).as_deref() {
        None | Some("or") => Ok(WordRule::Any),
        Some("and") => Ok(WordRule::Every),
        Some(other) => invalid(format!(
            "operator [{}] is neither [and] nor [or]",
            shorten_and_escape(other)
        )),
    }
}

/// Matches the words of a text, or its value as a whole: `404` finds that number, and `2026-03` each date in that month.
/// Each further word counts as a clause.
pub(super) fn text_query(
    field: &Field,
    value: &Value,
    rule: WordRule,
    context: &mut ParseContext,
) -> Parsed<Query> {
    let operand = operand(field, value, context)?;
    context.count_bytes(operand.text.len())?;
    let found: Vec<String> = words(&operand.text, 0)
        .map(|word| lowercase(&operand.text[word]).into_owned())
        .collect();
    if field.is_analyzed() && found.is_empty() && !operand.text.trim().is_empty() {
        // Punctuation such as `->` is in no word.
        let symbols = Pattern {
            kind: "match",
            text: &operand.text,
            to_regex: |text| format!(".*{}.*", regex::escape(text)),
            ignores_case: false,
        };
        return symbols.query(field, context);
    }
    // The words of a date or of a fraction would match unrelated texts one by one.
    let rule = if operand.is_only_text() {
        rule
    } else {
        WordRule::Phrase { slop: 0 }
    };
    let whole = Query::on(field, Predicate::OneOf(vec![operand]));
    if let Some(literal) = field.literal_keyword() {
        return Ok(Query::any_of([
            whole,
            text_query(&literal, value, rule, context)?,
        ]));
    }
    if !field.is_analyzed() || found.is_empty() {
        return Ok(whole);
    }
    context.count_clauses(found.len() - 1)?;
    let any_word = |words: BTreeSet<String>| Query::on(field, Predicate::AnyWord(words));
    let by_words = match rule {
        WordRule::Phrase { slop } if found.len() > 1 => {
            let slop = slop.min(u32::MAX as usize);
            Query::on(field, Predicate::Phrase { words: found, slop })
        }
        WordRule::Every => Query::all_of(found.into_iter().map(|word| any_word([word].into()))),
        _ => any_word(found.into_iter().collect()),
    };
    Ok(Query::any_of([whole, by_words]))
}

pub(super) fn term(body: &Value, context: &ParseContext) -> Parsed<Query> {
    let clause = FieldClause::read("term", body, "value")?;
    exact_query(&clause.field, std::slice::from_ref(clause.value), context)
}

pub(super) fn terms(body: &Value, context: &ParseContext) -> Parsed<Query> {
    let (name, values) = RequestObject::with_any_keys("terms", body)?.single()?;
    let values = values
        .as_array()
        .ok_or_else(|| wrong_type("terms", "an array", values))?;
    if values.len() > MAX_VALUES {
        return invalid(format!("[terms] takes at most {MAX_VALUES} values"));
    }
    exact_query(&field(name)?, values, context)
}

/// Matches a whole value. As in Elasticsearch, it also matches one word of a text, which must be given in lower case.
fn exact_query(field: &Field, values: &[Value], context: &ParseContext) -> Parsed<Query> {
    let operands = values
        .iter()
        .map(|value| operand(field, value, context))
        .collect::<Parsed<Vec<_>>>()?;
    let words = operands
        .iter()
        .map(|operand| operand.text.clone())
        .collect();
    let by_words = field
        .is_analyzed()
        .then(|| Query::on(field, Predicate::AnyWord(words)));
    Ok(Query::any_of(
        [Query::on(field, Predicate::OneOf(operands))]
            .into_iter()
            .chain(by_words),
    ))
}

pub(super) fn range(body: &Value, context: &ParseContext) -> Parsed<Query> {
    const FORMATS: &str =
        "strict_date_optional_time, date_optional_time, epoch_millis, yyyy-MM-dd, strict_date_time";
    let (name, value) = RequestObject::with_any_keys("range", body)?.single()?;
    let object = RequestObject::new("range", value, "gte, gt, lte, lt, format")?;
    let mut formats = object
        .text("format")?
        .into_iter()
        .flat_map(|format| format.split("||"));
    if let Some(other) = formats.find(|format| !list_contains(FORMATS, format)) {
        let other = shorten_and_escape(other);
        return invalid(format!(
            "[range.format] [{other}] is not supported; supported are [{FORMATS}]"
        ));
    }
    let end = |inner: &str, outer: &str| match (object.get(inner), object.get(outer)) {
        (None, None) => Ok(Bound::Unbounded),
        (Some(value), None) => Ok(Bound::Included(value.clone())),
        (None, Some(value)) => Ok(Bound::Excluded(value.clone())),
        _ => invalid(format!("[range] takes [{inner}] or [{outer}], not both")),
    };
    range_query(
        &field(name)?,
        &[end("gte", "gt")?, end("lte", "lt")?],
        context,
    )
}

/// If an end is a whole day, `gte` and `lte` include all of it, and `gt` and `lt` none of it.
pub(super) fn range_query(
    field: &Field,
    [lower, upper]: &Ends,
    context: &ParseContext,
) -> Parsed<Query> {
    if *field == Field::Everything {
        return invalid("a range needs a field, as in amount:>100");
    }
    let end = |end: &Bound<Value>| match end {
        Bound::Unbounded => Ok(Bound::Unbounded),
        Bound::Included(value) => range_end(field, value, context).map(Bound::Included),
        Bound::Excluded(value) => range_end(field, value, context).map(Bound::Excluded),
    };
    Ok(Query::on(
        field,
        Predicate::Range {
            lower: end(lower)?,
            upper: end(upper)?,
        },
    ))
}

/// Parses `prefix`, `wildcard` or `regexp`, as `kind` says. `to_regex` converts the pattern.
pub(super) fn pattern(
    kind: &str,
    body: &Value,
    to_regex: fn(&str) -> String,
    context: &mut ParseContext,
) -> Parsed<Query> {
    let clause = FieldClause::read(kind, body, "value, case_insensitive")?;
    let pattern = Pattern {
        kind,
        text: &plain_text(kind, clause.value)?,
        to_regex,
        ignores_case: clause.options.flag("case_insensitive")? == Some(true),
    };
    pattern.query(&clause.field, context)
}

/// A pattern as it is written in a query.
pub(super) struct Pattern<'a> {
    /// The name of the query, for errors.
    pub kind: &'a str,
    pub text: &'a str,
    pub to_regex: fn(&str) -> String,
    /// In a field with words, the case never matters.
    pub ignores_case: bool,
}

impl Pattern<'_> {
    /// Fails if the pattern is too long, or its regular expression is invalid or too large.
    pub(super) fn query(&self, field: &Field, context: &mut ParseContext) -> Parsed<Query> {
        context.count_pattern()?;
        let own = self.compile_for(field)?;
        Ok(match field.literal_keyword() {
            Some(literal) => Query::any_of([own, self.compile_for(&literal)?]),
            None => own,
        })
    }

    fn compile_for(&self, field: &Field) -> Parsed<Query> {
        let Self { kind, text, .. } = self;
        if text.chars().nth(MAX_PATTERN).is_some() {
            return invalid(format!("[{kind}] takes at most {MAX_PATTERN} characters"));
        }
        let compile = |regex: &str| {
            RegexBuilder::new(regex)
                .case_insensitive(self.ignores_case || field.is_analyzed())
                .dot_matches_new_line(true)
                .size_limit(MAX_REGEX_BYTES)
                .dfa_size_limit(MAX_REGEX_CACHE_BYTES)
                .nest_limit(50)
                .build()
        };
        // The first compilation rejects a text such as `a)|(b`, which would escape from the anchors.
        let regex = (self.to_regex)(text);
        let why = match compile(&regex).and_then(|_| compile(&format!("^(?:{regex})$"))) {
            Ok(regex) => return Ok(Query::on(field, Predicate::Pattern(regex))),
            Err(regex::Error::CompiledTooBig(_)) => "is too complex",
            Err(_) => "is not a regular expression",
        };
        invalid(format!("[{kind}] [{}] {why}", shorten_and_escape(text)))
    }
}

pub(super) fn prefix_to_regex(prefix: &str) -> String {
    regex::escape(prefix) + ".*"
}

/// `*` stands for any characters, `?` for one, and a backslash escapes the next character.
pub(super) fn wildcard_to_regex(pattern: &str) -> String {
    let mut regex = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        regex += &match letter {
            '*' => String::from(".*"),
            '?' => String::from("."),
            '\\' => regex::escape(&letters.next().unwrap_or(letter).to_string()),
            _ => regex::escape(&letter.to_string()),
        };
    }
    regex
}

pub(super) fn exists(body: &Value) -> Parsed<Query> {
    let object = RequestObject::new("exists", body, "field")?;
    Ok(exists_query(&field(object.required_text("field")?)?))
}

pub(super) fn exists_query(field: &Field) -> Query {
    match field {
        Field::Everything => Query::all_of([]),
        field => Query::on(field, Predicate::Exists),
    }
}

/// Selects records by ids of the form `PARTITION-OFFSET`. An id of any other form matches no record.
pub(super) fn ids(body: &Value, context: &mut ParseContext) -> Parsed<Query> {
    let object = RequestObject::new("ids", body, "values")?;
    let ids = string_list("ids.values", object.required("values")?)?;
    context.count_clauses(ids.len())?;
    let record = |id: &String| {
        let (partition, offset) = id.split_once('-')?;
        let partition = exact_query(&Field::Partition, &[partition.into()], context).ok()?;
        let offset = exact_query(&Field::Offset, &[offset.into()], context).ok()?;
        Some(Query::all_of([partition, offset]))
    };
    Ok(Query::any_of(ids.iter().filter_map(record)))
}

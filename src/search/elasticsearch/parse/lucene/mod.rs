//! Parses Lucene's query syntax for `query_string` and `?q=`, for example:
//! `error AND host:web-* -status:[200 TO 299] "out of memory"~2 msg:(a b)^2 _exists_:user /ab+c/`
//!
//! tantivy's own query parser has a different syntax: an apostrophe opens a quoted phrase, `&&`,
//! `||` and `!` are not operators, and an escaped `*` is still a wildcard. This parser also limits
//! the length and the nesting of a query.

mod cursor;

use serde_json::Value;

use self::cursor::{Conjunction, Cursor, Word};
use super::field::{field, weighted_field};
use super::leaf::{self, has_field, parse_operator, phrase_query, words_query};
use super::object::{RequestObject, invalid, shorten_and_escape, string_list};
use super::query::{any_of, apply_boost, minimum_should_match, scale_scores};
use super::range::between;
use super::{ParseContext, Parsed};
use crate::{Field, Operator, Query, Scalar};

/// Maximum bytes of a query.
const MAX_BYTES: usize = 16 << 10;

/// The fields that are searched for words without a field name, with their weights.
type Fields = [(Field, f32)];

/// Parses an Elasticsearch `query_string` query (Lucene syntax). `depth` is how deeply it is nested in other queries.
/// Fails on a syntax error or an invalid field or option, or if the query is too long, is nested too deeply or has too
/// many clauses.
pub fn query_string(body: &Value, context: &mut ParseContext, depth: usize) -> Parsed<Query> {
    const KNOWN: &str = "query, default_field, fields, default_operator, minimum_should_match, \
                         boost, lenient";
    let object = RequestObject::new("query_string", body, KNOWN)?;
    object.flag("lenient")?;
    let text = object.required_text("query")?;
    let fields = match (object.text("default_field")?, object.get("fields")) {
        (Some(_), Some(_)) => {
            return invalid("[query_string] takes [default_field] or [fields], not both");
        }
        (Some(name), None) => vec![weighted_field(name)?],
        (None, Some(names)) => {
            let names = string_list("query_string.fields", names)?;
            let fields = names.iter().map(|name| weighted_field(name));
            fields.collect::<Parsed<_>>()?
        }
        (None, None) => vec![(Field::AllText, 1.0)],
    };
    let reader = QueryStringParser {
        operator: parse_operator(object.text("default_operator")?)?,
        at_least: object.get("minimum_should_match"),
        scope: context,
    };
    apply_boost(reader.read(text, &fields, depth)?, object)
}

/// Parses `text`, the Lucene query in the URL parameter `q`. `default_field` and `operator` are the URL parameters `df`
/// and `default_operator`, if given.
///
/// Fails on a syntax error, or an invalid field or operator. Also fails if the query is too long or too deeply nested,
/// or if the request has too many clauses, which `context` counts.
pub fn parse_url_query(
    text: &str,
    default_field: Option<&str>,
    operator: Option<&str>,
    context: &mut ParseContext,
) -> Parsed<Query> {
    let fields = [default_field.map_or(Ok((Field::AllText, 1.0)), weighted_field)?];
    let reader = QueryStringParser {
        operator: parse_operator(operator)?,
        at_least: None,
        scope: context,
    };
    reader.read(text, &fields, 1)
}

struct QueryStringParser<'s, 'v> {
    operator: Operator,
    at_least: Option<&'v Value>,
    scope: &'s mut ParseContext,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Occur {
    Should,
    Must,
    Not,
}

impl QueryStringParser<'_, '_> {
    fn read(mut self, text: &str, fields: &Fields, depth: usize) -> Parsed<Query> {
        if text.len() > MAX_BYTES {
            return invalid(format!("a query string can have at most {MAX_BYTES} bytes"));
        }
        let mut cursor = Cursor::new(text);
        let query = self.group(&mut cursor, fields, depth)?;
        if cursor.is_at_end() {
            Ok(query)
        } else {
            Err(cursor.unexpected_input())
        }
    }

    /// Reads clauses up to the end or a closing parenthesis. Combines them like Lucene: `AND` makes
    /// the clauses on both sides required, `OR` makes the next clause optional, and clauses without
    /// an operator use the default operator.
    fn group(&mut self, cursor: &mut Cursor, fields: &Fields, depth: usize) -> Parsed<Query> {
        self.scope.enter(depth)?;
        let mut clauses: Vec<(Occur, Query)> = Vec::new();
        loop {
            let conjunction = cursor.conjunction();
            let prefix = cursor.occur();
            if matches!(cursor.peek(), None | Some(')')) {
                if conjunction.is_some() || prefix.is_some() {
                    return Err(cursor.syntax_error("a word"));
                }
                return self.combined(clauses);
            }
            match (conjunction, clauses.last_mut()) {
                (Some(Conjunction::And), Some((last @ Occur::Should, _))) => *last = Occur::Must,
                (Some(Conjunction::Or), Some((last @ Occur::Must, _)))
                    if self.operator == Operator::Every =>
                {
                    *last = Occur::Should;
                }
                _ => {}
            }
            let default = match (conjunction, self.operator) {
                (Some(Conjunction::And), _) | (None, Operator::Every) => Occur::Must,
                (Some(Conjunction::Or), _) | (None, Operator::Any) => Occur::Should,
            };
            let query = self.clause(cursor, fields, depth)?;
            clauses.push((prefix.unwrap_or(default), query));
        }
    }

    fn combined(&self, clauses: Vec<(Occur, Query)>) -> Parsed<Query> {
        let mut must = Vec::new();
        let mut should = Vec::new();
        let mut must_not = Vec::new();
        for (occur, query) in clauses {
            match occur {
                Occur::Must => must.push(query),
                Occur::Should => should.push(query),
                Occur::Not => must_not.push(query),
            }
        }
        if must_not.is_empty() && must.len() + should.len() <= 1 {
            return Ok(any_of(must.into_iter().chain(should)));
        }
        if must.is_empty() && should.is_empty() {
            // All clauses are exclusions: match every other record.
            must.push(Query::All);
        }
        let at_least =
            minimum_should_match(self.at_least, should.len(), usize::from(must.is_empty()))?;
        Ok(Query::Bool {
            must,
            filter: Vec::new(),
            should,
            must_not,
            at_least,
        })
    }

    fn clause(&mut self, cursor: &mut Cursor, fields: &Fields, depth: usize) -> Parsed<Query> {
        self.scope.enter(depth)?;
        let query = match cursor.field() {
            None => self.value(cursor, fields, depth)?,
            Some(name) if name == "_exists_" => {
                has_field(field(&cursor.word("a field's name")?.literal_text()?)?)
            }
            Some(name) if name == "*" && cursor.take("*") => Query::All,
            Some(name) => self.value(cursor, &[(field(&name)?, 1.0)], depth)?,
        };
        Ok(scale_scores(query, cursor.boost()?.unwrap_or(1.0)))
    }

    fn value(&mut self, cursor: &mut Cursor, fields: &Fields, depth: usize) -> Parsed<Query> {
        match cursor.peek() {
            Some('(') => {
                cursor.take("(");
                let query = self.group(cursor, fields, depth + 1)?;
                if cursor.take(")") {
                    Ok(query)
                } else {
                    Err(cursor.syntax_error("[)]"))
                }
            }
            Some('"') => {
                let (text, slop) = cursor.phrase()?;
                let slop = leaf::checked_slop(slop)?;
                in_each(fields, |field| phrase_query(field, text.clone(), slop))
            }
            Some('/') => {
                let pattern = leaf::checked_regex(cursor.regex()?)?;
                in_each(fields, |field| {
                    let field = field.clone();
                    let pattern = pattern.clone();
                    Ok(Query::Regexp { field, pattern })
                })
            }
            Some('[' | '{') => {
                let ends = cursor.range()?;
                in_each(fields, |field| between(field, &ends, self.scope))
            }
            Some('<' | '>') => {
                let ends = cursor.comparison()?;
                in_each(fields, |field| between(field, &ends, self.scope))
            }
            _ => {
                let word = cursor.word("a word")?;
                in_each(fields, |field| word_query(field, &word))
            }
        }
    }
}

fn in_each(fields: &Fields, query: impl Fn(&Field) -> Parsed<Query>) -> Parsed<Query> {
    let each = fields
        .iter()
        .map(|(field, weight)| Ok(scale_scores(query(field)?, *weight)));
    let queries = each.collect::<Parsed<Vec<_>>>()?;
    Ok(match queries.len() {
        0 | 1 => any_of(queries),
        _ => Query::Best(queries),
    })
}

fn word_query(field: &Field, word: &Word) -> Parsed<Query> {
    if word.0 == "*" {
        return Ok(has_field(field.clone()));
    }
    if let Some(prefix) = word.prefix() {
        return leaf::prefix(field, prefix);
    }
    if word.wildcard_count() > 0 {
        return leaf::wildcard(field, word.0.to_owned());
    }
    if word.is_fuzzy() {
        let word = shorten_and_escape(word.0);
        return invalid(format!("[{word}]: fuzzy search is not supported"));
    }
    let text = word.literal_text()?;
    match field {
        // The word must equal the whole value of the field.
        Field::Keyword(_) => Ok(leaf::term_query(field, Scalar::Text(text))),
        _ => words_query(field, text, Operator::Every),
    }
}

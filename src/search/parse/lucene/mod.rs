//! Parses Lucene's query syntax for `query_string` and `?q=`, for example:
//! `error AND host:web-* -status:[200 TO 299] "out of memory"~2 msg:(a b) _exists_:user /ab+c/`
//!
//! docs/design/search.md says why we use no crate for this.

mod cursor;

use serde_json::Value;

use self::cursor::{Conjunction, Cursor, Word};
use super::field::field;
use super::leaf::{
    Pattern, WordRule, exists_query, field_list, in_any_field, parse_operator, range_query,
    text_query, wildcard_to_regex,
};
use super::object::{RequestObject, invalid, no_ranking, shorten_and_escape};
use super::query::combine;
use super::{ParseContext, Parsed};
use crate::query::{Field, Query};

/// Maximum bytes of a query.
const MAX_BYTES: usize = 16 << 10;

/// Parses a `query_string` query that is nested `depth` deep in other queries. Fails on a syntax error or an invalid
/// field or option, or if the query is too long, is nested too deeply or has too many clauses.
pub(super) fn query_string(
    body: &Value,
    context: &mut ParseContext,
    depth: usize,
) -> Parsed<Query> {
    const KNOWN: &str = "query, default_field, fields, default_operator, minimum_should_match, lenient, analyze_wildcard";
    let object = RequestObject::new("query_string", body, KNOWN)?;
    let fields = match (object.text("default_field")?, object.get("fields")) {
        (Some(_), Some(_)) => {
            return invalid("[query_string] takes [default_field] or [fields], not both");
        }
        (Some(name), None) => vec![field(name)?],
        (None, _) => field_list(object)?,
    };
    let parser = QueryStringParser {
        cursor: Cursor::new(object.required_text("query")?),
        operator: parse_operator(object.text("default_operator")?)?,
        minimum_should_match: object.get("minimum_should_match"),
        context,
    };
    parser.parse(&fields, depth)
}

/// Parses the URL parameter `q`, with the parameters `df` and `default_operator`. Fails like [`query_string`].
pub(super) fn parse_url_query(
    text: &str,
    default_field: Option<&str>,
    operator: Option<&str>,
    context: &mut ParseContext,
) -> Parsed<Query> {
    let parser = QueryStringParser {
        cursor: Cursor::new(text),
        operator: parse_operator(operator)?,
        minimum_should_match: None,
        context,
    };
    parser.parse(&[field(default_field.unwrap_or("*"))?], 1)
}

/// In its methods, `fields` are the fields that a word without a field name is searched in.
struct QueryStringParser<'a> {
    cursor: Cursor<'a>,
    /// Combines clauses that have no operator between them.
    operator: WordRule,
    /// Applies only to the outermost group of clauses.
    minimum_should_match: Option<&'a Value>,
    context: &'a mut ParseContext,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Occur {
    Must,
    Not,
}

/// One or more clauses that are joined by `AND`, each with the `+`, `-` or `NOT` before it.
struct AndChain {
    clauses: Vec<(Option<Occur>, Query)>,
    is_beside_or: bool,
}

impl QueryStringParser<'_> {
    fn parse(mut self, fields: &[Field], depth: usize) -> Parsed<Query> {
        if self.cursor.unread_bytes() > MAX_BYTES {
            return invalid(format!("a query string can have at most {MAX_BYTES} bytes"));
        }
        let query = self.group(fields, depth)?;
        if self.cursor.is_at_end() {
            Ok(query)
        } else {
            Err(self.cursor.unexpected_input())
        }
    }

    /// Reads clauses up to the end or a closing parenthesis. `AND` binds more tightly than `OR`. Lucene has no such
    /// precedence: there, `a AND b OR c` misses the records that have only `c`.
    fn group(&mut self, fields: &[Field], depth: usize) -> Parsed<Query> {
        self.context.enter(depth)?;
        let minimum = self.minimum_should_match.take();
        let mut chains: Vec<AndChain> = Vec::new();
        loop {
            let conjunction = self.cursor.conjunction();
            let occur = self.cursor.occur();
            if matches!(self.cursor.peek(), None | Some(')')) {
                if conjunction.is_some() || occur.is_some() {
                    return Err(self.cursor.syntax_error("a word"));
                }
                return combine_chains(chains, minimum);
            }
            let clause = (occur, self.clause(fields, depth)?);
            let is_and = conjunction.map_or(self.operator == WordRule::Every, |word| {
                word == Conjunction::And
            });
            let is_beside_or = conjunction == Some(Conjunction::Or);
            match chains.last_mut() {
                Some(last) if is_and => last.clauses.push(clause),
                last => {
                    if let Some(last) = last {
                        last.is_beside_or |= is_beside_or;
                    }
                    chains.push(AndChain {
                        clauses: vec![clause],
                        is_beside_or,
                    });
                }
            }
        }
    }

    fn clause(&mut self, fields: &[Field], depth: usize) -> Parsed<Query> {
        self.context.enter(depth)?;
        let query = match self.cursor.field() {
            None => self.value(fields, depth)?,
            Some(name) if name == "_exists_" => exists_query(&field(
                &self.cursor.word("a field's name")?.literal_text()?,
            )?),
            Some(name) => self.value(&[field(&name)?], depth)?,
        };
        if self.cursor.take("^") {
            return Err(no_ranking("^"));
        }
        Ok(query)
    }

    fn value(&mut self, fields: &[Field], depth: usize) -> Parsed<Query> {
        let Self {
            cursor, context, ..
        } = self;
        match cursor.peek() {
            Some('(') => {
                cursor.take("(");
                let query = self.group(fields, depth + 1)?;
                if self.cursor.take(")") {
                    Ok(query)
                } else {
                    Err(self.cursor.syntax_error("[)]"))
                }
            }
            Some('"') => {
                let (text, slop) = cursor.phrase()?;
                let text = Value::String(text);
                in_any_field(fields, context, |field, context| {
                    text_query(field, &text, WordRule::Phrase { slop }, context)
                })
            }
            Some('/') => {
                let pattern = Pattern {
                    kind: "regexp",
                    text: &cursor.regex()?,
                    to_regex: str::to_owned,
                    ignores_case: false,
                };
                in_any_field(fields, context, |field, context| {
                    pattern.query(field, context)
                })
            }
            Some(first @ ('[' | '{' | '<' | '>')) => {
                let ends = if matches!(first, '<' | '>') {
                    cursor.comparison()?
                } else {
                    cursor.range()?
                };
                in_any_field(fields, context, |field, context| {
                    range_query(field, &ends, context)
                })
            }
            _ => {
                let word = cursor.word("a word")?;
                in_any_field(fields, context, |field, context| {
                    word_query(field, &word, context)
                })
            }
        }
    }
}

/// An empty group matches no record. A single `+a` or `-a` applies to the whole group, unless it stands beside an `OR`.
fn combine_chains(chains: Vec<AndChain>, minimum: Option<&Value>) -> Parsed<Query> {
    if chains.is_empty() {
        return Ok(Query::any_of([]));
    }
    let mut must = Vec::new();
    let mut should = Vec::new();
    let mut must_not = Vec::new();
    for AndChain {
        mut clauses,
        is_beside_or,
    } in chains
    {
        match clauses[..] {
            [(Some(Occur::Must), _)] if !is_beside_or => must.push(clauses.remove(0).1),
            [(Some(Occur::Not), _)] if !is_beside_or => must_not.push(clauses.remove(0).1),
            _ => should.push(Query::all_of(clauses.into_iter().map(
                |(occur, query)| match occur {
                    Some(Occur::Not) => Query::negated(query),
                    _ => query,
                },
            ))),
        }
    }
    combine(must, should, must_not, minimum)
}

/// A word such as `10.0.0.1` consists of several. It is searched as a phrase, because without ranking the records with
/// `10.1.0.0` would hide the exact ones.
fn word_query(field: &Field, word: &Word, context: &mut ParseContext) -> Parsed<Query> {
    if word.0 == "*" {
        return Ok(exists_query(field));
    }
    if word.has_wildcard() {
        let pattern = Pattern {
            kind: "wildcard",
            text: word.0,
            to_regex: wildcard_to_regex,
            ignores_case: false,
        };
        return pattern.query(field, context);
    }
    if word.is_fuzzy() {
        return invalid(format!(
            "[{}]: fuzzy search is not supported",
            shorten_and_escape(word.0)
        ));
    }
    text_query(
        field,
        &word.literal_text()?.into(),
        WordRule::Phrase { slop: 0 },
        context,
    )
}

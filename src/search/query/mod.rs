//! Converts a query to a tantivy query.
//!
//! Each index split gets its own tantivy query, because the words that match a prefix or a pattern
//! are looked up here, in each split. tantivy would do this without a limit and without a deadline.

mod docs;
mod expand;
mod indexed_field;
mod leaf;
mod typed;

use std::time::Instant;

use tantivy::query::{
    AllQuery, BooleanQuery, BoostQuery, ConstScoreQuery, DisjunctionMaxQuery, EmptyQuery, Occur,
    Query as Compiled,
};
use tantivy::{SegmentReader, TantivyError};

pub use self::docs::DocsQuery;
use self::expand::Patterns;
pub use self::expand::{compile_regex, wildcard};
pub use self::indexed_field::IndexedField;
pub use self::leaf::{first_matching_doc, words_of};
use super::request::{Operator, Query};
use super::results::SearchError;

/// Maximum nesting of queries.
const DEEPEST: usize = 64;
/// Maximum number of clauses and words in a query.
const MAX_CLAUSES: usize = 4_096;

/// Converts one query for each index split of a partition. Each pattern is compiled only once.
pub struct Compiler {
    partition: u32,
    patterns: Patterns,
    until: Instant,
}

struct SplitCompiler<'a> {
    shared: &'a mut Compiler,
    segment: &'a SegmentReader,
    clauses: usize,
}

type Result<T> = std::result::Result<T, SearchError>;

impl Compiler {
    /// Creates a query compiler for a search of one partition that must finish by `deadline`.
    pub fn new(partition: u32, deadline: Instant) -> Self {
        Self {
            partition,
            patterns: Patterns::default(),
            until: deadline,
        }
    }

    /// Builds the tantivy query for one index segment. Fails if a clause cannot be evaluated, such as a pattern on a
    /// numeric field. Also fails if the query is too large or too deeply nested, or the index cannot be read.
    pub fn compile(&mut self, query: &Query, segment: &SegmentReader) -> Result<Box<dyn Compiled>> {
        let mut compiler = SplitCompiler {
            shared: self,
            segment,
            clauses: 0,
        };
        compiler.query(query, DEEPEST)
    }
}

/// Converts a tantivy error to the matching search error.
pub fn to_search_error(error: &TantivyError) -> SearchError {
    match error {
        TantivyError::InvalidArgument(what) => SearchError::Invalid(what.clone()),
        disk @ (TantivyError::IoError(_)
        | TantivyError::OpenReadError(_)
        | TantivyError::DataCorruption(_)) => SearchError::Unreadable(disk.to_string()),
        other => SearchError::Failed(other.to_string()),
    }
}

/// Converts an I/O error from reading the index to [`SearchError::Unreadable`].
pub fn unreadable(error: &std::io::Error) -> SearchError {
    SearchError::Unreadable(error.to_string())
}

fn nothing() -> Box<dyn Compiled> {
    Box::new(EmptyQuery)
}

fn any(mut queries: Vec<Box<dyn Compiled>>) -> Box<dyn Compiled> {
    match queries.len() {
        0 => nothing(),
        1 => queries.remove(0),
        _ => Box::new(BooleanQuery::union(queries)),
    }
}

fn joined(queries: Vec<Box<dyn Compiled>>, words: Operator) -> Box<dyn Compiled> {
    match words {
        Operator::Every if queries.len() > 1 => Box::new(BooleanQuery::intersection(queries)),
        Operator::Any | Operator::Every => any(queries),
    }
}

impl SplitCompiler<'_> {
    fn query(&mut self, query: &Query, deeper: usize) -> Result<Box<dyn Compiled>> {
        let Some(deeper) = deeper.checked_sub(1) else {
            let what = format!("the query is nested deeper than {DEEPEST} levels");
            return Err(SearchError::TooMuch(what));
        };
        self.count(1)?;
        match query {
            Query::All => Ok(Box::new(AllQuery)),
            Query::Nothing => Ok(nothing()),
            Query::Bool {
                must,
                filter,
                should,
                must_not,
                at_least,
            } => self.boolean([must, filter, should, must_not], *at_least, deeper),
            Query::Best(queries) => {
                let queries = self.queries(queries, deeper)?;
                Ok(Box::new(DisjunctionMaxQuery::new(queries)))
            }
            Query::Boosted { query, by } => {
                if !by.is_finite() || *by < 0.0 {
                    return Err(SearchError::Invalid(format!(
                        "invalid boost {by}: it must be 0 or more"
                    )));
                }
                Ok(Box::new(BoostQuery::new(self.query(query, deeper)?, *by)))
            }
            leaf => self.compile_leaf(leaf),
        }
    }

    fn queries(&mut self, queries: &[Query], deeper: usize) -> Result<Vec<Box<dyn Compiled>>> {
        queries
            .iter()
            .map(|query| self.query(query, deeper))
            .collect()
    }

    fn boolean(
        &mut self,
        [must, filter, should, must_not]: [&[Query]; 4],
        at_least: usize,
        deeper: usize,
    ) -> Result<Box<dyn Compiled>> {
        if at_least > should.len() {
            return Ok(nothing());
        }
        // Without `must` and `should`, the whole query gets the score 0, so that the collector
        // knows that all scores are equal.
        let is_unscored = must.is_empty() && should.is_empty();
        let mut clauses: Vec<(Occur, Box<dyn Compiled>)> = Vec::new();
        let unscored = |query| Box::new(ConstScoreQuery::new(query, 0.0)) as Box<dyn Compiled>;
        let must = self.queries(must, deeper)?.into_iter();
        clauses.extend(must.map(|query| (Occur::Must, query)));
        let filter = self.queries(filter, deeper)?.into_iter();
        clauses.extend(filter.map(|query| (Occur::Must, unscored(query))));
        if clauses.is_empty() && at_least == 0 {
            clauses.push((Occur::Must, unscored(Box::new(AllQuery))));
        }
        let should = self.queries(should, deeper)?.into_iter();
        clauses.extend(should.map(|query| (Occur::Should, query)));
        let must_not = self.queries(must_not, deeper)?.into_iter();
        clauses.extend(must_not.map(|query| (Occur::MustNot, query)));
        let query = BooleanQuery::with_minimum_required_clauses(clauses, at_least);
        if is_unscored {
            return Ok(unscored(Box::new(query)));
        }
        Ok(Box::new(query))
    }

    fn count(&mut self, more: usize) -> Result<()> {
        self.clauses = self.clauses.saturating_add(more);
        if self.clauses > MAX_CLAUSES {
            let what = format!("the query has more than {MAX_CLAUSES} clauses and words");
            return Err(SearchError::TooMuch(what));
        }
        Ok(())
    }
}

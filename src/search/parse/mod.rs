//! Parses Elasticsearch's requests, JSON and URL parameters, into search queries.
//!
//! The parser has no side effects and gets the current time as an argument. An unsupported part of
//! a request causes an error that names this part. Depth and size are checked before any recursion.

mod field;
mod highlight;
mod leaf;
mod lucene;
mod object;
mod params;
mod query;
mod request;
mod sort;
mod source;

pub(crate) use object::{invalid, shorten_and_escape};
pub(crate) use params::{Params, TOPICS, parse_timeout, wrong_value};
pub(crate) use request::{
    SearchRequest, count_params, count_request, search_params, search_request,
};
pub(crate) use source::{SourceFilter, matches_wildcard};

use crate::error::ErrorResponse;

type Parsed<T> = Result<T, ErrorResponse>;

/// Maximum nesting of queries.
const MAX_DEPTH: usize = 64;
/// Maximum number of clauses in one request.
const MAX_CLAUSES: usize = 1024;
/// Maximum prefixes, wildcards and regular expressions in one request. Each can take a megabyte.
const MAX_PATTERNS: usize = 128;
/// Maximum bytes of the texts of all clauses. A text is copied for each field in which it is searched.
const MAX_TEXT_BYTES: usize = 1 << 20;

/// The state of parsing one request: the current time, and the size of the query so far.
#[derive(Debug)]
pub(crate) struct ParseContext {
    /// The value of `now` in dates, in ms since the epoch.
    now_ms: i64,
    clauses: usize,
    patterns: usize,
    text_bytes: usize,
}

impl ParseContext {
    fn at(now_ms: i64) -> Self {
        Self {
            now_ms,
            clauses: 0,
            patterns: 0,
            text_bytes: 0,
        }
    }

    /// Counts one more clause, at this depth. Fails beyond the limits.
    fn enter(&mut self, depth: usize) -> Parsed<()> {
        if depth > MAX_DEPTH {
            return invalid(format!("the query is nested deeper than {MAX_DEPTH}"));
        }
        self.count_clauses(1)
    }

    fn count_clauses(&mut self, count: usize) -> Parsed<()> {
        self.clauses += count;
        if self.clauses > MAX_CLAUSES {
            return invalid(format!("the query has more than {MAX_CLAUSES} clauses"));
        }
        Ok(())
    }

    fn count_pattern(&mut self) -> Parsed<()> {
        self.patterns += 1;
        if self.patterns > MAX_PATTERNS {
            return invalid(format!("the query has more than {MAX_PATTERNS} patterns"));
        }
        Ok(())
    }

    fn count_bytes(&mut self, count: usize) -> Parsed<()> {
        self.text_bytes += count;
        if self.text_bytes > MAX_TEXT_BYTES {
            return invalid(format!(
                "the texts of the query have more than {MAX_TEXT_BYTES} bytes"
            ));
        }
        Ok(())
    }
}

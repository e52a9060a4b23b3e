//! Parses Elasticsearch's requests, JSON and URL parameters, into search queries.
//!
//! The parser has no side effects and gets the current time as an argument. An unsupported part of
//! a request causes an error that names this part. Depth and size are checked before any recursion.

mod aggregations;
mod date_math;
mod field;
mod highlight;
mod leaf;
mod lucene;
mod object;
mod params;
mod query;
mod range;
mod request;
mod sort;
mod source;

#[cfg(test)]
mod tests;

pub use date_math::parse_duration;
pub use leaf::parse_document_id;
pub use object::{RequestObject, invalid, list_contains, shorten_and_escape, string_list};
pub use params::{Params, TOPICS, wrong_value};
pub use request::{SearchRequest, count_params, count_request, search_params, search_request};
pub use source::{SourceFilter, matches_wildcard};

use super::error::ErrorResponse;

type Parsed<T> = Result<T, ErrorResponse>;

/// The state of parsing one request: the current time, and the number of queries parsed so far,
/// which is limited to `MAX_CLAUSES`.
#[derive(Debug)]
pub struct ParseContext {
    /// The value of `now` in dates, in ms since the epoch.
    now_ms: i64,
    clauses: usize,
}

/// Maximum nesting of queries.
const MAX_DEPTH: usize = 64;
/// Maximum number of queries in one request.
const MAX_CLAUSES: usize = 1024;
/// Maximum characters of a regular expression or a pattern.
const MAX_PATTERN: usize = 1000;

impl ParseContext {
    /// Creates the context for parsing one search request. `now_ms` is the Unix time in ms that the word `now` stands
    /// for in dates such as `now-1h`.
    pub fn at(now_ms: i64) -> Self {
        Self { now_ms, clauses: 0 }
    }

    /// Counts one more query and checks the limits.
    fn enter(&mut self, depth: usize) -> Parsed<()> {
        if depth > MAX_DEPTH {
            return invalid(format!("the query is nested deeper than {MAX_DEPTH}"));
        }
        self.clauses += 1;
        if self.clauses > MAX_CLAUSES {
            return invalid(format!("the query has more than {MAX_CLAUSES} clauses"));
        }
        Ok(())
    }
}

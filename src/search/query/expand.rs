//! Prefix, wildcard and regular expression queries, which match many words.
//!
//! Each word of the index that begins with the fixed prefix of the pattern is compared with the
//! pattern. The search fails if its deadline passes meanwhile.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use regex::{Regex, RegexBuilder};
use tantivy::BitSet;
use tantivy::columnar::StrColumn;
use tantivy::query::Query as Compiled;
use tantivy::schema::IndexRecordOption;

use super::docs::DocsQuery;
use super::indexed_field::{FieldPath, IndexedField};
use super::{Result, SplitCompiler, nothing, to_search_error, unreadable};
use crate::results::{SearchError, check_deadline};

/// Maximum words that a pattern may match in one index split.
const MAX_WORDS: usize = 10_000;
/// Maximum characters of a pattern.
const LONGEST_PATTERN: usize = 1_000;
/// Maximum bytes of a compiled pattern.
const PATTERN_SIZE: usize = 1 << 20;

/// The compiled patterns of one query.
#[derive(Default)]
pub struct Patterns(HashMap<String, Arc<Regex>>);

impl Patterns {
    fn get(&mut self, pattern: &str) -> Result<Arc<Regex>> {
        if let Some(known) = self.0.get(pattern) {
            return Ok(Arc::clone(known));
        }
        let compiled = Arc::new(compile(pattern)?);
        self.0.insert(pattern.to_owned(), Arc::clone(&compiled));
        Ok(compiled)
    }
}

/// Compiles a regular expression that must match a whole word. Fails if it is invalid or too large.
pub fn compile_regex(pattern: &str) -> Result<Regex> {
    check_length(pattern)?;
    compile(pattern)
}

/// Compiles a pattern with `*` and `?`. Fails if it is too large.
pub fn wildcard(pattern: &str) -> Result<Regex> {
    check_length(pattern)?;
    compile(&wildcards(pattern).1)
}

fn compile(pattern: &str) -> Result<Regex> {
    // The group makes both anchors apply to each alternative of `a|b`.
    let whole = format!("^(?:{pattern})$");
    let regex = RegexBuilder::new(&whole)
        .dot_matches_new_line(true)
        .size_limit(PATTERN_SIZE)
        .dfa_size_limit(PATTERN_SIZE)
        .build();
    regex.map_err(|error| match error {
        regex::Error::CompiledTooBig(limit) => {
            SearchError::TooMuch(format!("the pattern compiles to more than {limit} bytes"))
        }
        other => SearchError::Invalid(format!("invalid pattern: {other}")),
    })
}

fn check_length(pattern: &str) -> Result<()> {
    if pattern.chars().count() <= LONGEST_PATTERN {
        return Ok(());
    }
    let what = format!("the pattern has more than {LONGEST_PATTERN} characters");
    Err(SearchError::TooMuch(what))
}

/// Selects words that begin with `prefix` and, if there is a `pattern`, match it.
struct WordPattern {
    prefix: String,
    pattern: Option<Arc<Regex>>,
}

impl WordPattern {
    fn takes(&self, word: &[u8]) -> bool {
        match &self.pattern {
            None => true,
            Some(pattern) => std::str::from_utf8(word).is_ok_and(|word| pattern.is_match(word)),
        }
    }
}

/// Converts a pattern with `*` and `?` to its fixed prefix (the text before the first `*` or `?`)
/// and a regular expression. A backslash escapes the next character.
fn wildcards(pattern: &str) -> (String, String) {
    let mut prefix = String::new();
    let mut expression = String::new();
    let mut is_fixed = true;
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        let literal = match character {
            '*' | '?' => {
                is_fixed = false;
                expression.push_str(if character == '*' { ".*" } else { "." });
                continue;
            }
            '\\' => rest.next().unwrap_or('\\'),
            other => other,
        };
        if is_fixed {
            prefix.push(literal);
        }
        expression.push_str(&regex::escape(literal.encode_utf8(&mut [0; 4])));
    }
    (prefix, expression)
}

impl SplitCompiler<'_> {
    /// Compiles a query for the words in `field` that start with `prefix`. Fails if the field holds numbers or dates,
    /// more than [`MAX_WORDS`] words match, the search times out, or the index cannot be read.
    pub fn prefix_query(
        &mut self,
        field: &IndexedField,
        prefix: &str,
    ) -> Result<Box<dyn Compiled>> {
        let wanted = WordPattern {
            prefix: prefix.to_owned(),
            pattern: None,
        };
        self.expand(field, &wanted)
    }

    /// Compiles a query for the words in `field` that match the wildcard `pattern`. Fails if the pattern is too large
    /// or matches more than `MAX_WORDS` words. Also fails if the field holds numbers or dates, the search times out, or
    /// the index is unreadable.
    pub fn wildcard(&mut self, field: &IndexedField, pattern: &str) -> Result<Box<dyn Compiled>> {
        check_length(pattern)?;
        let (prefix, expression) = wildcards(pattern);
        let pattern = Some(self.shared.patterns.get(&expression)?);
        self.expand(field, &WordPattern { prefix, pattern })
    }

    /// Compiles a query for the terms in `field` that match the regular expression `pattern`. Fails if the pattern is
    /// invalid, is too large, or matches more than `MAX_WORDS` terms. Also fails if the field holds numbers or dates,
    /// or if the index cannot be read.
    pub fn regexp(&mut self, field: &IndexedField, pattern: &str) -> Result<Box<dyn Compiled>> {
        check_length(pattern)?;
        let wanted = WordPattern {
            prefix: String::new(),
            pattern: Some(self.shared.patterns.get(pattern)?),
        };
        self.expand(field, &wanted)
    }

    fn expand(&mut self, field: &IndexedField, wanted: &WordPattern) -> Result<Box<dyn Compiled>> {
        match field {
            IndexedField::Text(place) | IndexedField::Exact(place) => {
                self.in_postings(place, wanted)
            }
            IndexedField::Keyword(place) => self.in_column(place, wanted),
            IndexedField::Number(_) => Err(SearchError::Invalid(String::from(
                "prefixes and patterns do not work on this field: it has numbers or dates",
            ))),
        }
    }

    fn in_postings(
        &mut self,
        place: &FieldPath,
        wanted: &WordPattern,
    ) -> Result<Box<dyn Compiled>> {
        let index = self.segment.inverted_index(place.schema_field());
        let index = index.map_err(|error| to_search_error(&error))?;
        let word = place.word_term(&wanted.prefix);
        let from = word.serialized_value_bytes();
        let skip = from.len() - wanted.prefix.len();
        let mut words = index.terms().range().ge(from);
        if let Some(end) = after(from) {
            words = words.lt(end);
        }
        let mut words = words.into_stream().map_err(|error| unreadable(&error))?;
        let mut docs = BitSet::with_max_value(self.segment.max_doc());
        let mut budget = ExpansionLimits::new(self.shared.until);
        while words.advance() {
            budget.count_checked()?;
            if !wanted.takes(&words.key()[skip..]) {
                continue;
            }
            budget.count_match()?;
            let postings = index
                .read_block_postings_from_terminfo(words.value(), IndexRecordOption::Basic)
                .map_err(|error| unreadable(&error))?;
            insert_all(postings, &mut docs);
        }
        Ok(Box::new(DocsQuery::new(docs)))
    }

    fn in_column(&mut self, place: &FieldPath, wanted: &WordPattern) -> Result<Box<dyn Compiled>> {
        let column = self.segment.fast_fields().str(&place.column());
        let Some(column) = column.map_err(|error| to_search_error(&error))? else {
            return Ok(nothing());
        };
        let ords = ords(&column, wanted, self.shared.until)?;
        let mut docs = BitSet::with_max_value(self.segment.max_doc());
        for doc in 0..self.segment.max_doc() {
            if doc % 4096 == 0 {
                check_deadline(self.shared.until)?;
            }
            let mut values = column.ords().values_for_doc(doc);
            if values.any(|ord| ords.contains(ord as u32)) {
                docs.insert(doc);
            }
        }
        Ok(Box::new(DocsQuery::new(docs)))
    }
}

/// The matching values, as their positions in the column's sorted dictionary.
fn ords(column: &StrColumn, wanted: &WordPattern, until: Instant) -> Result<BitSet> {
    let dictionary = column.dictionary();
    let mut ords = BitSet::with_max_value(dictionary.num_terms() as u32);
    let mut values = dictionary
        .prefix_range(&wanted.prefix)
        .into_stream()
        .map_err(|error| unreadable(&error))?;
    let mut budget = ExpansionLimits::new(until);
    while values.advance() {
        budget.count_checked()?;
        if wanted.takes(values.key()) {
            budget.count_match()?;
            ords.insert(values.term_ord() as u32);
        }
    }
    Ok(ords)
}

fn insert_all(mut postings: tantivy::postings::BlockSegmentPostings, docs: &mut BitSet) {
    while !postings.docs().is_empty() {
        for doc in postings.docs() {
            docs.insert(*doc);
        }
        postings.advance();
    }
}

/// The first key after all keys with this prefix; `None` if there is none.
fn after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Limits the words that a pattern matches, and checks the deadline.
struct ExpansionLimits {
    until: Instant,
    checked: usize,
    matched: usize,
}

impl ExpansionLimits {
    fn new(until: Instant) -> Self {
        Self {
            until,
            checked: 0,
            matched: 0,
        }
    }

    fn count_checked(&mut self) -> Result<()> {
        self.checked += 1;
        if self.checked.is_multiple_of(1024) {
            check_deadline(self.until)?;
        }
        Ok(())
    }

    fn count_match(&mut self) -> Result<()> {
        self.matched += 1;
        if self.matched <= MAX_WORDS {
            return Ok(());
        }
        let what = format!("the pattern matches more than {MAX_WORDS} words: make it longer");
        Err(SearchError::TooMuch(what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_pattern_becomes_a_regex_and_a_literal_prefix() {
        let split = |pattern| {
            let (prefix, expression) = wildcards(pattern);
            (prefix, expression)
        };
        let pair = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        assert_eq!(split("ab*c?"), pair("ab", "ab.*c."));
        assert_eq!(split(r"a.\*b"), pair("a.*b", r"a\.\*b"));
        assert_eq!(split("*"), pair("", ".*"));
        assert_eq!(split(r"a\"), pair(r"a\", r"a\\"));
    }

    #[test]
    fn the_upper_bound_for_a_prefix_search_increments_the_last_byte_that_is_not_0xff() {
        assert_eq!(after(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(after(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(after(b"\xff\xff"), None);
    }

    #[test]
    fn a_regex_must_match_the_whole_word() {
        let both = compile("a|bc").unwrap();
        assert!(both.is_match("a") && both.is_match("bc") && !both.is_match("ac"));
    }
}

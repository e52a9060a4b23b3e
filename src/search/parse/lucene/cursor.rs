//! Reads tokens from a query string.

use std::ops::Bound;

use serde_json::Value;

use super::Occur;
use crate::error::ErrorResponse;
use crate::parse::Parsed;
use crate::parse::leaf::Ends;
use crate::parse::object::{invalid, shorten_and_escape};

/// Characters that end a field name, besides whitespace.
const NAME_ENDS: &str = ":()[]{}\"^";
/// Characters that end a word. A word can contain colons, as in a time of day or a URL.
const WORD_ENDS: &str = "()[]{}\"^";

/// The operator between two clauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conjunction {
    And,
    Or,
}

/// A word as written, with its backslash escapes.
#[derive(Debug)]
pub(super) struct Word<'t>(pub &'t str);

#[derive(Debug)]
pub(super) struct Cursor<'t> {
    /// The text that has not been read yet.
    rest: &'t str,
}

impl<'t> Cursor<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { rest: text }
    }

    pub(super) fn unread_bytes(&self) -> usize {
        self.rest.len()
    }

    /// Skips whitespace and returns the next character, which stays in the text. `None` at the end.
    pub(super) fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_start();
        self.rest.chars().next()
    }

    /// Skips whitespace, and returns whether the whole query text has been read.
    pub(super) fn is_at_end(&mut self) -> bool {
        self.peek().is_none()
    }

    /// Skips whitespace, then `token` if it comes next. Returns whether `token` was there.
    pub(super) fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let after = self.rest.strip_prefix(token);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Skips an operator such as `AND` if it comes next as a whole word.
    fn take_keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let ends = |c: char| c.is_whitespace() || matches!(c, '(' | '"' | ')');
        let after = self
            .rest
            .strip_prefix(keyword)
            .filter(|rest| rest.is_empty() || rest.starts_with(ends));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn advance(&mut self, bytes: usize) -> &'t str {
        let (token, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        token
    }

    /// Reads `AND`, `&&`, `OR` or `||`. `None` if something else comes next.
    pub(super) fn conjunction(&mut self) -> Option<Conjunction> {
        if self.take_keyword("AND") || self.take("&&") {
            Some(Conjunction::And)
        } else if self.take_keyword("OR") || self.take("||") {
            Some(Conjunction::Or)
        } else {
            None
        }
    }

    /// Reads the operator that makes the next clause required (`+`) or excluded (`-`, `!` or `NOT`). Returns `None` if
    /// something else comes next.
    pub(super) fn occur(&mut self) -> Option<Occur> {
        if self.take("+") {
            Some(Occur::Must)
        } else if self.take("-") || self.take("!") || self.take_keyword("NOT") {
            Some(Occur::Not)
        } else {
            None
        }
    }

    /// Reads `name:` and returns the unescaped field name. `None` if something else comes next.
    pub(super) fn field(&mut self) -> Option<String> {
        self.rest = self.rest.trim_start();
        let length = word_length(self.rest, NAME_ENDS);
        let is_name = length > 0 && !self.rest.starts_with(['/', '<', '>']);
        if !is_name || !self.rest[length..].starts_with(':') {
            return None;
        }
        let name = unescaped(self.advance(length));
        self.advance(1);
        Some(name)
    }

    /// Reads the next word of the query. Fails with a syntax error if no word comes next. `expected` describes the
    /// missing word for the error message.
    pub(super) fn word(&mut self, expected: &str) -> Parsed<Word<'t>> {
        self.rest = self.rest.trim_start();
        match word_length(self.rest, WORD_ENDS) {
            0 => Err(self.syntax_error(expected)),
            length => Ok(Word(self.advance(length))),
        }
    }

    /// Reads a phrase such as `"out of memory"~2` and returns its text and its slop (0 without `~`). Fails without a
    /// closing quote, or on an invalid slop.
    pub(super) fn phrase(&mut self) -> Parsed<(String, usize)> {
        let text = unescaped(self.delimited('"')?);
        let Some(rest) = self.rest.strip_prefix('~') else {
            return Ok((text, 0));
        };
        self.rest = rest;
        let digits = self.advance(rest.bytes().take_while(u8::is_ascii_digit).count());
        let slop = digits
            .parse()
            .map_err(|_no_number| self.syntax_error("a number (slop)"))?;
        Ok((text, slop))
    }

    /// Reads `/.../` and returns the pattern between the slashes, with `\/` unescaped. Fails without a closing slash.
    pub(super) fn regex(&mut self) -> Parsed<String> {
        Ok(self.delimited('/')?.replace("\\/", "/"))
    }

    fn delimited(&mut self, delimiter: char) -> Parsed<&'t str> {
        let inside = &self.rest[delimiter.len_utf8()..];
        let Some((end, _)) = unescaped_chars(inside).find(|(_, c)| *c == delimiter) else {
            return Err(self.syntax_error(&format!("a closing [{delimiter}]")));
        };
        self.rest = &inside[end + delimiter.len_utf8()..];
        Ok(&inside[..end])
    }

    /// Reads `[1 TO 5]`, `{1 TO 5}` or a mix of both. `*` means no limit. Fails if a bracket, a bound or `TO`
    /// is missing.
    pub(super) fn range(&mut self) -> Parsed<Ends> {
        let lower = self.bracket("[", "{")?;
        let from = self.end()?;
        if !self.take_keyword("TO") {
            return Err(self.syntax_error("TO"));
        }
        let to = self.end()?;
        let upper = self.bracket("]", "}")?;
        Ok([end(from, lower), end(to, upper)])
    }

    fn bracket(&mut self, included: &str, excluded: &str) -> Parsed<fn(Value) -> Bound<Value>> {
        if self.take(included) {
            Ok(Bound::Included)
        } else if self.take(excluded) {
            Ok(Bound::Excluded)
        } else {
            Err(self.syntax_error(&format!("[{included}] or [{excluded}]")))
        }
    }

    fn end(&mut self) -> Parsed<String> {
        if self.peek() == Some('"') {
            return Ok(unescaped(self.delimited('"')?));
        }
        let ends = |c: char| c.is_whitespace() || matches!(c, ']' | '}');
        match self.rest.find(ends).unwrap_or(self.rest.len()) {
            0 => Err(self.syntax_error("a value")),
            length => Ok(unescaped(self.advance(length))),
        }
    }

    /// Reads a comparison such as `>5` or `<=5`, and returns it as the `[lower, upper]` bounds of a range. Fails if no
    /// value follows the operator.
    pub(super) fn comparison(&mut self) -> Parsed<Ends> {
        let is_lower = self.take(">");
        if !is_lower {
            self.take("<");
        }
        let kind = if self.take("=") {
            Bound::Included
        } else {
            Bound::Excluded
        };
        let text = match self.peek() {
            Some('"') => unescaped(self.delimited('"')?),
            _ => self.word("a value")?.literal_text()?,
        };
        let limit = end(text, kind);
        Ok(if is_lower {
            [limit, Bound::Unbounded]
        } else {
            [Bound::Unbounded, limit]
        })
    }

    /// Builds a syntax error that says that `expected_text` should come next.
    pub(super) fn syntax_error(&self, expected_text: &str) -> ErrorResponse {
        let place = match shorten_and_escape(self.rest) {
            rest if rest.is_empty() => "the end".to_owned(),
            rest => format!("[{rest}]"),
        };
        let reason =
            format!("failed to parse the query string: {expected_text} is missing before {place}");
        ErrorResponse::parsing(reason)
    }

    /// A syntax error that quotes the unparsed text.
    pub(super) fn unexpected_input(&self) -> ErrorResponse {
        let rest = shorten_and_escape(self.rest);
        ErrorResponse::parsing(format!(
            "failed to parse the query string: unexpected [{rest}] (escape reserved \
             characters with \\)"
        ))
    }
}

/// One end of a range; `*` means no limit.
fn end(text: String, kind: fn(Value) -> Bound<Value>) -> Bound<Value> {
    if text == "*" {
        Bound::Unbounded
    } else {
        kind(Value::String(text))
    }
}

fn word_length(text: &str, ends: &str) -> usize {
    let mut chars = unescaped_chars(text);
    chars
        .find(|(_, c)| c.is_whitespace() || ends.contains(*c))
        .map_or(text.len(), |(at, _)| at)
}

/// The characters without a backslash before them, with their positions.
fn unescaped_chars(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut is_escaped = false;
    text.char_indices().filter(move |(_, c)| {
        let is_plain = !is_escaped && *c != '\\';
        is_escaped = !is_escaped && *c == '\\';
        is_plain
    })
}

fn unescaped(raw: &str) -> String {
    let mut text = String::with_capacity(raw.len());
    let mut chars = raw.chars();
    while let Some(c) = chars.next() {
        // A backslash at the end stands for itself.
        text.push(if c == '\\' {
            chars.next().unwrap_or(c)
        } else {
            c
        });
    }
    text
}

impl Word<'_> {
    /// The word without its escapes; an error if the word is an operator such as `AND`.
    pub(super) fn literal_text(&self) -> Parsed<String> {
        match self.0 {
            "AND" | "OR" | "NOT" | "&&" | "||" => invalid(format!(
                "failed to parse the query string: [{}] is an operator, a word is expected",
                self.0
            )),
            raw => Ok(unescaped(raw)),
        }
    }

    /// Whether the word ends in Lucene's fuzzy operator, as in `word~` or `word~2`.
    pub(super) fn is_fuzzy(&self) -> bool {
        let parts = self.0.rsplit_once('~');
        parts.is_some_and(|(word, distance)| {
            let number = |byte: u8| byte.is_ascii_digit() || byte == b'.';
            !word.is_empty() && !word.ends_with('\\') && distance.bytes().all(number)
        })
    }

    /// Whether the word has a `*` or a `?` that is not escaped.
    pub(super) fn has_wildcard(&self) -> bool {
        unescaped_chars(self.0).any(|(_, letter)| matches!(letter, '*' | '?'))
    }
}

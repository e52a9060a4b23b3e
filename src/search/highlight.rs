//! Marks the words of a query in a document.
//!
//! The text is split into words as in the index, and each word of the query is marked. The words of
//! a phrase are marked even where they are not adjacent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use regex::Regex;
use serde_json::Value;
use tantivy::tokenizer::TokenStream;

use super::index::schema::word_analyzer;
use super::query::{compile_regex, wildcard, words_of};
use super::request::{Field, Highlight, Query, Scalar};
use super::results::SearchError;

/// Maximum bytes of one text that are searched for matches and returned.
const MAX_TEXT_BYTES: usize = 1 << 20;

pub struct Highlighter<'a> {
    options: &'a Highlight,
    words: Vec<(Field, Word)>,
}

enum Word {
    OneOf(BTreeSet<String>),
    Prefix(String),
    Pattern(Regex),
}

impl Word {
    fn matches(&self, word: &str) -> bool {
        match self {
            Self::OneOf(words) => words.contains(word),
            Self::Prefix(prefix) => word.starts_with(prefix),
            Self::Pattern(pattern) => pattern.is_match(word),
        }
    }
}

impl<'a> Highlighter<'a> {
    /// Creates a highlighter for the words of `options.query`. Fails if a wildcard or regular expression in it does not
    /// compile.
    pub fn new(options: &'a Highlight) -> Result<Self, SearchError> {
        let mut words = Vec::new();
        collect(&options.query, &mut words)?;
        Ok(Self { options, words })
    }

    /// The highlighted fragments of a document, by the path of their field.
    pub fn highlight(&self, source: &Value) -> BTreeMap<String, Vec<String>> {
        let mut marked: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let most = self.options.fragments.max(1);
        texts(source, &mut String::new(), &mut |path, text| {
            if !self.options.fields.iter().any(|field| covers(field, path)) {
                return;
            }
            let fragments = self.fragments(path, text);
            if !fragments.is_empty() {
                let all = marked.entry(path.to_owned()).or_default();
                all.extend(fragments);
                all.truncate(most);
            }
        });
        marked
    }

    /// The positions in a text that match a word of the query.
    fn matches(&self, path: &str, text: &str) -> Vec<Range<usize>> {
        let words = self.words.iter().filter(|(field, _)| covers(field, path));
        let words: Vec<&Word> = words.map(|(_, word)| word).collect();
        let mut found = Vec::new();
        let mut analyzer = word_analyzer();
        analyzer.token_stream(text).process(&mut |token| {
            if words.iter().any(|word| word.matches(&token.text)) {
                found.push(token.offset_from..token.offset_to);
            }
        });
        found
    }

    fn fragments(&self, path: &str, text: &str) -> Vec<String> {
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let matches = self.matches(path, text);
        if matches.is_empty() {
            return Vec::new();
        }
        if self.options.fragment == 0 || self.options.fragments == 0 {
            return vec![self.marked(text, 0..text.len(), &matches)];
        }
        let windows = windows(text, &matches, self.options.fragment);
        windows
            .into_iter()
            .take(self.options.fragments)
            .map(|window| self.marked(text, window, &matches))
            .collect()
    }

    fn marked(&self, text: &str, window: Range<usize>, matches: &[Range<usize>]) -> String {
        let mut out = String::with_capacity(window.len() + 16);
        let mut at = window.start;
        let inside = |place: &&Range<usize>| place.start >= window.start && place.end <= window.end;
        for place in matches.iter().filter(inside) {
            out.push_str(&text[at..place.start]);
            out.push_str(&self.options.before);
            out.push_str(&text[place.clone()]);
            out.push_str(&self.options.after);
            at = place.end;
        }
        out.push_str(&text[at..window.end]);
        out
    }
}

/// Whether a field of a query includes the text at a path.
fn covers(field: &Field, path: &str) -> bool {
    match field {
        Field::AllText => true,
        Field::Path(wanted) | Field::Keyword(wanted) => wanted == path,
        _ => false,
    }
}

/// Selects fragments of about `length` characters, so that each match is in a fragment.
fn windows(text: &str, matches: &[Range<usize>], length: usize) -> Vec<Range<usize>> {
    let mut windows: Vec<Range<usize>> = Vec::new();
    for place in matches {
        let covered = windows.last().map_or(0, |last| last.end);
        if place.end <= covered {
            continue;
        }
        let before = length.saturating_sub(text[place.clone()].chars().count()) / 4;
        let start = back(text, place.start, before).max(covered.min(place.start));
        let end = forward(text, start, length).max(place.end);
        windows.push(start..end);
    }
    windows
}

/// Returns the start of a fragment: at most `characters` characters before `from`, and at the start
/// of a word if possible.
fn back(text: &str, from: usize, characters: usize) -> usize {
    let mut before = text[..from].char_indices().rev();
    let Some((at, _)) = characters.checked_sub(1).and_then(|nth| before.nth(nth)) else {
        return if characters == 0 { from } else { 0 };
    };
    match text[at..from].find(char::is_whitespace) {
        Some(space) if at > 0 => {
            let space = at + space;
            let rest = &text[space..from];
            space + rest.chars().next().map_or(0, char::len_utf8)
        }
        _ => at,
    }
}

/// Returns the end of a fragment: at most `characters` characters after `from`, and at the end of a
/// word unless that makes the fragment less than half as long.
fn forward(text: &str, from: usize, characters: usize) -> usize {
    let Some((at, _)) = text[from..].char_indices().nth(characters) else {
        return text.len();
    };
    let end = from + at;
    text[from..end]
        .rfind(char::is_whitespace)
        .filter(|space| text[from..from + space].chars().count() > characters / 2)
        .map_or(end, |space| from + space)
}

/// Visits each text of a document with its path.
fn texts(value: &Value, path: &mut String, visit: &mut dyn FnMut(&str, &str)) {
    match value {
        Value::String(text) => visit(path, text),
        Value::Array(values) => values.iter().for_each(|value| texts(value, path, visit)),
        Value::Object(fields) => {
            for (name, value) in fields {
                let parent = path.len();
                if parent > 0 {
                    path.push('.');
                }
                path.push_str(name);
                texts(value, path, visit);
                path.truncate(parent);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn collect(query: &Query, words: &mut Vec<(Field, Word)>) -> Result<(), SearchError> {
    let (field, word) = match query {
        Query::Match { field, text, .. } | Query::Phrase { field, text, .. } => {
            let of = words_of(text).into_iter().map(|(_, word)| word);
            (field, Word::OneOf(of.collect()))
        }
        Query::Terms { field, values } => {
            let texts = values.iter().filter_map(|value| match value {
                Scalar::Text(text) => Some(words_of(text)),
                _ => None,
            });
            let of = texts.flatten().map(|(_, word)| word);
            (field, Word::OneOf(of.collect()))
        }
        Query::Prefix { field, prefix } => (field, Word::Prefix(prefix.clone())),
        Query::Wildcard { field, pattern } => (field, Word::Pattern(wildcard(pattern)?)),
        Query::Regexp { field, pattern: of } => (field, Word::Pattern(compile_regex(of)?)),
        Query::Bool { must, should, .. } => {
            let mut both = must.iter().chain(should);
            return both.try_for_each(|query| collect(query, words));
        }
        Query::Best(queries) => {
            return queries.iter().try_for_each(|query| collect(query, words));
        }
        Query::Boosted { query, .. } => return collect(query, words),
        Query::All | Query::Nothing | Query::Range { .. } | Query::Exists { .. } => return Ok(()),
    };
    words.push((field.clone(), word));
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::Operator;

    fn asked(query: Query, fragment: usize) -> Highlight {
        Highlight {
            query,
            fields: vec![Field::AllText],
            before: "<".to_owned(),
            after: ">".to_owned(),
            fragment,
            fragments: 2,
        }
    }

    fn words(text: &str) -> Query {
        Query::Match {
            field: Field::AllText,
            text: text.to_owned(),
            words: Operator::Any,
        }
    }

    #[test]
    fn the_highlighter_marks_matching_words_in_every_text_field() {
        let asked = asked(words("Fox dog"), 0);
        let source = json!({"a": "the FOX, and the dog", "b": {"c": ["no", "a fox"]}, "d": 7});
        let marked = Highlighter::new(&asked).unwrap().highlight(&source);
        assert_eq!(marked["a"], ["the <FOX>, and the <dog>"]);
        assert_eq!(marked["b.c"], ["a <fox>"]);
        assert_eq!(marked.len(), 2);
    }

    #[test]
    fn highlighting_limits_the_number_and_length_of_the_fragments_it_returns() {
        let text = format!(
            "{} needle {} needle {} needle",
            "hay ".repeat(50),
            "hay ".repeat(50),
            "hay ".repeat(50)
        );
        let asked = asked(words("needle"), 40);
        let marked = Highlighter::new(&asked)
            .unwrap()
            .highlight(&json!({ "m": text }));
        assert_eq!(marked["m"].len(), 2);
        for fragment in &marked["m"] {
            assert!(fragment.contains("<needle>"), "{fragment}");
            assert!(fragment.len() <= 50, "{fragment}");
        }
    }

    #[test]
    fn the_highlighter_measures_fragment_length_in_characters() {
        let text = format!("needle 猫猫 {}", "猫".repeat(30));
        let asked = asked(words("needle"), 20);
        let marked = Highlighter::new(&asked)
            .unwrap()
            .highlight(&json!({ "m": text }));
        // The last space is at character 9 (byte 13). It is in the first half, so the text is not
        // cut there.
        let expected = format!("<needle> 猫猫 {}", "猫".repeat(10));
        assert_eq!(marked["m"], [expected]);
    }

    #[test]
    fn highlighting_marks_the_match_in_multibyte_text_at_any_fragment_size() {
        let text = "äöü😀 needle ".repeat(40);
        for length in 1..60 {
            let asked = asked(words("needle"), length);
            let marked = Highlighter::new(&asked)
                .unwrap()
                .highlight(&json!({ "m": text.clone() }));
            assert!(marked["m"][0].contains("<needle>"), "{length}");
        }
    }
}

//! The query of a search: conditions on single values, combined with and, or and not.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use regex::Regex;

use crate::dates;
use crate::document::{DATE, Place};
use crate::scalar::{Operand, Scalar};

#[derive(Debug, Clone)]
pub(crate) enum Query {
    /// True if any value of the record satisfies the condition.
    Any(Condition),
    Bool {
        must: Vec<Query>,
        should: Vec<Query>,
        must_not: Vec<Query>,
        /// How many of `should` must be true.
        at_least: usize,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct Condition {
    pub field: Field,
    pub predicate: Predicate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Field {
    /// The document, the key and the headers.
    Everything,
    /// A path in the document. Its texts consist of words.
    Path(String),
    /// `PATH.keyword`: a path whose texts count only as a whole.
    Keyword(String),
    Key,
    Header(String),
    Partition,
    Offset,
    Timestamp,
}

#[derive(Debug, Clone)]
pub(crate) enum Predicate {
    Exists,
    /// The whole value equals one of these.
    OneOf(Vec<Operand>),
    Range {
        lower: Bound<Operand>,
        upper: Bound<Operand>,
    },
    /// The text has one of these words, which are in lower case.
    AnyWord(BTreeSet<String>),
    /// The text has these words in this order, with at most `slop` other words between the first and the last.
    Phrase {
        words: Vec<String>,
        slop: usize,
    },
    /// The pattern matches the whole value, or one of its words.
    Pattern(Regex),
}

impl Query {
    pub(crate) fn on(field: &Field, predicate: Predicate) -> Self {
        Self::Any(Condition {
            field: field.clone(),
            predicate,
        })
    }

    /// Matches every record if there are no queries.
    pub(crate) fn all_of(queries: impl IntoIterator<Item = Self>) -> Self {
        Self::Bool {
            must: queries.into_iter().collect(),
            should: Vec::new(),
            must_not: Vec::new(),
            at_least: 0,
        }
    }

    /// Matches no record if there are no queries.
    pub(crate) fn any_of(queries: impl IntoIterator<Item = Self>) -> Self {
        Self::Bool {
            must: Vec::new(),
            should: queries.into_iter().collect(),
            must_not: Vec::new(),
            at_least: 1,
        }
    }

    pub(crate) fn negated(query: Self) -> Self {
        Self::Bool {
            must: Vec::new(),
            should: Vec::new(),
            must_not: vec![query],
            at_least: 0,
        }
    }

    /// A range that includes the offset of each match in this partition. A search reads only that range.
    pub(crate) fn offsets_in(&self, partition: u32) -> Range<i64> {
        const ALL: Range<i64> = 0..i64::MAX;
        match self {
            Self::Any(condition) => match condition.field {
                Field::Offset => condition.predicate.integers().unwrap_or(ALL),
                Field::Partition
                    if let Some(range) = condition.predicate.integers()
                        && !range.contains(&partition.into()) =>
                {
                    0..0
                }
                _ => ALL,
            },
            Self::Bool {
                must,
                should,
                at_least,
                ..
            } => {
                let offsets = |query: &Self| query.offsets_in(partition);
                let optional = if *at_least > 0 {
                    enclosing(should.iter().map(offsets))
                } else {
                    ALL
                };
                must.iter().map(offsets).fold(optional, |one, other| {
                    one.start.max(other.start)..one.end.min(other.end)
                })
            }
        }
    }
}

/// The smallest range that includes all of these.
pub(crate) fn enclosing(ranges: impl Iterator<Item = Range<i64>>) -> Range<i64> {
    ranges
        .filter(|range| !range.is_empty())
        .reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
        .unwrap_or_default()
}

impl Field {
    /// Whether the value at `place` belongs to this field.
    pub(crate) fn has(&self, place: Place<'_>) -> bool {
        match (self, place) {
            // The document may have a field that is really named `keyword`.
            (Self::Keyword(own), Place::Path(name)) => {
                matches!(name.strip_prefix(own), Some("" | ".keyword"))
            }
            (Self::Path(own), Place::Path(name)) | (Self::Header(own), Place::Header(name)) => {
                own == name
            }
            (Self::Path(path), Place::DefaultDate) => path == DATE,
            (Self::Everything, Place::Path(_) | Place::Key | Place::Header(_))
            | (Self::Key, Place::Key)
            | (Self::Partition, Place::Partition)
            | (Self::Offset, Place::Offset)
            | (Self::Timestamp, Place::Timestamp) => true,
            _ => false,
        }
    }

    /// For `PATH.keyword`, the field that a document may really have under that name. Its texts consist of words.
    pub(crate) fn literal_keyword(&self) -> Option<Self> {
        match self {
            Self::Keyword(path) => Some(Self::Path(format!("{path}.keyword"))),
            _ => None,
        }
    }

    pub(crate) fn is_in_document(&self) -> bool {
        matches!(self, Self::Everything | Self::Path(_) | Self::Keyword(_))
    }

    /// Whether a range or a sort reads a text that looks like a number or a date as one.
    pub(crate) fn has_typed_texts(&self) -> bool {
        !matches!(self, Self::Keyword(_))
    }

    /// Whether texts are split into words. In other fields they count only as a whole, and with their case.
    pub(crate) fn is_analyzed(&self) -> bool {
        matches!(self, Self::Everything | Self::Path(_))
    }
}

impl Condition {
    /// Whether the condition is about the value at `place`. An object exists if a value inside it does.
    pub(crate) fn applies_to(&self, place: Place<'_>) -> bool {
        if let (Predicate::Exists, Field::Path(own), Place::Path(path)) =
            (&self.predicate, &self.field, place)
        {
            return path
                .strip_prefix(own)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        }
        self.field.has(place)
    }

    pub(crate) fn is_satisfied_by(&self, value: Scalar<'_>) -> bool {
        match (&self.predicate, value) {
            (Predicate::Exists, _) => true,
            (Predicate::Range { lower, upper }, _) => {
                self.is_beyond(lower, value, Ordering::Greater)
                    && self.is_beyond(upper, value, Ordering::Less)
            }
            (_, Scalar::Text(text)) => self.find(text, 0).is_some(),
            (Predicate::OneOf(operands), _) => operands
                .iter()
                .any(|operand| operand.locate(value) == Some(Ordering::Equal)),
            (Predicate::Pattern(pattern), Scalar::Number(number)) => {
                pattern.is_match(&number.to_string())
            }
            _ => false,
        }
    }

    /// Whether the value is on the given side of one end of a range.
    fn is_beyond(&self, end: &Bound<Operand>, value: Scalar<'_>, side: Ordering) -> bool {
        let (Bound::Included(operand) | Bound::Excluded(operand)) = end else {
            return true;
        };
        let found = match value {
            Scalar::Text(_) if self.field.has_typed_texts() && !operand.is_only_text() => {
                match value.typed() {
                    Scalar::Text(_) => None,
                    typed => operand.locate(typed),
                }
            }
            _ => operand.locate(value),
        };
        found == Some(side) || (found == Some(Ordering::Equal) && matches!(end, Bound::Included(_)))
    }

    /// The first part of a text that satisfies the condition and begins at byte `from` or later. Ranges and `exists`
    /// have no such part.
    pub(crate) fn find(&self, text: &str, from: usize) -> Option<Range<usize>> {
        let whole = |is_match: bool| is_match.then_some(0..text.len());
        let first_word = |is_match: &dyn Fn(&str) -> bool| {
            words(text, from).find(|word| is_match(&text[word.clone()]))
        };
        match &self.predicate {
            Predicate::Exists | Predicate::Range { .. } => None,
            Predicate::OneOf(operands) => whole(from == 0 && self.is_one_of(operands, text)),
            Predicate::AnyWord(wanted) => {
                first_word(&|word| wanted.contains(lowercase(word).as_ref()))
            }
            Predicate::Phrase { words, slop } => find_phrase(words, *slop, text, from),
            Predicate::Pattern(pattern) => {
                let word = self
                    .field
                    .is_analyzed()
                    .then(|| first_word(&|word| pattern.is_match(word)));
                word.flatten()
                    .or_else(|| whole(from == 0 && pattern.is_match(text)))
            }
        }
    }

    /// A date also equals each time within it. A text is not read as a number here: the postal code `01234` is not
    /// `1234`.
    fn is_one_of(&self, operands: &[Operand], text: &str) -> bool {
        let time = dates::instant(text)
            .filter(|_| self.field.is_analyzed())
            .map(Scalar::Time);
        operands.iter().any(|operand| {
            operand.text == text
                || time.is_some_and(|time| operand.locate(time) == Some(Ordering::Equal))
        })
    }

    /// A rough measure of the work for testing one value.
    pub(crate) fn cost(&self, value: Scalar<'_>) -> usize {
        let bytes = if let Scalar::Text(text) = value {
            text.len()
        } else {
            0
        };
        match &self.predicate {
            Predicate::OneOf(operands) => bytes + operands.len(),
            _ => bytes,
        }
    }
}

impl Predicate {
    /// A range that includes each integer that satisfies the predicate. `None` if that could be any.
    fn integers(&self) -> Option<Range<i64>> {
        let integer = |operand: &Operand| operand.number?.as_i64();
        let end = |bound: &Bound<Operand>, open: i64| match bound {
            Bound::Included(operand) | Bound::Excluded(operand) => integer(operand),
            Bound::Unbounded => Some(open),
        };
        match self {
            Self::OneOf(operands) => {
                let values: Vec<i64> = operands.iter().map(integer).collect::<Option<_>>()?;
                Some(enclosing(
                    values
                        .into_iter()
                        .map(|value| value..value.saturating_add(1)),
                ))
            }
            Self::Range { lower, upper } => {
                Some(end(lower, 0)?..end(upper, i64::MAX)?.saturating_add(1))
            }
            _ => None,
        }
    }
}

/// The words of a text from byte `from` on, as byte ranges. Any other character than a letter, a digit
/// or a symbol such as an emoji separates words.
pub(crate) fn words(text: &str, mut from: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let (skipped, first) = text[from..]
            .char_indices()
            .find(|(_, letter)| letter.is_alphanumeric() || is_own_word(*letter))?;
        let start = from + skipped;
        let length = if is_own_word(first) {
            Some(first.len_utf8())
        } else {
            text[start..].find(|letter: char| !letter.is_alphanumeric() || is_own_word(letter))
        };
        from = length.map_or(text.len(), |length| start + length);
        Some(start..from)
    })
}

/// Chinese and Japanese have no spaces. As in Unicode's word boundaries (UAX #29), each ideograph and each hiragana is a
/// word. So is each currency sign, arrow, pictogram and emoji.
fn is_own_word(letter: char) -> bool {
    let is_ideograph = matches!(letter, '\u{3040}'..='\u{309f}' | '\u{3400}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{3ffff}');
    is_ideograph
        || matches!(letter, '\u{20a0}'..='\u{20cf}' | '\u{2190}'..='\u{2bff}' | '\u{1f000}'..='\u{1faff}')
}

/// Most words are in lower case already, and need no copy.
pub(crate) fn lowercase(word: &str) -> Cow<'_, str> {
    if word
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    {
        Cow::Borrowed(word)
    } else {
        Cow::Owned(word.to_lowercase())
    }
}

/// `phrase` must have a word.
fn find_phrase(phrase: &[String], slop: usize, text: &str, from: usize) -> Option<Range<usize>> {
    // For each beginning of the phrase, where its latest occurrence starts: the number of that word, and its first byte.
    let mut starts = vec![None; phrase.len()];
    for (number, word) in words(text, from).enumerate() {
        let lowercase = lowercase(&text[word.clone()]);
        for (index, wanted) in phrase.iter().enumerate().rev() {
            if *wanted == lowercase {
                starts[index] = if index == 0 {
                    Some((number, word.start))
                } else {
                    starts[index - 1]
                };
            }
        }
        if let Some((first, start)) = starts.last_mut()?.take()
            && number - first < phrase.len() + slop
        {
            return Some(start..word.end);
        }
    }
    None
}

//! Marks the parts of a document's texts that match the query.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use chronik_protocol::records::Record;

use crate::document::{self, Place, ValueSink};
use crate::query::{Condition, Field, Query};
use crate::scalar::Scalar;

/// The marks in one hit. Further matches stay unmarked.
const MAX_MARKS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Highlight {
    pub fields: Vec<Field>,
    /// The tags around each match.
    pub before: String,
    pub after: String,
}

/// By path, the whole texts that have a match, with the tags inserted.
pub(crate) type MarkedTexts = BTreeMap<String, Vec<String>>;

impl Highlight {
    pub(crate) fn apply(&self, query: &Query, partition: u32, record: &Record) -> MarkedTexts {
        let mut marker = Marker {
            highlight: self,
            conditions: wanted_conditions(query),
            marks_left: MAX_MARKS,
            texts: MarkedTexts::new(),
        };
        let _never_stops = document::visit(partition, record, &mut marker);
        marker.texts
    }
}

/// The conditions that are not negated.
fn wanted_conditions(query: &Query) -> Vec<&Condition> {
    match query {
        Query::Any(condition) => vec![condition],
        Query::Bool { must, should, .. } => must
            .iter()
            .chain(should)
            .flat_map(wanted_conditions)
            .collect(),
    }
}

struct Marker<'a> {
    highlight: &'a Highlight,
    conditions: Vec<&'a Condition>,
    marks_left: usize,
    texts: MarkedTexts,
}

impl Marker<'_> {
    /// The matches from left to right. They may overlap.
    fn matches(&self, place: Place<'_>, text: &str) -> Vec<Range<usize>> {
        let mut matches: Vec<_> = self
            .conditions
            .iter()
            .filter(|condition| condition.applies_to(place))
            .flat_map(|condition| {
                std::iter::successors(condition.find(text, 0), |previous| {
                    condition.find(text, previous.end)
                })
                .take_while(|found| !found.is_empty())
            })
            .take(self.marks_left)
            .collect();
        matches.sort_by_key(|found| (found.start, found.end));
        matches
    }
}

impl ValueSink for Marker<'_> {
    fn value(&mut self, place: Place<'_>, value: Scalar<'_>) -> ControlFlow<()> {
        let (Place::Path(path), Scalar::Text(text)) = (place, value) else {
            return ControlFlow::Continue(());
        };
        if !self.highlight.fields.iter().any(|field| field.has(place)) {
            return ControlFlow::Continue(());
        }
        let mut marked = String::new();
        let mut copied = 0;
        for found in self.matches(place, text) {
            if found.start >= copied {
                let Highlight { before, after, .. } = self.highlight;
                marked.extend([
                    &text[copied..found.start],
                    before,
                    &text[found.clone()],
                    after,
                ]);
                copied = found.end;
                self.marks_left -= 1;
            }
        }
        if copied > 0 {
            marked.push_str(&text[copied..]);
            self.texts.entry(path.to_owned()).or_default().push(marked);
            // The path is copied for each text, so a long one counts as several marks.
            self.marks_left = self.marks_left.saturating_sub(path.len() / 1000);
        }
        ControlFlow::Continue(())
    }

    fn restart(&mut self) {
        self.texts.clear();
        self.marks_left = MAX_MARKS;
    }
}

//! Finds the best documents of one index split.

use std::cmp::Ordering;

use tantivy::query::Scorer;
use tantivy::{DocId, Score};

use super::keys::{SortKeyReader, SortValue};
use crate::request::SortCriterion;
use crate::results::{Hit, SearchError};

struct Candidate {
    doc: DocId,
    values: Box<[SortValue]>,
}

/// Collects the best documents, in a buffer with room for at least twice the requested number. When
/// the buffer is full, it is sorted and truncated. After that, a document that is worse than all
/// kept documents is rejected at once.
pub struct TopHits {
    top: usize,
    keys: SortKeyReader,
    kept: Vec<Candidate>,
    is_sorted_out: bool,
    offered: Vec<SortValue>,
}

impl TopHits {
    /// Creates a collector that keeps the first `max_hits` search hits, sorted by `keys`.
    pub fn new(max_hits: usize, keys: SortKeyReader) -> Self {
        Self {
            top: max_hits,
            keys,
            kept: Vec::new(),
            is_sorted_out: false,
            offered: Vec::new(),
        }
    }

    /// Keeps the document `doc` if it may rank among the best hits. `scorer` must be positioned at `doc`.
    pub fn offer(&mut self, doc: DocId, scorer: &mut dyn Scorer) {
        if self.top == 0 {
            return;
        }
        self.keys.read(doc, scorer, &mut self.offered);
        if self.is_sorted_out {
            // Documents come in ascending order, so a document that equals the worst kept one sorts
            // after it.
            let worst = &self.kept[self.top - 1].values;
            if self.keys.compare(&self.offered, worst) != Ordering::Less {
                return;
            }
        }
        self.keep(doc);
    }

    /// Adds a document as a candidate for the top hits of a search that sorts by score only. Returns the score that
    /// later documents must exceed to qualify, or `None` until there are enough candidates.
    pub fn offer_scored(&mut self, doc: DocId, score: Score) -> Option<Score> {
        self.offered.clear();
        self.offered.push(Some(SortKeyReader::score_key(score)));
        self.keep(doc);
        let worst = self
            .is_sorted_out
            .then(|| &self.kept[self.top - 1].values[0]);
        worst?.map(SortKeyReader::decode_score)
    }

    fn keep(&mut self, doc: DocId) {
        let values = self.offered.as_slice().into();
        self.kept.push(Candidate { doc, values });
        if self.kept.len() >= self.top.saturating_mul(2).max(64) {
            self.sort_out();
        }
    }

    fn sort_out(&mut self) {
        let keys = &self.keys;
        self.kept.sort_unstable_by(|a, b| {
            let order = keys.compare(&a.values, &b.values);
            order.then(a.doc.cmp(&b.doc))
        });
        self.kept.truncate(self.top);
        self.is_sorted_out = self.kept.len() == self.top;
    }

    /// Returns the best search hits collected so far, each with its values for the criteria in `sort`. Fails if such a
    /// value cannot be read from the index.
    pub fn hits(mut self, sort: &[SortCriterion]) -> Result<Vec<Hit>, SearchError> {
        self.sort_out();
        let keys = &self.keys;
        self.kept
            .iter()
            .map(|kept| keys.hit(kept.doc, &kept.values, sort))
            .collect()
    }
}

//! Runs a query over the index splits of a partition.

mod aggregations;
mod best;
mod buckets;
mod fast_path;
mod keys;

use std::sync::Arc;
use std::time::Instant;

use tantivy::aggregation::AggregationSegmentCollector;
use tantivy::aggregation::intermediate_agg_result::IntermediateAggregationResults;
use tantivy::collector::SegmentCollector;
use tantivy::query::{EnableScoring, Query as Compiled, Scorer, Weight};
use tantivy::{DocId, DocSet, Score, Searcher, SegmentReader, TERMINATED};

use self::aggregations::AggregationRequest;
pub use self::aggregations::{TruncateAt, conclude, merge_results};
use self::best::TopHits;
use self::fast_path::QueryFastPath;
use self::keys::SortKeyReader;
use super::index::split::Split;
use super::order;
use super::query::{Compiler, first_matching_doc, to_search_error};
use super::request::{Order, SearchQuery, SortKey};
use super::results::{PartitionHits, SearchError, SerializedAggregations, check_deadline};

/// Maximum hits of one query.
const MAX_HITS: usize = 10_000;
const MAX_KEYS: usize = 16;
/// Documents between two checks of the deadline.
const CHECK_EVERY: u32 = 1024;

pub struct SearchScope<'a> {
    /// In order of their offsets.
    pub splits: &'a [Arc<Split>],
    pub partition: u32,
    /// Records below this offset were deleted by retention. The search skips them.
    pub log_start: i64,
}

/// Searches the index of the partition in `scope`, and returns the hits and aggregations. Fails if the query is invalid
/// or too large (for example, it requests more than `MAX_HITS` hits), the index cannot be read, or `deadline` passes.
pub fn search_splits(
    scope: &SearchScope<'_>,
    query: &SearchQuery,
    deadline: Instant,
) -> Result<PartitionHits, SearchError> {
    check_limits(query)?;
    let requested = query.aggregations.as_ref().map(AggregationRequest::new);
    let mut run = SplitSearch {
        query,
        until: deadline,
        compiler: Compiler::new(scope.partition, deadline),
        requested: requested.transpose()?,
        log_start: scope.log_start,
        found: PartitionHits::default(),
        aggregations: None,
    };
    for split in run.in_order(scope.splits) {
        check_deadline(deadline)?;
        if run.is_done() {
            break;
        }
        if let Some((searcher, segment)) = split.segment() {
            run.search(searcher, segment)?;
        }
    }
    let aggregations = run
        .aggregations
        .as_ref()
        .map(SerializedAggregations::encode);
    Ok(PartitionHits {
        total: run.found.total.min(query.count_to),
        aggregations: aggregations.transpose()?,
        unmapped: unmapped(scope.splits, query),
        ..run.found
    })
}

fn check_limits(query: &SearchQuery) -> Result<(), SearchError> {
    let what = if query.top > MAX_HITS {
        format!("from + size is {}, the limit is {MAX_HITS}", query.top)
    } else if query.sort.len() > MAX_KEYS {
        format!("a query can have at most {MAX_KEYS} sort keys")
    } else {
        return Ok(());
    };
    Err(SearchError::TooMuch(what))
}

/// The sort fields that no record of the partition has, as positions in the query's `sort`.
fn unmapped(splits: &[Arc<Split>], query: &SearchQuery) -> Vec<usize> {
    let keys = query.sort.iter().enumerate();
    let unmapped = keys.filter(|(_, by)| match &by.key {
        SortKey::Field(field) => !splits.iter().any(|split| split.has_field(field)),
        SortKey::Score | SortKey::Place => false,
    });
    unmapped.map(|(position, _)| position).collect()
}

struct SplitSearch<'a> {
    query: &'a SearchQuery,
    until: Instant,
    compiler: Compiler,
    requested: Option<AggregationRequest>,
    log_start: i64,
    found: PartitionHits,
    aggregations: Option<IntermediateAggregationResults>,
}

/// State for visiting each hit of an index split.
struct HitVisitor {
    /// The first document to visit. The records of earlier documents were deleted by retention.
    from: DocId,
    keys: SortKeyReader,
    aggregations: Option<AggregationSegmentCollector>,
    /// The total already includes the hits of this index split.
    is_counted: bool,
    /// Hits are visited in the requested order, so the search can stop after the first ones.
    is_in_order: bool,
}

impl SplitSearch<'_> {
    /// Returns the index splits in the order in which they are searched: the newest first if hits
    /// are sorted by descending position in the log.
    fn in_order<'s>(&self, splits: &'s [Arc<Split>]) -> Vec<&'s Arc<Split>> {
        if self.by_place() == Some(Order::Desc) {
            splits.iter().rev().collect()
        } else {
            splits.iter().collect()
        }
    }

    /// The sort direction if hits are sorted by their position in the log, otherwise `None`. The
    /// index splits are then searched in this direction, so later ones have no better hits.
    fn by_place(&self) -> Option<Order> {
        let first = self.query.sort.first()?;
        (first.key == SortKey::Place).then_some(first.order)
    }

    /// Whether the remaining index splits cannot change the result.
    fn is_done(&self) -> bool {
        let top = self.query.top;
        let is_full = self.found.hits.len() >= top && (top == 0 || self.by_place().is_some());
        self.requested.is_none() && is_full && self.found.total >= self.query.count_to
    }

    fn search(&mut self, searcher: &Searcher, segment: &SegmentReader) -> Result<(), SearchError> {
        let query = self.compiler.compile(&self.query.query, segment)?;
        let fast_path = QueryFastPath::for_query(&*query);
        let keys = SortKeyReader::new(&self.query.sort, segment)?;
        let scoring = if self.query.top > 0 && keys.need_scores() {
            EnableScoring::enabled_from_searcher(searcher)
        } else {
            EnableScoring::disabled_from_searcher(searcher)
        };
        let weight = query
            .weight(scoring)
            .map_err(|error| to_search_error(&error))?;
        let from = first_matching_doc(segment, |offset| offset >= self.log_start)?;
        let mut walk = HitVisitor {
            from,
            keys,
            aggregations: self.aggregation_collector(segment)?,
            is_counted: false,
            is_in_order: self.is_in_order(fast_path),
        };
        let is_whole = walk.aggregations.is_none() && from == 0;
        let count = is_whole
            .then(|| fast_path.count(&*weight, segment))
            .transpose();
        if let Some(count) = count.map_err(|error| to_search_error(&error))?.flatten() {
            self.found.total += u64::from(count);
            if self.query.top == 0 {
                return Ok(());
            }
            if fast_path.is_scored_term() && self.query.sort.is_empty() {
                return self.prune(segment, (&*weight, fast_path), walk.keys);
            }
            walk.is_counted = true;
        }
        let scorer = weight
            .scorer(segment, 1.0)
            .map_err(|error| to_search_error(&error))?;
        self.collect(scorer, walk)
    }

    fn aggregation_collector(
        &mut self,
        segment: &SegmentReader,
    ) -> Result<Option<AggregationSegmentCollector>, SearchError> {
        let Some(requested) = &self.requested else {
            return Ok(None);
        };
        requested.collect_field_types(segment, &mut self.found.kinds)?;
        requested.collector(segment).map(Some)
    }

    /// Whether the hits of an index split come in the requested order.
    fn is_in_order(&self, fast_path: QueryFastPath) -> bool {
        let is_level = fast_path.has_equal_scores() && self.query.sort.is_empty();
        is_level || self.query.top == 0 || self.by_place() == Some(Order::Asc)
    }

    /// Collects the best hits of a query for a single term. Hits are rejected by their score alone.
    /// If the index has the best score of each block of documents, blocks without a better hit are
    /// skipped.
    fn prune(
        &mut self,
        segment: &SegmentReader,
        (weight, fast_path): (&dyn Weight, QueryFastPath),
        keys: SortKeyReader,
    ) -> Result<(), SearchError> {
        let mut best = TopHits::new(self.query.top, keys);
        let mut until_check = CHECK_EVERY;
        let mut in_time = Ok(());
        let mut worst = self.worst();
        let mut offer = |doc: DocId, score: Score| {
            until_check -= 1;
            if until_check == 0 {
                in_time = check_deadline(self.until);
                until_check = CHECK_EVERY;
            }
            if in_time.is_err() {
                // Only documents whose score exceeds the returned one are offered. No score exceeds
                // infinity, so this was the last document.
                return Score::INFINITY;
            }
            worst = best.offer_scored(doc, score).unwrap_or(worst);
            worst
        };
        let mut bar = self.worst();
        let done = if fast_path == QueryFastPath::Word {
            weight.for_each_pruning(bar, segment, &mut offer)
        } else {
            weight.for_each(segment, &mut |doc, score| {
                if score > bar {
                    bar = offer(doc, score);
                }
            })
        };
        done.map_err(|error| to_search_error(&error))?;
        in_time?;
        self.add(best, None)
    }

    /// The score that a hit of a later index split must exceed.
    fn worst(&self) -> Score {
        let last = self.query.top.checked_sub(1);
        let last = last.and_then(|last| self.found.hits.get(last));
        last.and_then(|hit| hit.score).unwrap_or(Score::MIN)
    }

    fn collect(
        &mut self,
        mut scorer: Box<dyn Scorer>,
        walk: HitVisitor,
    ) -> Result<(), SearchError> {
        let mut aggregations = walk.aggregations;
        let mut best = TopHits::new(self.query.top, walk.keys);
        let stops_early = aggregations.is_none() && walk.is_in_order;
        let mut doc = scorer.doc();
        if doc < walk.from {
            doc = scorer.seek(walk.from);
        }
        let mut until_check = CHECK_EVERY;
        let mut count = 0_u64;
        let counted = |count| if walk.is_counted { 0 } else { count };
        while doc != TERMINATED {
            until_check -= 1;
            if until_check == 0 {
                check_deadline(self.until)?;
                until_check = CHECK_EVERY;
            }
            count += 1;
            if let Some(aggregations) = &mut aggregations {
                aggregations.collect(doc, 0.0);
            }
            best.offer(doc, &mut *scorer);
            let is_enough = || {
                let total = self.found.total + counted(count);
                walk.is_counted || total >= self.query.count_to
            };
            if stops_early && count >= self.query.top as u64 && is_enough() {
                break;
            }
            doc = scorer.advance();
        }
        self.found.total += counted(count);
        self.add(best, aggregations)
    }

    fn add(
        &mut self,
        best: TopHits,
        aggregations: Option<AggregationSegmentCollector>,
    ) -> Result<(), SearchError> {
        let hits = &mut self.found.hits;
        hits.extend(best.hits(&self.query.sort)?);
        hits.sort_by(|a, b| order::compare((0, a), (0, b), self.query));
        hits.truncate(self.query.top);
        if let (Some(requested), Some(split)) = (&self.requested, aggregations) {
            requested.merge_into(&mut self.aggregations, split)?;
        }
        Ok(())
    }
}

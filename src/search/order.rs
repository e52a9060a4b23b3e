//! The sort order of hits.

use std::cmp::Ordering;

use super::request::{Order, Scalar, SearchQuery, SortKey};
use super::results::{Hit, PartitionHits};

#[derive(Debug, Clone, PartialEq)]
pub struct ShardHit {
    /// The position of the partition in the request, which lists partitions by topic and number.
    /// Hits with equal sort keys are in this order.
    pub shard: usize,
    pub hit: Hit,
}

/// Types of values, in the order in which a field with mixed types is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueClass {
    Number,
    Bool,
    Date,
    Text,
}

/// Merges the search hits of several partitions in the query's sort order, and returns the first `query.top` hits.
/// `partition_hits` has one pair per partition: (position among the searched partitions, hits).
pub fn merge_hits(partition_hits: Vec<(usize, Vec<Hit>)>, query: &SearchQuery) -> Vec<ShardHit> {
    let mut all: Vec<ShardHit> = partition_hits
        .into_iter()
        .flat_map(|(shard, hits)| hits.into_iter().map(move |hit| ShardHit { shard, hit }))
        .collect();
    all.sort_by(|a, b| compare((a.shard, &a.hit), (b.shard, &b.hit), query));
    all.truncate(query.top);
    all
}

/// Keeps only the best `query.top` search hits across all partitions in `partition_hits`, and removes the rest.
pub fn keep_top_hits(mut partition_hits: Vec<&mut PartitionHits>, query: &SearchQuery) {
    let hits = partition_hits.iter_mut().enumerate();
    let hits =
        hits.map(|(shard, partition_hits)| (shard, std::mem::take(&mut partition_hits.hits)));
    for best in merge_hits(hits.collect(), query) {
        partition_hits[best.shard].hits.push(best.hit);
    }
}

/// Orders two search hits by the query's sort keys, or by descending score if it has none. Each hit is paired with its
/// partition's index in the list of searched partitions. Ties are broken by that index, then by offset.
pub fn compare(a: (usize, &Hit), b: (usize, &Hit), query: &SearchQuery) -> Ordering {
    let position = |(shard, hit): (usize, &Hit)| (shard, hit.offset);
    let by_position = position(a).cmp(&position(b));
    let a = a.1;
    let b = b.1;
    if query.sort.is_empty() {
        let score = |hit: &Hit| hit.score.unwrap_or(0.0);
        return score(b).total_cmp(&score(a)).then(by_position);
    }
    let keys = query.sort.iter().zip(a.sort.iter().zip(&b.sort));
    let mut orderings = keys.map(|(by, (a, b))| match (&by.key, by.order) {
        (SortKey::Place, Order::Asc) => by_position,
        (SortKey::Place, Order::Desc) => by_position.reverse(),
        (_, order) => compare_in_order(a.as_ref(), b.as_ref(), order, compare_values),
    });
    let ordering = orderings.find(|ordering| ordering.is_ne());
    ordering.unwrap_or(by_position)
}

/// Compares values in ascending or descending order. A missing value comes last in both orders.
pub fn compare_in_order<T>(
    a: Option<&T>,
    b: Option<&T>,
    order: Order,
    compare: impl Fn(&T, &T) -> Ordering,
) -> Ordering {
    match (a, b, order) {
        (Some(a), Some(b), Order::Asc) => compare(a, b),
        (Some(a), Some(b), Order::Desc) => compare(b, a),
        _ => a.is_none().cmp(&b.is_none()),
    }
}

fn compare_values(a: &Scalar, b: &Scalar) -> Ordering {
    match (a, b) {
        (Scalar::Integer(a), Scalar::Integer(b)) | (Scalar::Date(a), Scalar::Date(b)) => a.cmp(b),
        (Scalar::Float(a), Scalar::Float(b)) => a.total_cmp(b),
        (Scalar::Integer(a), Scalar::Float(b)) => (*a as f64).total_cmp(b),
        (Scalar::Float(a), Scalar::Integer(b)) => a.total_cmp(&(*b as f64)),
        (Scalar::Bool(a), Scalar::Bool(b)) => a.cmp(b),
        (Scalar::Text(a), Scalar::Text(b)) => a.cmp(b),
        _ => class(a).cmp(&class(b)),
    }
}

fn class(value: &Scalar) -> ValueClass {
    match value {
        Scalar::Integer(_) | Scalar::Float(_) => ValueClass::Number,
        Scalar::Bool(_) => ValueClass::Bool,
        Scalar::Date(_) => ValueClass::Date,
        Scalar::Text(_) => ValueClass::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Field, Query, SortCriterion};

    fn question(top: usize, sort: Vec<(SortKey, Order)>) -> SearchQuery {
        let by = |(key, order)| SortCriterion {
            key,
            order,
            may_be_unmapped: false,
        };
        SearchQuery {
            query: Query::All,
            top,
            sort: sort.into_iter().map(by).collect(),
            count_to: 0,
            aggregations: None,
        }
    }

    fn hit(offset: i64, score: f32, sort: Vec<Option<Scalar>>) -> Hit {
        Hit {
            offset,
            score: Some(score),
            sort,
        }
    }

    fn places(merged: &[ShardHit]) -> Vec<(usize, i64)> {
        merged
            .iter()
            .map(|hit| (hit.shard, hit.hit.offset))
            .collect()
    }

    #[test]
    fn hits_from_several_partitions_are_sorted_by_score_then_partition_and_offset() {
        let found = vec![
            (1, vec![hit(4, 2.0, vec![]), hit(1, 1.0, vec![])]),
            (0, vec![hit(9, 2.0, vec![]), hit(2, 0.5, vec![])]),
        ];
        let merged = merge_hits(found, &question(3, vec![]));
        assert_eq!(places(&merged), [(0, 9), (1, 4), (1, 1)]);
    }

    #[test]
    fn hits_without_the_sort_field_come_last_in_both_orders() {
        let whole = |n| vec![Some(Scalar::Integer(n))];
        let found = || {
            vec![
                (0, vec![hit(0, 0.0, vec![None]), hit(1, 0.0, whole(5))]),
                (1, vec![hit(2, 0.0, vec![Some(Scalar::Float(5.5))])]),
            ]
        };
        let by = |order| question(9, vec![(SortKey::Field(Field::Offset), order)]);
        let rising = merge_hits(found(), &by(Order::Asc));
        assert_eq!(places(&rising), [(0, 1), (1, 2), (0, 0)]);
        let falling = merge_hits(found(), &by(Order::Desc));
        assert_eq!(places(&falling), [(1, 2), (0, 1), (0, 0)]);
    }

    #[test]
    fn truncating_search_results_keeps_the_best_hits_across_partitions() {
        let found = |hits| PartitionHits {
            total: 2,
            hits,
            ..PartitionHits::default()
        };
        let mut first = found(vec![hit(0, 9.0, vec![]), hit(1, 1.0, vec![])]);
        let mut second = found(vec![hit(0, 8.0, vec![]), hit(1, 7.0, vec![])]);
        keep_top_hits(vec![&mut first, &mut second], &question(3, vec![]));
        assert_eq!((first.hits.len(), second.hits.len()), (1, 2));
        assert_eq!(first.total, 2);
    }

    #[test]
    fn hits_can_be_sorted_by_shard_and_offset() {
        let found = vec![
            (0, vec![hit(0, 0.0, vec![None])]),
            (1, vec![hit(3, 0.0, vec![None])]),
        ];
        let merged = merge_hits(found, &question(9, vec![(SortKey::Place, Order::Desc)]));
        assert_eq!(places(&merged), [(1, 3), (0, 0)]);
    }
}

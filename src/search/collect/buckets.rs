//! Memory limits of aggregations, and where their lists of terms are truncated.
//!
//! ```text
//!  splits ─▶ partition ─▶ node ──── truncate to [shard_size] ───▶ node that got the request
//!     lists are complete while memory allows                       truncates to [size]
//! ```
//! A node truncates its lists of terms only after it has merged all its partitions, so its counts
//! are exact. A list that exceeds the memory limit is truncated earlier, and its
//! `doc_count_error_upper_bound` shows that.

use serde_json::{Map, Value, json};
use tantivy::aggregation::intermediate_agg_result::{
    IntermediateAggregationResult as One, IntermediateAggregationResults as All,
    IntermediateBucketResult as Buckets, IntermediateHistogramBucketEntry, IntermediateKey,
    IntermediateMetricResult as Metric, IntermediateTermBucketEntry,
};

/// Bytes that the aggregations of one query may take before their lists are truncated.
pub const SOFT_LIMIT: usize = 12 << 20;
/// Bytes that the aggregations of one query may take after truncation. Larger results are an error.
pub const HARD_LIMIT: usize = 28 << 20;
/// Maximum terms of a list, even if there is memory for more.
const MAX_TERMS: usize = 65_536;
/// Terms of a list if the request does not set a size.
const TERMS: usize = 10;
/// An aggregation without a `size`, such as a histogram, is assumed to have this many buckets. The
/// memory for its sub-aggregations is divided among them.
const SOME: usize = 16;
/// Estimated bytes per term: the entry, its key as text, and its slot in the hash table that is
/// used to merge lists.
const TERM: usize = size_of::<(IntermediateKey, IntermediateTermBucketEntry)>() + 24 + 40;
/// Estimated bytes per histogram bucket.
const STEP: usize = size_of::<IntermediateHistogramBucketEntry>();
/// Maximum bytes of the sketch (approximate counter) of a `cardinality` aggregation.
const SKETCH: usize = 2 << 10;

/// Returns a copy of `aggregations` in which each index segment keeps more `terms` buckets before the results are
/// merged. That makes the counts more accurate. `budget_bytes` is the memory for all buckets together.
pub fn raise_bucket_limits(aggregations: &Value, budget_bytes: usize) -> Value {
    let Value::Object(named) = aggregations else {
        return aggregations.clone();
    };
    let budget_bytes = budget_bytes / named.len().max(1);
    let named = named.iter();
    let widened = named.map(|(name, one)| (name.clone(), one_widened(one, budget_bytes)));
    Value::Object(widened.collect())
}

fn one_widened(one: &Value, room: usize) -> Value {
    let mut one = one.clone();
    let each = TERM + cost(&one["aggs"]);
    let mut parents = SOME;
    if let Some(Value::Object(terms)) = one.get_mut("terms") {
        parents = returned_terms(terms);
        let cut = (room / each).clamp(parents, MAX_TERMS.max(parents));
        terms.insert(String::from("segment_size"), json!(cut));
    }
    if let Some(inner) = one.get_mut("aggs") {
        *inner = raise_bucket_limits(inner, room / parents);
    }
    one
}

/// Number of terms that a node returns for a `terms` aggregation.
fn returned_terms(terms: &Map<String, Value>) -> usize {
    let size = terms.get("segment_size").or_else(|| terms.get("size"));
    let size = size.and_then(Value::as_u64);
    size.map_or(TERMS, |size| usize::try_from(size).unwrap_or(usize::MAX))
        .max(1)
}

/// Minimum bytes that the sub-aggregations `asked` take in each bucket of their parent.
fn cost(asked: &Value) -> usize {
    let Some(named) = asked.as_object() else {
        return 0;
    };
    let inner = named.iter().map(|(name, one)| {
        let own = if one.get("terms").is_some() {
            TERM + cost(&one["aggs"])
        } else if one.get("cardinality").is_some() {
            SKETCH
        } else {
            0
        };
        name.len() + own
    });
    table(named.len()) + inner.sum::<usize>()
}

/// Bytes of a hash table that maps the names of `names` aggregations to their results.
fn table(names: usize) -> usize {
    if names == 0 {
        return 0;
    }
    let slots = (names * 8).div_ceil(7).next_power_of_two().max(4);
    slots * (size_of::<(String, One)>() + 1)
}

/// Estimated bytes of aggregation results in memory.
pub fn estimated_bytes(results: &All) -> usize {
    let mut names = 0;
    let mut inner = 0;
    for name in results.keys() {
        names += 1;
        inner += name.len();
        inner += match results.get(name) {
            Some(One::Bucket(Buckets::Terms { buckets })) => {
                let terms = buckets.entries().iter();
                let terms =
                    terms.map(|(key, term)| text(key) + estimated_bytes(&term.sub_aggregation));
                terms.map(|inner| TERM + inner).sum::<usize>()
            }
            Some(One::Bucket(Buckets::Histogram { buckets, .. })) => {
                let steps = buckets
                    .iter()
                    .map(|step| estimated_bytes(&step.sub_aggregation));
                steps.map(|inner| STEP + inner).sum()
            }
            Some(One::Metric(Metric::Cardinality(_))) => SKETCH,
            _ => 0,
        };
    }
    table(names) + inner
}

fn text(key: &IntermediateKey) -> usize {
    match key {
        // The hash table of keys has a second copy of the text.
        IntermediateKey::Str(text) => 2 * text.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(asked: &Value) -> u64 {
        asked["terms"]["segment_size"].as_u64().unwrap()
    }

    #[test]
    fn the_bucket_limit_of_a_terms_aggregation_is_raised_as_far_as_memory_allows() {
        let asked = json!({ "t": { "terms": { "field": "x", "size": 10, "segment_size": 25 } } });
        assert_eq!(
            cut(&raise_bucket_limits(&asked, SOFT_LIMIT)["t"]),
            MAX_TERMS as u64
        );
        let inner =
            json!({ "terms": { "field": "y" }, "aggs": { "m": { "max": { "field": "z" } } } });
        let asked =
            json!({ "t": { "terms": { "field": "x", "size": 10_000 }, "aggs": { "i": inner } } });
        let wide = raise_bucket_limits(&asked, SOFT_LIMIT);
        let outer = cut(&wide["t"]);
        assert!((10_000..MAX_TERMS as u64).contains(&outer), "{outer}");
        // Without any memory left, a list still has the requested number of terms.
        assert_eq!(cut(&wide["t"]["aggs"]["i"]), TERMS as u64);
        assert_eq!(
            wide["t"]["aggs"]["i"]["aggs"],
            asked["t"]["aggs"]["i"]["aggs"]
        );
    }

    #[test]
    fn malformed_aggregation_json_is_left_unchanged_when_bucket_limits_are_raised() {
        for wrong in [
            json!(1),
            json!({ "t": 1 }),
            json!({ "t": { "terms": 1, "aggs": [] } }),
        ] {
            assert_eq!(raise_bucket_limits(&wrong, SOFT_LIMIT), wrong);
        }
    }
}

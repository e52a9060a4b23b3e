//! `_search` and `_count`: search each partition, merge the results, fetch the documents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};
use tantivy::aggregation::agg_result::AggregationResults;

use super::aggregations::AggregationBody;
use super::api_request::{ApiRequest, JsonFormat};
use super::error::ErrorResponse;
use super::hits::{self, Failures, HitList};
use super::parse::{SearchRequest, count_params, count_request, search_params, search_request};
use super::topics::{MissingTopicsPolicy, resolve, shards};
use super::{Reply, SearchApi, now_ms, took};
use crate::fan_out::{FetchedDocuments, Shard};
use crate::order::{ShardHit, merge_hits};
use crate::results::add_field_types;
use crate::{
    DocumentsRequest, FieldTypes, PartitionHits, SearchError, SearchQuery, SortKey, conclude,
};

/// Time limit of a `_count` request.
const COUNT_DEADLINE: Duration = Duration::from_secs(10);
/// Minimum time for fetching the documents, even if the search has used up its own time limit.
const FETCH_TIME: Duration = Duration::from_secs(2);
/// Maximum time that a finished search waits for a thread that writes the response as JSON.
const WRITE_TIME: Duration = Duration::from_secs(10);

/// `GET|POST /{topics}/_search`: searches the topics and returns the results as JSON. Fails if the request is invalid,
/// a topic cannot be searched, the node is overloaded, or all partitions fail. If the request forbids partial results,
/// one failed partition fails the search.
pub async fn search(api: &SearchApi, request: &ApiRequest) -> Reply {
    let params = search_params(request.query_string())?;
    let search = search_request(&request.json()?, &params, now_ms())?;
    let until = Instant::now() + search.deadline;
    let target = SearchTarget {
        names: request.topics(),
        missing: MissingTopicsPolicy::from_params(&params)?,
        style: request.json_format(),
        status: None,
    };
    let text = run(api, target, search, until).await?;
    Ok(request.reply_with_text(text))
}

/// Which topics to search, and how to write the response.
pub struct SearchTarget<'a> {
    pub names: Option<&'a str>,
    pub missing: MissingTopicsPolicy,
    pub style: JsonFormat,
    /// The `status` field of the response; `None` except in `_msearch`.
    pub status: Option<u16>,
}

/// The results of the shards that answered, with the shard's position in the request.
type ShardHits = [(usize, PartitionHits)];

#[derive(Serialize)]
struct SearchBody<'a> {
    took: u64,
    timed_out: bool,
    _shards: Value,
    hits: HitList,
    #[serde(skip_serializing_if = "Option::is_none")]
    aggregations: Option<AggregationBody<'a>>,
    _chronik: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
}

/// Runs a search and returns the response as JSON. To limit memory use, it first waits if too many searches are
/// running.
///
/// Fails if that wait lasts past `deadline`, a topic or the query is invalid, or no partition can be searched. If
/// `request` forbids partial results, fails if any partition cannot be searched.
pub async fn run(
    api: &SearchApi,
    target: SearchTarget<'_>,
    request: SearchRequest,
    deadline: Instant,
) -> Result<String, ErrorResponse> {
    let begun = Instant::now();
    let shards = shards(&resolve(api, target.names, target.missing)?);
    let pool = api.search.pool(request.search_query.cost());
    let permit = pool.acquire_permit(deadline).await;
    let _permit = permit.map_err(|_| ErrorResponse::busy())?;
    let (mut found, mut failures) = find(api, &shards, &request.search_query, deadline).await?;
    let fetch_until = deadline.max(Instant::now() + FETCH_TIME);
    let request = Arc::new(request);
    let merging = Arc::clone(&request);
    let merge = move || {
        let aggregations = aggregated(&mut found, &merging)?;
        let page = paged(&mut found, &merging);
        Ok((found, aggregations, page))
    };
    let (found, aggregations, page) = pool.run(fetch_until, merge).await?;
    let FetchedDocuments { documents, missing } =
        fetch(api, &shards, &page, (&request, fetch_until)).await?;
    failures.extend(missing);
    failures.check(&shards, request.partial)?;
    let took = took(begun);
    let write = move || {
        let requested = request.search_query.aggregations.as_ref();
        let aggregations = aggregations.as_ref().zip(requested);
        let body = SearchBody {
            took,
            timed_out: failures.timed_out(),
            _shards: failures.shards_json(&shards),
            hits: hits::hits(&shards, page, documents, (&request, &found)),
            aggregations: aggregations.map(|((results, kinds), requested)| {
                AggregationBody::new(requested, kinds, results)
            }),
            _chronik: lag(&found),
            status: target.status,
        };
        let text = target.style.serialize(&body);
        text.map_err(|error| SearchError::Failed(error.to_string()))
    };
    Ok(pool.run(Instant::now() + WRITE_TIME, write).await?)
}

/// Searches all shards. Returns an error if the query is invalid.
async fn find(
    api: &SearchApi,
    shards: &[Shard],
    query: &SearchQuery,
    until: Instant,
) -> Result<(Vec<(usize, PartitionHits)>, Failures), ErrorResponse> {
    let results = api.search.find_in_shards(shards, query, until).await;
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for (shard, result) in results.into_iter().enumerate() {
        match result {
            Ok(hits) => found.push((shard, hits)),
            Err(failure) => failures.extend([(shard, failure)]),
        }
    }
    failures.check_query()?;
    if found.len() == shards.len() {
        check_sort(&found, query)?;
    }
    Ok((found, failures))
}

/// Returns an error if no record has a field by which the hits are sorted. Returns no error while a
/// partition has records that are not indexed yet, because these records may have the field.
fn check_sort(found: &ShardHits, query: &SearchQuery) -> Result<(), SearchError> {
    let lacks = |(_, found): &(usize, PartitionHits), key: usize| {
        found.unmapped.contains(&key) && found.indexed_to >= found.high_watermark
    };
    for (key, by) in query.sort.iter().enumerate() {
        let is_unmapped = !found.is_empty() && found.iter().all(|found| lacks(found, key));
        if let SortKey::Field(field) = &by.key
            && is_unmapped
            && !by.may_be_unmapped
        {
            return Err(SearchError::Invalid(format!(
                "No mapping found for [{field}] in order to sort on"
            )));
        }
    }
    Ok(())
}

/// The merged aggregations, and the types of their fields.
fn aggregated(
    found: &mut ShardHits,
    request: &SearchRequest,
) -> Result<Option<(AggregationResults, FieldTypes)>, SearchError> {
    let Some(requested) = &request.search_query.aggregations else {
        return Ok(None);
    };
    let mut kinds = FieldTypes::new();
    for (_, found) in &*found {
        add_field_types(&mut kinds, &found.kinds);
    }
    let parts = found.iter_mut();
    let parts = parts.filter_map(|(_, found)| found.aggregations.take());
    Ok(Some((conclude(parts.collect(), requested)?, kinds)))
}

fn paged(found: &mut ShardHits, request: &SearchRequest) -> Vec<ShardHit> {
    let hits = found.iter_mut();
    let hits = hits.map(|(shard, found)| (*shard, std::mem::take(&mut found.hits)));
    let best = merge_hits(hits.collect(), &request.search_query).into_iter();
    best.skip(request.from).take(request.size).collect()
}

async fn fetch(
    api: &SearchApi,
    shards: &[Shard],
    page: &[ShardHit],
    (request, until): (&SearchRequest, Instant),
) -> Result<FetchedDocuments, SearchError> {
    let mut wanted: BTreeMap<usize, DocumentsRequest> = BTreeMap::new();
    for ShardHit { shard, hit } in page {
        let documents = wanted.entry(*shard).or_insert_with(|| DocumentsRequest {
            offsets: Vec::new(),
            highlight: request.highlight.clone(),
            source: hits::source_inclusion(request),
        });
        documents.offsets.push(hit.offset);
    }
    api.search.fetch_page(shards, wanted, until).await
}

/// How far the searched partitions are indexed, for the `_chronik` field of the response.
fn lag(found: &ShardHits) -> Value {
    let sum = |of: fn(&PartitionHits) -> i64| found.iter().map(|(_, found)| of(found)).sum::<i64>();
    json!({
        "indexed_to": sum(|found| found.indexed_to),
        "high_watermark": sum(|found| found.high_watermark),
        "lag": sum(|found| (found.high_watermark - found.indexed_to).max(0)),
    })
}

/// Handles `GET|POST /{topics}/_count`: replies with the number of matching records. Fails on an invalid request or
/// topic, or if no partition answers.
pub async fn count(api: &SearchApi, request: &ApiRequest) -> Reply {
    let params = count_params(request.query_string())?;
    let query = count_request(&request.json()?, &params, now_ms())?;
    let topics = resolve(
        api,
        request.topics(),
        MissingTopicsPolicy::from_params(&params)?,
    )?;
    let shards = shards(&topics);
    let until = Instant::now() + COUNT_DEADLINE;
    let (found, failures) = find(api, &shards, &query, until).await?;
    failures.check(&shards, true)?;
    let count: u64 = found.iter().map(|(_, found)| found.total).sum();
    Ok(request.reply(&json!({
        "count": count,
        "_shards": failures.shards_json(&shards),
        "_chronik": lag(&found),
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorting_by_a_field_unmapped_in_all_partitions_is_rejected() {
        let found = |unmapped: &[usize], indexed_to| {
            let hits = PartitionHits {
                unmapped: unmapped.to_vec(),
                indexed_to,
                high_watermark: 5,
                ..PartitionHits::default()
            };
            (0, hits)
        };
        let check = |sort: Value, found: Vec<_>| {
            let params = search_params("").unwrap();
            let request = search_request(&json!({ "sort": sort }), &params, 0).unwrap();
            check_sort(&found, &request.search_query)
        };
        let nowhere = || vec![found(&[1], 5), found(&[0, 1], 5)];
        let error = check(json!(["a", "b.keyword"]), nowhere()).unwrap_err();
        let expected = "No mapping found for [b.keyword] in order to sort on";
        assert_eq!(error.to_string(), expected);
        let optional = json!(["a", { "b": { "unmapped_type": "long" } }]);
        assert_eq!(check(optional, nowhere()), Ok(()));
        // A record that is not indexed yet may have the field.
        assert_eq!(check(json!(["b", "a"]), vec![found(&[0], 4)]), Ok(()));
        assert_eq!(check(json!("a"), Vec::new()), Ok(()));
    }
}

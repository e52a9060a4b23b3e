//! `_search` and `_count`.
//!
//! A search reads the log twice. The first pass tests every record, and keeps only the positions of the first hits. The
//! second pass reads the records of the requested page. So the memory does not depend on the size of the topic.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use axum::body::Bytes;
use chronik_client::admin::TopicView;
use chronik_client::producer::now_ms;
use chronik_client::scan::ScanOrder;
use chronik_registry::client::Decoder;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::api_request::ApiRequest;
use crate::error::ErrorResponse;
use crate::hits::{Coverage, HitBody, HitList, ShardCounts};
use crate::matcher::Matcher;
use crate::order::{Hit, TopHits};
use crate::parse::{SearchRequest, count_params, count_request, search_params, search_request};
use crate::query::enclosing;
use crate::reader::{ReadError, Shard, ShardReader};
use crate::topics::select_topics;
use crate::{Reply, SearchApi};

/// The second pass gets the search's timeout again, but at least this. Otherwise a search that times out would have no hits.
const MIN_PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most bytes of all hits in one response.
const MAX_PAGE_BYTES: usize = 64 << 20;

#[derive(Serialize)]
struct SearchBody {
    /// In ms.
    took: u64,
    timed_out: bool,
    #[serde(rename = "_shards")]
    shards: ShardCounts,
    hits: HitList,
    #[serde(rename = "_chronik")]
    extension: Extension,
}

/// The details of a search for which Elasticsearch's format has no field.
#[derive(Serialize)]
struct Extension {
    /// The offsets that a search which timed out has not reached.
    unsearched: u64,
}

#[derive(Serialize)]
struct CountBody {
    count: u64,
    #[serde(rename = "_shards")]
    shards: ShardCounts,
}

/// `GET|POST /{topics}/_search`. Fails if the request is invalid, a topic does not exist, or no partition answers. If the
/// request forbids partial results, it also fails if the search does not reach the end.
pub(crate) async fn search(api: SearchApi, request: ApiRequest) -> Reply {
    let began = Instant::now();
    let params = search_params(request.query_string())?;
    let search = search_request(&request.json()?, &params, now_ms())?;
    let deadline = began + search.timeout;
    let mut reader = open_reader(&api).await?;
    let view = reader.admin.view.clone();
    let topics = select_topics(request.topics(), &params, &view)?;
    let mut shards = shards_of(&topics, &search);

    let found = find(&mut reader, &mut shards, &search, deadline).await;
    check_allowed(&shards)?;
    let mut coverage = Coverage::of(&shards);
    let matches = found.total;
    let page: Vec<Hit> = found.into_sorted().into_iter().skip(search.from).collect();

    let mut page_shards = shards_of_page(&shards, &page);
    let hits = read_page(&mut reader, &mut page_shards, &page, &search).await?;
    check_same_topics(&api, &topics).await?;
    coverage.add(&page_shards);
    coverage.has_lost_records |=
        hits.len() < page.len() && page_shards.iter().all(Shard::is_finished);
    coverage.check(&search)?;
    let body = SearchBody {
        took: began.elapsed().as_millis() as u64,
        timed_out: !coverage.is_complete(),
        hits: HitList {
            total: coverage.total(matches),
            max_score: None,
            hits,
        },
        shards: coverage.into_counts(),
        extension: Extension {
            unsearched: shards.iter().map(Shard::unread_offsets).sum(),
        },
    };
    let body = api.reserve_memory(request.to_json(&body))?;
    Ok(request.reply_with_bytes(Bytes::from_owner(body)))
}

/// `GET|POST /{topics}/_count`. Its response has no field `timed_out`, so it fails if it does not reach the end.
pub(crate) async fn count(api: SearchApi, request: ApiRequest) -> Reply {
    let params = count_params(request.query_string())?;
    let search = count_request(&request.json()?, &params, now_ms())?;
    let deadline = Instant::now() + search.timeout;
    let mut reader = open_reader(&api).await?;
    let view = reader.admin.view.clone();
    let topics = select_topics(request.topics(), &params, &view)?;
    let mut shards = shards_of(&topics, &search);

    let found = find(&mut reader, &mut shards, &search, deadline).await;
    check_allowed(&shards)?;
    check_same_topics(&api, &topics).await?;
    let coverage = Coverage::of(&shards);
    coverage.check(&search)?;
    Ok(request.reply(&CountBody {
        count: found.total,
        shards: coverage.into_counts(),
    }))
}

async fn open_reader(api: &SearchApi) -> Result<ShardReader, ErrorResponse> {
    Ok(ShardReader {
        brokers: api.brokers.clone(),
        admin: api.connect().await?,
        decoder: Decoder::new(api.registry.clone()),
        skipped_offsets: api.skipped_offsets,
    })
}

/// Fails if the ACLs forbid the user to read one of the topics.
fn check_allowed(shards: &[Shard]) -> Result<(), ErrorResponse> {
    let is_denied = |shard: &&Shard| shard.error.as_ref().is_some_and(ReadError::is_denial);
    shards.iter().find(is_denied).map_or(Ok(()), |shard| {
        Err(ErrorResponse::forbidden(&shard.scan.topic))
    })
}

/// Fails if a topic was deleted during the search. Fetch names a topic by its name, so the search may have continued in a
/// new topic of that name.
async fn check_same_topics(api: &SearchApi, topics: &[&TopicView]) -> Result<(), ErrorResponse> {
    let view = api.connect().await?.view;
    match topics
        .iter()
        .find(|topic| view.topic(&topic.name).is_none_or(|now| now.id != topic.id))
    {
        Some(deleted) => Err(ErrorResponse::unavailable(format!(
            "the topic {} was deleted during the search",
            deleted.name
        ))),
        None => Ok(()),
    }
}

/// The newest records are read first, so that a search which times out has the most relevant hits.
fn shards_of(topics: &[&TopicView], search: &SearchRequest) -> Vec<Shard> {
    let mut shards = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            let offsets = search.query.offsets_in(partition.index);
            shards.push(Shard::new(
                &topic.name,
                partition.index,
                offsets,
                ScanOrder::Newest,
            ));
        }
    }
    shards
}

async fn find<'s>(
    reader: &mut ShardReader,
    shards: &mut [Shard],
    search: &'s SearchRequest,
    deadline: Instant,
) -> TopHits<'s> {
    let mut matcher = Matcher::new(&search.query, deadline);
    let mut found = TopHits::new(&search.sort, search.from + search.size);
    let reading = reader.read(shards, deadline, |step| {
        for record in step.records {
            let decoded = step.decoder.decode(record);
            if matcher.matches(step.scan.partition, &decoded)? {
                found.add(step.shard, step.scan.partition, &decoded);
            }
        }
        ControlFlow::Continue(())
    });
    reading.await;
    found
}

/// The same partitions as `searched`, each limited to the offsets from its first to its last hit on the page.
fn shards_of_page(searched: &[Shard], page: &[Hit]) -> Vec<Shard> {
    let limited = |(position, shard): (usize, &Shard)| {
        let offsets = page
            .iter()
            .filter(|hit| hit.shard == position)
            .map(|hit| hit.offset..hit.offset + 1);
        Shard::new(
            &shard.scan.topic,
            shard.scan.partition,
            enclosing(offsets),
            ScanOrder::Oldest,
        )
    };
    searched.iter().enumerate().map(limited).collect()
}

/// The JSON of each hit, in the order of `page`. Leaves out a record that retention or compaction has deleted since the
/// first pass. Fails if the hits exceed [`MAX_PAGE_BYTES`].
async fn read_page(
    reader: &mut ShardReader,
    shards: &mut [Shard],
    page: &[Hit],
    search: &SearchRequest,
) -> Result<Vec<Box<RawValue>>, ErrorResponse> {
    let deadline = Instant::now() + search.timeout.max(MIN_PAGE_TIMEOUT);
    let ranks: BTreeMap<(usize, i64), usize> = page
        .iter()
        .enumerate()
        .map(|(rank, hit)| ((hit.shard, hit.offset), rank))
        .collect();
    let mut bodies = vec![None; page.len()];
    let mut bytes = 0;
    let reading = reader.read(shards, deadline, |step| {
        for record in step.records {
            if let Some(&rank) = ranks.get(&(step.shard, record.offset)) {
                let body =
                    HitBody::new(step.scan, &step.decoder.decode(record), &page[rank], search)
                        .to_json();
                bytes += body.get().len();
                bodies[rank] = Some(body);
                if bytes > MAX_PAGE_BYTES || Instant::now() >= deadline {
                    return ControlFlow::Break(());
                }
            }
        }
        let unread = &mut step.scan.unread;
        let mut later = ranks.range((step.shard, unread.start)..=(step.shard, i64::MAX));
        unread.start = later.next().map_or(unread.end, |((_, offset), _)| *offset);
        ControlFlow::Continue(())
    });
    reading.await;
    if bytes > MAX_PAGE_BYTES {
        return Err(ErrorResponse::illegal_argument(format!(
            "the hits have more than {} MiB: lower [size], or select fields with [_source]",
            MAX_PAGE_BYTES >> 20
        )));
    }
    Ok(bodies.into_iter().flatten().collect())
}

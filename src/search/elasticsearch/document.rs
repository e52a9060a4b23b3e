//! `GET /{topic}/_doc/{partition}-{offset}`.

use std::collections::BTreeMap;
use std::time::Instant;

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::api_request::ApiRequest;
use super::error::ErrorResponse;
use super::hits::{self, Failures};
use super::parse::{Params, SearchRequest, parse_document_id, search_request};
use super::{Reply, SOON, SearchApi, now_ms, topics};
use crate::fan_out::Shard;
use crate::{Document, DocumentsRequest};

/// Responds to an Elasticsearch request for one document by id. Returns the Kafka record with that id, or status 404 if
/// there is none. Fails on an invalid parameter, a topic that is unknown or not searchable, or a failed read.
pub async fn document(api: &SearchApi, request: &ApiRequest) -> Reply {
    let known = "_source, _source_includes, _source_excludes, preference, realtime, refresh";
    let params = Params::parse(request.query_string(), &[known])?;
    let options = search_request(&Value::Null, &params, now_ms())?;
    let topic = topics::find_searchable(api, request.topics().unwrap_or_default())?;
    let id = request.path_param("id").unwrap_or_default();
    let partitions = topic.partitions.len();
    let place = parse_document_id(id).filter(|(partition, _)| (*partition as usize) < partitions);
    if let Some((partition, offset)) = place {
        let topic = topic.clone();
        let shard = Shard { topic, partition };
        if let Some(document) = fetch(api, &shard, offset, &options).await? {
            let mut body = hits::to_hit(&shard, document, &options);
            body.metadata["_version"] = json!(1);
            body.metadata["_seq_no"] = json!(offset);
            body.metadata["_primary_term"] = json!(1);
            body.metadata["found"] = json!(true);
            return Ok(request.reply(&body));
        }
    }
    let absent = json!({ "_index": topic.name, "_id": id, "found": false });
    Ok(request.reply_with_status(StatusCode::NOT_FOUND, &absent))
}

async fn fetch(
    api: &SearchApi,
    shard: &Shard,
    offset: i64,
    options: &SearchRequest,
) -> Result<Option<Document>, ErrorResponse> {
    let wanted = DocumentsRequest {
        offsets: vec![offset],
        highlight: None,
        source: hits::source_inclusion(options),
    };
    let shards = std::slice::from_ref(shard);
    let wanted = BTreeMap::from([(0, wanted)]);
    let page = api.search.fetch_page(shards, wanted, Instant::now() + SOON);
    let mut page = page.await?;
    let mut failures = Failures::default();
    failures.extend(page.missing);
    failures.check(shards, false)?;
    Ok(page.documents.remove(&(0, offset)))
}

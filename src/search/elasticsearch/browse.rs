//! The records and consumer groups for the browser page. They are read with Kafka requests, so they need no index.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chronik_client::admin::{BrokerAddresses, ClusterAdmin};
use chronik_client::json_record::to_json;
use chronik_client::{CallError, ErrorCode};
use chronik_protocol::records::Record;
use chronik_registry::client::{Decoder, RegistryClient};
use serde::Deserialize;
use serde_json::{Value, json};

use super::SearchApi;
use super::error::ErrorResponse;

const PAGE_RECORDS: usize = 50;
/// As many as the live tail keeps.
const TAIL_RECORDS: usize = 500;
/// A page shows this many bytes of a record, so that large ones do not freeze the browser.
const SHOWN_BYTES: usize = 64 << 10;
const SHOWN_HEADERS: usize = 100;

/// `from` and `before` limit the offsets of partitions, as in `0:17,2:40`.
#[derive(Debug, Deserialize)]
pub struct RecordsQuery {
    topic: String,
    partition: Option<u32>,
    #[serde(default)]
    from: String,
    #[serde(default)]
    before: String,
}

/// Responds with the newest records that `query` selects, the offset range of each partition, and the partitions that
/// are offline. The HTTP status is 404 for an unknown topic, and 503 if no partition can be read.
pub async fn records(State(api): State<SearchApi>, Query(query): Query<RecordsQuery>) -> Response {
    respond(read_page(&api, &query).await)
}

async fn read_page(api: &SearchApi, query: &RecordsQuery) -> Result<Value, CallError> {
    let admin = connect(api).await?;
    let mut ranges = BTreeMap::new();
    let mut offline = BTreeMap::new();
    let partitions = 0..admin.topic(&query.topic)?.partitions.len() as u32;
    for partition in
        partitions.filter(|partition| query.partition.is_none_or(|only| only == *partition))
    {
        match admin.offset_range(&query.topic, partition).await {
            Ok(range) => {
                ranges.insert(partition, range);
            }
            Err(error) => {
                offline.insert(partition, error);
            }
        }
    }
    if ranges.is_empty()
        && let Some((_, error)) = offline.pop_first()
    {
        return Err(error);
    }
    let offline: Vec<_> = offline.into_keys().collect();
    let mut wanted = ranges.clone();
    let from = offsets(&query.from);
    let before = offsets(&query.before);
    for (partition, range) in &mut wanted {
        range.start = range.start.max(from.get(partition).copied().unwrap_or(0));
        range.end = range
            .end
            .min(before.get(partition).copied().unwrap_or(i64::MAX));
    }
    let count = if from.is_empty() {
        PAGE_RECORDS
    } else {
        TAIL_RECORDS
    };
    let records = admin.last_records(&query.topic, &wanted, count).await?;
    let is_full = records.len() == count;
    let (partitions, records): (Vec<_>, Vec<_>) = records.into_iter().unzip();
    let mut decoder = Decoder::new(RegistryClient::of(&api.search.cluster.spec().all_ports));
    // If the registry does not answer, the page shows the bytes.
    drop(decoder.prepare(&records).await);
    let records: Value = partitions
        .into_iter()
        .zip(&records)
        .map(|(partition, record)| shortened(partition, decoder.decode(record)))
        .collect();
    Ok(
        json!({ "id": admin.topic(&query.topic)?.id, "ranges": ranges, "offline": offline, "records": records, "full": is_full }),
    )
}

/// Responds with all consumer groups and their lag. The status is 503 while a coordinator is unavailable.
pub async fn groups(State(api): State<SearchApi>) -> Response {
    respond(async { Ok(json!(connect(&api).await?.groups().await?)) }.await)
}

async fn connect(api: &SearchApi) -> Result<ClusterAdmin, CallError> {
    BrokerAddresses::direct(&api.search.cluster.spec().all_ports)
        .connect()
        .await
}

fn respond(result: Result<Value, CallError>) -> Response {
    let (status, reason) = match result {
        Ok(body) => return Json(body).into_response(),
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC) => {
            (StatusCode::NOT_FOUND, "there is no such topic".to_owned())
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    };
    (
        status,
        Json(ErrorResponse::new(status, "kafka_exception", reason).body()),
    )
        .into_response()
}

fn offsets(list: &str) -> BTreeMap<u32, i64> {
    list.split(',')
        .filter_map(|pair| pair.split_once(':'))
        .filter_map(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()))
        .collect()
}

fn shortened(partition: u32, mut record: Record) -> Value {
    let mut left = SHOWN_BYTES;
    let mut is_cut = record.headers.len() > SHOWN_HEADERS;
    record.headers.truncate(SHOWN_HEADERS);
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|(key, value)| std::iter::once(key).chain(value));
    for bytes in record
        .key
        .iter_mut()
        .chain(headers)
        .chain(&mut record.value)
    {
        is_cut |= bytes.len() > left;
        bytes.truncate(str::from_utf8(bytes).map_or(left, |text| text.floor_char_boundary(left)));
        left -= bytes.len();
    }
    let mut object = to_json(partition, &record);
    object["cut"] = is_cut.into();
    object
}

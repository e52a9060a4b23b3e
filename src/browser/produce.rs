//! `POST /_ui/records`: produces one record. The body is a line of `produce --format json`.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, Request};
use bytes::Bytes;
use chronik_client::admin::Admin;
use chronik_client::json_record::InputRecord;
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::{CallError, ClientError, ErrorCode};
use chronik_protocol::records::BatchBuilder;
use chronik_registry::client::Encoder;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{BrowseError, Browser, READ_TIMEOUT, Result, json_body, partition_count};

const ACK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
pub(super) struct ProduceQuery {
    topic: String,
    /// Ignore the topic's schemas.
    #[serde(default)]
    raw: bool,
}

#[derive(Serialize)]
pub(super) struct AckedRecord {
    partition: u32,
    offset: i64,
}

/// Sends the record once, because a retry could write it twice.
pub(super) async fn produce(
    browser: Browser,
    Query(query): Query<ProduceQuery>,
    request: Request,
) -> Result<Json<AckedRecord>> {
    let record = InputRecord::from_json(&json_body(request).await?)?;
    let workers = browser.workers.clone();
    workers
        .run(|| send(browser, query, record))
        .await?
        .map(Json)
}

async fn send(browser: Browser, query: ProduceQuery, record: InputRecord) -> Result<AckedRecord> {
    let registry = browser.registry.as_ref().filter(|_| !query.raw);
    let encoder = timeout(READ_TIMEOUT, Encoder::of_topic(registry, &query.topic)).await??;
    let record = encoder.encode(record)?;

    let admin = browser.connect_recorded().await?;
    let partitions = partition_count(&admin, &query.topic)?;
    let partition = record.choose_partition(rand::random(), partitions);
    if partition >= partitions {
        return Err(BrowseError::NoPartition(partition));
    }
    let leader = admin.connect_to_leader(&query.topic, partition).await?;
    match append(leader, &query.topic, partition, batch_of(&record)).await {
        Ok(offset) => Ok(AckedRecord { partition, offset }),
        Err(error) if error.is_retriable() => Err(BrowseError::NotAcked(error)),
        Err(error) => Err(BrowseError::Rejected(error)),
    }
}

fn batch_of(record: &InputRecord) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(
        record.timestamp.unwrap_or_else(now_ms),
        record.key.as_deref(),
        record.value.as_deref(),
        &record.headers,
    );
    batch.build()
}

/// Returns the offset of the batch.
async fn append(
    leader: &Admin,
    topic: &str,
    partition: u32,
    batch: Bytes,
) -> std::result::Result<i64, CallError> {
    let request = produce_request(topic, [(partition, batch)], Acks::All, ACK_TIMEOUT);
    let topics = leader.call(request).await?.responses;
    let result = topics
        .first()
        .and_then(|topic| topic.partition_responses.first())
        .ok_or_else(|| ClientError::malformed(leader.addr(), "the partition is missing"))?;
    ErrorCode::check(result.error_code).map_err(|code| CallError::Broker {
        addr: leader.addr(),
        code,
        message: result.error_message.as_ref().map(ToString::to_string),
    })?;
    Ok(result.base_offset)
}

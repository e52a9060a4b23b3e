//! Validates all batches of a request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::defaults;
use chronik_platform::host::thread;
use chronik_protocol::records::{BatchHeader, Compression};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use tokio::time::Instant;

use super::HandlerContext;
use super::check::{BatchValidator, RejectedBatch};
use crate::now_ms;

/// Limits the batches of a request after the topic's compression was applied, which can expand them.
const MAX_BYTES: usize = defaults::MAX_FRAME_BYTES;
/// Limits the work for a request, which can have thousands of batches that expand to 64 MiB each.
const MAX_TIME: Duration = Duration::from_secs(2);

pub(super) type CheckedBatch = Result<Bytes, RejectedBatch>;

pub(crate) struct ValidatedRequest {
    pub version: i16,
    pub request: ProduceRequest,
    /// One for each partition, in the order of the request.
    pub batches: Vec<CheckedBatch>,
}

/// Whether validating `request` involves compression: one of its batches is compressed, or the `compression.type` of
/// one of its topics names a codec.
pub(crate) fn needs_codec(cx: &HandlerContext, request: &ProduceRequest) -> bool {
    let image = cx.cluster.image();
    let spec = cx.cluster.spec();
    let is_compressed = |batch: &Bytes| {
        let codec = BatchHeader::parse(batch).and_then(|header| header.compression());
        codec.is_ok_and(|codec| codec != Compression::None)
    };
    request.topic_data.iter().any(|data| {
        let configs = image
            .topic(&data.name)
            .map(|topic| image.topic_configs(topic, (spec.node, &spec.settings)));
        let mut batches = data
            .partition_data
            .iter()
            .filter_map(|partition| partition.records.as_ref());
        configs.is_some_and(|configs| {
            !matches!(configs.compression_type(), "producer" | "uncompressed")
        }) || batches.any(is_compressed)
    })
}

/// Validates each batch of a Produce request, and returns the request with one result per batch.
///
/// Decompression can be expensive, so the work for one request is limited by [`MAX_TIME`] and [`MAX_BYTES`]. Batches
/// beyond either limit get the retriable error `RequestTimedOut`.
pub(crate) fn validate(
    cx: &HandlerContext,
    version: i16,
    request: ProduceRequest,
) -> ValidatedRequest {
    let image = cx.cluster.image();
    let spec = cx.cluster.spec();
    let validator = BatchValidator {
        version,
        transactional: request.transactional_id.is_some(),
        now_ms: now_ms(),
    };
    let mut batches = Vec::new();
    let mut bytes = 0;
    let began = Instant::now();
    for data in &request.topic_data {
        let topic = image
            .topic(&data.name)
            .ok_or(ResponseError::UnknownTopicOrPartition);
        batches.extend(data.partition_data.iter().map(|partition| {
            let configs = image.topic_configs(topic?, (spec.node, &spec.settings));
            if bytes > MAX_BYTES || began.elapsed() > MAX_TIME {
                return Err(ResponseError::RequestTimedOut.into());
            }
            let batch = validator.check(partition.records.clone().unwrap_or_default(), configs)?;
            bytes += batch.len();
            Ok(batch)
        }));
    }
    ValidatedRequest {
        version,
        request,
        batches,
    }
}

/// Checks the record batches of a Produce request with [`validate`], on a blocking thread. The result includes the
/// errors for invalid batches.
///
/// Use it for compressed batches, which can expand to 64 MiB. On an async thread, that work could delay pings until the
/// peers consider this node down.
pub(crate) async fn validate_in_thread(
    cx: &Arc<HandlerContext>,
    version: i16,
    request: ProduceRequest,
) -> ValidatedRequest {
    let cx = Arc::clone(cx);
    let permit = Arc::clone(&cx.decompressions).acquire_owned().await;
    let thread = thread::spawn_blocking(move || {
        let _permit = permit;
        chronik_ports::panics::contain(|| validate(&cx, version, request))
    });
    match thread.await {
        Ok(Ok(validated)) => validated,
        // This ends the connection.
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(_cancelled) => std::future::pending().await,
    }
}

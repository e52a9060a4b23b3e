//! Validates all batches of a request.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use tokio::sync::Semaphore;

use super::HandlerContext;
use super::check::{BatchValidator, RejectedBatch};
use crate::node::now_ms;
use crate::protocol::records::{BatchHeader, Compression};

/// Limits the memory for decompressed records, which is 64 MiB for each thread.
static THREADS: Semaphore = Semaphore::const_new(2);

pub type CheckedBatch = Result<Bytes, RejectedBatch>;

pub struct ValidatedRequest {
    pub version: i16,
    pub request: ProduceRequest,
    /// One for each partition, in the order of the request.
    pub batches: Vec<CheckedBatch>,
}

pub fn is_compressed(request: &ProduceRequest) -> bool {
    let partitions = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    partitions
        .filter_map(|partition| partition.records.as_ref())
        .any(|batch| {
            let codec = BatchHeader::parse(batch).and_then(|header| header.compression());
            codec.is_ok_and(|codec| codec != Compression::None)
        })
}

pub fn validate(cx: &HandlerContext, version: i16, request: ProduceRequest) -> ValidatedRequest {
    let (image, spec) = (cx.cluster.image(), cx.cluster.spec());
    let validator = BatchValidator {
        version,
        transactional: request.transactional_id.is_some(),
        now_ms: now_ms(),
    };
    let mut batches = Vec::new();
    for data in &request.topic_data {
        let topic = image
            .topic(&data.name)
            .ok_or(ResponseError::UnknownTopicOrPartition);
        batches.extend(data.partition_data.iter().map(|partition| {
            let configs = image.topic_configs(topic?, (spec.node, &spec.settings));
            validator.check(partition.records.clone().unwrap_or_default(), configs)
        }));
    }
    ValidatedRequest {
        version,
        request,
        batches,
    }
}

/// [`validate`] for compressed batches. A few kilobytes can expand to 64 MiB, which would stop this node's
/// pings for longer than its peers wait.
pub async fn validate_in_thread(
    cx: &Arc<HandlerContext>,
    version: i16,
    request: ProduceRequest,
) -> ValidatedRequest {
    let (cx, permit) = (Arc::clone(cx), THREADS.acquire().await);
    let thread = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        validate(&cx, version, request)
    });
    match thread.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(validated) => validated,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

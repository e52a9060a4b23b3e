//! Assigns producer ids.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use chronik_model::MetadataOutcome;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::Cluster;
use super::controller::PROPOSE_TIMEOUT;
use crate::metadata::{Command, PRODUCER_ID_BLOCK};

/// The block of producer ids that this node has reserved. Clones share it.
#[derive(Clone)]
pub(crate) struct ProducerIds {
    cluster: Cluster,
    /// The ids that this node may still assign.
    unused: Arc<Mutex<Range<i64>>>,
}

impl ProducerIds {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            unused: Arc::default(),
        }
    }

    /// Returns a producer id that this cluster has never assigned before. Each node reserves ids in blocks through the
    /// metadata log. Fails with `CoordinatorNotAvailable` if this node needs a new block and cannot reserve one.
    pub(crate) async fn allocate(&self) -> Result<i64, ResponseError> {
        let ids = || self.unused.lock().expect("no holder panics");
        // A new producer must be younger than every topic: see `TopicImage::next_producer_id`.
        let image = self.cluster.image();
        let lowest = image
            .topics
            .values()
            .map(|topic| topic.first_remembered_producer())
            .max()
            .unwrap_or(0);
        if let Some(id) = ids().find(|id| *id >= lowest) {
            return Ok(id);
        }
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let outcome = self
            .cluster
            .propose(&Command::AllocateProducerIds, deadline)
            .await;
        let Ok(MetadataOutcome::ProducerIds { first }) = outcome else {
            return Err(ResponseError::CoordinatorNotAvailable);
        };
        // Two callers may both have requested a block of ids. The second block then replaces the
        // rest of the first, whose ids are never used. This does no harm.
        *ids() = first + 1..first + PRODUCER_ID_BLOCK;
        Ok(first)
    }
}

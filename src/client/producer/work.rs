//! The futures that a producer waits for: responses, connections, metadata, producer ids.
//!
//! Each future has its own timeout.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::NodeId;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::time::Instant;

use super::settings::Acks;
use crate::BrokerAddress;
use crate::admin::{self, Admin, ClusterView, ProducerIdentity, topic_name};
use crate::connection::{Connection, PendingResponse};
use crate::error::{CallError, ClientError};

/// Timeout for metadata and producer id requests. It is short, so that a paused broker is soon skipped.
const ASK_TIMEOUT: Duration = Duration::from_millis(250);
/// Added for metadata, because the response for a topic with thousands of partitions takes longer on a busy machine.
const TIMEOUT_PER_PARTITION: Duration = Duration::from_micros(500);

/// Identifies a batch in flight.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchRef {
    pub partition: u32,
    pub first: u64,
}

#[derive(Debug)]
pub(crate) struct ProduceResult {
    pub broker: NodeId,
    pub generation: u64,
    pub batch_refs: Vec<BatchRef>,
    pub response: Result<ProduceResponse, ClientError>,
}

#[derive(Debug)]
pub(super) enum WorkOutcome {
    Completed(ProduceResult),
    Dialed {
        broker: NodeId,
        generation: u64,
        addr: SocketAddr,
        dialed: Result<Connection, ClientError>,
    },
    Refreshed {
        addr: SocketAddr,
        view: Result<ClusterView, CallError>,
    },
    Identified {
        addr: SocketAddr,
        identity: Result<ProducerIdentity, CallError>,
    },
}

pub(super) type PendingWork = Pin<Box<dyn Future<Output = WorkOutcome> + Send>>;

/// Builds a Produce request from `batches`, which are (partition, encoded batch) pairs. `timeout` is how long the
/// client waits. The broker is given 80% of it, so that the broker's more informative error arrives first.
pub fn produce_request(
    topic: &str,
    batches: impl IntoIterator<Item = (u32, Bytes)>,
    acks: Acks,
    timeout: Duration,
) -> ProduceRequest {
    let data = |(partition, batch)| {
        PartitionProduceData::default()
            .with_index(partition as i32)
            .with_records(Some(batch))
    };
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(batches.into_iter().map(data).collect());
    // The broker gets a shorter timeout, because its error says more than the client's timeout.
    let timeout = i32::try_from(timeout.as_millis() * 4 / 5).unwrap_or(i32::MAX);
    ProduceRequest::default()
        .with_acks(match acks {
            Acks::All => -1,
            Acks::One => 1,
        })
        .with_timeout_ms(timeout)
        .with_topic_data(vec![topic])
}

/// Returns a future that waits up to `timeout` for a Produce response. The future's result identifies the request: its
/// batches (`batch_refs`), its `broker`, and the number of the connection to that broker (`generation`).
pub(super) fn await_response(
    (broker, generation): (NodeId, u64),
    batch_refs: Vec<BatchRef>,
    response: PendingResponse<ProduceRequest>,
    timeout: Duration,
) -> PendingWork {
    Box::pin(async move {
        WorkOutcome::Completed(ProduceResult {
            broker,
            generation,
            batch_refs,
            response: response.wait(timeout).await,
        })
    })
}

/// Returns a future that connects to the broker at `addr` and yields the connection or the error. The result also
/// carries `broker` and `generation`, which identify this connection attempt.
pub(super) fn connect(
    (broker, generation): (NodeId, u64),
    addr: BrokerAddress,
    timeout: Duration,
) -> PendingWork {
    Box::pin(async move {
        WorkOutcome::Dialed {
            broker,
            generation,
            addr: addr.socket,
            dialed: Connection::open(&addr, timeout).await,
        }
    })
}

/// Returns a future that waits until `send_at`, then requests the metadata of `topic` from the broker at `addr`. It
/// yields the metadata or the error.
pub(super) fn refresh_metadata(
    addr: BrokerAddress,
    topic: String,
    partitions: usize,
    send_at: Instant,
) -> PendingWork {
    let timeout = ASK_TIMEOUT + TIMEOUT_PER_PARTITION * partitions as u32;
    Box::pin(async move {
        tokio::time::sleep_until(send_at).await;
        let view = admin::metadata(&addr, Some(&[&topic]), timeout).await;
        WorkOutcome::Refreshed {
            addr: addr.socket,
            view,
        }
    })
}

/// Returns a future that waits until `start_at`, then requests a new producer id from the broker at `addr`. The future
/// yields the id or the request's error.
pub(super) fn request_producer_id(addr: BrokerAddress, start_at: Instant) -> PendingWork {
    Box::pin(async move {
        tokio::time::sleep_until(start_at).await;
        let identity = init_producer_id(&addr, ASK_TIMEOUT).await;
        WorkOutcome::Identified {
            addr: addr.socket,
            identity,
        }
    })
}

/// Gets a new producer id on a new connection. Fails if the broker is unreachable or returns an error code.
pub(super) async fn init_producer_id(
    addr: &BrokerAddress,
    timeout: Duration,
) -> Result<ProducerIdentity, CallError> {
    Admin::connect(addr, timeout)
        .await?
        .init_producer_id()
        .await
}

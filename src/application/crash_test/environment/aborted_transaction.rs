//! Writes an input record in a transaction, and aborts that.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::ErrorCode;
use chronik_client::admin::{CoordinatorOf, OffsetSpec, ProducerIdentity};
use chronik_client::json_record::InputRecord;
use chronik_client::producer::{Acks, now_ms, produce_request};
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_protocol::records::{BatchBuilder, TransactionResult};
use chronik_supervisor::wait::{TimedOut, Unmet, poll_until, unmet};
use kafka_protocol::messages::TransactionalId;

use super::TransactionSize;
use crate::crash_test::feed::FedRecord;
use crate::topics::TopicReader;

const TRANSACTIONAL_ID: &str = "chronik-dev-feed";
/// A large transaction has this many batches, each with a header of [`PADDING_BYTES`]: more than two fetches of 1 MiB.
const LARGE_BATCHES: i32 = 72;
const PADDING_BYTES: usize = 32 << 10;

/// Returns when the abort marker is in the log, so that it leaves a gap before the next record.
pub(super) async fn write(
    reader: &TopicReader,
    record: &FedRecord,
    size: TransactionSize,
) -> Result<(), TimedOut> {
    let offset = poll_until("a transaction is aborted", reader.limit, async || {
        write_and_abort(reader, record, size).await
    })
    .await?;
    // A coordinator responds before it writes the marker.
    let partition = &record.partition;
    poll_until("the abort marker is written", reader.limit, async || {
        let view = reader.fetch_metadata().await?;
        let end = reader
            .connect_to_leader(&view, partition)
            .await?
            .list_offset(&partition.topic, partition.index as u32, OffsetSpec::Latest)
            .await?;
        (end > offset + 1)
            .then_some(())
            .ok_or_else(|| unmet!("{partition} ends at {end}"))
    })
    .await
}

/// Returns the offset of the last aborted record.
async fn write_and_abort(
    reader: &TopicReader,
    FedRecord { partition, record }: &FedRecord,
    size: TransactionSize,
) -> Result<i64, Unmet> {
    let check = |code| ErrorCode::check(code).map_err(Unmet::observed);
    let coordinator = reader
        .coordinator(CoordinatorOf::TransactionalId, TRANSACTIONAL_ID)
        .await?;
    let id = TransactionalId(TRANSACTIONAL_ID.into());
    let timeout = reader.max_transaction_timeout.min(Duration::from_mins(1));
    let started = coordinator.call(init_request(&id, timeout)).await?;
    check(started.error_code)?;
    let identity = ProducerIdentity {
        id: started.producer_id.0,
        epoch: started.producer_epoch,
    };
    let producer = TransactionalProducer {
        id,
        protocol: TransactionProtocol::Classic,
        identity,
    };
    let topic = &*partition.topic;
    let index = partition.index as u32;
    let view = reader.fetch_metadata().await?;
    let partitions = view.topic(topic).map_or(0, |topic| topic.partitions.len());
    // If this fails, the leader rejects the batch.
    coordinator
        .call(producer.add_partitions(topic, partitions as u32))
        .await?;
    let leader = reader.connect_to_leader(&view, partition).await?;
    let mut offset = 0;
    for batch in batches(record.clone(), identity, size) {
        let request = produce_request(topic, [(index, batch)], Acks::All, reader.timeout);
        let response = leader.call(producer.produce_request(request)).await?;
        let written = response
            .responses
            .iter()
            .find_map(|topic| topic.partition_responses.first())
            .ok_or_else(|| unmet!("the Produce response has no partition"))?;
        check(written.error_code)?;
        offset = written.base_offset;
    }
    let abort = producer.end_request(TransactionResult::Abort);
    check(coordinator.call(abort).await?.error_code)?;
    Ok(offset)
}

fn batches(
    mut record: InputRecord,
    identity: ProducerIdentity,
    size: TransactionSize,
) -> impl Iterator<Item = Bytes> {
    let mut count = 1;
    if size == TransactionSize::AboveOneFetch {
        count = LARGE_BATCHES;
        record
            .headers
            .push(("padding".into(), Some(vec![b'x'; PADDING_BYTES].into())));
    }
    (0..count).map(move |sequence| {
        let mut batch = BatchBuilder::new()
            .producer(identity.id, identity.epoch, sequence)
            .transactional();
        batch.push(
            now_ms(),
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        batch.build()
    })
}

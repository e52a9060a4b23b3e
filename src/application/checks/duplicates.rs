//! A retry must not store a record twice. Work that a restarted application repeats is no retry.

use std::collections::HashMap;

use chronik_supervisor::traffic::SentBatch;

use super::non_empty;
use super::problem::{BatchPart, ClientProblem, StoredTwice};
use super::producer::{Producer, StoredRecords};

/// Reports the records that were stored twice because `producer` sent them again; `None` if there are none.
/// `stored_records` finds the copies that reached the log without an ack. Ignores batches with `acks=0`, which have no
/// acked offsets to compare, and transactional batches, whose retries the broker deduplicates.
pub(super) fn check<'a>(
    producer: &Producer<'a>,
    stored_records: &mut StoredRecords<'a>,
) -> Option<ClientProblem<'a>> {
    let mut acked = HashMap::new();
    let twice = producer
        .batches
        .iter()
        .filter(|batch| batch.acks != 0 && !batch.transactional)
        .filter_map(|batch| {
            let Some(again) = batch.acked_offset() else {
                return stored_without_ack(producer, batch, stored_records)
                    .filter(|_| !producer.was_killed_after(batch));
            };
            // The client had given up the connection when the first ack was on its way.
            let (connection, first) = acked.insert(
                (&batch.partition, batch.crc, batch.timestamp_ms),
                (batch.connection, again),
            )?;
            (connection != batch.connection && first < again).then_some(StoredTwice {
                part: BatchPart::whole(batch),
                offsets: [first, again],
            })
        });
    non_empty(twice).map(ClientProblem::Duplicates)
}

fn stored_without_ack<'a>(
    producer: &Producer<'a>,
    batch: &'a SentBatch,
    stored: &mut StoredRecords<'a>,
) -> Option<StoredTwice<'a>> {
    let first = stored
        .unacked
        .get_mut(&(&batch.partition, batch.unacked_hashes()))?
        .pop()?;
    let copies = batch
        .unacked_hashes()
        .iter()
        .map(|digest| stored.last[&(&batch.partition, *digest)]);
    let Some(later) = non_empty(copies.filter(|offset| *offset > first)) else {
        // The request may have been stored after its retry.
        let retry = producer.acked_later(batch).find(|other| {
            other.timestamp_ms == batch.timestamp_ms
                && other.first_digest.as_ref() == batch.unacked_hashes().first()
        })?;
        let offset = retry
            .acked_offset()
            .filter(|offset| (0..first).contains(offset))?;
        return Some(StoredTwice {
            part: BatchPart::whole(batch),
            offsets: [offset, first],
        });
    };
    Some(StoredTwice {
        part: BatchPart {
            batch,
            records: later.len() as u64,
        },
        offsets: [first, later[0]],
    })
}

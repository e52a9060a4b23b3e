//! An acked batch must be at its offset, whatever its `acks`, unless retention, compaction or the user has removed it.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use chronik_supervisor::traffic::{
    BatchResult, FaultPeriod, Partition, ProducerEpoch, SentBatch, Traffic,
};
use chronik_supervisor::{DiskFault, Fault, FaultApi, KafkaError};

use super::non_empty;
use super::problem::{BatchPart, ClientProblem};
use super::producer::Producer;
use crate::outcome::PartitionLog;

/// By partition and base offset: the batch that was last acked there. If a broker has assigned an offset twice, the
/// earlier batch is lost, even if the log no longer shows that, or the two have equal records.
pub(super) struct LastAcks<'a>(HashMap<&'a Partition, BTreeMap<i64, &'a SentBatch>>);

impl<'a> LastAcks<'a> {
    pub(super) fn new(traffic: &'a Traffic) -> Self {
        let mut acks = HashMap::<_, BTreeMap<_, _>>::new();
        for batch in &traffic.batches {
            if let Some(offset) = required_offset(batch) {
                acks.entry(&batch.partition)
                    .or_default()
                    .insert(offset, batch);
            }
        }
        Self(acks)
    }

    fn is_overwritten(&self, batch: &SentBatch, offset: i64) -> bool {
        let end = offset.saturating_add(batch.records.into());
        self.0[&batch.partition]
            .range(..end)
            .rev()
            .take_while(|(start, other)| start.saturating_add(other.records.into()) > offset)
            .any(|(_, other)| other.sent > batch.ended && !is_retry(other, batch))
    }
}

/// By producer, partition and sequence number: the first of some batches.
pub(crate) struct FirstBatchBySequence<'a>(
    HashMap<(ProducerEpoch, &'a Partition, i32), &'a SentBatch>,
);

impl<'a> FirstBatchBySequence<'a> {
    pub(crate) fn new(batches: impl DoubleEndedIterator<Item = &'a SentBatch>) -> Self {
        Self(
            batches
                .rev()
                .filter(|batch| batch.first_digest.is_some())
                .filter_map(|batch| {
                    Some(((batch.producer?, &batch.partition, batch.sequence), batch))
                })
                .collect(),
        )
    }

    /// Whether other records have had the sequence number of `batch`. A broker takes it for their retry (KIP-98).
    pub(crate) fn is_reuse(&self, batch: &'a SentBatch) -> bool {
        let first = batch
            .producer
            .and_then(|producer| self.0.get(&(producer, &batch.partition, batch.sequence)));
        batch.first_digest.is_some()
            && first.is_some_and(|first| first.first_digest != batch.first_digest)
    }
}

/// False only after an error that Kafka never returns for a batch that it has appended.
fn may_be_stored(batch: &SentBatch) -> bool {
    match batch.result {
        BatchResult::Unacked {
            error: Some(code), ..
        } => KafkaError::all_of(FaultApi::Produce)
            .any(|error| error.injected.code == code && error.injected.is_executed),
        _ => true,
    }
}

/// An idempotent producer gets the same offset again for the same sequence number.
fn is_retry(later: &SentBatch, batch: &SentBatch) -> bool {
    batch.idempotent
        && later.producer == batch.producer
        && later.result == batch.result
        && later.sequence == batch.sequence
}

/// The offset at which a log must have the batch. The ack of a duplicate may have none.
pub(super) fn required_offset(batch: &SentBatch) -> Option<i64> {
    batch
        .acked_offset()
        .filter(|offset| *offset >= 0 && batch.first_digest.is_some())
}

/// Returns the batches that were dropped as repeated, the other lost ones, and those whose topic is gone although
/// no client was seen to delete it.
pub(super) fn check<'a>(
    producer: &Producer<'a>,
    acks: &LastAcks<'_>,
) -> [Option<ClientProblem<'a>>; 3] {
    let mut lost = Vec::new();
    let mut without_topic = Vec::new();
    for batch in &producer.batches {
        let Some(offset) = required_offset(batch) else {
            continue;
        };
        match producer.topics.logs.get(&batch.partition) {
            None => without_topic.push(BatchPart::whole(batch)),
            Some(_) if emptied(producer.traffic, batch) == Some(Emptied::BeforeFault) => {}
            Some(log) if lacks(log, batch, offset) || acks.is_overwritten(batch, offset) => {
                lost.push(BatchPart::whole(batch));
            }
            Some(_) => {}
        }
    }
    let sequences = FirstBatchBySequence::new(
        producer
            .batches
            .iter()
            .copied()
            .filter(|batch| may_be_stored(batch)),
    );
    let (reused, lost): (Vec<_>, Vec<_>) = lost
        .into_iter()
        .partition(|part| sequences.is_reuse(part.batch));
    [
        non_empty(reused).map(ClientProblem::ReusedSequence),
        non_empty(lost).map(ClientProblem::LostAfterAck),
        non_empty(without_topic).map(ClientProblem::TopicGone),
    ]
}

/// The acked batches that a client has deleted before they could be read. No log shows whether they were lost before.
pub(super) fn check_deleted<'a>(producer: &Producer<'a>) -> Option<ClientProblem<'a>> {
    let traffic = producer.traffic;
    let is_in_deleted_topic = |batch: &SentBatch| {
        batch.first_digest.is_none() && traffic.deleted_topics.contains(&*batch.partition.topic)
    };
    let is_at_risk = |batch: &SentBatch| {
        (is_in_deleted_topic(batch) && first_risk(traffic, batch).is_some())
            || emptied(traffic, batch) == Some(Emptied::AfterFault)
    };
    let acked = |is_selected: &dyn Fn(&SentBatch) -> bool| {
        let batches = producer.batches.iter().copied();
        non_empty(
            batches
                .filter(|batch| batch.acked_offset().is_some() && is_selected(batch))
                .map(BatchPart::whole),
        )
    };
    acked(&is_at_risk)
        .map(ClientProblem::DeletedAfterFault)
        .or_else(|| acked(&is_in_deleted_topic).map(ClientProblem::TopicDeleted))
}

/// When a DeleteRecords request has removed a batch, relative to the first fault that may lose the batch.
#[derive(Clone, Copy, PartialEq)]
enum Emptied {
    /// The fault had nothing left to lose, even if the log has started again at offset 0.
    BeforeFault,
    /// The deletion hides whether the fault has lost the batch.
    AfterFault,
}

/// Returns `None` unless the batch has met both a deletion and such a fault.
fn emptied(traffic: &Traffic, batch: &SentBatch) -> Option<Emptied> {
    let deletion = traffic.deleted_records.iter().find(|deletion| {
        deletion.partition == batch.partition
            && deletion.at >= batch.sent
            && batch.acked_offset() < Some(deletion.log_start_offset)
    })?;
    Some(if deletion.at < first_risk(traffic, batch)? {
        Emptied::BeforeFault
    } else {
        Emptied::AfterFault
    })
}

/// When the first fault began that may lose the batch.
fn first_risk(traffic: &Traffic, batch: &SentBatch) -> Option<Duration> {
    traffic
        .faults
        .iter()
        .filter(|period| may_lose(period, batch))
        .map(|period| period.began)
        .min()
}

/// Whether this fault can make a correct cluster lose an acked batch.
fn may_lose(period: &FaultPeriod, batch: &SentBatch) -> bool {
    let can_lose = match period.fault {
        Fault::Disk(
            _,
            DiskFault::Loss | DiskFault::Damage { .. } | DiskFault::PowerLoss { .. },
        ) => true,
        Fault::Process(..) | Fault::Link(_) => batch.acks == 1,
        Fault::Disk(..) | Fault::Client(_) | Fault::Application(_) => false,
    };
    can_lose && period.ended.is_none_or(|ended| ended >= batch.sent)
}

fn lacks(log: &PartitionLog, batch: &SentBatch, offset: i64) -> bool {
    if offset.saturating_add(batch.records.into()) > log.end {
        return true;
    }
    let stored = log
        .batch_at(offset)
        .map(|stored| stored.digests[(offset - stored.offset) as usize]);
    offset >= log.removed_below && stored != batch.first_digest
}

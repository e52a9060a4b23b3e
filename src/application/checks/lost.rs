//! An acked batch must be at its offset, whatever its `acks`, unless retention, compaction or the user has removed it.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use chronik_supervisor::traffic::{
    BatchResult, FaultPeriod, Partition, ProducerEpoch, SentBatch, Traffic,
};
use chronik_supervisor::{DiskFault, Fault, FaultApi, KafkaError};

use super::non_empty;
use super::problem::{BatchPart, ClientProblem};
use super::producer::Producer;
use crate::outcome::PartitionLog;

/// By partition and base offset: the batches that were acked there. If a broker has assigned an offset twice, the
/// earlier batch is lost, even if the log no longer shows that, or the two have equal records.
pub(super) struct AcksByOffset<'a>(HashMap<&'a Partition, BTreeMap<i64, Vec<&'a SentBatch>>>);

impl<'a> AcksByOffset<'a> {
    pub(super) fn new(traffic: &'a Traffic) -> Self {
        let mut acks = HashMap::<_, BTreeMap<_, Vec<_>>>::new();
        for batch in &traffic.batches {
            if let Some(offset) = required_offset(batch) {
                acks.entry(&batch.partition)
                    .or_default()
                    .entry(offset)
                    .or_default()
                    .push(batch);
            }
        }
        Self(acks)
    }

    /// The later batches that a broker has acked at some of these offsets of `batch`.
    fn overwrites<'b>(
        &'b self,
        batch: &'b SentBatch,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = &'b SentBatch> {
        let acks = self.0.get(&batch.partition).into_iter();
        acks.flat_map(move |acks| acks.range(..offsets.end).rev())
            .map(move |(start, batches)| {
                let reaches = move |other: &&SentBatch| {
                    start.saturating_add(other.records.into()) > offsets.start
                };
                batches.iter().copied().filter(reaches).collect::<Vec<_>>()
            })
            .take_while(|overlapping| !overlapping.is_empty())
            .flatten()
            .filter(move |other| other.sent > batch.ended && !is_retry(other, batch))
    }

    /// The offsets of an acked batch that no DeleteRecords request has removed before `time`. A deletion does not count
    /// once the offsets belong to another batch.
    fn undeleted_offsets(
        &self,
        traffic: &Traffic,
        batch: &SentBatch,
        time: Duration,
    ) -> Range<i64> {
        let start = batch.acked_offset().unwrap_or_default();
        let end = start.saturating_add(batch.records.into());
        let until = self
            .overwrites(batch, start..end)
            .map(|other| other.sent)
            .fold(time, Duration::min);
        let deleted_below = traffic
            .deleted_records
            .iter()
            .filter(|deletion| deletion.partition == batch.partition)
            .filter(|deletion| (batch.sent..until).contains(&deletion.at))
            .map(|deletion| deletion.log_start_offset)
            .fold(start, i64::max);
        deleted_below.min(end)..end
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
    acks: &AcksByOffset<'_>,
) -> [Option<ClientProblem<'a>>; 3] {
    let mut lost = Vec::new();
    let mut without_topic = Vec::new();
    for batch in &producer.batches {
        let Some(offset) = required_offset(batch) else {
            continue;
        };
        let Some(log) = producer.topics.logs.get(&batch.partition) else {
            without_topic.push(BatchPart::whole(batch));
            continue;
        };
        let kept = acks.undeleted_offsets(producer.traffic, batch, Duration::MAX);
        let records = kept.start.abs_diff(kept.end);
        if records > 0
            && (lacks(log, batch, offset) || acks.overwrites(batch, kept).next().is_some())
        {
            lost.push(BatchPart { batch, records });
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
pub(super) fn check_deleted<'a>(
    producer: &Producer<'a>,
    acks: &AcksByOffset<'_>,
) -> Option<ClientProblem<'a>> {
    let traffic = producer.traffic;
    let is_in_deleted_topic = |batch: &SentBatch| {
        batch.first_digest.is_none() && traffic.deleted_topics.contains(&*batch.partition.topic)
    };
    let is_at_risk = |batch: &SentBatch| {
        let undeleted_at = |time| acks.undeleted_offsets(traffic, batch, time);
        first_risk(traffic, batch).is_some_and(|risk| {
            is_in_deleted_topic(batch) || undeleted_at(risk) != undeleted_at(Duration::MAX)
        })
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

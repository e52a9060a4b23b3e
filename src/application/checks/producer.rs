//! The batches that one client has sent, and where their records are.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use chronik_supervisor::traffic::{IncidentKind, Partition, SentBatch, Traffic};
use chronik_supervisor::{Fault, ServiceFault};

use super::problem::BatchPart;
use crate::Recording;
use crate::outcome::Topics;

/// A client that is killed within this time after a failure may have been about to retry. Clients
/// wait for up to a second before they reconnect, and as long again before they retry.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Producer<'a> {
    pub traffic: &'a Traffic,
    pub topics: &'a Topics,
    pub client: usize,
    /// In the order of their results.
    pub batches: Vec<&'a SentBatch>,
}

/// Where the records are that some attempt sent without an ack.
#[derive(Default)]
pub(super) struct StoredRecords<'a> {
    /// By topic and digest: whether one of its copies was acked.
    pub acked: HashMap<(&'a str, u64), bool>,
    /// By partition and digest: the offset of the last batch that has the record.
    pub last: HashMap<(&'a Partition, u64), i64>,
    /// By partition and digests: the offsets of batches that are stored, but were never acked.
    pub unacked: HashMap<(&'a Partition, &'a [u64]), Vec<i64>>,
}

impl<'a> StoredRecords<'a> {
    /// Finds the records that reached a log although their producer got no ack. `traffic` holds the batches that
    /// producers sent, and `topics` holds the logs to search.
    pub(super) fn new(traffic: &'a Traffic, topics: &'a Topics) -> Self {
        let wanted: HashSet<_> = traffic
            .batches
            .iter()
            .flat_map(SentBatch::unacked_hashes)
            .collect();
        let acks: HashSet<_> = traffic
            .batches
            .iter()
            .filter_map(|batch| Some((&batch.partition, batch.acked_offset()?)))
            .collect();
        let mut stored = Self::default();
        if wanted.is_empty() {
            return stored;
        }
        for (partition, log) in &topics.logs {
            for batch in log.committed() {
                let is_acked = acks.contains(&(partition, batch.offset));
                for digest in batch
                    .digests
                    .iter()
                    .filter(|digest| wanted.contains(digest))
                {
                    *stored.acked.entry((&partition.topic, *digest)).or_default() |= is_acked;
                    stored.last.insert((partition, *digest), batch.offset);
                }
                let was_sent = batch
                    .digests
                    .first()
                    .is_some_and(|first| wanted.contains(first));
                if !is_acked && was_sent {
                    stored
                        .unacked
                        .entry((partition, &batch.digests))
                        .or_default()
                        .push(batch.offset);
                }
            }
        }
        stored
    }
}

impl<'a> Producer<'a> {
    /// Groups the recorded batches by the client that sent them. Returns one `Producer` per client, even for a client
    /// that sent none.
    pub(super) fn all(
        Recording {
            traffic, topics, ..
        }: &'a Recording,
    ) -> Vec<Self> {
        let mut all: Vec<_> = (0..traffic.clients.len())
            .map(|client| Self {
                traffic,
                topics,
                client,
                batches: Vec::new(),
            })
            .collect();
        for batch in &traffic.batches {
            all[batch.client].batches.push(batch);
        }
        all
    }

    /// Groups this producer's unacked records by the batch in which they were last sent. Returns each such batch with
    /// the number of those records. Counts only records whose (topic name, hash) passes `filter`.
    ///
    /// Ignores transactional batches, because the application learns of their failure when its commit fails.
    pub(super) fn last_attempts(
        &self,
        filter: impl Fn(&(&'a str, u64)) -> bool,
    ) -> Vec<BatchPart<'a>> {
        let mut seen = HashSet::new();
        let mut attempts = Vec::new();
        for batch in self
            .batches
            .iter()
            .rev()
            .filter(|batch| !batch.transactional)
        {
            let records = batch
                .unacked_hashes()
                .iter()
                .map(|digest| (&*batch.partition.topic, *digest));
            let last = records
                .clone()
                .filter(|digest| (batch.acks == 0 || !seen.contains(digest)) && filter(digest));
            attempts.push(BatchPart {
                batch,
                records: last.count() as u64,
            });
            seen.extend(records);
        }
        attempts
            .into_iter()
            .rev()
            .filter(|part| part.records > 0)
            .collect()
    }

    /// Whether the checks have the full log of `partition`. False if the log was not read, or if retention, compaction
    /// or a deletion had already removed records from it.
    pub(super) fn has_full_log(&self, partition: &Partition) -> bool {
        self.topics
            .logs
            .get(partition)
            .is_some_and(|log| log.is_complete)
    }

    /// Whether a retry of `batch` was acked. A retry is recognized as a later batch for the same partition whose first
    /// record has the same timestamp.
    pub(super) fn was_acked_later(&self, batch: &SentBatch) -> bool {
        self.acked_later(batch)
            .any(|other| other.timestamp_ms == batch.timestamp_ms)
    }

    /// The batches for the same partition that were acked after `batch` had ended.
    pub(super) fn acked_later(&self, batch: &SentBatch) -> impl Iterator<Item = &&SentBatch> {
        let later = &self.batches[self
            .batches
            .partition_point(|other| other.ended < batch.ended)..];
        later
            .iter()
            .filter(|other| other.partition == batch.partition && other.acked_offset().is_some())
    }

    /// Whether the application under test may have been killed before its producer could retry `batch`.
    pub(super) fn was_killed_after(&self, batch: &SentBatch) -> bool {
        let kill = self
            .traffic
            .faults
            .iter()
            .filter(|period| period.fault == Fault::Application(ServiceFault::Kill))
            .find(|kill| (batch.sent..batch.ended + RETRY_TIMEOUT).contains(&kill.began));
        // A client that goes on with other records has given up. Without idempotence they may overtake a retry.
        let retried_by = batch.ended
            + if batch.idempotent {
                Duration::ZERO
            } else {
                RETRY_TIMEOUT / 2
            };
        kill.is_some_and(|kill| {
            !self.acked_later(batch).any(|other| {
                (retried_by..kill.began).contains(&other.sent)
                    && other.timestamp_ms > batch.timestamp_ms
            })
        })
    }

    /// Returns this producer's longest wait for an ack during a fault, and that fault's index in `Traffic::faults`. A
    /// wait includes the batch's retries, but not time in which the producer was idle. Returns `None` if no wait
    /// overlapped a fault.
    pub(super) fn longest_ack_wait(&self) -> Option<(Duration, usize)> {
        let errors: Vec<Duration> = self
            .traffic
            .incidents
            .iter()
            .filter(|incident| {
                incident.client == self.client && incident.kind != IncidentKind::Rebalance
            })
            .map(|incident| incident.at)
            .collect();
        let mut last_acks = HashMap::new();
        let mut longest = None;
        for batch in self
            .batches
            .iter()
            .filter(|batch| batch.acked_offset().is_some())
        {
            let last_ack = last_acks
                .insert(&batch.partition, batch.ended)
                .unwrap_or_default();
            let created = self.traffic.time_since_start(batch.timestamp_ms);
            let mut since = created.min(batch.sent);
            let before = errors[..errors.partition_point(|at| *at < since)]
                .iter()
                .rev();
            for error in before.take_while(|at| **at > last_ack) {
                if *error + RETRY_TIMEOUT < since {
                    break;
                }
                since = *error;
            }
            let since = since.max(last_ack);
            let mut faults = self.traffic.faults.iter().enumerate();
            if let Some((index, fault)) = faults.find(|(_, fault)| {
                fault.began < batch.ended && fault.ended.is_none_or(|ended| ended >= since)
            }) {
                longest = longest.max(Some((
                    batch.ended.saturating_sub(since.max(fault.began)),
                    index,
                )));
            }
        }
        longest
    }
}

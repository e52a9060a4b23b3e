//! Checks what clients produced: records that are missing, duplicates, settings and outages.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::report::{ClientSummary, Finding, FindingKind, several, when};
use super::topics::Topics;
use crate::client::ErrorCode;
use crate::scenarios::history::millis;
use crate::supervisor::Fault;
use crate::supervisor::traffic::{BatchResult, IncidentKind, Partition, SentBatch, Traffic};

/// A client that is killed within this time after a failure may have been about to retry. Clients
/// wait for up to a second before they reconnect, and as long again before they retry.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the records are that some attempt sent without an ack.
#[derive(Default)]
struct StoredRecords<'a> {
    /// By topic and digest: whether one of its copies was acked.
    acked: HashMap<(&'a str, u64), bool>,
    /// By partition and digest: the offset of the last batch that has the record.
    last: HashMap<(&'a Partition, u64), i64>,
    /// By partition and digests: the offsets of batches that are stored, but were never acked.
    unacked: HashMap<(&'a Partition, &'a [u64]), Vec<i64>>,
}

struct ProducerCheck<'a> {
    traffic: &'a Traffic,
    topics: &'a Topics,
    client: usize,
    batches: Vec<&'a SentBatch>,
}

/// Checks the producers' batches against the stored records, and fills in their summaries.
pub fn check(traffic: &Traffic, topics: &Topics, clients: &mut [ClientSummary]) -> Vec<Finding> {
    let mut by_client = vec![Vec::new(); clients.len()];
    for batch in &traffic.batches {
        by_client[batch.client].push(batch);
    }
    let (mut stored, mut findings) = (StoredRecords::new(traffic, topics), Vec::new());
    for (client, batches) in by_client.into_iter().enumerate() {
        let check = ProducerCheck {
            traffic,
            topics,
            client,
            batches,
        };
        check.summarize(&stored, &mut clients[client]);
        findings.extend(check.unacked(&stored));
        findings.extend(check.lost());
        findings.extend(check.duplicates(&mut stored));
        findings.extend(check.settings());
    }
    findings
}

impl<'a> StoredRecords<'a> {
    fn new(traffic: &'a Traffic, topics: &'a Topics) -> Self {
        let wanted: HashSet<_> = traffic
            .batches
            .iter()
            .flat_map(SentBatch::unacked)
            .collect();
        let acks: HashSet<_> = traffic
            .batches
            .iter()
            .filter_map(|batch| Some((&batch.partition, batch.acked()?)))
            .collect();
        let mut stored = Self::default();
        for (partition, log) in &topics.logs {
            for batch in &log.batches {
                let is_acked = acks.contains(&(partition, batch.offset));
                for digest in batch
                    .digests
                    .iter()
                    .filter(|digest| wanted.contains(digest))
                {
                    *stored.acked.entry((&partition.topic, *digest)).or_default() |= is_acked;
                    stored.last.insert((partition, *digest), batch.offset);
                }
                if !is_acked {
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

impl<'a> ProducerCheck<'a> {
    fn finding(&self, kind: FindingKind, message: impl Into<String>) -> Finding {
        Finding::new(kind, &self.traffic.clients[self.client].id, message)
    }

    /// A finding about some records of some batches, each with a description.
    fn about(
        &self,
        kind: FindingKind,
        message: &str,
        batches: &[(&SentBatch, u64, String)],
    ) -> Option<Finding> {
        let records: u64 = batches.iter().map(|(_, records, _)| records).sum();
        let examples = batches.iter().map(|(batch, _, what)| {
            format!(
                "{} {what} {}",
                batch.partition,
                when(self.traffic, batch.ended)
            )
        });
        (records > 0).then(|| {
            self.finding(kind, format!("{} {message}", several(records, "record")))
                .examples(examples)
        })
    }

    /// The attempts without an ack, each with the records that no later one of them has, and that
    /// `counts`. A failed transaction is left out, because its commit fails, too.
    fn last_attempts(&self, counts: impl Fn(&(&'a str, u64)) -> bool) -> Vec<(&'a SentBatch, u64)> {
        let (mut seen, mut attempts) = (HashSet::new(), Vec::new());
        for batch in self
            .batches
            .iter()
            .rev()
            .filter(|batch| !batch.transactional)
        {
            let records = batch
                .unacked()
                .iter()
                .map(|digest| (&*batch.partition.topic, *digest));
            let last = records
                .clone()
                .filter(|digest| (batch.acks == 0 || !seen.contains(digest)) && counts(digest));
            attempts.push((*batch, last.count() as u64));
            seen.extend(records);
        }
        attempts
            .into_iter()
            .rev()
            .filter(|(_, records)| *records > 0)
            .collect()
    }

    fn summarize(&self, stored: &StoredRecords<'_>, summary: &mut ClientSummary) {
        let acked = self.batches.iter().filter(|batch| batch.acked().is_some());
        summary.acked = acked.map(|batch| u64::from(batch.records)).sum();
        let never_acked = self.last_attempts(|digest| stored.acked.get(digest) != Some(&true));
        summary.produced =
            summary.acked + never_acked.iter().map(|(_, records)| records).sum::<u64>();
        let outage = self.outage().map(|(length, fault)| (millis(length), fault));
        (summary.outage_ms, summary.outage_fault) = outage.unzip();
    }

    fn unacked(&self, stored: &StoredRecords<'_>) -> impl Iterator<Item = Finding> {
        let (mut missing, mut undecided) = (Vec::new(), Vec::new());
        for (batch, records) in self.last_attempts(|digest| !stored.acked.contains_key(digest)) {
            let result = match batch.result {
                BatchResult::Unacked {
                    error: Some(code), ..
                } => ErrorCode(code).name(),
                _ => String::from("no response"),
            };
            let attempt = (
                batch,
                records,
                format!("({}): {result}", several(records, "record")),
            );
            if self.was_killed_after(batch) {
                continue;
            }
            if self.is_complete(&batch.partition) {
                missing.push(attempt);
            } else if !self.was_acked_later(batch) {
                undecided.push(attempt);
            }
        }
        let is_broken = self
            .traffic
            .faults
            .iter()
            .any(|fault| fault.ended.is_none());
        let pending = if is_broken && self.traffic.open_connections > 0 {
            std::mem::take(&mut missing)
        } else {
            Vec::new()
        };
        let pending = self.about(
            FindingKind::Undecided,
            "may still be retried: heal the faults first",
            &pending,
        );
        let missing = self.about(FindingKind::Unacked, "sent, not stored, and not sent again", &missing).map(|finding| {
            finding.detail("check the result of each send, flush before the exit; see retries and delivery.timeout.ms")
                .detail("if the application reports such failures to its caller, use --allow unacked")
        });
        let message = "without an acknowledgement may be lost, or removed by deletion, retention or compaction";
        missing.into_iter().chain(pending).chain(self.about(
            FindingKind::Undecided,
            message,
            &undecided,
        ))
    }

    fn is_complete(&self, partition: &Partition) -> bool {
        self.topics
            .logs
            .get(partition)
            .is_some_and(|log| log.is_complete)
    }

    /// A retry has the same checksum or, if the client has built a new batch, the same first timestamp.
    fn was_acked_later(&self, batch: &SentBatch) -> bool {
        self.acked_later(batch)
            .any(|other| other.timestamp_ms == batch.timestamp_ms)
    }

    fn acked_later(&self, batch: &SentBatch) -> impl Iterator<Item = &&SentBatch> {
        let later = &self.batches[self
            .batches
            .partition_point(|other| other.ended < batch.ended)..];
        later
            .iter()
            .filter(|other| other.partition == batch.partition && other.acked().is_some())
    }

    fn was_killed_after(&self, batch: &SentBatch) -> bool {
        let mut kills = self
            .traffic
            .faults
            .iter()
            .filter(|period| period.fault == Fault::ApplicationKill);
        let kill =
            kills.find(|kill| (batch.sent..batch.ended + RETRY_TIMEOUT).contains(&kill.began));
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

    /// Batches that only the leader had acked, and whose offset is free or used by another batch.
    fn lost(&self) -> Option<Finding> {
        let weak = self
            .batches
            .iter()
            .filter(|batch| batch.acks == 1 && self.is_complete(&batch.partition));
        let lost = weak.filter_map(|batch| {
            let (offset, log) = (batch.acked()?, &self.topics.logs[&batch.partition].batches);
            let found = log.binary_search_by_key(&offset, |record| record.offset);
            let is_stored = found.is_ok_and(|at| log[at].timestamp_ms == batch.timestamp_ms);
            (!is_stored).then(|| {
                (
                    *batch,
                    batch.records.into(),
                    format!("offset {offset}, acknowledged"),
                )
            })
        });
        self.about(
            FindingKind::Lost,
            "acknowledged by the leader and then lost: set acks=all",
            &lost.collect::<Vec<_>>(),
        )
    }

    fn duplicates(&self, stored: &mut StoredRecords<'a>) -> Option<Finding> {
        let (mut acked, mut twice) = (HashMap::new(), Vec::new());
        for batch in self
            .batches
            .iter()
            .copied()
            .filter(|batch| batch.acks != 0 && !batch.transactional)
        {
            let partition = &batch.partition;
            if let Some(again) = batch.acked() {
                // The client had given up the connection when the first ack was on its way.
                let first = acked.insert(
                    (partition, batch.crc, batch.timestamp_ms),
                    (batch.connection, again),
                );
                if let Some((connection, first)) = first
                    && connection != batch.connection
                    && first < again
                {
                    twice.push((
                        batch,
                        batch.records.into(),
                        format!("offsets {first} and {again}: acknowledged again"),
                    ));
                }
            } else if let Some(first) = stored
                .unacked
                .get_mut(&(partition, batch.unacked()))
                .and_then(Vec::pop)
            {
                let copies = batch
                    .unacked()
                    .iter()
                    .map(|digest| stored.last[&(partition, *digest)]);
                let later: Vec<i64> = copies.filter(|offset| *offset > first).collect();
                // Work that a restarted application repeats is no retry.
                if let Some(again) = later.first()
                    && !(batch.idempotent && self.was_killed_after(batch))
                {
                    twice.push((
                        batch,
                        later.len() as u64,
                        format!("offsets {first} and {again}: stored, but not acknowledged"),
                    ));
                }
            }
        }
        let message = if twice.iter().all(|(batch, ..)| batch.idempotent) {
            "written twice: idempotence does not cover a second send; let the client retry instead"
        } else {
            "written twice by retries: set enable.idempotence=true"
        };
        self.about(FindingKind::Duplicate, message, &twice)
    }

    fn settings(&self) -> impl Iterator<Item = Finding> {
        let weak = self
            .batches
            .iter()
            .find(|batch| batch.acks != -1)
            .map(|batch| {
                self.finding(
                    FindingKind::WeakAcks,
                    format!(
                        "acks={} can lose records in a failover of Apache Kafka: set acks=all",
                        batch.acks
                    ),
                )
            });
        let plain = self.batches.iter().any(|batch| !batch.idempotent).then(|| {
            self.finding(
                FindingKind::NoIdempotence,
                "a retry can repeat or reorder records: set enable.idempotence=true",
            )
        });
        weak.into_iter().chain(plain)
    }

    /// The longest wait of a partition for an ack that overlaps a fault, and the index of the fault.
    ///
    /// A partition may have had nothing to send. So a wait begins at the timestamp of the batch that
    /// ends it, or at an earlier error: some clients set new timestamps for a retry.
    fn outage(&self) -> Option<(Duration, usize)> {
        let errors = self.traffic.incidents.iter().filter(|incident| {
            incident.client == self.client && incident.kind != IncidentKind::Rebalance
        });
        let errors: Vec<Duration> = errors.map(|incident| incident.at).collect();
        let (mut last_acks, mut longest) = (HashMap::new(), None);
        for batch in self.batches.iter().filter(|batch| batch.acked().is_some()) {
            let last_ack = last_acks
                .insert(&batch.partition, batch.ended)
                .unwrap_or_default();
            let created = Duration::from_millis(
                batch
                    .timestamp_ms
                    .saturating_sub(self.traffic.started_ms)
                    .max(0) as u64,
            );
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

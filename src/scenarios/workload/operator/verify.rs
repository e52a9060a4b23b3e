//! Checks an operator's topic while no fault is active.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_client::admin::{Admin, OffsetSpec};
use chronik_client::consumer::{Position, fetch};
use chronik_client::producer::now_ms;
use chronik_model::NodeId;
use chronik_protocol::records::TransactionResult;
use chronik_supervisor::wait::{Unmet, poll_until, unmet};

use super::acked::ReplicaLog;
use super::{ANSWER_TIMEOUT, KEYS, Operator, Removal, RequestResult, check};
use crate::error::ScenarioError;

const ACKED_RECORDS_KEPT: &str =
    "each replica has the acked records that were not removed on purpose";

impl Operator {
    /// Checks that the test topic still works after this client's admin operations on it: it must accept records, and
    /// each replica must match the acked records. If those operations delete and recreate the topic, committing a
    /// transaction and consumer offsets must work, too. Fails if a step takes longer than `timeout`.
    pub async fn verify(&mut self, timeout: Duration) -> Result<(), ScenarioError> {
        self.timeout = ANSWER_TIMEOUT;
        let what = format!("{} accepts records", self.topic);
        poll_until(&what, timeout, async || {
            self.write_to_all().await.map_err(Unmet::observed)
        })
        .await?;
        if self.removal == Removal::DeleteTopic {
            let what = format!("a transaction on {} commits", self.topic);
            poll_until(&what, timeout, async || {
                self.commit().await.map_err(Unmet::observed)
            })
            .await?;
            self.verify_groups(timeout).await?;
        }
        self.compare(timeout).await.map(drop)
    }

    /// Verifies that the cluster really removes records from this client's test topic. If the client tests compaction,
    /// retention or DeleteRecords, it keeps operating on the topic until every replica has removed a record. If it
    /// tests topic deletion, it deletes and recreates the topic, then checks the new topic's contents.
    ///
    /// Fails if a step does not succeed within `timeout`.
    pub(crate) async fn verify_removal(&mut self, timeout: Duration) -> Result<(), ScenarioError> {
        if self.removal == Removal::DeleteTopic {
            let what = format!("{} is created again during a transaction", self.topic);
            poll_until(&what, timeout, async || {
                self.shrink().await.map_err(Unmet::observed)
            })
            .await?;
            return self.verify(timeout).await;
        }
        let what = format!("each replica of {} removes a record", self.topic);
        poll_until(&what, timeout, async || {
            let all_have_removed = self.compare(timeout).await.map_err(Unmet::observed)?;
            if all_have_removed {
                return Ok(());
            }
            for _ in 0..KEYS {
                self.operate().await.map_err(Unmet::observed)?;
            }
            Err(unmet!("a replica has all records"))
        })
        .await
        .map_err(ScenarioError::from)
    }

    async fn write_to_all(&mut self) -> RequestResult {
        if self.id.is_none() {
            self.create_again().await?;
        }
        for partition in 0..self.partitions.len() as u32 {
            self.write(partition).await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> RequestResult {
        let (producer, coordinator) = self.begin_transaction().await?;
        let request = producer.end_request(TransactionResult::Commit);
        check(coordinator.call(request, self.timeout()).await?.error_code)
    }

    /// Records each difference from the acks. Returns whether no replica has all acked records.
    async fn compare(&self, limit: Duration) -> Result<bool, ScenarioError> {
        let mut have_removed = true;
        for (partition, acked) in (0..).zip(&self.partitions) {
            for node in self.context.brokers.keys() {
                let replica = format!("{}-{partition} on {node}", self.topic);
                let read = async || self.read(*node, partition).await.map_err(Unmet::observed);
                let log = poll_until(&format!("{replica} is complete"), limit, read).await?;
                match self
                    .check_were_sent(&log)
                    .and_then(|()| acked.check(&log, self.removal))
                {
                    Ok(removed) => have_removed &= removed > 0,
                    Err(why) => self
                        .context
                        .recorder
                        .record_failed_check(ACKED_RECORDS_KEPT, format!("{replica}: {why}")),
                }
            }
        }
        Ok(have_removed)
    }

    /// The value of a record is the number of its write.
    fn check_were_sent(&self, log: &ReplicaLog) -> Result<(), Unmet> {
        let was_sent = |value: &Bytes| {
            String::from_utf8_lossy(value)
                .parse()
                .is_ok_and(|number: u64| number <= self.writes)
        };
        log.records
            .values()
            .find(|record| !record.value.as_ref().is_none_or(was_sent))
            .map_or(Ok(()), |record| {
                Err(unmet!(
                    "offset {} has a record that was never sent",
                    record.offset
                ))
            })
    }

    /// Reads a replica from the leader's log start up to the last ack. Fails if it has not
    /// applied all acked changes yet.
    async fn read(&self, node: NodeId, partition: u32) -> RequestResult<ReplicaLog> {
        let acked = &self.partitions[partition as usize];
        let addr = self.context.brokers[&node].clone();
        let timeout = self.timeout();
        let leader = self
            .leader_according_to(&Admin::connect(&addr, timeout).await?, partition)
            .await?;
        let leader = Admin::connect(&leader, timeout).await?;
        let start = leader
            .list_offset(&self.topic, partition, OffsetSpec::Earliest)
            .await?;
        let connection = Connection::open(&addr, timeout).await?;
        let mut log = ReplicaLog {
            start,
            ..ReplicaLog::default()
        };
        let mut offset = start;
        loop {
            let fetched = fetch(&connection, &self.topic, &[Position { partition, offset }])
                .await?
                .into_iter()
                .next()
                .ok_or("the response lacks the partition")?;
            if let Some(code) = fetched.error {
                return Err(format!("at offset {offset}: {code}").into());
            }
            log.own_start = fetched.log_start;
            log.records.extend(
                fetched
                    .records
                    .into_iter()
                    .map(|record| (record.offset, record)),
            );
            offset = match fetched.next {
                next if next >= acked.end() => break,
                next if next > offset => next,
                _ => return Err(format!("it has no record at offset {offset}").into()),
            };
        }
        if log.own_start < acked.acked_start {
            return Err(format!(
                "it starts at offset {}, not at {}",
                log.own_start, acked.acked_start
            )
            .into());
        }
        log.read_at = now_ms();
        Ok(log)
    }
}

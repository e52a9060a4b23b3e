//! Checks an operator's topic while no fault is active.

use std::time::Duration;

use super::acked::ReplicaLog;
use super::{ANSWER_WITHIN, Attempt, KEYS, Operator, Removal, check};
use crate::client::Connection;
use crate::client::admin::{Admin, OffsetSpec};
use crate::client::consumer::{Position, fetch};
use crate::client::producer::now_ms;
use crate::model::NodeId;
use crate::protocol::records::TransactionResult;
use crate::scenarios::error::{ScenarioError, until};

const KEEPS: &str = "each replica has the acked records that were not removed on purpose";

impl Operator {
    /// Waits until the topic and its transactional id work, and compares each replica with the acks.
    pub async fn verify(&mut self, limit: Duration) -> Result<(), ScenarioError> {
        self.timeout = ANSWER_WITHIN;
        let what = format!("{} accepts records", self.topic);
        until(&what, limit, async || {
            self.write_to_all().await.map_err(|why| why.to_string())
        })
        .await?;
        if self.removal == Removal::DeleteTopic {
            let what = format!("a transaction on {} commits", self.topic);
            until(&what, limit, async || {
                self.commit().await.map_err(|why| why.to_string())
            })
            .await?;
        }
        self.compare(limit).await.map(drop)
    }

    /// Waits until each replica has removed a record. Otherwise the comparisons would prove little.
    pub async fn verify_removal(&mut self, limit: Duration) -> Result<(), ScenarioError> {
        let what = format!("each replica of {} removes a record", self.topic);
        until(&what, limit, async || {
            let removed = self.compare(limit).await.map_err(|late| late.to_string())?;
            if removed || self.removal == Removal::DeleteTopic {
                return Ok(());
            }
            for _ in 0..KEYS {
                self.operate().await.map_err(|why| why.to_string())?;
            }
            Err(String::from("a replica has all records"))
        })
        .await
    }

    async fn write_to_all(&mut self) -> Attempt {
        if self.id.is_none() {
            self.create_again().await?;
        }
        for partition in 0..self.partitions.len() as u32 {
            self.write(partition).await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Attempt {
        let (producer, coordinator) = self.begin_transaction().await?;
        let request = producer.end(TransactionResult::Commit);
        check(coordinator.call(request, self.timeout()).await?.error_code)
    }

    /// Records each difference from the acks. Returns whether no replica has all acked records.
    async fn compare(&self, limit: Duration) -> Result<bool, ScenarioError> {
        let mut have_removed = true;
        for (partition, acked) in (0..).zip(&self.partitions) {
            for node in self.context.brokers.keys() {
                let replica = format!("{}-{partition} on {node}", self.topic);
                let read = async || {
                    self.read(*node, partition)
                        .await
                        .map_err(|why| why.to_string())
                };
                let log = until(&format!("{replica} is complete"), limit, read).await?;
                match acked.check(&log, self.removal) {
                    Ok(removed) => have_removed &= removed > 0,
                    Err(why) => self
                        .context
                        .recorder
                        .record_broken(KEEPS, format!("{replica}: {why}")),
                }
            }
        }
        Ok(have_removed)
    }

    /// Reads a replica from the leader's log start up to the last ack. Fails if it has not applied all acked changes yet.
    async fn read(&self, node: NodeId, partition: u32) -> Attempt<ReplicaLog> {
        let acked = &self.partitions[partition as usize];
        let (addr, timeout) = (self.context.brokers[&node], self.timeout());
        let leader = self
            .leader_according_to(&Admin::connect(addr, timeout).await?, partition)
            .await?;
        let leader = Admin::connect(leader, timeout).await?;
        let start = leader
            .list_offset(&self.topic, partition, OffsetSpec::Earliest)
            .await?;
        let connection = Connection::open(addr, timeout).await?;
        let (mut log, mut offset) = (
            ReplicaLog {
                start,
                ..ReplicaLog::default()
            },
            start,
        );
        let mut own_start = start;
        while offset < acked.end() {
            let fetched =
                fetch(&connection, &self.topic, &[Position { partition, offset }]).await?;
            let fetched = fetched
                .into_iter()
                .next()
                .ok_or("the response lacks the partition")?;
            (offset, own_start) = match fetched.error {
                None if fetched.next > offset => (fetched.next, fetched.log_start),
                None => return Err(format!("it has no record at offset {offset}").into()),
                Some(code) => return Err(format!("at offset {offset}: {code}").into()),
            };
            log.records.extend(
                fetched
                    .records
                    .into_iter()
                    .map(|record| (record.offset, record)),
            );
        }
        if own_start < acked.acked_start {
            return Err(format!(
                "it starts at offset {own_start}, not at {}",
                acked.acked_start
            )
            .into());
        }
        log.read_at = now_ms();
        Ok(log)
    }
}

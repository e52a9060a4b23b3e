//! Reads and writes single batches and ranges of records.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::records::Record;
use kafka_protocol::messages::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_request::TopicRequest;

use super::{CALL_TIMEOUT, ClusterAdmin};
use crate::admin::{OffsetSpec, topic_name};
use crate::consumer::{FetchedPartition, Position, fetch};
use crate::producer::{Acks, produce_request};
use crate::scan::PartitionScan;
use crate::{CallError, ErrorCode};

/// Offsets by partition.
pub type OffsetRanges = BTreeMap<u32, Range<i64>>;

impl ClusterAdmin {
    /// Looks up an offset of a partition. Fails if its leader does not answer.
    pub async fn offset(
        &self,
        topic: &str,
        partition: u32,
        spec: OffsetSpec,
    ) -> Result<i64, CallError> {
        self.connect_to_leader(topic, partition)
            .await?
            .list_offset(topic, partition, spec)
            .await
    }

    /// Returns a partition's offset range, from the log start offset to the high watermark. Fails if its leader does
    /// not respond.
    pub async fn offset_range(&self, topic: &str, partition: u32) -> Result<Range<i64>, CallError> {
        Ok(self.offset(topic, partition, OffsetSpec::Earliest).await?
            ..self.offset(topic, partition, OffsetSpec::Latest).await?)
    }

    /// Returns the offset range, from log start to high watermark, of each partition of `topic`. If `only_partition` is
    /// set, includes just that partition. Fails if the topic is unknown or a leader does not answer.
    pub async fn offset_ranges(
        &self,
        topic: &str,
        only_partition: Option<u32>,
    ) -> Result<OffsetRanges, CallError> {
        let mut ranges = OffsetRanges::new();
        for partition in 0..self.topic(topic)?.partitions.len() as u32 {
            if only_partition.is_none_or(|only_partition| only_partition == partition) {
                ranges.insert(partition, self.offset_range(topic, partition).await?);
            }
        }
        Ok(ranges)
    }

    /// Deletes all records of a topic, and keeps its offsets. Fails with POLICY_VIOLATION if the topic is only compacted,
    /// and if a leader does not answer.
    pub async fn empty_topic(&self, topic: &str) -> Result<(), CallError> {
        for (partition, range) in self.offset_ranges(topic, None).await? {
            let leader = self.connect_to_leader(topic, partition).await?;
            leader.delete_records(topic, partition, range.end).await?;
        }
        Ok(())
    }

    /// Returns the newest `count` records within the offset `ranges` of `topic`, as (partition, record) pairs, newest
    /// first. Records of one partition are ordered by offset, and the partitions are merged by timestamp. Fails if a
    /// partition's leader does not answer.
    pub async fn last_records(
        &self,
        topic: &str,
        ranges: &OffsetRanges,
        count: usize,
    ) -> Result<Vec<(u32, Record)>, CallError> {
        let mut newest = Vec::new();
        for (partition, range) in ranges {
            let mut sort_time = i64::MAX;
            let mut scan = PartitionScan::new(topic, *partition, range.clone());
            let mut records = Vec::new();
            while records.len() < count && !scan.unread.is_empty() {
                records.extend(scan.step(self).await?);
            }
            for record in records {
                sort_time = sort_time.min(record.timestamp);
                newest.push((sort_time, *partition, record));
            }
            newest.sort_by_key(|(time, partition, record)| {
                std::cmp::Reverse((*time, record.offset, *partition))
            });
            newest.truncate(count);
        }
        Ok(newest
            .into_iter()
            .map(|(_, partition, record)| (partition, record))
            .collect())
    }

    /// The sequence number after a producer's last batch in a partition, or 0 if it has written none. `None` if that is
    /// unknown, because the leader has forgotten the producer and has deleted records. Fails if the leader does not answer.
    pub async fn next_sequence(
        &self,
        topic: &str,
        partition: u32,
        producer_id: i64,
    ) -> Result<Option<i32>, CallError> {
        let leader = self.connect_to_leader(topic, partition).await?;
        let mut unread = self.offset_range(topic, partition).await?;
        let wanted = TopicRequest::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![partition.cast_signed()]);
        let response = leader
            .call(DescribeProducersRequest::default().with_topics(vec![wanted]))
            .await?;
        let described = leader.only(leader.only(response.topics)?.partitions)?;
        leader.check(described.error_code, None)?;
        if let Some(known) = described
            .active_producers
            .iter()
            .find(|known| known.producer_id.0 == producer_id)
        {
            return Ok(Some(known.last_sequence + 1));
        }
        // The leader forgets a producer after a day, but its batches stay in the log.
        let mut next = (unread.start == 0).then_some(0);
        while !unread.is_empty() {
            let fetched = self.fetch(topic, partition, unread.start).await?;
            let last = fetched
                .batches
                .iter()
                .rfind(|batch| batch.producer_id == producer_id);
            next = last.map_or(next, |batch| {
                Some(batch.base_sequence + batch.last_offset_delta + 1)
            });
            unread.start = fetched.next;
        }
        Ok(next)
    }

    /// Writes one encoded batch with `acks=all`. Fails if the leader rejects it or does not answer.
    pub async fn append(&self, topic: &str, partition: u32, batch: Bytes) -> Result<(), CallError> {
        let leader = self.connect_to_leader(topic, partition).await?;
        let response = leader
            .call(produce_request(
                topic,
                [(partition, batch)],
                Acks::All,
                CALL_TIMEOUT,
            ))
            .await?;
        let result = leader.only(leader.only(response.responses)?.partition_responses)?;
        leader.check(result.error_code, result.error_message.as_ref())
    }

    /// `offset` must be below the high watermark.
    async fn fetch(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
    ) -> Result<FetchedPartition, CallError> {
        let leader = self.connect_to_leader(topic, partition).await?;
        let fetched = leader
            .only(fetch(&leader.connection, topic, &[Position { partition, offset }]).await?)?;
        // A new leader may not know the high watermark yet.
        let no_progress = (fetched.next <= offset).then_some(ErrorCode::LEADER_NOT_AVAILABLE);
        leader.check(fetched.error.or(no_progress).map_or(0, |code| code.0), None)?;
        Ok(fetched)
    }
}

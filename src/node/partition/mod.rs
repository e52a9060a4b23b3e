//! A replica of a partition, as the broker and the group coordinator use it.
//!
//! Appends go through the partition's single proposer task. Reads end at the high watermark.

mod applier;
mod compaction;
mod delete_records;
mod first_batches;
mod last_rejection;
mod producers;
mod proposer;
mod replica;
mod timestamps;
mod transactions;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::{GroupId, NodeId};
pub(crate) use chronik_protocol::records::Marker;
use chronik_protocol::records::{self, BatchHeader};
use kafka_protocol::ResponseError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(crate) use self::applier::PartitionApplier;
use self::applier::{AppliedState, SharedProducers};
pub(crate) use self::compaction::CompactionThread;
use self::last_rejection::LastRejection;
pub(crate) use self::producers::{AbortedTransaction, ProducerState, TransactionGuard};
#[cfg(test)]
pub(crate) use self::producers::{BatchKey, ProducerTable};
use self::proposer::{AppendRequest, Proposer};
pub(crate) use self::replica::NodeContext;
use self::replica::Replica;
use self::transactions::BatchSource;
use crate::leadership::LeaderTable;
use crate::metadata::{MetadataImage, RecordLoss, TopicImage};
use crate::planted_bugs;
use crate::raft::RaftGroup;

/// Maximum number of appends that wait for a partition's proposer.
const QUEUE: usize = 1024;

/// When a producer gets the response to an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acks {
    /// For `acks=0` and `acks=1`: the append succeeds once the batch is committed, because Raft has
    /// no weaker guarantee.
    Leader,
    /// After the batch is committed and `min.insync.replicas` replicas have stored it.
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Appended {
    /// Offset of the batch's first record. For a duplicate batch, the offset of the original batch.
    pub base_offset: i64,
    /// The broker's time in ms since the Unix epoch for topics with LogAppendTime; -1 otherwise.
    pub log_append_time: i64,
    pub log_start: i64,
}

/// The role of this replica, which determines the requests that it can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServingRole {
    /// This replica leads and has committed an entry of its own term. It serves reads, and it
    /// accepts appends while it reaches a majority.
    Leader { epoch: i32 },
    /// This replica follows. Consumers can read from it up to its own high watermark (KIP-392).
    Follower {
        leader: Option<NodeId>,
        /// -1 before the first leader is known.
        epoch: i32,
    },
}

/// The offsets of a replica at one moment: `last_stable <= high_watermark <= log_end`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Offsets {
    pub log_start: i64,
    /// Records below this offset belong to no open transaction. Consumers with `read_committed`
    /// read up to here.
    pub last_stable: i64,
    /// Records below this offset are committed, and applied on this replica.
    pub high_watermark: i64,
    /// The offset of the next record.
    pub log_end: i64,
    /// Compaction may have removed the tombstones and transaction markers before this offset.
    pub tombstones_upto: i64,
}

/// Which records a consumer wants (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// All records below the high watermark.
    ReadUncommitted,
    /// Records below the last stable offset. The consumer skips those of aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// Reads the `isolation_level` of a request.
    pub(crate) fn from_level(level: i8) -> Self {
        match level {
            1 => Self::ReadCommitted,
            _ => Self::ReadUncommitted,
        }
    }
}

impl Offsets {
    /// The offset after the last record that a consumer may read: the last stable offset for `ReadCommitted`, and the
    /// high watermark otherwise.
    pub(crate) fn readable_end(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimestampHit {
    pub offset: i64,
    /// In ms since the Unix epoch.
    pub timestamp: i64,
    pub epoch: i32,
}

pub(crate) struct Partition {
    topic: Arc<TopicImage>,
    index: i32,
    group: Arc<RaftGroup>,
    leaders: LeaderTable,
    images: watch::Receiver<Arc<MetadataImage>>,
    producers: SharedProducers,
    /// Boxed, because even an empty channel has room for 32 messages.
    queue: mpsc::Sender<Box<AppendRequest>>,
    last_rejection: LastRejection,
    /// The leader epoch; `None` while this replica does not lead.
    leading: watch::Receiver<Option<i32>>,
    appending: watch::Receiver<Option<i32>>,
    offsets: watch::Receiver<Offsets>,
}

impl Partition {
    /// Starts the background task of this node's replica of a partition, and returns the handle for appends and reads.
    /// `group` is the partition's Raft group, which must already be running. `applied_state` has the offsets and
    /// producer state that the group's state machine maintains.
    pub(crate) fn start(
        topic: Arc<TopicImage>,
        group: Arc<RaftGroup>,
        applied_state: AppliedState,
        context: NodeContext,
    ) -> Arc<Self> {
        let (queue, appends) = mpsc::channel(QUEUE);
        let last_rejection = LastRejection::default();
        let intake = (appends, last_rejection.clone());
        let producers = Arc::clone(&applied_state.producers);
        let offsets = applied_state.offsets.clone();
        let proposer = Proposer::new(
            Arc::clone(&topic),
            Arc::clone(&group),
            Arc::clone(&producers),
            intake,
        );
        let leaders = context.leaders.clone();
        let images = context.images.clone();
        let replica = Replica::new(
            Arc::clone(&group),
            Arc::clone(&topic),
            applied_state,
            context,
        );
        let leading = replica.watch_leader_epoch();
        let appending = replica.watch_appending();
        group.spawn(replica.run(proposer));
        let index = group.id().partition as i32;
        Arc::new(Self {
            topic,
            index,
            group,
            leaders,
            images,
            producers,
            queue,
            last_rejection,
            leading,
            appending,
            offsets,
        })
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group.id()
    }

    pub(crate) fn raft(&self) -> &Arc<RaftGroup> {
        &self.group
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic.name
    }

    /// The partition's number within its topic.
    pub(crate) fn index(&self) -> i32 {
        self.index
    }

    /// Returns this partition's most recent data loss, as recorded in the cluster metadata. A data loss means that
    /// committed records may be gone. All fields are zero if there was none.
    pub(crate) fn last_data_loss(&self) -> RecordLoss {
        self.images.borrow().loss(self.group())
    }

    /// Whether this replica serves clients as leader or as follower, and in which leader epoch.
    pub(crate) fn serving_role(&self) -> ServingRole {
        if let Some(epoch) = *self.leading.borrow() {
            return ServingRole::Leader { epoch };
        }
        let info = self.leaders.get(self.group.id());
        ServingRole::Follower {
            leader: info.as_ref().and_then(|info| info.leader),
            epoch: info.map_or(-1, |info| info.term as i32),
        }
    }

    /// Whether this replica can accept new records: it is the leader and can reach a majority of its Raft group.
    pub(crate) fn accepts_appends(&self) -> bool {
        self.appending.borrow().is_some()
    }

    /// Asks a majority to confirm that this replica still leads (Raft's ReadIndex), because an isolated or paused
    /// leader may have been replaced without noticing. Fails with `NotLeaderOrFollower` if the replica does not lead or
    /// gets no confirmation.
    pub(crate) async fn confirm_leader(&self) -> Result<(), ResponseError> {
        if planted_bugs::trusts_own_leadership() && self.leading.borrow().is_some() {
            return Ok(());
        }
        let mut appending = self.appending.clone();
        let epoch = *appending.borrow();
        let epoch = epoch.ok_or(ResponseError::NotLeaderOrFollower)?;
        let is_confirmed = tokio::select! {
            index = self.group.read_index() => index.is_ok(),
            _ = appending.wait_for(|now| *now != Some(epoch)) => false,
        };
        let is_same_term = self.group.status().term == epoch as u64;
        (is_confirmed && is_same_term)
            .then_some(())
            .ok_or(ResponseError::NotLeaderOrFollower)
    }

    /// Watches the leader epoch in which this replica accepts appends. It is `None` while the
    /// replica does not lead or does not reach a majority.
    pub(crate) fn watch_appending(&self) -> watch::Receiver<Option<i32>> {
        self.appending.clone()
    }

    /// Watches the leader epoch; `None` while this replica does not lead.
    pub(crate) fn watch_leading(&self) -> watch::Receiver<Option<i32>> {
        self.leading.clone()
    }

    /// This replica's current offsets, such as log start, last stable offset, high watermark and log end.
    pub(crate) fn offsets(&self) -> Offsets {
        let applied = *self.offsets.borrow();
        let log = self.group.log();
        let log_start = log.log_start();
        Offsets {
            log_start,
            // Retention may delete the first records of an open transaction.
            last_stable: applied.last_stable.max(log_start),
            log_end: log.log_end(),
            // A copy of the leader's segments can be newer than the plan in its snapshot.
            tombstones_upto: applied.tombstones_upto.max(log.compacted_upto().1),
            ..applied
        }
    }

    /// Returns a receiver that is notified when the high watermark or the last stable offset
    /// moves. Waiting fetches use it.
    pub(crate) fn watch_offsets(&self) -> watch::Receiver<Offsets> {
        self.offsets.clone()
    }

    /// Appends one record batch that `protocol::records` has validated. Concurrent appends get their offsets in the
    /// order in which their futures are first polled. A duplicate of one of the producer's last five batches succeeds
    /// with the offset of the original batch.
    ///
    /// Fails with `NotLeaderOrFollower`, `NotEnoughReplicas`, `OutOfOrderSequenceNumber`, `InvalidProducerEpoch`,
    /// `RequestTimedOut` or `KafkaStorageError`. Never returns `UnknownServerError`, because that code makes Java
    /// clients duplicate records.
    pub(crate) async fn append(
        &self,
        batch: Bytes,
        acks: Acks,
        timeout: Duration,
    ) -> Result<Appended, ResponseError> {
        self.submit(batch, BatchSource::Producer, acks, timeout)
            .await
    }

    async fn submit(
        &self,
        batch: Bytes,
        source: BatchSource,
        acks: Acks,
        timeout: Duration,
    ) -> Result<Appended, ResponseError> {
        let header = BatchHeader::parse(&batch).map_err(|error| error.code())?;
        let append_time = match header.timestamp_type() {
            records::TimestampType::LogAppendTime => header.max_timestamp,
            records::TimestampType::CreateTime => -1,
        };
        let (reply, answer) = oneshot::channel();
        let append = AppendRequest {
            batch,
            header,
            source,
            acks,
            reply,
        };
        let deadline = Instant::now() + timeout;
        enqueue(&self.queue, &self.last_rejection, append, deadline).await?;
        let answer = tokio::time::timeout_at(deadline, answer)
            .await
            .map_err(|_elapsed| ResponseError::RequestTimedOut)?;
        let appended = answer.map_err(|_gone| ResponseError::NotLeaderOrFollower)??;
        Ok(Appended {
            log_append_time: append_time,
            ..appended
        })
    }

    /// Reads whole record batches below the high watermark, starting with the one that contains offset `start_offset`.
    /// Stays within `max_bytes`, unless the first batch alone is larger (KIP-74). The result is empty if `start_offset`
    /// is the high watermark.
    ///
    /// Fails with `OffsetOutOfRange` if `start_offset` is outside the leader's log, and otherwise with
    /// `OffsetNotAvailable` if it is above the high watermark. A leader that may have been replaced answers an offset
    /// past its log end with `NotLeaderOrFollower`, because the new leader may have it.
    pub(crate) async fn read(
        &self,
        start_offset: i64,
        max_bytes: usize,
    ) -> Result<Bytes, ResponseError> {
        self.read_isolated(start_offset, max_bytes, Isolation::ReadUncommitted)
            .await
    }

    /// Reads about `max_bytes` of record batches, starting at the offset `from`. Stops at the high watermark, or at the
    /// last stable offset if `isolation` is `ReadCommitted` (KIP-98).
    ///
    /// Fails if `from` is below the log start or above the high watermark, or if the log cannot be read. [`Self::read`]
    /// lists the error codes.
    pub(crate) async fn read_isolated(
        &self,
        from: i64,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Result<Bytes, ResponseError> {
        let offsets = self.offsets();
        if from < offsets.log_start {
            return Err(ResponseError::OffsetOutOfRange);
        }
        let end = planted_bugs::readable_end(offsets.high_watermark, offsets.log_end);
        if from > end {
            return Err(self.beyond(from, offsets).await);
        }
        let end = match isolation {
            Isolation::ReadUncommitted => end,
            Isolation::ReadCommitted => end.min(offsets.last_stable),
        };
        if from >= end {
            return Ok(Bytes::new());
        }
        let batches = self.group.log().batches(from, end, max_bytes).await;
        batches.map_err(|error| self.unreadable(&error))
    }

    /// The error for an offset above the high watermark. Only the leader knows whether the log has
    /// that offset: a follower may not have the record yet.
    async fn beyond(&self, from: i64, offsets: Offsets) -> ResponseError {
        match self.serving_role() {
            ServingRole::Leader { .. } if from > offsets.log_end => {
                let replaced = self.confirm_leader().await.err();
                replaced.unwrap_or(ResponseError::OffsetOutOfRange)
            }
            ServingRole::Leader { .. } | ServingRole::Follower { .. } => {
                ResponseError::OffsetNotAvailable
            }
        }
    }

    fn unreadable(&self, error: &io::Error) -> ResponseError {
        tracing::error!(partition = %self.group.id(), %error, "cannot read the log");
        ResponseError::KafkaStorageError
    }

    /// Finds the latest leader epoch at or below `epoch`, and returns that epoch and its end offset (KIP-101, KIP-279).
    /// The current epoch ends at the log end. Returns (-1, -1) if `epoch` is negative or in the future, or if the log
    /// has no epochs.
    pub(crate) fn epoch_end(&self, epoch: i32) -> (i32, i64) {
        self.group.log().epoch_end(epoch)
    }

    /// The leader epoch of the record at `offset`; -1 if there is no such record.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        self.group.log().epoch_at(offset)
    }
}

/// Puts a batch into the proposer's queue, and waits while the queue is full.
///
/// A timeout is recorded as a rejection before the next waiting batch can enter the queue. If that
/// batch is from the same producer, it has a sequence gap and must get a retriable error.
async fn enqueue(
    queue: &mpsc::Sender<Box<AppendRequest>>,
    last_rejection: &LastRejection,
    append: AppendRequest,
    deadline: Instant,
) -> Result<(), ResponseError> {
    let mut room = std::pin::pin!(queue.reserve());
    match tokio::time::timeout_at(deadline, room.as_mut()).await {
        Ok(Ok(room)) => {
            room.send(Box::new(append));
            Ok(())
        }
        Ok(Err(_gone)) => Err(ResponseError::NotLeaderOrFollower),
        Err(_elapsed) => {
            last_rejection.record();
            Err(ResponseError::RequestTimedOut)
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;

//! Runs a replicated state machine on each partition of an internal topic.
//!
//! The leader of the partition coordinates the groups or transactions whose state is in its log, as
//! in Apache Kafka. Each record is a key and its latest value, so a new leader reads the log and
//! continues.
//!
//! - [`StateMachine`]: the rules. It never reads a clock and never does I/O;
//! - `shard`: runs the state machine of one partition, appends its records and fires its timers;
//! - `hosted`: the shards of the partitions on this node;
//! - `internal_topic`: creates the topic, and finds the partition and the leader of a key;
//! - `records`: reads and writes the fields of keys and values.

mod effects;
pub(crate) mod find;
mod hosted;
mod internal_topic;
pub(crate) mod limits;
pub(crate) mod records;
mod shard;
mod timers;

use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::records::TransactionResult;
pub(crate) use effects::{Effects, EventTime, LogWrite, OpenTransaction, RequestId};
pub(crate) use hosted::{CoordinatorLookup, HostedCoordinators, LocalCoordinator};
pub(crate) use internal_topic::InternalTopic;
use kafka_protocol::ResponseError;
use records::RecordError;
#[cfg(test)]
pub(crate) use shard::memory_log;
pub(crate) use shard::{CoordinatorShard, StateLog};
pub(crate) use timers::Timers;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplayMode {
    /// The coordinator loads the log: all records are applied.
    Load,
    /// The coordinator serves requests, and these records are not from its own successful appends.
    /// Either an append reported an error although its records were stored, or a marker ended a
    /// transaction.
    CatchUp,
}

/// A record of the log, with the producer of its batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoggedRecord<'a> {
    pub offset: i64,
    pub key: &'a [u8],
    pub value: Option<&'a Bytes>,
    /// The producer whose transaction the record belongs to.
    pub transaction: Option<i64>,
}

/// The state of all groups or transactions of one partition.
pub(crate) trait StateMachine: Send + 'static {
    /// The response to a request that waits for a write or for other requests.
    type Response: Send + 'static;
    type Write: LogWrite;
    /// State that is not in the log, and that a coordinator keeps when it loads the log again in the same leader epoch.
    type Retained: Default + Send;
    /// What the partition stores, for log messages.
    const CONTENT: &'static str;
    /// How long a request waits for a leader that takes no appends, before it gets NOT_COORDINATOR. Transactions do not
    /// wait: EndTxn reads the metadata first, and that copy would be out of date after the wait.
    const RESUME_WAIT: Duration = Duration::ZERO;

    /// Applies a record. Records come in log order.
    fn replay(
        &mut self,
        record: LoggedRecord<'_>,
        mode: ReplayMode,
        now: EventTime,
    ) -> Result<(), RecordError>;

    /// Applies the marker that ends a producer's transaction on this partition.
    fn end_transaction(&mut self, _producer: i64, _result: TransactionResult) {}

    /// Called before loading ends. The log has lost records that followed those before `offset`.
    fn forget_before(&mut self, _offset: i64) {}

    /// Ends loading. This node coordinates in the leader epoch `epoch`.
    fn loaded(&mut self, epoch: i32, now: EventTime);

    /// Called when this node stops serving. Timers may be due, but nothing can be written any more.
    fn suspend(&mut self, _now: EventTime) -> Self::Retained {
        Self::Retained::default()
    }

    /// Called after [`StateMachine::loaded`] if no other node can have coordinated since [`StateMachine::suspend`].
    fn resume(&mut self, _retained: Self::Retained, _now: EventTime) {}

    /// When [`StateMachine::expire`] has to be called next.
    fn deadline(&self) -> Option<Instant>;

    /// Whether a replaced coordinator may send this response, because the client only continues or tries again.
    fn is_harmless_if_stale(response: &Self::Response) -> bool;

    /// Fires every timer that is due.
    fn expire(&mut self, effects: &mut Effects<Self::Response, Self::Write>);

    /// Handles the result of a write, and responds to the requests that waited for it. A successful
    /// result is the offset of the first record. After an error, the records may still be stored
    /// later: then they are replayed.
    fn written(
        &mut self,
        write: Self::Write,
        result: Result<i64, ResponseError>,
        effects: &mut Effects<Self::Response, Self::Write>,
    );
}

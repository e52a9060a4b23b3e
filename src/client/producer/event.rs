//! The events of a producer, such as the result of each attempt to send a batch.

use std::fmt;

use chronik_model::NodeId;
use tokio::time::Instant;

use crate::error::{CallError, ClientError, ErrorCode};

/// Consecutive records that were scheduled for the same time. The caller computes their latency
/// from this time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduledRecords {
    pub records: u32,
    pub at: Instant,
}

/// Consecutive records of one partition. [`super::Producer::push`] returns their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRange {
    pub partition: u32,
    /// The first record's number, counted from 0 in this partition.
    pub first: u64,
    pub records: u32,
}

#[derive(Debug, Clone)]
pub enum ProducerEvent {
    Acked(Acked),
    /// An attempt to send a batch failed. Another attempt follows, or [`ProducerEvent::GaveUp`]. A
    /// batch that was rejected as too large is sent again as two.
    Failed(Failed),
    /// These records will not be sent again. Each failed attempt was reported before.
    GaveUp(RecordRange),
    /// A broker did not answer a metadata or producer id request, or could not be reached. The
    /// producer asks another broker next.
    Unreachable(CallError),
    /// A metadata response named the leader to try next.
    Moved {
        partition: u32,
        leader: NodeId,
    },
}

#[derive(Debug, Clone)]
pub struct Acked {
    pub range: RecordRange,
    /// The first record's offset; `None` if the broker only reported that the batch is already in
    /// the log.
    pub base_offset: Option<i64>,
    pub broker: NodeId,
    pub at: Instant,
    /// When the records were due to be sent.
    pub due: Vec<ScheduledRecords>,
}

#[derive(Debug, Clone)]
pub struct Failed {
    pub range: RecordRange,
    pub bytes: usize,
    pub error: AttemptError,
}

#[derive(Debug, Clone)]
pub enum AttemptError {
    Code(ErrorCode),
    /// There was no valid response.
    Client(ClientError),
}

impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => code.fmt(f),
            Self::Client(error) => error.fmt(f),
        }
    }
}

//! The output of a state machine: responses to waiting requests, and records to append.

use tokio::time::Instant;

use super::records::LogRecord;
use crate::partition::TransactionGuard;

/// The time of an event: a monotonic clock for timeouts, wall time for stored values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EventTime {
    pub at: Instant,
    /// Unix time in ms.
    pub wall_ms: i64,
}

/// Identifies a request that waits for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RequestId(pub u64);

/// A producer's transaction on a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub guard: TransactionGuard,
}

/// Records to append together. Writes are appended in the order in which they are made.
pub(crate) trait LogWrite: Send + 'static {
    fn records(&self) -> &[LogRecord];

    /// Bytes of all keys and values.
    fn len(&self) -> usize {
        self.records().iter().map(LogRecord::len).sum()
    }

    /// The transaction that the records belong to.
    fn transaction(&self) -> Option<OpenTransaction> {
        None
    }
}

/// The time of an event, and the responses and writes that it causes.
#[derive(Debug)]
pub(crate) struct Effects<R, W> {
    pub now: EventTime,
    /// At most one response per request.
    pub responses: Vec<(RequestId, R)>,
    /// In the order in which they are appended.
    pub writes: Vec<W>,
}

impl<R, W> Effects<R, W> {
    /// Creates an empty collection for the responses and log writes that one coordinator event causes. `now` is the
    /// time of that event.
    pub(crate) fn new(now: EventTime) -> Self {
        Self {
            now,
            responses: Vec::new(),
            writes: Vec::new(),
        }
    }
}

//! Limits for clients of the Kafka port: bytes, connections and time.
//!
//! Limits that users rely on are in `model::defaults`. Internal limits are here, each with its
//! reason. Tests use smaller limits.

use std::sync::Arc;
use std::time::Duration;

use chronik_model::{Limit, Settings, defaults};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A response gets at most a quarter of the free memory, or one batch. So the responses of slow
/// clients get smaller, and eventually fit into the sockets' buffers.
const SHARES: usize = 4;
/// Memory is scarce when less than 1/32 of a budget is free. A response then gets less than 1 MiB,
/// which clients fetch from one partition by default.
const SCARCE_BELOW: usize = 32;

#[derive(Debug, Clone)]
pub(super) struct Limits {
    /// Maximum number of open connections.
    pub connections: usize,
    /// The limit of open files of this process.
    pub open_files: u64,
    /// Maximum frame size.
    pub frame_bytes: usize,
    /// Maximum time from the first byte of a connection to its first valid request.
    pub first_frame_deadline: Duration,
    /// Maximum time from the first byte of a frame to its last.
    pub frame_deadline: Duration,
    /// How long responses may wait while the client reads nothing.
    pub write_deadline: Duration,
    /// How long a client may leave a frame unfinished or a response unread without any progress,
    /// while its memory is scarce.
    pub stall_deadline: Duration,
    /// How long a connection may be idle.
    pub idle: Duration,
    /// How long requests may continue after the client has closed its side, or after shutdown.
    pub drain: Duration,
    /// Maximum number of in-flight Produce requests per connection.
    pub pipeline: usize,
    /// A connection with this many unsent bytes queues no further responses.
    pub queued_response_bytes: usize,
    /// Maximum bytes of in-flight requests, over all connections. The same limit applies separately
    /// to the records in Fetch responses.
    pub budget_bytes: usize,
    /// A request up to this size needs no memory from the budget if it is the only one of its
    /// connection, so that heartbeats and fetches do not wait for the records of producers.
    pub small_request_bytes: usize,
}

impl Limits {
    /// Builds the broker's limits for client connections, such as their number, frame size and timeouts, from
    /// `settings` and fixed defaults.
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            connections: settings.max_connections(),
            open_files: chronik_platform::open_file_limit(),
            frame_bytes: settings.request_max_bytes(),
            first_frame_deadline: defaults::FIRST_FRAME_DEADLINE,
            // Loopback transfers the largest frame in a tenth of a second. The limit is higher for
            // clients that are paused in a debugger.
            frame_deadline: Duration::from_mins(1),
            write_deadline: Duration::from_mins(1),
            // Longer than a garbage collection. A client that is disconnected repeats its request.
            stall_deadline: Duration::from_secs(2),
            idle: settings.connection_idle_timeout(),
            // Half of STOP_GRACE, so that there is time left to flush and exit.
            drain: defaults::STOP_GRACE / 2,
            // Most clients have at most 5 requests in flight. librdkafka without idempotence allows
            // 1,000,000: requests beyond this limit wait.
            pipeline: 256,
            queued_response_bytes: 1 << 20,
            // The largest frame plus space for smaller ones.
            budget_bytes: defaults::MAX_FRAME_BYTES + (28 << 20),
            // 16 MiB for the default number of connections.
            small_request_bytes: 16 << 10,
        }
    }

    /// How many connections may be open. Clients must leave enough files for the storage, because a node exits if it cannot
    /// open a segment.
    pub(super) fn max_connections(&self) -> usize {
        let reserved_files = defaults::MAX_OPEN_SEGMENT_FILES + defaults::OTHER_OPEN_FILES;
        let free_files = (self.open_files as usize).saturating_sub(reserved_files);
        self.connections
            .min(free_files.max(defaults::MIN_CONNECTIONS))
    }

    /// The limit that one more connection would exceed, if there is one.
    pub(super) fn refusing_limit(&self, open_connections: usize) -> Option<Limit> {
        if open_connections >= self.connections {
            Some(Limit::Connections(self.connections))
        } else if open_connections >= self.max_connections() {
            Some(Limit::OpenFiles(self.open_files))
        } else {
            None
        }
    }
}

/// A memory budget for all connections together. Waiting requests get memory first come, first
/// served.
#[derive(Debug, Clone)]
pub(super) struct MemoryBudget {
    kilobytes: Arc<Semaphore>,
    total_kilobytes: usize,
}

/// Memory reserved from a [`MemoryBudget`]; released on drop.
#[derive(Debug)]
pub(super) struct MemoryPermit {
    kilobytes: OwnedSemaphorePermit,
    total_kilobytes: usize,
}

impl MemoryBudget {
    /// Creates a memory budget of `bytes` that all client connections share.
    pub(super) fn new(bytes: usize) -> Self {
        let total_kilobytes = bytes.div_ceil(1024);
        Self {
            kilobytes: Arc::new(Semaphore::new(total_kilobytes)),
            total_kilobytes,
        }
    }

    /// Returns the maximum number of bytes that one response should reserve: a quarter of the budget that is currently
    /// free.
    pub(super) fn max_response_bytes(&self) -> usize {
        self.kilobytes.available_permits() / SHARES * 1024
    }

    /// Reserves `bytes` of the memory budget without waiting. Returns `None` if not enough is free, or if other
    /// requests are already waiting for memory.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<MemoryPermit> {
        let kilobytes = Arc::clone(&self.kilobytes).try_acquire_many_owned(cost(bytes));
        Some(MemoryPermit {
            kilobytes: kilobytes.ok()?,
            total_kilobytes: self.total_kilobytes,
        })
    }

    /// Waits until `bytes` of the budget are free, and reserves them until the returned permit is dropped. Never
    /// returns if `bytes` exceeds the whole budget.
    pub(super) async fn reserve(self, bytes: usize) -> MemoryPermit {
        let kilobytes = self.kilobytes.acquire_many_owned(cost(bytes)).await;
        MemoryPermit {
            kilobytes: kilobytes.expect("the budget is never closed"),
            total_kilobytes: self.total_kilobytes,
        }
    }

    /// Grows or shrinks the memory reservation `permit` to `bytes`. Returns `None` if too little memory is free; the
    /// old reservation is then released too.
    pub(super) fn resize(&self, mut permit: MemoryPermit, bytes: usize) -> Option<MemoryPermit> {
        let held = permit.kilobytes.num_permits();
        if let Some(excess) = held.checked_sub(cost(bytes) as usize) {
            drop(permit.kilobytes.split(excess));
            return Some(permit);
        }
        drop(permit);
        self.try_reserve(bytes)
    }
}

impl MemoryPermit {
    /// Whether the shared memory budget that issued this permit is nearly used up. Always false for a permit that holds
    /// no memory.
    pub(super) fn is_budget_low(&self) -> bool {
        let free = self.kilobytes.semaphore().available_permits();
        self.kilobytes.num_permits() > 0 && free * SCARCE_BELOW < self.total_kilobytes
    }
}

fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).expect("a frame is far below 4 TiB")
}

//! The transaction coordinator, as in Apache Kafka (KIP-98, KIP-360, KIP-890).
//!
//! The leader of a partition of `__transaction_state` coordinates the transactional ids of that
//! partition. From the inside out:
//!
//! - `records`: the keys and values of that log, in Kafka's formats;
//! - `transaction`: one transactional id as a pure state machine;
//! - `table`: all transactional ids of one partition, run by `node::coordinator`;
//! - `markers`: ends transactions on their partitions, on any node;
//! - `orphans`: aborts the transactions that are left open after a loss of records;
//! - `coordinators` and `api`: find the coordinator of a request, and convert requests and responses.
//!
//! ```text
//!            partition added          EndTxn, timeout            all markers written
//!   Empty ───────────────────► Ongoing ──────────────► Prepare… ────────────────────► Complete…
//!     ▲                           ▲                                                       │ │
//!     │ InitProducerId            └───────────────────────────────────────────────────────┘ │
//!     └─────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! The outcome is decided when the Prepare state is committed in the log. Markers are written only
//! after that, and a new coordinator writes those that may be missing. A marker can be repeated.

mod api;
mod coordinators;
mod limits;
mod markers;
mod orphans;
mod records;
mod remote;
mod table;
mod transaction;

#[cfg(test)]
mod tests;

pub(crate) use coordinators::{PartitionCheck, TransactionCoordinators};
pub(crate) use markers::requested_marker;
pub(crate) use transaction::Producer;

//! The consumer group coordinator, for the classic protocol and that of KIP-848.
//!
//! The leader of a partition of `__consumer_offsets` coordinates the groups of that partition. All
//! their state (committed offsets, members, assignments) is in that log, in Kafka's formats, so a
//! new leader reads the log and continues. From the inside out:
//!
//! - `records`: the keys and values of that log;
//! - `group`: one group as a pure state machine;
//! - `coordinator`: all groups of one partition, also a pure state machine;
//! - `shard`: the coordinator of one partition over its log, run by `node::coordinator`;
//! - `coordinators` and `api`: find the shard of a request, and convert requests and responses.
//!
//! Guarantees: the coordinator acknowledges and returns an offset only after its record is
//! committed in the log. It applies offsets in log order, so a failover never reverts an
//! acknowledged offset. A member gets its assignment only after the assignment is committed in the
//! log. Offsets that a producer commits in a transaction become visible when the log has the marker
//! that ends it.

mod api;
mod coordinator;
mod coordinators;
mod group;
mod limits;
mod records;
mod shard;

pub(crate) use api::GroupClient;
pub(crate) use coordinators::GroupCoordinators;

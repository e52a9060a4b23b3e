//! The client side of consumer groups (the classic protocol, and that of KIP-848).
//!
//! [`Member`] sends each request once and returns its result, which scenarios record.
//! [`GroupConsumer`] finds the coordinator again if it is lost, rejoins after a rebalance, and
//! reports both events. A member that is the group leader assigns partitions with Kafka's range
//! assignor, which works for members of any client.

mod consumer;
mod member;
pub mod offsets;

pub use consumer::{GroupConsumer, GroupError, GroupEvent, GroupSettings};
pub use member::{Member, MemberKind, MemberTimeouts, Membership, MembershipError};

//! Limits and timeouts of the group coordinator, each with its reason.
//!
//! These limits are not configurable, because they protect the node from its clients. If a comment
//! names a Kafka setting, the value is Kafka's default.

use std::time::Duration;

use chronik_model::Limit;
use chronik_ports::report_limit;
use kafka_protocol::ResponseError;

pub(super) use crate::coordinator::limits::{RECORD, RESPONSE_SLACK};

/// A new member is removed if the response to its first JoinGroup takes longer than this, as in
/// Kafka. The session timeout applies only after that response, when the member sends heartbeats.
pub(super) const NEW_MEMBER_JOIN: Duration = Duration::from_mins(5);
/// Minimum extension of a join phase at whose end only static members remain and none has rejoined.
/// The phase is extended by their rebalance timeout, which clients choose and which may be tiny.
pub(super) const MIN_JOIN_PHASE: Duration = Duration::from_secs(1);
/// Kafka's `offset.metadata.max.bytes`, counted in UTF-16 units as Kafka does.
pub(super) const OFFSET_METADATA: usize = 4096;

/// Maximum bytes of a group id. Kafka allows 32 KiB, but no readable name is that long.
pub(super) const GROUP_ID: usize = 1024;
/// Maximum bytes of a member id or an instance id.
pub(super) const MEMBER_ID: usize = 1024;
/// A new member's id begins with its instance id or client id, cut to this many bytes.
pub(super) const CLIENT_ID_IN_MEMBER: usize = 255;
/// Maximum number of groups per partition of `__consumer_offsets`.
pub(super) const GROUPS: usize = 10_000;

/// Maximum number of assignment strategies per member.
pub(super) const PROTOCOLS: usize = 64;
/// Maximum bytes of the members' metadata per group, over all assignment strategies.
pub(super) const GROUP_METADATA: usize = 16 << 20;
/// Maximum bytes of the members' metadata and assignments per partition of `__consumer_offsets`.
pub(super) const PARTITION_METADATA: usize = 64 << 20;

const _: () = assert!(RECORD < GROUP_METADATA);
const _: () = assert!(GROUP_METADATA < PARTITION_METADATA);

/// Reports a limit that has refused a group or a member, and returns the error for the client.
pub(super) fn refuse(limit: Limit) -> ResponseError {
    report_limit(limit);
    ResponseError::GroupMaxSizeReached
}

/// Fails, and reports the limit, if `bytes` are too many for one write of a group.
pub(super) fn check_write_size(bytes: usize) -> Result<(), Limit> {
    if bytes <= RECORD {
        return Ok(());
    }
    let limit = Limit::GroupWriteBytes(RECORD);
    report_limit(limit);
    Err(limit)
}

//! Runs the groups of one partition of `__consumer_offsets` as a replicated state machine.

#[cfg(test)]
pub(super) mod tests;

use kafka_protocol::ResponseError;

use super::coordinator::Coordinator;
use super::group::{Effects, GroupResponse, RequestId};
use crate::coordinator::{CoordinatorShard, StateLog, limits};

/// The coordinator of one partition's groups.
pub(super) type GroupShard<L> = CoordinatorShard<Coordinator, L>;

impl<L: StateLog> GroupShard<L> {
    /// Runs `request`, such as an offset commit, on the consumer group coordinator. Waits until its write to the log is
    /// committed.
    ///
    /// Fails if this node is not the active coordinator, the request is rejected, or the write times out. The timeout
    /// error is retriable, because the write may still succeed.
    pub(crate) async fn write(
        &self,
        request: impl FnOnce(&mut Coordinator, RequestId, &mut Effects) + Send,
    ) -> Result<(), ResponseError> {
        match self.submit(limits::WRITE_WAIT, request).await? {
            Some(GroupResponse::Written(result)) => result,
            Some(other) => unreachable!("a write got the response {other:?}"),
            None => Err(ResponseError::CoordinatorNotAvailable),
        }
    }
}

//! FindCoordinator (10): finds the nodes that coordinate groups or transactions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use crate::consumer_groups::GroupCoordinators;
use crate::coordinator::find::{BATCHED, error_entry, response};
use crate::transactions::TransactionCoordinators;

/// The key types of a FindCoordinator request.
pub(crate) const GROUP: i8 = 0;
pub(crate) const TRANSACTION: i8 = 1;

/// Handles FindCoordinator: returns the coordinator, or an error code, for each consumer group id or transactional id.
/// A request can name several ids (KIP-699). Creates `__consumer_offsets` or `__transaction_state` if it is needed and
/// missing.
pub(crate) async fn handle(
    (groups, transactions): (&GroupCoordinators, &TransactionCoordinators),
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys = if version >= BATCHED {
        request.coordinator_keys
    } else {
        vec![request.key]
    };
    let coordinators = match request.key_type {
        GROUP => groups.hosted.find(&keys).await,
        TRANSACTION => transactions.hosted.find(&keys).await,
        _ => {
            let message = "the key type is neither a group nor a transaction";
            vec![error_entry(ResponseError::InvalidRequest, message); keys.len()]
        }
    };
    response(version, keys, coordinators)
}

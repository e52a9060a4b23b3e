//! Runs the Raft groups of one node with openraft.
//!
//! Only this module uses openraft. openraft's timers are off: `node::leadership` uses the failure
//! detector to decide when a node campaigns. A wrong decision loses no data, because openraft's own
//! rules for votes and logs still apply.

mod codec;
mod election_stats;
mod group;
mod groups;
mod network;
mod requests;
mod runtime;
mod state_machine;
mod store;
mod types;

pub(crate) use group::{
    AppliedEntry, FIRST_COMMIT_TIMEOUT, GroupDeps, GroupEvents, GroupMembership, LogLoss, Members,
    MembershipChange, RaftGroup, RecoveryState, ReplicaNodes, WriteError,
};
pub(crate) use groups::RaftGroups;
pub(crate) use requests::handle_request;
pub(crate) use state_machine::{Applier, ApplyResult, is_only_voter};

//! Decides which node leads each Raft group, and announces it to all nodes.
//!
//! 1. `detector` marks a peer as down when its connections are refused or its pings stop.
//! 2. `elections` finds groups without a valid leader. The replicas of such a group send each other
//!    their last log positions, and `campaign` decides which replica becomes a candidate, and when.
//! 3. Raft's votes elect the candidate (`node::raft`). Safety depends only on these votes.
//! 4. When the new leader has committed an entry of its term, `announcer` sends its node id and the
//!    in-sync replicas to all nodes (`gossip`).
//! 5. `leader_table` keeps the latest announcement of each group. This is the leader that clients
//!    see.
//!
//! `handover` transfers leadership away from a node that exits or whose disk is nearly full, and
//! back to preferred leaders.
//! `initializer_replacer` makes sure that new groups hold their first election.

mod announcer;
mod awaited_leaders;
mod campaign;
mod elections;
mod gossip;
mod handover;
mod initializer_replacer;
mod leader_table;
mod waiting_campaigns;

pub(crate) use announcer::Announcer;
pub(crate) use awaited_leaders::AwaitedLeaders;
pub(crate) use elections::{ElectionTriggers, run_elections};
pub(crate) use gossip::{GossipReceiver, GossipSender, LogEnds};
pub(crate) use handover::{
    hand_over, move_partitions, next_candidate, transfer_partition_leadership,
};
pub(crate) use initializer_replacer::InitializerReplacer;
pub(crate) use leader_table::{LeaderInfo, LeaderTable, Leaders};

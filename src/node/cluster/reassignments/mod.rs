//! Moves replicas to other nodes (KIP-455).
//!
//! Metadata has the target, and the leader of each partition keeps comparing it with the members of its
//! Raft group. Each step follows from these two alone, so any leader can go on from any state:
//!
//! 1. The new nodes receive the log, without a vote.
//! 2. When they have caught up, they become voters beside the old ones.
//! 3. If the leader itself is removed, it transfers its leadership to a node that stays.
//! 4. The old members leave the group.
//! 5. When the remaining ones have that entry, metadata records the end. Removed nodes delete their logs.
//!
//! docs/design/moves.md says why no step loses a record.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chronik_model::{Bug, GroupId, MemberId, MetadataOutcome, NodeId};
use chronik_platform::host::HashSet;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::changes::{proposal_error, unexpected_response};
use super::placement::extra_voter;
use super::{ApiError, Cluster};
use crate::leadership::{next_candidate, transfer_partition_leadership};
use crate::metadata::{Assignment, Command, PartitionImage};
use crate::planted_bugs::planted;
use crate::raft::{Members, MembershipChange, RaftGroup};
use crate::retry::Retry;

/// Pause before the next attempt if a step is not possible yet.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The partition accepts no records during a transfer of its leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The new replicas of a partition, in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewReplicas {
    pub partition: GroupId,
    /// `None` cancels the current move.
    pub replicas: Option<Vec<NodeId>>,
}

/// Starts moving a partition's replicas to other nodes, or cancels the move if `new.replicas` is `None` (KIP-455).
/// Returns once the change is stored in the cluster metadata, without waiting for the move.
///
/// Fails if the topic was deleted, the partition is still waiting for its first leader, there is no move to cancel,
/// or `deadline` passes.
pub(crate) async fn reassign(
    cluster: &Cluster,
    new: NewReplicas,
    deadline: Instant,
) -> Result<(), ApiError> {
    let topic = new.partition.topic;
    let partition = new.partition.partition;
    let command = match new.replicas {
        None => Command::CancelMove { topic, partition },
        Some(_) if cluster.leadership(new.partition).epoch < 0 => {
            let message = "the partition has not had a leader yet; try again";
            return Err(ApiError::new(ResponseError::LeaderNotAvailable, message));
        }
        Some(replicas) => {
            let extra_voter =
                extra_voter(&cluster.spec.node_ids(), &cluster.live_nodes(), &replicas);
            let target = Assignment {
                replicas,
                extra_voter,
            };
            Command::Move {
                topic,
                partition,
                target,
            }
        }
    };
    match cluster
        .propose(&command, deadline)
        .await
        .map_err(proposal_error)?
    {
        MetadataOutcome::Done => Ok(()),
        MetadataOutcome::NoSuchTopic => {
            let code = ResponseError::UnknownTopicOrPartition;
            Err(ApiError::new(code, "the topic was deleted"))
        }
        MetadataOutcome::NoMove => {
            let message = format!("no replica of partition {partition} is moving");
            Err(ApiError::new(
                ResponseError::NoReassignmentInProgress,
                message,
            ))
        }
        _ => Err(unexpected_response()),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Change(MembershipChange),
    TransferLeadership,
    End,
}

/// The next step of the leader `me`, whose group has these committed members.
fn next_step(partition: &PartitionImage, members: &Members, me: NodeId) -> Step {
    use MembershipChange::{AddLearners, RemoveLearners, SetVoters};
    let target = target_members(partition);
    let to_promote = &target - &members.voters;
    let missing = &to_promote - &members.learners;
    let unwanted = &members.learners - &target;
    if !to_promote.is_empty() && members.is_joint {
        // Any other change would end in the second configuration, which may lack this leader.
        Step::Change(SetVoters(members.voters.clone()))
    } else if !missing.is_empty() {
        Step::Change(AddLearners(missing))
    } else if !to_promote.is_empty() {
        Step::Change(SetVoters(&members.voters | &target))
    } else if !partition.target_assignment().replicas.contains(&me) {
        Step::TransferLeadership
    } else if members.voters != target || members.is_joint {
        Step::Change(SetVoters(target))
    } else if !unwanted.is_empty() {
        Step::Change(RemoveLearners(unwanted))
    } else {
        Step::End
    }
}

/// The target's nodes, which must catch up before the voters change or the move ends. Fails with a
/// required node that is down.
///
/// A cancellation deletes no original replica, and a move is often cancelled because a node is down. So it
/// goes on while a minority of the original voters is down. No move waits for the extra voter, which the user has not
/// named: on three nodes, it is the node whose replica is being replaced.
fn required_nodes(
    partition: &PartitionImage,
    members: &Members,
    is_up: impl Fn(NodeId) -> bool,
) -> Result<Vec<NodeId>, NodeId> {
    let (up, down): (Vec<_>, Vec<_>) = partition
        .target_assignment()
        .nodes()
        .partition(|node| is_up(*node));
    let are_voters = down
        .iter()
        .all(|node| members.voters.contains(&partition.member(*node)));
    let can_go_on = partition.is_move_cancelled() && are_voters && down.len() < up.len();
    match down
        .iter()
        .find(|node| Some(**node) != partition.extra_voter)
    {
        Some(node) if !can_go_on => Err(*node),
        _ => Ok(up),
    }
}

fn target_members(partition: &PartitionImage) -> BTreeSet<MemberId> {
    let target = partition.target_assignment();
    target.nodes().map(|node| partition.member(node)).collect()
}

fn is_settled(partition: &PartitionImage, members: &Members) -> bool {
    !partition.reassignment.is_active() && members.are_exactly(&target_members(partition))
}

/// Carries out partition reassignments (KIP-455) until the node shuts down. For each partition that this node leads, it
/// changes the Raft membership to match the replicas in the metadata. Failed steps are retried.
pub(crate) async fn run_reassignments(cluster: Cluster) {
    let moving = Arc::new(Mutex::new(HashSet::default()));
    let mut images = cluster.watch_image();
    let mut leaders = cluster.watch_leaders();
    let mut ticks = cluster.context.partition_ticks.subscribe();
    let mut is_tick = false;
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        leaders.mark_unchanged();
        let mut has_moves = false;
        for topic in image.topics.values() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                has_moves |= partition.reassignment.is_active();
                // Leaders change too often to compare the members of all groups each time.
                if is_tick || partition.reassignment.is_active() {
                    start_move(&cluster, topic.group(index), partition, &moving);
                }
            }
        }
        is_tick = tokio::select! {
            Ok(()) = images.changed() => false,
            Ok(()) = leaders.changed(), if has_moves => false,
            changed = ticks.changed() => match changed {
                Ok(()) => true,
                Err(_) => return,
            },
        };
    }
}

/// Starts a task that moves the replicas of a partition, if this node leads it and has no such
/// task yet. The steps of a group must not overlap.
fn start_move(
    cluster: &Cluster,
    id: GroupId,
    partition: &PartitionImage,
    moving: &Arc<Mutex<HashSet<GroupId>>>,
) {
    let group = cluster.groups.get(id).filter(|group| group.status().leads);
    let Some(group) = group.filter(|group| !is_settled(partition, &group.members())) else {
        return;
    };
    if !moving.lock().expect("no holder panics").insert(id) {
        return;
    }
    let cluster = cluster.clone();
    let moving = Arc::clone(moving);
    let led = Arc::clone(&group);
    group.spawn(async move {
        let has_work = || {
            cluster
                .image()
                .partition(id)
                .is_some_and(|partition| !is_settled(partition, &led.members()))
        };
        let mut retry = Retry::default();
        while led.status().leads && has_work() {
            match take_step(&cluster, &led).await {
                Ok(()) => retry.end(),
                Err(why) => retry.record_failure("move the replicas", id, why),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        moving.lock().expect("no holder panics").remove(&id);
    });
}

/// Takes the next step of a move. An error says why it is not possible yet.
async fn take_step(cluster: &Cluster, group: &Arc<RaftGroup>) -> Result<(), String> {
    // This node leads in `term` before and after it reads the newest target. So no other leader has
    // acted on a later one.
    let status = group.status();
    if !status.leads {
        return Err("this node is not the leader".into());
    }
    let term = status.term;
    cluster
        .read_barrier()
        .await
        .map_err(|_| "no majority confirms the metadata")?;
    let image = cluster.image();
    let partition = image.partition(group.id()).ok_or("the topic was deleted")?;
    let members = group
        .committed_members(term)
        .await
        .ok_or("no majority confirms the partition's set of replicas")?;
    let step = if planted(Bug::CancelledMoveLosesVoters)
        && (partition.is_move_cancelled() || !partition.reassignment.is_active())
    {
        Step::End
    } else {
        next_step(partition, &members, group.node_id())
    };
    if !matches!(
        step,
        Step::Change(MembershipChange::AddLearners(_) | MembershipChange::RemoveLearners(_))
    ) {
        let is_up = |node| {
            cluster
                .context
                .peers
                .borrow()
                .reaches(group.node_id(), node)
        };
        let mut required =
            required_nodes(partition, &members, is_up).map_err(|down| format!("{down} is down"))?;
        // Nodes that are not learners yet get no entries.
        required.retain(|node| members.contains(partition.member(*node)));
        if !group.wait_until_caught_up(&required).await {
            return Err(String::from("a replica has not caught up"));
        }
    }
    match step {
        Step::Change(change) => {
            let changed = group.change_members(&members, &change, term).await;
            changed.map_err(|error| format!("the members were not changed: {error}"))
        }
        Step::TransferLeadership => {
            leave(cluster, group, &partition.target_assignment().replicas).await
        }
        Step::End if partition.reassignment.is_active() => {
            end_move(cluster, group.id(), partition.reassignment.version).await
        }
        Step::End => Ok(()),
    }
}

/// Transfers leadership to a replica that stays. The extra voter does not count as one.
async fn leave(cluster: &Cluster, group: &Arc<RaftGroup>, target: &[NodeId]) -> Result<(), String> {
    let peers = cluster.context.peers.borrow().clone();
    let removed = group
        .voters()
        .iter()
        .filter(|node| !target.contains(node))
        .collect::<Vec<_>>();
    let to = next_candidate(group, &peers, &removed).ok_or("no new replica can lead")?;
    transfer_partition_leadership(group, to, TRANSFER_TIMEOUT).await;
    if group.status().leads {
        return Err(format!("{to} has not taken over the leadership"));
    }
    Ok(())
}

async fn end_move(cluster: &Cluster, id: GroupId, version: u64) -> Result<(), String> {
    let command = Command::EndMove {
        topic: id.topic,
        partition: id.partition,
        version,
    };
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let ended = cluster.propose(&command, deadline).await;
    ended.map_err(|code| format!("the end of the move was not stored: {code}"))?;
    tracing::info!(partition = %id, "finished the reassignment of the partition");
    Ok(())
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

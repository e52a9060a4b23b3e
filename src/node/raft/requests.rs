//! Handles the Raft messages that peers send to this node's groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use chronik_model::GroupId;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use super::codec;
use super::group::{CallGuard, RaftGroup, RecoveryState};
use super::groups::RaftGroups;
use super::types::{self, Entry, EntryData, Snapshot, TypeConfig, Vote};
use crate::link::{PeerError, PeerMethod, RequestBody};
use crate::storage::{CompactionPlan, ProducerClock, SpaceLevel, decode_log_start};

/// How long a request waits for a group that this node is about to start.
const GROUP_WAIT: Duration = Duration::from_millis(500);

/// Passes a peer's Raft request to its group and returns the encoded response. Fails if the payload is malformed, the
/// addressed replica does not run on this node, or the replica returns an error.
pub(crate) async fn handle_request(
    groups: RaftGroups,
    method: PeerMethod,
    id: GroupId,
    mut body: RequestBody,
) -> Result<Bytes, PeerError> {
    let to = match method {
        PeerMethod::Compacted | PeerMethod::ReadIndex => None,
        _ => Some(codec::take_member(&mut body.payload)?),
    };
    let group = groups
        .wait_for_group(id, to, GROUP_WAIT)
        .await
        .ok_or(PeerError::NoReplica(id))?;
    if method == PeerMethod::Snapshot {
        return install_snapshot(&group, body.payload).await;
    }
    let guard = group.begin_call().await;
    let guard = guard.ok_or(PeerError::NoReplica(id))?;
    if method == PeerMethod::Append {
        return append(&groups, &group, body).await;
    }
    handle(&group, &guard, method, body.payload).await
}

async fn append(
    groups: &RaftGroups,
    group: &RaftGroup,
    body: RequestBody,
) -> Result<Bytes, PeerError> {
    let request = codec::decode_append(body)?;
    if !accepts_backlog(groups, group) {
        check_space(group, &request)?;
    }
    group.log().wait_for_capacity().await;
    check_takes_part(group)?;
    let result = group.raft().append_entries(request).await;
    let response = codec::AppendResponse::from(result.map_err(PeerError::failed)?);
    Ok(codec::encode(&response))
}

async fn install_snapshot(group: &Arc<RaftGroup>, payload: Bytes) -> Result<Bytes, PeerError> {
    let (vote, meta, snapshot) = codec::decode_snapshot(payload)?;
    check_takes_part(group)?;
    let snapshot = Snapshot { meta, snapshot };
    let response = group.install_in_task(vote, snapshot).await;
    Ok(codec::encode(&response.map_err(PeerError::failed)?))
}

async fn handle(
    group: &RaftGroup,
    guard: &CallGuard<'_>,
    method: PeerMethod,
    payload: Bytes,
) -> Result<Bytes, PeerError> {
    let raft = group.raft();
    match method {
        PeerMethod::PreVote => Ok(group.handle_pre_vote(payload)?),
        PeerMethod::Vote => {
            let request: VoteRequest<TypeConfig> = codec::decode(payload)?;
            let last = request.last_log_id.as_ref().map(types::position);
            let response = if group.may_vote_for(request.vote.leader_id.term, last) {
                group.vote(request).await.map_err(PeerError::failed)?
            } else {
                vote_denied(group, &request.vote)
            };
            Ok(codec::encode(&response))
        }
        PeerMethod::Transfer => {
            let request = codec::decode(payload)?;
            if group.recovery_state() != RecoveryState::Complete {
                return Err(PeerError::Recovering(group.id()));
            }
            let handled = raft.handle_transfer_leader(request).await;
            handled
                .map_err(PeerError::failed)?
                .map_err(PeerError::failed)?;
            Ok(codec::encode(&()))
        }
        PeerMethod::Compacted => Ok(group.handle_compacted_request(payload).await?),
        PeerMethod::ReadIndex => {
            let index = group.read_index_locked(guard).await;
            Ok(codec::encode(&index.map_err(PeerError::failed)?))
        }
        _ => Err(PeerError::malformed("not a request to a replica")),
    }
}

/// If all disks are full, no leader accepts new records. Followers still take those that were in flight: no later entry
/// can be committed without them, so a new leader would serve no reads, and no records could be deleted.
fn accepts_backlog(groups: &RaftGroups, group: &RaftGroup) -> bool {
    groups.no_peer_can_lead.load(Ordering::Relaxed) && !group.log().is_reserve_half_used()
}

/// Rejects records if only the reserved disk space is left. The reserve is for votes, metadata, the
/// first entry of a term, clock entries, and new log starts and compaction plans, which free space.
fn check_space(
    group: &RaftGroup,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), PeerError> {
    let is_record = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(EntryData { bytes }) => {
            decode_log_start(bytes).is_none()
                && ProducerClock::decode(bytes).is_none()
                && CompactionPlan::decode(bytes).is_none()
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => false,
    };
    let full = group.log().space() == SpaceLevel::Reserve && !group.id().is_metadata();
    if full && request.entries.iter().any(is_record) {
        return Err(PeerError::DiskFull(group.id()));
    }
    Ok(())
}

/// Returns an error while the replica may not acknowledge entries.
fn check_takes_part(group: &RaftGroup) -> Result<(), PeerError> {
    match group.recovery_state() {
        RecoveryState::Complete | RecoveryState::CatchesUp { .. } => Ok(()),
        RecoveryState::Empty | RecoveryState::Damaged => Err(PeerError::Recovering(group.id())),
    }
}

/// The response of a replica that may not vote: no vote granted.
fn vote_denied(group: &RaftGroup, requested: &Vote) -> VoteResponse<TypeConfig> {
    let own = group.log().state().vote.map(types::to_raft_vote);
    VoteResponse::new(
        own.unwrap_or_else(|| Vote::new(requested.leader_id.term.saturating_sub(1), 0)),
        None,
        false,
    )
}

//! The state machine of a group, driven by openraft.
//!
//! It tracks the applied position and the membership, passes entries to the group's [`Applier`],
//! and stores the state whenever a segment is sealed.

use std::future::ready;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_model::{MemberId, MetadataOutcome, NodeId};
use chronik_platform::host::thread;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};

use super::codec::{malformed, put_bytes, take_bytes};
use super::store::write_and_sync;
use super::types::{self, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::planted_bugs;
use crate::storage::{GroupLog, LogPosition, SavedVote, StoredMembers};

/// The result of applying an entry, for its proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyResult {
    /// The entry was a leader's no-op, a membership change or a new log start.
    Nothing,
    /// The offset of the entry's first record.
    BaseOffset(i64),
    Metadata(MetadataOutcome),
}

/// Applies committed entries to a group's state. Calls come in log order.
pub(crate) trait Applier: Send + Sync + 'static {
    /// Applies the first entry of a leader's term. From now on that leader may serve clients.
    fn on_leader_noop(&mut self, at: LogPosition);
    fn data(&mut self, at: LogPosition, data: &Bytes) -> ApplyResult;
    /// The state after the last applied entry.
    fn state(&self) -> Bytes;
    /// Replaces the state by a stored one, or by one that the leader has sent.
    fn restore(&mut self, at: LogPosition, state: Bytes) -> io::Result<()>;
    /// The record offset at which the log continues after `state`; 0 for a log without offsets.
    fn next_offset(&self, state: &Bytes) -> io::Result<i64>;
}

/// The position up to which retention will purge the log. The next snapshot is taken there.
pub(super) type NextSnapshotPosition = Arc<Mutex<Option<LogPosition>>>;

pub(crate) struct GroupStateMachine {
    log: GroupLog,
    applier: Box<dyn Applier>,
    applied: Option<LogId>,
    membership: StoredMembership,
    next_snapshot: NextSnapshotPosition,
}

impl GroupStateMachine {
    /// Creates a Raft group's state machine, and restores it from the newest snapshot of `log`, if any. Fails if that
    /// snapshot cannot be read or decoded.
    ///
    /// `applier` executes the committed entries. Log retention uses `next_snapshot` to request a snapshot before it
    /// deletes entries.
    pub(crate) fn open(
        log: GroupLog,
        applier: Box<dyn Applier>,
        next_snapshot: NextSnapshotPosition,
    ) -> io::Result<Self> {
        let membership = StoredMembership::default();
        let mut machine = Self {
            log,
            applier,
            applied: None,
            membership,
            next_snapshot,
        };
        if let Some((at, bytes)) = machine.log.newest_snapshot()? {
            let (meta, state) = unpack(bytes)?;
            machine.restore(at, meta, state)?;
        }
        Ok(machine)
    }

    fn restore(&mut self, at: LogPosition, meta: SnapshotMeta, state: Bytes) -> io::Result<()> {
        assert!(
            self.applied
                .as_ref()
                .is_none_or(|applied| applied.index() <= at.index),
            "{}: a snapshot undoes no entry, but {at:?} replaces {:?}",
            self.log.id(),
            self.applied
        );
        self.applier.restore(at, state)?;
        self.applied = Some(types::log_id(at));
        self.membership = meta.last_membership;
        Ok(())
    }

    async fn apply_one(&mut self, entry: &types::Entry) -> io::Result<ApplyResult> {
        let at = types::position(&entry.log_id);
        if let Some(before) = self.applied.as_ref().map(types::position) {
            assert!(
                at.index > before.index && at.term >= before.term,
                "{}: entries are applied once and in order, but {at:?} follows {before:?}",
                self.log.id()
            );
        }
        let result = match &entry.payload {
            EntryPayload::Blank => {
                self.applier.on_leader_noop(at);
                ApplyResult::Nothing
            }
            EntryPayload::Normal(types::EntryData { bytes: data }) => self.applier.data(at, data),
            EntryPayload::Membership(voters) => {
                self.membership = StoredMembership::new(Some(entry.log_id), voters.clone());
                ApplyResult::Nothing
            }
        };
        self.applied = Some(entry.log_id);
        if self.log.ends_sealed_segment(at.index) {
            let state = pack(&self.meta(), &self.applier.state());
            self.save(at, state).await?;
        }
        Ok(result)
    }

    /// Stores a state durably. This happens on another thread, because the node's async thread must
    /// not wait for a disk.
    async fn save(&self, at: LogPosition, state: Bytes) -> io::Result<()> {
        let log = self.log.clone();
        let saved = thread::spawn_blocking(move || log.save_snapshot(at, &state)).await;
        saved.map_err(io::Error::other)?
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }
}

impl RaftStateMachine<TypeConfig> for GroupStateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = GroupSnapshotBuilder;

    fn applied_state(
        &mut self,
    ) -> impl Future<Output = io::Result<(Option<LogId>, StoredMembership)>> {
        ready(Ok((self.applied, self.membership.clone())))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut is_first = true;
        while let Some((entry, responder)) = entries.try_next().await? {
            match (&responder, &entry.payload) {
                (Some(_), _) if is_first => planted_bugs::maybe_delay_acks().await,
                (None, EntryPayload::Normal(types::EntryData { bytes: data })) => {
                    planted_bugs::delay_apply(data).await;
                }
                _ => {}
            }
            is_first = false;
            let result = self.apply_one(&entry).await?;
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<GroupSnapshotBuilder> {
        Some(self.get_snapshot_builder().await)
    }

    fn get_snapshot_builder(&mut self) -> impl Future<Output = GroupSnapshotBuilder> {
        let at = *self.next_snapshot.lock().expect("no holder panics");
        ready(GroupSnapshotBuilder {
            log: self.log.clone(),
            at,
        })
    }

    /// Stores the received state before it empties the log. If the process is killed in between,
    /// the next start continues with the old log.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let at = meta
            .last_log_id
            .as_ref()
            .map(types::position)
            .ok_or_else(|| malformed("a snapshot without a log position"))?;
        self.save(at, pack(meta, &data)).await?;
        let next_offset = self.applier.next_offset(&data)?;
        write_and_sync(|done| self.log.reset(at, next_offset, done)).await?;
        self.restore(at, meta.clone(), data)
    }

    /// openraft postpones a purge while a follower reads these entries, but sends the others the snapshot at once.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let requested = *self.next_snapshot.lock().expect("no holder panics");
        match self.log.state().purged.max(requested) {
            Some(at) => snapshot_from(&self.log, at).await,
            None => Ok(None),
        }
    }
}

/// Returns the snapshot that openraft needs before a purge. It is the state that was stored at the
/// end of the last segment to purge.
pub(crate) struct GroupSnapshotBuilder {
    log: GroupLog,
    at: Option<LogPosition>,
}

impl RaftSnapshotBuilder<TypeConfig> for GroupSnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let at = self
            .at
            .ok_or_else(|| malformed("a snapshot that retention did not request"))?;
        snapshot_from(&self.log, at)
            .await?
            .ok_or_else(|| malformed("no state is stored at the end of the sealed segment"))
    }
}

/// The snapshot at `at` or at a later position. It is later if the state at `at` is damaged, or if
/// the leader has sent a snapshot in the meantime.
async fn snapshot_from(log: &GroupLog, at: LogPosition) -> io::Result<Option<Snapshot>> {
    let log = log.clone();
    let found = thread::spawn_blocking(move || log.snapshot_from(at)).await??;
    let Some((_, bytes)) = found else {
        return Ok(None);
    };
    let (meta, snapshot) = unpack(bytes)?;
    Ok(Some(Snapshot { meta, snapshot }))
}

/// Whether the replica on `node` is the only voter in its saved Raft `membership`.
///
/// A sole voter votes for itself, so the replica's saved `vote` must name that voter too. Comparing node ids is not
/// enough: after a partition has moved away and back, `membership` may still list the node's former replica.
pub(crate) fn is_only_voter(node: NodeId, vote: SavedVote, membership: StoredMembers) -> bool {
    let voters = match membership {
        StoredMembers::Entry(entry) => types::decode_voters(&entry),
        StoredMembers::Snapshot(bytes) => unpack(bytes)
            .ok()
            .map(|(meta, _)| meta.last_membership.membership().clone()),
    };
    MemberId(vote.voted_for).node() == node
        && voters.is_some_and(|voters| voters.voter_ids().eq([vote.voted_for]))
}

/// Encodes a state for the disk: the log id of its last entry, the membership (its log id and the
/// voters), and the applier's state. All values are big-endian.
fn pack(meta: &SnapshotMeta, state: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(128 + state.len());
    put_log_id(&mut out, meta.last_log_id);
    put_log_id(&mut out, *meta.last_membership.log_id());
    let voters = types::encode_voters(meta.last_membership.membership());
    put_bytes(&mut out, &voters);
    put_bytes(&mut out, state);
    out.freeze()
}

fn unpack(mut bytes: Bytes) -> io::Result<(SnapshotMeta, Bytes)> {
    let last_log_id = take_log_id(&mut bytes)?;
    let membership_at = take_log_id(&mut bytes)?;
    let voters = types::decode_voters(&take_bytes(&mut bytes)?);
    let voters = voters.ok_or_else(|| malformed("an unreadable membership"))?;
    let meta = SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::new(membership_at, voters),
    };
    Ok((meta, take_bytes(&mut bytes)?))
}

fn put_log_id(out: &mut BytesMut, id: Option<LogId>) {
    out.put_u8(u8::from(id.is_some()));
    if let Some(at) = id.as_ref().map(types::position) {
        out.put_u64(at.term);
        out.put_u64(at.index);
    }
}

fn take_log_id(from: &mut Bytes) -> io::Result<Option<LogId>> {
    match from.try_get_u8()? {
        0 => Ok(None),
        1 => {
            let term = from.try_get_u64()?;
            let index = from.try_get_u64()?;
            Ok(Some(types::log_id(LogPosition { term, index })))
        }
        _ => Err(malformed("a flag that is neither 0 nor 1")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raft_snapshot_is_encoded_in_a_fixed_byte_layout() {
        let meta = SnapshotMeta {
            last_log_id: Some(types::log_id(LogPosition { term: 3, index: 9 })),
            last_membership: StoredMembership::new(
                None,
                types::Voters::new_with_defaults(vec![[5].into()], []),
            ),
        };
        let mut expected = vec![1];
        expected.extend([3_u64, 9].map(u64::to_be_bytes).concat());
        expected.push(0);
        expected.extend(24_u32.to_be_bytes());
        // One config with one voter: node 5.
        expected.extend([1_u64, 1, 5].map(u64::to_be_bytes).concat());
        expected.extend(2_u32.to_be_bytes());
        expected.extend(b"st");
        let packed = pack(&meta, b"st");
        assert_eq!(packed, expected);
        let unpacked = unpack(packed).unwrap();
        assert_eq!(unpacked, (meta, Bytes::from_static(b"st")));
    }

    #[test]
    fn a_node_detects_from_stored_raft_state_whether_it_is_the_only_voter() {
        let is_only = |node, voted_for| {
            let voters = types::Voters::new_with_defaults(vec![[1].into()], [2]);
            let vote = SavedVote {
                term: 1,
                voted_for,
                committed: true,
            };
            is_only_voter(
                NodeId(node),
                vote,
                StoredMembers::Entry(types::encode_voters(&voters)),
            )
        };
        assert_eq!(
            [is_only(1, 1), is_only(2, 1), is_only(1, 2)],
            [true, false, false]
        );
    }
}

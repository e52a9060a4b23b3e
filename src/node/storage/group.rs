//! The log of one Raft group, as its callers see it: with all changes, even those not on disk yet.
//!
//! A change updates the log's state in memory and queues its records for the write-ahead log, all
//! under the group's lock. So the records are written in the order of the changes. No call waits
//! for the disk while it holds the lock, except that a truncation may read one index row.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::time::Instant;

use super::compacted::{CompactedSegments, CompactionPlan};
use super::index_row::IndexRow;
use super::queue::{Urgency, WriteOp};
use super::record::{EntryKind, LogChange, StoredEntry, WalRecord};
use super::snapshots::SnapshotFiles;
use super::tail::Tail;
use super::view::LogView;
use super::{
    GroupId, GroupLog, GroupState, LogEntry, LogKind, LogPosition, Lost, OnSynced, SavedVote,
    SpaceLevel, Storage, StorageContext, rejected,
};
use crate::planted_bugs;

/// The part of a log that all its [`GroupLog`] handles share with the storage's threads.
pub(crate) struct LogInner {
    pub id: GroupId,
    /// Path relative to the storage directory.
    pub directory: String,
    pub snapshots: SnapshotFiles,
    visible: Mutex<VisibleLog>,
}

pub(crate) struct VisibleLog {
    pub id: GroupId,
    pub view: LogView,
    pub tail: Tail,
    /// Clients have deleted the records before this offset.
    pub deleted_before: i64,
    /// Followers no longer need the entries before this offset, because they are compacted.
    pub released_before: i64,
    pub plan: CompactionPlan,
    /// When retention first saw each segment without timestamps, by its end offset.
    pub first_seen: BTreeMap<i64, i64>,
    /// When another replica last copied a part of the compacted segments.
    pub copied_at: Option<Instant>,
    /// Segments that were copied from the leader, for the next reset.
    pub staged: Option<CompactedSegments>,
    /// Changes when entries are removed. A reader that notices a change starts again.
    pub generation: u64,
    /// How often a snapshot from the leader has replaced the log.
    pub resets: u64,
    group_seq: u64,
    commit_unrecorded: bool,
    repair_recorded: bool,
    removed: bool,
}

/// The directory of a Raft group's log, relative to the storage directory.
pub(super) fn directory(id: GroupId) -> String {
    format!("groups/{id}")
}

impl GroupLog {
    /// Opens or creates a group's log. Fails if it has entries of another kind, or if it cannot be created.
    pub(crate) fn open(storage: &Storage, id: GroupId, kind: LogKind) -> io::Result<Self> {
        // Locked until the first record is queued, so that the log cannot be removed before that.
        let mut groups = storage.shared().groups();
        let snapshots = || SnapshotFiles::new(&storage.shared().disk, id);
        let new = || Arc::new(LogInner::new(id, LogView::default(), 0, snapshots()));
        let log = Self {
            storage: storage.clone(),
            inner: groups.entry(id).or_insert_with(new).clone(),
        };
        let mut visible = log.inner.lock();
        match visible.view.kind {
            Some(known) if known == kind => {}
            Some(known) if visible.view.last.is_some() => {
                let what = format!("{id}: the log has the kind {known:?}, not {kind:?}");
                return Err(rejected(what));
            }
            _ => {
                visible.view.kind = Some(kind);
                let op = log.build_write_op(&mut visible, vec![LogChange::Create(kind)], None);
                storage.shared().queue.push(op, Urgency::Later)?;
            }
        }
        drop(visible);
        Ok(log)
    }

    /// Removes a group's log, which then rejects changes. Fails if the storage has stopped.
    pub(crate) fn remove(storage: &Storage, id: GroupId) -> io::Result<()> {
        let mut groups = storage.shared().groups();
        let Some(inner) = groups.remove(&id) else {
            return Ok(());
        };
        let storage = storage.clone();
        let log = Self { storage, inner };
        let mut visible = log.lock()?;
        visible.removed = true;
        visible.generation += 1;
        let mut op = log.build_write_op(&mut visible, vec![LogChange::Remove], None);
        op.obsolete_files = log.inner.snapshots.drop_before(u64::MAX);
        log.shared().queue.push(op, Urgency::Now)
    }

    /// The state that all logs of the storage share, such as the disk and the write queue.
    pub(crate) fn shared(&self) -> &StorageContext {
        self.storage.shared()
    }

    /// Locks the log for a change. Fails if it was removed.
    pub(crate) fn lock(&self) -> io::Result<MutexGuard<'_, VisibleLog>> {
        let visible = self.inner.lock();
        if visible.removed {
            let what = format!("{} was removed", self.inner.id);
            return Err(io::Error::new(io::ErrorKind::NotFound, what));
        }
        Ok(visible)
    }

    pub(crate) fn id(&self) -> GroupId {
        self.inner.id
    }

    /// The log's Raft state: its vote, its last, purged and committed positions, and whether it may lack entries.
    pub(crate) fn state(&self) -> GroupState {
        let view = &self.inner.lock().view;
        GroupState {
            vote: view.vote,
            last: view.last,
            purged: view.purged,
            committed: view.committed,
            lost: view.lost,
        }
    }

    /// Which writes the remaining disk space still allows.
    pub(crate) fn space(&self) -> SpaceLevel {
        self.storage.space_level()
    }

    /// Whether a full disk has taken half of the reserve file. The other half is kept for deletions.
    pub(crate) fn is_reserve_half_used(&self) -> bool {
        self.shared().disk.capacity.reserve.is_half_used()
    }

    /// Waits until the storage's write queue has room for an append. Also returns if the storage has stopped.
    pub(crate) async fn wait_for_capacity(&self) {
        self.shared().queue.wait_for_capacity().await;
    }

    /// Appends Raft entries, which must continue the log without a gap. Calls `on_synced` once they are synced. On an
    /// error, nothing is appended and `on_synced` is not called.
    ///
    /// Sets the base offset and leader epoch (the entry's term) of each Kafka record batch in the entries. Fails with
    /// `InvalidData` if the leader has already set different values, because the two logs have then diverged.
    ///
    /// Fails with `StorageFull` if the write queue is full, so await [`GroupLog::wait_for_capacity`] first.
    pub(crate) fn append(&self, entries: Vec<LogEntry>, on_synced: OnSynced) -> io::Result<()> {
        let shared = self.shared();
        shared.queue.check_capacity()?;
        let mut visible = self.lock()?;
        let entries = visible.prepare(entries)?;
        let mut op = self.build_write_op(&mut visible, Vec::new(), Some(on_synced));
        for entry in entries {
            op.records.push(visible.append(shared, entry)?);
        }
        if visible.is_repaired() {
            visible.repair_recorded = true;
            op.records.push(visible.record(LogChange::Repaired));
        }
        let urgency = if planted_bugs::skips_disk_write() {
            Urgency::Later
        } else {
            Urgency::Now
        };
        shared.queue.push(op, urgency)
    }

    /// Saves a vote. It is durable when `on_synced` is called. Fails if the log was removed or the storage has stopped.
    pub(crate) fn save_vote(&self, vote: SavedVote, on_synced: OnSynced) -> io::Result<()> {
        let mut visible = self.lock()?;
        visible.view.vote = Some(vote);
        let op = self.build_write_op(&mut visible, vec![LogChange::Vote(vote)], Some(on_synced));
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Records that this replica may have lost entries up to `end`, for example through disk damage. The log counts as
    /// incomplete until it reaches `end` again. If `end` is `None` or already reached, marks the log as complete.
    ///
    /// Calls `on_synced` once the change is durable. Fails if the log was removed or the storage has stopped.
    pub(crate) fn record_possible_loss(
        &self,
        end: Option<LogPosition>,
        on_synced: OnSynced,
    ) -> io::Result<()> {
        let mut visible = self.lock()?;
        let change = match end {
            Some(end) if visible.view.last < Some(end) => LogChange::Lost(Lost::UpTo(end)),
            // `view.lost` is cleared later, when the `Repaired` record is durable.
            _ => LogChange::Repaired,
        };
        visible.repair_recorded = change == LogChange::Repaired;
        if !visible.repair_recorded {
            visible.apply_change(&change)?;
        }
        let op = self.build_write_op(&mut visible, vec![change], Some(on_synced));
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Stores the position of the last committed Raft entry. It reaches the disk with the log's next change or the next
    /// checkpoint. Fails if the storage has stopped.
    pub(crate) fn save_committed(&self, committed: Option<LogPosition>) -> io::Result<()> {
        let mut visible = self.inner.lock();
        visible.commit_unrecorded |= visible.view.committed != committed;
        visible.view.committed = committed;
        drop(visible);
        self.shared().queue.check_open()
    }

    /// Removes all entries after `last`, or all entries if it is `None`. Adjusts the next offset and the
    /// leader epochs. Fails if that would remove a committed entry.
    pub(crate) fn truncate_after(&self, last: Option<LogPosition>) -> io::Result<()> {
        let mut visible = self.lock()?;
        let last = last.max(visible.view.purged);
        let index = |at: Option<LogPosition>| at.map(|at| at.index);
        if index(visible.view.last) <= index(last) {
            return Ok(());
        }
        if index(visible.view.committed) > index(last) {
            let what = format!("{}: cannot truncate committed entries", self.inner.id);
            return Err(rejected(what));
        }
        let (next_offset, segment_bytes) = self.end_at(&visible, last)?;
        let change = LogChange::Truncate {
            last,
            next_offset,
            segment_bytes,
        };
        visible.apply_change(&change)?;
        visible.tail.truncate(index(last));
        let op = self.build_write_op(&mut visible, vec![change], None);
        self.shared().queue.push(op, Urgency::Now)
    }

    /// The offset after the entry `last`, and the position after it in its segment.
    fn end_at(&self, visible: &VisibleLog, last: Option<LogPosition>) -> io::Result<(i64, u64)> {
        let Some(last) = last else {
            return Ok((0, 0));
        };
        let Some(segment) = visible.view.segment_of(last.index) else {
            return Ok((visible.view.log_start, 0));
        };
        // A purge ends at the end of a segment, so it always returns here. Only a truncation may
        // have to read a file.
        if segment.last == last {
            return Ok((segment.end_offset, segment.bytes));
        }
        let LogInner { id, directory, .. } = &*self.inner;
        let row = match visible.tail.get(last.index) {
            Some(entry) => entry.row,
            None => self
                .shared()
                .file_cache
                .read_rows(*id, directory, segment, last.index, 1)?[0],
        };
        if row.at != last {
            let what = format!("{id}: entry {} has term {}", last.index, row.at.term);
            return Err(rejected(what));
        }
        Ok((row.end_offset(), row.end_position()))
    }

    /// Removes the entries up to and including `position`, and moves the log start to the first remaining offset.
    /// Readers stop seeing the entries at once, but their disk space is freed later. Fails if `position` is past the
    /// end of the log.
    pub(crate) fn purge(&self, position: LogPosition) -> io::Result<()> {
        let mut visible = self.lock()?;
        if visible.view.purged >= Some(position) {
            return Ok(());
        }
        if visible.view.last < Some(position) {
            let what = format!("{}: cannot purge past the end of the log", self.inner.id);
            return Err(rejected(what));
        }
        let (log_start, _) = self.end_at(&visible, Some(position))?;
        let change = LogChange::Purge {
            upto: position,
            log_start,
        };
        visible.apply_change(&change)?;
        let mut op = self.build_write_op(&mut visible, vec![change], None);
        op.obsolete_files = self.inner.snapshots.drop_before(position.index);
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Removes all entries, because the leader's snapshot at `snapshot_position` replaces them. The next entry starts
    /// at the Kafka offset `next_offset`. Also installs any compacted segments that were copied from the leader
    /// ([`GroupLog::stage_copy`]). Fails if the log was removed or the storage has stopped.
    pub(crate) fn reset(
        &self,
        snapshot_position: LogPosition,
        next_offset: i64,
        on_synced: OnSynced,
    ) -> io::Result<()> {
        let mut visible = self.lock()?;
        let mut changes = vec![LogChange::Reset {
            at: snapshot_position,
            next_offset,
        }];
        changes.extend(
            visible
                .staged
                .take()
                .into_iter()
                .flat_map(CompactedSegments::into_changes),
        );
        for change in &changes {
            visible.apply_change(change)?;
        }
        visible.tail.truncate(None);
        visible.resets += 1;
        if visible.is_repaired() {
            visible.repair_recorded = true;
            changes.push(LogChange::Repaired);
        }
        let mut op = self.build_write_op(&mut visible, changes, Some(on_synced));
        op.obsolete_files = self.inner.snapshots.forget_all_except(snapshot_position);
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Whether the log entry at `index` is the last one of a segment that takes no more appends. If so, the caller
    /// should store a Raft snapshot, because retention can only delete a segment that a snapshot covers.
    pub(crate) fn ends_sealed_segment(&self, index: u64) -> bool {
        let segment_bytes = self.shared().segment_bytes;
        self.inner
            .lock()
            .view
            .ends_sealed_segment(index, segment_bytes)
    }

    /// Durably stores `state` as the snapshot of the log up to and including `last_entry`. Fails if a file cannot be
    /// written or synced.
    pub(crate) fn save_snapshot(&self, last_entry: LogPosition, state: &[u8]) -> io::Result<()> {
        self.inner.snapshots.save(last_entry, state)
    }

    /// The newest snapshot's position and state. After a restart, the entries after it are applied again. `None` if
    /// there is no snapshot. Fails if it is damaged or cannot be read.
    pub(crate) fn newest_snapshot(&self) -> io::Result<Option<(LogPosition, Bytes)>> {
        self.inner.snapshots.newest()
    }

    /// Position and state of the first snapshot at or after `min_position`, if any. Fails if it is damaged or
    /// unreadable.
    pub(crate) fn snapshot_from(
        &self,
        min_position: LogPosition,
    ) -> io::Result<Option<(LogPosition, Bytes)>> {
        self.inner.snapshots.read_first_from(min_position)
    }

    /// Builds the operation that writes `changes` to the write-ahead log. It also writes the Raft commit position in
    /// `log_state`, if that is not saved yet. `on_synced` is called once the write is durable.
    pub(crate) fn build_write_op(
        &self,
        log_state: &mut VisibleLog,
        changes: Vec<LogChange>,
        on_synced: Option<OnSynced>,
    ) -> WriteOp {
        let commit = std::mem::take(&mut log_state.commit_unrecorded);
        // No commit record may follow the removal of a log, because it would create the log again.
        let commit =
            (commit && !log_state.removed).then_some(LogChange::Commit(log_state.view.committed));
        let all = changes.into_iter().chain(commit);
        WriteOp {
            group: self.inner.clone(),
            records: all.map(|change| log_state.record(change)).collect(),
            done: on_synced,
            obsolete_files: Vec::new(),
        }
    }
}

impl LogInner {
    pub(crate) fn new(
        id: GroupId,
        view: LogView,
        group_seq: u64,
        snapshots: SnapshotFiles,
    ) -> Self {
        Self {
            id,
            directory: directory(id),
            snapshots,
            visible: Mutex::new(VisibleLog {
                id,
                view,
                tail: Tail::default(),
                deleted_before: 0,
                released_before: 0,
                plan: CompactionPlan::default(),
                first_seen: BTreeMap::new(),
                copied_at: None,
                staged: None,
                generation: 0,
                resets: 0,
                group_seq,
                commit_unrecorded: false,
                repair_recorded: false,
                removed: false,
            }),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, VisibleLog> {
        self.visible
            .lock()
            .expect("no thread panics while it holds a log")
    }

    /// Returns the Raft commit position to store in a checkpoint. Returns `None` if nothing is committed, or if the
    /// segment files lag behind the WAL. Lagging files may hold an outdated entry at that position.
    ///
    /// `flushed_seq` is the sequence number of this log's last WAL record that reached the segment files.
    pub(crate) fn commit_for_checkpoint(&self, flushed_seq: u64) -> Option<LogPosition> {
        let visible = self.lock();
        (visible.view.committed).filter(|_| visible.group_seq == flushed_seq)
    }
}

impl VisibleLog {
    fn record(&mut self, change: LogChange) -> WalRecord {
        self.group_seq += 1;
        WalRecord {
            group: self.id,
            group_seq: self.group_seq,
            change,
        }
    }

    /// Applies a change that may remove entries, and restarts running reads. Fails if the change is invalid.
    pub(crate) fn apply_change(&mut self, change: &LogChange) -> io::Result<()> {
        self.generation += 1;
        self.view.apply(change).map(drop).map_err(rejected)
    }

    fn is_repaired(&self) -> bool {
        let reached = |lost| matches!(lost, Lost::UpTo(end) if self.view.last >= Some(end));
        !self.repair_recorded && self.view.lost.is_some_and(reached)
    }

    /// Appends an entry to the log's state in memory.
    fn append(&mut self, shared: &StorageContext, mut entry: StoredEntry) -> io::Result<WalRecord> {
        let opens = self.view.opens_segment(shared.segment_bytes);
        entry.opens = opens.then(|| shared.next_segment_number());
        if !opens && self.empties_open_segment(&entry, shared.segment_bytes) {
            entry.kind = EntryKind::Seal;
        }
        let position = self.view.append(&entry).map_err(rejected)?;
        let row = IndexRow::new(&entry, position, 0, false);
        let payload = entry.payload.clone();
        let record = self.record(LogChange::Append(entry));
        self.tail.push(row, payload, record.group_seq);
        Ok(record)
    }
}

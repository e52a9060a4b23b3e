//! The log of one Raft group, as its callers see it: with all changes, even those not on disk yet.
//!
//! A change updates the log's state in memory and queues its records for the write-ahead log, all
//! under the group's lock. So the records are written in the order of the changes. No call waits
//! for the disk while it holds the lock, except that a truncation may read one index row.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use bytes::Bytes;

use super::batches::{self, PatchedPayload};
use super::compacted::{CompactedSegments, CompactionPlan};
use super::index_row::IndexRow;
use super::queue::{Urgency, WriteOp};
use super::record::{EntryKind, LogChange, StoredEntry, WalRecord};
use super::snapshots::SnapshotFiles;
use super::tail::Tail;
use super::view::LogView;
use super::{
    GroupId, GroupLog, GroupState, LogEntry, LogKind, LogPosition, Lost, OnSynced, Payload,
    SavedVote, SpaceLevel, Storage, StorageContext, decode_clock, decode_log_start, rejected,
};
use crate::node::planted_bugs;

/// The part of a log that all its [`GroupLog`] handles share with the storage's threads.
pub struct LogInner {
    pub id: GroupId,
    /// Path relative to the storage directory.
    pub directory: String,
    pub snapshots: SnapshotFiles,
    visible: Mutex<VisibleLog>,
}

pub struct VisibleLog {
    id: GroupId,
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
pub fn directory(id: GroupId) -> String {
    format!("groups/{id}")
}

impl GroupLog {
    /// Opens or creates a group's log. Fails if it has entries of another kind, or if it cannot be created.
    pub fn open(storage: &Storage, id: GroupId, kind: LogKind) -> io::Result<Self> {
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
                let op = log.op(&mut visible, vec![LogChange::Create(kind)], None);
                storage.shared().queue.push(op, Urgency::Later)?;
            }
        }
        drop(visible);
        Ok(log)
    }

    /// Removes a group's log, which then rejects changes. Fails if the storage has stopped.
    pub fn remove(storage: &Storage, id: GroupId) -> io::Result<()> {
        let mut groups = storage.shared().groups();
        let Some(inner) = groups.remove(&id) else {
            return Ok(());
        };
        let storage = storage.clone();
        let log = Self { storage, inner };
        let mut visible = log.lock()?;
        visible.removed = true;
        visible.generation += 1;
        let mut op = log.op(&mut visible, vec![LogChange::Remove], None);
        op.obsolete_files = log.inner.snapshots.drop_before(u64::MAX);
        log.shared().queue.push(op, Urgency::Now)
    }

    /// The state that all logs of the storage share, such as the disk and the write queue.
    pub fn shared(&self) -> &StorageContext {
        self.storage.shared()
    }

    /// Locks the log for a change. Fails if it was removed.
    pub fn lock(&self) -> io::Result<MutexGuard<'_, VisibleLog>> {
        let visible = self.inner.lock();
        if visible.removed {
            let what = format!("{} was removed", self.inner.id);
            return Err(io::Error::new(io::ErrorKind::NotFound, what));
        }
        Ok(visible)
    }

    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// The log's Raft state: its vote, its last, purged and committed positions, and whether it may lack entries.
    pub fn state(&self) -> GroupState {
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
    pub fn space(&self) -> SpaceLevel {
        self.storage.space()
    }

    /// Waits until the storage's write queue has room for an append. Also returns if the storage has stopped.
    pub async fn wait_for_capacity(&self) {
        self.shared().queue.wait_for_capacity().await;
    }

    /// Appends Raft entries, which must continue the log without a gap. Calls `done` once they are synced. On an error,
    /// nothing is appended and `done` is not called.
    ///
    /// Sets the base offset and leader epoch (the entry's term) of each Kafka record batch in the entries. Fails with
    /// `InvalidData` if the leader has already set different values, because the two logs have then diverged.
    ///
    /// Fails with `StorageFull` if the write queue is full, so await [`GroupLog::wait_for_capacity`] first.
    pub fn append(&self, entries: Vec<LogEntry>, done: OnSynced) -> io::Result<()> {
        let shared = self.shared();
        shared.queue.check_capacity()?;
        let mut visible = self.lock()?;
        let entries = visible.prepare(entries)?;
        let mut op = self.op(&mut visible, Vec::new(), Some(done));
        for entry in entries {
            op.records.push(visible.append(shared, entry)?);
        }
        if visible.is_repaired() {
            visible.repair_recorded = true;
            op.records.push(visible.record(LogChange::Repaired));
        }
        let urgency = if planted_bugs::leaves_in_memory() {
            Urgency::Later
        } else {
            Urgency::Now
        };
        shared.queue.push(op, urgency)
    }

    /// Saves a vote. It is durable when `done` is called. Fails if the log was removed or the storage has stopped.
    pub fn save_vote(&self, vote: SavedVote, done: OnSynced) -> io::Result<()> {
        let mut visible = self.lock()?;
        visible.view.vote = Some(vote);
        let op = self.op(&mut visible, vec![LogChange::Vote(vote)], Some(done));
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Records that this replica may have lost entries up to `end`, for example through disk damage. The log counts as
    /// incomplete until it reaches `end` again. If `end` is `None` or already reached, marks the log as complete.
    ///
    /// Calls `done` once the change is durable. Fails if the log was removed or the storage has stopped.
    pub fn lost_up_to(&self, end: Option<LogPosition>, done: OnSynced) -> io::Result<()> {
        let mut visible = self.lock()?;
        let change = match end {
            Some(end) if visible.view.last < Some(end) => LogChange::Lost(Lost::UpTo(end)),
            // `view.lost` is cleared later, when the `Repaired` record is durable.
            _ => LogChange::Repaired,
        };
        visible.repair_recorded = change == LogChange::Repaired;
        if !visible.repair_recorded {
            visible.change(&change)?;
        }
        let op = self.op(&mut visible, vec![change], Some(done));
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Stores the position of the last committed Raft entry. It reaches the disk with the log's next change or the next
    /// checkpoint. Fails if the storage has stopped.
    pub fn save_committed(&self, committed: Option<LogPosition>) -> io::Result<()> {
        let mut visible = self.inner.lock();
        visible.commit_unrecorded |= visible.view.committed != committed;
        visible.view.committed = committed;
        drop(visible);
        self.shared().queue.check()
    }

    /// Removes all entries after `last`, or all entries if it is `None`. Adjusts the next offset and the
    /// leader epochs. Fails if that would remove a committed entry.
    pub fn truncate_after(&self, last: Option<LogPosition>) -> io::Result<()> {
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
        visible.change(&change)?;
        visible.tail.truncate(index(last));
        let op = self.op(&mut visible, vec![change], None);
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
                .rows(*id, directory, segment, last.index, 1)?[0],
        };
        if row.at != last {
            let what = format!("{id}: entry {} has term {}", last.index, row.at.term);
            return Err(rejected(what));
        }
        Ok((row.end_offset(), row.end_position()))
    }

    /// Removes the entries up to and including `upto`, and moves the log start to the first remaining offset. Readers
    /// stop seeing the entries at once, but their disk space is freed later. Fails if `upto` is past the end of the
    /// log.
    pub fn purge(&self, upto: LogPosition) -> io::Result<()> {
        let mut visible = self.lock()?;
        if visible.view.purged >= Some(upto) {
            return Ok(());
        }
        if visible.view.last < Some(upto) {
            let what = format!("{}: cannot purge past the end of the log", self.inner.id);
            return Err(rejected(what));
        }
        let (log_start, _) = self.end_at(&visible, Some(upto))?;
        let change = LogChange::Purge { upto, log_start };
        visible.change(&change)?;
        let mut op = self.op(&mut visible, vec![change], None);
        op.obsolete_files = self.inner.snapshots.drop_before(upto.index);
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Removes all entries, because the leader's snapshot at `at` replaces them. The next entry starts at the Kafka
    /// offset `next_offset`. Also installs any compacted segments that were copied from the leader
    /// ([`GroupLog::stage_copy`]). Fails if the log was removed or the storage has stopped.
    pub fn reset(&self, at: LogPosition, next_offset: i64, done: OnSynced) -> io::Result<()> {
        let mut visible = self.lock()?;
        let mut changes = vec![LogChange::Reset { at, next_offset }];
        changes.extend(
            visible
                .staged
                .take()
                .into_iter()
                .flat_map(CompactedSegments::changes),
        );
        for change in &changes {
            visible.change(change)?;
        }
        visible.tail.truncate(None);
        visible.resets += 1;
        if visible.is_repaired() {
            visible.repair_recorded = true;
            changes.push(LogChange::Repaired);
        }
        let mut op = self.op(&mut visible, changes, Some(done));
        op.obsolete_files = self.inner.snapshots.drop_all_but(at);
        self.shared().queue.push(op, Urgency::Now)
    }

    /// Whether the log entry at `index` is the last one of a segment that takes no more appends. If so, the caller
    /// should store a Raft snapshot, because retention can only delete a segment that a snapshot covers.
    pub fn ends_sealed_segment(&self, index: u64) -> bool {
        let segment_bytes = self.shared().segment_bytes;
        self.inner
            .lock()
            .view
            .ends_sealed_segment(index, segment_bytes)
    }

    /// Durably stores `state` as the snapshot after the entry `at`. Fails if a file cannot be written or synced.
    pub fn save_snapshot(&self, at: LogPosition, state: &[u8]) -> io::Result<()> {
        self.inner.snapshots.save(at, state)
    }

    /// The newest snapshot's position and state. After a restart, the entries after it are applied again. `None` if
    /// there is no snapshot. Fails if it is damaged or cannot be read.
    pub fn newest_snapshot(&self) -> io::Result<Option<(LogPosition, Bytes)>> {
        self.inner.snapshots.newest()
    }

    /// Position and state of the first snapshot at or after `at`, if any. Fails if it is damaged or unreadable.
    pub fn snapshot_from(&self, at: LogPosition) -> io::Result<Option<(LogPosition, Bytes)>> {
        self.inner.snapshots.from(at)
    }

    /// Builds a write operation with one WAL record per change. Adds a record for an unsaved commit position.
    pub fn op(
        &self,
        visible: &mut VisibleLog,
        changes: Vec<LogChange>,
        done: Option<OnSynced>,
    ) -> WriteOp {
        let commit = std::mem::take(&mut visible.commit_unrecorded);
        // No commit record may follow the removal of a log, because it would create the log again.
        let commit =
            (commit && !visible.removed).then_some(LogChange::Commit(visible.view.committed));
        let all = changes.into_iter().chain(commit);
        WriteOp {
            group: self.inner.clone(),
            records: all.map(|change| visible.record(change)).collect(),
            done,
            obsolete_files: Vec::new(),
        }
    }
}

impl LogInner {
    pub fn new(id: GroupId, view: LogView, group_seq: u64, snapshots: SnapshotFiles) -> Self {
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

    pub fn lock(&self) -> MutexGuard<'_, VisibleLog> {
        self.visible
            .lock()
            .expect("no thread panics while it holds a log")
    }

    /// Returns the Raft commit position to store in a checkpoint. Returns `None` if nothing is committed, or if the
    /// segment files lag behind the WAL. Lagging files may hold an outdated entry at that position.
    ///
    /// `group_seq` is the sequence number of this log's last WAL record that reached the segment files.
    pub fn committed_at(&self, group_seq: u64) -> Option<LogPosition> {
        let visible = self.lock();
        (visible.view.committed).filter(|_| visible.group_seq == group_seq)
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
    pub fn change(&mut self, change: &LogChange) -> io::Result<()> {
        self.generation += 1;
        self.view.apply(change).map(drop).map_err(rejected)
    }

    fn is_repaired(&self) -> bool {
        let reached = |lost| matches!(lost, Lost::UpTo(end) if self.view.last >= Some(end));
        !self.repair_recorded && self.view.lost.is_some_and(reached)
    }

    /// Checks that the entries continue the log, and sets the offsets of their batches. Changes
    /// nothing in the log.
    fn prepare(&self, entries: Vec<LogEntry>) -> io::Result<Vec<StoredEntry>> {
        let mut last = self.view.last;
        let mut next_offset = self.view.next_offset;
        let mut prepared = Vec::with_capacity(entries.len());
        for entry in entries {
            let at = entry.at;
            let fits = last.is_none_or(|last| at.index == last.index + 1 && at.term >= last.term);
            if !fits {
                let what = format!("{}: entry {at:?} does not follow {last:?}", self.id);
                return Err(rejected(what));
            }
            let entry = self.prepare_one(entry, next_offset)?;
            last = Some(at);
            next_offset += i64::from(entry.records);
            prepared.push(entry);
        }
        Ok(prepared)
    }

    fn prepare_one(&self, entry: LogEntry, next_offset: i64) -> io::Result<StoredEntry> {
        let opaque = |payload: Bytes| PatchedPayload {
            payload,
            records: 0,
            max_timestamp: -1,
        };
        let (kind, patched) = match entry.payload {
            Payload::Blank => (EntryKind::Blank, opaque(Bytes::new())),
            Payload::Membership(bytes) => (EntryKind::Membership, opaque(bytes)),
            Payload::Data(bytes) if self.view.kind == Some(LogKind::Opaque) => {
                (EntryKind::Data, opaque(bytes))
            }
            Payload::Data(bytes)
                if decode_log_start(&bytes).is_some() || decode_clock(&bytes).is_some() =>
            {
                (EntryKind::Control, opaque(bytes))
            }
            Payload::Data(bytes) if CompactionPlan::decode(&bytes).is_some() => {
                (EntryKind::Seal, opaque(bytes))
            }
            Payload::Data(bytes) => {
                let patched = batches::patch_entry(bytes, self.id, entry.at, next_offset);
                (EntryKind::Data, patched?)
            }
        };
        if u32::try_from(patched.payload.len()).is_err() {
            let what = format!("{}: entry {} is too large", self.id, entry.at.index);
            return Err(rejected(what));
        }
        Ok(StoredEntry {
            at: entry.at,
            kind,
            base_offset: next_offset,
            records: patched.records,
            max_timestamp: patched.max_timestamp,
            crc: crc32c::crc32c(&patched.payload),
            payload: patched.payload,
            opens: None,
        })
    }

    /// Appends an entry to the log's state in memory.
    fn append(&mut self, shared: &StorageContext, mut entry: StoredEntry) -> io::Result<WalRecord> {
        let opens = self.view.opens_segment(shared.segment_bytes);
        entry.opens = opens.then(|| shared.next_number());
        let position = self.view.append(&entry).map_err(rejected)?;
        let row = IndexRow::new(&entry, position, 0, false);
        let payload = entry.payload.clone();
        let record = self.record(LogChange::Append(entry));
        self.tail.push(row, payload, record.group_seq);
        Ok(record)
    }
}

//! Opens a storage: loads the checkpoint, replays the write-ahead log and finds damage.
//!
//! 1. Find the newest write-ahead log batch that was certainly synced, from the index rows and the
//!    file `wal/synced`.
//! 2. Read the checkpoint. If it is missing or damaged, replay the write-ahead log from its first
//!    file. If that file no longer exists, rename the directories of all logs and start new ones.
//! 3. Check all segments against the checkpoint, and truncate files that are longer than it says.
//! 4. Replay the complete batches of the write-ahead log.
//! 5. Decide whether the write-ahead log ends with an incomplete write or damage (see [`salvage`]).
//! 6. Check the snapshots and the compacted segments. If there was damage, write a new checkpoint.
//!    Otherwise delete files that a crash has left behind.
//!
//! A damaged log keeps the entries before its first damaged one, and is marked as one that may have
//! lost entries from its end. The files with the damaged entry and all later ones are kept in a
//! directory `groups/<group>.bad-<n>`.

mod compacted;
mod damage;
mod salvage;
mod scan;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use chronik_model::{Bug, SyncMode, TopicId};
use scan::WalReader;
use verify::SyncEvidence;
pub(super) use verify::check_segment;

use super::checkpoint::{self, Checkpoint};
use super::disk::Disk;
use super::group::directory;
use super::record::{LogChange, WalRecord};
use super::segment_file_cache::SegmentFileCache;
use super::segment_writer::{BatchId, FlushedLog, LiveLogs, SegmentWriter};
use super::snapshots::SnapshotFiles;
use super::view::{LogView, Segment};
use super::wal::{self, WalFileAllocator, WalPosition};
use super::{DamagedLog, GroupId, KeptRecords, StorageOptions, VoterCheck, sealed, synced};
use crate::planted_bugs;

pub(super) struct Recovered {
    pub segment_writer: SegmentWriter,
    /// The position where the write-ahead log continues.
    pub wal_position: WalPosition,
    pub damage: Vec<DamagedLog>,
    pub snapshots: BTreeMap<GroupId, SnapshotFiles>,
    /// The next free number for a segment's file names.
    pub next_number: u64,
    /// Whether replay wrote to segments, so that a new checkpoint is due.
    pub replayed: bool,
    /// Whether an incomplete batch at the end of the write-ahead log was dropped.
    pub torn: bool,
}

/// A log that may have lost entries: the reason, and its valid part.
struct FailedLog {
    what: String,
    written: FlushedLog,
}

/// Methods fail on an I/O error of the disk. Damaged data is repaired or reported in `damage`.
struct Recovery {
    disk: Arc<Disk>,
    file_cache: Arc<SegmentFileCache>,
    reader: WalReader,
    segment_writer: SegmentWriter,
    evidence: BTreeMap<GroupId, SyncEvidence>,
    /// The newest batch that was certainly synced.
    newest_synced: u64,
    failed: BTreeMap<GroupId, FailedLog>,
    /// Paths that the checkpoint on disk describes.
    described: BTreeSet<String>,
    damage: Vec<DamagedLog>,
    highest_number: u64,
    replayed: bool,
    torn: bool,
    /// Whether the write-ahead log may have lost the record that created a log. If so, the
    /// directory of an unknown log may have data and is renamed. Otherwise it can be deleted.
    may_have_lost_logs: bool,
}

enum ReplayStart {
    /// The checkpoint where replay starts. An empty one means the start of the write-ahead log.
    At(Checkpoint),
    /// The checkpoint and the beginning of the write-ahead log are both lost, for this reason.
    Lost(String),
}

/// Recovers the storage at startup: replays the write-ahead log from the last checkpoint, and verifies the log of each
/// Raft group. Damaged logs are reported in the result. Fails on an I/O error.
pub(super) fn recover(
    disk: &Arc<Disk>,
    file_cache: &Arc<SegmentFileCache>,
    allocator: &WalFileAllocator,
    options: StorageOptions,
) -> io::Result<Recovered> {
    let reader = WalReader::new(disk.clone())?;
    let oldest = reader.numbers.first().copied().unwrap_or(1);
    let mut recovery = Recovery {
        disk: disk.clone(),
        file_cache: file_cache.clone(),
        reader,
        segment_writer: SegmentWriter::new(
            disk.clone(),
            file_cache.clone(),
            allocator.clone(),
            oldest,
        ),
        evidence: BTreeMap::new(),
        newest_synced: 0,
        failed: BTreeMap::new(),
        described: BTreeSet::new(),
        damage: Vec::new(),
        highest_number: 0,
        replayed: false,
        torn: false,
        may_have_lost_logs: false,
    };
    recovery.collect_evidence()?;
    let wal_position = match recovery.start()? {
        ReplayStart::At(checkpoint) => recovery.resume(checkpoint, options.sync)?,
        ReplayStart::Lost(what) => recovery.set_all_aside(&what)?,
    };
    recovery.finish(wal_position, options.voter_check)
}

impl Recovery {
    fn collect_evidence(&mut self) -> io::Result<()> {
        for name in self.disk.list("groups")? {
            if let Some(id) = group_id(&name) {
                let found = verify::sync_evidence(&self.disk, id)?;
                self.highest_number = self.highest_number.max(found.number);
                self.newest_synced = self.newest_synced.max(found.batch_seq);
                self.evidence.insert(id, found);
            }
        }
        let note = self.disk.read(synced::PATH)?.unwrap_or_default();
        self.newest_synced = self.newest_synced.max(synced::decode(&note));
        Ok(())
    }

    fn start(&self) -> io::Result<ReplayStart> {
        let found = sealed::load(&self.disk, checkpoint::PATH, Checkpoint::decode)?;
        let none = found.is_none();
        let what = match found {
            Some(Ok(checkpoint)) => return Ok(ReplayStart::At(checkpoint)),
            Some(Err(what)) => {
                let bad = self.disk.unused_bad_name(checkpoint::PATH);
                self.disk.link(checkpoint::PATH, &bad)?;
                tracing::error!(%what, kept_as = bad, "the checkpoint file is damaged");
                format!("the checkpoint is damaged: {what}; kept as {bad}")
            }
            None => "the checkpoint is missing".to_owned(),
        };
        // Segments show that the storage is not new. A log's directory alone does not: saving a
        // snapshot can create it before the first batch is durable.
        let no_segment = self
            .evidence
            .values()
            .all(|found| *found == SyncEvidence::default());
        let nothing = none && self.reader.numbers.is_empty() && no_segment;
        if nothing || self.reader.numbers.first() == Some(&WalPosition::ORIGIN.file) {
            return Ok(ReplayStart::At(Checkpoint {
                wal_position: WalPosition::ORIGIN,
                groups: BTreeMap::new(),
            }));
        }
        Ok(ReplayStart::Lost(what))
    }

    fn resume(&mut self, checkpoint: Checkpoint, sync: SyncMode) -> io::Result<WalPosition> {
        let mut wal_position = checkpoint.wal_position;
        let fresh = wal_position == WalPosition::ORIGIN && self.reader.numbers.is_empty();
        let reachable = fresh || self.reader.reaches(wal_position)?;
        self.load(checkpoint)?;
        self.trim()?;
        self.complete_copies()?;
        let mut unsynced = None;
        while let Some(batch) = self.reader.next(wal_position)? {
            for run in batch.records.chunk_by(is_same_log) {
                self.take(run, batch.id)?;
            }
            wal_position = batch.after;
            unsynced = Some(batch.id.unsynced);
        }
        let end = salvage::WalEnd {
            wal_position,
            reachable,
            unsynced,
            sync,
        };
        self.recover_tail(&end)
    }

    /// Loads the logs from the checkpoint and checks their segments.
    fn load(&mut self, checkpoint: Checkpoint) -> io::Result<()> {
        for (id, (view, group_seq)) in checkpoint.groups {
            self.describe(id, &view);
            let written = FlushedLog::from_recovery(view, group_seq);
            self.segment_writer.groups.insert(id, written);
        }
        for (id, what) in self.damaged(|view| &view.segments)? {
            if !self.purge_damaged(id)? && !self.restore(id)? {
                self.truncate_damaged(id)?;
                self.mark_damaged(id, what);
            }
        }
        Ok(())
    }

    /// The logs in which one of these segments is damaged, with what is wrong.
    fn damaged(
        &self,
        segments_of: fn(&LogView) -> &[Segment],
    ) -> io::Result<BTreeMap<GroupId, String>> {
        if planted_bugs::planted(Bug::DamageIgnored) {
            return Ok(BTreeMap::new());
        }
        verify::verify_all(&self.file_cache, &self.segment_writer.groups, segments_of)
    }

    fn describe(&mut self, id: GroupId, view: &LogView) {
        let directory = directory(id);
        for segment in view.all_segments() {
            self.highest_number = self.highest_number.max(segment.number);
            for (data, rows) in view.files(&directory, segment) {
                self.described.extend([data, rows]);
            }
        }
        self.described.insert(directory);
    }

    /// Cuts the last segment of each log to its size in the checkpoint, so that replay can append.
    fn trim(&mut self) -> io::Result<()> {
        for (id, written) in &self.segment_writer.groups {
            let view = &written.view;
            let Some(segment) = view.segments.last().filter(|_| !view.must_open) else {
                continue;
            };
            let rows = segment.entry_count() * super::index_row::ROW as u64;
            for (data, row) in view.files(&directory(*id), segment) {
                for (path, length) in [(data, segment.bytes), (row, rows)] {
                    if !self.disk.exists(&path) {
                        continue;
                    }
                    let file = self.file_cache.get(&path)?;
                    if file.len()? > length {
                        file.set_len(length)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Makes the second copies of the metadata log's segments equal to the originals, which were
    /// checked before. A copy may be damaged or missing.
    fn complete_copies(&mut self) -> io::Result<()> {
        for (id, written) in &self.segment_writer.groups {
            for segment in &written.view.segments {
                let files = written.view.files(&directory(*id), segment);
                let [original, copy] = files.as_slice() else {
                    continue;
                };
                for (from, to) in [(&original.0, &copy.0), (&original.1, &copy.1)] {
                    let bytes = self.disk.read(from)?.unwrap_or_default();
                    if self.disk.read(to)?.as_ref() != Some(&bytes) {
                        self.file_cache.forget(to);
                        self.disk
                            .capacity
                            .retry_while_full(|| self.disk.replace(to, &bytes))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Replays records of one log. Returns false if the group may have lost a record.
    fn take(&mut self, records: &[WalRecord], batch: BatchId) -> io::Result<bool> {
        let Some(first) = records.first() else {
            return Ok(true);
        };
        let id = first.group;
        for number in records.iter().filter_map(opened_number) {
            self.highest_number = self.highest_number.max(number);
        }
        if self.failed.contains_key(&id) {
            self.salvage_state(records);
            return Ok(false);
        }
        let written = self.segment_writer.groups.get(&id);
        let known = written.map_or(0, |written| written.group_seq);
        let expected = (known + 1..).take(records.len());
        if !records.iter().map(|record| record.group_seq).eq(expected) {
            let missing = known + 1;
            let found = first.group_seq;
            let what = format!("record {missing} is missing before record {found}");
            self.mark_damaged(id, what);
            self.salvage_state(records);
            return Ok(false);
        }
        self.replayed = true;
        let written: Vec<_> = records.iter().map(|record| (record, batch)).collect();
        match self.segment_writer.apply(&written) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // A failed replay can leave entries in the log's view that are not in its segment
                // files. This removes them from the view.
                self.truncate_damaged(id)?;
                let what = format!("the write-ahead log does not match the segments: {error}");
                self.mark_damaged(id, what);
                self.salvage_state(records);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Marks all logs as failed, so that [`Recovery::finish`] renames their directories and starts
    /// empty logs. The empty logs keep the votes that can still be read from the write-ahead log.
    fn set_all_aside(&mut self, what: &str) -> io::Result<WalPosition> {
        self.may_have_lost_logs = true;
        let beginning = WalPosition {
            file: 0,
            position: wal::START,
            seq: 0,
        };
        let found = self.reader.headers_after(beginning, u64::MAX)?;
        let mut seq = self.newest_synced;
        for id in self.evidence.keys().copied().collect::<Vec<_>>() {
            self.mark_damaged(id, what.to_owned());
        }
        for found in found {
            seq = seq.max(found.header.batch_seq);
            let record = WalRecord::from_header(&found.header, found.payload.unwrap_or_default());
            if let Some(record) = record {
                self.mark_damaged(record.group, what.to_owned());
                self.salvage_state(&[record]);
            }
        }
        Ok(self.fresh_mark(seq))
    }

    /// The start of a new write-ahead log file, after all existing files.
    fn fresh_mark(&self, seq: u64) -> WalPosition {
        WalPosition {
            file: self.reader.numbers.last().map_or(1, |last| last + 1),
            position: wal::START,
            seq,
        }
    }

    fn finish(
        mut self,
        wal_position: WalPosition,
        voter_check: Option<VoterCheck>,
    ) -> io::Result<Recovered> {
        self.fail_unknown();
        for (id, failed) in std::mem::take(&mut self.failed) {
            self.keep_valid_part(id, failed)?;
        }
        let mut snapshots = self.find_snapshots()?;
        self.repair_compacted(&mut snapshots, voter_check)?;
        if self.damage.is_empty() && !self.may_have_lost_logs {
            self.remove_orphans()?;
        } else {
            self.disk.sync_dir("groups")?;
            let no_logs = LiveLogs::default();
            self.segment_writer.checkpoint(wal_position, &no_logs)?;
            self.replayed = false;
        }
        Ok(Recovered {
            segment_writer: self.segment_writer,
            wal_position,
            damage: self.damage,
            snapshots,
            next_number: self.highest_number + 1,
            replayed: self.replayed,
            torn: self.torn,
        })
    }

    /// If the record that created a log may be lost, marks all unknown logs as failed: those that
    /// have a directory, but are neither in the checkpoint nor in the write-ahead log.
    fn fail_unknown(&mut self) {
        let known = |id: &GroupId| {
            self.segment_writer.groups.contains_key(id) || self.failed.contains_key(id)
        };
        let unknown: Vec<GroupId> = self
            .evidence
            .keys()
            .copied()
            .filter(|id| self.may_have_lost_logs && !known(id))
            .collect();
        for id in unknown {
            self.mark_damaged(id, "the record that created this log is lost".to_owned());
        }
    }

    fn find_snapshots(&mut self) -> io::Result<BTreeMap<GroupId, SnapshotFiles>> {
        let mut all = BTreeMap::new();
        for id in self
            .segment_writer
            .groups
            .keys()
            .copied()
            .collect::<Vec<_>>()
        {
            let (snapshots, damaged) = SnapshotFiles::find(&self.disk, id)?;
            let view = &self.segment_writer.groups[&id].view;
            let beyond = snapshots.drop_beyond(view.last);
            let needed = view
                .purged
                .is_some_and(|purged| !snapshots.covers_purged(purged));
            let kept_up_to = view.next_offset;
            let damage = if needed {
                let renamed = snapshots.earlier_damage()?;
                damaged.first().cloned().or(renamed)
            } else {
                None
            };
            if let Some(what) = damage {
                // Without a snapshot, the entries after the purged ones cannot be applied, so
                // the log starts again empty.
                self.reset_damaged(id, &what)?;
                continue;
            }
            self.segment_writer.schedule_deletion(id, &beyond);
            self.damage
                .extend(damaged.into_iter().map(|what| DamagedLog {
                    group: id,
                    what,
                    kept: KeptRecords::Before(kept_up_to),
                }));
            all.insert(id, snapshots);
        }
        Ok(all)
    }

    /// Deletes files that belong to neither the checkpoint nor a log. A crash can leave such files.
    fn remove_orphans(&mut self) -> io::Result<()> {
        let views: Vec<(GroupId, LogView)> = (self.segment_writer.groups.iter())
            .map(|(id, written)| (*id, written.view.clone()))
            .collect();
        for (id, view) in views {
            self.describe(id, &view);
        }
        for id in self.evidence.keys() {
            let directory = directory(*id);
            if !self.described.contains(&directory) && !self.segment_writer.groups.contains_key(id)
            {
                self.disk.remove_dir(&directory)?;
                continue;
            }
            for name in self.disk.list(&directory)? {
                let path = format!("{directory}/{name}");
                let segment = verify::segment_number(&name).is_some();
                let unfinished = matches!(name.rsplit_once('.'), Some((_, "new")));
                if unfinished || (segment && !self.described.contains(&path)) {
                    self.disk.remove(&path)?;
                }
            }
        }
        Ok(())
    }
}

/// A group that is created again after its removal has a new log, whose records are numbered from 1.
fn is_same_log(record: &WalRecord, next: &WalRecord) -> bool {
    record.group == next.group && record.change != LogChange::Remove
}

fn opened_number(record: &WalRecord) -> Option<u64> {
    match &record.change {
        LogChange::Append(entry) => entry.opens,
        _ => None,
    }
}

/// Parses the group id in a directory name.
fn group_id(name: &str) -> Option<GroupId> {
    let id = if name == GroupId::METADATA.to_string() {
        GroupId::METADATA
    } else {
        let (topic, partition) = name.rsplit_once('-')?;
        GroupId {
            topic: TopicId(uuid::Uuid::try_parse(topic).ok()?),
            partition: partition.parse().ok()?,
        }
    };
    (id.to_string() == name).then_some(id)
}

//! Repairs damaged logs. Segments of the metadata log are restored from their second copies. A log
//! without a valid copy is truncated before its first damaged entry.

use std::collections::BTreeSet;
use std::io;

use super::{FailedLog, Recovery, verify};
use crate::storage::group::directory;
use crate::storage::record::{LogChange, WalRecord};
use crate::storage::segment_writer::FlushedLog;
use crate::storage::view::LogView;
use crate::storage::{DamagedLog, GroupId, KeptRecords, Lost};

impl Recovery {
    /// Restores a log's damaged segments from their backup copies on the local disk. Returns whether all segments are
    /// now intact. Fails on an I/O error.
    pub(super) fn restore(&mut self, id: GroupId) -> io::Result<bool> {
        let view = &self.segment_writer.groups[&id].view;
        let directory = directory(id);
        let mut restored = BTreeSet::new();
        while let Some((segment, what)) =
            verify::first_damage(&self.file_cache, id, view, &view.segments)?
        {
            let files = view.files(&directory, segment);
            let [original, copy] = files.as_slice() else {
                return Ok(false);
            };
            if !restored.insert(segment.number) {
                return Ok(false);
            }
            tracing::warn!(%what, "restoring a damaged segment from its backup copy");
            for (to, from) in [(&original.0, &copy.0), (&original.1, &copy.1)] {
                let bytes = self.disk.read(from)?.unwrap_or_default();
                self.file_cache.forget(to);
                self.disk.replace(to, &bytes)?;
            }
        }
        Ok(true)
    }

    /// Truncates the log of the Raft group `id` before its first damaged entry. The files that hold the removed entries
    /// are kept in a directory `<group>.bad-<n>`. Fails on an I/O error.
    pub(super) fn truncate_damaged(&mut self, id: GroupId) -> io::Result<()> {
        let Some(written) = self.segment_writer.groups.get_mut(&id) else {
            return Ok(());
        };
        let rest = verify::truncate_damaged(&self.file_cache, id, &mut written.view)?;
        let kept = written.view.segments.last().map(|segment| segment.number);
        let directory = directory(id);
        let bad = self.disk.unused_bad_name(&directory);
        if !rest.is_empty() {
            self.disk.create_dir(&bad)?;
        }
        for segment in rest {
            let names = [segment.data_file(), segment.index_file_name()];
            for name in &names {
                let path = format!("{directory}/{name}");
                let bad = format!("{bad}/{name}");
                self.disk.link(&path, &bad)?;
            }
            if Some(segment.number) != kept {
                self.segment_writer.schedule_deletion(id, &names);
            }
        }
        Ok(())
    }

    /// Marks the log of the Raft group `id` as damaged, which means that it may lack entries. Recovery then skips the
    /// remaining WAL records of that log.
    pub(super) fn mark_damaged(&mut self, id: GroupId, description: String) {
        let written = self.segment_writer.groups.remove(&id);
        self.failed.entry(id).or_insert_with(|| FailedLog {
            what: description,
            written: written.unwrap_or_default(),
        });
    }

    /// Salvages the state of damaged Raft logs from the WAL `records`. Applies only votes and the creation or removal
    /// of a log, because these do not depend on the lost entries. Ignores the records of undamaged logs.
    pub(super) fn salvage_state(&mut self, records: &[WalRecord]) {
        for record in records {
            let Some(FailedLog { written, .. }) = self.failed.get_mut(&record.group) else {
                continue;
            };
            written.group_seq = written.group_seq.max(record.group_seq);
            match &record.change {
                LogChange::Create(kind) => written.view.kind = Some(*kind),
                LogChange::Vote(vote) => written.view.vote = Some(*vote),
                LogChange::Remove => {
                    self.failed.remove(&record.group);
                }
                _ => {}
            }
        }
    }

    /// Recovers the damaged log of the Raft group `id`: keeps the entries before the damage, and records that later
    /// ones may be lost.
    ///
    /// If no entry is valid, moves the log's directory aside and starts with an empty log. Fails if the directory
    /// cannot be moved.
    pub(super) fn keep_valid_part(
        &mut self,
        id: GroupId,
        damaged_log: FailedLog,
    ) -> io::Result<()> {
        let FailedLog { what, mut written } = damaged_log;
        let view = &mut written.view;
        view.lost = Some(Lost::Unknown);
        view.must_open = true;
        let is_empty = view.last.is_none();
        let kept_up_to = view.next_offset;
        self.segment_writer.groups.insert(id, written);
        if is_empty && self.disk.exists(&directory(id)) {
            return self.reset_damaged(id, &what);
        }
        self.damage.push(DamagedLog {
            group: id,
            what,
            kept: KeptRecords::Before(kept_up_to),
        });
        Ok(())
    }

    /// Replaces a damaged log with an empty one that keeps the Raft vote, and reports the damage with `description`.
    /// The old directory is renamed to `<group>.bad-<n>`. Fails if the rename fails.
    pub(super) fn reset_damaged(&mut self, id: GroupId, description: &str) -> io::Result<()> {
        let directory = directory(id);
        let bad = self.disk.unused_bad_name(&directory);
        self.file_cache.close_files_in(&directory);
        if self.disk.exists(&directory) {
            self.disk.rename(&directory, &bad)?;
        }
        let old = self.segment_writer.groups.remove(&id).unwrap_or_default();
        let view = LogView {
            kind: old.view.kind,
            vote: old.view.vote,
            lost: Some(Lost::Unknown),
            must_open: true,
            ..LogView::default()
        };
        self.segment_writer
            .groups
            .insert(id, FlushedLog::from_recovery(view, old.group_seq));
        self.damage.push(DamagedLog {
            group: id,
            what: format!("{description}; moved to {bad}"),
            kept: KeptRecords::Before(0),
        });
        Ok(())
    }
}

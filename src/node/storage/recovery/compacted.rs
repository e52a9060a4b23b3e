//! Repairs logs with a damaged compacted segment.
//!
//! Raft cannot resend compacted records as entries. So a log that has other voters starts again empty,
//! and gets the leader's segments with a snapshot. The only voter loses just the damaged blocks.
//! Nothing is lost as long as a log has the records twice, as entries and compacted.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use chronik_protocol::records::{BatchBuilder, patch, without_records};

use super::{Recovery, verify};
use crate::storage::epochs::EpochTable;
use crate::storage::group::directory;
use crate::storage::index_row::{IndexRow, ROW};
use crate::storage::snapshots::SnapshotFiles;
use crate::storage::view::{LogView, Segment};
use crate::storage::{DamagedLog, GroupId, KeptRecords, StoredMembers, VoterCheck};

impl Recovery {
    /// Repairs each log that has a damaged compacted segment. Fails on an I/O error.
    ///
    /// If the uncompacted entries still exist, undoes the compaction. If not, empties the log and removes its entry
    /// from `snapshots`, so that another replica can restore it. If `voter_check` shows that this node is the only
    /// voter, no replica could do that, so only the damaged data is dropped.
    pub(super) fn repair_compacted(
        &mut self,
        snapshots: &mut BTreeMap<GroupId, SnapshotFiles>,
        voter_check: Option<VoterCheck>,
    ) -> io::Result<()> {
        for (id, what) in self.damaged(|view| &view.compacted)? {
            let view = &self.segment_writer.groups[&id].view;
            let vote = view.vote;
            if view.purged.is_none() && view.lost.is_none() {
                self.undo_compaction(id, snapshots.get(&id), what)?;
            } else if let Some(members) = self.newest_members(id, snapshots.get(&id))?
                && let (Some(check), Some(vote)) = (voter_check, vote)
                && (check.is_only_voter)(check.node, vote, members)
            {
                self.drop_damaged_blocks(id)?;
            } else {
                snapshots.remove(&id);
                self.reset_damaged(id, &what)?;
            }
        }
        Ok(())
    }

    /// Removes the compacted segments of a log that has all its entries. The snapshots go first, because they lack
    /// the aborted transactions that compaction has removed.
    fn undo_compaction(
        &mut self,
        id: GroupId,
        snapshots: Option<&SnapshotFiles>,
        what: String,
    ) -> io::Result<()> {
        if let Some(snapshots) = snapshots {
            for name in snapshots.drop_beyond(None) {
                snapshots.discard(&name)?;
            }
            self.disk.sync_dir(&directory(id))?;
        }
        let view = self.view_mut(id);
        view.tombstones_upto = 0;
        let removed = std::mem::take(&mut view.compacted);
        self.discard_copies(id, &removed, what);
        Ok(())
    }

    /// Tries to repair the log of the Raft group `id` by removing damaged segments for which a compacted replacement
    /// exists. Returns `true` if segments were removed and the rest of the log is intact. Fails on an I/O error.
    pub(super) fn purge_damaged(&mut self, id: GroupId) -> io::Result<bool> {
        let view = &self.segment_writer.groups[&id].view;
        let Some(compacted) = view.compacted.last() else {
            return Ok(false);
        };
        let (snapshots, _reported_later) = SnapshotFiles::find(&self.disk, id)?;
        let is_replaced = |segment: &Segment| {
            segment.end_offset <= compacted.end_offset && snapshots.has(segment.last)
        };
        let Some(last) = view.segments.iter().rposition(is_replaced) else {
            return Ok(false);
        };
        let damage = verify::first_damage(&self.file_cache, id, view, &view.segments[..=last])?;
        let Some((_, what)) = damage else {
            return Ok(false);
        };
        let last = view.segments[last];
        let view = self.view_mut(id);
        let removed = view.purge_whole_segments(&last);
        self.discard_copies(id, &removed, what.to_string());
        let view = &self.segment_writer.groups[&id].view;
        Ok(verify::first_damage(&self.file_cache, id, view, &view.segments)?.is_none())
    }

    /// Deletes segments whose records the log also has in others.
    fn discard_copies(&mut self, id: GroupId, segments: &[Segment], what: String) {
        for segment in segments {
            self.segment_writer
                .schedule_deletion(id, &[segment.data_file(), segment.index_file_name()]);
        }
        self.damage.push(DamagedLog {
            group: id,
            what,
            kept: KeptRecords::All,
        });
    }

    fn view_mut(&mut self, id: GroupId) -> &mut LogView {
        &mut self.segment_writer.groups.entry(id).or_default().view
    }

    /// `None` if the log may have lost its newest membership.
    fn newest_members(
        &self,
        id: GroupId,
        snapshots: Option<&SnapshotFiles>,
    ) -> io::Result<Option<StoredMembers>> {
        let view = &self.segment_writer.groups[&id].view;
        if view.lost.is_some() {
            return Ok(None);
        }
        if let Some(entry) = view.members.values().next_back() {
            return Ok(Some(StoredMembers::Entry(entry.clone())));
        }
        Ok(snapshots
            .map(SnapshotFiles::newest)
            .transpose()?
            .flatten()
            .map(|(_, state)| StoredMembers::Snapshot(state)))
    }

    /// Replaces each damaged segment by a copy of its valid blocks. The damaged files are kept in `<group>.bad-<n>`.
    fn drop_damaged_blocks(&mut self, id: GroupId) -> io::Result<()> {
        let mut view = self.segment_writer.groups[&id].view.clone();
        let directory = directory(id);
        let bad = self.disk.unused_bad_name(&directory);
        self.disk.create_dir(&bad)?;
        for damaged in &mut view.compacted {
            let what = match verify::check_segment(&self.file_cache, id, damaged) {
                Err(error) if verify::is_damage(&error) => format!("{error}; kept in {bad}"),
                other => {
                    other?;
                    continue;
                }
            };
            self.highest_number += 1;
            let mut copy = SegmentCopy::new(id, damaged, self.highest_number);
            let mut gaps = Vec::new();
            for (row, block) in self.valid_blocks(id, damaged)? {
                gaps.extend(copy.skip_to(row.base_offset, &view.terms));
                copy.add(&block, row.records, row.max_timestamp);
            }
            gaps.extend(copy.skip_to(damaged.end_offset, &view.terms));
            let names = [damaged.data_file(), damaged.index_file_name()];
            for name in &names {
                self.disk
                    .link(&format!("{directory}/{name}"), &format!("{bad}/{name}"))?;
            }
            self.segment_writer.schedule_deletion(id, &names);
            *damaged = copy.segment;
            self.disk
                .replace(&format!("{directory}/{}", damaged.data_file()), &copy.data)?;
            self.disk.replace(
                &format!("{directory}/{}", damaged.index_file_name()),
                &copy.rows,
            )?;
            self.damage.push(DamagedLog {
                group: id,
                what,
                kept: if gaps.is_empty() {
                    KeptRecords::All
                } else {
                    KeptRecords::AllBut(gaps)
                },
            });
        }
        *self.view_mut(id) = view;
        Ok(())
    }

    fn valid_blocks(&self, id: GroupId, segment: &Segment) -> io::Result<Vec<(IndexRow, Bytes)>> {
        let directory = directory(id);
        let mut blocks = Vec::new();
        for index in segment.first..=segment.last.index {
            let rows = self.file_cache.read_rows(id, &directory, segment, index, 1);
            match rows.and_then(|rows| {
                Ok((
                    rows[0],
                    self.file_cache.read_payloads(&directory, segment, &rows)?,
                ))
            }) {
                Ok(block) => blocks.push(block),
                Err(error) if verify::is_damage(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(blocks)
    }
}

/// The content of the files of a new compacted segment.
struct SegmentCopy {
    id: GroupId,
    segment: Segment,
    data: Vec<u8>,
    rows: Vec<u8>,
}

impl SegmentCopy {
    fn new(id: GroupId, of: &Segment, number: u64) -> Self {
        let segment = Segment {
            number,
            bytes: 0,
            end_offset: of.base_offset,
            ..*of
        };
        Self {
            id,
            segment,
            data: Vec::new(),
            rows: Vec::new(),
        }
    }

    /// Covers the offsets before `end` with empty batches, so that consumers get past them. Returns these
    /// offsets, if there are any.
    fn skip_to(&mut self, end: i64, terms: &EpochTable) -> Option<Range<i64>> {
        let skipped = self.segment.end_offset..end;
        while self.segment.end_offset < end {
            let offsets = u32::try_from(end - self.segment.end_offset).unwrap_or(u32::MAX);
            let last = self.segment.end_offset + i64::from(offsets) - 1;
            let mut batch = BatchBuilder::new();
            batch.push(-1, None, None, &[]);
            let mut batch = without_records(&batch.build()).to_vec();
            patch(&mut batch, last, terms.epoch_at(last).unwrap_or(0));
            self.add(&batch, offsets, -1);
        }
        (!skipped.is_empty()).then_some(skipped)
    }

    fn add(&mut self, block: &[u8], offsets: u32, max_timestamp: i64) {
        let number = (self.rows.len() / ROW) as u64;
        let row = self
            .segment
            .add_block(number, block, offsets, max_timestamp);
        row.encode(self.id, &mut self.rows);
        self.data.extend(block);
    }
}
